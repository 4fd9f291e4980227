"""What `verify` takes as recorded, and that a forger gains nothing by it: wording, older detectors, missing keys."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.policies.output.review import Review
from sluicegate.processors.base.control import Control
from sluicegate.processors.outputs import content_review
from sluicegate.processors.verify import payloads
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import BY_RETENTION
from sluicegate.schemas.key_ids import to_month
from sluicegate.schemas.versions import DETECTOR_VERSION, LOGIC_VERSION
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import KEY_EVENTS
from tests.support.worlds.erasure_world import TOKEN, finish, make_erasure_world, pay
from tests.support.worlds.renewal_world import RenewalWorld
from tests.support.worlds.tree_world import SignedLog, verify_as_stranger
from tests.support.worlds.world import CODEC, World


def change_last(world: World, cls: type, **changes: Any) -> list[Record]:
    """Return the log with other fields in the last event of a class."""
    records = world.records()
    at = max(at for at, record in enumerate(records) if type(CODEC.decode(record.value)) is cls)
    value = CODEC.encode(msgspec.structs.replace(CODEC.decode(records[at].value), **changes))
    assert value != records[at].value
    return [*records[:at], msgspec.structs.replace(records[at], value=value), *records[at + 1 :]]


def test_our_sentences_may_differ_but_not_what_a_step_has_quoted() -> None:
    """A reason that the policy gives is compared, and so is a code."""
    world = World()
    world.submit("j1", "job.deploy.web")
    assert not world.verify(change_last(world, ev.Decision, reason="in other words")).clean
    world.submit("j1", "job.deploy.web", b'{"n":2}')
    report = world.verify(change_last(world, ev.Refused, message="in other words"))
    assert (report.faults, report.assumed) == ([], {"wording": 1})
    assert not world.verify(change_last(world, ev.Refused, code="malformed")).clean


@pytest.mark.parametrize("claimed", [0, DETECTOR_VERSION - 2, DETECTOR_VERSION + 1])
def test_a_detector_version_that_the_log_does_not_accept_is_a_fault(tmp_path: Path, claimed: int) -> None:
    """So nobody can have a finding taken as recorded by calling it old."""
    world = make_erasure_world(tmp_path)
    pay(world)
    assert not world.verify(change_last(world, ev.Decision, detector_version=claimed)).clean


@pytest.mark.parametrize(
    ("kind", "delay_sec", "expected"),
    [("upgrade", 5, set()), ("upgrade", 90, {"control_offset"}), ("resume", 90, {"late_command"})],
)
def test_an_offset_from_before_a_command_is_believed_for_a_minute(
    kind: Any, delay_sec: int, expected: set[str]
) -> None:
    """For two hours after an upgrade, such an offset let a forger claim the former detectors."""
    world = World()
    before = world.state().offset
    versions: dict[str, Any] = {"logic_version": LOGIC_VERSION, "detector_version": DETECTOR_VERSION}
    world.command(kind, **(versions if kind == "upgrade" else {}))
    world.advance(delay_sec)
    world.submit("j1", "job.deploy.web")
    assert (world.verify().faults, world.verify().assumed) == ([], {})
    report = world.verify(change_last(world, ev.Decision, control_offset=before))
    assert {*(fault.kind for fault in report.faults), *report.assumed} & {"control_offset", "late_command"} == expected


def test_of_an_older_version_only_the_findings_are_taken_as_recorded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The decision must still follow from them, and an amount is still read in the payload."""
    world = make_erasure_world(tmp_path)
    pay(world)
    world.decide("j1", "approve")
    finish(world, {"token": TOKEN})
    pay(world, "j2", amount=1400)
    assert world.verify().assumed == {}
    monkeypatch.setattr(payloads, "DETECTOR_VERSION", DETECTOR_VERSION + 1)
    report = world.verify()
    assert (report.faults, set(report.assumed)) == ([], {"older_detectors"})
    facts = world.last("job.decisions", ev.Decision).facts
    lower = [msgspec.structs.replace(fact, value=1300.0) if fact.name == "amount_usd" else fact for fact in facts]
    forgeries: list[dict[str, Any]] = [{"decision": "ALLOW"}, {"facts": lower}, {"risk_tags": []}]
    for changes in forgeries:
        assert not world.verify(change_last(world, ev.Decision, **changes)).clean, changes


def test_findings_of_a_later_version_give_one_fault_and_no_accusation(monkeypatch: pytest.MonkeyPatch) -> None:
    """During an upgrade the old `verify` said that somebody else had written the new steps' records."""
    world = World()
    with monkeypatch.context() as patch:
        patch.setattr(Control, "detector_version", DETECTOR_VERSION + 1)
        world.submit("j1", "job.crm.read")
        world.start(grant := world.grants("j1")[0])
        patch.setattr(content_review, "_review", lambda *_: Review(decision="QUARANTINE", rule="new", reason="new"))
        world.finish(grant)
    assert {fault.kind for fault in world.verify().faults} == {"detector_version"}


@pytest.mark.parametrize(
    ("cls", "changes"),
    [
        (ev.Decision, {"decision": "ALLOW"}),
        (ev.Verdict, {"reason": "other words"}),
        (ev.Resolution, {"outcome": "denied"}),
        (ev.Granted, {"start_by_ms": 1}),
        (ev.Command, {"settings": "{}"}),
    ],
)
def test_an_auditor_without_secrets_finds_a_forgery_under_a_new_tree(
    tmp_path: Path, cls: type, changes: dict[str, Any]
) -> None:
    """Payloads are encrypted. A key that is not there is not called an erasure."""
    world = make_erasure_world(tmp_path)
    pay(world)
    world.decide("j1", "approve")
    with closing(SignedLog(world)) as true, closing(SignedLog(world, change_last(world, cls, **changes))) as forged:
        report = verify_as_stranger(true.records)
        assert (report.faults, report.erased, report.without_key["Decision"]) == ([], {}, 1)
        assert {"content_key", "agent_signature"} <= {*report.assumed}
        assert not verify_as_stranger(forged.records).clean


@pytest.mark.parametrize(("is_late", "kinds"), [(False, set()), (True, {"erased"})])
def test_an_erasure_whose_command_was_lost_is_no_fault(is_late: bool, kinds: set[str]) -> None:
    """The key service must have reported it before the tenant was resumed."""
    world = RenewalWorld()
    world.submit("j1", "job.crm.read")
    world.keys.erased.append("deployer")
    at_ms = world.log.clock_ms
    erased = ev.KeysErased(agent_id="deployer", month=to_month(at_ms), reason="", by="operator/o", erased_at_ms=at_ms)
    world.log.advance(1)
    world.command("records_lost", "everything")
    if is_late:
        world.command("resume", "everything")
    world.write_unsigned(KEY_EVENTS, "deployer", erased)
    world.log.advance(1)
    world.command("resume", "everything")
    assert {fault.kind for fault in world.verify().faults} == kinds


def test_keys_that_expired_by_age_are_no_fault() -> None:
    """`content_retention_days` erases without a command. Only a month that was over counts."""
    for days, kinds in ((40, set()), (1, {"erased"})):
        world = RenewalWorld()
        world.submit("j1", "job.crm.read")
        world.keys.erased.append("deployer")
        month, at_ms = to_month(world.log.clock_ms), world.log.clock_ms + days * 86_400_000
        erased = ev.KeysErased(agent_id="deployer", month=month, reason="old", by=BY_RETENTION, erased_at_ms=at_ms)
        world.write_unsigned(KEY_EVENTS, "deployer", erased)
        assert {fault.kind for fault in world.verify().faults} == kinds
