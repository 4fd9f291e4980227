"""Whether gate and desk run, as Kafka sees it, so that the page can say when they do not."""

from __future__ import annotations

import math
import threading
import time
from typing import TYPE_CHECKING, Final

from sluicegate.clients.operator import gate_members
from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.keys.logins import WEB

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

AGAIN_SEC: Final = 10.0
VALID_SEC: Final = 60.0


def missing(settings: Settings) -> tuple[str, ...]:
    """Which of `gate` and `desk` have no process; `kafka` if it does not say."""
    try:
        return tuple(name for name in ("gate", "desk") if not gate_members(settings, WEB, application=name))
    except SluicegateError:
        return ("kafka",)


class Presence:
    """Gives the last answer of `missing` at once. Kafka is asked in the background, and only while people look."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._asking = threading.Lock()
        self._missing: tuple[str, ...] = ()
        self._known_at = -math.inf

    def __call__(self) -> tuple[str, ...]:
        """What is away, as far as is known."""
        age_sec = time.monotonic() - self._known_at
        if age_sec >= AGAIN_SEC and self._asking.acquire(blocking=False):
            threading.Thread(target=self._ask, name="presence", daemon=True).start()
        return self._missing if age_sec < VALID_SEC else ()

    def _ask(self) -> None:
        try:
            self._missing = missing(self._settings)
        finally:
            self._known_at = time.monotonic()
            self._asking.release()
