"""Context variables that follow a tool into the threads that it starts, so that a sub-agent there is gated too.

The adapters keep the current gated call in a context variable. Python gives a new thread an empty context, so a tool
that calls `pool.submit(sub_agent.run_sync, ...)` would run the sub-agent without the gate. To prevent that, the first
call of `make_inherited_variable` wraps `Thread.start` and `ThreadPoolExecutor.submit`, as tracing libraries do. Outside
a gated tool they behave as before.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import Context, ContextVar, copy_context
from functools import wraps
from typing import Any, Final

from sluicegate.adapters.background import ENCLOSING

_VARIABLES: Final[list[ContextVar[Any]]] = []


def make_inherited_variable(name: str) -> ContextVar[Any]:
    """Create a context variable, None by default, that threads and the tasks of a thread pool inherit."""
    if not _VARIABLES:
        _wrap_threads()
        _VARIABLES.append(ENCLOSING)
    _VARIABLES.append(ContextVar(name, default=None))
    return _VARIABLES[-1]


def _bind(function: Callable[..., Any]) -> Callable[..., Any] | None:
    """Bind the function to the current values of the inherited variables; return None if none is set."""
    values = {variable: value for variable in _VARIABLES if (value := variable.get()) is not None}

    def run_with_values(*args: Any, **kwargs: Any) -> Any:
        context = copy_context()
        for variable, value in values.items():
            context.run(variable.set, value)
        return context.run(function, *args, **kwargs)

    return run_with_values if values else None


def _wrap_threads() -> None:
    start = threading.Thread.start
    submit: Any = ThreadPoolExecutor.submit

    @wraps(start)
    def start_thread(thread: Any) -> None:
        if (run := _bind(thread.run)) is not None:
            thread.run = run
        start(thread)

    @wraps(submit)
    def submit_task(pool: Any, function: Any, /, *args: Any, **kwargs: Any) -> Any:
        if (bound := _bind(function)) is None:
            return submit(pool, function, *args, **kwargs)
        # Use an empty context: a pool thread that starts now will also run other callers' tasks.
        return Context().run(submit, pool, bound, *args, **kwargs)

    for owner, name, wrapper in (threading.Thread, "start", start_thread), (ThreadPoolExecutor, "submit", submit_task):
        setattr(owner, name, wrapper)
