"""Titles of jobs. They are payload: the file has them as the log does, and only memory has them decrypted."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from sqlite3 import Connection, Row
from typing import Final

import msgspec

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import TITLED_EVENTS, Compared, Decision, Held, Sealed
from sluicegate.schemas.titles import UNCONFIRMED_SEC_MAX, Title, TitleReader
from sluicegate.web.index.search import Job, Marks
from sluicegate.web.index.store import Area, Index

SEARCHED_MAX: Final = 250_000
"""The titles of so many of the latest jobs can be searched."""
BATCH: Final = 1_000


def _titled(db: Connection, event: Decision | Held | Compared) -> None:
    """Store a title that is new, or that a job has none any more. The new number tells `Titles` to read it."""
    sealed = msgspec.structs.astuple(event.title) if event.title else (None,) * 4
    db.execute(
        """REPLACE INTO titles SELECT NULL, id, ?, ?, ?, ? FROM jobs WHERE (job_id, agent, submission_seq) = (?, ?, ?)
        AND (SELECT content FROM titles WHERE job = id) IS NOT ?""",
        (*sealed, event.job_id, event.agent_id, event.submission_seq, sealed[-1]),
    )


AREA: Final = Area(
    """CREATE TABLE titles(
        number INTEGER PRIMARY KEY AUTOINCREMENT, job INTEGER UNIQUE, algorithm TEXT, key_id TEXT, nonce BLOB,
        content BLOB)""",
    dict.fromkeys(TITLED_EVENTS, _titled),
)


class Titles:
    """Decrypts titles each time they are shown, and keeps their words for searching. One thread calls `keep_up`."""

    def __init__(self, index: Index, reader: TitleReader, clock: Callable[[], int]) -> None:
        self._index, self._reader, self._clock = index, reader, clock
        self._lock = threading.Lock()
        self._words: list[str] = []
        """For each row of `jobs` from `_first` on."""
        self._first = self._number = self._confirmed_ms = 0
        self._generation = (index.generation, "")
        self.away = False
        """Whether the key service did not answer last time. Pages do not wait for it then."""
        self.complete = False
        """Whether a search looks at every title."""

    def _opened(self, rows: Sequence[Row]) -> dict[int, Title | None]:
        sealed = {
            job: Sealed(algorithm=algorithm, key_id=key_id, nonce=nonce, content=content)
            for _, job, algorithm, key_id, nonce, content in rows
            if algorithm
        }
        return dict(zip(sealed, self._reader.open(list(sealed.values())), strict=True))

    def name(self, jobs: Sequence[Job]) -> None:
        """Give jobs their titles, unless these are erased or the key service is away."""
        ids = msgspec.json.encode([job.id for job in jobs]).decode()
        rows = self._index.rows("SELECT * FROM titles WHERE job IN (SELECT value FROM json_each(?))", (ids,))
        try:
            found = {} if self.away else self._opened(rows)
        except Unavailable:
            self.away, found = True, {}
        for job in jobs:
            job.title = found.get(job.id)

    def having(self, word: str) -> Marks:
        """The jobs whose title contains a word, in any case."""
        word = word.casefold()
        with self._lock:
            words = self._words if self._generation[0] == self._index.generation else []
            return self._first, bytes([word in each for each in words])

    def keep_up(self) -> bool:
        """Forget all titles if something was erased, and decrypt the next ones. Returns whether more are waiting."""
        try:
            more = self._read_on()
        except Unavailable:
            self.away, self.complete = True, False
            if self._clock() - self._confirmed_ms > UNCONFIRMED_SEC_MAX * 1000:
                self._forget()
            return False
        self.away, self.complete = False, not (more or self._first)
        return more

    def _forget(self) -> None:
        with self._lock:
            self._words, self._first, self._number, self.complete = [], 0, 0, False

    def _read_on(self) -> bool:
        file = self._index.generation
        last = self._index.rows("SELECT max(job) FROM titles")[0][0] or 0
        generation = (file, self._reader.generation() if last else "")
        if generation != self._generation:
            self._forget()
        self._generation, self._confirmed_ms = generation, self._clock()
        first = max(self._first, last - SEARCHED_MAX + 1 if last > SEARCHED_MAX else 0)  # titles expire
        wanted = "SELECT * FROM titles WHERE number > ? AND +job >= ? ORDER BY number LIMIT ?"
        rows = self._index.rows(wanted, (self._number, first, BATCH))
        found = self._opened(rows)
        with self._lock:
            del self._words[: first - self._first]
            self._first = first
            for number, job, *_ in rows:
                title, self._number = found.get(job), number
                self._words += [""] * (job - first + 1 - len(self._words))
                self._words[job - first] = " ".join((title.text, *title.stakes)).casefold() if title else ""
        return len(rows) == BATCH
