"""Decrypt the titles of a desk's requests in a background thread, so that no list has to wait for the key service.

The decrypted titles exist only in memory, and they must disappear when a job is erased. So the thread keeps asking the
key service for its *generation*, a value that changes after an erasure, and then decrypts all titles again. If the key
service is unavailable for longer than `UNCONFIRMED_SEC_MAX`, an erasure could go unnoticed, so all titles are cleared.
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Callable
from typing import Final
from weakref import WeakSet

from sluicegate.clients.desk.entry import CachedTitle
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.titles import UNCONFIRMED_SEC_MAX, TitleReader

REFRESH_SEC: Final = 1.0
"""How often the key service is asked whether something was erased."""
WAIT_SEC_MAX: Final = 3.0
_LOGGER: Final = logging.getLogger("sluicegate.clients")


class DeskTitles:
    """Decrypts each `CachedTitle`, and clears it after an erasure, for as long as its request exists. Thread-safe.

    ``changed`` is called after titles were decrypted or cleared.
    """

    def __init__(
        self, reader: TitleReader, changed: Callable[[], None], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._reader, self._on_change, self._clock = reader, changed, clock
        self._condition = threading.Condition()
        self._all: WeakSet[CachedTitle] = WeakSet()
        self._new: WeakSet[CachedTitle] = WeakSet()
        self._generation: str | None = None
        self._confirmed_at = clock()
        self._unavailable = self._closed = False

    def add(self, cached_title: CachedTitle) -> None:
        """Queue a title for decryption."""
        with self._condition:
            self._all.add(cached_title)
            self._new.add(cached_title)
            self._condition.notify_all()

    def wait(self) -> None:
        """Wait until all titles are decrypted, at most `WAIT_SEC_MAX`. Do not wait while the key service is down."""
        with self._condition:
            self._condition.wait_for(lambda: not self._new or self._unavailable or self._closed, WAIT_SEC_MAX)

    def close(self) -> None:
        """Stop `run`."""
        with self._condition:
            self._closed = True
            self._condition.notify_all()

    def run(self) -> None:
        """Call `update` when there is something new, and every `REFRESH_SEC`, until closed."""
        while not self._closed:
            self.update()
            with self._condition:
                self._condition.wait_for(lambda: self._closed or (self._new and not self._unavailable), REFRESH_SEC)

    def update(self) -> None:
        """Decrypt the new titles; after an erasure, all of them again. For one thread at a time."""
        if not self._all:
            return
        try:
            generation = self._reader.generation()  # read first, so that the next call notices an erasure meanwhile
            with self._condition:
                to_decrypt = list(self._new if generation == self._generation else self._all)
            grounds = [cached.request_id for cached in to_decrypt]
            titles = self._reader.open([cached.sealed for cached in to_decrypt], grounds)
        except Unavailable as error:
            self._handle_unavailable(error)
            return
        for cached_title, title in zip(to_decrypt, titles, strict=True):
            cached_title.title = title
        if to_decrypt:
            self._on_change()
        with self._condition:
            self._new.difference_update(to_decrypt)
            self._generation = generation
            self._confirmed_at = self._clock()
            self._unavailable = False
            self._condition.notify_all()

    def _handle_unavailable(self, error: Unavailable) -> None:
        with self._condition:
            if not self._unavailable:
                _LOGGER.warning("%s", error)
            self._unavailable = True
            self._condition.notify_all()
            if self._generation is None or self._clock() - self._confirmed_at <= UNCONFIRMED_SEC_MAX:
                return
            self._generation = None
            for cached_title in self._all:
                cached_title.title = None
        self._on_change()
