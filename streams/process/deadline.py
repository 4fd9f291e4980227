"""The limit of a wait, on a clock that a change of the system's time does not move.

    >>> Deadline(60).has_passed
    False
    >>> late = Deadline(0)
    >>> late.has_passed, late.remaining_sec
    (True, 0.0)

The deadlines of jobs and approval requests are different: they are times in the log.
"""

from __future__ import annotations

import time


class Deadline:
    """The moment that is ``timeout_sec`` seconds after this object was created."""

    def __init__(self, timeout_sec: float) -> None:
        self._at = time.monotonic() + timeout_sec

    @property
    def has_passed(self) -> bool:
        """Whether the time is up."""
        return time.monotonic() >= self._at

    @property
    def remaining_sec(self) -> float:
        """The seconds that are left. This is never negative, so it can be the timeout of another call."""
        return max(0.0, self._at - time.monotonic())
