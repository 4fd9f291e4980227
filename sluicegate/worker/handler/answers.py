"""Run a lookup or a scanner in a handler's process, and convert what databases return to JSON."""

from __future__ import annotations

import inspect
from typing import Any

from sluicegate.schemas.plain_json import to_plain_json
from sluicegate.worker.handler.call import Call, Handler


class AnswerFunction:
    """A user's lookup or scanner as a handler. It accepts `Decimal` and dates, which a handler may not return."""

    def __init__(self, function: Handler) -> None:
        self.function = function
        self.__qualname__ = getattr(function, "__qualname__", type(function).__qualname__)

    def __call__(self, call: Call) -> Any:
        """Return the function's result as plain JSON values. Raises what the function raises."""
        value = self.function(call)
        if inspect.iscoroutine(value):
            import asyncio  # lazy, as imports slow each fork

            value = asyncio.run(value)
        return to_plain_json(value)
