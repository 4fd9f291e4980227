"""A finding that is only the recipient's own data, or the company's, is recognised in any formatting."""

from __future__ import annotations

import pytest

from sluicegate.policies.output.known_values import is_known_value

KNOWN = [
    *("Zoë Miller", "Zoe.Miller@example.com", "+44 7700 900123", "(415) 555-0132", "1980-05-03"),
    *("224 Elm Street", "Suite 491", "New York", "NY", "10108", "USA"),
]


@pytest.mark.parametrize(
    ("klass", "found"),
    [
        ("email", "zoe.miller@EXAMPLE.com"),
        *(("phone", text) for text in ("07700900123", "0044 (0)7700-900123", "+1 415.555.0132")),
        *(("birth_date", text) for text in ("May 3, 1980", "3rd of May 1980", "03.05.1980", "5/3/80", "19800503")),
        ("birth_date", "1980年5月3日"),
        *(("address", text) for text in ("224 Elm St.", "Elm Street, New York", "10108", "Suite 491")),
        ("address", "224 ELM STREET\nSuite 491\nNew York, NY 10108, USA"),
        *(("name", text) for text in ("Zoe", "Ms Miller", "MILLER, Zoë")),
        ("person", "Zoë\u2019s"),
    ],
)
def test_a_known_value_in_another_format_is_known(klass: str, found: str) -> None:
    """Case, punctuation, calling codes, date formats and missing parts do not matter."""
    assert is_known_value(klass, found, KNOWN)


@pytest.mark.parametrize(
    ("klass", "found"),
    [
        *(("email", text) for text in ("miller@example.com", "zoe.miller@example.com.evil.test")),
        *(("phone", text) for text in ("07700 900124", "+49 7700 900123", "900123", "")),
        *(("birth_date", text) for text in ("1980-03-05", "March 5, 1980", "May 3, 1981", "1980")),
        *(("address", text) for text in ("225 Elm Street", "491 Elm Street", "24 Elm Street", "224 Elm Avenue", "")),
        ("address", "224 Elm Street, Suite 492"),
        *(("name", text) for text in ("Bob Miller", "Elm", "Mill", "Mr", "Zoe York")),
    ],
)
def test_other_peoples_data_is_not_known(klass: str, found: str) -> None:
    """A value that only resembles a known one stays a finding."""
    assert not is_known_value(klass, found, KNOWN)


@pytest.mark.parametrize(
    ("klass", "found", "known"),
    [
        ("name", "Zoe Miller", ["Miller", "Zoe"]),
        ("address", "Hauptstrasse 12, 10115 Berlin", ["12", "Hauptstraße", "Berlin", "10115"]),
        ("address", "224 Elm Street, NY 10108", ["224 Elm Street, Suite 491, New York, NY 10108"]),
        ("birth_date", "3 May 1980", ["1980-05-03T00:00:00Z"]),
    ],
)
def test_the_database_may_split_or_join_fields(klass: str, found: str, known: list[str]) -> None:
    """The fields of a record count together."""
    assert is_known_value(klass, found, known)


@pytest.mark.parametrize(
    ("klass", "found"),
    [("address", "1 Main Street"), ("phone", "+1 415 555 0131"), ("birth_date", "1/1/1981"), ("name", "Ann Main")],
)
def test_a_short_known_value_exempts_nothing_else(klass: str, found: str) -> None:
    """A known value is not searched for inside the finding."""
    assert not is_known_value(klass, found, ["1", "Main", "", "5 Main Street"])


@pytest.mark.parametrize(
    "klass", ["card", "cvv", "iban", "bank_account", "passport", "ssn", "national_id", "credential", "custom"]
)
def test_payment_data_documents_and_credentials_are_never_known(klass: str) -> None:
    """These classes stay findings even if the list has exactly their value."""
    assert not is_known_value(klass, "4111111111111111", ["4111111111111111"])
