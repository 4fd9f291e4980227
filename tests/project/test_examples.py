"""The example programs: they are listed, and those that need no Kafka print what they promise."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

import pytest

from tests.support.example_programs import EXAMPLES, run_example

pytestmark = pytest.mark.slow


NO_PROGRAMS: Final = {"__init__.py", "local.py"}
PROGRAMS: Final = sorted(path.name for path in EXAMPLES.glob("*.py") if path.name not in NO_PROGRAMS)


def test_every_program_is_listed() -> None:
    """Somebody who looks for a capability finds it in the table."""
    table = (EXAMPLES / "README.md").read_text("utf-8")
    assert [name for name in PROGRAMS if f"]({name})" not in table] == []


@pytest.mark.parametrize(
    ("name", "promised"),
    [
        (
            "custom_constraint.py",
            ["40 rows: succeeded", "4000 rows: output_held", "`max_rows` allows 100 more"],
        ),
        ("output_policy.py", ["'note': 'renews [REDACTED]'", "held: output_held", "'login': '[REDACTED]'"]),
        ("run_a_workflow.py", ["o-1: completed", "o-2 waits for a person", "ask approved, pay started, pay completed"]),
    ],
)
def test_an_example_without_kafka_keeps_its_promise(name: str, promised: list[str], tmp_path: Path) -> None:
    """It runs from any folder and leaves nothing there."""
    printed = run_example(name, tmp_path)
    assert [words for words in promised if words not in printed] == []
    assert "margin" not in printed
    assert list(tmp_path.iterdir()) == []


def test_the_tests_of_the_example_pass(tmp_path: Path) -> None:
    """They need nothing but pytest, and no configuration."""
    pytest_alone = ("-m", "pytest", "-q", "-p", "no:cacheprovider", "-c", os.devnull)
    printed = run_example("test_your_policy.py", tmp_path, by=pytest_alone)
    assert "3 passed" in printed
