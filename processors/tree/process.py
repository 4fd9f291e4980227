"""Run the tree in background threads of the projector, and answer HTTP requests for checkpoints and proofs.

A record is protected only once a checkpoint covers it. So one thread updates the tree every five seconds, and a second
thread sends each new checkpoint to the witness, if one is configured. Two gauges show when either falls behind. A
request such as `GET /proof?job=refund-17` first updates the tree, and its proof is checked before it is returned.

The tree runs in the projector because the projector may read every topic. No job waits for the tree, and a failure here
stops neither jobs nor the copy to ClickHouse.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from functools import cache
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl

from prometheus_client import Gauge

from sluicegate.processors.clickhouse.service import QueryRequest, Reply, build_failure_reply, build_json_reply
from sluicegate.processors.tree.access import USER, KafkaAccess
from sluicegate.processors.tree.proof import Proof, build_proof
from sluicegate.processors.tree.store import TreeStore
from sluicegate.processors.tree.writer import TreeWriter
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import DamagedState, NoSuchJob, SluicegateError, Unavailable
from sluicegate.schemas.versions import LOGIC_VERSION
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.keys.folder import load_log_signer, load_new_pool_keys, load_public_keys
from sluicegate.streams.log.notes import NoteKey
from sluicegate.streams.process.metrics import get_metrics
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger("sluicegate.tree")

UPDATE_EVERY_SEC: Final = 5.0
BUSY_SEC_MAX: Final = 20.0
"""How long a request waits while the tree catches up."""
STOP_SEC_MAX: Final = 3.0
FaultFinder = Callable[[Proof, Sequence[NoteKey]], list[str]]
"""Returns the faults that `verify --proof` finds in a proof with these keys."""


class TreeService:
    """The tree of one tenant, behind a lock so that any thread can use it.

    Creating it raises BadInput if the log's key is missing, and whatever `TreeStore` raises.
    """

    def __init__(self, settings: Settings, find_faults: FaultFinder) -> None:
        self._settings, self._find_faults = settings, find_faults
        self._signer, self._trusted = load_log_signer(settings), load_public_keys(settings)
        self._codec = Codec(get_registry(settings.registry_url))
        self.store = TreeStore(settings.run_dir / "state" / "tree" / settings.tenant)
        self._lock = threading.Lock()
        self._access: KafkaAccess | None = None
        self._writer: TreeWriter | None = None
        self.checkpoint = ("", 0)
        """The last checkpoint, and its size."""
        self.signed_at = self.witnessed_at = time.monotonic()
        """When the whole log was last known to be signed, and when the witness last had the newest checkpoint."""
        self.has_kafka = True
        """Whether Kafka has answered the most recent request."""

    @contextmanager
    def use_current(self) -> Iterator[TreeWriter]:
        """Update the tree and yield its writer, holding the lock for the ``with`` block. Raises Unavailable."""
        if not self._lock.acquire(timeout=BUSY_SEC_MAX):
            raise Unavailable("the projector is still adding the log to its tree; try again later")
        try:
            began = time.monotonic()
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
                # Creating a writer has reached Kafka. Record that now, because the update may take a long time.
                self.has_kafka = True
                self._writer.update()
            except BaseException as error:
                is_kafka_unavailable = isinstance(error, Unavailable) and not isinstance(error, DamagedState)
                self.has_kafka = not is_kafka_unavailable
                self._disconnect()
                raise
            self.checkpoint = (self._writer.state.checkpoint, self._writer.state.signed_size)
            self.signed_at = began
            yield self._writer
        finally:
            self._lock.release()

    def update(self) -> None:
        """Sign what is new. Raises Unavailable."""
        with self.use_current():
            pass

    def answer(self, request: QueryRequest) -> Reply:
        """Answer an authorised `GET /version`, `/checkpoint`, or `/proof` with `job`, `agent` and `content`."""
        path, _, query = request.target.partition("?")
        parameters = dict(parse_qsl(query))
        if path == "/version":
            return build_json_reply(HTTPStatus.OK, {"logic_version": LOGIC_VERSION})
        try:
            with self.use_current() as writer:
                if path == "/checkpoint":
                    return build_json_reply(HTTPStatus.OK, {"checkpoint": writer.state.checkpoint})
                proof = build_proof(
                    writer, parameters.get("job", ""), parameters.get("agent", ""), with_content="content" in parameters
                )
            self._check_proof(proof, writer.keys)
        except NoSuchJob as error:
            return build_json_reply(HTTPStatus.NOT_FOUND, {"error": str(error)})
        except SluicegateError as error:
            return build_failure_reply(request, error)
        return Reply(HTTPStatus.OK, proof.encode(), {"Content-Type": "application/json"})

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
def running_tree(settings: Settings, find_faults: FaultFinder) -> Iterator[TreeService]:
    """Keep the tree and its witness up to date during a ``with`` block. Raises the same errors as `TreeService`."""
    stop = threading.Event()
    with closing(TreeService(settings, find_faults)) as service:
        checkpoint_delay, witness_delay = _get_gauges()
        checkpoint_delay.set_function(lambda: time.monotonic() - service.signed_at)

        def keep_current() -> None:
            _repeat(service.update, stop, "no checkpoint can be signed")
            with suppress(SluicegateError):  # the next start signs the rest
                service.update()

        thread = threading.Thread(target=keep_current, name="tree", daemon=True)
        thread.start()
        if settings.witness_url:
            witness_delay.set_function(lambda: time.monotonic() - service.witnessed_at)
            arguments = (_make_sender(settings.witness_url, service), stop, "the checkpoint was not sent")
            threading.Thread(target=_repeat, args=arguments, name="witness", daemon=True).start()
        try:
            yield service
        finally:
            stop.set()
            thread.join(STOP_SEC_MAX)


def _make_sender(url: str, service: TreeService) -> Callable[[], None]:
    """Return a function that sends the service's newest checkpoint to the witness, unless the witness has it."""
    from sluicegate.processors.tree.witness import Witness

    witness = Witness(url)

    def send() -> None:
        began = time.monotonic()
        checkpoint, size = service.checkpoint
        if checkpoint and size != witness.size:
            witness.send(checkpoint, size, service.store.get_node)
        # If the witness has had a checkpoint and we now have none, the store is being rebuilt. That counts as delay.
        if checkpoint or not witness.size:
            service.witnessed_at = began

    return send


def _repeat(work: Callable[[], None], stop: threading.Event, failure: str) -> None:
    """Call ``work`` every `UPDATE_EVERY_SEC` until ``stop`` is set. An error that repeats is logged only once."""
    last_error = ""
    while not stop.is_set():
        began = time.monotonic()
        try:
            work()
            last_error = ""
        except Exception as error:  # the thread must go on, whatever the reason
            if str(error) != last_error:
                log.error("%s: %s", failure, error, exc_info=not isinstance(error, SluicegateError))  # noqa: TRY400
            last_error = str(error)
        stop.wait(max(0.0, began + UPDATE_EVERY_SEC - time.monotonic()))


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
