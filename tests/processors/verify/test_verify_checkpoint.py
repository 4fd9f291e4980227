"""From a checkpoint, `verify` processes only new records and gives the same result as for the whole log."""

from __future__ import annotations

from collections.abc import Iterator

import msgspec
import pytest

from sluicegate.processors.verify.checkpoint import Checkpoint, decode_checkpoint, encode_checkpoint
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.tree import compare_unsigned
from sluicegate.processors.verify.verifier import PROCESSORS, WRITTEN_BY_STEPS, Verifier
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.engine import Record, get_position
from sluicegate.streams.contract.topics import COMMANDS, SNAPSHOTS
from sluicegate.streams.engines.memory import run_until_idle
from sluicegate.streams.keys.identity import Ed25519Verifier
from sluicegate.streams.log.scratch import StoredRecords
from tests.support.worlds.tree_world import KEY
from tests.support.worlds.world import CODEC, GATE, MASTER, OPERATORS, PEOPLE, TENANT, World

Ends = dict[tuple[str, int], int]
JOURNALS = tuple(processor.journal_topic for processor in PROCESSORS)


def play_scenario(world: World) -> Iterator[None]:
    """Play a scenario, and yield after each step so that the caller can inspect the log."""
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
    return Verifier(
        CODEC,
        TENANT,
        3,
        MASTER,
        dict(OPERATORS),
        starts,
        services=gates,
        audit_master=World.audit_master,
        log_keys=[KEY],
    )


def cut(moments: list[Ends], at: int) -> Ends:
    """Return the end offsets seen by a reader that fetches the steps' outputs, then the journals, then the inputs."""
    first, second, third = (moments[min(at + later, len(moments) - 1)] for later in range(3))
    return {
        position: (
            second if position[0] in JOURNALS else first if position[0].startswith(WRITTEN_BY_STEPS) else third
        ).get(position, 0)
        for position in moments[-1]
    }


def verify_from_checkpoint(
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
def test_verifying_in_parts_gives_the_same_result_as_the_whole(
    recorded_log: tuple[list[Record], list[Ends]], stride: int
) -> None:
    """However the log is cut while it grows: each part is clean, each event recomputed once, the state the same."""
    records, moments = recorded_log
    since: Checkpoint | None = None
    recomputed: dict[str, int] = {}
    carried: set[str] = set()
    for at in [*range(0, len(moments), stride), len(moments) - 1]:
        report, since = verify_from_checkpoint(records, cut(moments, at), since)
        assert report.clean, (at, report.faults)
        carried |= {name for name in ("events_ahead", "pending_records", "timers") if getattr(since, name)}
        for name, count in report.recomputed.items():
            recomputed[name] = recomputed.get(name, 0) + count
    whole, checkpoint = verify_from_checkpoint(records, moments[-1], None)
    assert since is not None
    assert recomputed == whole.recomputed
    assert stride > 1 or carried == {"events_ahead", "pending_records", "timers"}
    assert {name: processor.keys for name, processor in since.processors.items()} == {
        name: processor.keys for name, processor in checkpoint.processors.items()
    }
    assert (since.records, since.tree, since.events_ahead, since.pending_records) == (
        len(records),
        checkpoint.tree,
        [],
        [],
    )


def test_tampering_after_a_checkpoint_is_found(recorded_log: tuple[list[Record], list[Ends]]) -> None:
    """As in a full run: an altered decision, a forged grant, and a second answer to an old input."""
    records, moments = recorded_log
    _, since = verify_from_checkpoint(records, cut(moments, 10), None)
    new = [record for record in records if record.offset >= since.ends.get(get_position(record)[:2], 0)]
    kept = msgspec.msgpack.encode(since)

    def faults(changed: list[Record]) -> set[str]:
        before = msgspec.msgpack.decode(kept, type=Checkpoint)
        return {fault.kind for fault in verify_from_checkpoint(changed, ends_of(changed), before)[0].faults}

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


def test_records_deleted_by_retention_since_the_checkpoint_are_no_fault(
    recorded_log: tuple[list[Record], list[Ends]],
) -> None:
    """Retention may delete verified records. A missing new grant is still found."""
    records, moments = recorded_log
    _, since = verify_from_checkpoint(records, moments[9], None)
    aged = [at for at in since.ends if at[0] in ("job.grants.default", "job.outputs", "timer.requests")]
    starts = {at: since.ends[at] for at in aged}
    assert verify_from_checkpoint(records, moments[-1], since, starts)[0].faults == []
    grants = [record for record in records if record.topic == "job.grants.default"]
    new = [record for record in grants if record.offset >= since.ends.get(get_position(record)[:2], 0)]
    left = [record for record in records if record is not new[0]]
    assert "missing" in {fault.kind for fault in verify_from_checkpoint(left, moments[-1], since, starts)[0].faults}


def test_a_pending_input_is_carried_across_checkpoints() -> None:
    """While the desk is down, a verdict has no answer. When the answer comes, the verdict is still known."""
    world = World()
    world.submit("deploy", "job.deploy.web", confidence=0.5)
    world.signed(PEOPLE["ken"], "approval.verdicts", "desk", world.verdict("deploy", "approve"))
    gate, outputs, desk, *_ = world.engines
    since: Checkpoint | None = None
    for engines, waits in (((gate, outputs), 1), ((gate, outputs), 1), ((gate, outputs, desk), 0)):
        run_until_idle(world.log, *engines)
        report, since = verify_from_checkpoint(world.records(), ends_of(world.records()), since)
        assert (report.faults, report.pending) == ([], waits)


def test_a_pending_record_that_never_arrives_is_a_fault(recorded_log: tuple[list[Record], list[Ends]]) -> None:
    """A record beyond the end that was read may be missing in one run, but not in the next."""
    records, moments = recorded_log
    since = next(
        checkpoint
        for at in range(len(moments))
        if (checkpoint := verify_from_checkpoint(records, cut(moments, at), None)[1]).pending_records
    )
    (topic, key, value), _ = since.pending_records[0]
    left = [record for record in records if (record.topic, record.key, record.value) != (topic, key, value)]
    assert [fault.kind for fault in verify_from_checkpoint(left, moments[-1], since)[0].faults][:1] == ["missing"]


def test_a_whole_run_finds_tampering_before_a_checkpoint(recorded_log: tuple[list[Record], list[Ends]]) -> None:
    """Also before the tree has a record, its hash shows what recomputing cannot, such as an altered append time."""
    records, moments = recorded_log
    _, before = verify_from_checkpoint(records, moments[9], None)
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
        compare_unsigned(before.tree, StoredRecords(changed), {}, report)
        assert [(fault.kind, fault.topic, fault.partition) for fault in report.faults] == actual


def test_a_changed_checkpoint_is_refused() -> None:
    """Writing one needs the agents' master key, and an older build cannot continue from it."""
    content = encode_checkpoint(Checkpoint(TENANT, 3), MASTER)
    assert decode_checkpoint(content, MASTER) == Checkpoint(TENANT, 3)
    for changed in (content[:-1] + bytes([content[-1] ^ 1]), b"", encode_checkpoint(Checkpoint(TENANT, 3), b"x" * 32)):
        with pytest.raises(BadInput, match="was changed or made with other keys"):
            decode_checkpoint(changed, MASTER)
    with pytest.raises(BadInput, match="by another build"):
        decode_checkpoint(encode_checkpoint(Checkpoint(TENANT, 3, logic_version=10**6), MASTER), MASTER)
