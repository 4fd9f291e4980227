"""From a checkpoint `verify` costs what is new, and says what it would say of the whole log."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
import pytest
from world import CODEC, GATE, MASTER, OPERATORS, PEOPLE, TENANT, World

from sluicegate.processors.verify.checkpoint import Checkpoint, compare_chains, decode_checkpoint, encode_checkpoint
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.verifier import PROCESSORS, WRITTEN_BY_STEPS, Verifier
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.engine import Record, get_position
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.streams.engines.memory import run_until_idle
from sluicegate.streams.keys.identity import Ed25519Verifier

Ends = dict[tuple[str, int], int]
JOURNALS = tuple(processor.journal_topic for processor in PROCESSORS)


def play_scenario(world: World) -> Iterator[None]:
    """A day in steps; at each of them somebody may look."""
    for number in range(4):
        read, deploy = f"read-{number}", f"deploy-{number}"
        yield None
        world.submit(read, "job.crm.read", agent="reader")
        yield None
        world.submit(deploy, "job.deploy.web", confidence=0.5)
        yield None
        world.start(world.grants(read)[0])
        yield None
        world.decide(deploy, "approve" if number % 2 else "deny")
        yield None
        world.finish(world.grants(read)[0])
        yield None
        world.advance(40)
        yield None
        world.command("resume" if number % 2 else "pause", "agent:other")
    yield None


def ends_of(records: list[Record]) -> Ends:
    ends: Ends = {}
    for record in records:
        position = (record.topic, record.partition)
        ends[position] = max(ends.get(position, 0), record.offset + 1)
    return ends


@pytest.fixture(scope="module")
def recorded_log() -> tuple[list[Record], list[Ends]]:
    """The whole log, and where it ended after each step."""
    world = World()
    moments = [ends_of(world.records()) for _ in play_scenario(world)]
    return world.records(), moments


def verifier(starts: Ends) -> Verifier:
    gates = {GATE.key_id: Ed25519Verifier(GATE.public())}
    return Verifier(CODEC, TENANT, 3, MASTER, dict(OPERATORS), starts, services=gates, audit_master=World.audit_master)


def cut(moments: list[Ends], at: int) -> Ends:
    """How far a reader gets that asks for what steps wrote first, then for the journals, then for the inputs."""
    first, second, third = (moments[min(at + later, len(moments) - 1)] for later in range(3))
    return {
        position: (
            second if position[0] in JOURNALS else first if position[0].startswith(WRITTEN_BY_STEPS) else third
        ).get(position, 0)
        for position in moments[-1]
    }


def gone_on(
    records: list[Record], ends: Ends, since: Checkpoint | None, starts: Ends | None = None
) -> tuple[VerifyReport, Checkpoint]:
    """Verify what is new, as the command line reads it; the checkpoint goes through a file."""
    after = since.ends if since is not None else {}
    new = [
        record
        for record in records
        if record.offset < ends.get(get_position(record)[:2], 0)
        and (record.topic in (COMMANDS, SNAPSHOTS) or record.offset >= after.get(get_position(record)[:2], 0))
    ]
    run = verifier(starts or {})
    report = run.run(new, ends, since)
    return report, decode_checkpoint(encode_checkpoint(run.checkpoint(), MASTER), MASTER)


@pytest.mark.parametrize("stride", [1, 3, 7])
def test_in_parts_it_says_what_it_says_of_the_whole(recorded_log: tuple[list[Record], list[Ends]], stride: int) -> None:
    """However the log is cut while it grows: each part is clean, each event recomputed once, the state the same."""
    records, moments = recorded_log
    since: Checkpoint | None = None
    recomputed: dict[str, int] = {}
    carried: set[str] = set()
    for at in [*range(0, len(moments), stride), len(moments) - 1]:
        report, since = gone_on(records, cut(moments, at), since)
        assert report.clean, (at, report.faults)
        carried |= {name for name in ("events_ahead", "pending_records", "timers") if getattr(since, name)}
        for name, count in report.recomputed.items():
            recomputed[name] = recomputed.get(name, 0) + count
    whole, checkpoint = gone_on(records, moments[-1], None)
    assert since is not None
    assert recomputed == whole.recomputed
    assert stride > 1 or carried == {"events_ahead", "pending_records", "timers"}
    assert {name: processor.keys for name, processor in since.processors.items()} == {
        name: processor.keys for name, processor in checkpoint.processors.items()
    }
    assert (since.records, since.chains, since.events_ahead, since.pending_records) == (
        len(records),
        checkpoint.chains,
        [],
        [],
    )


def test_what_is_altered_behind_a_checkpoint_is_found(recorded_log: tuple[list[Record], list[Ends]]) -> None:
    """A new decision, another answer to an old input, a grant that nobody wrote or that is gone: as in a whole run."""
    records, moments = recorded_log
    _, since = gone_on(records, cut(moments, 10), None)
    new = [record for record in records if record.offset >= since.ends.get(get_position(record)[:2], 0)]
    kept = msgspec.msgpack.encode(since)

    def faults(changed: list[Record]) -> set[str]:
        before = msgspec.msgpack.decode(kept, type=Checkpoint)
        return {fault.kind for fault in gone_on(changed, ends_of(changed), before)[0].faults}

    decision = next(record for record in new if type(CODEC.decode(record.value)).__name__ == "Decision")
    grant = next(record for record in new if record.topic == "job.grants.default")
    again = next(record for record in records if record.topic == "job.decisions" and record not in new)
    assert faults(records) == set()
    altered = CODEC.encode(msgspec.structs.replace(CODEC.decode(decision.value), reason="it was fine"))
    swapped = msgspec.structs.replace(decision, value=altered)
    assert "differs" in faults([swapped if record is decision else record for record in records])
    end = moments[-1][get_position(grant)[:2]]
    assert "foreign" in faults([*records, msgspec.structs.replace(grant, offset=end)])
    end = moments[-1][get_position(again)[:2]]
    assert "missing_input" in faults([*records, msgspec.structs.replace(again, offset=end)])


def test_what_kafka_let_go_of_since_is_not_missed(recorded_log: tuple[list[Record], list[Ends]]) -> None:
    """Retention may take what was verified; a grant that is missing of what is new is found all the same."""
    records, moments = recorded_log
    _, since = gone_on(records, moments[9], None)
    aged = [at for at in since.ends if at[0] in ("job.grants.default", "job.outputs", "timer.requests")]
    starts = {at: since.ends[at] for at in aged}
    assert gone_on(records, moments[-1], since, starts)[0].faults == []
    grants = [record for record in records if record.topic == "job.grants.default"]
    new = [record for record in grants if record.offset >= since.ends.get(get_position(record)[:2], 0)]
    left = [record for record in records if record is not new[0]]
    assert "missing" in {fault.kind for fault in gone_on(left, moments[-1], since, starts)[0].faults}


def test_an_input_waits_over_checkpoints() -> None:
    """While the desk is away a verdict has no answer; once it has one, the verdict is still known."""
    world = World()
    world.submit("deploy", "job.deploy.web", confidence=0.5)
    world.signed(PEOPLE["ken"], "approval.verdicts", "desk", world.verdict("deploy", "approve"))
    gate, outputs, desk, *_ = world.engines
    since: Checkpoint | None = None
    for engines, waits in (((gate, outputs), 1), ((gate, outputs), 1), ((gate, outputs, desk), 0)):
        run_until_idle(world.log, *engines)
        report, since = gone_on(world.records(), ends_of(world.records()), since)
        assert (report.faults, report.pending) == ([], waits)


def test_what_must_still_come_is_a_fault_when_it_does_not(recorded_log: tuple[list[Record], list[Ends]]) -> None:
    """A record that stood behind what was read may be missing once, not twice."""
    records, moments = recorded_log
    since = next(
        checkpoint
        for at in range(len(moments))
        if (checkpoint := gone_on(records, cut(moments, at), None)[1]).pending_records
    )
    (topic, key, value), _ = since.pending_records[0]
    left = [record for record in records if (record.topic, record.key, record.value) != (topic, key, value)]
    assert [fault.kind for fault in gone_on(left, moments[-1], since)[0].faults][:1] == ["missing"]


def test_a_whole_run_finds_what_was_altered_below_a_checkpoint(recorded_log: tuple[list[Record], list[Ends]]) -> None:
    """The running hash of a partition tells, even of what no recomputing can: when a record was appended."""
    records, moments = recorded_log
    _, before = gone_on(records, moments[9], None)
    old = next(record for record in records if record.topic == "approval.verdicts")
    for changed, actual in (
        (records, []),
        (
            [
                msgspec.structs.replace(old, timestamp_ms=old.timestamp_ms + 1) if record is old else record
                for record in records
            ],
            [("altered", old.topic, old.partition)],
        ),
        ([record for record in records if record is not old], [("altered", old.topic, old.partition)]),
    ):
        report = VerifyReport(recomputed={}, records=0, pending=0, faults=[], faults_count=0)
        compare_chains(before, changed, {}, report)
        assert [(fault.kind, fault.topic, fault.partition) for fault in report.faults] == actual


def test_a_changed_checkpoint_is_refused() -> None:
    """Only who has the agents' master key can write one, and only the build that wrote it goes on from it."""
    content = encode_checkpoint(Checkpoint(TENANT, 3), MASTER)
    assert decode_checkpoint(content, MASTER) == Checkpoint(TENANT, 3)
    for changed in (content[:-1] + bytes([content[-1] ^ 1]), b"", encode_checkpoint(Checkpoint(TENANT, 3), b"x" * 32)):
        with pytest.raises(BadInput, match="was changed or made with other keys"):
            decode_checkpoint(changed, MASTER)
    with pytest.raises(BadInput, match="by another build"):
        decode_checkpoint(encode_checkpoint(Checkpoint(TENANT, 3, logic_version=0), MASTER), MASTER)
