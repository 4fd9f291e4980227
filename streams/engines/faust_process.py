"""Run a Faust application from start to stop.

`serve` starts the application, waits until it is ready, and shuts it down cleanly when it is asked to stop. If the
application fails, stops by itself or never becomes ready, `serve` raises an error that says why.
"""

from __future__ import annotations

import asyncio
import logging
import os
import threading
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Protocol, TypeVar

import faust

from sluicegate.schemas.errors import SluicegateError, Unavailable

log = logging.getLogger(__name__)

READY_SEC_MAX: Final = 60.0
STOP_SEC_MAX: Final = 10.0


class Service(Protocol):
    """A service on a Faust application: `run` works until it is cancelled, `finish` cancels it at a safe point."""

    name: str
    app: faust.App
    ready: asyncio.Event

    async def run(self) -> None: ...

    async def finish(self, turns: asyncio.Task[None]) -> None: ...


S = TypeVar("S", bound=Service)


async def run_service(service: Service, stop: asyncio.Event) -> None:
    """Run until ``stop`` is set. Raises Unavailable if the service does not get ready or loses Kafka."""
    await service.app.start()
    work_task = asyncio.create_task(service.run(), name=f"{service.name}.turns")
    stopping = asyncio.create_task(stop.wait(), name=f"{service.name}.stop")
    ended = asyncio.create_task(service.app.wait_until_stopped(), name=f"{service.name}.app")
    ready = asyncio.create_task(service.ready.wait(), name=f"{service.name}.ready")
    tasks = (work_task, stopping, ended)
    try:
        await asyncio.wait((*tasks, ready), timeout=READY_SEC_MAX, return_when=asyncio.FIRST_COMPLETED)
        if not (ready.done() or any(task.done() for task in tasks)):
            raise Unavailable(
                f"`{service.name}` got no partition within {READY_SEC_MAX:g} s; check "
                "that its topics exist and that its "
                "login may read them"
            )
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        _raise_on_failure(service, work_task, stop)
        await service.finish(work_task)
    finally:
        service.ready.clear()
        for task in (*tasks, ready):
            task.cancel()
        await asyncio.gather(*tasks, ready, return_exceptions=True)
        await _stop_app(service.app)


def _raise_on_failure(service: Service, work_task: asyncio.Task[None], stop: asyncio.Event) -> None:
    failure = work_task.exception() if work_task.done() and not work_task.cancelled() else service.app.crash_reason
    if isinstance(failure, SluicegateError):
        raise failure
    if failure is not None:
        description = f"{type(failure).__name__}: {failure}"
        raise Unavailable(f"`{service.name}` failed ({description}); it restarts from its saved state") from failure
    if not stop.is_set():
        raise Unavailable(f"`{service.name}` stopped unexpectedly; it restarts from its saved state")


async def _stop_app(app: faust.App) -> None:
    stopping = asyncio.create_task(app.stop(), name="app.stopping")
    await asyncio.wait({stopping}, timeout=STOP_SEC_MAX)  # parts of Faust ignore a cancellation, so none is sent
    if not stopping.done():
        # A process that hangs is worse than one that is killed, because the supervisor does not restart it.
        kill_timer = threading.Timer(STOP_SEC_MAX, os._exit, (1,))
        kill_timer.daemon = True
        kill_timer.start()
        log.warning("the application did not stop within %g s; its state is saved", STOP_SEC_MAX)


ListenForStop = Callable[[Callable[[], None]], object]
"""Registers a function that is called, in any thread, when the service should stop."""


async def serve(
    factory: Callable[[], S], listen_for_stop: ListenForStop, on_start: Callable[[S], object] | None = None
) -> None:
    """Run a service until it is asked to stop. ``on_start`` gets the service, to report its health."""
    stop, loop = asyncio.Event(), asyncio.get_running_loop()

    def ask_to_stop() -> None:
        with suppress(RuntimeError):  # the loop has ended already
            loop.call_soon_threadsafe(stop.set)

    listen_for_stop(ask_to_stop)
    service = factory()
    if on_start is not None:
        on_start(service)
    await run_service(service, stop)
