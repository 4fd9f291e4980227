"""Count how far a long piece of work has come, so that a command can show it.

    >>> progress = Progress("reading the log", total=2_000)
    >>> progress.advance(500)
    >>> progress.describe()
    'reading the log: 25 %'
    >>> progress.begin("judging")
    >>> for _ in progress.count(range(1_200)):
    ...     pass
    >>> progress.describe()
    'judging: 1,200 done'

The work only counts. Whoever shows the progress calls `describe` from another thread, as often as it likes.
"""

from __future__ import annotations

import mmap
from collections.abc import Iterable, Iterator
from typing import Final, TypeVar

T = TypeVar("T")
ITEMS_PER_UPDATE: Final = 100


class Progress:
    """The current stage of some work, and how much of that stage is done. Forked processes may count, too."""

    def __init__(self, stage: str = "", total: int = 0) -> None:
        # Shared memory, without a lock: if two processes add at the same instant, the display is a little low.
        self._done = memoryview(mmap.mmap(-1, 8)).cast("q")
        self.begin(stage, total)

    def begin(self, stage: str, total: int = 0) -> None:
        """Begin a stage with ``total`` units of work, or with an unknown amount."""
        self._stage, self.total, self._done[0] = stage, total, 0

    def advance(self, amount: int = 1) -> None:
        """Count more units of work as done."""
        self._done[0] += amount

    def count(self, items: Iterable[T]) -> Iterator[T]:
        """Yield the items, and count each as one unit of work."""
        uncounted = 0
        for item in items:
            yield item
            uncounted += 1
            if uncounted == ITEMS_PER_UPDATE:
                self.advance(uncounted)
                uncounted = 0
        self.advance(uncounted)

    def describe(self) -> str:
        """Say how far the work has come. A total may be an estimate, so this never says 100 %."""
        done, total = self._done[0], self.total
        if total:
            return f"{self._stage}: {min(99, done * 100 // total)} %"
        return f"{self._stage}: {done:,} done" if done else self._stage
