"""Run the tree in background threads of the projector, and answer HTTP requests for checkpoints and proofs.

A record is protected only once a checkpoint covers it. So one thread updates the tree every five seconds, and a second
thread sends each new checkpoint to the witness, if one is configured. Two gauges show when either falls behind. A
request such as `GET /proof?job=refund-17` first updates the tree, and its proof is checked before it is returned.

With several projectors, only the appender does this, and the others forward such requests to it. Each projector hashes
and indexes its own partitions when the appender asks (`peers.py`). Between two updates, it loads what it lacks after a
takeover. With `standby_state`, it also loads what the others have added, so that it lacks almost nothing at a takeover.

The tree runs in the projector because the projector may read every topic. No job waits for the tree, and a failure here
stops neither jobs nor the copy to ClickHouse.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import cache
from http import HTTPStatus
from typing import TYPE_CHECKING, Final, cast
from urllib.parse import parse_qsl

from prometheus_client import Gauge

from sluicegate.processors.clickhouse.service import QueryRequest, Reply, build_error_reply, build_json_reply
from sluicegate.processors.clickhouse.share import USER, Share, get_meters
from sluicegate.processors.tree.access import KafkaAccess
from sluicegate.processors.tree.peers import (
    FindRequest,
    ForwardRequest,
    HashRequest,
    PeerRequest,
    Peers,
    PeerUnreachable,
    SharedOwners,
    hash_once,
)
from sluicegate.processors.tree.proof import Proof, build_proof
from sluicegate.processors.tree.state import Offsets
from sluicegate.processors.tree.store import TREE_PARTITION, TreeStore
from sluicegate.processors.tree.writer import TreeWriter
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import DamagedState, NoSuchJob, SluicegateError, Unavailable
from sluicegate.schemas.versions import LOGIC_VERSION
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.keys.folder import load_log_signer, load_new_pool_keys, load_public_keys
from sluicegate.streams.log.notes import NoteKey
from sluicegate.streams.losses.check import pause_if_ahead, report_first_loss
from sluicegate.streams.losses.copies import Copy, to_kafka_ends
from sluicegate.streams.process.deadline import Deadline
from sluicegate.streams.process.metrics import get_metrics
from sluicegate.streams.process.repeat import repeat
from sluicegate.streams.process.threads import start_thread
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger("sluicegate.tree")

UPDATE_EVERY_SEC: Final = 5.0
BUSY_SEC_MAX: Final = 20.0
"""How long a request waits while the tree catches up."""
STOP_SEC_MAX: Final = 3.0
LOAD_SEC_MIN: Final = 1.0
"""How long a projector loads what it lacks after each update, even if the next update is due."""
FAILOVER_SEC_MAX: Final = 30.0
"""How long a request waits for an appender. Kafka replaces one that has died after the session timeout."""
FORWARD_SEC_MAX: Final = 120.0
RETRY_SEC: Final = 0.25
FAILURES_MAX: Final = 3
"""After this many failed updates in a row, an appender lets another projector take its role."""
FORGET_AFTER_SEC: Final = 3_600.0
"""How long the assignment must stay the same before a projector deletes the index of partitions that it has lost."""
FaultFinder = Callable[[Proof, Sequence[NoteKey]], list[str]]
"""Returns the faults that `verify --proof` finds in a proof with these keys."""
_MaybeReply: Final = cast("type[Reply | None]", Reply | None)
"""The answer to a `ForwardRequest`. It is None if the projector is no longer the appender."""


class TreeService:
    """The tree of one tenant, behind a lock so that any thread can use it.

    Without a ``share``, the projector is alone. Creating the service raises BadInput if the log's key is missing, and
    whatever `TreeStore` raises.
    """

    def __init__(self, settings: Settings, find_faults: FaultFinder, share: Share | None = None) -> None:
        self._settings, self._find_faults = settings, find_faults
        self._share = share if share is not None and share.is_shared else None
        self._signer, self._trusted = load_log_signer(settings), load_public_keys(settings)
        self._codec = Codec(get_registry(settings.registry_url))
        self._peers = Peers(settings, self._signer)
        self.peer_token = "" if self._share is None else self._peers.token
        self.store = TreeStore(settings.run_dir / "state" / "tree" / settings.tenant)
        self._lock = threading.Lock()
        self._access: KafkaAccess | None = None
        self._writer: TreeWriter | None = None
        self._sent_heads: dict[str, int] = {}
        """The offset of the last head that each other projector has stored, by its address."""
        self._recent_ends: deque[Offsets] = deque(maxlen=3)
        """Where the partitions ended at the last calls of `work`."""
        self._owned, self._forget_at = frozenset[int](), 0.0
        self._failures = 0
        self._has_compared_ends = False
        self._forgetting: Iterator[None] = iter(())
        self.checkpoint = ("", 0)
        """The last checkpoint, and its size, if this projector is the appender and has its hashes."""
        self.is_loading = False
        """Whether this projector is the appender, and lacks hashes of its last checkpoint."""
        self.signed_at = self.witnessed_at = time.monotonic()
        """When this projector last knew that the whole log was signed, and that the witness had the checkpoint."""
        self.has_kafka = True
        """Whether Kafka has answered the most recent request."""

    @property
    def is_appender(self) -> bool:
        """Whether this projector appends to the tree."""
        return self._share is None or self._share.is_appender

    @contextmanager
    def _locked(self) -> Iterator[None]:
        if not self._lock.acquire(timeout=BUSY_SEC_MAX):
            raise Unavailable("the projector is still adding the log to its tree; try again later")
        try:
            yield
        finally:
            self._lock.release()

    @contextmanager
    def _connected(self) -> Iterator[TreeWriter]:
        """Yield the writer, which is replaced after an error in the block. The caller must hold the lock."""
        new_keys = load_new_pool_keys(self._settings, self._trusted)
        if new_keys:
            self._trusted = self._trusted | new_keys
            self._writer = None  # Only a new writer lists the keys in the log again.
        if self.store.damaged:
            # A new writer rebuilds the store. Until then, the witness thread must not ask the store for nodes.
            self.checkpoint = ("", 0)
            self._disconnect()
        try:
            if self._access is None:
                self._access = KafkaAccess(self._settings, self._codec)
            if self._writer is None:
                self._writer = TreeWriter(
                    self._access, self.store, self._codec, self._settings.tenant, self._trusted, self._signer
                )
            # Creating a writer has reached Kafka. Record that now, because the block may take a long time.
            self.has_kafka = True
            yield self._writer
        except BaseException as error:
            is_kafka_unavailable = isinstance(error, Unavailable) and not isinstance(error, DamagedState)
            self.has_kafka = not is_kafka_unavailable
            self._disconnect()
            raise

    @contextmanager
    def use_current(self, load_sec: float = 0.0) -> Iterator[TreeWriter]:
        """Update the tree and yield its writer, holding the lock for the ``with`` block. Raises Unavailable.

        If the store lacks hashes, they are loaded for up to ``load_sec``.
        """
        with self._locked():
            began = time.monotonic()
            with self._connected() as writer:
                owners = None if self._share is None else SharedOwners(self._share, self._peers, writer.hasher)
                appended_before = writer.appended
                writer.update(owners)
                self.signed_at = began
                if not self._has_compared_ends:  # `log.tree` may have survived while another partition has lost records
                    ends = to_kafka_ends(self._settings.tenant, writer.state.ends)
                    pause_if_ahead(self._settings, USER, [Copy("the signed checkpoint", 0, ends)])
                    self._has_compared_ends = True
                get_meters().leaves.inc(writer.appended - appended_before)
                if owners is not None:
                    self._hand_out_head(owners)
                if load_sec:
                    writer.fill_store(time.monotonic() + load_sec)
            self.is_loading = not writer.has_all_hashes
            self.checkpoint = ("", 0) if self.is_loading else (writer.state.checkpoint, writer.state.signed_size)
            yield writer

    def _hand_out_head(self, owners: SharedOwners) -> None:
        """Give the newest head to each other projector that lacks it. Any of them may be the next appender."""
        if not owners.addresses:
            return
        head = self.store.load_head()
        current = {address for address in owners.addresses if self._sent_heads.get(address) == head.next_offset}
        current |= owners.send_head(head, owners.addresses - current)
        self._sent_heads = dict.fromkeys(current, head.next_offset)

    def update(self, load_sec: float = 0.0) -> None:
        """Sign what is new, if this projector is the appender. Raises Unavailable."""
        if self.is_appender:
            with self.use_current(load_sec):
                pass
        else:
            self.checkpoint = ("", 0)

    def pause_if_smaller(self, size: int, reason: str) -> None:
        """Report lost records if the tree has fewer leaves than a checkpoint from elsewhere. Raises Unavailable."""
        self.update()  # another projector may have signed that checkpoint a moment ago
        if 0 < self.checkpoint[1] < size:
            report_first_loss(self._settings, USER, reason)

    def work(self) -> None:
        """Do what is due every `UPDATE_EVERY_SEC`: update the tree, and keep the index in line with the share."""
        next_update_at = time.monotonic() + UPDATE_EVERY_SEC
        try:
            self.update(UPDATE_EVERY_SEC - LOAD_SEC_MIN)
        except Exception:
            self._failures += 1
            # Kafka replaces only an appender that is gone, and not one that is alive but has a full disk.
            if self._share is not None and self._failures % FAILURES_MAX == 0:
                with suppress(SluicegateError):
                    self._share.resign_as_appender()
            raise
        self._failures = 0
        if self._share is not None:
            deadline = max(next_update_at, time.monotonic() + LOAD_SEC_MIN)
            self._load_missing(self._share, deadline)
            if not self._settings.standby_state:
                self._forget_lost_partitions(self._share, deadline)

    def _load_missing(self, share: Share, deadline: float) -> None:
        """Index the own partitions whose index has fallen behind, and then update the standby copy.

        Hashing keeps the index of the other own partitions current without more reading.
        """
        with self._locked(), self._connected() as writer:
            ends = writer.access.fetch_ends()
        self._recent_ends.append(ends)
        behind = writer.hasher.find_unindexed(self._recent_ends[0])
        writer.hasher.index_to({at: ends[at] for at in behind if share.owns(at[1])}, deadline)
        if self._settings.standby_state:
            with self._locked(), self._connected() as writer:
                writer.follow(ends[TREE_PARTITION], deadline)
            writer.hasher.index_to({at: ends[at] for at in behind if not share.owns(at[1])}, deadline)

    def _forget_lost_partitions(self, share: Share, deadline: float) -> None:
        now = time.monotonic()
        if share.owned != self._owned or not share.has_joined:
            self._owned, self._forget_at = share.owned, now + FORGET_AFTER_SEC
            self._forgetting = iter(())
        elif now >= self._forget_at:
            self._forget_at = now + FORGET_AFTER_SEC
            self._forgetting = self.store.forget_names(share.owns)
        for _ in self._forgetting:
            if time.monotonic() > deadline:
                return

    def answer(self, request: QueryRequest) -> Reply:
        """Answer an authorised `GET /version`, `/checkpoint`, or `/proof` with `job`, `agent` and `content`."""
        if request.target.partition("?")[0] == "/version":
            return build_json_reply(HTTPStatus.OK, {"logic_version": LOGIC_VERSION})
        try:
            forwarded = None if self._share is None else self._forward(self._share, request.target)
            return forwarded or self._answer_here(request.target)
        except SluicegateError as error:
            return build_error_reply(request.target, error)

    def _forward(self, share: Share, target: str) -> Reply | None:
        """Return the appender's reply to a request; None if this projector is the appender. Raises Unavailable."""
        deadline = Deadline(FAILOVER_SEC_MAX)
        failure = Unavailable("no projector appends to the tree at the moment; try again, or see the projector's log")
        while not share.is_appender:
            try:
                address = share.fetch_appender()
                reply = address and self._peers.ask(address, ForwardRequest(target), _MaybeReply, FORWARD_SEC_MAX)
                if reply:
                    return reply
            except PeerUnreachable as error:
                failure = error
            if deadline.has_passed:
                raise failure
            time.sleep(RETRY_SEC)
        return None

    def _answer_here(self, target: str) -> Reply:
        path, _, query = target.partition("?")
        parameters = dict(parse_qsl(query))
        try:
            with self.use_current(0.0 if path == "/checkpoint" else UPDATE_EVERY_SEC) as writer:
                if path == "/checkpoint":
                    return build_json_reply(HTTPStatus.OK, {"checkpoint": writer.state.checkpoint})
                proof = build_proof(
                    writer, parameters.get("job", ""), parameters.get("agent", ""), with_content="content" in parameters
                )
            self._check_proof(proof, writer.keys)
        except NoSuchJob as error:
            return build_json_reply(HTTPStatus.NOT_FOUND, {"error": str(error)})
        except SluicegateError as error:
            return build_error_reply(target, error)
        return Reply(HTTPStatus.OK, proof.encode(), {"Content-Type": "application/json"})

    def answer_peer(self, body: bytes) -> Reply:
        """Answer a request of another projector."""
        return self._peers.answer(body, self._handle_peer)

    def _handle_peer(self, request: PeerRequest) -> object:
        if isinstance(request, ForwardRequest):
            return self._answer_here(request.target) if self.is_appender else None
        # The lock is not needed here. Otherwise two projectors that both believe to be the appender would deadlock.
        writer = self._writer
        if writer is None:
            raise Unavailable("a projector is starting, or cannot reach Kafka; try again")
        if isinstance(request, HashRequest):
            return hash_once(writer.hasher, request)
        if isinstance(request, FindRequest):
            return writer.hasher.find(request.lookup, request.ends)
        if request.head is None:
            return self.store.load_head()
        with self.store.transaction({}) as db:
            self.store.save_head(db, request.head)
        return True

    def _check_proof(self, proof: Proof, keys: Sequence[NoteKey]) -> None:
        """Raise Unavailable if the proof would fail `verify --proof`, because its reader would take it for a forgery.

        That can happen to an honest log. An open transaction holds back one partition while the others advance, so a
        checkpoint can cover an event without covering the input that caused it.
        """
        if faults := self._find_faults(proof, keys):
            # The faults are only logged. They may name a verdict, which a blind second reviewer must not learn.
            log.warning("no proof of job `%s`: %s", escape_line(proof.job_id), "; ".join(faults))
            raise Unavailable(
                "the signed records of this job do not fit together; Kafka may still hold some back, so try again "
                "in a minute; if this stays, see the projector's log and run `sluicegate verify`"
            )

    def _disconnect(self) -> None:
        access, self._access, self._writer = self._access, None, None
        if access is not None:
            access.close()

    def close(self) -> None:
        """Release the connections and the store. If a thread is still using them, leave that to the process's exit."""
        if self._lock.acquire(blocking=False):
            self._disconnect()
            self.store.close()


@contextmanager
def running_tree(settings: Settings, find_faults: FaultFinder, share: Share | None = None) -> Iterator[TreeService]:
    """Keep the tree and its witness up to date during a ``with`` block. Raises the same errors as `TreeService`."""
    stop = threading.Event()
    with closing(TreeService(settings, find_faults, share)) as service:
        checkpoint_delay, witness_delay = _get_gauges()
        checkpoint_delay.set_function(lambda: time.monotonic() - service.signed_at)

        def measure_store() -> float:
            with suppress(SluicegateError):  # a damaged store is about to be replaced
                return service.store.measure_bytes()
            return 0

        get_meters().stored_bytes.labels("tree").set_function(measure_store)

        def keep_current() -> None:
            repeat(service.work, UPDATE_EVERY_SEC, stop, log, "no checkpoint can be signed")
            with suppress(SluicegateError):  # the next start signs the rest
                service.update()

        thread = start_thread("tree", keep_current)
        if settings.witness_url:
            witness_delay.set_function(lambda: time.monotonic() - service.witnessed_at)
            send = _make_sender(settings.witness_url, service)
            start_thread("witness", repeat, send, UPDATE_EVERY_SEC, stop, log, "the checkpoint was not sent")
        try:
            yield service
        finally:
            stop.set()
            thread.join(STOP_SEC_MAX)


def _make_sender(url: str, service: TreeService) -> Callable[[], None]:
    """Return a function that sends the service's newest checkpoint to the witness, unless the witness has it."""
    from sluicegate.processors.tree.witness import Witness, WitnessAhead

    witness = Witness(url)

    def send() -> None:
        began = time.monotonic()
        checkpoint, size = service.checkpoint
        if checkpoint and size != witness.size:
            try:
                witness.send(checkpoint, size, service.store.get_node)
            except WitnessAhead as error:
                service.pause_if_smaller(error.size, str(error))
                raise
        # If the witness has had a checkpoint and we now have none, the store is being rebuilt. That counts as delay.
        # The delay also grows in a projector that is not the appender, so that the alert can take the smallest one.
        if checkpoint or (service.is_appender and not service.is_loading and not witness.size):
            service.witnessed_at = began

    return send


@cache
def _get_gauges() -> tuple[Gauge, Gauge]:
    registry = get_metrics(USER)
    return (
        Gauge(
            "sluicegate_checkpoint_delay_seconds", "Since when records may lack a signed checkpoint.", registry=registry
        ),
        Gauge(
            "sluicegate_witness_delay_seconds",
            "Since when the witness may lack the last checkpoint.",
            registry=registry,
        ),
    )
