"""`sluicegate run keys`: the key service, and the requests and views from the log that it checks.

Reviewers get the keys for the texts of an approval request, and the key of a held output only after `approval.events`
has recorded that they viewed it. If that is not known yet, the service first reads to the current end of the log.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Collection
from contextlib import closing
from typing import TYPE_CHECKING, Final

from sluicegate.processors.keys.ledger import KeyEvent, Ledger
from sluicegate.processors.keys.service import KeyAnswers, KeyService
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.events import ApprovalRequest, KeyIssued, KeysErased, KeysMade, RequestAnswered, ViewAccepted
from sluicegate.schemas.payload import NONE
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.kafka.client import Publisher, Tail, event_headers
from sluicegate.streams.keys.folder import load_master
from sluicegate.streams.keys.identity import Keys
from sluicegate.streams.keys.store import KeyStore, key_store_path
from sluicegate.streams.keys.tls import server_context
from sluicegate.streams.process.network import Network

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

POLL_SEC: Final = 0.1
CATCH_UP_SEC_MAX: Final = 5.0
REQUESTS_MAX: Final = 100_000
"""Requests whose keys are known, and views, the latest of each."""
USER: Final = "keys"
KEY_EVENTS: Final = "key.events"
KMS_AGAIN_SEC: Final = 2.0


class Requests:
    """What the log says of requests, read by one thread and asked by many."""

    def __init__(self, settings: Settings, codec: Codec) -> None:
        self._codec = codec
        self._tail = Tail(settings, USER, ("approval.requests", "approval.events"), start="beginning")
        self._known = threading.Condition()
        self._carried: OrderedDict[str, frozenset[str]] = OrderedDict()
        self._viewed: OrderedDict[tuple[str, str], None] = OrderedDict()
        self._wanted = self._reached = 0
        self.caught_up = False

    def carried(self, request_id: str) -> Collection[str]:
        """The names of the keys of what a request carries; none for one that is not in the log."""
        self._until(lambda: request_id in self._carried)
        with self._known:
            return self._carried.get(request_id, frozenset())

    def viewed(self, request_id: str, person_id: str) -> bool:
        """Whether the desk has committed that this person viewed this request."""
        self._until(lambda: (request_id, person_id) in self._viewed)
        with self._known:
            return (request_id, person_id) in self._viewed

    def _until(self, known: Callable[[], bool]) -> None:
        """Wait until it is known, or all has been read that stood in the log when this was called."""
        with self._known:
            if known():
                return
            self._wanted += 1
            ticket = self._wanted
            if not self._known.wait_for(lambda: known() or self._reached >= ticket, CATCH_UP_SEC_MAX):
                raise Unavailable("could not read all approval requests from Kafka in time; try again")

    def run(self, stop: threading.Event) -> None:
        """Read until told to stop. Raises NotPermitted or Unavailable."""
        while not stop.is_set():
            with self._known:
                ticket = self._wanted
            behind = not self.caught_up or ticket > self._reached
            ends = {place: self._tail.span(*place)[1] for place in self._tail.positions()} if behind else {}
            while not stop.is_set():
                self._fold(self._tail.poll(POLL_SEC))
                if all(self._tail.positions()[place] >= end for place, end in ends.items()):
                    break
            with self._known:
                self._reached = max(self._reached, ticket)
                self.caught_up = True
                self._known.notify_all()

    def _fold(self, records: list[Record]) -> None:
        for record in records:
            event = self._codec.decode_or_none(record.value)
            with self._known:
                if isinstance(event, ApprovalRequest) and record.topic == "approval.requests":
                    held = (event.payload, event.context, event.raw, event.output)
                    names = frozenset(each.key_id for each in held if each is not None and each.key_id)
                    self._carried.setdefault(event.request_id, names)
                elif isinstance(event, RequestAnswered) and record.topic == "approval.requests":
                    # An answer of the month after the job's is sealed in a unit of its own.
                    known = self._carried.get(event.request_id, frozenset())
                    self._carried[event.request_id] = known | ({event.answer.key_id} - {""})
                elif isinstance(event, ViewAccepted) and record.topic == "approval.events":
                    self._viewed[event.request_id, event.approver_id] = None
                else:
                    continue
                for memory in (self._carried, self._viewed):
                    while len(memory) > REQUESTS_MAX:
                        memory.popitem(last=False)
                self._known.notify_all()

    def close(self) -> None:
        """Close the connection."""
        self._tail.close()


class KafkaKeyLog:
    """The `KeyLog` of a tenant. For one thread at a time."""

    def __init__(self, settings: Settings, codec: Codec) -> None:
        self._settings, self._codec = settings, codec
        self._tail = Tail(settings, USER, (KEY_EVENTS,), start="beginning")
        self._publisher: Publisher | None = None
        self._unread: list[KeyEvent] = []

    def read(self) -> list[KeyEvent]:
        """As `KeyLog.read`."""
        end, deadline = self._tail.span(KEY_EVENTS, 0)[1], time.monotonic() + CATCH_UP_SEC_MAX
        while self._tail.positions()[KEY_EVENTS, 0] < end:
            if time.monotonic() > deadline:
                raise Unavailable(f"could not read `{KEY_EVENTS}` from Kafka in time; try again")
            events = [self._codec.decode_or_none(record.value) for record in self._tail.poll(POLL_SEC)]
            self._unread += [event for event in events if isinstance(event, (KeysMade, KeysErased))]
        found, self._unread = self._unread, []
        return found

    def write(self, event: KeyEvent | KeyIssued) -> None:
        """As `KeyLog.write`."""
        publisher, self._publisher = self._publisher or Publisher(self._settings, USER), None
        headers = event_headers(event, f"sluicegate/{self._settings.tenant}/{USER}", event.proof)
        publisher.publish(KEY_EVENTS, event.agent_id.encode(), self._codec.encode(event), headers)
        self._publisher = publisher  # one that has failed is not used again

    def was_used(self) -> bool:
        """Whether the log may hold something encrypted. That of an older version has intents, but no key events."""
        topics = (KEY_EVENTS,) if self._settings.sealing == NONE else (KEY_EVENTS, "job.intents")
        places = [
            (topic, at) for topic in topics for at in range(self._settings.partitions if topic != KEY_EVENTS else 1)
        ]
        return any(self._tail.span(*place)[1] for place in places)

    def close(self) -> None:
        """Close the connections."""
        self._tail.close()


def serve(
    settings: Settings,
    codec: Codec,
    published: Keys,
    stop: threading.Event,
    announce: Callable[[Callable[[], dict[str, int]]], None],
) -> None:
    """Answer until told to stop. ``published`` finds the keys of those who ask; ``announce`` gets the health report.

    Raises what ended it: BadInput if the key store of a used log is gone, NotPermitted, Unavailable.
    """
    network = Network(settings.keys_host, server_context(settings, "keys")) if settings.keys_host else None
    with closing(KafkaKeyLog(settings, codec)) as events, closing(_store(settings, events)) as store:
        if not _unlocked(store, settings.keys_kms, stop):
            return
        ledger = Ledger(store, events, settings.tenant, load_master(settings))
        ledger.compare()
        with closing(Requests(settings, codec)) as requests:
            answers = KeyAnswers(ledger, settings.tenant, published, requests.viewed, requests.carried)
            with KeyService(answers, settings.run_dir, settings.keys_port, network) as service:
                service.start()
                announce(lambda: {"ready": requests.caught_up, "missing_units": ledger.status().missing_units})
                requests.run(stop)


def _store(settings: Settings, events: KafkaKeyLog) -> KeyStore:
    """The key store; a new one only for a new log."""
    path = key_store_path(settings)
    if not (path.exists() and path.stat().st_size) and events.was_used():
        raise BadInput(
            f"there is no key store `{path}`, but the log has used one; mount its volume, or run "
            "`sluicegate restore FILE --key-store-only`; if it is lost for good, see docs/keys.md"
        )
    store = KeyStore(path, make=True)
    store.check()
    return store


def _unlocked(store: KeyStore, kms: str, stop: threading.Event) -> bool:
    """Wait until the KMS, if there is one, has opened the store. False if told to stop before."""
    while True:
        try:
            store.wrap(kms)
        except Unavailable as error:
            log.warning("not ready: %s", error)
        else:
            return True
        if stop.wait(KMS_AGAIN_SEC):
            return False
