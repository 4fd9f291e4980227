"""The light client: `Door`, and `AsyncDoor` for asyncio. It needs a URL and a token, and no Kafka."""

from __future__ import annotations

import asyncio
import os
import secrets
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncGenerator, Awaitable, Callable, Collection, Coroutine, Iterator
from contextlib import aclosing, closing, contextmanager
from contextvars import ContextVar
from dataclasses import fields
from typing import Any, Final, Generic, NoReturn, Self, TypeVar

import anyio
import httpcore2

from sluicegate.adapters.connection import Busy, Exchange, make_connection
from sluicegate.adapters.life import RELAYED_TRACEPARENT, Life, Patience, Request, about, live, permit, watch
from sluicegate.adapters.status import Failed, Refused, Status, Unreported, message_of
from sluicegate.adapters.transport import ERRORS
from sluicegate.schemas.traceparent import TRACEPARENT, current_traceparent

__all__ = ["AsyncDoor", "Door", "Failed", "Refused", "Status", "Unreported", "constraints", "message_of", "new_id"]

WAIT_SEC: Final = 30.0
_TOOLS: Final = Request("GET", "/v1/tools", {})
_FIELDS: Final = {each.name for each in fields(Status)} - {"error", "permitted_here", "submission"}
_CONSTRAINTS: Final[ContextVar[dict[str, Any]]] = ContextVar("constraints")

Answer = TypeVar("Answer")
Output = TypeVar("Output")


def new_id() -> str:
    """A random job id or claim."""
    return secrets.token_hex(16)


def constraints() -> dict[str, Any]:
    """In a gated function or tool: the constraints of its permission, by name. Raises LookupError elsewhere."""
    return _CONSTRAINTS.get()


@contextmanager
def _under(permission: Status) -> Iterator[None]:
    token = _CONSTRAINTS.set(permission.constraints or {})
    try:
        yield
    finally:
        _CONSTRAINTS.reset(token)


def _never(_: Any) -> NoReturn:
    raise AssertionError("this life runs nothing")


def _status(body: dict[str, Any]) -> Status:
    return Status(**{name: body[name] for name in _FIELDS & body.keys()})  # a newer door may say more


def _send_with(pool: httpcore2.ConnectionPool, exchange: Exchange) -> dict[str, Any]:
    while True:
        try:
            with closing(pool.handle_request(exchange.request)) as response:
                response.read()
            return exchange.body(response)
        except (*ERRORS, Busy) as error:
            time.sleep(exchange.pause_after(error))


class _Operations(ABC, Generic[Answer, Output]):
    def __init__(
        self, url: str | None = None, token: str | None = None, *, ca_file: str | None = None, retry_sec: float = 10
    ) -> None:
        self._connection, self._retry_sec = make_connection(url, token, ca_file), retry_sec
        self.url = self._connection.url
        self._clients: dict[object, Any] = {}

    @abstractmethod
    def _ask(self, request: Request) -> Answer: ...

    @abstractmethod
    def _live(self, life: Life, run: Callable[[Any], Output]) -> Answer: ...

    def _exchange(self, request: Request) -> Exchange:
        door = self._connection
        if TRACEPARENT.fullmatch(traceparent := RELAYED_TRACEPARENT.get() or current_traceparent()):
            door = door._replace(headers=door.headers | {"traceparent": traceparent})
        return Exchange(request.method, request.path, request.given, door, self._retry_sec * request.patience)

    def call(
        self,
        topic: str,
        payload: Any,
        run: Callable[[Any], Output],
        *,
        job_id: str | None = None,
        claim: str | None = None,
        wait_sec: float = WAIT_SEC,
        work_sec: float = WAIT_SEC,
        enforces: Collection[str] = (),
        **more: Any,
    ) -> Answer:
        """Submit a job, call ``run(payload)`` if it is permitted, and report what that returns or raises.

        It waits ``wait_sec`` seconds in all (any number), and for a worker at least ``work_sec``. If the status is not
        ``done`` then, call again with its ``job_id``, or `resume`. Never give a ``claim`` twice: it could run twice.
        ``enforces`` names the constraints that ``run`` keeps; with any other it is not called. ``more`` is as in
        `submit`. A call that is cancelled withdraws its job. Raises Unreported if the door is lost after the run.

        Payload and output may hold bytes, Decimal, dates, UUID, paths, data classes and models, which arrive unchanged.
        Raises BadPayload, with the place, for an object in the payload that JSON cannot describe.
        """
        submission, waits = {"topic": topic, "payload": payload, **more}, Patience(wait_sec, work_sec)
        return self._live(live(permit(job_id or new_id(), claim or new_id(), submission, waits), waits, enforces), run)

    def resume(
        self,
        job_id: str,
        run: Callable[[Any], Output],
        *,
        claim: str | None = None,
        wait_sec: float = WAIT_SEC,
        work_sec: float = WAIT_SEC,
        enforces: Collection[str] = (),
    ) -> Answer:
        """As `call`, for a job that any process of this agent has submitted. ``run`` must be that of its topic."""
        waits = Patience(wait_sec, work_sec)
        return self._live(live(permit(job_id, claim or new_id(), None, waits), waits, enforces), run)

    def prepare(self, topic: str, payload: Any, *, job_id: str, claim: str, wait_sec: float, **more: Any) -> Answer:
        """The first half of `call`. If the job is `permitted`, go on at once with `call` and the same ``claim``."""
        submission = {"topic": topic, "payload": payload, **more}
        return self._live(permit(job_id, claim, submission, Patience(wait_sec, WAIT_SEC)), _never)

    def wait(self, job_id: str, *, wait_sec: float = WAIT_SEC) -> Answer:
        """Wait while a job is ``pending``, for any number of seconds. It changes nothing."""
        return self._live(watch(job_id, Patience(wait_sec, 0)), _never)

    def submit(
        self,
        topic: str,
        payload: Any,
        *,
        job_id: str | None = None,
        claim: str | None = None,
        wait_sec: float = WAIT_SEC,
        **more: Any,
    ) -> Answer:
        """Submit a job and wait, 55 s at most. If it is `permitted`, you must run it and `report`.

        ``more`` are other fields of `POST /v1/jobs`, such as ``question``, ``context`` and ``correlation_id``.
        """
        ids = {"job_id": job_id or new_id(), "claim": claim or new_id()}
        given = {"topic": topic, "payload": payload, "wait_sec": wait_sec, **ids, **more}
        return self._ask(Request("POST", "/v1/jobs", given))

    def start(self, job_id: str, *, claim: str | None = None, wait_sec: float = WAIT_SEC) -> Answer:
        """As `submit`, for a job that exists."""
        return self._ask(about(job_id, "POST", "/start", claim=claim or new_id(), wait_sec=wait_sec))

    def get(self, job_id: str, *, wait_sec: float = WAIT_SEC) -> Answer:
        """Wait, 55 s at most, until a job has ended, is `ready` or has a new question. It changes nothing."""
        return self._ask(about(job_id, "GET", wait_sec=wait_sec))

    def report(self, job_id: str, output: Any, *, succeeded: bool = True, wait_sec: float = WAIT_SEC) -> Answer:
        """Hand in the output of a permitted job, and wait for its review, 55 s at most."""
        return self._ask(about(job_id, "POST", "/output", output=output, succeeded=succeeded, wait_sec=wait_sec))

    def withdraw(self, job_id: str) -> Answer:
        """End a job that has not started. Raises Refused with the code `too_late` if it has."""
        return self._ask(about(job_id, "DELETE"))

    def answer(self, job_id: str, answer: Any) -> Answer:
        """Answer the ``reviewer_question`` of a job."""
        return self._ask(about(job_id, "POST", "/answer", answer=answer))


class Door(_Operations[Status, Any]):
    """One agent's client of the door. Threads may share it.

    The defaults are the variables SLUICEGATE_URL, SLUICEGATE_TOKEN and SLUICEGATE_CA_FILE (your own CA, as PEM).
    Raises BadInput without the first two, and for `http://` outside this host.

    After a 429, a 5xx or a lost connection a request is repeated for ``retry_sec`` seconds, and the report of `call`
    six times as long; then it raises Unavailable. Other errors are Refused, or BadPayload for what is not JSON.
    """

    def tools(self) -> dict[str, Any]:
        """What the agent may ask for: `agent_id`, `tools` and `patterns`, as in `GET /v1/tools`."""
        return self._send(_TOOLS)

    def close(self) -> None:
        """Close the connections. Jobs stay as they are."""
        if client := self._clients.pop(os.getpid(), None):
            client.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _send(self, request: Request) -> dict[str, Any]:
        exchange, process = self._exchange(request), os.getpid()  # a forked child must not read its parent's answers
        if process not in self._clients:
            self._clients.setdefault(process, httpcore2.ConnectionPool(**self._connection.pool))
        return _send_with(self._clients[process], exchange)

    def _ask(self, request: Request) -> Status:
        return _status(self._send(request))

    def _live(self, life: Life, run: Callable[[Any], Any]) -> Status:
        step = next(life)
        try:
            while True:
                try:
                    if isinstance(step, Request):
                        result = self._ask(step)
                    else:
                        with _under(step):
                            result = run(step.payload)
                except BaseException as error:  # noqa: BLE001  # the life raises what it does not handle
                    step = life.throw(error)
                else:
                    step = life.send(result)
        except StopIteration as end:
            status: Status = end.value
            return status


class AsyncDoor(_Operations[Coroutine[Any, Any, Status], Awaitable[Any]]):
    """`Door` for asyncio, in any number of event loops. It cancels a ``run`` at its `max_runtime_sec`."""

    async def tools(self) -> dict[str, Any]:
        """As `Door.tools`."""
        return await self._send(_TOOLS)

    async def aclose(self) -> None:
        """Close the connections of this event loop. The end of `asyncio.run` does that too."""
        if held := self._clients.get(asyncio.get_running_loop()):
            await held[1].aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def _holding(self, loop: object) -> AsyncGenerator[httpcore2.AsyncConnectionPool]:
        """Connections belong to one loop. A loop that ends closes its generators, and so this client."""
        client = httpcore2.AsyncConnectionPool(**self._connection.pool)
        try:
            yield client
        finally:
            self._clients.pop(loop, None)
            await client.aclose()

    async def _send(self, request: Request) -> dict[str, Any]:
        exchange, loop = self._exchange(request), asyncio.get_running_loop()
        while True:
            if loop not in self._clients:
                holder = self._holding(loop)
                self._clients[loop] = await anext(holder), holder
            try:
                async with aclosing(await self._clients[loop][0].handle_async_request(exchange.request)) as response:
                    await response.aread()
                return exchange.body(response)
            except (*ERRORS, Busy) as error:
                await asyncio.sleep(exchange.pause_after(error))

    async def _ask(self, request: Request) -> Status:
        if request.patience:
            return _status(await self._send(request))
        # A request without retries cleans up after a cancellation. That may come again, and a thread outlasts it.
        sending = asyncio.get_running_loop().run_in_executor(None, self._send_and_close, self._exchange(request))
        with anyio.CancelScope(shield=True):
            body = await asyncio.shield(sending)
        return _status(body)

    def _send_and_close(self, exchange: Exchange) -> dict[str, Any]:
        with httpcore2.ConnectionPool(**self._connection.pool) as pool:
            return _send_with(pool, exchange)

    async def _live(self, life: Life, run: Callable[[Any], Awaitable[Any]]) -> Status:
        step = next(life)
        try:
            while True:
                try:
                    if isinstance(step, Request):
                        result = await self._ask(step)
                    else:
                        with _under(step):
                            async with asyncio.timeout(constraints().get("max_runtime_sec")):
                                result = await run(step.payload)
                except BaseException as error:  # noqa: BLE001  # the life raises what it does not handle
                    step = life.throw(error)
                else:
                    step = life.send(result)
        except StopIteration as end:
            status: Status = end.value
            return status
