"""Keys and Kafka's data from different sides of a renewal, with the embedded Kafka."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from tests.support.effort import pick_cases
from tests.support.fixtures.up import run_outside

pytestmark = [pytest.mark.kafka, pytest.mark.system]

RENEW = ["keys", "renew", "--yes"]


def run(folder: Path, *args: str) -> None:
    done = run_outside(folder, *args)
    assert done.returncode == 0, done.stdout + done.stderr


def swap(one: Path, other: Path) -> None:
    between = one.rename(one.with_name("between"))
    other.rename(one)
    between.rename(other)


def read_keys(folder: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in (folder / ".sluicegate" / "keys").iterdir()}


def test_keys_that_do_not_fit_the_log_are_named_and_not_renewed(tmp_path: Path) -> None:
    """A renewal of outdated keys made every command since the real one count no more, and the log fail `verify`."""
    newer, older = tmp_path / "newer", tmp_path / "older"
    newer.mkdir()
    run(newer, "init")
    shutil.copytree(newer, older, symlinks=True)
    run(newer, "keys", "renew", "--yes")
    swap(newer / ".sluicegate" / "kafka", older / ".sluicegate" / "kafka")
    for folder, cause in (
        (older, "restore a backup from after the renewal"),
        (newer, "Kafka's data lacks the last renewal"),
    ):
        before = read_keys(folder)
        for command in pick_cases([["init"], RENEW], RENEW if folder == older else ["init"]):
            done = run_outside(folder, *command)
            assert (done.returncode, cause in " ".join(done.stderr.split())) == (2, True), done.stderr
        assert read_keys(folder) == before
    run(older, "keys", "renew", "--yes", "--overrule")  # as if the other renewal had been a thief's
    run(older, "init")
