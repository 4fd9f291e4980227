"""Server-sent events: a page hears that something changed, and reloads what it shows."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from typing import Final

from starlette.responses import StreamingResponse

from sluicegate.web.site.world import World

LOOK_SEC: Final = 0.2
SIGN_OF_LIFE_SEC: Final = 15.0
STREAM_SEC_MAX: Final = 600.0
"""After this long the browser reconnects, and its login is checked again."""
AWAIT_SEC: Final = 0.2
GAP_SEC: Final = 0.1
"""The time between telling one page and the next: each of them reloads, which costs."""


class Changes:
    """One thread watches the desk, the outbox and what is away, however many pages are open."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._ending = threading.Event()
        self.version = 0
        self._open = 0
        self._thread = threading.Thread(target=self._run, name="changes", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        world = self._world
        known: tuple[int, int, tuple[str, ...]] = (0, 0, ())
        while not self._ending.is_set():
            desk = world.desk.await_change(known[0], AWAIT_SEC)
            found = desk, world.outbox.version, world.away() if self._open else ()
            if found != known:
                known, self.version = found, self.version + 1

    def close(self) -> None:
        """End every stream."""
        self._ending.set()
        self._thread.join()

    async def _stream(self) -> AsyncIterator[str]:
        told, silent_sec, lasted_sec = self.version, 0.0, 0.0
        self._open += 1
        try:
            yield f"retry: 2000\nevent: changed\ndata: {told}\n\n"  # something may have happened before this began
            while not self._ending.is_set() and lasted_sec < STREAM_SEC_MAX:
                await asyncio.sleep(LOOK_SEC)
                silent_sec, lasted_sec = silent_sec + LOOK_SEC, lasted_sec + LOOK_SEC
                if self.version != told and silent_sec >= self._open * GAP_SEC:
                    told, silent_sec = self.version, 0.0
                    yield f"event: changed\ndata: {told}\n\n"
                elif silent_sec >= max(SIGN_OF_LIFE_SEC, self._open * GAP_SEC):
                    silent_sec = 0.0
                    yield ": still here\n\n"
        finally:
            self._open -= 1

    def response(self) -> StreamingResponse:
        """A stream for one page."""
        return StreamingResponse(self._stream(), media_type="text/event-stream")
