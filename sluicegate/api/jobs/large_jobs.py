"""Limits how many calls of one agent have a large job in memory at the same time.

Every call reads its job from the index, decrypts it, and builds its own answer. Without a limit, 2,000 small requests
for one output of 900 kB would take gigabytes. So a call needs one of its agent's slots to work on a large job. It gives
the slot back while it waits for the job to change, and when its answer has left the process.
"""

from __future__ import annotations

import asyncio
from contextvars import ContextVar
from typing import Final

from starlette.types import ASGIApp, Message, Receive, Scope, Send

LARGE_BYTES: Final = 32_768
"""A job is large if one of its records has more bytes than this."""
LARGE_JOBS_MAX: Final = 16
"""The number of slots of each agent. Further calls wait for one."""


class Slot:
    """The place of one call among those that may work on a large job."""

    def __init__(self) -> None:
        self._taken_from: asyncio.Semaphore | None = None
        self._has_ended = False

    @property
    def is_needed(self) -> bool:
        """Whether the call has to take a slot before it works on a large job."""
        return self._taken_from is None and not self._has_ended

    async def take(self, slots: asyncio.Semaphore) -> None:
        """Wait for one of an agent's slots."""
        await slots.acquire()
        if self.is_needed:
            self._taken_from = slots
        else:  # another task of the same call was faster, or the call is over
            slots.release()

    def give_back(self) -> None:
        """Free the slot, if the call has one."""
        if self._taken_from is not None:
            self._taken_from.release()
            self._taken_from = None

    def end(self) -> None:
        """Free the slot for good. A task that outlives its call must not take one, because nobody would free it."""
        self._has_ended = True
        self.give_back()


current_slot: Final[ContextVar[Slot]] = ContextVar("current_slot")


class SlotMiddleware:
    """Gives each request a `Slot`, which lasts until the operating system has taken the answer."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""

        async def send_and_drain(message: Message) -> None:
            # The server buffers a whole body for a slow reader, and waits for that buffer only before its next write.
            if len(message.get("body", b"")) > LARGE_BYTES and not message.get("more_body"):
                await send({**message, "more_body": True})
                message = {"type": "http.response.body"}
            await send(message)

        slot = Slot()
        token = current_slot.set(slot)
        try:
            await self._app(scope, receive, send_and_drain)
        finally:
            slot.end()
            current_slot.reset(token)
