"""Secrets that the structure names: found to their very end, whatever they look like and wherever they stand."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any, Final

import pytest

from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.naming import choose_validator
from sluicegate.policies.output.scan import scan
from sluicegate.policies.output.structured_secrets import find_named_secrets
from tests.support.growth import scales_linearly

DETECTORS: Final = Detectors.build()
SECRETS: Final = (
    "Tr4mway-Depot9",
    "correct horse battery staple",
    "54aa556bacccda85b2cdd21bfd2369fe",
    "Zk39;fQm2:x7Rw",
)
CONTAINERS: Final[dict[str, Any]] = {
    "a key": lambda it: {"password": it},
    "below a key": lambda it: {"passwords": {"ann": it}},
    "a list below a key": lambda it: {"api_keys": [it]},
    "a pair": lambda it: {"headers": [["X-Api-Key", it], ["Accept", "*/*"]]},
    "a name beside its value": lambda it: {"env": [{"name": "DB_PASS", "value": it}]},
    "a table": lambda it: {"columns": ["id", "login", "password"], "rows": [[1, "ann", it]]},
    "a table with its header": lambda it: [["id", "login", "password"], ["1", "ann", it]],
    "a Kubernetes secret": lambda it: {"kind": "Secret", "metadata": {"name": "shop"}, "data": {"config": it}},
    "another language": lambda it: {"Kennwort": it, "note": "für Ann"},
    "a line of an environment": lambda it: f"PATH=/usr/bin\nDB_PASS={it}\nHOME=/root",
    "a line of YAML": lambda it: f"user: ann\npassword: '{it}'\ncity: Oslo",
    "a block of YAML": lambda it: f"password: |\n  {it}\nuser: ann\n",
    "a nested line of YAML": lambda it: f"api_keys:\n  - key: {it}\nuser: ann\n",
    "a printed table": lambda it: f"| name | value |\n|------|-------|\n| DB_PASS | {it} |",
    "a printed column": lambda it: f"login | password\n------+---------\nann | {it}\n",
    "braces of a connection": lambda it: f"Driver=ODBC;uid=app;pwd={{{it}}};",
    "a command line": lambda it: f"sshpass -p '{it}' ssh ops@host1",
    "a statement": lambda it: f"ALTER USER app IDENTIFIED BY '{it}'",
    "JSON in a text": lambda it: json.dumps({"db": {"password": it}}),
}


def left(document: Any) -> str:
    """All values of the document, without what was found in them."""
    scan_result = scan(document, DETECTORS)
    assert scan_result.exceeded is None
    taken: dict[Any, set[int]] = {}
    for finding in scan_result.findings:
        taken.setdefault(finding.path, set()).update(
            range(finding.start or 0, 10_000 if finding.end is None else finding.end)
        )
    return "\n".join(
        "".join([letter for at, letter in enumerate(value) if at not in taken.get(path, ())])
        for path, value in texts(document, ())
    )


def texts(value: Any, path: tuple[Any, ...]) -> Iterator[tuple[tuple[Any, ...], str]]:
    if isinstance(value, str):
        yield path, value
    for step, item in value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ():
        yield from texts(item, (*path, step))


@pytest.mark.parametrize("secret", SECRETS)
@pytest.mark.parametrize("container", CONTAINERS)
def test_a_secret_is_found_in_every_container(container: str, secret: str) -> None:
    """What is called a password is one, with its spaces and signs."""
    rest = left({"result": CONTAINERS[container](secret)})
    for part in secret.replace(";", " ").replace(":", " ").split():
        assert part not in rest


@pytest.mark.parametrize("name", ["DB_PASS", "apiKeys", "X-Auth-Token", "client_secret", "пароль", "mdp"])
def test_a_name_says_that_its_value_is_secret(name: str) -> None:
    """In whatever way it is written."""
    assert choose_validator(name) is not None


@pytest.mark.parametrize(
    "name",
    ["password_policy", "token_count", "secret_name", "passenger", "bypass", "key", "monkey", "author", "compass"],
)
def test_a_name_that_only_contains_such_a_word_does_not(name: str) -> None:
    """Its value is about secrets, or about something else."""
    assert choose_validator(name) is None


@pytest.mark.parametrize(
    "document",
    [
        {"password": "is required"},
        {"errors": {"password": "Your password must have at least 12 characters"}},
        {"password": None, "passwords": [], "secret": "", "token": "none"},
        {"password": "${DB_PASSWORD}", "api_key": "<your key>", "pwd": "********"},
        {"credentials": {"type": "basic", "username": "ann", "scope": "read all"}},
        {"tests": {"pass": 120, "fail": 0}, "text": "3 tests pass, 1 fails: see the log"},
        {"text": "| team | points |\n| Oslo | 12 |"},
        {"text": "To log in with a password, open the page and press Login."},
        {"password_changed_at": "2026-12-20T10:00:00Z", "password_length": 14},
    ],
)
def test_what_is_about_secrets_is_none(document: Any) -> None:
    """Messages, placeholders and figures stay readable."""
    assert scan(document, DETECTORS).findings == ()


def test_all_lines_of_a_private_key_are_found() -> None:
    """Also where each line is an entry of a list."""
    lines = [
        "log",
        "-----BEGIN RSA PRIVATE " + "KEY-----",
        "MIIEpAIB",
        "HjKlPoIu",
        "-----END RSA PRIVATE " + "KEY-----",
        "end",
    ]
    assert [path for path, _, _ in find_named_secrets(lines)] == [(1,), (2,), (3,), (4,)]


@pytest.mark.parametrize(
    "text",
    [
        lambda size: "curl " * size,
        lambda size: " " * size + "|",
        lambda size: "password" + " " * size,
        lambda size: "key: " * size,
        lambda size: "|" * size,
        lambda size: "a|" * size,
    ],
    ids=["commands", "blanks", "blanks after a name", "names", "bars", "cells"],
)
def test_no_text_makes_the_search_slow(text: Callable[[int], str]) -> None:
    """Agents choose the text: the work grows with its length only."""
    assert scales_linearly(lambda size: scan({"log": text(size) + " password"}, DETECTORS), 10_000)
