"""Logs of released versions verify for good: with this version, and with a next one that changes what it may."""

from __future__ import annotations

import subprocess
from pathlib import Path

import msgspec
import pytest

from sluicegate.schemas.catalogue import list_released
from sluicegate.schemas.events import EVENT_TYPES
from tests.support.project_sources import ROOT
from tests.support.releases.next_version import build_next_version
from tests.support.releases.released_logs import RELEASED_LOGS, Reports, read_log, record_logs, verify_logs


def list_faults(reports: dict[str, Reports]) -> list[tuple[str, object]]:
    return [
        (name, fault)
        for name, one in reports.items()
        for fault in (*one.with_keys.faults, *one.without_keys.faults, *one.proof_faults)
    ]


def list_classes(folder: Path) -> set[str]:
    logs = [read_log(path)[2:] for path in folder.rglob("*.jsonl.gz")]
    return {
        type(event).__name__ for codec, records in logs for one in records if (event := codec.decode_or_none(one.value))
    }


def test_the_logs_of_all_releases_verify() -> None:
    """If this fails, a step gives other events than it did. See "Changing a step" in docs/operations/upgrade.md."""
    reports = verify_logs(RELEASED_LOGS)
    assert list_faults(reports) == []
    assert list_classes(RELEASED_LOGS) == {version.name for version in list_released()}
    assert all(one.with_keys.tree and not one.with_keys.tree.unsigned for one in reports.values())


def test_this_version_can_record_its_logs(tmp_path: Path) -> None:
    """They have every event class.

    With all keys only what is erased is taken as recorded; without, it says what else.
    """
    record_logs(tmp_path / "logs")
    reports = verify_logs(tmp_path)
    assert list_faults(reports) == []
    assert list_classes(tmp_path) == set(EVENT_TYPES)
    assert {code for one in reports.values() for code in one.with_keys.assumed} == {"content_erased"}
    assert {code for one in reports.values() for code in one.without_keys.assumed} == {
        *("agent_signature", "call_hash", "content_erased", "content_key", "epoch_key", "master_key", "names_key")
    }
    encrypted = reports["logs/encrypted.jsonl.gz"].without_keys
    assert encrypted.erased == {"Decision": 2, "ApprovalRequest": 1}
    assert encrypted.without_key["Decision"] > 5


@pytest.mark.slow
def test_a_next_version_verifies_them(tmp_path: Path) -> None:
    """It would have found a secret that this version lets pass, and says so."""
    record_logs(logs := tmp_path / "logs")
    command: list[Path | str] = [
        build_next_version(tmp_path).bin_dir / "python",
        ROOT / "tests/support/releases/released_logs.py",
        "verify",
    ]
    printed = subprocess.run([*command, logs], stdout=subprocess.PIPE, check=True, timeout=600).stdout
    reports = msgspec.json.decode(printed, type=dict[str, Reports])
    assert list_faults(reports) == []
    encrypted = reports["encrypted.jsonl.gz"].with_keys
    assert encrypted.can_upgrade
    assert encrypted.assumed["detectors_differ"] == 1 < encrypted.assumed["older_detectors"]
    assert encrypted.assumed["wording"]
