"""Describe a tool's objects and errors for review, and rebuild them after a redaction."""

from __future__ import annotations

import traceback
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from sluicegate.adapters.values import Described, to_text


def describe_items(container: Any, describe: Callable[[Any], Any]) -> Described:
    """Describe a dict, list or tuple by applying ``describe`` to its items."""
    if isinstance(container, dict):
        return Described(container, {key: describe(item) for key, item in container.items()})
    return Described(container, [describe(item) for item in container])


def describe_error(error: BaseException) -> Described:
    """Describe an error with the other texts of its traceback. A redacted one keeps only its class and message."""
    description: dict[str, Any] = {"type": type(error).__name__, "message": str(error)}
    pending, texts = [traceback.TracebackException.from_exception(error, limit=0, compact=True)], list[str]()
    for link in pending:
        texts += link.format_exception_only()
        pending += filter(None, (link.__cause__, link.__context__, *(link.exceptions or ())))
    if texts[1:]:
        description["causes"] = texts[1:]

    def rebuild(reviewed: Any) -> BaseException:
        message = to_text(reviewed.get("message", reviewed))
        for error_class in type(error).__mro__:
            with suppress(Exception):  # it needs more than a message
                if isinstance(rebuilt := error_class(message), BaseException):
                    return rebuilt
        return RuntimeError(message)

    return Described(error, description, rebuild)
