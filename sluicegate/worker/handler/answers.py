"""Run a lookup or a scanner in a handler's process, and convert what databases return to JSON."""

from __future__ import annotations

import inspect
import json
from datetime import date
from decimal import Decimal
from typing import Any

from sluicegate.worker.handler.call import Call, Handler


class AnswerFunction:
    """A user's lookup or scanner as a handler. It accepts `Decimal` and dates, which a handler may not return."""

    def __init__(self, function: Handler) -> None:
        self.function = function
        self.__qualname__ = getattr(function, "__qualname__", type(function).__qualname__)

    def __call__(self, call: Call) -> Any:
        """Return the function's result as plain JSON values. Raises what it raises, and TypeError for other types."""
        value = self.function(call)
        if inspect.iscoroutine(value):
            import asyncio  # lazy, as imports slow each fork

            value = asyncio.run(value)
        return json.loads(json.dumps(value, default=_convert))


def _convert(value: Any) -> Any:
    if isinstance(value, Decimal):
        return float(value)
    if isinstance(value, date):
        return value.isoformat()
    raise TypeError(f"a `{type(value).__name__}` is not JSON; return dictionaries, lists, strings, numbers or booleans")
