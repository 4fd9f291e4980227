"""The tree with several projectors: owners hash and index, and one appender signs. The log is in memory."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import msgspec
import pytest

from sluicegate.processors.clickhouse.service import AuditService, QueryRequest, Reply
from sluicegate.processors.clickhouse.share import Share
from sluicegate.processors.tree import hasher as tree_hasher
from sluicegate.processors.tree.hasher import Hashed
from sluicegate.processors.tree.peers import (
    FindRequest,
    HashRequest,
    HeadRequest,
    PeerRequest,
    Peers,
    PeerUnreachable,
    SharedOwners,
    hash_once,
)
from sluicegate.processors.tree.proof import build_proof
from sluicegate.processors.tree.state import Head, Offsets, TreeState, build_batch
from sluicegate.processors.tree.store import Lookup, TreeStore
from sluicegate.processors.tree.writer import TreeWriter
from sluicegate.processors.verify.proof import check_proof
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.engine import Record, get_position
from sluicegate.streams.contract.topics import TREE
from sluicegate.streams.keys.identity import LOG_KEY_ID, Ed25519Signer
from sluicegate.streams.log.merkle import append_leaf, append_leaves
from sluicegate.streams.settings import Settings
from tests.support.worlds.tree_world import KEY, LOG_KEY, MemoryAccess, SignedLog, list_public_keys, verify_as_stranger
from tests.support.worlds.world import CODEC, TENANT, World

AGENTS = ("reader", "other", "deployer")


class CountingAccess(MemoryAccess):
    """Remembers what it has read."""

    def __init__(self, records: list[Record]) -> None:
        super().__init__(records)
        self.seen: list[Record] = []

    def read(self, starts: Offsets, ends: Offsets) -> Iterator[Record]:
        for record in super().read(starts, ends):
            self.seen.append(record)
            yield record


class Instance:
    """One projector's tree, behind a real audit service."""

    def __init__(self, world: World, records: list[Record], folder: Path, stack: ExitStack) -> None:
        folder.mkdir()
        self.settings = Settings(run_dir=folder, partitions=3, clickhouse_dsn="http://unused")
        self.access, self.peers = CountingAccess(records), Peers(self.settings, LOG_KEY)
        store = stack.enter_context(closing(TreeStore(folder)))
        self.writer = TreeWriter(self.access, store, CODEC, TENANT, list_public_keys(world), LOG_KEY)
        self.peer_token = self.peers.token
        self.service = stack.enter_context(AuditService(self, self.settings, self))
        self.service.start()

    def answer(self, request: QueryRequest) -> Reply:
        raise NotImplementedError

    def answer_peer(self, body: bytes) -> Reply:
        return self.peers.answer(body, self._handle)

    def _handle(self, request: PeerRequest) -> object:
        if isinstance(request, HashRequest):
            return hash_once(self.writer.hasher, request)
        if isinstance(request, FindRequest):
            return self.writer.hasher.find(request.lookup, request.ends)
        return self.writer.store.load_head()

    def append(self, *owners: Instance) -> None:
        """Update the tree as the appender, with this owner for each partition number."""
        addresses = {number: owner.service.endpoint for number, owner in enumerate(owners)}

        class FixedShare(Share):
            def fetch_owners(self) -> dict[int, str]:
                return addresses

        share = FixedShare(self.settings)
        share.owned = frozenset(number for number, owner in enumerate(owners) if owner is self)
        self.writer.update(SharedOwners(share, self.peers, self.writer.hasher))

    def prove(self, job_id: str) -> list[tuple[str, int, int]]:
        """Return the positions in a job's proof, which must be valid."""
        proof = build_proof(self.writer, job_id, with_content=True)
        assert check_proof(proof, [KEY]).faults == []
        return [get_position(record.to_record()) for record in proof.records]


class Tenant:
    """A log with jobs on several partitions."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.world, self.records = World(), list[Record]()
        self.add_jobs("a")
        self.first, self.second, self.third = (Instance(self.world, self.records, folder / n, stack) for n in "abc")

    def add_jobs(self, series: str) -> None:
        for agent in AGENTS:
            self.world.submit(f"{series}-{agent}", "job.crm.read", agent=agent)
        known = set(map(get_position, self.records))
        self.records += [record for record in self.world.records() if get_position(record) not in known]

    def assert_complete(self, appender: Instance, series: str) -> None:
        """Every record is one leaf, and the proofs have the records that a projector which is alone would choose."""
        report = verify_as_stranger(self.records)
        assert (report.faults, report.tree and report.tree.unsigned) == ([], 0)
        assert appender.writer.state.signed_size == sum(record.topic != TREE for record in self.records)
        with closing(SignedLog(self.world)) as alone:
            for job_id in (f"{series}-{agent}" for agent in AGENTS):
                assert appender.prove(job_id) == [get_position(one.to_record()) for one in alone.prove(job_id).records]


@pytest.fixture
def tenant(tmp_path: Path) -> Iterator[Tenant]:
    with ExitStack() as stack:
        yield Tenant(tmp_path, stack)


def test_each_record_is_read_once_and_by_its_owner(tenant: Tenant) -> None:
    """Also for a proof, whose records come from the indexes of all owners."""
    owners = (tenant.first, tenant.second, tenant.third)
    assert len({record.partition for record in tenant.records if record.topic == "job.decisions"}) > 1
    tenant.first.append(*owners)
    tenant.add_jobs("b")
    tenant.first.append(*owners)
    tenant.assert_complete(tenant.first, "a")
    for number, owner in enumerate(owners):
        own = [record for record in tenant.records if record.partition == number and record.topic != TREE]
        assert sorted(owner.access.seen, key=get_position) == sorted(own, key=get_position)


def test_the_appender_does_the_work_of_an_owner_that_does_not_answer(tenant: Tenant) -> None:
    """So checkpoints and proofs go on before Kafka has noticed."""
    owners = (tenant.second, tenant.second, tenant.second)
    tenant.first.append(*owners)
    tenant.second.service.stop()
    tenant.add_jobs("b")
    tenant.first.append(*owners)
    tenant.assert_complete(tenant.first, "a")


def test_a_new_appender_signs_before_it_has_the_old_hashes(tenant: Tenant) -> None:
    """It continues from another projector's head, and refuses proofs until it has loaded the rest."""
    owners = (tenant.first, tenant.second, tenant.second)
    tenant.first.append(*owners)
    tenant.add_jobs("b")
    tenant.second.append(*owners)
    assert [record for record in tenant.second.access.seen if record.topic == TREE] == []
    assert tenant.second.writer.state.signed_size > tenant.first.writer.state.signed_size
    with pytest.raises(Unavailable, match="still loading its hashes"):
        tenant.second.prove("a-reader")
    tenant.second.writer.fill_store()
    tenant.assert_complete(tenant.second, "a")


def test_a_head_of_another_history_is_not_continued(tenant: Tenant) -> None:
    """Continuing it would fork the tree."""
    tenant.first.append(tenant.first, tenant.first, tenant.first)
    head = tenant.first.writer.store.load_head()
    with tenant.third.writer.store.transaction({}) as db:
        TreeStore.save_head(db, Head(head.next_offset, TreeState(size=1, subtrees=[bytes(32)], last_record=b"other")))
    tenant.add_jobs("b")
    tenant.second.append(tenant.third, tenant.second, tenant.second)
    tenant.assert_complete(tenant.second, "b")


def test_no_proof_is_made_while_a_new_owner_is_still_indexing(tenant: Tenant, monkeypatch: pytest.MonkeyPatch) -> None:
    """Checkpoints do not wait for that index."""
    tenant.first.append(tenant.second, tenant.second, tenant.second)
    tenant.add_jobs("b")
    with monkeypatch.context() as long_log:
        long_log.setattr(tree_hasher, "INDEX_RECORDS_MAX", 1)
        long_log.setattr(tree_hasher, "FIND_SEC_MAX", -1.0)
        tenant.first.append(tenant.third, tenant.third, tenant.third)
        assert tenant.first.writer.state.signed_size == sum(record.topic != TREE for record in tenant.records)
        with pytest.raises(Unavailable, match="still indexing"):
            tenant.first.prove("b-reader")
    tenant.assert_complete(tenant.first, "a")


def test_the_index_of_lost_partitions_is_deleted_and_can_come_back(tenant: Tenant) -> None:
    """If the partitions come back in the middle of the deletion, their new index stays."""
    owners, store = (tenant.second, tenant.second, tenant.second), tenant.second.writer.store
    tenant.first.append(*owners)
    list(store.forget_names(lambda number: number == 0))
    assert [row[0] for row in store.rows("SELECT DISTINCT part FROM names")] == [0]
    tenant.assert_complete(tenant.first, "a")
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("sluicegate.processors.tree.store._FORGET_ROWS", 1)
        steps = store.forget_names(lambda _: False)
        next(steps)
        tenant.assert_complete(tenant.first, "a")
        list(steps)
    tenant.assert_complete(tenant.first, "a")


@pytest.mark.parametrize(
    "forge",
    [
        lambda peers, body: peers.answer(body, lambda _: Hashed(build_batch(0, []), {})),
        lambda _, __: Reply(200, b"0" * 64 + b"\n" + msgspec.msgpack.encode(Hashed(build_batch(0, []), {})), {}),
    ],
    ids=["another key", "no key"],
)
def test_hashes_count_only_from_a_projector_with_the_log_s_key(
    tenant: Tenant, monkeypatch: pytest.MonkeyPatch, forge: Callable[[Peers, bytes], Reply]
) -> None:
    """Something else listens at an owner's address."""
    stranger = Peers(tenant.second.settings, Ed25519Signer(LOG_KEY_ID, b"x" * 32))
    monkeypatch.setattr(tenant.second, "answer_peer", lambda body: forge(stranger, body))
    with pytest.raises(PeerUnreachable, match="not a projector with the log's current key"):
        tenant.first.peers.ask(tenant.second.service.endpoint, HashRequest({}, {}, 1), Hashed)
    tenant.first.append(tenant.second, tenant.second, tenant.second)
    tenant.assert_complete(tenant.first, "a")


def test_an_old_answer_or_a_token_is_not_enough(tenant: Tenant, monkeypatch: pytest.MonkeyPatch) -> None:
    """Whoever listened at an owner's address has the token. It cannot ask with it, or replay an answer."""
    address, handled = tenant.second.service.endpoint, list[PeerRequest]()
    stranger = Peers(tenant.first.settings, Ed25519Signer(LOG_KEY_ID, b"x" * 32))
    replies: list[Reply] = []

    def repeat_first_answer(body: bytes) -> Reply:
        replies.append(tenant.second.peers.answer(body, handled.append))
        return replies[0]

    monkeypatch.setattr(tenant.second, "answer_peer", repeat_first_answer)
    request = FindRequest(Lookup("job/a-reader", 1), {})
    assert tenant.first.peers.ask(address, request, type(None)) is None
    with pytest.raises(PeerUnreachable):
        tenant.first.peers.ask(address, request, type(None))
    for token in (tenant.first.peers.token, (tenant.second.settings.run_dir / "audit-token").read_text().strip()):
        stranger.token = token
        with pytest.raises(PeerUnreachable):
            stranger.ask(address, HeadRequest(), Head)
    assert (handled, len(replies)) == ([request, request], 3)


def test_many_leaves_at_once_give_the_nodes_of_one_at_a_time() -> None:
    """For every size of the tree and of the batch up to 20."""
    leaves = [hashlib.sha256(bytes([number])).digest() for number in range(40)]
    for size in range(20):
        before: list[bytes] = []
        for number in range(size):
            append_leaf(before, number, leaves[number])
        for count in range(20):
            single, batched = list(before), list(before)
            completed = [append_leaf(single, number, leaves[number]) for number in range(size, size + count)]
            by_height = append_leaves(batched, size, leaves[size : size + count])
            assert batched == single
            assert [nodes for nodes in by_height if nodes] == [
                nodes for height in range(6) if (nodes := [each[height] for each in completed if len(each) > height])
            ]
