"""Offer the actions that workers run as the tools of an MCP server, at `/mcp`. The official SDK speaks the protocol.

A tool call gets its job from `calls/lifecycle.py`, and waits up to `WAIT_SEC` for the result. If the job takes longer,
for example because it needs approval, the model gets a *handle*, which is the job's id. The model passes the handle to
the tool `RESULT_TOOL` to check on the job later.

A client cancels a call with a notification, or by closing the connection. Both mean the same here.

The agent gets only reviewed results here, and never runs a job itself. So it needs no credentials for the tools, and
cannot bypass the gate. There are no MCP sessions: any instance of the agent API answers any request.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
import secrets
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field, fields, replace
from functools import partial
from importlib.metadata import version
from typing import Any, Final, NamedTuple
from weakref import WeakKeyDictionary

import mcp_types
from cachetools import TTLCache
from jsonschema import Draft202012Validator
from jsonschema.validators import validator_for
from mcp import MCPError
from mcp.server.context import ServerRequestContext
from mcp.server.lowlevel import Server
from mcp.server.streamable_http_manager import StreamableHTTPSessionManager
from pydantic import ValidationError
from referencing import Registry
from starlette.types import Receive, Scope, Send

from sluicegate.adapters.client import Status
from sluicegate.adapters.mcp.callers import CONVERSATION_KEY, Patience, get_call_id, get_conversation_id
from sluicegate.adapters.mcp.jobs import NO_HANDLE, RESULT_DEFINITION
from sluicegate.adapters.mcp.messages import Message, get_object, is_id, parse_json
from sluicegate.adapters.mcp.results import STRUCTURED, fit_to_schema, make_error_result, to_answer
from sluicegate.api.calls.lifecycle import Calls, Series
from sluicegate.api.jobs.agent_jobs import STEP_SEC_MAX, Declined
from sluicegate.api.jobs.job import TrackedJob
from sluicegate.api.models import CallTerms, JobStatus, Tool
from sluicegate.api.operations import RequestContext
from sluicegate.api.problems import explain_error
from sluicegate.api.status import REDACTED, get_error_type
from sluicegate.files.names import RESULT_TOOL
from sluicegate.schemas.session import Session
from sluicegate.schemas.tool_definitions import KEYS as DEFINITION_KEYS
from sluicegate.streams.contract import wall_clock

WAIT_SEC: Final = 30.0
"""How long a call waits for its result before it returns a handle. Many clients give up after 60 s."""
PROGRESS_SEC: Final = 5.0
LATE_CANCELLATION_SEC: Final = 5.0
"""A cancellation that arrives this soon after the answer has crossed it, so the client has dropped that answer."""
ORPHAN_MS_MAX: Final = 120_000
"""For how long after its submission a job can belong to a request that was open when another instance died."""
ANSWERED_MAX: Final = 500
NOTIFICATION_BYTES_MAX: Final = 16_384
CONVERSATION_HEADER: Final = "sluicegate-conversation"
_PREFIX: Final = "mcp-call-"
_VERSION: Final = version("sluicegate")
_HANDLE: Final = re.compile(r"mcp-call-[0-9a-f]{16}-[0-9a-f]{16}-[0-9]{6,60}")
_RESULT_DESCRIPTION: Final = (
    "Check on a call that gave a handle. It waits a while, and gives the result if there is one."
)
_WAITS_FOR_PERSON: Final = ("waiting", "paused")
_CANCELLED: Final = "The client has cancelled this call. To learn whether it has run, make the same call again."

logging.getLogger("mcp").setLevel(logging.WARNING)  # else each request leaves lines in the log


class _RequestKey(NamedTuple):
    """What a cancellation names. Each client counts its JSON-RPC ids itself, so an id alone says little."""

    token_id: str
    header: str | None
    request_id: Any
    conversation_id: str | None
    """The conversation in `_meta`. Most clients cannot repeat it in a cancellation."""

    def may_mean(self, request: _RequestKey) -> bool:
        """Return whether a cancellation with this key can be about a request."""
        if self.conversation_id is None:
            return self == request._replace(conversation_id=None)
        is_same_id = (self.token_id, self.request_id) == (request.token_id, request.request_id)
        return is_same_id and self.conversation_id == (request.conversation_id or request.header)


@dataclass(eq=False)
class _ToolRequest:
    """One `tools/call`. ``job_id`` is empty until it has a job."""

    key: _RequestKey
    claim: str = field(default_factory=lambda: secrets.token_hex(16))
    job_id: str = ""
    waits_for_person: bool = False
    work: asyncio.Task[Any] | None = None


class _Clients:
    """What this instance knows about one agent's MCP clients."""

    def __init__(self) -> None:
        self.open: set[_ToolRequest] = set()
        self.answered = TTLCache[_RequestKey, tuple[str, str]](ANSWERED_MAX, LATE_CANCELLATION_SEC)
        """The job id and the claim of the requests that have just ended. The id is empty if nothing is left to
        cancel."""
        self.cancelled_early = TTLCache[_RequestKey, bool](ANSWERED_MAX, LATE_CANCELLATION_SEC)
        """The requests whose cancellation has overtaken them. Each of the two has its own connection."""
        self.patience = Patience()
        self.served_since_ms = wall_clock.now_ms()
        self.taken_over = TTLCache[str, bool](ANSWERED_MAX, ORPHAN_MS_MAX / 1000)
        """The jobs of an earlier instance for which a request has come here since."""


_CLIENTS: Final = WeakKeyDictionary[Calls, _Clients]()


class ToolServer:
    """Answers one HTTP request, with this ``body``, of an agent that is authenticated already."""

    def __init__(self, ctx: RequestContext, body: bytes) -> None:
        self._ctx = ctx
        self._message = get_object(parse_json(body) if len(body) <= NOTIFICATION_BYTES_MAX else None)
        self._clients = _CLIENTS.get(ctx.calls) or _CLIENTS.setdefault(ctx.calls, _Clients())
        tools = ctx.catalogue.list_tools(ctx.jobs.agent_id).tools
        self._tools = {tool.name: tool for tool in tools if tool.run_by == "worker"}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Run the request as an ASGI application."""
        if self._message.get("method") == "notifications/cancelled":
            params = get_object(self._message, "params")
            if is_id(params.get("requestId")):
                self._cancel_request(self._build_key(params["requestId"], get_object(params, "_meta")))
        server = Server[Any](
            "sluicegate", version=_VERSION, on_list_tools=self._list_tools, on_call_tool=self._call_tool
        )
        manager = StreamableHTTPSessionManager(server, stateless=True)
        async with manager.run():
            await manager.handle_request(scope, receive, send)

    def _build_key(self, request_id: Any, meta: Mapping[str, Any]) -> _RequestKey:
        header = get_conversation_id({CONVERSATION_KEY: self._ctx.headers.get(CONVERSATION_HEADER)})
        return _RequestKey(self._ctx.token_id, header, request_id, get_conversation_id(meta))

    def _find_conversation(self, key: _RequestKey) -> str:
        return key.conversation_id or key.header or self._ctx.conversations.find_for_token(key.token_id)

    def _cancel_request(self, cancellation: _RequestKey) -> None:
        """Cancel the request that a cancellation names, whether it is open, has just ended, or arrives soon."""
        clients, calls = self._clients, self._ctx.calls
        open_requests = [request for request in clients.open if cancellation.may_mean(request.key)]
        keys = {request.key for request in open_requests} or {*filter(cancellation.may_mean, clients.answered)}
        if len(keys) > 1:
            return  # these are requests of several conversations, and nothing says which one is meant
        for request in open_requests:
            if request.work is not None:
                request.work.cancel()
        if not keys:
            clients.cancelled_early[cancellation] = True
            calls.run_in_background(self._cancel_orphans(cancellation))
        elif not open_requests:
            job_id, claim = clients.answered.pop(keys.pop(), ("", ""))
            if job_id:
                calls.run_in_background(calls.cancel(job_id, claim))

    async def _cancel_orphans(self, cancellation: _RequestKey) -> None:
        """Cancel a conversation's jobs whose requests may have been open at an instance that has died.

        Only that instance knew which JSON-RPC id belongs to which job. A job that is withdrawn by mistake can be
        submitted again, while one that runs by mistake cannot be undone.
        """
        ctx, clients = self._ctx, self._clients
        if (oldest_ms := wall_clock.now_ms() - ORPHAN_MS_MAX) > clients.served_since_ms:
            return
        await ctx.jobs.wait_for_index()
        for job in ctx.jobs.list_open_in(self._find_conversation(cancellation)):
            is_orphan = job.job_id.startswith(_PREFIX) and oldest_ms < job.submitted_at_ms < clients.served_since_ms
            if is_orphan and job.runner is None and job.job_id not in clients.taken_over:
                await ctx.calls.cancel(job.job_id, "")

    async def _list_tools(self, *_: object) -> mcp_types.ListToolsResult:
        result_tool = RESULT_DEFINITION | {"description": _RESULT_DESCRIPTION}
        definitions = [*map(self._describe, self._tools.values()), result_tool]
        return mcp_types.ListToolsResult(tools=[mcp_types.Tool.model_validate(one) for one in definitions])

    def _describe(self, tool: Tool) -> Message:
        """Return a tool's MCP definition. For a tool of another MCP server, use the one that the policy recorded."""
        recorded = json.loads(self._ctx.catalogue.policy.get_action(tool.topic).tool_definition or "{}")
        schema = recorded.get("inputSchema") if isinstance(recorded.get("inputSchema"), dict) else tool.input_schema
        description = str(recorded.get("description") or tool.description)
        needed = {"name": tool.name, "description": description, "inputSchema": schema | {"type": "object"}}
        whole = {key: recorded[key] for key in DEFINITION_KEYS if key in recorded} | needed
        try:
            mcp_types.Tool.model_validate(whole)
        except ValidationError:  # one odd definition must not hide all tools
            return needed
        return whole

    async def _call_tool(
        self, context: ServerRequestContext[Any], params: mcp_types.CallToolRequestParams
    ) -> mcp_types.CallToolResult:
        """Answer a call. The work is a task of its own, so that another HTTP request can cancel it."""
        if params.name != RESULT_TOOL and params.name not in self._tools:
            raise MCPError(mcp_types.INVALID_PARAMS, f"there is no tool `{params.name[:100]}`; list the tools again")
        request = _ToolRequest(self._build_key(context.request_id, params.meta or {}))
        early = next((key for key in self._clients.cancelled_early if key.may_mean(request.key)), None)
        if early is not None and self._clients.cancelled_early.pop(early, False):
            return _to_result(make_error_result(_CANCELLED))
        request.work = work = asyncio.create_task(self._answer(request, context, params))
        self._clients.open.add(request)
        try:
            await asyncio.wait([work])
        finally:
            self._clients.open.discard(request)
            if not work.done() or work.cancelled():
                work.cancel()
                self._ctx.calls.run_in_background(self._give_up(request))
                self._clients.answered[request.key] = "", request.claim
        if work.cancelled():
            return _to_result(make_error_result(_CANCELLED))
        self._clients.answered[request.key] = request.job_id, request.claim
        return _to_result(work.result())

    async def _give_up(self, request: _ToolRequest) -> None:
        ctx = self._ctx
        if request.waits_for_person:
            self._clients.patience.note_cancelled(request.job_id, time.monotonic() - ctx.started_at)
        if request.job_id:  # its intent may still be on its way to the gate
            await ctx.jobs.wait_until(request.job_id, lambda job: job.job_hash, time.monotonic() + STEP_SEC_MAX)
            await ctx.calls.cancel(request.job_id, request.claim)

    async def _answer(
        self, request: _ToolRequest, context: ServerRequestContext[Any], params: mcp_types.CallToolRequestParams
    ) -> Message:
        ctx, tool = self._ctx, self._tools.get(params.name)
        try:
            async with AsyncExitStack() as stack:
                if tool is not None:
                    await self._submit(request, tool.topic, params, stack)
                elif await self._find_job(request, str((params.arguments or {}).get("handle"))):
                    stack.enter_context(ctx.calls.waiting(request.job_id, request.claim))
                else:
                    return make_error_result(NO_HANDLE)
                job = await self._wait(request, context)
            answer = _to_answer(await ctx.build_status(job, claim=request.claim))
            if tool is not None and (schema := self._describe(tool).get("outputSchema")):
                answer = await ctx.jobs.run_in_thread(_fit_to_schema, answer, schema)
            await ctx.check_not_revoked()
        except Exception as error:  # noqa: BLE001  # the model must learn whether its call may still run
            return make_error_result(_explain(error, request.job_id, is_check=tool is None))
        ctx.calls.note_delivered(job)
        return answer

    async def _submit(
        self, request: _ToolRequest, topic: str, params: mcp_types.CallToolRequestParams, stack: AsyncExitStack
    ) -> None:
        """Give a request its job, for which it then counts as waiting until ``stack`` closes."""
        ctx, arguments = self._ctx, params.arguments or {}
        await ctx.jobs.wait_for_index()
        conversation_id = self._find_conversation(request.key)
        payload = await ctx.prepare_payload(topic, arguments)
        call_hash = ctx.hash_call(topic, arguments, Session())
        call_id, terms_hash = get_call_id(params.meta or {}), ctx.hash_terms(topic, CallTerms())
        name = ctx.name_series(_PREFIX, topic, call_hash, conversation_id, terms_hash, call_id)
        series = Series(name, terms_hash, is_one_call=bool(call_id))
        submit = partial(ctx.submit, claim=request.claim, terms_hash=terms_hash, correlation_id=conversation_id)

        async def submit_job(job_id: str) -> TrackedJob:
            request.job_id = job_id
            return await submit(job_id, topic, payload, None)

        request.job_id = await stack.enter_async_context(ctx.calls.join_or_submit(series, request.claim, submit_job))

    async def _find_job(self, request: _ToolRequest, handle: str) -> bool:
        """Make the job with this handle the job of the request. Return False if the agent has no such job."""
        with suppress(Declined):
            if _HANDLE.fullmatch(handle):
                request.job_id = (await self._ctx.jobs.require_job(handle)).job_id
        return bool(request.job_id)

    async def _wait(self, request: _ToolRequest, context: ServerRequestContext[Any]) -> TrackedJob:
        """Wait until the job has ended or the time is up, and report each change of its state meanwhile."""
        ctx, count = self._ctx, 0
        job = await ctx.jobs.require_job(request.job_id)
        if job.submitted_at_ms < self._clients.served_since_ms:
            self._clients.taken_over[job.job_id] = True
        while not job.has_ended and not ctx.jobs.is_stopping:
            request.waits_for_person = job.state in _WAITS_FOR_PERSON or job.starts_workflow
            wait_sec = self._clients.patience.limit(job.job_id, WAIT_SEC) if request.waits_for_person else WAIT_SEC
            deadline = ctx.started_at + wait_sec
            if time.monotonic() >= deadline:
                break
            await ctx.check_not_revoked()
            count += 1
            message = (await ctx.build_status(job)).message.partition(". ")[0]
            await context.session.report_progress(count, message=message)

            def has_changed(current: TrackedJob, state: str = job.state) -> bool:
                return current.state != state

            job = await ctx.jobs.wait_until(request.job_id, has_changed, min(deadline, time.monotonic() + PROGRESS_SEC))
        return job


def _to_result(answer: Message) -> mcp_types.CallToolResult:
    """Return an answer as the SDK's type. Raises ValidationError if it is no valid result of a tool."""
    return mcp_types.CallToolResult.model_validate(answer["result"])


def _explain(error: Exception, job_id: str, *, is_check: bool) -> str:
    """Tell the model about an error. ``job_id`` is empty if no job can have been submitted."""
    code, message = explain_error(error)
    if job_id and code in ("unavailable", "internal", "wrong_token", "unknown_agent"):
        why = message if isinstance(error, Declined) and code != "unavailable" else "Sluicegate does not answer"
        return f"The state of this call is not known: {why}. {_advise(job_id)}"
    if code == "erased" and is_check:
        return "The data of this call was erased. It may have run; do not repeat it without checking."
    return f"This call has not run: {message}"


def _advise(handle: str) -> str:
    return f'To check, call the tool `{RESULT_TOOL}` with the handle "{handle}".'


def _to_answer(job_status: JobStatus) -> Message:
    """Build what the model reads. A worker that runs an MCP server returns that server's result."""
    if not job_status.done:
        return make_error_result(f"{job_status.message} {_advise(job_status.job_id)}")
    status = Status(
        **{one.name: getattr(job_status, one.name) for one in fields(Status) if hasattr(job_status, one.name)}
    )
    output = status.output
    if status.state == "failed" and get_error_type(output) == "ToolFailed":
        text = f"{get_object(output, 'error').get('message')}{REDACTED if status.review == 'redacted' else ''}"
        return make_error_result(" ".join(filter(None, (text, status.notice))))
    if status.state in ("succeeded", "failed") and isinstance(output, dict) and isinstance(output.get("content"), list):
        # `to_answer` passes an MCP result on as such only if the agent ran the job, so present the job that way.
        with suppress(ValidationError):
            answer = to_answer(replace(status, run_by="agent"))
            _to_result(answer)
            return answer
    return to_answer(status)


def _fit_to_schema(answer: Message, schema: Message) -> Message:
    """Return an answer that a client accepts from a tool with this `outputSchema`, even if review has changed it."""
    result = answer["result"]
    with suppress(Exception):  # a client cannot use such a schema either
        # With an empty registry, a `$ref` makes no request to another host.
        validator = validator_for(schema, Draft202012Validator)(schema, registry=Registry())
        if result.get("isError") or (STRUCTURED in result and validator.is_valid(result[STRUCTURED])):
            return answer
    return fit_to_schema(answer, None, schema)
