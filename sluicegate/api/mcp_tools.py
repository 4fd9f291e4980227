"""Offer the actions that workers run as the tools of an MCP server, at `/mcp`. The official SDK speaks the protocol.

A tool call submits a job and waits up to `WAIT_SEC` for its result. If the job takes longer, for example because it
needs approval, the model gets a *handle*, which is the job's id. The model passes the handle to the tool `RESULT_TOOL`
to check on the job later.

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
from contextlib import suppress
from dataclasses import fields
from importlib.metadata import version
from typing import Any, Final
from weakref import WeakValueDictionary

import mcp_types
from mcp import MCPError
from mcp.server.context import ServerRequestContext
from mcp.server.lowlevel import Server
from mcp.server.streamable_http_manager import StreamableHTTPSessionManager
from pydantic import ValidationError
from starlette.types import Receive, Scope, Send

from sluicegate.adapters.client import Status
from sluicegate.adapters.mcp.jobs import NO_HANDLE, RESULT_DEFINITION
from sluicegate.adapters.mcp.messages import get_object
from sluicegate.adapters.mcp.results import make_error_result, to_answer
from sluicegate.api.jobs.agent_jobs import Declined
from sluicegate.api.jobs.job import TrackedJob
from sluicegate.api.models import JobStatus, Tool
from sluicegate.api.operations import RequestContext
from sluicegate.api.problems import explain_error
from sluicegate.api.status import REDACTED
from sluicegate.files.names import RESULT_TOOL
from sluicegate.streams.contract import wall_clock

WAIT_SEC: Final = 30.0
"""How long a call waits for its result before it returns a handle. Many clients give up after 60 s."""
PROGRESS_SEC: Final = 5.0
_VERSION: Final = version("sluicegate")
_HANDLE: Final = re.compile(r"mcp-(call-)?[0-9a-f]{16}-[0-9a-f]{20}")
"""Matches a handle.

Handles of version 0.3.0 have no `call-`. The MCP proxy submits ids of that older form too, so that form cannot be
reserved.
"""
_RESULT_DESCRIPTION: Final = (
    "Check on a call that gave a handle. It waits a while, and gives the result if there is one."
)
_EDITED: Final = "A reviewer changed the arguments of this call. Do not assume that it did what you asked for."
_SUBMITTING: Final = WeakValueDictionary[tuple[str, str], asyncio.Lock]()
"""A lock for each agent and call, so that equal calls in this process look for a job and submit one in turn."""

logging.getLogger("mcp").setLevel(logging.WARNING)  # else each request leaves lines in the log


class ToolServer:
    """Answers one HTTP request of an agent that is authenticated already."""

    def __init__(self, ctx: RequestContext) -> None:
        self._ctx = ctx
        tools = ctx.catalogue.list_tools(ctx.jobs.agent_id).tools
        self._tools = {tool.name: tool for tool in tools if tool.run_by == "worker"}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Run the request as an ASGI application."""
        server = Server[Any](
            "sluicegate", version=_VERSION, on_list_tools=self._list_tools, on_call_tool=self._call_tool
        )
        manager = StreamableHTTPSessionManager(server, stateless=True)
        async with manager.run():
            await manager.handle_request(scope, receive, send)

    async def _list_tools(self, *_: object) -> mcp_types.ListToolsResult:
        result_tool = RESULT_DEFINITION | {"description": _RESULT_DESCRIPTION}
        definitions = [*map(self._describe, self._tools.values()), result_tool]
        return mcp_types.ListToolsResult(tools=[mcp_types.Tool.model_validate(one) for one in definitions])

    def _describe(self, tool: Tool) -> dict[str, Any]:
        """Return a tool's MCP definition. For a tool of another MCP server, use the one that the policy recorded."""
        recorded = json.loads(self._ctx.catalogue.policy.get_action(tool.topic).tool_definition or "{}")
        schema = recorded.get("inputSchema") if isinstance(recorded.get("inputSchema"), dict) else tool.input_schema
        description = str(recorded.get("description") or tool.description)
        return {"name": tool.name, "description": description, "inputSchema": schema | {"type": "object"}}

    async def _call_tool(
        self, request: ServerRequestContext[Any], params: mcp_types.CallToolRequestParams
    ) -> mcp_types.CallToolResult:
        ctx, arguments = self._ctx, params.arguments or {}
        if params.name != RESULT_TOOL and params.name not in self._tools:
            raise MCPError(mcp_types.INVALID_PARAMS, f"there is no tool `{params.name[:100]}`; list the tools again")
        try:
            if params.name != RESULT_TOOL:
                await self._submit(self._tools[params.name].topic, arguments)
            elif not await self._find_job(str(arguments.get("handle"))):
                return _to_error(NO_HANDLE)
            status = await self._wait(request)
        except Exception as error:  # noqa: BLE001  # the model must learn whether its call may still run
            code, message = explain_error(error)
            if ctx.job_id and code in ("unavailable", "internal", "wrong_token", "unknown_agent"):
                why = message if isinstance(error, Declined) and code != "unavailable" else "Sluicegate does not answer"
                return _to_error(f"The state of this call is not known: {why}. {_advise(ctx.job_id)}")
            if code == "erased" and params.name == RESULT_TOOL:
                return _to_error(
                    "The data of this call was erased. It may have run; do not repeat it without checking."
                )
            return _to_error(f"This call has not run: {message}")
        result = _to_result(status)
        decision = ctx.jobs.get_job(ctx.job_id).decision
        if status.done and decision is not None and decision.submitted_hash:
            result.content.append(mcp_types.TextContent(text=_EDITED))
        return result

    async def _submit(self, topic: str, arguments: dict[str, Any]) -> None:
        """Submit a job for a call, or join the job of an equal call that is still waiting.

        MCP has no id that marks a call as a retry. So the job's id begins with a hash of the topic and the arguments.
        """
        ctx = self._ctx
        payload = await ctx.prepare_payload(topic, arguments)
        prefix = f"mcp-call-{ctx.jobs.hash_privately(json.dumps([topic, arguments], sort_keys=True))[:16]}-"
        async with _SUBMITTING.setdefault((ctx.jobs.agent_id, prefix), asyncio.Lock()):
            equal_jobs = (job for job in ctx.jobs.list_open(prefix) if job.topic in (None, topic))
            ctx.job_id = next((job.job_id for job in equal_jobs if _can_join(job)), "")
            if not ctx.job_id:
                ctx.job_id = prefix + secrets.token_hex(10)
                await ctx.submit(ctx.job_id, topic, payload, None, claim=secrets.token_hex(16))

    async def _find_job(self, handle: str) -> bool:
        """Make the job with this handle the job of the request. Return False if the agent has no such job."""
        with suppress(Declined):
            if _HANDLE.fullmatch(handle):
                self._ctx.job_id = (await self._ctx.jobs.require_job(handle)).job_id
        return bool(self._ctx.job_id)

    async def _wait(self, request: ServerRequestContext[Any]) -> JobStatus:
        """Wait until the job has ended or the time is up, and report each change of its state meanwhile."""
        ctx = self._ctx
        deadline = ctx.started_at + WAIT_SEC
        count = 0
        job = await ctx.jobs.require_job(ctx.job_id)
        while not job.has_ended and time.monotonic() < deadline and not ctx.jobs.is_stopping:
            await ctx.check_not_revoked()
            count += 1
            message = (await ctx.build_status(job)).message.partition(". ")[0]
            await request.session.report_progress(count, message=message)

            def has_changed(current: TrackedJob, state: str = job.state) -> bool:
                return current.state != state

            job = await ctx.jobs.wait_until(ctx.job_id, has_changed, min(deadline, time.monotonic() + PROGRESS_SEC))
        status = await ctx.build_status(job)
        await ctx.check_not_revoked()
        return status


def _can_join(job: TrackedJob) -> bool:
    """Return whether an equal call counts as a retry of this job, because the job is held or has been slow.

    If a job is answered at once, an equal call may well be meant as a second job.
    """
    is_slow = job.decision is not None and wall_clock.now_ms() - job.decision.at_ms >= (WAIT_SEC - PROGRESS_SEC) * 1000
    return is_slow or job.state in ("waiting", "paused")


def _advise(handle: str) -> str:
    return f'To check, call the tool `{RESULT_TOOL}` with the handle "{handle}".'


def _to_error(text: str) -> mcp_types.CallToolResult:
    return mcp_types.CallToolResult.model_validate(make_error_result(text)["result"])


def _to_result(job_status: JobStatus) -> mcp_types.CallToolResult:
    """Build what the model reads. A worker that runs an MCP server returns that server's result."""
    if not job_status.done:
        return _to_error(f"{job_status.message} {_advise(job_status.job_id)}")
    values = job_status.model_dump(include={field.name for field in fields(Status)})
    output = job_status.output
    if job_status.state == "failed" and get_object(output, "error").get("type") == "ToolFailed":
        note = REDACTED if job_status.review == "redacted" else ""
        return _to_error(f"{get_object(output, 'error').get('message')}{note}")
    if job_status.state == "succeeded" and isinstance(output, dict) and isinstance(output.get("content"), list):
        # `to_answer` passes an MCP result on as such only if the agent ran the job, so present the job that way.
        with suppress(ValidationError):
            return mcp_types.CallToolResult.model_validate(to_answer(Status(**values | {"run_by": "agent"}))["result"])
    return mcp_types.CallToolResult.model_validate(to_answer(Status(**values))["result"])
