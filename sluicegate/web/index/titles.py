"""Show and search the titles of jobs without writing their text to disk.

A title such as `Deploy “checkout” to “production”` quotes the payload, so `sluicegate erase` must be able to erase it.
The SQLite file therefore stores titles encrypted, as the log does.

`attach_titles` decrypts the titles of the jobs on a page. For searching, a background thread calls `catch_up`, which
keeps the text of the latest titles in memory. After any erasure, that text is dropped and decrypted again.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Sequence
from sqlite3 import Connection, Row
from typing import Final

import msgspec

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import READING_EVENTS, ReadingEvent, Sealed
from sluicegate.schemas.titles import UNCONFIRMED_SEC_MAX, Title, TitleReader
from sluicegate.web.index.search import JobRow, RowMask
from sluicegate.web.index.store import Index, Projection

SEARCHED_MAX: Final = 250_000
"""How many of the latest jobs can be searched by title."""
BATCH_ROWS: Final = 1_000


def _on_titled(db: Connection, event: ReadingEvent) -> None:
    """Store a job's new title, or its removal. The new row number tells `TitleIndex` to read it."""
    if event.reading is None:
        return
    sealed = msgspec.structs.astuple(event.title) if event.title else (None,) * 4
    db.execute(
        """REPLACE INTO titles SELECT NULL, id, ?, ?, ?, ? FROM jobs WHERE (job_id, agent, submission_seq) = (?, ?, ?)
        AND (SELECT content FROM titles WHERE job = id) IS NOT ?""",
        (*sealed, event.job_id, event.agent_id, event.submission_seq, sealed[-1]),
    )


PROJECTION: Final = Projection(
    """CREATE TABLE titles(
        number INTEGER PRIMARY KEY AUTOINCREMENT, job INTEGER UNIQUE, algorithm TEXT, key_id TEXT, nonce BLOB,
        content BLOB)""",
    dict.fromkeys(READING_EVENTS, _on_titled),
)


class TitleIndex:
    """Decrypts titles each time they are shown, and keeps their text for searching. One thread calls `catch_up`."""

    def __init__(self, index: Index, reader: TitleReader, clock: Callable[[], int]) -> None:
        self._index, self.reader, self._clock = index, reader, clock
        self._lock = threading.Lock()
        self._search_texts: list[str] = []
        """The searchable title of each row of `jobs`, from `_first_row` on."""
        self._first_row = self._last_number = self._confirmed_ms = 0
        self._generation = (index.generation, "")
        self.keys_unavailable = False
        """Whether the key service did not answer last time. Pages do not wait for it then."""
        self.complete = False
        """Whether a search looks at every title."""

    def _decrypt(self, rows: Sequence[Row]) -> dict[int, Title | None]:
        sealed = {
            job: Sealed(algorithm=algorithm, key_id=key_id, nonce=nonce, content=content)
            for _, job, algorithm, key_id, nonce, content in rows
            if algorithm
        }
        return dict(zip(sealed, self.reader.open(list(sealed.values())), strict=True))

    def attach_titles(self, jobs: Sequence[JobRow]) -> None:
        """Set the title of each job, unless it was erased or the key service is down.

        Pages call `attach_readable_titles` in `site/jobs.py` instead, which checks who is reading.
        """
        ids = msgspec.json.encode([job.id for job in jobs]).decode()
        rows = self._index.rows("SELECT * FROM titles WHERE job IN (SELECT value FROM json_each(?))", (ids,))
        try:
            titles = {} if self.keys_unavailable else self._decrypt(rows)
        except Unavailable:
            self.keys_unavailable, titles = True, {}
        for job in jobs:
            job.title = titles.get(job.id)

    def match_term(self, term: str, rows: Collection[int] | None = None) -> RowMask:
        """Return the jobs whose title contains a term, ignoring case. With ``rows``, only those jobs are searched."""
        term = term.casefold()
        with self._lock:
            texts = self._search_texts if self._generation[0] == self._index.generation else []
            if rows is None:
                return self._first_row, bytes([term in text for text in texts])
            mask = bytearray(len(texts))
            for position in (row - self._first_row for row in rows):
                if 0 <= position < len(texts):
                    mask[position] = term in texts[position]
            return self._first_row, bytes(mask)

    def catch_up(self) -> bool:
        """Decrypt the next batch of titles for searching, and return whether more are waiting.

        All decrypted titles are forgotten if something was erased, or if the key service has been unavailable for too
        long to tell.
        """
        try:
            has_more = self._load_next_batch()
        except Unavailable:
            self.keys_unavailable, self.complete = True, False
            if self._clock() - self._confirmed_ms > UNCONFIRMED_SEC_MAX * 1000:
                self._clear()
            return False
        self.keys_unavailable = False
        self.complete = not (has_more or self._first_row)
        return has_more

    def _clear(self) -> None:
        with self._lock:
            self._search_texts = []
            self._first_row = self._last_number = 0
            self.complete = False

    def _load_next_batch(self) -> bool:
        file_generation = self._index.generation
        last_row = self._index.rows("SELECT max(job) FROM titles")[0][0] or 0
        # The key service is asked about erasures, not the log: `erase` can fail after deleting and before recording.
        generation = (file_generation, self.reader.generation() if last_row else "")
        if generation != self._generation:
            self._clear()
        self._generation = generation
        self._confirmed_ms = self._clock()
        oldest_searched_row = last_row - SEARCHED_MAX + 1 if last_row > SEARCHED_MAX else 0
        # `last_row` can fall when titles expire, but the first row must never move back.
        first_row = max(self._first_row, oldest_searched_row)
        sql = "SELECT * FROM titles WHERE number > ? AND +job >= ? ORDER BY number LIMIT ?"
        rows = self._index.rows(sql, (self._last_number, first_row, BATCH_ROWS))
        titles = self._decrypt(rows)
        with self._lock:
            del self._search_texts[: first_row - self._first_row]
            self._first_row = first_row
            for number, job, *_ in rows:
                title = titles.get(job)
                self._last_number = number
                self._search_texts += [""] * (job - first_row + 1 - len(self._search_texts))
                self._search_texts[job - first_row] = " ".join((title.text, *title.stakes)).casefold() if title else ""
        return len(rows) == BATCH_ROWS
