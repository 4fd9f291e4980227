"""Find the records of a job by its agent and id, in a SQLite copy of a part of the log.

Kafka cannot look up a record by job id, but a caller may ask about any job, even days later.
`feed.py` therefore adds the jobs' decisions, grants and results here, and `get_entries` returns those of one job. Each
partition has an index of its own.

The index is only a cache. An agent API that has lost it reads the log again. Payloads and results stay encrypted in it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

from sluicegate.api.jobs.job import Entry
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.end_users import get_user
from sluicegate.schemas.errors import DamagedState
from sluicegate.schemas.events import AttemptStarted, Decision, Held, LookupAwaited, UserRequestRecorded
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DECISIONS
from sluicegate.streams.keys.identity import STALE_AFTER_MS
from sluicegate.streams.views.jobs import get_outcome, get_runner_at_grant
from sluicegate.streams.views.store import USED_BYTES_SQL, SqliteStore, encode_row

KEPT_LONGER_MS: Final = STALE_AFTER_MS
"""How much longer than the gate the index keeps a job. It must know every id that the gate would not take as new."""
STARTS_MAX: Final = 16
"""How many starts with one claim are listed. Several end users may have chosen the same claim."""
PURGE_BATCH_MAX: Final = 1_000
CACHE_KB: Final = 16_000
CACHE_KB_MIN: Final = 1_000
"""The indexes of all partitions share SQLite's page cache of `CACHE_KB`, but each gets at least this much."""
CACHED_ENTRIES_MAX: Final = 256
CACHED_BYTES_MAX: Final = 16_384
"""One call reads the entries of its job about twenty times, so the last small ones are kept decoded."""
_TABLES: Final = """
CREATE TABLE entries (agent, job, submission, topic, at_offset, at_ms, ends, runner, conversation, record);
CREATE UNIQUE INDEX entries_of_job ON entries (agent, job, topic, at_offset);
CREATE INDEX entries_of_runner ON entries (agent, runner) WHERE runner IS NOT NULL;
CREATE INDEX entries_of_conversation ON entries (agent, conversation, at_ms) WHERE conversation IS NOT NULL;
CREATE INDEX ending_entries ON entries (at_ms) WHERE ends
"""
_OF_CONVERSATION: Final = (
    "entries WHERE agent = ?1 AND job IN (SELECT job FROM entries WHERE agent = ?1 AND conversation = ?2)"
)


def name_in_index(token_user: str, conversation_id: str) -> str:
    """Return the name under which the index knows a conversation. Two users' tokens never share such a name."""
    return f"{token_user} {conversation_id}"


def delete_index(path: Path) -> None:
    """Delete the files of an index that is not open, if it exists. Raises OSError."""
    for file in (path, Path(f"{path}-wal"), Path(f"{path}-shm"), path.with_suffix(".lock")):
        file.unlink(missing_ok=True)


class JobIndex(SqliteStore):
    """The index of one of ``partitions``, in the file `NAME.sqlite`. Thread-safe. Raises as `SqliteStore`.

    While it is rebuilt, every lookup raises DamagedState: a job that is not read yet must not seem unknown.
    """

    def __init__(self, path: Path, codec: Codec, partitions: int = 1) -> None:
        self._cache_kb = max(CACHE_KB // partitions, CACHE_KB_MIN)
        # No job gets through without this index, so it may use the last of the disk.
        super().__init__(path.parent, _TABLES, Record.__struct_fields__, name=path.stem, leaves_space=False)
        self._codec = codec
        self._decode_recent = lru_cache(CACHED_ENTRIES_MAX)(self._decode)
        self._reached_ms: dict[tuple[str, int], int] = {}
        self.is_rebuilding = False
        """Set by `clear`. Whoever fills the index resets it at the end of the log."""

    def _tune(self) -> None:
        super()._tune()
        self._db.execute(f"PRAGMA cache_size = -{self._cache_kb}")

    def clear(self, source: str) -> None:
        """Start again with an empty file. Lookups fail until `is_rebuilding` is reset."""
        self.is_rebuilding, self._reached_ms = True, {}
        super().clear(source)

    def add(
        self,
        entries: Iterable[tuple[str, str, Entry]],
        positions: Mapping[tuple[str, int], int],
        kept_ms: int,
        behind: Iterable[tuple[str, int]] = (),
    ) -> None:
        """Store (agent, job id, entry) tuples and the read offsets in one transaction, and purge expired jobs.

        A job expires ``kept_ms`` after its end. That time is measured by the last of these entries, or by a partition
        that is still ``behind`` if its last entry is older. Otherwise that partition could deliver a record of a job
        that was already purged, and the record would stay forever as an open job.
        """
        with self.transaction(dict(positions)) as db:
            reached_ms = 0
            for agent, job, (record, event) in entries:
                runner = get_runner_at_grant(event, record.timestamp_ms)
                if isinstance(event, AttemptStarted):
                    runner = event.worker_id
                row_key = (agent, job, getattr(event, "submission_seq", 0), record.topic, record.offset)
                ends = get_outcome(event) is not None
                if isinstance(event, UserRequestRecorded):  # it replaces the earlier one, and expires as a job does
                    db.execute("DELETE FROM entries WHERE agent = ? AND job = ? AND submission = 0", (agent, job))
                    ends = True
                conversation = None
                if isinstance(event, (Decision, Held, LookupAwaited)) and event.correlation_id is not None:
                    conversation = name_in_index(get_user(event).token_user, event.correlation_id)
                row = (*row_key, record.timestamp_ms, ends, runner, conversation, encode_row(record))
                db.execute("INSERT OR IGNORE INTO entries VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?)", row)
                reached_ms = self._reached_ms[record.topic, record.partition] = record.timestamp_ms
            reached_ms = min([reached_ms, *(self._reached_ms.get(partition, 0) for partition in behind)])
            query = "SELECT agent, job, submission FROM entries WHERE ends AND at_ms < ? LIMIT ?"
            expired = db.execute(query, (reached_ms - kept_ms, PURGE_BATCH_MAX)).fetchall()
            db.executemany("DELETE FROM entries WHERE agent = ? AND job = ? AND submission = ?", expired)

    def measure(self) -> tuple[int, int | None]:
        """Return the bytes in use, and when the gate wrote the oldest entry, in ms since the epoch, if there is one."""
        oldest = "SELECT (SELECT at_ms FROM entries WHERE topic = ? ORDER BY rowid LIMIT 1)"
        with self.connection() as db:
            return db.execute(USED_BYTES_SQL).fetchone()[0], db.execute(oldest, (DECISIONS,)).fetchone()[0]

    def get_entries(self, agent: str, job: str) -> list[Entry]:
        """Return the entries of one job, ordered by topic and offset."""
        query = "SELECT record FROM entries WHERE agent = ? AND job = ? ORDER BY topic, at_offset"
        rows = self._query(query, agent, job)
        with self.decoding():
            return [self._decode_recent(row) if len(row) <= CACHED_BYTES_MAX else self._decode(row) for row in rows]

    def get_record_bytes_max(self, agent: str, job: str) -> int:
        """Return the size of a job's largest entry, without reading any; 0 if there is no such job."""
        return self._query("SELECT max(length(record)) FROM entries WHERE agent = ? AND job = ?", agent, job)[0] or 0

    def _decode(self, row: bytes) -> Entry:
        record = self.decode(row, Record)
        return Entry(record, self._codec.decode(record.value))

    def list_started_by(self, agent: str, runner: str, prefix: str = "") -> list[str]:
        """List the ids of the last jobs that ``runner`` started, latest first, among ids that begin with ``prefix``."""
        query = "SELECT job FROM entries WHERE agent = ? AND runner = ? AND instr(job, ?) = 1 ORDER BY rowid DESC"
        return self._query(f"{query} LIMIT {STARTS_MAX}", agent, runner, prefix)

    def find_last_started(self, agent: str, prefix: str) -> str | None:
        """Find the id of the last job that anybody started, among ids that begin with ``prefix``."""
        query = "SELECT job FROM entries WHERE agent = ? AND job BETWEEN ? AND ? AND runner > '' ORDER BY rowid DESC"
        return self._query_one(query, agent, prefix, f"{prefix}\x7f")

    def list_open(self, agent: str, prefix: str) -> list[str]:
        """List the ids that begin with ``prefix`` and whose jobs have not ended."""
        query = """SELECT job FROM entries WHERE agent = ? AND job BETWEEN ? AND ?
        GROUP BY job, submission HAVING NOT max(ends)"""
        return self._query(query, agent, prefix, f"{prefix}\x7f")

    def list_last(self, agent: str, prefix: str, count: int) -> list[tuple[str, bool]]:
        """List the greatest job ids that begin with ``prefix``, greatest first, each with whether its job is open."""
        query = """SELECT job, NOT max(ends) FROM entries WHERE agent = ? AND job BETWEEN ? AND ?
        GROUP BY job ORDER BY job DESC LIMIT ?"""
        return [(job, bool(is_open)) for job, is_open in self._query_rows(query, agent, prefix, f"{prefix}\x7f", count)]

    def list_open_in(self, agent: str, conversation: str) -> list[str]:
        """List the ids of a conversation's jobs that have not ended."""
        query = f"SELECT job FROM {_OF_CONVERSATION} GROUP BY job, submission HAVING NOT max(ends)"  # noqa: S608
        return self._query(query, agent, conversation)

    def is_active(self, agent: str, conversation: str, since_ms: int) -> bool:
        """Return whether a conversation has a job that is open, or that has changed since this time."""
        query = f"""SELECT job FROM {_OF_CONVERSATION}
        GROUP BY job, submission HAVING NOT max(ends) OR max(at_ms) > ?3"""  # noqa: S608
        return self._query_one(query, agent, conversation, since_ms) is not None

    def find_last_conversation(self, agent: str, prefix: str) -> tuple[str, int] | None:
        """Find the greatest conversation id that begins with ``prefix``, and the time of its last decision, in ms."""
        query = """SELECT conversation, at_ms FROM entries WHERE agent = ? AND conversation BETWEEN ? AND ?
        ORDER BY conversation DESC, at_ms DESC LIMIT 1"""
        return next(iter(self._query_rows(query, agent, prefix, f"{prefix}\x7f")), None)

    def find_user_request(self, agent: str, name: str) -> UserRequestRecorded | None:
        """Find the last request of a user that was logged under this name."""
        events = (event for _, event in self.get_entries(agent, name) if isinstance(event, UserRequestRecorded))
        return next(events, None)

    def _query_one(self, query: str, *values: str | int) -> str | None:
        return next(map(str, self._query(f"{query} LIMIT 1", *values)), None)

    def _query(self, query: str, *values: str | int) -> list[Any]:
        """Return the first column of a query's rows."""
        return [row[0] for row in self._query_rows(query, *values)]

    def _query_rows(self, query: str, *values: str | int) -> list[Any]:
        with self.connection() as db:
            if self.is_rebuilding:
                raise DamagedState("the agent API's index is being rebuilt from the log; try again in a moment")
            return db.execute(query, values).fetchall()
