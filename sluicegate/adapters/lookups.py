"""The functions with which an application looks up facts for the gate, and how the clients call them.

    @client.lookup("job.shop.refund")
    def refund_facts(call):
        return {"order_age_days": db.get_order(call.payload["order_id"]).age_days}

The gate asks only for an action with `lookup_by: application`. The agent API checks the answer against the policy.
"""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.plain_json import to_plain_json


@dataclass(frozen=True)
class LookupCall:
    """The job whose facts a lookup of the application is asked for.

    Attributes:
        job_id: The id of the job.
        topic: The kind of action, such as `job.shop.refund`.
        payload: The arguments as JSON. The model has chosen them, and a reviewer may have edited them.
        on_behalf_of: The user for whom the agent acts.
        is_user_authenticated: Whether `on_behalf_of` can be trusted. If not, the agent has only claimed that user.
        timeout_sec: For how many more seconds the gate waits for the answer.

    Example:
        ```python
        @client.lookup("job.shop.refund")
        def refund_facts(call: LookupCall):
            return {"is_own_order": call.is_user_authenticated and call.payload["customer"] == call.on_behalf_of}
        ```
    """

    job_id: str
    topic: str
    payload: Any = field(repr=False)
    on_behalf_of: str | None
    is_user_authenticated: bool
    timeout_sec: float


LookupFunction = Callable[[LookupCall], Any]
"""A function, plain or `async`, that returns a dictionary of facts."""


class Lookups:
    """The lookups of one client, by their pattern of topics. The first pattern that matches answers."""

    def __init__(self) -> None:
        self._functions: dict[str, LookupFunction] = {}

    def add(self, topics: str, function: LookupFunction) -> None:
        """Register a function. It replaces an earlier one with the same pattern."""
        self._functions = self._functions | {topics: function}  # a copy, because other threads may be searching

    def can_answer(self, topic: str) -> bool:
        """Return whether a function is registered for a topic."""
        return any(fnmatchcase(topic, pattern) for pattern in self._functions)

    def _require(self, topic: str) -> LookupFunction:
        for pattern, function in self._functions.items():
            if fnmatchcase(topic, pattern):
                return function
        raise BadInput(f"the process that has resumed the job has no lookup for `{topic}`; register it there too")

    def answer(self, call: LookupCall) -> Any:
        """Return the facts as JSON values. Raises what the function raises, and TypeError if they are not JSON."""
        value = self._require(call.topic)(call)
        if inspect.isawaitable(value):
            with ThreadPoolExecutor(1) as thread:  # this thread may already run an event loop
                value = thread.submit(copy_context().run, asyncio.run, _await_in_time(value, call)).result()
        return to_plain_json(value)

    async def answer_async(self, call: LookupCall) -> Any:
        """As `answer`. A plain function runs in a thread, so that a slow database does not block the event loop."""
        value = await _await_in_time(asyncio.to_thread(self._require(call.topic), call), call)
        return to_plain_json(await _await_in_time(value, call) if inspect.isawaitable(value) else value)


async def _await_in_time(work: Any, call: LookupCall) -> Any:
    return await asyncio.wait_for(work, call.timeout_sec)
