"""The two levels of CI, tried with Git and pytest on a small repository."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tests.support.project_sources import ROOT
from tests.support.short_run import CHANGED_FILES_SEC_MAX, DURATIONS_FILE, FULL_RUN_TRAILER, choose_files, list_changes

FULL_RUN: Final = f"Finish the feature\n\n{FULL_RUN_TRAILER}"
MENTION: Final = f"Explain the trailer `{FULL_RUN_TRAILER}`"
TEST_FILE: Final = """
import pytest
def test_quick(): pass
@pytest.mark.slow
def test_long(): pass
@pytest.mark.system
@pytest.mark.smoke
def test_smoke(): pass
"""


def run(folder: Path, *command: str, **variables: str) -> str:
    environment = {"PATH": os.environ["PATH"], "HOME": str(folder), **variables}
    return subprocess.check_output(command, cwd=folder, env=environment, text=True, timeout=120)


def commit(repository: Path, message: str, *names: str) -> None:
    for name in names:
        (repository / "tests" / name).write_text(TEST_FILE)
    run(repository, "git", "add", ".")
    run(repository, "git", "-c", "user.name=Ken", "-c", "user.email=ken@example.com", "commit", "-m", message)


def list_changed_names(repository: Path) -> list[str]:
    return [Path(path).name for paths in list_changes(repository) for path in paths]


def run_pytest(repository: Path, option: str) -> str:
    (repository / "pytest.ini").write_text("[pytest]\nmarkers =\n slow\n system\n smoke")
    options = ["-pxdist", "-ptests.support.short_run", "-n1", "-rp", f"--basetemp={repository.parent / 'temp'}", option]
    variables = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return run(repository, sys.executable, "-m", "pytest", *options, **variables)


@pytest.fixture
def repository(tmp_path: Path) -> Path:
    folder = tmp_path / "repository"
    (folder / "tests").mkdir(parents=True)
    run(folder, "git", "init")
    commit(folder, "Begin", "test_old.py")
    return folder


def test_changes_count_from_the_last_full_run(repository: Path) -> None:
    """The newest changes come first, and a message that only mentions the trailer is not a full run."""
    commit(repository, FULL_RUN, "test_checked.py")
    assert list_changed_names(repository) == []
    commit(repository, MENTION, "test_a.py")
    commit(repository, "Go on", "test_b.py")
    for name in ("test_old.py", "test_untracked.py"):
        (repository / "tests" / name).write_text("")
    assert list_changed_names(repository) == ["test_old.py", "test_untracked.py", "test_b.py", "test_a.py"]


def test_every_file_has_changed_if_no_full_run_is_known(repository: Path, tmp_path: Path) -> None:
    """There may never have been a full run, or a shallow clone may not reach back to it."""
    assert list_changed_names(repository) == ["test_old.py"]
    commit(repository, FULL_RUN, "test_a.py")
    commit(repository, "Go on", "test_b.py")
    run(tmp_path, "git", "clone", "--depth=1", repository.as_uri(), "shallow")
    assert list_changed_names(tmp_path / "shallow") == ["test_a.py", "test_b.py", "test_old.py"]


def test_a_folder_without_history_has_no_changes(tmp_path: Path) -> None:
    """The smoke tests also run in an unpacked archive."""
    assert list_changes(tmp_path) == []


def test_the_budget_goes_to_new_changes_and_then_to_fast_files() -> None:
    """A file is charged once, and a file that does not fit leaves the rest of the budget to others."""
    durations_sec = {"new": CHANGED_FILES_SEC_MAX - 10, "big": 8, "small": 3, "old": 7, "oldest": 1}
    changes = [["new", "deleted"], ["big", "small"], ["small", "old"], ["oldest"]]
    assert choose_files(changes, durations_sec) == {"new", "small", "old"}


def test_a_platform_test_is_never_chosen() -> None:
    """The short run does not install the programs that such a test needs."""
    path = "tests/infra/platform/test_kms.py"
    assert choose_files([[path]], {path: 1}) == set()


def test_the_short_run_has_the_smoke_tests_and_names_what_it_leaves_out(repository: Path) -> None:
    """A new file runs although it has no recorded duration. The quick tests are left to `make test`."""
    (repository / DURATIONS_FILE).write_text(json.dumps({"tests/test_huge.py": CHANGED_FILES_SEC_MAX + 1}))
    commit(repository, FULL_RUN)
    commit(repository, "Go on", "test_new.py", "test_huge.py")
    output = run_pytest(repository, "--smoke")
    passed = re.findall(r"PASSED tests/test_(\w+).py::test_(\w+)", output)
    assert passed == [("huge", "smoke"), ("new", "long"), ("new", "smoke"), ("old", "smoke")]
    assert "left out, unchanged: tests/test_old.py (1)" in output
    assert "left out, although changed: tests/test_huge.py (1)" in output


def test_recording_changes_only_the_durations_of_what_ran_or_is_gone(repository: Path) -> None:
    """Each suite of `make test-all` adds its own files."""
    (repository / "tests" / "test_other.py").write_text("def test_quick(): pass")
    (repository / DURATIONS_FILE).write_text(json.dumps({"tests/test_other.py": 70, "tests/test_deleted.py": 5}))
    run_pytest(repository, "--record-durations")
    recorded = json.loads((repository / DURATIONS_FILE).read_text())
    assert (list(recorded), recorded["tests/test_other.py"]) == (["tests/test_old.py", "tests/test_other.py"], 70)


@pytest.mark.parametrize(
    ("message", "targets"), [(FULL_RUN, {"tools", "test-all"}), (MENTION, {"node", "test", "test-smoke"})]
)
def test_the_last_commit_decides_the_level(repository: Path, message: str, targets: set[str]) -> None:
    """`.ci/run` runs with a Makefile that only prints its targets, and is not allowed to mount."""
    shutil.copytree(ROOT / ".ci", repository / ".ci")
    (repository / "Makefile").write_text(".DEFAULT:\n\t@echo $@\n")
    (repository / "no-mount.sh").write_text("mount() { false; }")
    commit(repository, FULL_RUN)
    commit(repository, message, "test_a.py")
    output = run(repository, "bash", ".ci/run", TMPDIR=str(repository), BASH_ENV="no-mount.sh")
    assert set(output.split()) == {"install-dev", "browser", "check", "docs", *targets}
