"""`scripts/check_conventions.py`, which `make check` runs, finds each kind of problem."""

from __future__ import annotations

from pathlib import Path

import pytest

from scripts.check_conventions import FUNCTION_LINES_MAX, check_file


@pytest.mark.parametrize(
    ("name", "source", "expected"),
    [
        ("streams/a.py", "'doc'\ndef f():\n" + "    x = 1\n" * FUNCTION_LINES_MAX, f"{FUNCTION_LINES_MAX + 1} lines"),
        ("streams/a.py", "x = 1", "no docstring"),
        ("streams/kafka_utils.py", "'doc'", "vague"),
        ("streams/a.py", "'doc'\nb'(?:(?>a)b){1,8}+'", "line 2: ){1,8}+"),
        ("streams/a.py", "'doc'\n'(a[(?>])++'", "line 2: )++"),
        ("streams/a.py", "'doc'\nimport httpx2 as web\nweb.post(url)", "line 3: creates an HTTP client"),
        ("streams/a.py", "'doc'\nfrom urllib import request\nrequest.urlopen(url)", "HTTP client"),
        ("streams/a.py", "'doc'\nfrom slack_sdk import WebClient\nWebClient()", "HTTP client"),
        ("tests/test_a.py", "time.sleep(1)", "line 1: sleeps"),
        ("tests/test_a.py", "@pytest.mark.skip\ndef test_x(): 'doc'", "line 1: skips"),
        ("tests/test_a.py", "def test_x(): ...", "test_x: no docstring"),
        ("tests/test_a.py", "from tests.web import test_b", "imports a test file"),
        ("tests/test_a.py", "from tests.web.test_b import send", "imports a test file"),
    ],
)
def test_a_problem_is_found(name: str, source: str, expected: str) -> None:
    """Each source has exactly one."""
    (problem,) = check_file(Path(name), source)
    assert expected in problem


def test_an_atomic_group_may_have_a_possessive_quantifier() -> None:
    """So may a character, and a set with a parenthesis in it."""
    assert list(check_file(Path("streams/a.py"), "'doc'\n" + r"r'(?>(?:a)b)*+\)*+[)*+](?:a)+'")) == []
