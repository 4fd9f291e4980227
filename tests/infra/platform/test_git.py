"""A policy folder in a real git repository. It is here because `make test` must not need git."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import read_git_state


def test_git_state_reports_the_commit_and_uncommitted_changes(tmp_path: Path) -> None:
    """A snapshot names the commit it is from, and whether the files differ from it."""
    folder = shutil.copytree(get_built_in_folder(), tmp_path / "policies")
    git = ["git", "-C", str(folder), "-c", "user.name=n", "-c", "user.email=e@example.org"]
    assert read_git_state(folder)[1] is False
    subprocess.run([*git, "init", "-q"], check=True)
    subprocess.run([*git, "add", "."], check=True)
    subprocess.run([*git, "commit", "-qm", "first"], check=True)
    commit, dirty = read_git_state(folder)
    assert commit is not None
    assert len(commit) == 40
    assert dirty is False
    (folder / "bundle.yaml").write_text("version: v2\n")
    assert read_git_state(folder) == (commit, True)
