"""The agent API as an ASGI application.

Every operation, such as `POST /v1/jobs`, passes through `_handle_request`, which takes these steps:

- Identify the agent by its token and check its rate limits, before any of the body is read.
- Read the body. If another instance answers for the agent, forward the request (`instances/forwarding.py`).
- Validate the body.
- Run the operation (`operations.py`), which may wait for the gate, a reviewer or a worker.
- Check the token again, because it may have been revoked during the wait.

A job that is still in progress gets status 202, which tells the caller to ask again. Every error becomes a problem
response (`problems.py`).
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack, suppress
from functools import cache, partial
from importlib import import_module
from typing import Any, Final
from urllib.parse import quote, urljoin

from pydantic import BaseModel, ValidationError
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.requests import ClientDisconnect, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from sluicegate.api.callers import (
    BODY_BYTES_MAX,
    BODY_VALUES_MAX,
    BYTES_PER_VALUE,
    COUNTED_BYTES_MAX,
    Caller,
    Callers,
    count_values,
)
from sluicegate.api.catalogue import Catalogue, get_catalogue
from sluicegate.api.instances.forwarding import Forwarder, IncomingCall
from sluicegate.api.jobs.agent_jobs import Declined
from sluicegate.api.jobs.backend import Backend
from sluicegate.api.jobs.large_jobs import SlotMiddleware
from sluicegate.api.models import JobStatus
from sluicegate.api.openapi import build_document
from sluicegate.api.operations import Operation, RequestContext
from sluicegate.api.problems import explain_error, to_invalid_request
from sluicegate.api.schema_registry import SchemaCatalogue, build_registry_routes
from sluicegate.schemas.payload import parse_strict
from sluicegate.schemas.traceparent import TRACEPARENT, log_fields
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.process.problems import build_problem

SMALL_BYTES_MAX: Final = 16_384
"""A larger body is parsed in a thread, because that can take long."""
BODY_SEC_MAX: Final = 10.0
"""The timeout for reading a body, per `COUNTED_BYTES_MAX` bytes."""
CALL_SEC_MAX: Final = 59.0
RESOURCE_METADATA: Final = "/.well-known/oauth-protected-resource"


def make_app(backend: Backend, operations: Sequence[Operation]) -> Starlette:
    """Create the ASGI application. Only descriptions, schemas and `/ready`, for a load balancer, need no token."""
    callers, forwarder = Callers(backend), Forwarder(backend)
    get_document = cache(partial(build_document, operations))

    async def openapi(_: Request) -> Response:
        return JSONResponse(get_document())

    async def ready(_: Request) -> Response:
        await backend.get_control()
        if backend.ready:
            return JSONResponse(True)
        return build_problem("unavailable", "the agent API still reads the log; wait")

    def list_pools() -> tuple[str, ...]:
        return get_catalogue(backend.latest_documents).policy.pools

    def create_schema_catalogue() -> SchemaCatalogue:
        settings = backend.settings
        return SchemaCatalogue(get_registry(settings.registry_url), settings.tenant, list_pools)

    mcp = McpEndpoint(backend, callers, forwarder)
    routes = [
        Route("/openapi.json", openapi),
        Route("/ready", ready),
        *forwarder.list_routes(),
        *build_registry_routes(create_schema_catalogue),
        Route("/mcp", mcp),
        *[Route(RESOURCE_METADATA + suffix, mcp.describe_resource) for suffix in ("", "/mcp")],
    ]
    for path in dict.fromkeys(operation.path for operation in operations):
        methods = {operation.method: operation for operation in operations if operation.path == path}
        routes.append(Route(path, partial(_handle_request, callers, forwarder, methods), methods=list(methods)))
    app = Starlette(
        routes=routes,
        middleware=[Middleware(SlotMiddleware)],
        exception_handlers={404: _handle_no_route, 405: _handle_no_route, Exception: _handle_error},
    )
    app.router.redirect_slashes = False
    return app


async def _handle_no_route(_: Request, error: Any) -> Response:
    code = "unknown_path" if error.status_code == 404 else "wrong_method"
    response = build_problem(code, "the agent API has no such operation; `GET /openapi.json` describes all of them")
    response.headers.update(error.headers or {})
    return response


async def _handle_error(_: Request, error: Exception) -> Response:
    return build_problem(*explain_error(error))


async def _handle_request(
    callers: Callers, forwarder: Forwarder, methods: Mapping[str, Operation], request: Request
) -> Response:
    operation = methods.get(request.method) or methods["GET"]  # Starlette also routes HEAD to a GET route
    started_at = time.monotonic()
    ctx = None
    try:
        async with asyncio.timeout(CALL_SEC_MAX), AsyncExitStack() as stack:
            caller, catalogue = await callers.identify(request.headers.get("authorization", ""))
            with caller.admit_call(reports=operation.submits_output):
                body = await _read_body(request, caller, stack)
                # A report or a withdrawal is completed even if the caller disconnects.
                outlives_connection = operation.submits_output or operation.stops_job
                call = IncomingCall(request, body, started_at, outlives_connection)
                routed = await _route(forwarder, caller, call, stack)
                if isinstance(routed, Response):
                    return routed
                parse = partial(_parse_params, request, operation, body)
                params = parse() if len(body) <= SMALL_BYTES_MAX else await caller.jobs.run_in_thread(parse)
                ctx = _build_context(callers, caller, catalogue, request, routed)
                await caller.jobs.wait_for_index()
                work = operation.run(ctx, params)
                result = await (work if outlives_connection else _run_while_connected(request, work))
                await ctx.check_not_revoked()
                if ctx.logged_bytes is not None:
                    caller.refund(min(len(body), COUNTED_BYTES_MAX) - ctx.logged_bytes)
                return _to_response(result)
    except ClientDisconnect:
        return Response(status_code=400)  # the caller has disconnected
    except Exception as error:  # noqa: BLE001  # every error gets a response; `explain_error` logs ours
        if ctx is None:
            return build_problem(*explain_error(error), None)
        job_id = ctx.job_id[:200]
        log_extra = log_fields(ctx.jobs.agent_id, job_id, ctx.traceparent)
        return build_problem(*explain_error(error, log_extra), job_id or None)


async def _route(forwarder: Forwarder, caller: Caller, call: IncomingCall, stack: AsyncExitStack) -> Response | float:
    """Route a call as `Forwarder.route` does."""
    routed = await forwarder.route(caller.jobs, call, stack)
    if isinstance(routed, Response):  # only the instance that answers knows how much of the body goes to the log
        caller.refund(min(len(call.body), COUNTED_BYTES_MAX))
    return routed


def _build_context(
    callers: Callers, caller: Caller, catalogue: Catalogue, request: Request, started_at: float
) -> RequestContext:
    async def check_not_revoked() -> None:
        await callers.identify(request.headers.get("authorization", ""))

    job_id = request.path_params.get("job_id", "")
    traceparent = request.headers.get("traceparent", "")
    traceparent = traceparent if TRACEPARENT.fullmatch(traceparent) else ""
    return RequestContext(
        caller.jobs,
        caller.calls,
        caller.conversations,
        caller.reading,
        catalogue,
        check_not_revoked,
        job_id,
        traceparent,
        started_at,
        request.headers,
    )


class McpEndpoint:
    """The endpoint `/mcp`. It checks the token and the limits, and then passes the request to `mcp_tools`."""

    def __init__(self, backend: Backend, callers: Callers, forwarder: Forwarder) -> None:
        self._backend, self._callers, self._forwarder = backend, callers, forwarder

    async def describe_resource(self, _: Request) -> Response:
        """Tell clients where to get a token (RFC 9728)."""
        oidc = get_catalogue(self._backend.latest_documents).policy.token_issuer
        if oidc is None:
            return build_problem("unknown_path", "agents.yaml names no `oidc` provider; ask an operator for a token")
        document = {"authorization_servers": [oidc.issuer], "bearer_methods_supported": ["header"]}
        return JSONResponse({"resource": self._callers.resource, **document})

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        request = Request(scope, receive)
        async with AsyncExitStack() as stack:
            try:
                async with asyncio.timeout(CALL_SEC_MAX):
                    body, server = await self._admit(request, stack)
            except ClientDisconnect:
                return
            except Exception as error:  # noqa: BLE001  # every error gets a response; `explain_error` logs ours
                await self._build_refusal(request, error)(scope, receive, send)
                return
            if isinstance(server, Response):  # of another instance
                await server(scope, receive, send)
                return
            # `_admit` has consumed the body, so it is replayed for the MCP server.
            unread: list[Message] = [{"type": "http.request", "body": body}]

            async def receive_again() -> Message:
                return unread.pop() if unread else await receive()

            with suppress(TimeoutError):  # only a stream that a client keeps open lasts so long
                async with asyncio.timeout(CALL_SEC_MAX):
                    await server(scope, receive_again, send)

    async def _admit(self, request: Request, stack: AsyncExitStack) -> tuple[bytes, ASGIApp]:
        """Check a request, and return its body and the MCP server that will answer it, or a peer's response."""
        started_at, origin = time.monotonic(), request.headers.get("origin")
        if origin is not None and not self._callers.resource.startswith(f"{origin}/"):
            raise Declined("wrong_origin", "pages of other sites may not call the agent API")
        caller, catalogue = await self._callers.identify(request.headers.get("authorization", ""))
        stack.enter_context(caller.admit_call(reports=False))
        body = await _read_body(request, caller, stack)
        routed = await _route(self._forwarder, caller, IncomingCall(request, body, started_at), stack)
        if isinstance(routed, Response):
            return body, routed
        # The SDK takes a second to import and much memory, and most tenants never use it.
        tools = await asyncio.to_thread(import_module, "sluicegate.api.mcp_tools")
        return body, tools.ToolServer(_build_context(self._callers, caller, catalogue, request, routed), body)

    def _build_refusal(self, request: Request, error: Exception) -> Response:
        code, detail = explain_error(error)
        response, fields = build_problem(code, detail), []
        if code == "wrong_token":
            if "authorization" in request.headers:
                fields += ['error="invalid_token"']
            if get_catalogue(self._backend.latest_documents).policy.token_issuer is not None:
                fields += [f'resource_metadata="{urljoin(self._callers.resource, RESOURCE_METADATA)}/mcp"']
            response.headers["WWW-Authenticate"] = f"Bearer {', '.join(fields)}".strip()
        return response


def _parse_params(request: Request, operation: Operation, body: bytes) -> BaseModel:
    """Parse and validate the body of a POST, or the query of another method. Raises Declined, BadPayload."""
    try:
        if operation.method != "POST":
            return operation.request_model.model_validate(dict(request.query_params), strict=False)
        if request.query_params:
            raise Declined("invalid_request", "a POST has no query; put these fields into its JSON body")
        return operation.request_model.model_validate(parse_strict(body or b"{}", takes_any_value=True))
    except ValidationError as error:
        raise to_invalid_request(error, operation.request_model) from None


async def _read_body(request: Request, caller: Caller, stack: AsyncExitStack) -> bytes:
    """Read the body. A large one holds one of the agent's slots for large bodies until ``stack`` closes."""
    body = bytearray()
    try:
        async with asyncio.timeout(BODY_SEC_MAX) as timeout:
            async for chunk in request.stream():
                size_before = len(body)
                body += chunk
                if size_before < COUNTED_BYTES_MAX:
                    caller.count_bytes(len(chunk))
                if size_before // COUNTED_BYTES_MAX < len(body) // COUNTED_BYTES_MAX:
                    # Each further `COUNTED_BYTES_MAX` bytes get a new timeout. Waiting for a slot does not count.
                    timeout.reschedule(None)
                    if size_before < COUNTED_BYTES_MAX:
                        await stack.enter_async_context(caller.large_bodies)
                    timeout.reschedule(asyncio.get_running_loop().time() + BODY_SEC_MAX)
                if len(body) > BODY_BYTES_MAX:
                    advice = "store large data elsewhere and send a link to it"
                    raise Declined("too_large", f"the request has more than {BODY_BYTES_MAX} bytes; {advice}")
    except TimeoutError:
        raise Declined("too_slow", f"the body took more than {BODY_SEC_MAX:g} s; send the request again") from None
    content = bytes(body)
    if len(content) > BODY_VALUES_MAX:  # a shorter body cannot have too many
        values = await caller.jobs.run_in_thread(count_values, content)
        if values > BODY_VALUES_MAX:
            advice = "send a large table as one string, or store it elsewhere and send a link to it"
            raise Declined("too_large", f"the request has more than {BODY_VALUES_MAX} JSON values; {advice}")
        caller.count_bytes(values * BYTES_PER_VALUE)
    return content


async def _run_while_connected(request: Request, work: Coroutine[Any, Any, BaseModel]) -> BaseModel:
    """Cancel the work if the caller disconnects, so that no permission is wasted. Raises ClientDisconnect."""
    work_task, disconnect_task = asyncio.ensure_future(work), asyncio.ensure_future(request.receive())
    try:
        await asyncio.wait((work_task, disconnect_task), return_when=asyncio.FIRST_COMPLETED)
        if not work_task.done():
            raise ClientDisconnect
        return work_task.result()
    finally:
        work_task.cancel()
        disconnect_task.cancel()


def _to_response(result: BaseModel) -> Response:
    status, headers = 200, {"Cache-Control": "no-store"}
    if isinstance(result, JobStatus) and not result.done and result.state not in ("ready", "permitted"):
        status = 202
        headers |= {"Retry-After": "1", "Location": f"/v1/jobs/{quote(result.job_id)}"}
    # Avoid pydantic's JSON encoder: lone surrogates and NaN must be returned unchanged.
    text = json.dumps(result.model_dump(), ensure_ascii=False, separators=(",", ":"))
    return Response(text.encode(errors="backslashreplace"), status, headers, "application/json")
