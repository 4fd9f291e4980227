"""Stop the former owner of a partition from writing, before its new owner reads where to continue.

ClickHouse does not reject duplicate rows, and Kafka cannot stop a process that has lost its partitions. For example, a
projector freezes just before an insert, another one takes over and writes the same rows, and the first one wakes up.

So a projector inserts records only in an HTTP session of ClickHouse, and demands that the session exists. ClickHouse
runs only one request of a session at a time. A projector that gets partitions does this:

1. It opens a new session, and records the session and its partition numbers in the table `log_writers`.
2. It closes every other session that the table lists for these numbers. That waits for an insert that is running.

From then on, ClickHouse itself refuses each insert of a former owner, however late it arrives. If two projectors do
this at the same time, at least one finds the other's row, so they never both keep their sessions. No clock is involved.
"""

from __future__ import annotations

import time
import uuid
from collections.abc import Collection
from typing import Final

from sluicegate.processors.clickhouse.store import REPLICA_SEC_MAX, AuditStore
from sluicegate.processors.clickhouse.tables import LOG_WRITERS
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.process.deadline import Deadline

CLOSE_SEC_MAX: Final = 2.0 * REPLICA_SEC_MAX
"""How long to wait for an insert of a former owner. ClickHouse gives up on a silent client or replica before that."""
_RETRY_SEC: Final = 0.05
_COLUMNS: Final = ("session", "numbers", "is_closed", "recorded_at")


def become_writer(store: AuditStore, numbers: Collection[int]) -> None:
    """Make ``store`` the only one that can insert rows of these partition numbers.

    Raises Fenced if another projector does the same meanwhile, and Unavailable if an earlier insert does not end.
    """
    session = uuid.uuid4().hex
    store.open_session(session)
    store.insert(LOG_WRITERS, _COLUMNS, [[session], [sorted(numbers)], [False], [wall_clock.now_ms()]])
    earlier = [other for other in store.list_sessions(numbers) if other != session]
    deadline = Deadline(CLOSE_SEC_MAX)
    for other in earlier:
        while not store.close_session(other):
            if deadline.has_passed:
                raise Unavailable("an insert of another projector does not end; look at `system.processes`")
            time.sleep(_RETRY_SEC)
    if earlier:
        rows = [(other, list[int](), True, wall_clock.now_ms()) for other in earlier]
        store.insert(LOG_WRITERS, _COLUMNS, list(zip(*rows, strict=True)))
