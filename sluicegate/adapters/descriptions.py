"""What review sees of the objects and errors of a tool, and how they are made again after a redaction."""

from __future__ import annotations

import traceback
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from sluicegate.adapters.values import Described, to_text


def describe_items(container: Any, describe: Callable[[Any], Any]) -> Described:
    """A dict, list or tuple whose items are seen through ``describe``."""
    if isinstance(container, dict):
        return Described(container, {key: describe(item) for key, item in container.items()})
    return Described(container, [describe(item) for item in container])


def describe_error(error: BaseException) -> Described:
    """An error with the other texts that its traceback shows. A redacted one keeps only its class and message."""
    description: dict[str, Any] = {"type": type(error).__name__, "message": str(error)}
    pending, texts = [traceback.TracebackException.from_exception(error, limit=0, compact=True)], list[str]()
    for each in pending:
        texts += each.format_exception_only()
        pending += filter(None, (each.__cause__, each.__context__, *(each.exceptions or ())))
    if texts[1:]:
        description["causes"] = texts[1:]

    def rebuild(reviewed: Any) -> BaseException:
        message = to_text(reviewed.get("message", reviewed))
        for kind in type(error).__mro__:
            with suppress(Exception):  # it needs more than a message
                if isinstance(rebuilt := kind(message), BaseException):
                    return rebuilt
        return RuntimeError(message)

    return Described(error, description, rebuild)
