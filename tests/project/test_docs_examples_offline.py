"""The examples of the guides on commands, workflows and reviewing print what the guides show. None needs Kafka."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

import pytest

from tests.support.page_examples import BLOCK, run_page
from tests.support.project_sources import ROOT

OFFLINE: Final = re.compile(
    r"sluicegate (policy (check|explain)|policy impact --traces runs\.jsonl|workflow simulate)\b"
)


def normalise(output: str) -> str:
    """Remove what may differ between a guide and the real output: the spacing, and the snapshot's hash."""
    return re.sub(r"v1:[0-9a-f]{6}", "v1:HASH", " ".join(output.split()))


@pytest.mark.parametrize(("page", "count"), [("commands-and-targets", 7), ("workflows", 5), ("handing-on", 1)])
def test_examples_print_what_the_guide_shows(page: str, count: int, tmp_path: Path) -> None:
    """Each command or program runs in a folder with the guide's files. `count` of them are followed by their output."""
    guide = ROOT / f"docs/guides/{page}.md"
    (tmp_path / "policies").symlink_to(ROOT / "policies")
    for block in BLOCK.finditer(guide.read_text("utf-8")):
        if block["language"] == "json":  # JSON has no comments, so this block cannot name its file
            (tmp_path / "runs.jsonl").write_text(block["body"], "utf-8")
    examples = list(run_page(guide, tmp_path, OFFLINE))
    assert sum(example.shown is not None for example in examples) == count
    for example in examples:
        normalised = example._replace(
            printed=normalise(example.printed), shown=example.shown and normalise(example.shown)
        )
        assert normalised.is_as_shown, f"{example.commands}\nprinted:\n{example.printed}\nshown:\n{example.shown}"
