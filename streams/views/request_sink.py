"""Feed a `RequestsView` from a follower, and store the view between runs.

A reviewer's client should not have to read the whole log to list the open requests. If there is a stored view, the sink
restores it and reads only newer records. Otherwise the sink starts at the time of the oldest open request, which the
desk records in each `Resolved` event (`find_open_since_ms`).
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from contextlib import closing, suppress
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import DamagedState, Unavailable
from sluicegate.schemas.events import Alarmed, Event, Resolved
from sluicegate.schemas.versions import LOGIC_VERSION
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, REQUESTS
from sluicegate.streams.kafka.client import CLOCK_SKEW_MS_MAX, Offsets, Tail
from sluicegate.streams.views.follower import Source
from sluicegate.streams.views.requests import CLOSED_BYTES_MAX, CLOSED_RETENTION_MS, RequestState, RequestsView
from sluicegate.streams.views.reviewers import ReviewerStats
from sluicegate.streams.views.store import SqliteStore, encode_row

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

EVENTS: Final = APPROVAL_EVENTS
HOUR_MS: Final = 3_600_000
SAVE_SEC: Final = 5.0
UNSAVED_MAX: Final = 500
"""The view is saved after this long, or after this many changed requests. What a crash loses is read again."""
UNWRITABLE_MAX: Final = 10_000
"""How many changed requests may wait in memory while the store cannot be written. The sink then drops the store."""
BACKLOG_MAX: Final = 10_000
"""With more unread records than this, the sink checks whether rebuilding the view would read less."""
_VERSION: Final = 2
"""Increase this when the fold in `requests.py` changes, so that stored views are rebuilt."""
_TABLES: Final = """
CREATE TABLE requests(request_id TEXT PRIMARY KEY, ended_ms INTEGER, unopened_ms INTEGER, state BLOB);
CREATE INDEX requests_by_end ON requests(ended_ms);
CREATE INDEX requests_unopened ON requests(unopened_ms) WHERE unopened_ms IS NOT NULL;
CREATE TABLE desk(state BLOB);
"""


class _DeskState(msgspec.Struct):
    """What is stored besides the requests."""

    at_ms: int
    people: ReviewerStats
    alarms: list[Alarmed]
    last_record: tuple[str, int, int, int] | None
    """Topic, partition, offset and append time of the last record of the journal."""


def find_open_since_ms(settings: Settings, user: str, desk: str, at_ms: int | None = None) -> int:
    """Find the time from which the log must be read to know a desk's open requests, breaks and delegations.

    Args:
        settings: Where Kafka is.
        user: The Kafka login.
        desk: The name of the desk.
        at_ms: Asks about what was open at this time, in ms since the epoch, and not about what is open now.

    Returns:
        A time in ms since the epoch; 0 if no request has ended yet.

    Raises:
        SluicegateError: LoginRefused, NotPermitted or Unavailable.
    """
    codec, key = Codec(get_registry(settings.registry_url)), desk.encode()
    with closing(Tail(settings, user, (), start={}, once=True)) as tail:
        (topic_partition,) = tail.list_partitions((EVENTS,), key)
        end = None if at_ms is None else tail.offsets_at([topic_partition], at_ms).get(topic_partition)
        for record in chain.from_iterable(tail.read_backwards(topic_partition, end)):
            if record.key == key and isinstance(event := codec.decode_or_none(record.value), Resolved):
                return max(0, event.open_since_ms - CLOCK_SKEW_MS_MAX)
    return 0


class RequestsSink:
    """The `Sink` of a view of requests, stored under `state/requests` in the run folder.

    The store is a cache. Without it, or if it fails, the view works from memory: people must be able to decide on a
    full disk. A damaged store is rebuilt together with the view, and `RequestsView.get` raises DamagedState until then.

    Args:
        settings: Where Kafka and the run folder are.
        user: The Kafka login.
        view: An empty view.
        desk: The name of the desk.
        history: Whether a new view also reads the closed requests of `CLOSED_RETENTION_MS`. If not, it starts at the
            oldest open request.
    """

    topics: Final = (REQUESTS, EVENTS)

    def __init__(self, settings: Settings, user: str, view: RequestsView, desk: str, *, history: bool) -> None:
        self._settings, self._user, self._view, self._desk, self._history = settings, user, view, desk, history
        self.key = desk.encode()
        self._store: SqliteStore | None = None
        self._offsets: Offsets = {}
        self._saved_offsets: Offsets = {}
        self._last_record: tuple[str, int, int, int] | None = None
        self._saved_at, self._expired_at_ms = time.monotonic(), 0

    def resume(self, source: Source) -> Offsets:
        """As `Sink.resume`."""
        if source.is_rebuilding and self._store is not None and self._store.damaged:
            self._close_store()
            self._view.clear()
            self._offsets, self._last_record, self._expired_at_ms = {}, None, 0
        if not self._offsets:
            self._close_store()  # an earlier attempt may have opened it
            self._offsets = self._saved_offsets = self._restore(source) or self._find_start(source)
        return self._offsets

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        """As `Sink.apply`."""
        for event, record in events:
            self._view.apply(event, record.timestamp_ms)
            if record.topic == EVENTS:
                self._last_record = (record.topic, record.partition, record.offset, record.timestamp_ms)
        self._offsets = offsets

    def maintain(self, now_ms: int, caught_up_at_ms: int) -> None:
        """As `Sink.maintain`."""
        if self._store is not None:
            self._store.raise_if_damaged()
        # Use the desk's time: while the desk is stalled or its journal is being read, a request may still be opened.
        at_ms = min(now_ms, self._view.at_ms)
        if caught_up_at_ms and at_ms >= self._expired_at_ms + HOUR_MS:
            self._expired_at_ms = at_ms
            self._view.expire(at_ms - CLOSED_RETENTION_MS)
            self._save()
        elif len(self._view.unsaved) >= UNSAVED_MAX or time.monotonic() >= self._saved_at + SAVE_SEC:
            self._save()

    def close(self) -> None:
        """As `Sink.close`."""
        with suppress(DamagedState):
            self._save()
        self._close_store()

    def _find_start(self, source: Source) -> Offsets:
        since_ms = find_open_since_ms(self._settings, self._user, self._desk)
        if self._history:
            since_ms = min(since_ms, wall_clock.now_ms() - CLOSED_RETENTION_MS)
        return source.offsets_at(since_ms)

    def _restore(self, source: Source) -> Offsets:
        """Open the store and fill the view from it; returns the offsets to resume from, if it had any."""
        if not self._settings.run_dir.is_dir():  # a client must not create a run folder
            return {}
        name = f"{self._settings.tenant}.{self._user}.{'history' if self._history else 'open'}"
        layout = (_VERSION, LOGIC_VERSION, self._view.detail, RequestState.__struct_fields__)
        try:
            self._store = store = SqliteStore(self._settings.run_dir / "state" / "requests" / name, _TABLES, layout)
            try:
                offsets = store.resume(source.name, source.spans)
                desk, states = self._read_store(store)
            except DamagedState:
                offsets, desk, states = {}, None, []
            if store.damaged or (desk is not None and not self._is_useful(desk, offsets, source)):
                store.clear(source.name)
                desk = None
        except (OSError, Unavailable) as error:
            self._give_up_store(error)
            return {}
        self._view.load = self._load
        if desk is None:
            return {}
        self._view.at_ms, self._view.people, self._last_record = desk.at_ms, desk.people, desk.last_record
        self._view.latest_alarms.extend(desk.alarms)
        for state in sorted(states, key=_journal_order):
            self._view.restore(state)
        return offsets

    def _read_store(self, store: SqliteStore) -> tuple[_DeskState | None, list[RequestState]]:
        """Load the desk's state, all requests that have not ended, and as many recent closed requests as fit."""
        decode = partial(store.decode, cls=RequestState)
        with store.connection() as db:
            desks = [store.decode(row[0], _DeskState) for row in db.execute("SELECT state FROM desk")]
            states = [decode(row[0]) for row in db.execute("SELECT state FROM requests WHERE ended_ms IS NULL")]
            latest = "SELECT state FROM requests WHERE ended_ms IS NOT NULL ORDER BY ended_ms DESC LIMIT ?"
            size = 0
            with closing(db.execute(latest, (self._view.closed_cached_max,))) as rows:
                for (encoded,) in rows:
                    state = decode(encoded)
                    size += len(encoded)
                    if size > CLOSED_BYTES_MAX:
                        break
                    states.append(state)
        return next(iter(desks), None), states

    def _is_useful(self, desk: _DeskState, offsets: Offsets, source: Source) -> bool:
        """Check that the stored view belongs to this log, and is not so old that rebuilding it would read less."""
        if desk.last_record is not None:
            topic, partition, offset, appended_at_ms = desk.last_record
            if source.offsets_at(appended_at_ms + 1)[topic, partition] <= offset:
                return False  # Kafka was restored from a backup, and has grown past the stored offsets since
        backlog = sum(end for _, end in source.spans.values()) - sum(offsets.values())
        if backlog <= BACKLOG_MAX:
            return True
        return sum(self._find_start(source).values()) <= sum(offsets.values())

    def _load(self, request_id: str) -> RequestState | None:
        if self._store is None:
            return None
        try:
            with self._store.connection() as db:
                rows = db.execute("SELECT state FROM requests WHERE request_id = ?", (request_id,)).fetchall()
            return self._store.decode(rows[0][0], RequestState) if rows else None
        except DamagedState:
            raise  # None would say that there is no such request
        except Unavailable as error:
            self._give_up_store(error)
            return None

    def _save(self) -> None:
        view, self._saved_at = self._view, time.monotonic()
        if self._store is None or self._offsets == self._saved_offsets:
            return
        desk = _DeskState(view.at_ms, view.people, list(view.latest_alarms), self._last_record)
        before_ms = self._expired_at_ms - CLOSED_RETENTION_MS
        try:
            with self._store.transaction(self._offsets) as db:
                db.executemany("REPLACE INTO requests VALUES (?, ?, ?, ?)", map(_to_row, view.unsaved.values()))
                db.execute("REPLACE INTO desk(rowid, state) VALUES (1, ?)", (encode_row(desk),))
                db.execute("DELETE FROM requests WHERE ended_ms < ?", (before_ms,))
                db.execute("DELETE FROM requests WHERE unopened_ms < ?", (before_ms,))
        except DamagedState:
            raise
        except Unavailable as error:
            if len(view.unsaved) < UNWRITABLE_MAX:
                return  # the disk may be full; a later call writes these requests, too
            self._give_up_store(error)
        self._saved_offsets = self._offsets
        view.unsaved.clear()

    def _give_up_store(self, error: Exception) -> None:
        log.warning(
            "continuing without the stored requests, so older closed requests are unknown until a restart: %s", error
        )
        self._close_store()

    def _close_store(self) -> None:
        if self._store is not None:
            self._store.close()
        self._store = self._view.load = None
        self._view.unsaved.clear()


def _to_row(state: RequestState) -> tuple[str, int | None, int | None, bytes]:
    """Convert a request to its row in the store. A row with neither time never expires."""
    ended_ms = None if state.resolved is None or state.is_blind else state.resolved.at_ms
    unopened_ms = state.changed_at_ms if state.opened is None and state.resolved is None else None
    return state.request_id, ended_ms, unopened_ms, encode_row(state)


def _journal_order(state: RequestState) -> tuple[int, int]:
    event = state.resolved or state.opened
    return (0, 0) if event is None else (event.at_ms, event.seq)
