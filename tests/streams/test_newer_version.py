"""What this version does with what a later one has written; see docs/upgrade.md."""

from __future__ import annotations

import pytest
from control_log_world import OLGA, PEOPLE, ControlLog

from bench.offline import OfflineGate
from sluicegate.processors.base import context
from sluicegate.schemas.errors import NewerVersion
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import COMMANDS
from sluicegate.streams.control.state import IGNORE_UNKNOWN
from sluicegate.streams.keys.identity import Ed25519Signer, sign_record

UNKNOWN = b"\0\0\0\0\1an event of a schema that does not exist yet"


def test_a_step_takes_over_older_state_but_never_newer(monkeypatch: pytest.MonkeyPatch) -> None:
    """It neither judges nor refuses the input, and leaves the state as it is, for a newer process."""
    gate = OfflineGate()
    first, second, third = (gate.make_records(series, 1)[0] for series in "abc")
    gate.process(first)
    with monkeypatch.context() as later:
        later.setattr(context, "LOGIC_VERSION", context.LOGIC_VERSION + 1)
        assert "job.grants.default" in [out.topic for out in gate.process(second)]
    before = dict(gate.store.entries[third.key])
    with pytest.raises(NewerVersion, match=f"version {context.LOGIC_VERSION + 1} of the steps"):
        gate.process(third)
    assert gate.store.entries[third.key] == before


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
