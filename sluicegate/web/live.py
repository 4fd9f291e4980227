"""Tell open pages to refresh when something has changed, with server-sent events.

A page keeps a connection to `/events` open. When the desk, the outbox or the list of unavailable services changes, the
page receives a message such as:

    event: changed
    data: 42

The number is only a counter. The message says nothing about requests: the page fetches its new content itself.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator
from typing import Final

from starlette.responses import StreamingResponse

from sluicegate.web.site.app_state import AppState

POLL_SEC: Final = 0.2
KEEPALIVE_SEC: Final = 15.0
STREAM_SEC_MAX: Final = 600.0
"""After this long the browser reconnects, and its login is checked again."""
DESK_WAIT_SEC: Final = 0.2
"""How long the feed waits for a change at the desk before it checks the other sources, while a browser listens."""
UNWATCHED_SEC: Final = 1.0
"""The same wait while no browser listens."""
GAP_PER_STREAM_SEC: Final = 0.1
"""Each open stream adds this much to the time between events, because every event causes a reload."""


class ChangeFeed:
    """Polls the desk, the outbox and service availability in one thread, for all connected browsers."""

    def __init__(self, app_state: AppState) -> None:
        self._app_state = app_state
        self._stop = threading.Event()
        self.version = 0
        self._stream_count = 0
        self._thread = threading.Thread(target=self._run, name="changes", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        app_state = self._app_state
        previous: tuple[int, int, tuple[str, ...]] = (0, 0, ())
        while not self._stop.is_set():
            wait_sec = DESK_WAIT_SEC if self._stream_count else UNWATCHED_SEC
            desk_version = app_state.desk.await_change(previous[0], wait_sec)
            current = (
                desk_version,
                app_state.outbox.version,
                app_state.get_down_services() if self._stream_count else (),
            )
            if current != previous:
                previous = current
                self.version += 1

    def close(self) -> None:
        """End every stream."""
        self._stop.set()
        self._thread.join()

    async def _stream(self) -> AsyncIterator[str]:
        last_sent = self.version
        silent_sec = elapsed_sec = 0.0
        self._stream_count += 1
        try:
            # Begin with an event, because something may have changed between loading the page and connecting.
            yield f"retry: 2000\nevent: changed\ndata: {last_sent}\n\n"
            while not self._stop.is_set() and elapsed_sec < STREAM_SEC_MAX:
                await asyncio.sleep(POLL_SEC)
                silent_sec, elapsed_sec = silent_sec + POLL_SEC, elapsed_sec + POLL_SEC
                if self.version != last_sent and silent_sec >= self._stream_count * GAP_PER_STREAM_SEC:
                    last_sent, silent_sec = self.version, 0.0
                    yield f"event: changed\ndata: {last_sent}\n\n"
                elif silent_sec >= max(KEEPALIVE_SEC, self._stream_count * GAP_PER_STREAM_SEC):
                    silent_sec = 0.0
                    yield ": still here\n\n"
        finally:
            self._stream_count -= 1

    def open_stream(self) -> StreamingResponse:
        """Return the event stream for one browser tab."""
        return StreamingResponse(self._stream(), media_type="text/event-stream")
