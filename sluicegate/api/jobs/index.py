"""The records of each job, found by its id: a copy of a part of the log in SQLite.

It is only a cache. An agent API that has lost it reads the log again. Payloads and results stay encrypted in it.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Iterable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final

import msgspec

from sluicegate.api.jobs.job import Entry
from sluicegate.schemas.codec import Codec, get_decoder
from sluicegate.schemas.events import AttemptStarted
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.identity import STALE_AFTER_MS
from sluicegate.streams.views.jobs import get_outcome, get_runner_at_grant

KEPT_LONGER_MS: Final = STALE_AFTER_MS
"""How much longer than the gate the index keeps a job. It must know every id that the gate would not take as new."""
PURGE_BATCH_MAX: Final = 1_000
CACHED_ENTRIES_MAX: Final = 256
CACHED_BYTES_MAX: Final = 16_384
"""One call reads the entries of its job about twenty times, so the last small ones are kept decoded."""
_TABLES: Final = """
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
CREATE TABLE IF NOT EXISTS records (agent, job, submission, topic, at_offset, at_ms, ends, runner, record);
CREATE UNIQUE INDEX IF NOT EXISTS of_job ON records (agent, job, topic, at_offset);
CREATE INDEX IF NOT EXISTS of_runner ON records (agent, runner) WHERE runner IS NOT NULL;
CREATE INDEX IF NOT EXISTS ended ON records (at_ms) WHERE ends;
CREATE TABLE IF NOT EXISTS positions (topic, part, at_offset, PRIMARY KEY (topic, part));
"""


class JobIndex:
    """The index, in one SQLite file. A damaged file is recreated empty. Thread-safe."""

    def __init__(self, path: Path, codec: Codec) -> None:
        self._codec, self._lock = codec, threading.Lock()
        self._decode_recent = lru_cache(CACHED_ENTRIES_MAX)(self._decode)
        self._reached_ms: dict[tuple[str, int], int] = {}
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            self._open(path)
        except sqlite3.DatabaseError:
            for db_file in path.parent.glob(f"{path.name}*"):
                db_file.unlink()
            self._open(path)

    def _open(self, path: Path) -> None:
        self._db = sqlite3.connect(path, check_same_thread=False)
        self._db.executescript(_TABLES)

    def close(self) -> None:
        """Close the file."""
        with self._lock:
            self._db.close()

    def positions(self) -> dict[tuple[str, int], int]:
        """Return the next offset to read, by topic and partition; empty for a new index."""
        with self._lock:
            return {(topic, part): offset for topic, part, offset in self._db.execute("SELECT * FROM positions")}

    def add(
        self,
        entries: Iterable[tuple[str, str, Entry]],
        positions: Mapping[tuple[str, int], int],
        kept_ms: int,
        behind: Iterable[tuple[str, int]] = (),
    ) -> None:
        """Store (agent, job id, entry) tuples and the read offsets in one transaction, and purge expired jobs.

        Forgets jobs that ended more than ``kept_ms`` before these entries, and before the last entry of each partition
        that is still ``behind``: a record that came after its job was forgotten would stay forever, as an open job.
        """
        with self._lock, self._db as db:
            reached_ms = 0
            for agent, job, (record, event) in entries:
                runner = get_runner_at_grant(event, record.timestamp_ms)
                runner = event.worker_id if isinstance(event, AttemptStarted) else runner
                row_key = (agent, job, getattr(event, "submission_seq", 0), record.topic, record.offset)
                row = (*row_key, record.timestamp_ms, get_outcome(event) is not None, runner, _encode_record(record))
                db.execute("INSERT OR IGNORE INTO records VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", row)
                reached_ms = self._reached_ms[record.topic, record.partition] = record.timestamp_ms
            reached_ms = min([reached_ms, *(self._reached_ms.get(partition, 0) for partition in behind)])
            db.executemany(
                "REPLACE INTO positions VALUES (?, ?, ?)",
                [(*partition, offset) for partition, offset in positions.items()],
            )
            query = "SELECT agent, job, submission FROM records WHERE ends AND at_ms < ? LIMIT ?"
            expired = db.execute(query, (reached_ms - kept_ms, PURGE_BATCH_MAX)).fetchall()
            db.executemany("DELETE FROM records WHERE agent = ? AND job = ? AND submission = ?", expired)

    def get_entries(self, agent: str, job: str) -> list[Entry]:
        """Return the entries of one job, ordered by topic and offset."""
        query = "SELECT record FROM records WHERE agent = ? AND job = ? ORDER BY topic, at_offset"
        with self._lock:
            rows = self._db.execute(query, (agent, job)).fetchall()
        return [self._decode_recent(row) if len(row) <= CACHED_BYTES_MAX else self._decode(row) for (row,) in rows]

    def _decode(self, row: bytes) -> Entry:
        record = get_decoder(Record).decode(row)
        return Entry(record, self._codec.decode(record.value))

    def find_started_by(self, agent: str, runner: str, prefix: str = "") -> str | None:
        """Find the id of the last job that ``runner`` started, among ids that begin with ``prefix``."""
        query = "SELECT job FROM records WHERE agent = ? AND runner = ? AND instr(job, ?) = 1 ORDER BY rowid DESC"
        return self._query_one(query, agent, runner, prefix)

    def find_last_started(self, agent: str, prefix: str) -> str | None:
        """Find the id of the last job that anybody started, among ids that begin with ``prefix``."""
        query = "SELECT job FROM records WHERE agent = ? AND job BETWEEN ? AND ? AND runner > '' ORDER BY rowid DESC"
        return self._query_one(query, agent, prefix, f"{prefix}\x7f")

    def list_open(self, agent: str, prefix: str) -> list[str]:
        """List the ids that begin with ``prefix`` and whose jobs have not ended."""
        query = """SELECT job FROM records WHERE agent = ? AND job BETWEEN ? AND ?
        GROUP BY job, submission HAVING NOT max(ends)"""
        with self._lock:
            return [row[0] for row in self._db.execute(query, (agent, prefix, f"{prefix}\x7f"))]

    def find_last(self, agent: str, prefix: str) -> str | None:
        """Find the greatest job id that begins with ``prefix``."""
        query = "SELECT job FROM records WHERE agent = ? AND job BETWEEN ? AND ? ORDER BY job DESC"
        return self._query_one(query, agent, prefix, f"{prefix}\x7f")

    def _query_one(self, query: str, *values: str) -> str | None:
        with self._lock:
            row = self._db.execute(f"{query} LIMIT 1", values).fetchone()
        return None if row is None else str(row[0])


_encode_record: Final = msgspec.msgpack.encode
