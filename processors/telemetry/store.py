"""Keep the open jobs of metrics and traces in SQLite, so that they survive a restart.

A job can wait days for a reviewer. Without this store, a restarted reader knows only the jobs in the most recent
records, and an older job ends without a trace. The jobs and the offsets after their events are written in one
transaction, so the reader continues exactly where the stored jobs end.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from sluicegate.processors.telemetry.jobs import Jobs, Stage, TracedJob
from sluicegate.schemas.errors import DamagedState, Unavailable
from sluicegate.schemas.versions import LOGIC_VERSION
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.kafka.client import Offsets
from sluicegate.streams.views.jobs import JobView
from sluicegate.streams.views.store import SqliteStore, encode_row

log = logging.getLogger(__name__)

_TABLES: Final = "CREATE TABLE jobs(agent TEXT, job_id TEXT, state BLOB, PRIMARY KEY (agent, job_id));"


class JobsStore:
    """Stores ``jobs`` in a folder. It is a cache: if it fails, that is logged, and metrics go on from memory."""

    def __init__(self, folder: Path, jobs: Jobs) -> None:
        self._folder, self._jobs = folder, jobs
        self._store: SqliteStore | None = None
        self._saved_offsets: Offsets = {}
        self._source = ""
        self._has_missed_changes = False

    def restore(self, source: str, spans: Mapping[tuple[str, int], tuple[int, int]], count: int = 0) -> Offsets:
        """Load the stored jobs, and return the offsets to resume at. A partition with nothing usable is left out.

        ``source`` and ``spans`` are as for `SqliteStore.resume`. If the spans are only some of a topic's ``count``
        partitions, the jobs of the other partitions are deleted.
        """
        layout = (LOGIC_VERSION, *(cls.__struct_fields__ for cls in (TracedJob, Stage, JobView)))
        self._source = source
        try:
            self._store = store = SqliteStore(self._folder, _TABLES, layout)
            if count:
                _keep_partitions(store, {number for _, number in spans}, count)
            offsets = store.resume(source, spans)
            with store.connection() as db:
                known = set(db.execute("SELECT topic, part FROM offsets"))
                stored = [store.decode(row[0], TracedJob) for row in db.execute("SELECT state FROM jobs")]
        except DamagedState:
            return {}  # `save` makes the store again
        except (OSError, Unavailable) as error:
            log.warning("going on without storing the open jobs, so a restart knows only recent ones: %s", error)
            self.close()
            return {}
        self._jobs.open.update({(job.agent_id, job.job_id): job for job in stored})
        self._saved_offsets = {place: offset for place, offset in offsets.items() if place in known}
        return self._saved_offsets

    def save(self, offsets: Offsets) -> None:
        """Write the jobs that have changed, and the offsets after their events."""
        changed, self._jobs.changed = self._jobs.changed, set()
        if self._store is None or offsets == self._saved_offsets:
            return
        try:
            if self._store.damaged:
                self._has_missed_changes = True
                self._store.clear(self._source)
            with self._store.transaction(offsets) as db:
                if self._has_missed_changes:  # the rows are incomplete or out of date, so write all of them again
                    db.execute("DELETE FROM jobs")
                    changed = set(self._jobs.open)
                rows = [(*key, encode_row(job)) for key in changed if (job := self._jobs.open.get(key))]
                db.executemany("DELETE FROM jobs WHERE agent = ? AND job_id = ?", changed)
                db.executemany("INSERT INTO jobs VALUES (?, ?, ?)", rows)
        except Unavailable as error:
            if not self._has_missed_changes:
                log.warning("the open jobs are not stored for now: %s", error)
            self._has_missed_changes = True
        else:
            self._saved_offsets, self._has_missed_changes = offsets, False

    def measure_bytes(self) -> int:
        """Return the size of the store's file; 0 if there is none. Any thread may call it."""
        store = self._store
        with suppress(OSError):
            return 0 if store is None else store.path.stat().st_size
        return 0

    def close(self) -> None:
        """Release the file, so that the next process can continue with it."""
        if self._store is not None:
            self._store.close()
        self._store = None


def _keep_partitions(store: SqliteStore, numbers: Collection[int], count: int) -> None:
    """Delete the jobs and offsets of all other partitions. Their new owners follow those jobs."""
    with store.transaction({}) as db:
        agents = [agent for (agent,) in db.execute("SELECT DISTINCT agent FROM jobs")]
        moved = [(agent,) for agent in agents if choose_partition(str(agent).encode(), count) not in numbers]
        db.executemany("DELETE FROM jobs WHERE agent = ?", moved)
        db.executemany("DELETE FROM offsets WHERE part = ?", [(part,) for part in range(count) if part not in numbers])
