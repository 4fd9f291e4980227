"""The offline examples of the pages about patterns and policies print what the pages show."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final

import pytest

from sluicegate.cli.main import run
from tests.support.page_examples import Example, run_page
from tests.support.project_sources import ROOT

EXAMPLES_MIN: Final = {
    "patterns/approval.md": 3,
    "patterns/escalation.md": 3,
    "patterns/graduated-autonomy.md": 1,
    "patterns/sampled-audit.md": 2,
    "patterns/output-review.md": 2,
    "guides/policies.md": 7,
    "guides/approvers.md": 1,
    "guides/handing-on.md": 1,
    "reference/rules.md": 3,
    "reference/detectors.md": 2,
}
"""How many blocks of each page must run, so that an example is not skipped unnoticed."""


@pytest.mark.parametrize("page", EXAMPLES_MIN)
def test_a_page_shows_what_its_examples_print(page: str, tmp_path: Path) -> None:
    """A reader who saves the files and types the commands sees the output of the page."""
    examples = list(run_page(ROOT / "docs" / page, tmp_path))
    for example in examples:
        assert example.is_as_shown, f"{example.commands}\nprinted:\n{example.printed}\nshown:\n{example.shown}"
    assert len(examples) >= EXAMPLES_MIN[page]


def test_the_five_patterns_of_the_readme_are_one_valid_policy(tmp_path: Path) -> None:
    """They only need the files that say which agents, people and actions there are."""
    list(run_page(ROOT / "README.md", tmp_path))
    assert len({*tmp_path.glob("*.yaml")} - {tmp_path / "probes.yaml", tmp_path / "actions.yaml"}) == 5
    for name in ("agents.yaml", "reviewers.yaml", "actions.yaml"):
        shutil.copy(ROOT / "policies/bundles/demo" / name, tmp_path)
    assert run(["policy", "check", str(tmp_path)]) == 0


@pytest.mark.parametrize(
    ("shown", "exit_code", "expected"),
    [
        ("one\ntwo\nthree\n", 1, True),
        ("one\n...\nthree\n", 0, True),
        ("one\nthree\n", 0, False),
        ("one\ntwo\n", 0, False),
        ("...\nfour\n", 0, False),
        (None, 0, True),
        (None, 1, False),
    ],
)
def test_only_three_dots_may_leave_output_out(shown: str | None, exit_code: int, expected: bool) -> None:
    """The comparison notices a missing or a different line, and a failure that the page does not show."""
    assert Example("a command", exit_code, "one\ntwo\nthree\n", shown).is_as_shown == expected
