r"""Describe a tool's containers and exceptions for output review, and rebuild an exception after a redaction.

An exception can leak a secret in its message, but also in its causes and notes, which a traceback prints. Review
therefore sees all of these texts:

    >>> error = ValueError("login failed")
    >>> error.__cause__ = OSError("wrong password hunter2")
    >>> describe_error(error).description
    {'type': 'ValueError', 'message': 'login failed', 'causes': ['OSError: wrong password hunter2\n']}
"""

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
    """Describe an error by its type, its message, and the other texts that its traceback would show.

    If review changes any of these, the caller gets a new error that has only the class and the reviewed message.
    """
    description: dict[str, Any] = {"type": type(error).__name__, "message": str(error)}
    pending = [traceback.TracebackException.from_exception(error, limit=0, compact=True)]
    texts: list[str] = []
    for link in pending:  # the list grows during the loop, so this visits all causes and the members of groups
        texts += link.format_exception_only()
        pending += filter(None, (link.__cause__, link.__context__, *(link.exceptions or ())))
    if texts[1:]:
        description["causes"] = texts[1:]

    def rebuild(reviewed: Any) -> BaseException:
        message = to_text(reviewed.get("message", reviewed))
        for error_class in type(error).__mro__:
            with suppress(Exception):  # this class may need more than a message; then try its base class
                if isinstance(rebuilt := error_class(message), BaseException):
                    return rebuilt
        return RuntimeError(message)

    return Described(error, description, rebuild)
