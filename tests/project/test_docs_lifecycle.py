"""The page on a job's life cycle and its diagram follow the code, and the glossary stays in order."""

from __future__ import annotations

import re
from typing import Final, get_args

import pytest

from sluicegate.api.models import State
from sluicegate.streams.views.jobs import OUTCOMES, JobState
from tests.support.project_sources import ROOT

PAGE: Final = (ROOT / "docs/concepts/job-lifecycle.md").read_text("utf-8")
STATES: Final[set[str]] = {*get_args(get_args(JobState)[0]), *get_args(State)}


def test_the_page_has_a_section_for_every_state() -> None:
    """A state that is added to the log or to the agent API needs a section, and a removed state loses its section."""
    assert set(re.findall(r"^### `(\w+)`$", PAGE, re.MULTILINE)) == STATES


def test_the_table_says_which_states_are_final() -> None:
    """The table lists every state, and calls exactly the outcomes final."""
    rows = re.findall(r"^\| \[`(\w+)`\][^|]*\|[^|]*\| (yes|no)\b", PAGE, re.MULTILINE)
    assert dict(rows) == {state: "yes" if state in OUTCOMES else "no" for state in STATES}


def test_the_diagram_shows_every_state() -> None:
    """Each state is the label of one box."""
    diagram = (ROOT / "docs/images/job-states.svg").read_text("utf-8")
    assert sorted(re.findall(r'<text class="state"[^>]*>(\w+)</text>', diagram)) == sorted(STATES)


def test_the_example_prints_what_the_page_shows(capsys: pytest.CaptureFixture[str]) -> None:
    """The program runs in memory, as printed."""
    ((code, output),) = re.findall(r"```python\n(.*?)```\n\n```text\n(.*?)```", PAGE, re.DOTALL)
    exec(code, {})  # noqa: S102
    assert capsys.readouterr().out == output


def test_the_glossary_is_alphabetical() -> None:
    """Each term appears once, in its place."""
    terms = re.findall(r"^### (.+)$", (ROOT / "docs/reference/glossary.md").read_text("utf-8"), re.MULTILINE)
    assert terms == sorted(set(terms), key=str.lower)
