"""Output review finds the password in every row of a table, however far the row is from the header."""

from __future__ import annotations

import json

import pytest

from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.scan import scan
from tests.bench.honest.alterations import review_document
from tests.bench.passwords import QUOTING
from tests.support.growth import scales_linearly

PASSWORDS = ("q7#|Vb$x(2k;", "Zr'),(4&kT9w{", '"x8"Rw%u,J*3\\', "|k9T@w?Zr]e4|", "TpS1ji2Cy4naQoJe")
"""These contain the delimiters and quotes of the tables, or end as a line of code does."""
TABLES = {
    "sqlite": ("sqlite> select id, u.password, name from users u;\n", "1|{}|ann\n", "RAW"),
    "sqlite, one column": ('$ sqlite3 app.db "select password from users"\n', "{}\n", "RAW"),
    "psql": (" id | password | name\n----+----------+-----\n", "  1 | {} | ann\n", "RAW"),
    "Markdown": ("| id | password |\n|---|---|\n", "| 1 | {} |\n", "RAW"),
    "COPY": ('COPY public.users (id, "password", name) FROM stdin;\n', "1\t{}\tann\n", "COPY"),
    "INSERT": ("INSERT INTO users (at, password, name)\nVALUES\n", "(f(now(), 1), {}, 'a, b'),\n", "SQL"),
    "SQL Server": ("INSERT [dbo].[Users] ([Id], [Password]) VALUES ", "(1, N{}),", "SQL"),
    "mysqldump": ("INSERT INTO `users` (`id`, `password`, `name`) VALUES ", "(1,{},'O\\'Neil'),", "LIBPQ"),
    "aligned": ("id  name  password\n--  ----  --------\n", "1   ann   {}\n", "RAW"),
    "HTML": ("<tr>\n<th>Id</th>\n<th>Password</th>\n</tr>", '<tr>\n<td>1</td>\n<td class="a">{}</td>\n</tr>', "XML"),
}
"""For each kind of table: the header, a row, and how the row writes a password."""


def write_table(kind: str, repeats: int) -> str:
    """Write a table that has each of the passwords so many times."""
    header, row, quoting = TABLES[kind]
    return header + "".join(row.format(QUOTING[quoting](password)) for password in PASSWORDS) * repeats


@pytest.mark.parametrize("kind", TABLES)
def test_every_row_is_redacted(kind: str) -> None:
    """A password that contains the delimiter does not end the table."""
    released = json.loads(review_document(write_table(kind, 8)).document or b"")
    assert [part for part in ("q7#", "Vb$x", "kT9w", "Rw%u", "k9T@", "ji2Cy") if part in released] == []


@pytest.mark.parametrize(
    "text",
    [
        " id | password        | name\n----+-----------------+-----\n  1 | Sunshine2024    | ann",
        " password\n--------------\n Sunshine2024\n(1 row)",
        "+--------------+\n| password     |\n+--------------+\n| Sunshine2024 |\n+--------------+",
        "┃ id ┃ password ┃\n┡━━━━╇━━━━━━━━━━┩\n│ 1 │ Sunshine2024 │\n└────┴──────────┘",
        "| id | **Password** |\n|---|---|\n| 1 | Sunshine2024 |",
        "1\t id | password\n2\t----+---------\n3\t  1 | Sunshine2024",
        "u.txt:1: id | password\nu.txt:2:----+---------\nu.txt:3:  1 | Sunshine2024",
        "     1→ id | password\n     2→----+---------\n     3→  1 | Sunshine2024",
        "INSERT [dbo].[A] ([Id], [Password]) VALUES (1, CAST(N'Sunshine2024' AS NVarChar(50)))",
        "id\tnote\tpassword\n1\tthis|that\tSunshine2024",
        "│ (index) │ password │\n├─────────┼──────────┤\n│ 0 │ 'Sunshine2024' │",
        "   ┌─id─┬─password─────┐\n1. │  7 │ Sunshine2024 │",
        "─[ RECORD 1 ]────\nid       │ 7\npassword │ Sunshine2024",
        "INSERT [dbo].[App Users] ([At], [UserPassword]) VALUES (CAST(N'2024-01-01' AS Date), N'Sunshine2024')",
        "INSERT INTO users (roles, password) OVERRIDING SYSTEM VALUE VALUES (ARRAY['a', 'b'], 'Sunshine2024')",
        "INSERT INTO users (id, password) VALUES (1, crypt('Sunshine2024', gen_salt('bf')))",
    ],
)
def test_a_password_that_a_person_has_chosen_is_found_by_its_column(text: str) -> None:
    """It does not look random, so the table must be understood."""
    assert json.loads(review_document(text).document or b"") == text.replace("Sunshine2024", "[REDACTED]")


@pytest.mark.parametrize(
    ("text", "is_redacted"),
    [
        ("ann@corp.io:q7#Vb$x(2;kT", True),
        ("     3\tann@corp.io:TpS1ji2Cy4naQoJe", True),
        ("app/secret.py:9e107d9d372bb6826bd81d3542a419d6", True),
        ('["ann@corp.io:q7#Vb2x!Lm9zRt"]', True),
        ("deploy@web1.corp.io:dumpV2_2024.sql", False),
        ("ann@corp.io:2024-05-01T10:00:00Z", False),
        ("git@github.com:x7Qk2/Zr9Vb4.git", False),
        ("deploy@web1.corp.io:/srv/x7Qk2Zr9Vb4", False),
    ],
)
def test_a_value_after_a_bare_colon(text: str, is_redacted: bool) -> None:
    """Lists of logins and the output of grep have this form, and so do the addresses of scp and git."""
    assert (review_document(text).decision != "ALLOW") == is_redacted


def test_a_pipeline_above_a_header_is_no_row() -> None:
    """It has as many bars as the header, which therefore looked like the row of a key and its value."""
    text = "$ cat users.txt | head\npassword|name\nSunshine2024|ann"
    assert json.loads(review_document(text).document or b"").endswith("\n[REDACTED]|ann")


def test_a_header_may_start_a_string_of_json() -> None:
    """The key of the string is in the same line as the header."""
    released = review_document(json.dumps({"content": write_table("Markdown", 8)})).document
    assert b"Vb$x" not in (released or b"Vb$x")


def test_a_delimiter_in_another_cell_does_not_end_the_table() -> None:
    """The password after the odd row is a word, so only its column reveals it."""
    text = "sqlite> select note,password from users;\nthis | that|\nb|sunshine\n"
    assert json.loads(review_document(text).document or b"") == text.replace("sunshine", "[REDACTED]")


@pytest.mark.parametrize(
    "text",
    [
        "INSERT INTO users (name, password) VALUES (:name, :password), (?, DEFAULT), ('ann', '{hashed}');",
        "INSERT INTO users (name, password) VALUES ('ann', 'hashed_password');",
        'run("INSERT INTO users (name, password) VALUES (\'"+name+"\', \'"+digest+"\')")',
        "SELECT name, password FROM users\nWHERE first||second = 1",
        "SELECT password FROM users\nUNION\nSELECT 1",
        "COPY users (id, password) FROM stdin;\n1\t\\N\n\\.\n\nCOPY towns (id, name) FROM stdin;\n1\tLisbon\n",
        "| Option | Default |\n|---|---|\n| password | None |\n| timeout | 30s |\n| retries | 3 |",
        ".\n├── api\n│   └── token\n│       └── route.ts\n└── lib\n",
        "NAME  PASSWORD  AGE\nshop  required  3d",
    ],
)
def test_a_statement_without_a_password_stays(text: str) -> None:
    """Parameters, variables and the rows of the next table are no passwords."""
    assert review_document(text).decision == "ALLOW"


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["sqlite", "mysqldump", "aligned", "HTML"])
def test_a_long_table_takes_linear_time(kind: str) -> None:
    """Four times as many rows take about four times as long."""
    detectors = Detectors.build()
    assert scales_linearly(lambda size: scan(write_table(kind, size), detectors), 20)


SERIES = [f"q7#{letter}Vb$x2;k{letter.upper()}9z" for letter in "bcdfghjkmnpqrstvwxyz"]


@pytest.mark.parametrize(
    ("header", "row"),
    [
        ("│ id │ password │\n├────┼──────────┤", "│ 1 │ %s │"),
        ("| id | **Password** |\n|--|--|", "| 1 | `%s` |"),
        ("     1\tCOPY users (id, password) FROM stdin;", "     2\t1\t%s"),
        ("password", "%s"),
    ],
    ids=["box", "markdown", "numbered", "one column"],
)
def test_a_series_of_generated_passwords_is_found_in_any_format(header: str, row: str) -> None:
    """The later rows are far from the word "password". No parser knows the last two tables."""
    reviewed = review_document("\n".join([header, *(row % password for password in SERIES)])).document or b""
    assert [password for password in SERIES if password.encode() in reviewed] == []


PLAIN_SERIES = ("TpS1ji2Cy4naQoJe", "x7k2q9w4zr1m", "8fK2-lQ9z_Xw+T", "Qh5ZxW0bN3vK", "mR4tY7uJ2kLp9sDf") * 8


@pytest.mark.parametrize(
    ("heading", "item"),
    [
        ("password\n", "%s\n"),
        ('"user_password"\r\n', '"%s"\r\n'),
        ("Generated passwords for the new accounts:\n\n", "- `%s`\n"),
        ("$ cat passwords.txt\n", "ann %s\n"),
        ("$ pwgen -s 12 40\n", "%s "),
        ("Passwords: ", "%s, "),
    ],
)
def test_a_list_of_passwords_needs_no_symbols(heading: str, item: str) -> None:
    """Almost nothing else stands between the values, so they are what the heading announces."""
    reviewed = review_document(heading + "".join(item % password for password in PLAIN_SERIES)).document or b""
    assert [password for password in PLAIN_SERIES if password.encode() in reviewed] == []


@pytest.mark.parametrize(
    "text",
    [
        "Change your password soon.\nThese are the videos that you have watched:\n",
        "reset-password-worker\n",
    ],
)
def test_a_list_of_other_things_stays(text: str) -> None:
    """Only the values directly beside the word are in doubt."""
    reviewed = review_document(text + "\n".join(PLAIN_SERIES)).document or b""
    assert "\\n".join(PLAIN_SERIES[:20]).encode() in reviewed


def test_a_token_of_hex_digits_before_a_host_is_found() -> None:
    """Elsewhere it would be a hash."""
    token = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b"
    assert token.encode() not in (review_document(f"oauth2:{token}@git.corp.io/shop/api").document or b"")


MARGINS = (
    *("", "{}:", "data/u.csv:{}:", "u.csv-{}-", "u.csv:", "{:6}\t", "{:6}→"),
    *("seed-1  | ", "+", "2026-12-30T08:00:{:02}.5Z ", "#12 0.{} ", "db-1  | 2026-12-30T08:00:{:02}Z "),
    *("Mar 04 10:11:01 web1 seed[{}]: ", "2026-03-04 10:11:12,{} - seed - INFO - ", "null_resource.a (local-exec): "),
    *("test\tRun seed\t2026-03-04T10:11:{:02}.1Z ", "^a1f9c3e (Ann Lee 2026-03-04 10:11:12 +0100 {:2}) "),
)
HEX = "3869f7adccfb63cd989e768c37caaa93"


@pytest.mark.parametrize("margin", MARGINS)
@pytest.mark.parametrize(
    ("header", "row", "password"),
    [
        ("id,name,password", "1,ann,%s", "Sunshine4711"),
        ("password,name", "%s,ann", "Sunshine4711"),
        ("id\tname\tpassword", "1\tann\t%s", "Sunshine4711"),
        ("| name | password |", "| ann | %s |", "Sunshine4711"),
        ("password", "%s", "Sunshine4711"),
        ("COPY users (id, password) FROM stdin;", "1\t%s", "Sunshine4711"),
        ("NAME  PASSWORD  ROLE", "ann   %s  dev", HEX),
        ("The passwords:", "* `%s`", HEX),
    ],
)
def test_a_margin_hides_no_table(margin: str, header: str, row: str, password: str) -> None:
    """Programs such as grep, `cat -n` and `docker compose logs` put something before each line."""
    text = "\n".join(margin.format(number) + line for number, line in enumerate([header, *[row % password] * 20], 1))
    for document in (text, json.dumps({"content": text}, ensure_ascii=False)):
        assert password.encode() not in (review_document(document).document or b"")


def test_a_margin_may_differ_in_its_level_and_its_trace_id() -> None:
    """Neither is a number."""
    margins = ("10:11:12 INFO  [a1f9c3e0] seed: ", "10:11:12 DEBUG [7be20dff] seed: ") * 5
    lines = ["id,name,password", *["1,ann,Sunshine4711"] * 9]
    text = "\n".join(margin + line for margin, line in zip(margins, lines, strict=True))
    assert b"Sunshine4711" not in (review_document(text).document or b"")


@pytest.mark.parametrize(
    "text",
    [
        "password\nprofile\nREADME.md\nsettings\noauth2.py\n",
        f"{HEX}  passwords.txt\n" + f"{HEX}  users\n" * 4,
        "mvn --encrypt-master-password --encrypt-password",
        "u.tsv:1:id\tuser\tpassword\nu.tsv:2:7\talice\t\nu.tsv:3:8\tbob\t\n",
    ],
)
def test_names_and_checksums_beside_the_word_stay(text: str) -> None:
    """Each of them stands where a password could."""
    assert review_document(text).decision == "ALLOW"


@pytest.mark.slow
@pytest.mark.parametrize(
    "unit", ["password ", "password,", "a 1: password\n", "password\n\n", f"password {SERIES[0]} ", f"{SERIES[0]}\n"]
)
def test_the_search_for_a_series_takes_linear_time(unit: str) -> None:
    """Each heading and each value extends the stretch that is read."""
    detectors = Detectors.build()
    assert scales_linearly(lambda size: scan("password\n" + unit * size, detectors), 200)


@pytest.mark.parametrize("prefix", ["%d:", "%6d\t"])
def test_numbered_source_code_is_no_table(prefix: str) -> None:
    """With a tab after each number, the line `password` looks like the header of a second column."""
    lines = ["password", "result = compute(total)", "user, password", "first, second_value"]
    text = "\n".join(prefix % number + "    " + line for number, line in enumerate(lines, 1))
    assert review_document(text).decision == "ALLOW"
