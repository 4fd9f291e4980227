"""Keep the web UI's index up to date in the background.

One thread, a `Follower`, reads events from Kafka into the index and deletes expired rows. A second thread decrypts the
titles of new jobs for searching.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple

from sluicegate.schemas.events import Event
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.kafka.client import Offsets
from sluicegate.streams.keys.logins import WEB
from sluicegate.streams.process.threads import start_thread
from sluicegate.streams.views.follower import Follower, Source
from sluicegate.web.index.projections import PROJECTIONS, TOPICS, TOPICS_WITHOUT_JOBS
from sluicegate.web.index.retention import delete_expired
from sluicegate.web.index.store import Index
from sluicegate.web.index.titles import TitleIndex

if TYPE_CHECKING:
    from sluicegate.schemas.titles import TitleReader
    from sluicegate.streams.settings import Settings

EXPIRE_EVERY_MS: Final = 600_000
TITLES_POLL_SEC: Final = 1.0


class LiveIndex(NamedTuple):
    """An index and its titles, both kept up to date."""

    store: Index
    titles: TitleIndex


@contextmanager
def open_live_index(settings: Settings, reader: TitleReader) -> Iterator[LiveIndex]:
    """Open the index in the run folder, and feed it from Kafka until the block ends, retrying during outages."""
    index = Index(settings.run_dir / "index", PROJECTIONS, now_ms, has_jobs=settings.web_indexes_jobs)
    stop = threading.Event()
    sink = IndexSink(index, settings.web_retention_days * DAY_MS)
    follower = Follower(settings, WEB, sink, batched=True).start(connect_first=False)
    titles = TitleIndex(index, reader, now_ms)
    start_thread("index titles", _decrypt_titles, titles, stop)
    try:
        yield LiveIndex(index, titles)
    finally:
        stop.set()
        follower.close()


def _decrypt_titles(titles: TitleIndex, stop: threading.Event) -> None:
    while not stop.is_set():
        if not titles.catch_up():
            stop.wait(TITLES_POLL_SEC)


class IndexSink:
    """The `Sink` that passes a `Follower`'s events to the index, and deletes finished jobs after ``retention_ms``."""

    key: Final = None

    def __init__(self, index: Index, retention_ms: int) -> None:
        self._index, self._retention_ms = index, retention_ms
        self._caught_up_at_ms = self._expire_at_ms = 0
        self.topics = TOPICS if index.has_jobs else TOPICS_WITHOUT_JOBS
        """The topics are a part of the source's name, so the index is rebuilt when they change."""

    def resume(self, source: Source) -> Offsets:
        """Return the next offset to read in each partition."""
        return self._index.resume(source.name, source.spans)

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        """Store these events, and the offsets after them, in one transaction."""
        self._index.apply([event for event, _ in events], offsets)
        self._index.mark_alive()

    def maintain(self, now_ms: int, caught_up_at_ms: int) -> None:
        """Record how far the index has caught up, and delete a batch of expired rows if that is due."""
        if caught_up_at_ms != self._caught_up_at_ms:
            self._caught_up_at_ms = caught_up_at_ms
            self._index.mark_alive(caught_up_at_ms)
        self._index.raise_if_damaged()
        if now_ms < self._expire_at_ms:
            return
        may_have_more = delete_expired(self._index, now_ms - self._retention_ms)
        if not may_have_more:
            # While the index is rebuilt from an old log, new rows may already be expired.
            self._expire_at_ms = now_ms + (10_000 if self._index.progress.catching_up else EXPIRE_EVERY_MS)

    def close(self) -> None:
        """Close the index."""
        self._index.close()
