"""Fill the index of one partition from the log.

Decisions, results, the grants of jobs that agents run themselves, and the lookups for their applications are keyed by
agent, so one partition has all those of an agent.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol

from sluicegate.api.jobs.index import JobIndex
from sluicegate.api.jobs.job import Entry
from sluicegate.schemas.events import (
    AttemptOpened,
    AttemptRenewed,
    DeliveryRecorded,
    Event,
    Grant,
    Lookup,
    NotWithdrawn,
    Refused,
    Repeated,
    SubmissionEvent,
    UserRequestRecorded,
)
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import DECISIONS, GRANTS_PREFIX, INTENTS, RESULTS
from sluicegate.streams.kafka.client import CLOCK_SKEW_MS_MAX, Offsets
from sluicegate.streams.views.follower import Source

GRANTS: Final = GRANTS_PREFIX + AGENT_POOL
TOPICS: Final = (DECISIONS, RESULTS, GRANTS)
MEASURE_SEC: Final = 1.0
"""How often the size of a changing index is measured."""

Replies = Mapping[tuple[int, int], Refused | Repeated | NotWithdrawn]


class Host(Protocol):
    """What a feed needs from the agent API's process."""

    @property
    def retention_ms(self) -> int:
        """How long a job is kept after its end."""

    def announce(self, changed: set[tuple[str, str]], replies: Replies) -> None:
        """Take note that these (agent, job id) pairs have changed, and of the gate's replies that are not indexed."""

    def count_records(self, partition: int, count: int) -> None:
        """Count records that were read for a partition's index."""


class IndexFeed:
    """The `Sink` that fills the index of one partition.

    Args:
        index: The index, which this feed closes.
        partition: Its partition number.
        partitions: The tenant's number of partitions.
        host: The process.
        find_start_ms: Returns from when an empty index must read the log, in ms since the epoch.
    """

    topics: Final = TOPICS
    key: Final = None

    def __init__(
        self, index: JobIndex, partition: int, partitions: int, host: Host, find_start_ms: Callable[[], int]
    ) -> None:
        self.index, self.partition, self._partitions = index, partition, partitions
        self._host, self._find_start_ms = host, find_start_ms
        self._ends: Offsets = {}
        self._stored_at = self._measured_at = -math.inf
        self.size_bytes = 0
        """The size of the index, measured within `MEASURE_SEC` of its last change."""
        self.needed_since_ms = 0
        """Another index of this partition needs no earlier record; in ms since the epoch, and 0 if unknown."""

    def resume(self, source: Source) -> Offsets:
        """Return the next offset to read in each partition that the index needs. Raises Unavailable."""
        offsets = self.index.resume(source.name, source.spans)
        if self.index.is_new:
            starts = source.offsets_at(self._find_start_ms())
            offsets = {place: starts[place] for place in offsets}
        self._ends = {place: source.spans[place][1] for place in offsets}
        self._measured_at, self.needed_since_ms = -math.inf, 0
        return offsets

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        """Store the events of this partition's agents, and wake the calls that wait for them."""
        entries, replies, changed = [], {}, set()
        for event, record in events:
            agent_id, job_id = getattr(event, "agent_id", None), getattr(event, "job_id", None)
            is_heartbeat = isinstance(event, AttemptRenewed) and not event.awaits_scanners
            if not agent_id or not job_id or is_heartbeat or isinstance(event, AttemptOpened):
                continue
            if choose_partition(agent_id.encode(), self._partitions) != self.partition:
                continue
            changed.add((agent_id, job_id))
            if isinstance(event, (Refused, Repeated, NotWithdrawn)):
                is_undecided = isinstance(event, Repeated) and event.decision is None  # its caller keeps waiting
                if event.cause.topic == INTENTS and not is_undecided:
                    replies[event.cause.partition, event.cause.offset] = event
            elif isinstance(event, (SubmissionEvent, Grant, Lookup, DeliveryRecorded, UserRequestRecorded)):
                entries.append((agent_id, job_id, Entry(record, event)))
        if events or time.monotonic() > self._stored_at + MEASURE_SEC:
            behind = [place for place, end in self._ends.items() if offsets[place] < end]
            self.index.add(entries, offsets, self._host.retention_ms, behind)
            self._stored_at = time.monotonic()
        self._host.count_records(self.partition, len(events))
        if changed:
            self._host.announce(changed, replies)  # last: a caller that sees a reply must see all earlier records

    def maintain(self, now_ms: int, caught_up_at_ms: int) -> None:
        """Let a rebuilt index answer once it has caught up, and measure it. Raises DamagedState."""
        self.index.raise_if_damaged()
        if caught_up_at_ms and self.index.is_rebuilding:
            self.index.is_rebuilding = False
        if self._measured_at <= self._stored_at and time.monotonic() > self._measured_at + MEASURE_SEC:
            self._measured_at = time.monotonic()
            self.size_bytes, oldest_ms = self.index.measure()
            if caught_up_at_ms:
                self.needed_since_ms = min(oldest_ms or now_ms, now_ms - self._host.retention_ms) - CLOCK_SKEW_MS_MAX
            else:
                self._stored_at = self._measured_at  # so that it is measured again when it has caught up

    def close(self) -> None:
        """Close the index."""
        self.index.close()
