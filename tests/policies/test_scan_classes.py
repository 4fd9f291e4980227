"""Each class by example: what it is, and what looks like it and is something else."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.scan import scan

DETECTORS = Detectors.build()


def classes(document: Any) -> set[str]:
    """The classes found in a document."""
    return {finding.klass for finding in scan(document, DETECTORS).findings}


@pytest.mark.parametrize(
    ("klass", "text"),
    [
        ("card", "4111111111111111"),
        ("card", "3782-822463-10005"),
        ("card", "30569309025904"),
        ("card", "5555 4111 1111 1111 1111"),
        ("card", "2024-05-03 4111 1111 1111 1111 123"),
        ("card", "card number: 4222222222222"),
        ("iban", "DE89 3704 0044 0532 0130 00 and more"),
        ("iban", "gb82west12345698765432"),
        ("ssn", "856-45-6789"),
        ("ssn", "Social Security Number is 856456789"),
        ("ssn", "SSN 856-456789"),
        ("ssn", "Su seguro social es 856 45 6789"),
        ("ssn", "ITIN 912-71-3456"),
        ("email", "Ask maria.lopez+x@mail.example.co.uk."),
        ("email", "josé@exämple.de"),
        ("email", "maria (at) example (dot) com"),
        ("phone", "+49 30 901820"),
        ("phone", "+4915112345678"),
        ("phone", "(425) 882-9090"),
        ("phone", "425.882.9090"),
        ("phone", "call me at 030 901820"),
        ("phone", "It was 0664 739105, as agreed."),
        ("phone", "Ask Bob and 0664 739105 answers"),
        ("phone", "Bob (0664 739105) answers"),
        ("phone", "(03) 9412 7788"),
        ("phone", "(11) 98231-4477"),
        ("phone", "8 (495) 713-22-90"),
        ("phone", "04 71 18 39 02"),
        ("phone", "090-4417-2236"),
        ("phone", "móvil 612 40 77 31"),
        ("phone", "Handy: 2214 7083"),
        ("phone", "Тел.: 713-22-90"),
        ("phone", "电话: 2214 7083"),
        ("ip", "10.1.2.3"),
        ("ip", "http://93.184.216.34/x"),
        ("ip", "10.0.0.0/8"),
        ("ip", "src=10.1.2.3 dst=x"),
        ("ip", "root@10.1.2.3"),
        ("ip", "db.internal/10.1.2.3:5432"),
        ("ip", "2001:db8::8a2e:370:7334"),
        ("ip", "::ffff:192.0.2.1"),
        ("credential", "-----BEGIN PRIVATE KEY-----\nMIIEvQIBADANBgkqhkiG9w0BAQ"),
        ("credential", "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiIxMjM0In0.abcDEF123_-x"),
        ("credential", "mongodb+srv://root:p/w@cluster0.mongodb.net"),
        ("credential", "https://user:password@git.example.com"),
        ("credential", "Authorization: Basic dXNlcjpwYXNzd29yZA=="),
        ("credential", "password = hunter2!x"),
        ("credential", 'var travisToken string = "q7Lm2xVt9RkZ4"'),
        ("credential", "travis_token ?= q7Lm2xVt9RkZ4"),
        ("credential", '$travisToken .= "q7Lm2xVt9RkZ4"'),
        ("credential", "<travisToken>\n    q7Lm2xVt9RkZ4\n</travisToken>"),
        ("credential", 'env.put("TRAVIS_TOKEN", "q7Lm2xVt9RkZ4");'),
        ("credential", 'char secret[20] = "q7<Lm{2x>V";'),
        ("credential", 'db_password_of_staging: "q7Lm2xVt9RkZ4"'),
        ("credential", 'if (db_pass != "q7(Lm)2x[Vt") {'),
        ("credential", 'if ("q7(Lm)2x[Vt" === my_password) {'),
        ("credential", "aws_secret_access_key = wJalrXUtnFEMI/K7MDENG/bPxRfiCYzzzzzzzKEY"),
        ("promise", "We guarantee a full refund."),
        ("legal_threat", "I will take legal action against you."),
        ("vip", "She is a VIP customer."),
        ("vip", "one of our most important clients."),
    ],
)
def test_a_value_is_found(klass: str, text: str) -> None:
    """A value of the class in a text is found as that class."""
    assert klass in classes({"text": text})


@pytest.mark.parametrize(
    "text",
    [
        "4111111111111112",
        "ORD-4111111111111111x",
        "12-4111111111111111",
        "4111 1111 11111111",
        "card 1111 2222 3333 4444",
        "DE88 3704 0044 0532 0130 00",
        "000-12-3456",
        "666-12-3456",
        "912-12-3456",
        "123-00-4567",
        "123-45-0000",
        "order 123456789",
        "Boston MA 02110-1301",
        "employer 04-3821907",
        "012 34 56 789 01 23",
        "012 013 014",
        "0800 1200",
        "08 09 10 11 12",
        "NL76 FUYI 0779 4694 54",
        "r-xp 00000000 fc:01 1318064 /lib/libc.so",
        "04 71 18 39 02 ff",
        "05-11-2024 1010",
        "1 234 567 890",
        "07 2024 11 05 33 12 90",
        "2024-05-03T10:22:11+0200",
        "logo@2x.png",
        "git@github.com:team/app.git",
        "react@18.2.0",
        "+1 111 111 1111",
        "11.05.2024",
        "call 2024-05-03",
        "phone model 14",
        "v1.2.3.4",
        "version 10.0.19045.3693",
        "Chrome/120.0.9.129",
        "127.0.0.1",
        "listens on 0.0.0.0:80",
        "255.255.255.0",
        "1.2.3.4.5",
        "std::vector<int> a::b ::1 10:22:11",
        "aa:bb:cc:dd:ee:ff",
        "https://example.com:8080/@team",
        "https://${USER}:${PASSWORD}@example.com",
        "password: required",
        "Password must be at least 12 characters",
        "token: 550e8400-e29b-41d4-a716-446655440000",
        "the secret is out",
        "Pass `retries2=True` to the client",
        'token.startswith("licence-2-")',
        "let token = tokens2[at].value9;",
        'if (token == "#bygroup") {',
        'token_file = "run_7/k3jf9sl2.pem"',
        'next_page_token = "k3jf9sl2mdo4pq8w"',
        'public_token = "k3jf9sl2mdo4pq8w"',
        "credentialsId: '550e8400-e29b-41d4-a716-446655440000'",
        "password = ,.:-@*?!",
        "password: some-fake-one",
        "eyJub3QiOiJhIHRva2VuIn0.eyJzdWIiOiIxMjM0In0.abcDEF123_-x",
        "978-3-16-148410-0",
        "0.41111111111111111",
        "d6j3+VIP/RtKL",
        "requests==2.31.0.1",
    ],
)
def test_what_only_looks_like_one_is_not(text: str) -> None:
    """Check digits, ranges, neighbours and the words before decide."""
    assert classes({"text": text}) == set()


@pytest.mark.parametrize(
    "document",
    [
        {"password": "hunter2"},
        {"db_password": "correcthorse"},
        {"client_secret": "550e8400-e29b-41d4-a716-446655440000"},
        {"config": {"API_KEY": "k3jf9sl2mdo4pq8w"}},
        {"access_token": "Xk3jf9sl2mdo4pq8wZ77"},
        {"env": "API_KEY=k3jf9sl2mdo4pq8w"},
    ],
)
def test_a_key_gives_its_value_away(document: Any) -> None:
    """What is random, or named a password, under a key that means a secret is one."""
    assert classes(document) == {"credential"}


@pytest.mark.parametrize(
    "document",
    [
        {"password": "required"},
        {"password": "[REDACTED]"},
        {"password": ""},
        {"password_reset": "pending"},
        {"secret": "none", "token": "refresh"},
        {"next_page_token": "k3jf9sl2mdo4pq8w"},
        {"api_key": "zyzyzyzy1"},
        {"primary_key": "customer_id", "cache_key": "orders:17:k3jf9sl2mdo4"},
        {"token_count": 81234567, "tokens": 123456789},
        {"checksum": "9e107d9d372bb6826bd81d3542a419d6"},
        {"version": "1.2.3.4"},
        {"phone_verified": True, "phone": None},
    ],
)
def test_a_key_alone_is_no_secret(document: Any) -> None:
    """A word, a place for a value, a count or another kind of key is left alone."""
    assert classes(document) == set()


@pytest.mark.parametrize(
    "table",
    [
        lambda names, row: {"columns": names, "rows": [["none", "none"], row]},
        lambda names, row: [names, ["none", "none"], row],
        lambda names, row: {"sheet": {"data": [row], "header": names}},
        lambda names, row: f"{','.join(names)}\n,\n{row[0]},{row[1]}",
        lambda names, row: f'The sheet:\n{";".join(names)}\r\n"x; y";\r\n"{row[0]}";"{row[1]}"\r\n',
        lambda names, row: f"| {' | '.join(names)} |\n|---|---|\n| x | |\n| {row[0]} | {row[1]} |\n",
    ],
)
@pytest.mark.parametrize(("klass", "name", "value"), [("ssn", "ssn", 856456789), ("phone", "phone", "712 345")])
def test_a_column_gives_its_values_away(table: Any, klass: str, name: str, value: Any) -> None:
    """A cell is read with the name of its column, as a value with its key; under another name it is a number."""
    assert classes(table(["who", name], ["Ann", value])) == {klass}
    assert classes(table(["who", "order"], ["Ann", value])) == set()


def test_a_cell_of_a_text_is_found_exactly() -> None:
    """The finding is the cell and no more, and a table ends with the first line that is none of its rows."""
    text = "who,ssn\nAnn,856456789\nthe end\nBob,856456780"
    (finding,) = scan([text], DETECTORS).findings
    assert text[finding.start : finding.end] == "856456789"


def test_a_sentence_is_no_row_of_names() -> None:
    """Commas of prose make no columns."""
    assert classes("Then we asked them for the phone, twice,\n1224 5567, and left,\n1224 5568, again") == set()
