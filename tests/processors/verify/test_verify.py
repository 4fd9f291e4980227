"""Verify can fail: every altered field of every event class is found, and so is another meaning of a rule."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

import msgspec
import pytest

from sluicegate.policies.rules import evaluate
from sluicegate.processors.verify import verifier as verify
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.wording import list_wording_fields
from sluicegate.schemas.events import EVENT_TYPES, Acknowledged, Started, TimerFired
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.testing import tenant
from tests.support.effort import sample_cases, scale_tries
from tests.support.engines.memory_faults import Faults, FaultyEngine, FaultyLog, run_until_idle
from tests.support.generators.altered_events import altered
from tests.support.worlds.world import CODEC, World

JOURNALED = ("job.decisions", "job.results", "approval.events")
ALTERED = (
    "job.decisions",
    "job.grants.default",
    "job.results",
    "approval.requests",
    "approval.events",
    "approval.resolutions",
)


@pytest.fixture(scope="module")
def world() -> World:
    """One log with every event class that the steps write."""
    world = World()
    world.submit("read", "job.crm.read")
    world.submit("read", "job.crm.read")
    world.submit("read", "job.crm.read", b'{"n":2}')
    grant = world.grants("read")[0]
    world.start(grant)
    world.finish(grant)
    world.submit("deploy", "job.deploy.web", confidence=0.5)
    world.decide("deploy", "approve", approver_id=None)
    world.decide("deploy", "approve", constraints='{"max_runtime_sec":300}')
    world.log.advance(3 * 3_600_000)
    world.command("pause", "agent:deployer")
    world.submit("held", "job.crm.list")
    world.command("resume", "agent:deployer")
    world.advance(5)
    world.start(world.grants("held")[0])
    world.advance(31)
    world.log.produce("job.intents", b"deployer", b"rubbish")
    world.run()
    return world


def samples(world: World) -> Iterator[tuple[Record, str]]:
    seen = set()
    for topic in ALTERED:
        for record in world.log.records(topic):
            event = CODEC.decode(record.value)
            for field in event.__struct_fields__:
                name = (topic, type(event).__name__, field)
                if name not in seen:
                    seen.add(name)
                    yield record, field


def with_one(world: World, changed: Record) -> VerifyReport:
    position = (changed.topic, changed.partition, changed.offset)
    return world.verify(
        [changed if (item.topic, item.partition, item.offset) == position else item for item in world.records()]
    )


def test_the_untouched_log_is_clean(world: World) -> None:
    """Everything is recomputed, and the report counts each event class."""
    report = world.verify()
    assert report.clean, report.faults
    assert {"Decision", "Granted", "Grant", "Resolution", "Result", "Closed", "Held", "Repeated", "Refused"} <= set(
        report.recomputed
    )
    assert report.recomputed["Decision"] == 3


@pytest.mark.slow
def test_every_altered_field_is_found(world: World) -> None:
    """One field of one record, for every field of every class on every topic that steps write."""
    checked = 0
    for record, field in sample_cases(samples(world)):
        changed = altered(record, field)
        if changed is None:
            continue
        checked += 1
        report = with_one(world, changed)
        where = [(fault.topic, fault.partition, fault.offset) for fault in report.faults]
        name = type(CODEC.decode(record.value)).__name__
        if field in list_wording_fields(type(CODEC.decode(record.value))) and report.assumed == {"wording": 1}:
            continue  # a later version may word it differently; the tree covers it
        assert not report.clean, f"`{field}` of `{name}` was altered and nothing was found"
        if record.topic in JOURNALED and field not in ("seq", "cause"):
            assert (record.topic, record.partition, record.offset) in where, f"`{field}` of `{name}`: named {where}"
    assert checked > scale_tries(150)


@pytest.mark.parametrize(
    "topic", ["job.intents", "approval.verdicts", "job.outputs", "control.commands", "policy.snapshots"]
)
def test_an_altered_input_is_found(world: World, topic: str) -> None:
    """A step would have answered another input differently: its signature or its hash no longer fits."""
    record = world.log.records(topic)[0]
    value = bytearray(record.value)
    value[-1] ^= 1
    assert not with_one(world, msgspec.structs.replace(record, value=bytes(value))).clean


@pytest.mark.parametrize("topic", ALTERED)
def test_a_missing_record_is_found(world: World, topic: str) -> None:
    """Whatever is cut out of a topic that steps write leaves a gap."""
    record = world.log.records(topic)[0]
    assert not world.verify([item for item in world.records() if item is not record]).clean


@pytest.mark.parametrize("topic", ["job.grants.default", "approval.resolutions", "approval.requests"])
def test_a_foreign_record_is_found(world: World, topic: str) -> None:
    """A duplicate of a real grant is a record that no step wrote."""
    record = world.log.records(topic)[0]
    copy = msgspec.structs.replace(record, offset=1000)
    report = world.verify([*world.records(), copy])
    assert ("foreign", 1000) in [(fault.kind, fault.offset) for fault in report.faults if fault.topic == topic]


def test_where_others_write_too_only_what_is_missing_is_found(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """On a topic that agents share with a step, an extra record may be theirs. The step's records must still exist."""
    kept = tuple(name for name in verify.WRITTEN_BY_STEPS if name != "approval.requests")
    monkeypatch.setattr(verify, "WRITTEN_BY_STEPS", kept)
    records, one = world.records(), world.log.records("approval.requests")[-1]
    report = world.verify([*records, msgspec.structs.replace(one, offset=1000, value=one.value + b"x")])
    assert (report.faults, report.recomputed["ApprovalRequest"] > 0) == ([], True)
    gone = world.verify([record for record in records if record is not one])
    assert ("missing", "approval.requests") in [(fault.kind, fault.topic) for fault in gone.faults]


def test_a_firing_that_nobody_asked_for_is_found(world: World) -> None:
    """Every firing needs a timer request. A duplicate firing is harmless and no fault."""
    records = world.records()
    asked = next(record for record in records if record.topic.startswith("timer.fired."))
    event = CODEC.decode(asked.value)
    assert isinstance(event, TimerFired)
    made_up = CODEC.encode(msgspec.structs.replace(event, timer_id="lease/nobody/1"))
    again = msgspec.structs.replace(asked, offset=1000)
    forged = msgspec.structs.replace(asked, offset=1001, value=made_up)
    faults = world.verify([*records, again, forged]).faults
    assert [(fault.kind, fault.offset) for fault in faults] == [("foreign", 1001)]


def test_a_forged_snapshot_is_a_fault_until_a_gate_has_refused_it(world: World) -> None:
    """The record is reported unless the gate's journal has a refusal. A wrong refusal is reported too."""
    records = world.records()
    real = world.log.records("policy.snapshots")[0]
    forged = msgspec.structs.replace(real, offset=1000, headers=())
    faults = world.verify([*records, forged]).faults
    assert [(fault.kind, fault.topic, fault.offset) for fault in faults] == [("snapshot", "policy.snapshots", 1000)]
    digest = real.key.decode()
    for code, kinds in (("unsigned", []), ("stale", ["acknowledgement", "snapshot"])):
        acknowledged = Acknowledged(
            instance="0", control_offset=1000, command_id=digest, accepted=False, code=code, topic="policy.snapshots"
        )
        spoken = Record(
            "job.decisions",
            choose_partition(b"gate/0", 3),
            1000,
            b"gate/0",
            CODEC.encode(acknowledged),
            (),
            forged.timestamp_ms,
        )
        assert [fault.kind for fault in world.verify([*records, forged, spoken]).faults] == kinds


DAY_MS: Final = 24 * 3_600_000


@pytest.mark.slow
@pytest.mark.parametrize("topic", ["job.decisions", "job.results", "approval.events"])
@pytest.mark.parametrize("moved_ms", [-DAY_MS, DAY_MS])
def test_a_moved_append_time_is_found(world: World, topic: str, moved_ms: int) -> None:
    """The audit store relies on append times. None may go back by hours or precede its event's own time."""
    records = [
        record for record in world.log.records(topic) if record.partition == world.log.records(topic)[0].partition
    ]
    for record in records[:-1]:
        faults = with_one(world, msgspec.structs.replace(record, timestamp_ms=record.timestamp_ms + moved_ms)).faults
        assert "time" in [fault.kind for fault in faults], record.offset


@pytest.mark.parametrize("topic", ["job.grants.default", "approval.requests", "approval.resolutions"])
def test_what_a_step_wrote_was_appended_with_its_journal(world: World, topic: str) -> None:
    """A record whose append time is moved by a day is reported, at any position."""
    for record in world.log.records(topic):
        for moved_ms in (-DAY_MS, DAY_MS):
            changed = msgspec.structs.replace(record, timestamp_ms=record.timestamp_ms + moved_ms)
            faults = with_one(world, changed).faults
            assert ("time", topic, record.offset) in [(fault.kind, fault.topic, fault.offset) for fault in faults]


@pytest.mark.parametrize("field", ["pool", "granted_seq", "plan_hash"])
def test_a_start_says_what_its_grant_says(world: World, field: str) -> None:
    """The fields of a start that no journal repeats are compared with its grant."""
    for record in world.log.records("job.starts"):
        if not isinstance(CODEC.decode(record.value), Started):
            continue
        changed = altered(record, field)
        assert changed is not None
        assert ("start", record.offset) in [(fault.kind, fault.offset) for fault in with_one(world, changed).faults]


def test_another_meaning_of_a_rule_is_found(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    """A build in which DENY is weaker than ALLOW recomputes other decisions, and says which."""
    from sluicegate.processors.base import control

    control.compile_snapshot.cache_clear()
    monkeypatch.setattr(evaluate, "_DECISIONS_BY_RANK", ("ALLOW_WITH_CONSTRAINTS", "ALLOW", "REQUIRE_APPROVAL", "DENY"))
    report = world.verify()
    monkeypatch.undo()
    control.compile_snapshot.cache_clear()
    assert any("`Decision` differs" in fault.message and "`decision`" in fault.message for fault in report.faults)


def test_records_deleted_from_the_front_are_found(world: World) -> None:
    """A topic that is kept forever begins at offset 0."""
    from sluicegate.processors.verify.verifier import Verifier
    from tests.support.worlds.world import MASTER, OPERATORS

    report = Verifier(CODEC, "default", 3, MASTER, OPERATORS, {("job.decisions", 0): 5}).run(world.records())
    assert [fault.kind for fault in report.faults] == ["truncated"]


def test_every_class_of_the_steps_is_in_the_sample(world: World) -> None:
    """The log that the tests above alter holds each event class that a step writes, but for those named."""
    names = {type(CODEC.decode(record.value)).__name__ for topic in ALTERED for record in world.log.records(topic)}
    by_steps = {"Decision", "Granted", "Repeated", "Refused", "Held", "Closed", "Noted", "Grant", "AttemptOpened"}
    by_steps |= {
        "AttemptEnded",
        "Result",
        "ApprovalRequest",
        "RequestOpened",
        "VerdictAccepted",
        "Resolved",
        "Resolution",
    }
    assert by_steps <= names <= set(EVENT_TYPES)


@pytest.mark.parametrize("seed", range(scale_tries(30)))
def test_faults_of_every_kind_leave_a_log_that_verifies(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Crashes between any two effects, duplicates, delays, reordering, rebalances, stale control and clock jumps."""
    monkeypatch.setattr(tenant, "MemoryLog", FaultyLog)
    monkeypatch.setattr(tenant, "MemoryEngine", FaultyEngine)
    monkeypatch.setattr(tenant, "run_until_idle", run_until_idle)
    world = World()
    assert isinstance(world.log, FaultyLog)
    world.log.faults = Faults(seed=seed, rates={"duplicate": 0.1, "delay": 0.1})
    rates = {"crash": 0.02, "rebalance": 0.02, "stale_control": 0.02, "clock_jump": 0.005}
    for number, engine in enumerate(world.engines):
        assert isinstance(engine, FaultyEngine)
        engine.faults = Faults(seed=seed * 10 + number, rates=rates, shuffled=True)  # type: ignore[arg-type]
    for number in range(6):
        world.submit(f"r{number}", "job.crm.read")
        world.submit(f"d{number}", "job.deploy.web")
    for number in range(6):
        world.decide(f"d{number}", "approve" if number % 2 else "deny")
        for job_id in (f"r{number}", f"d{number}"):
            for grant in world.grants(job_id):
                world.start(grant)
                world.finish(grant)
    world.advance(100)
    report = world.verify()
    assert report.clean, report.faults[:3]
    for job_id in [f"r{number}" for number in range(6)]:
        assert len({grant.grant_id for grant in world.grants(job_id)}) == len(world.grants(job_id))
