"""The examples of the guides on commands, workflows and reviewing print what the guides show. None needs Kafka."""

from __future__ import annotations

import re
import runpy
import shlex
from itertools import pairwise
from pathlib import Path
from typing import Final

import pytest

from sluicegate.cli.main import run
from tests.support.project_sources import ROOT

BLOCK: Final = re.compile(r"^```(\w+)\n(.*?)^```", re.DOTALL | re.MULTILINE)
OFFLINE: Final = re.compile(r"sluicegate (policy|workflow simulate|reviewers list --check) ")


def write_files(blocks: list[tuple[str, str]], folder: Path) -> None:
    """Save each block whose first line names a file. The JSON block is the file of recorded runs."""
    for language, text in blocks:
        named = re.match(r"# (\S+\.(?:yaml|py))\n", text)
        if named or language == "json":
            path = folder / (named[1] if named else "runs.jsonl")
            path.parent.mkdir(exist_ok=True)
            path.write_text(text, "utf-8")


def build_pattern(shown: str) -> str:
    """Build a pattern for the output in which `...` is any text. Spacing and the snapshot's hash may differ."""
    parts = (re.escape(" ".join(part.split())) for part in shown.split("..."))
    return re.sub(r"v1:[0-9a-f]{6}", "v1:[0-9a-f]{6}", ".*".join(parts))


@pytest.mark.parametrize(("page", "count"), [("commands-and-targets", 5), ("workflows", 4), ("reviewing", 1)])
def test_examples_print_what_the_guide_shows(
    page: str, count: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each command or program that is followed by its output runs in a folder with the guide's files."""
    blocks = BLOCK.findall((ROOT / f"docs/guides/{page}.md").read_text("utf-8"))
    write_files(blocks, tmp_path)
    (tmp_path / "policies").symlink_to(ROOT / "policies")
    monkeypatch.chdir(tmp_path)
    examples = [
        (language, code, shown)
        for (language, code), (following, shown) in pairwise(blocks)
        if following == "text" and (language == "python" or OFFLINE.match(code))
    ]
    assert len(examples) == count
    for language, code, shown in examples:
        if language == "python":
            runpy.run_path(code.split()[1])
        else:
            run(shlex.split(code)[1:])
        printed = capsys.readouterr()
        assert re.fullmatch(build_pattern(shown), " ".join(printed.out.split())), f"{code}\n{printed.out}{printed.err}"
