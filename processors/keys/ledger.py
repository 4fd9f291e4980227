"""Keep the key store and the topic `key.events` in agreement, so that an outdated copy of the store is noticed.

Suppose that an operator restores last month's backup of the store. The backup still has keys that were erased since,
and lacks keys that were made since. Without this module, erased content would be readable again, and new keys would
silently replace the lost ones.

A *unit* is all keys of one agent and month. No key of a unit is issued before the log records that the unit was made.
So there are three cases for any key:

- The log and the store have the same unit. The store answers.
- The log has the unit, but the store lacks it or has a different one. The key is *missing*: callers must wait for a
  newer backup, and no new key is made.
- The log does not have the unit. The key never existed.

Erasures are recorded in the log too. If the store lacks an erasure, it is repeated there before the store answers.

The store holds the offset up to which it has applied the log, so a backup holds its own offset. A start therefore reads
only the events that the store has not seen, and all replicas that share a store share this progress. A process compares
the store with the end of the log whenever the store may have been replaced: after each new connection, and when the
store's offset has gone back.
"""

from __future__ import annotations

import hmac
import logging
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Final, NamedTuple, Protocol

import msgspec

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.events import KeyIssued, KeysMade, TraceViewed
from sluicegate.schemas.ids import BY_RETENTION, WORKFLOW
from sluicegate.schemas.key_ids import KeyId, to_month
from sluicegate.schemas.payload import join_framed
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.database import BeingEncrypted
from sluicegate.streams.keys.identity import AHEAD_MAX_MS
from sluicegate.streams.keys.request import ErasedUnit, Erasure, Seed, StoreStatus
from sluicegate.streams.keys.store import (
    KeyEvent,
    KeysMissing,
    KeyStore,
    Lookup,
    Progress,
    check_erasure,
    describe_missing,
    make_missing_key_error,
    to_keys_made,
)

log = logging.getLogger(__name__)

BUSY_SEC_MAX: Final = 10.0
AHEAD_DAYS: Final = 28
"""A backup contains the current agents' keys for at least this many days ahead."""
ISSUED_MAX: Final = 100_000
"""The size of the cache of logged key issues. After an eviction, an issue is just logged again."""
AccessEvent = KeyIssued | TraceViewed
"""The events that record what a reviewer gets."""


class LogEntry(NamedTuple):
    """A record of `key.events`, with its append time in ms. ``event`` is None if the record is no key event."""

    offset: int
    at_ms: int
    event: KeyEvent | None


class KeyLog(Protocol):
    """Reads and writes `key.events`. An `AccessEvent` goes to `key.issues`, and is not read. Raises Unavailable."""

    def read(self, start: int) -> Iterator[list[LogEntry]]:
        """Yield the records from an offset to the current end, in batches that are not empty."""
        ...

    def write(self, *events: KeyEvent | AccessEvent) -> None:
        """Add events, and wait until they are stored."""
        ...


class KeyManager:
    """The keys of one tenant. Safe to share between threads. Raises Unavailable without the store or the log.

    Attributes:
        missing_units: How many units were missing when this process last looked.
    """

    def __init__(
        self,
        store: KeyStore,
        events: KeyLog,
        tenant: str,
        master: bytes,
        clock: Callable[[], int] = now_ms,
        former_masters: Sequence[tuple[int, bytes]] = (),
    ) -> None:
        """``master`` authenticates events, so that a stolen Kafka password is not enough to erase or block keys.

        ``former_masters`` authenticate the events from before a renewal. Each is a pair of the renewal's time in ms and
        the key that was used until then, oldest first.
        """
        self._former_masters = former_masters
        self._store = store
        self._events = events
        self._tenant = tenant
        self._master = master
        self._clock = clock
        self._lock = threading.Lock()
        self._issued: set[str] = set()
        self._checked_connection: int | None = None
        """The number of the connection through which the store was last compared with the end of the log."""
        self._store_offset = 0
        """The highest offset that the store is known to have reached."""
        self._read_offset = 0
        """How far this process has read the log. It is beyond the store's offset if the last records were ignored."""
        self.missing_units = 0

    def get_seed(self, key_id: KeyId, create: bool = False) -> Seed:
        """Return the seed from which a key derives. Raises NoSuchKey, and KeysMissing for a missing key."""
        found = self._store.look_up(key_id)
        if found is None or found.state == "new" or not self._is_checked(found):
            with self._locked():
                self._prepare_unit(key_id, create)
                found = self._store.look_up(key_id)
                if found is not None and not self._is_checked(found):
                    raise Unavailable("the key store has just been replaced or reconnected; try again")
        if found is None or found.state == "new":
            raise make_missing_key_error(key_id)
        if found.seed is None:
            raise KeysMissing(describe_missing(key_id.agent_id, key_id.month))
        return found.seed

    def record_issued(self, event: AccessEvent) -> None:
        """Write to the log that a reviewer gets a key or a trace, unless this process has written the same before."""
        proof = self._compute_proof(event)
        if proof in self._issued:
            return
        with self._locked():
            self._events.write(msgspec.structs.replace(event, proof=proof))
            if len(self._issued) >= ISSUED_MAX:
                self._issued.clear()
            self._issued.add(proof)

    def sync_if_changed(self) -> Progress:
        """Sync store and log, if the store may have been replaced or has something that the log lacks."""
        progress = self._read_progress()
        if not progress.has_unlogged and self._is_checked(progress):
            return progress
        with self._locked():
            try:
                self._sync()
            except BeingEncrypted:
                # What is not logged yet can wait. An error would make every replica report that it is not ready.
                if not self._is_checked(progress):
                    raise
            return self._read_progress()

    def status(self) -> StoreStatus:
        """Compare the store with the whole log."""
        with self._locked():
            self._sync()
        return self._store.read_status(self._tenant)

    def generation(self) -> str:
        """Return a text that changes when keys are erased, go missing or come back. All replicas give the same."""
        progress = self.sync_if_changed()
        return f"{progress.erased_offset}/{progress.missing_units}"

    def erase(self, erasure: Erasure, by: str) -> tuple[ErasedUnit, ...]:
        """Erase keys and record that in the log. Missing keys of a month are given up permanently. Raises BadInput."""
        check_erasure(erasure.reason, erasure.months)
        if (erasure.agent_id in ("", WORKFLOW) or erasure.units) and not erasure.job_id:
            raise BadInput("name an agent or a job, to say whose data is erased")
        tenant, agent_id = self._tenant, erasure.agent_id or None
        with self._locked():
            self._sync()  # a month may have begun for which keys were made in advance
            months = erasure.months
            if not months and not erasure.units:
                last_month = self._get_last_month()
                months = [month for month in self._store.list_months(tenant, agent_id) if month <= last_month]
            if erasure.units:
                units = self._store.erase_job_in(tenant, erasure.units, erasure.job_id, erasure.reason, by)
            elif erasure.job_id:
                units = self._store.erase_job(tenant, agent_id, erasure.job_id, erasure.reason, by, months)
            else:
                units = self._store.erase_agent(tenant, erasure.agent_id, erasure.reason, by, months)
            self._sync()
        return units

    def erase_expired(self, retention_days: int) -> None:
        """Erase the keys of every month that ended more than this many days ago. Missing keys are left alone."""
        oldest_month = to_month(self._clock() - retention_days * DAY_MS)
        reason = f"`content_retention_days` is {retention_days}"
        while True:
            with self._locked():  # for one page at a time, so that new keys can be made in between
                self._sync()
                if not self._store.erase_months_before(self._tenant, oldest_month, reason, BY_RETENTION):
                    return

    def backup(self) -> bytes:
        """Return a copy of the store. Next month's keys are made first, so that the backup covers them."""
        if missing := self.status().missing:
            raise Unavailable(f"no backup was made: {describe_missing(*missing[0])}")
        now = self._clock()
        agents = self._store.list_agents(self._tenant, to_month(now - AHEAD_DAYS * DAY_MS))
        months = {to_month(now), to_month(now + AHEAD_DAYS * DAY_MS)}
        self._store.make_units(self._tenant, [(agent_id, month) for agent_id in agents for month in months])
        self.sync_if_changed()
        return self._store.copy()

    @contextmanager
    def _locked(self) -> Iterator[None]:
        if not self._lock.acquire(timeout=BUSY_SEC_MAX):
            raise Unavailable("the key service is waiting for Kafka or for its database; try again")
        try:
            yield
        finally:
            self._lock.release()

    def _is_checked(self, seen: Lookup | Progress) -> bool:
        """Check that the store is still the one that was compared with the log, and not an older copy."""
        if seen.connection_number != self._checked_connection or seen.next_offset < self._store_offset:
            return False
        self._store_offset = seen.next_offset
        return True

    def _read_progress(self) -> Progress:
        progress = self._store.read_progress(self._tenant, self._get_last_month())
        self.missing_units = progress.missing_units
        return progress

    def _prepare_unit(self, key_id: KeyId, create: bool) -> None:
        """Find out what the log says about a key's unit. Make it if asked to, and log it once its month begins."""
        self._apply_log()
        if key_id.month > self._get_last_month():
            return
        names = (key_id.agent_id, key_id.month)
        unit = self._store.find_unit(self._tenant, *names)
        if unit is None and create:
            self._store.make_units(self._tenant, [names])
            unit = self._store.find_unit(self._tenant, *names)
        if unit is not None and unit.state == "new":  # it may also have been made in advance, for a backup
            self._publish([to_keys_made(unit)])

    def _sync(self) -> None:
        """Apply the log's new events to the store, and write to the log what only the store has."""
        self._apply_log()
        while events := self._store.list_unlogged(self._tenant, self._get_last_month()):
            self._publish(events)

    def _publish(self, events: Sequence[KeyEvent]) -> None:
        """Write events, and read them back, which marks them as logged."""
        offset_before = self._read_offset
        self._events.write(*[msgspec.structs.replace(event, proof=self._compute_proof(event)) for event in events])
        if self._apply_log() <= offset_before:
            self._checked_connection = None
            raise Unavailable(
                "`key.events` lacks what was just written to it; if Kafka was restored, restart this service"
            )

    def _apply_log(self) -> int:
        """Bring the store up to the current end of the log. Return the offset after the last valid event."""
        progress = self._read_progress()
        if not self._is_checked(progress):
            self._checked_connection = None  # no key is issued until the end of the log is reached
            if not self._is_same_log(progress):
                log.warning("the log lacks events that the key store has seen; they are written to the log again")
                self._store.forget_log(self._tenant, progress.proof)
                progress = self._read_progress()
            self._read_offset = 0
        store_offset = progress.next_offset
        self._read_offset = max(self._read_offset, store_offset)
        for entries in self._events.read(self._read_offset):
            events = [(entry.offset, event) for entry in entries if (event := self._authenticate(entry))]
            if events:
                _report_lacking(self._store.apply_log(self._tenant, store_offset, events))
                store_offset = events[-1][0] + 1
            self._read_offset = entries[-1].offset + 1
        self._store_offset, self._checked_connection = store_offset, progress.connection_number
        return store_offset

    def _is_same_log(self, progress: Progress) -> bool:
        """Check that the log has the event that the store applied last. It may not, if Kafka was restored."""
        if not progress.next_offset:
            return True
        entries = next(self._events.read(progress.next_offset - 1), None)
        if entries is None or entries[0].offset != progress.next_offset - 1:
            return False
        event = self._authenticate(entries[0])
        return event is not None and event.proof == progress.proof

    def _authenticate(self, entry: LogEntry) -> KeyEvent | None:
        """Return the event of a record, unless its proof is wrong."""
        if entry.event is None:
            return None
        master = next((key for until_ms, key in self._former_masters if entry.at_ms < until_ms), None)
        if hmac.compare_digest(entry.event.proof.encode(), self._compute_proof(entry.event, master).encode()):
            return entry.event
        log.error("an event in `key.events` is ignored: it was not written with this `agents.master`")
        return None

    def _compute_proof(self, event: KeyEvent | AccessEvent, master: bytes | None = None) -> str:
        """Return the HMAC that shows that a holder of the master key wrote an event."""
        # Empty fields are left out, so that a later version's new field does not change the proof of an old event.
        fields = {name: value for name, value in msgspec.structs.asdict(event).items() if value and name != "proof"}
        message = join_framed(
            b"sluicegate.key_event.v1", self._tenant.encode(), msgspec.json.encode(fields, order="sorted")
        )
        return hmac.digest(master or self._master, message, "sha256").hex()

    def _get_last_month(self) -> str:
        """Return the last month that has begun. Keys that were made in advance for later months are hidden."""
        return to_month(self._clock() + AHEAD_MAX_MS)


def _report_lacking(events: Sequence[KeyEvent]) -> None:
    missing = [event for event in events if isinstance(event, KeysMade)]
    for event in missing:
        log.error("%s", describe_missing(event.agent_id, event.month))
    if erasures := len(events) - len(missing):
        log.warning("the key store is older than the log: %d erasures are applied again", erasures)
