"""Read what an agent has sent, without delaying the calls of other agents.

The agent API summarizes the binary parts of payloads and outputs, and reviews a text that is too large for the log.
That can take many seconds, and a thread would slow down the whole process meanwhile. So a thread tries it within a
budget, and a reader process takes over if the budget runs out.
"""

from __future__ import annotations

import asyncio
import hashlib
import pickle
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Final, TypeVar

from sluicegate.api.catalogue import Catalogue
from sluicegate.policies.output.loggable import LoggableValue, make_loggable
from sluicegate.policies.output.review import UNREAD_REVIEW, Review
from sluicegate.policies.parsing.work import Budget, OverBudget
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.tasks import PolicyTask
from sluicegate.schemas.errors import Unavailable, Unread
from sluicegate.streams.process.readers import Answer, Readers

T = TypeVar("T")
RESULT_TTL_SEC: Final = 15.0
"""How long a reader's result is kept, for a caller that retries after a timeout."""
WAITING_MAX: Final = 8
"""How many readings of one agent may wait for a reader."""


class AgentReading:
    """The readings of one agent. ``run_in_thread`` is that of its `AgentJobs`. Use it in one event loop."""

    def __init__(self, readers: Readers, agent_id: str, run_in_thread: Callable[..., Awaitable[Any]]) -> None:
        self._readers, self._agent_id, self._run_in_thread = readers, agent_id, run_in_thread
        self._readings: dict[bytes, asyncio.Future[Answer[Any]]] = {}

    async def read(self, catalogue: Catalogue, function: Callable[..., T], *args: Any) -> T:
        """Return ``function(policy, *args)``; see `PolicyTask`. Raises Unread, or Unavailable if too many wait."""
        task = PolicyTask(function, args, catalogue.documents)

        def try_within_budget() -> Answer[T] | bytes:
            with suppress(OverBudget), Budget():
                return Answer(function(catalogue.policy, *args))
            return hashlib.sha256(pickle.dumps(task)).digest()

        tried: Answer[T] | bytes = await self._run_in_thread(try_within_budget)
        return (await self._ask_reader(tried, task) if isinstance(tried, bytes) else tried).value

    async def review(self, catalogue: Catalogue, content: bytes, topic: str, tenant: str) -> Review:
        """Review an output. One that cannot be read is quarantined. Raises Unavailable."""
        try:
            return await self.read(catalogue, CompiledPolicy.review_output, content, topic, tenant)
        except Unread:
            return UNREAD_REVIEW

    async def make_loggable(
        self, catalogue: Catalogue, shorten: Callable[..., LoggableValue], value: Any, *args: Any
    ) -> LoggableValue:
        """Convert a value for the log. A binary part that cannot be read stays, and is then treated like any text.

        Raises BadPayload and Unavailable.
        """
        try:
            return await self.read(catalogue, shorten, value, *args)
        except Unread:
            whole: LoggableValue = await self._run_in_thread(make_loggable, value)
            return whole

    async def _ask_reader(self, key: bytes, task: PolicyTask[T]) -> Answer[T]:
        readings, loop = self._readings, asyncio.get_running_loop()
        if key not in readings:
            if sum(not future.done() for future in readings.values()) >= WAITING_MAX:
                raise Unavailable(f"{WAITING_MAX} large outputs of one agent wait for their review")
            readings[key] = asyncio.wrap_future(self._readers.submit(self._agent_id, task))
            readings[key].add_done_callback(lambda _: loop.call_later(RESULT_TTL_SEC, readings.pop, key))
        # The reading continues if this call is cancelled, so that a retry can pick up its result.
        return await asyncio.shield(readings[key])
