"""The guides under docs/: headings that links name exist, examples run."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from sluicegate.cli.main import run
from tests.support.project_sources import ROOT

PAGES: Final = (*ROOT.glob("*.md"), *(ROOT / "docs").rglob("*.md"))


def anchors(page: Path) -> set[str]:
    """The anchors that GitHub gives to the headings of a page."""
    text = re.sub(r"^```.*?^```", "", page.read_text("utf-8"), flags=re.DOTALL | re.MULTILINE)
    headings = re.findall(r"^#+ (.*)$", text, re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def broken_anchors(page: Path) -> Iterator[str]:
    """Each link of a page to a heading that does not exist, there or on another page."""
    for target, anchor in re.findall(r"\]\((?!https?:)([^)#\s]*)#([^)\s]+)\)", page.read_text("utf-8")):
        if anchor not in anchors(page.parent / target if target else page):
            yield f"{page.name}: {target}#{anchor}"


def test_links_to_headings_lead_somewhere() -> None:
    """A heading that is renamed breaks no link."""
    assert [link for page in PAGES for link in broken_anchors(page)] == []


def test_commands_without_kafka_work_as_shown(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each offline command that uses the shipped bundles succeeds."""
    monkeypatch.chdir(ROOT)
    offline = re.compile(
        r"^sluicegate (?:policy (?:check|explain)|workflow simulate) .*policies/bundles/.*$", re.MULTILINE
    )
    lines = [line for page in PAGES for line in offline.findall(page.read_text("utf-8"))]
    assert len(lines) > 5
    assert [line for line in lines if run(shlex.split(line, comments=True)[1:]) != 0] == []
