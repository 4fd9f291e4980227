"""Temporary folders do not pile up, although a process that is killed cannot remove its own."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from sluicegate.streams.log.scratch import TempFolder

OWNER = """
import sys
from sluicegate.streams.log.scratch import TempFolder

folder = TempFolder()
(folder.path / "records").write_text("a copy of the log")
print(folder.path, flush=True)
sys.stdin.read()
"""


def test_the_folder_of_a_killed_process_is_removed_by_the_next(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each killed `verify` of a year-old log left 6 GB. The folder of a running process stays."""
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    of_earlier_version = tmp_path / "sluicegate-scratch-unlocked"
    of_earlier_version.mkdir()
    pipe = subprocess.PIPE
    with subprocess.Popen([sys.executable, "-c", OWNER], stdin=pipe, stdout=pipe, text=True) as owner:
        assert owner.stdout is not None
        path = Path(owner.stdout.readline().strip())
        first = TempFolder()
        assert (path / "records").exists()
        owner.kill()
    second = TempFolder()
    assert set(tmp_path.iterdir()) == {first.path, second.path, of_earlier_version}
