"""The door as an ASGI application: checks token, limits and form of a request, then runs its operation."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Coroutine, Mapping
from contextlib import AsyncExitStack
from functools import cache, partial
from typing import Any, Final
from urllib.parse import quote

from pydantic import BaseModel, ValidationError
from starlette.applications import Starlette
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from sluicegate.api.callers import BODY_BYTES_MAX, COUNTED_BYTES_MAX, Caller, Callers
from sluicegate.api.hooks import HOOK_OPERATIONS
from sluicegate.api.jobs.backend import Backend
from sluicegate.api.jobs.delegate import Declined
from sluicegate.api.models import JobStatus
from sluicegate.api.openapi import document
from sluicegate.api.operations import JOB_OPERATIONS, Call, Operation
from sluicegate.api.problems import explained, invalid
from sluicegate.schemas.payload import parse_strict
from sluicegate.schemas.traceparent import TRACEPARENT, log_fields
from sluicegate.streams.process.problems import problem

OPERATIONS: Final = (*JOB_OPERATIONS, *HOOK_OPERATIONS)
SMALL_BYTES_MAX: Final = 16_384
"""A larger body is parsed in a thread, because that can take long."""
BODY_SEC_MAX: Final = 10.0
"""For each `COUNTED_BYTES_MAX` of a body."""
CALL_SEC_MAX: Final = 59.0


def make_app(backend: Backend) -> Starlette:
    """The door. Only `/openapi.json` and `/ready`, for a load balancer, need no token."""
    callers, described = Callers(backend), cache(partial(document, OPERATIONS))

    async def openapi(_: Request) -> Response:
        return JSONResponse(described())

    async def ready(_: Request) -> Response:
        await backend.control()
        return JSONResponse(True) if backend.ready else problem("unavailable", "the door still reads the log; wait")

    routes = [Route("/openapi.json", openapi), Route("/ready", ready)]
    for path in dict.fromkeys(each.path for each in OPERATIONS):
        methods = {each.method: each for each in OPERATIONS if each.path == path}
        routes.append(Route(path, partial(_handle, callers, methods), methods=list(methods)))
    app = Starlette(routes=routes, exception_handlers={404: _no_route, 405: _no_route, Exception: _failed})
    app.router.redirect_slashes = False
    return app


async def _no_route(_: Request, error: Any) -> Response:
    code = "unknown_path" if error.status_code == 404 else "wrong_method"
    answer = problem(code, "the door has no such operation; `GET /openapi.json` describes all of them")
    answer.headers.update(error.headers or {})
    return answer


async def _failed(_: Request, error: Exception) -> Response:
    return problem(*explained(error))


async def _handle(callers: Callers, methods: Mapping[str, Operation], request: Request) -> Response:
    operation, began, call = methods.get(request.method) or methods["GET"], time.monotonic(), None
    authorization, traceparent = (request.headers.get(name, "") for name in ("authorization", "traceparent"))

    async def confirm() -> None:
        await callers.identify(authorization)

    try:
        async with asyncio.timeout(CALL_SEC_MAX), AsyncExitStack() as held:
            caller, catalogue = await callers.identify(authorization)
            with caller.calling(reports=operation.reports):
                body = await _body(request, caller, held)
                check = partial(_checked, request, operation, body)
                given = check() if len(body) <= SMALL_BYTES_MAX else await caller.jobs.in_thread(check)
                traced = traceparent if TRACEPARENT.fullmatch(traceparent) else ""
                job_id = request.path_params.get("job_id", "")
                call = Call(
                    caller.jobs, caller.large_reviews, catalogue, confirm, job_id, traced, began, request.headers
                )
                await caller.jobs.caught_up()
                work = operation.run(call, given)
                # A report and a withdrawal count even if nobody waits for the answer.
                lasts = operation.reports or operation.method == "DELETE"
                answer = await (work if lasts else _while_connected(request, work))
                await confirm()
                if call.logged_bytes is not None:
                    caller.refund(min(len(body), COUNTED_BYTES_MAX) - call.logged_bytes)
                return _response(answer)
    except ClientDisconnect:
        return Response(status_code=400)  # nobody reads it
    except Exception as error:  # noqa: BLE001  # every error has an answer, and `explained` logs ours
        about = None if call is None else log_fields(call.jobs.agent_id, call.job_id[:200], call.traceparent)
        return problem(*explained(error, about), None if call is None else call.job_id[:200] or None)


def _checked(request: Request, operation: Operation, body: bytes) -> BaseModel:
    """The checked body of a POST, or the query of another method. Raises Declined, BadPayload."""
    try:
        if operation.method != "POST":
            return operation.takes.model_validate(dict(request.query_params), strict=False)
        if request.query_params:
            raise Declined("invalid_request", "a POST has no query; put these fields into its JSON body")
        return operation.takes.model_validate(parse_strict(body or b"{}", takes_any_value=True))
    except ValidationError as error:
        raise invalid(error, operation.takes) from None


async def _body(request: Request, caller: Caller, held: AsyncExitStack) -> bytes:
    """A large body takes one of the agent's places for those, until ``held`` ends."""
    body = bytearray()
    try:
        async with asyncio.timeout(BODY_SEC_MAX) as limit:
            async for part in request.stream():
                before = len(body)
                body += part
                if before < COUNTED_BYTES_MAX:
                    caller.sent(len(part))
                if before // COUNTED_BYTES_MAX < len(body) // COUNTED_BYTES_MAX:
                    limit.reschedule(None)
                    if before < COUNTED_BYTES_MAX:
                        await held.enter_async_context(caller.large_bodies)
                    limit.reschedule(asyncio.get_running_loop().time() + BODY_SEC_MAX)
                if len(body) > BODY_BYTES_MAX:
                    advice = "store large data elsewhere and send a link to it"
                    raise Declined("too_large", f"the request has more than {BODY_BYTES_MAX} bytes; {advice}")
    except TimeoutError:
        raise Declined("too_slow", f"the body took more than {BODY_SEC_MAX:g} s; send the request again") from None
    return bytes(body)


async def _while_connected(request: Request, work: Coroutine[Any, Any, BaseModel]) -> BaseModel:
    """Stop the work when the caller hangs up, so that no permission is taken for nobody. Raises ClientDisconnect."""
    working, gone = asyncio.ensure_future(work), asyncio.ensure_future(request.receive())
    try:
        await asyncio.wait((working, gone), return_when=asyncio.FIRST_COMPLETED)
        if not working.done():
            raise ClientDisconnect
        return working.result()
    finally:
        working.cancel()
        gone.cancel()


def _response(answer: BaseModel) -> Response:
    status, headers = 200, {"Cache-Control": "no-store"}
    if isinstance(answer, JobStatus) and not answer.done and answer.state not in ("ready", "permitted"):
        status, headers = 202, headers | {"Retry-After": "1", "Location": f"/v1/jobs/{quote(answer.job_id)}"}
    # Not pydantic's JSON: half a surrogate pair and NaN go back as they came.
    text = json.dumps(answer.model_dump(), ensure_ascii=False, separators=(",", ":"))
    return Response(text.encode(errors="backslashreplace"), status, headers, "application/json")
