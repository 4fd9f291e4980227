"""The projector's tree: quiet when nothing happens, and without a fork whoever dies or comes late."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress

import pytest

from sluicegate.processors.tree import writer as tree_writer
from sluicegate.processors.tree.witness import Witness
from sluicegate.processors.tree.writer import TreeWriter
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import CheckpointSigned, Event
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import TREE
from sluicegate.streams.keys.identity import LOG_KEY_ID, Ed25519Signer, Ed25519Verifier
from sluicegate.streams.keys.renewals import build_former_id
from sluicegate.streams.log.notes import find_checkpoints
from tests.support.servers.witness import running_witness
from tests.support.worlds.tree_world import LOG_KEY, MemoryAccess, SignedLog, list_public_keys, verify_as_stranger
from tests.support.worlds.world import CODEC, TENANT, World

pytestmark = pytest.mark.smoke


@pytest.fixture
def log() -> Iterator[SignedLog]:
    world = World()
    world.submit("j1", "job.crm.read")
    with closing(SignedLog(world)) as signed:
        yield signed


def add_job(log: SignedLog, job_id: str) -> None:
    log.world.submit(job_id, "job.crm.read", agent="reader")
    log.take_new_records()


def assert_one_history(log: SignedLog) -> None:
    """Every checkpoint that was ever signed is one of the tree, which covers every record."""
    events = [CODEC.decode(record.value) for record in log.records if record.topic == TREE]
    notes = [event.note for event in events if isinstance(event, CheckpointSigned)]
    report = verify_as_stranger(log.records, notes)
    assert report.faults == []
    assert report.tree is not None
    assert (report.tree.size, report.tree.unsigned) == (len(log.records) - len(events), 0)


class DyingAccess(MemoryAccess):
    """Dies in its write of this number. What it was writing is in `lost`, and can still arrive."""

    def __init__(self, records: list[Record], fatal_write: int) -> None:
        super().__init__(records)
        self.writes_left = fatal_write
        self.lost: list[Event] = []

    def write(self, event: Event, signer: Ed25519Signer) -> Record:
        self.writes_left -= 1
        if not self.writes_left:
            self.lost.append(event)
            raise Unavailable("killed")
        return super().write(event, signer)


def test_nothing_is_written_while_nothing_happens(log: SignedLog) -> None:
    """Not by a new projector with an empty store either."""
    before = list(log.records)
    log.update()
    with closing((other := log.start_writer()).store):
        other.update()
    assert log.records == before
    assert other.state.checkpoint == log.writer.state.checkpoint
    assert_one_history(log)


@pytest.mark.slow
@pytest.mark.parametrize("arrival", ["never", "at once", "after its successor's"])
@pytest.mark.parametrize("fatal_write", range(1, 7))
def test_a_projector_that_dies_in_any_write_leaves_no_fork(
    log: SignedLog, monkeypatch: pytest.MonkeyPatch, fatal_write: int, arrival: str
) -> None:
    """Its successor finds more records, so it would put the leaves in another order."""
    monkeypatch.setattr(tree_writer, "BATCH_LEAVES_MAX", 2)
    add_job(log, "j2")
    add_job(log, "j3")
    access = DyingAccess(log.records, fatal_write)
    dying = log.start_writer(access)
    with closing(dying.store):
        with pytest.raises(Unavailable):
            dying.update()
        log.world.submit("j4", "job.crm.read", agent="other")
        log.take_new_records()
        if arrival == "at once":
            MemoryAccess(log.records).write(access.lost[0], LOG_KEY)
        successor = TreeWriter(
            MemoryAccess(log.records), dying.store, CODEC, TENANT, list_public_keys(log.world), LOG_KEY
        )
        successor.update()
        if arrival == "after its successor's":
            MemoryAccess(log.records).write(access.lost[0], LOG_KEY)
        add_job(log, "j5")
        successor.update()
    assert_one_history(log)


def test_two_projectors_share_one_tree(log: SignedLog) -> None:
    """The first writes while the second is about to."""

    class Overtaken(MemoryAccess):
        def write(self, event: Event, signer: Ed25519Signer) -> Record:
            if not log.world.grants("between"):
                add_job(log, "between")
                log.writer.update()
            return super().write(event, signer)

    add_job(log, "j2")
    with closing((second := log.start_writer(Overtaken(log.records))).store):
        second.update()
    assert second.state.checkpoint == log.writer.state.checkpoint
    assert_one_history(log)


def test_a_store_of_another_history_is_not_used(log: SignedLog, caplog: pytest.LogCaptureFixture) -> None:
    """Kafka came back from a backup and has grown as far again. The tree is the log's, not the store's."""
    world = World()
    world.submit("j1", "job.crm.read", b'{"n":2}')
    with closing(SignedLog(world)) as restored:
        access = MemoryAccess(restored.records)
        writer = TreeWriter(access, log.writer.store, CODEC, TENANT, list_public_keys(world), LOG_KEY)
        writer.update()
        assert writer.state.checkpoint == restored.writer.state.checkpoint != log.writer.state.checkpoint
    assert "not the one whose tree was stored" in caplog.text


def test_a_batch_of_another_key_does_not_count(log: SignedLog) -> None:
    """Whoever can write to the topic without the log's key stops nothing, and `verify` names the record."""
    add_job(log, "j2")
    access = DyingAccess(log.records, 1)
    with closing((dying := log.start_writer(access)).store), suppress(Unavailable):
        dying.update()
    foreign = MemoryAccess(log.records).write(access.lost[0], Ed25519Signer(LOG_KEY.key_id, b"x" * 32))
    log.update()
    report = verify_as_stranger(log.records)
    assert [(fault.kind, fault.offset) for fault in report.faults] == [("foreign", foreign.offset)]
    assert report.tree is not None
    assert report.tree.unsigned == 0


def test_a_witness_gets_each_checkpoint_and_refuses_a_shorter_log(log: SignedLog) -> None:
    """A projector that has just started learns from the witness where it stands."""
    sent = []
    with running_witness() as (url, bodies):
        for job_id in ("j2", "j3"):
            add_job(log, job_id)
            sent.append((log.update(), log.writer.state.signed_size))
            Witness(url).send(*sent[-1], log.writer.store.get_node)
        with pytest.raises(Unavailable, match=f"knows {sent[1][1]} records of this log, which has only {sent[0][1]}"):
            Witness(url).send(*sent[0], log.writer.store.get_node)
    assert [body.split("\n")[0] for body in bodies] == ["old 0", f"old {sent[0][1]}"]
    assert find_checkpoints("".join(bodies)) == [note for note, _ in sent]
    with pytest.raises(Unavailable, match="does not answer") as error:
        Witness(url.replace("//", "//user:secret@")).send(*sent[1], log.writer.store.get_node)
    assert "secret" not in str(error.value)


def test_the_stored_tree_of_an_overruled_key_is_not_continued(log: SignedLog) -> None:
    """The thief has used this run folder. Each later batch was a fault, and no checkpoint covered anything new."""
    first = list_public_keys(log.world)
    for seed in (b"t", b"o"):  # the thief's renewal, and the owner's in its place
        signer, stolen_until = Ed25519Signer(LOG_KEY_ID, seed * 32), log.records[-1].offset
        trusted = first | {
            build_former_id(LOG_KEY_ID, 1): first[LOG_KEY_ID],
            LOG_KEY_ID: Ed25519Verifier(signer.public()),
        }
        add_job(log, f"job-{seed.decode()}")
        writer = TreeWriter(MemoryAccess(log.records), log.writer.store, CODEC, TENANT, trusted, signer)
        writer.update()
    report = verify_as_stranger(log.records, [writer.state.checkpoint], writer.keys[-1])
    assert {(fault.kind, fault.offset <= stolen_until) for fault in report.faults} == {("foreign", True)}
    assert report.tree is not None
    assert report.tree.unsigned == 0
