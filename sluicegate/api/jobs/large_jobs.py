"""Limits the memory and the CPU time that the calls of one agent use for large jobs.

Every call reads its job from the index, decrypts it, and builds its own answer. Without a limit, 2,000 small requests
for one output of 900 kB would take gigabytes. So a call needs one of its agent's slots to work on a large job. It gives
the slot back while it waits for the job to change, and when its answer has left the process.

Building such an answer can also block the event loop for half a second, and a call of another agent needs that loop
dozens of times. So only one of the calls that have a slot works at a time: it has the agent's turn until its answer is
built. The next turn begins after a pause that is as long as the CPU time of the last one.
"""

from __future__ import annotations

import asyncio
import time
from contextlib import ExitStack
from contextvars import ContextVar
from typing import Final

from starlette.types import ASGIApp, Message, Receive, Scope, Send

LARGE_BYTES: Final = 8_192
"""A job is large if one of its records has more bytes than this."""
LARGE_JOBS_MAX: Final = 16
"""The number of slots of each agent. Further calls wait for one."""
PAUSE_SEC_MAX: Final = 2.0
"""The longest pause between two turns of an agent."""


class AgentSlots:
    """The slots and the turn of one agent."""

    def __init__(self) -> None:
        self.free, self.turn = asyncio.Semaphore(LARGE_JOBS_MAX), asyncio.Lock()


class Slot:
    """One call's hold on a slot and on the turn of its agent. Every request has a `Slot`, which starts out empty."""

    def __init__(self) -> None:
        self._taken_from: AgentSlots | None = None
        self._turn_began_cpu_sec: float | None = None
        self._has_ended = False

    @property
    def is_needed(self) -> bool:
        """Whether the call has to take a slot before it works on a large job."""
        return self._taken_from is None and not self._has_ended

    async def take(self, slots: AgentSlots) -> None:
        """Wait for one of an agent's slots, and then for its turn. Does nothing if the call needs none."""
        if not self.is_needed:
            return
        with ExitStack() as undo:
            await slots.free.acquire()
            undo.callback(slots.free.release)
            await slots.turn.acquire()
            undo.callback(slots.turn.release)
            if self.is_needed:  # unless another task of the same call was faster, or the call is over
                self._taken_from, self._turn_began_cpu_sec = slots, time.process_time()
                undo.pop_all()

    def end_turn(self) -> None:
        """Let the agent's next call work after a pause. This call keeps its slot."""
        if self._taken_from is not None and self._turn_began_cpu_sec is not None:
            # The time of the whole process, because a part of the work is done in threads.
            pause_sec = min(time.process_time() - self._turn_began_cpu_sec, PAUSE_SEC_MAX)
            asyncio.get_running_loop().call_later(pause_sec, self._taken_from.turn.release)
            self._turn_began_cpu_sec = None

    def give_back(self) -> None:
        """Free the slot and the turn, if the call has them."""
        self.end_turn()
        if self._taken_from is not None:
            self._taken_from.free.release()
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
            if len(message.get("body", b"")) > LARGE_BYTES:
                slot.end_turn()  # a slow reader must not hold up the agent's other calls
                # The server buffers a whole body, and waits for that buffer only before its next write.
                if not message.get("more_body"):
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
