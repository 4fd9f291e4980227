"""Options that earlier versions had."""

from __future__ import annotations

import pytest

from sluicegate.cli.main import run


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("reviewers list --check", "on the board"),
        ("reviewers list --json --arrivals-per-hour 20", "on the board"),
        ("policy check my-policies --workers=workers.json", "a worker still refuses"),
        ("policy impact --intents intents.jsonl", "use --traces"),
        ("policy impact --against old", "use --traces"),
    ],
)
def test_a_removed_option_is_refused_with_advice(line: str, advice: str, capsys: pytest.CaptureFixture[str]) -> None:
    """The exit code is that of invalid input, and the message says what to use instead."""
    assert run(line.split()) == 2
    error = capsys.readouterr().err
    assert "was removed in version 0.5.0" in error
    assert advice in error
