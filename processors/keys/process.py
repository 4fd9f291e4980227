"""`sluicegate run keys`: start the key service, and connect it to the log.

`service.py` decides who gets a key, and needs two facts from the log for that: which key ids an approval request
contains, and who has viewed a held output. `RequestIndex` provides both. A reviewer may ask for a key just after the
desk has recorded their view, so the index reads to the current end of the log before it answers no.

The main loop in `serve` also tells the desk about open requests of erased jobs (`erased_requests.py`), and erases keys
that are older than `content_retention_days`.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Callable, Collection
from contextlib import closing
from typing import TYPE_CHECKING, Final

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.keys.erased_requests import FIRST_LOGIC_VERSION, ErasedRequestFinder
from sluicegate.processors.keys.ledger import KeyEvent, KeyManager
from sluicegate.processors.keys.service import KeyResponder, KeyService
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, DamagedState, SluicegateError, Unavailable
from sluicegate.schemas.events import ApprovalRequest, Event, KeyIssued, KeysErased, KeysMade, RequestErased
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.key_ids import parse_key_id
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract.topics import INTENTS, KEY_EVENTS, KEY_ISSUES, REQUESTS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.kafka.client import Publisher, Tail, build_event_headers
from sluicegate.streams.keys.folder import MASTER, load_former_masters, load_master
from sluicegate.streams.keys.identity import VerifierLookup
from sluicegate.streams.keys.request import derive_key
from sluicegate.streams.keys.store import KeyStore, get_key_store_path
from sluicegate.streams.keys.tls import create_server_context
from sluicegate.streams.process.network import Network
from sluicegate.streams.views.follower import Follower
from sluicegate.streams.views.request_sink import RequestsSink
from sluicegate.streams.views.requests import RequestState, RequestsView

if TYPE_CHECKING:
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

POLL_INTERVAL_SEC: Final = 1.0
ERASE_EVERY_SEC: Final = 3_600.0
CATCH_UP_SEC_MAX: Final = 5.0
USER: Final = "keys"
KMS_RETRY_SEC: Final = 2.0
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

    def _wait_for(self, request_id: str, condition: Callable[[RequestState], bool]) -> RequestState | None:
        """Return the request once it meets a condition; None if it does not at the current end of the log."""

        def find() -> RequestState | None:
            state = self._view.get(request_id)
            return state if state is not None and condition(state) else None

        def is_found() -> bool:
            try:
                return not self._follower.is_rebuilding and find() is not None
            except DamagedState:  # the wait below lasts until the view is rebuilt
                return False

        with self._follower.changed:
            is_current = self._follower.wait_until_current(CATCH_UP_SEC_MAX, or_until=is_found)
            if not is_current or self._follower.is_rebuilding:
                raise Unavailable("could not read all approval requests from Kafka in time; try again")
            return find()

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

    def write(self, topic: str, key: str, event: Event, event_id: str) -> None:
        """Write an event and wait until Kafka has stored it. Raises Unavailable or NotPermitted."""
        publisher = self._publisher or Publisher(self._settings, USER)
        self._publisher = None  # it is put back only after a success, so that a failed publisher is not used again
        headers = build_event_headers(event, f"sluicegate/{self._settings.tenant}/{USER}", event_id)
        publisher.publish(topic, key.encode(), self._codec.encode(event), headers)
        self._publisher = publisher


class ErasedRequestWatch:
    """Tells the desk about the open requests of erased jobs. A failure is logged, and never stops the key service."""

    def __init__(self, manager: KeyManager, requests: RequestIndex, writer: EventWriter) -> None:
        self._manager, self._requests, self._writer = manager, requests, writer
        self._finder = ErasedRequestFinder(self._get_key, self._tell_desk)
        self._is_upgraded = False
        self._retry_at = 0.0

    def poll(self, get_state: Callable[[], ControlState]) -> None:
        """Check the open requests that are new, or all of them if something was erased since the last call."""
        if time.monotonic() < self._retry_at:
            return
        try:
            if not self._is_upgraded:
                # The first check comes one call later, so that the desk has read the `upgrade` command, too.
                self._is_upgraded = get_state().logic_version >= FIRST_LOGIC_VERSION
            elif open_requests := self._requests.list_open():
                self._finder.check(open_requests, self._manager.generation(), now_ms())
        except SluicegateError as error:
            self._retry_at = time.monotonic() + TELL_DESK_RETRY_SEC
            log.warning(
                "requests of erased jobs may stay in the queue; trying again in %g s: %s", TELL_DESK_RETRY_SEC, error
            )

    def _get_key(self, text: str) -> bytes | None:
        key_id = parse_key_id(text)
        # A missing key is not erased: it comes back when the key store is restored from a newer backup.
        return None if self._manager.is_missing(key_id) else derive_key(key_id, self._manager.get_seed)

    def _tell_desk(self, event: RequestErased) -> None:
        self._writer.write(REQUESTS, event.desk, event, derive_id("erased", event.request_id))


class KafkaKeyLog:
    """The `KeyLog` of a tenant. For one thread at a time."""

    def __init__(self, settings: Settings, codec: Codec) -> None:
        self._settings, self._codec = settings, codec
        self._tail = Tail(settings, USER, (KEY_EVENTS,), start="beginning", lasting=True)
        self._writer = EventWriter(settings, codec)
        self._unread: list[tuple[int, KeyEvent]] = []

    def read(self) -> list[tuple[int, KeyEvent]]:
        """As `KeyLog.read`."""
        for records in self._tail.read_to(stall_sec=CATCH_UP_SEC_MAX):
            events = [(record.timestamp_ms, self._codec.decode_or_none(record.value)) for record in records]
            self._unread += [(at_ms, event) for at_ms, event in events if isinstance(event, (KeysMade, KeysErased))]
        unread, self._unread = self._unread, []
        return unread

    def write(self, event: KeyEvent | KeyIssued) -> None:
        """As `KeyLog.write`."""
        topic = KEY_ISSUES if isinstance(event, KeyIssued) else KEY_EVENTS
        self._writer.write(topic, event.agent_id, event, event.proof)

    def was_used(self) -> bool:
        """Check whether the log may hold encrypted data. An older version wrote intents, but no key events."""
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
    public_keys: VerifierLookup,
    stop: threading.Event,
    announce: Callable[[Callable[[], dict[str, int]]], None],
    get_state: Callable[[], ControlState],
) -> None:
    """Answer requests for keys until asked to stop.

    ``public_keys`` finds the callers' public keys. ``announce`` receives the function that reports the service's
    health, and ``get_state`` returns the current control state.

    Raises BadInput if the log has used a key store that is now gone, and NotPermitted or Unavailable if Kafka fails.
    """
    renewals_ms = get_state().renewals_ms
    network = Network(settings.keys_host, create_server_context(settings, "keys")) if settings.keys_host else None
    with closing(KafkaKeyLog(settings, codec)) as events, closing(_open_store(settings, events)) as store:
        if not _wait_until_unlocked(store, settings.keys_kms, stop):
            return
        former = list(zip(renewals_ms, load_former_masters(settings, MASTER), strict=False))
        manager = KeyManager(store, events, settings.tenant, load_master(settings), former_masters=former)
        manager.sync_if_changed()
        with closing(RequestIndex(settings)) as requests:
            responder = KeyResponder(manager, settings.tenant, public_keys, requests.has_viewed, requests.get_key_ids)
            with KeyService(responder, settings.run_dir, settings.keys_port, network) as service:
                service.start()
                announce(lambda: {"ready": requests.caught_up, "missing_units": manager.status().missing_units})
                erase_at = 0.0 if settings.content_retention_days else math.inf
                erased_requests = ErasedRequestWatch(manager, requests, EventWriter(settings, codec))
                while not stop.wait(POLL_INTERVAL_SEC):
                    requests.check()
                    erased_requests.poll(get_state)
                    if time.monotonic() >= erase_at:
                        erase_at = time.monotonic() + ERASE_EVERY_SEC
                        _erase_expired(manager, settings.content_retention_days)


def _erase_expired(manager: KeyManager, retention_days: int) -> None:
    try:
        manager.erase_expired(retention_days)
    except Unavailable as error:
        log.warning("old content is not erased yet; trying again in %g s: %s", ERASE_EVERY_SEC, error)


def _open_store(settings: Settings, events: KafkaKeyLog) -> KeyStore:
    """Open the key store; create one only if the log is new."""
    path = get_key_store_path(settings)
    if not (path.exists() and path.stat().st_size) and events.was_used():
        raise BadInput(
            f"there is no key store `{path}`, but the log has used one; mount its volume, or run "
            "`sluicegate restore FILE --key-store-only`; if it is lost for good, see docs/operations/keys.md"
        )
    store = KeyStore(path, make=True)
    store.check()
    return store


def _wait_until_unlocked(store: KeyStore, kms: str, stop: threading.Event) -> bool:
    """Wait until the KMS, if there is one, has unlocked the store. Return False if the service must stop first."""
    while True:
        try:
            store.wrap(kms)
        except Unavailable as error:
            log.warning("not ready: %s", error)
        else:
            return True
        if stop.wait(KMS_RETRY_SEC):
            return False
