"""`sluicegate run keys`: start the key service, and connect it to the log.

`service.py` decides who gets a key, and needs facts from the log for that: which key ids an approval request contains,
who may decide it, and who has viewed a held output. `RequestIndex` provides them. A reviewer may ask for a key just
after the desk has recorded their view, so the index reads to the current end of the log before it answers no.

The main loop in `serve` also tells the desk about open requests of erased jobs (`erased_requests.py`), and erases keys
that are older than `content_retention_days`. Every replica does both; doing either twice is harmless.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING, Final, TypeVar

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.keys.call_index import CallIndex
from sluicegate.processors.keys.erased_requests import ErasedRequestFinder
from sluicegate.processors.keys.grounds import GroundChecker
from sluicegate.processors.keys.ledger import AccessEvent, KeyManager, LogEntry
from sluicegate.processors.keys.permit_index import PermitIndex
from sluicegate.processors.keys.service import KeyResponder, KeyService
from sluicegate.processors.keys.traces import TraceBuilder
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, DamagedState, SluicegateError, Unavailable
from sluicegate.schemas.events import ApprovalRequest, Event, RequestErased
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.key_ids import parse_key_id
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract.engine import OutputRecord, Record
from sluicegate.streams.contract.topics import INTENTS, KEY_EVENTS, KEY_ISSUES, REQUESTS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.kafka.client import Publisher, Tail, build_event_headers
from sluicegate.streams.keys.file import KeyFile
from sluicegate.streams.keys.folder import MASTER, load_former_masters, load_master
from sluicegate.streams.keys.identity import VerifierLookup
from sluicegate.streams.keys.postgres import PostgresDatabase
from sluicegate.streams.keys.request import derive_key
from sluicegate.streams.keys.store import KeyEvent, KeysMissing, KeyStore, get_key_store_path
from sluicegate.streams.keys.tls import create_server_context
from sluicegate.streams.process.network import Network
from sluicegate.streams.views.follower import Follower
from sluicegate.streams.views.request_sink import RequestsSink
from sluicegate.streams.views.requests import RequestState, RequestsView

if TYPE_CHECKING:
    from sluicegate.processors.base.control import Control
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

T = TypeVar("T")
POLL_INTERVAL_SEC: Final = 1.0
ERASE_EVERY_SEC: Final = 3_600.0
CATCH_UP_SEC_MAX: Final = 5.0
USER: Final = "keys"
START_RETRY_SEC: Final = 2.0
SKIPPED_RECORDS_MAX: Final = 1_000
"""Up to this many records that another replica has applied are read and skipped, which is faster than reconnecting."""
TELL_DESK_RETRY_SEC: Final = 30.0


class RequestIndex:
    """The key ids and the viewers of approval requests, from the log. One thread updates it; many threads query it."""

    def __init__(self, settings: Settings) -> None:
        self._view = RequestsView("key_ids")
        sink = RequestsSink(settings, USER, self._view, DEFAULT_DESK, history=True)
        self._follower = Follower(settings, USER, sink).start()

    @property
    def caught_up(self) -> bool:
        """Whether the log was read to its end at least once."""
        return self._follower.lag_ms is not None

    def get_key_ids(self, request_id: str) -> Collection[str]:
        """Return the key ids of a request's encrypted fields; empty if the request is not in the log."""
        with self._follower.changed:
            state = self._wait_for(request_id, lambda state: state.request is not None)
            if state is None or state.of_request_id is not None:  # a second review names the first request
                return frozenset()
            return frozenset(envelope.key_id for envelope in state.envelopes if envelope.key_id)

    def list_open(self) -> list[ApprovalRequest]:
        """Return the open requests, without their encrypted texts; none until the log was read to its end."""
        with self._follower.changed:
            states = self._view.open_requests.values() if self.caught_up else ()
            return [state.request for state in states if state.request is not None]

    def has_viewed(self, request_id: str, person_id: str) -> bool:
        """Check whether the desk has committed that this person viewed this request."""
        return self._wait_for(request_id, lambda state: person_id in state.viewers) is not None

    def asks_model(self, request_id: str, model_id: str) -> bool:
        """Check whether a request is open, and the desk has asked this model to answer it."""
        state = self._wait_for(request_id, lambda state: state.opened is not None)
        return state is not None and state.is_open and state.opened_event.model_id == model_id

    def _wait_for(self, request_id: str, condition: Callable[[RequestState], bool]) -> RequestState | None:
        """Return the request once it meets a condition; None if it does not at the current end of the log."""

        def find(view: RequestsView) -> RequestState | None:
            state = view.get(request_id)
            return state if state is not None and condition(state) else None

        return self.read(find, lambda state: state is not None)

    def read(self, query: Callable[[RequestsView], T], is_enough: Callable[[T], bool]) -> T:
        """As `RequestSource.read`. Raises Unavailable."""

        def is_found() -> bool:
            try:
                # Before it has caught up once, the view may still have a delegation that was ended long ago.
                return self.caught_up and is_enough(query(self._view))
            except DamagedState:  # the wait below lasts until the view is rebuilt
                return False

        with self._follower.changed:
            is_current = self._follower.wait_until_current(CATCH_UP_SEC_MAX, or_until=is_found)
            if not is_current or self._follower.is_rebuilding:
                raise Unavailable("could not read all approval requests from Kafka in time; try again")
            return query(self._view)

    def check(self) -> None:
        """Raise LoginRefused or NotPermitted, which a retry cannot fix."""
        failure = self._follower.failure
        if failure is not None and not isinstance(failure, Unavailable):
            raise failure

    def close(self) -> None:
        """Close the connection."""
        self._follower.close()


class EventWriter:
    """Writes events as the key service. For one thread at a time."""

    def __init__(self, settings: Settings, codec: Codec) -> None:
        self._settings, self._codec = settings, codec
        self._publisher: Publisher | None = None

    def write(self, *events: tuple[str, str, Event, str]) -> None:
        """Write events and wait until Kafka has stored them. Raises Unavailable or NotPermitted.

        Each argument has the topic, the record's key, the event and the event's id.
        """
        publisher = self._publisher or Publisher(self._settings, USER)
        self._publisher = None  # it is put back only after a success, so that a failed publisher is not used again
        source = f"sluicegate/{self._settings.tenant}/{USER}"
        records = [
            OutputRecord(topic, key.encode(), self._codec.encode(event), build_event_headers(event, source, event_id))
            for topic, key, event, event_id in events
        ]
        publisher.publish_all(records)
        self._publisher = publisher


class ErasedRequestWatch:
    """Tells the desk about the open requests of erased jobs. A failure is logged, and never stops the key service."""

    def __init__(self, manager: KeyManager, requests: RequestIndex, writer: EventWriter) -> None:
        self._manager, self._requests, self._writer = manager, requests, writer
        self._finder = ErasedRequestFinder(self._get_key, self._tell_desk)
        self._retry_at = 0.0

    def poll(self) -> None:
        """Check the open requests that are new, or all of them if something was erased since the last call."""
        if time.monotonic() < self._retry_at:
            return
        try:
            if open_requests := self._requests.list_open():
                self._finder.check(open_requests, self._manager.generation(), now_ms())
        except SluicegateError as error:
            self._retry_at = time.monotonic() + TELL_DESK_RETRY_SEC
            log.warning(
                "requests of erased jobs may stay in the queue; trying again in %g s: %s", TELL_DESK_RETRY_SEC, error
            )

    def _get_key(self, text: str) -> bytes | None:
        try:
            return derive_key(parse_key_id(text), self._manager.get_seed)
        except KeysMissing:  # a missing key is not erased: it comes back with a newer backup of the key store
            return None

    def _tell_desk(self, event: RequestErased) -> None:
        self._writer.write((REQUESTS, event.desk, event, derive_id("erased", event.request_id)))


class KafkaKeyLog:
    """The `KeyLog` of a tenant. For one thread at a time."""

    def __init__(self, settings: Settings, codec: Codec) -> None:
        self._settings, self._codec = settings, codec
        self._tail = Tail(settings, USER, (KEY_EVENTS,), start={}, lasting=True)
        self._writer = EventWriter(settings, codec)

    def read(self, start: int) -> Iterator[list[LogEntry]]:
        """As `KeyLog.read`."""
        partition = (KEY_EVENTS, 0)
        first, end = self._tail.fetch_offset_range(*partition)
        start = max(start, first)
        if start >= end:
            return
        position = self._tail.positions().get(partition)
        if position is None or not position <= start <= position + SKIPPED_RECORDS_MAX:
            self._tail.assign({partition: start})
        for records in self._tail.read_to({partition: end}, CATCH_UP_SEC_MAX):
            if entries := [self._to_entry(record) for record in records if record.offset >= start]:
                yield entries

    def _to_entry(self, record: Record) -> LogEntry:
        event = self._codec.decode_or_none(record.value)
        return LogEntry(record.offset, record.timestamp_ms, event if isinstance(event, KeyEvent) else None)

    def write(self, *events: KeyEvent | AccessEvent) -> None:
        """As `KeyLog.write`."""
        topics = [KEY_ISSUES if isinstance(event, AccessEvent) else KEY_EVENTS for event in events]
        self._writer.write(
            *[(topic, event.agent_id, event, event.proof) for topic, event in zip(topics, events, strict=True)]
        )

    def was_used(self) -> bool:
        """Check whether the log may hold encrypted data."""
        topics = (KEY_EVENTS,) if self._settings.sealing == NONE else (KEY_EVENTS, INTENTS)
        partitions = [
            (topic, partition)
            for topic in topics
            for partition in range(self._settings.partitions if topic != KEY_EVENTS else 1)
        ]
        return any(self._tail.fetch_offset_range(*topic_partition)[1] for topic_partition in partitions)

    def close(self) -> None:
        """Close the connections."""
        self._tail.close()


def serve(
    settings: Settings,
    codec: Codec,
    instance: str,
    public_keys: VerifierLookup,
    stop: threading.Event,
    announce: Callable[[Callable[[], dict[str, int]]], None],
    get_control: Callable[[], Control],
    refresh_control: Callable[[], Control],
) -> None:
    """Answer requests for keys until asked to stop.

    ``public_keys`` is as for `KeyResponder`. ``announce`` receives the function that reports the service's health.
    ``get_control`` returns the current policy, and ``refresh_control`` first reads the latest commands from Kafka.

    Raises BadInput if the log has used a key store that is now gone, and NotPermitted or Unavailable if Kafka fails.
    """
    renewals_ms = get_control().state.renewals_ms
    network = Network(settings.keys_host, create_server_context(settings, "keys")) if settings.keys_host else None
    postgres = PostgresDatabase(settings.keys_dsn, settings.tenant) if settings.keys_dsn else None
    path = get_key_store_path(settings)
    with closing(KafkaKeyLog(settings, codec)) as events, closing(KeyStore(postgres or path, make=True)) as store:
        if postgres is None:
            _require_file(path, events)
        elif not _retry(lambda: prepare_database(postgres, path, events.was_used), stop):
            return
        if not _wait_until_unlocked(store, settings.keys_kms, stop):
            return
        former = list(zip(renewals_ms, load_former_masters(settings, MASTER), strict=False))
        manager = KeyManager(store, events, settings.tenant, load_master(settings), former_masters=former)
        if not _retry(manager.sync_if_changed, stop):
            return
        with (
            closing(RequestIndex(settings)) as requests,
            closing(PermitIndex(settings, USER)) as permits,
            closing(CallIndex(settings, USER, instance)) as calls,
        ):
            grounds = GroundChecker(requests, permits.find, get_control, refresh_control, now_ms)
            responder = KeyResponder(
                manager,
                settings.tenant,
                public_keys,
                requests.has_viewed,
                requests.get_key_ids,
                now_ms,
                lambda agent_id: get_control().may_hold_seeds(agent_id),
                requests.asks_model,
                check_grounds=grounds.check,
                traces=TraceBuilder(grounds, calls.read),
                voucher_key=get_control().hash_key,
            )
            with KeyService(responder, settings.run_dir, settings.keys_port, network, instance) as service:
                service.start()
                _watch(settings, codec, manager, requests, stop, announce)


def _watch(
    settings: Settings,
    codec: Codec,
    manager: KeyManager,
    requests: RequestIndex,
    stop: threading.Event,
    announce: Callable[[Callable[[], dict[str, int]]], None],
) -> None:
    """Report the service's health, and do its periodic work until it is asked to stop."""
    has_store = True
    announce(lambda: {"ready": requests.caught_up and has_store, "missing_units": manager.missing_units})
    erase_at = 0.0 if settings.content_retention_days else math.inf
    erased_requests = ErasedRequestWatch(manager, requests, EventWriter(settings, codec))
    while not stop.wait(POLL_INTERVAL_SEC):
        requests.check()
        has_store = _check_store(manager, was_available=has_store)
        if not has_store:
            continue
        erased_requests.poll()
        if time.monotonic() >= erase_at:
            erase_at = time.monotonic() + ERASE_EVERY_SEC
            _erase_expired(manager, settings.content_retention_days)


def _check_store(manager: KeyManager, *, was_available: bool) -> bool:
    """Return whether the store can be used. This also logs what another replica had no time to log before it died."""
    try:
        manager.sync_if_changed()
    except Unavailable as error:
        if was_available:
            log.warning("not ready: %s", error)
        return False
    return True


def _erase_expired(manager: KeyManager, retention_days: int) -> None:
    try:
        manager.erase_expired(retention_days)
    except Unavailable as error:
        log.warning("old content is not erased yet; trying again in %g s: %s", ERASE_EVERY_SEC, error)


def _require_file(path: Path, events: KafkaKeyLog) -> None:
    """Raise BadInput if the store's file is gone. A new one is made only if the log is new."""
    if not (path.exists() and path.stat().st_size) and events.was_used():
        raise BadInput(
            f"there is no key store `{path}`, but the log has used one; mount its volume, set `keys_dsn`, or run "
            "`sluicegate restore FILE --key-store-only`; if it is lost for good, see docs/operations/keys.md"
        )


def prepare_database(postgres: PostgresDatabase, path: Path, was_log_used: Callable[[], bool]) -> None:
    """Make sure that PostgreSQL has the store: move the file at ``path`` there, or create a store if the log is new.

    Raises Unavailable if the database has no store yet, and BadInput if both the database and the file have one.
    """
    if path.exists() and path.stat().st_size:
        with closing(KeyFile(path, make=False)) as file:
            postgres.move_in(file)
        log.info("the key store has moved from `%s` to `%s`", path, postgres.name)
    elif not postgres.has_store():
        if was_log_used():  # not BadInput, because another replica may be about to move its file there
            raise Unavailable(
                f"`{postgres.name}` has no key store, but the log has used one; start the key service that has "
                f"`{path.name}`, or restore a backup, as docs/operations/keys.md describes"
            )
        postgres.create_store()


def _wait_until_unlocked(store: KeyStore, kms: str, stop: threading.Event) -> bool:
    """Wait until the KMS, if there is one, has unlocked the store. Return False if the service must stop first."""
    return _retry(lambda: store.wrap(kms), stop)


def _retry(work: Callable[[], object], stop: threading.Event) -> bool:
    """Repeat a part of the start while it raises Unavailable. Return False if the service must stop first."""
    while True:
        try:
            work()
        except Unavailable as error:
            log.warning("not ready: %s", error)
        else:
            return True
        if stop.wait(START_RETRY_SEC):
            return False
