"""Find out whether the gate and the desk are running, so that pages can warn when nothing is being processed.

A service counts as running if its Kafka consumer group has a member. Pages never wait for this check. For example,
`find_missing_services` returns `("desk",)` while nobody would receive a reviewer's verdict.
"""

from __future__ import annotations

import math
import threading
import time
from typing import TYPE_CHECKING, Final

from sluicegate.clients.operator import list_group_members
from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.keys.logins import WEB
from sluicegate.streams.process.threads import start_thread

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

REFRESH_SEC: Final = 10.0
CACHE_TTL_SEC: Final = 60.0


def find_missing_services(settings: Settings) -> tuple[str, ...]:
    """Return which of `gate` and `desk` have no process; `kafka` if Kafka cannot be asked."""
    try:
        return tuple(name for name in ("gate", "desk") if not list_group_members(settings, WEB, application=name))
    except SluicegateError:
        return ("kafka",)


class PresenceMonitor:
    """Caches the result of `find_missing_services`. It is refreshed in the background, and only on demand."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._refresh_lock = threading.Lock()
        self._missing: tuple[str, ...] = ()
        self._refreshed_at = -math.inf

    def __call__(self) -> tuple[str, ...]:
        """Return the services last known to be down, without blocking; empty if that is out of date."""
        age_sec = time.monotonic() - self._refreshed_at
        if age_sec >= REFRESH_SEC and self._refresh_lock.acquire(blocking=False):
            start_thread("presence", self._refresh)
        return self._missing if age_sec < CACHE_TTL_SEC else ()

    def _refresh(self) -> None:
        try:
            self._missing = find_missing_services(self._settings)
        finally:
            self._refreshed_at = time.monotonic()
            self._refresh_lock.release()
