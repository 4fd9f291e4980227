"""Keeps the titles of a desk decrypted, in memory only. A thread does it, so that no list waits for the key service."""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from typing import Final
from weakref import WeakSet

from sluicegate.clients.desk.entry import KeptTitle
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.titles import UNCONFIRMED_SEC_MAX, TitleReader

EVERY_SEC: Final = 1.0
"""How often the key service is asked whether something was erased."""
WAIT_SEC_MAX: Final = 3.0
_LOGGER: Final = logging.getLogger("sluicegate.clients")


class DeskTitles:
    """Fills and empties each `KeptTitle` for as long as its request is kept. Thread-safe.

    ``changed`` is called after titles have come or gone.
    """

    def __init__(
        self, reader: TitleReader, changed: Callable[[], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._reader, self._changed, self._clock = reader, changed, clock
        self._state = threading.Condition()
        self._all: WeakSet[KeptTitle] = WeakSet()
        self._new: WeakSet[KeptTitle] = WeakSet()
        self._generation: str | None = None
        self._confirmed_at = clock()
        self._away = self._closed = False

    def add(self, kept: KeptTitle) -> None:
        """Decrypt this one soon."""
        with self._state:
            self._all.add(kept)
            self._new.add(kept)
            self._state.notify_all()

    def wait(self) -> None:
        """Wait until all are decrypted: at most `WAIT_SEC_MAX`, and not at all while the key service is away."""
        with self._state:
            self._state.wait_for(lambda: not self._new or self._away or self._closed, WAIT_SEC_MAX)

    def close(self) -> None:
        """Let `run` end."""
        with self._state:
            self._closed = True
            self._state.notify_all()

    def run(self) -> None:
        """Call `update` when there is something new, and every `EVERY_SEC`, until closed."""
        while not self._closed:
            self.update()
            with self._state:
                self._state.wait_for(lambda: self._closed or (self._new and not self._away), EVERY_SEC)

    def update(self) -> None:
        """Decrypt the new titles; after an erasure, all of them again. For one thread at a time."""
        if not self._all:
            return
        try:
            generation = self._reader.generation()  # first, so that an erasure in between is noticed next time
            with self._state:
                wanted = list(self._new if generation == self._generation else self._all)
            titles = self._reader.open([each.sealed for each in wanted])
        except Unavailable as error:
            self._missed(error)
            return
        for kept, title in zip(wanted, titles, strict=True):
            kept.title = title
        if wanted:
            self._changed()
        with self._state:
            self._new.difference_update(wanted)
            self._generation, self._confirmed_at, self._away = generation, self._clock(), False
            self._state.notify_all()

    def _missed(self, error: Unavailable) -> None:
        with self._state:
            if not self._away:
                _LOGGER.warning("%s", error)
            self._away = True
            self._state.notify_all()
            if self._generation is None or self._clock() - self._confirmed_at <= UNCONFIRMED_SEC_MAX:
                return
            self._generation = None
            for kept in self._all:
                kept.title = None
        self._changed()
