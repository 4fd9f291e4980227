"""What this version does with what a later one has written; see docs/operations/upgrade.md."""

from __future__ import annotations

import pytest
from msgspec import msgpack

from sluicegate.processors.base.context import STATE_ENTRY
from sluicegate.schemas.errors import NewerVersion
from sluicegate.schemas.versions import DETECTOR_VERSION, LOGIC_VERSION
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.control.state import IGNORE_UNKNOWN
from sluicegate.streams.keys.identity import Ed25519Signer, sign_record
from tests.bench.offline import OfflineGate
from tests.support.worlds.control_log_world import OLGA, PEOPLE, ControlLog

UNKNOWN = b"\0\0\0\0\1an event of a schema that does not exist yet"


def test_a_step_never_takes_over_state_of_newer_logic() -> None:
    """It neither judges nor refuses the input, and leaves the state as it is, for a newer process."""
    gate = OfflineGate()
    first, second = (gate.make_records(series, 1)[0] for series in "ab")
    gate.process(first)
    entries = gate.store.entries[first.key]
    entries[STATE_ENTRY] = msgpack.encode(msgpack.decode(entries[STATE_ENTRY]) | {"logic_version": LOGIC_VERSION + 1})
    before = dict(entries)
    with pytest.raises(NewerVersion, match=f"version {LOGIC_VERSION + 1} of the steps"):
        gate.process(second)
    assert gate.store.entries[second.key] == before


@pytest.mark.parametrize(
    ("logic", "detectors"), [(LOGIC_VERSION + 1, DETECTOR_VERSION), (LOGIC_VERSION, DETECTOR_VERSION + 1)]
)
def test_an_upgrade_stops_older_builds_and_cannot_be_undone(logic: int, detectors: int) -> None:
    """It stops workers, too. Neither a lower version nor a `resume` lets them go on."""
    log = ControlLog()
    log.send_command("upgrade", logic_version=logic, detector_version=detectors)
    log.send_command("upgrade", logic_version=LOGIC_VERSION, detector_version=DETECTOR_VERSION)
    assert log.refused() == "older_version"
    log.send_command("resume", reason=IGNORE_UNKNOWN)
    for state in (log.state, log.state_without_bundles):
        with pytest.raises(NewerVersion, match=f"needs logic {logic} and detectors {detectors}"):
            state.check_understood()


def after_unknown(signer: Ed25519Signer) -> ControlLog:
    log = ControlLog()
    headers = sign_record(signer, COMMANDS, "record", log.now_ms, b"everything", UNKNOWN)
    log.append_copy(Record(COMMANDS, 0, 0, b"everything", UNKNOWN, headers, log.now_ms))
    return log


def test_an_unknown_command_blocks_until_an_operator_says_to_ignore_it() -> None:
    """It blocks workers too. A plain `resume` is not enough."""
    log = after_unknown(OLGA)
    log.send_command("resume")
    for state in (log.state, log.state_without_bundles):
        with pytest.raises(NewerVersion, match="command at offset 0"):
            state.check_understood()
    log.send_command("resume", reason=IGNORE_UNKNOWN)
    assert log.state.check_understood()


@pytest.mark.parametrize("signer", [PEOPLE["ken"], Ed25519Signer(OLGA.key_id, bytes(32))])
def test_only_an_operators_unknown_command_stops_processes(signer: Ed25519Signer) -> None:
    """A stolen Kafka password is not enough."""
    log = after_unknown(signer)
    assert (log.refused(), log.state.check_understood()) == ("malformed", True)
