"""The indexes that this instance keeps: one file for each partition that it follows.

`instances/placement.py` decides which partitions those are. A file is deleted as a whole when its partition has moved.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from typing import TYPE_CHECKING

from sluicegate.api.jobs.feed import TOPICS, Host, IndexFeed
from sluicegate.api.jobs.index import JobIndex, delete_index
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys.logins import API_LOGIN
from sluicegate.streams.views.partitions import PartitionFollower

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


class Copies:
    """The indexes of one instance. One thread changes them, any thread reads them.

    ``find_first_use_ms`` returns since when agents can have called, in ms since the epoch.
    """

    def __init__(
        self, settings: Settings, instance: str, codec: Codec, host: Host, find_first_use_ms: Callable[[], int]
    ) -> None:
        self._settings, self._codec, self._host, self._find_first_use_ms = settings, codec, host, find_first_use_ms
        self._folder = settings.run_dir / "state" / API_LOGIN / instance
        self._follower = PartitionFollower(settings, API_LOGIN, TOPICS, self._open_feed)
        self._needed_since_ms: dict[int, int] = {}
        self.owned: frozenset[int] = frozenset()
        """The partitions that Kafka has assigned to this instance."""
        self.gap_at_ms = 0
        """When an agent's calls may last have gone unanswered, because its index was moving or being rebuilt."""

    @property
    def feeds(self) -> Mapping[int, IndexFeed]:
        """The feed of each partition that has an index here."""
        return self._follower.sinks

    def is_current(self, partition: int) -> bool:
        """Return whether this instance has an index of a partition that has caught up with the log."""
        feed = self.feeds.get(partition)
        is_whole = feed is not None and not feed.index.damaged and not feed.index.is_rebuilding
        return is_whole and self._follower.is_current(partition)

    def set_owned(self, owned: frozenset[int]) -> None:
        """Note which partitions Kafka has assigned to this instance."""
        if owned - self.owned:
            self.gap_at_ms = wall_clock.now_ms()
        self.owned = owned

    def doubt(self) -> None:
        """Make all indexes catch up again before they answer."""
        self._follower.doubt()

    def note_needed_since(self, times_ms: Mapping[int, int]) -> None:
        """Note from when a new index of each partition must read the log, according to an instance that has one."""
        self._needed_since_ms.update({partition: at_ms for partition, at_ms in times_ms.items() if at_ms})

    def open_stored(self) -> None:
        """Follow the partitions whose index is on the disk. Raises Unavailable or OSError."""
        tenant = self._settings.tenant
        names = (re.fullmatch(rf"{re.escape(tenant)}\.(\d+)\.sqlite", path.name) for path in self._folder.glob("*"))
        self.keep([int(name[1]) for name in names if name and int(name[1]) < self._settings.partitions])

    def keep(self, partitions: Collection[int]) -> None:
        """Follow these partitions, and delete the indexes of all others. Raises Unavailable or OSError."""
        for feed in self._follower.follow(partitions):
            delete_index(feed.index.path)
        if any(feed.index.is_rebuilding for feed in self.feeds.values()):
            self.gap_at_ms = wall_clock.now_ms()

    def close(self) -> None:
        """Stop reading. The files stay for the next start."""
        self._follower.close()

    def _open_feed(self, partition: int) -> IndexFeed:
        def find_start_ms() -> int:
            # A job can stay open for any time, so only an index knows how old the oldest one is.
            return self._needed_since_ms.get(partition) or self._find_first_use_ms() - self._host.retention_ms

        settings = self._settings
        path = self._folder / f"{settings.tenant}.{partition}.sqlite"
        index = JobIndex(path, self._codec, settings.partitions)
        return IndexFeed(index, partition, settings.partitions, self._host, find_start_ms)
