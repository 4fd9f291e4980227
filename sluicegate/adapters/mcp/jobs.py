"""Take an MCP tool call through the gate as a job, and build the answer that the model reads.

An MCP client does not wait for hours, but a reviewer may take that long. So a call that is still undecided after
`wait_sec` is answered with a *handle*, and the proxy adds a tool that takes this handle:

    tools/call  delete_file {"path": "a.txt"}              error: it waits; check with the handle "mcp-.../delete_file"
    (a reviewer approves)
    tools/call  sluicegate_result_1a2b3c {"handle": ...}   the server runs the call now, and the result is reviewed

A client may also simply repeat the call. The agent API says which job a call is, so the tool runs only once.
A job's id contains hashes of the server, the tool and the tool's definition, so an approval does not count for a tool
that has changed since.
"""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from sluicegate.adapters.client import AsyncClient, Failed, Refused, Status, message_of, new_id
from sluicegate.adapters.lifecycle import LOGGER, CallLookup
from sluicegate.adapters.mcp.callers import Patience, get_call_id, get_conversation_id
from sluicegate.adapters.mcp.claims import ClaimStore
from sluicegate.adapters.mcp.listing import ServerDown
from sluicegate.adapters.mcp.messages import Message, get_object, hash_json
from sluicegate.adapters.mcp.output_schemas import hash_shape
from sluicegate.adapters.mcp.results import STRUCTURED, fit_to_schema, make_error_result, to_answer, to_output
from sluicegate.adapters.mcp.server import NewSession, NoAnswer
from sluicegate.files.names import RESULT_TOOL, is_result_tool, to_topic_segment, tool_topic
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.tool_definitions import definition_text
from sluicegate.text.safe_text import escape_line, escape_text

RESULT_DEFINITION: Final[Message] = {
    "name": RESULT_TOOL,
    "description": "Check on a call that gave a handle. An approved call runs now, once, and gives its result.",
    "inputSchema": {"type": "object", "properties": {"handle": {"type": "string"}}, "required": ["handle"]},
}
TOOLS_SEC_MAX: Final = 5.0
"""How long a list of tools waits for the agent API. Clients give a server little time to start."""
ASKED_CHARS_MAX: Final = 4_000
ASK_AGAIN: Final = "This call has not run, and needs the user's confirmation. To ask them, make the same call again."
WAITING_MAX: Final = 1_000
NO_HANDLE: Final = "This server has no call with this handle. Give the handle exactly as you got it."
LOST: Final = "An equal call has started before, and its result is lost. Do not repeat it. Ask the user to check."
CHANGED: Final = "This call has not run, because its tool has changed since the call was made. Make the call again."


class CallCallbacks(NamedTuple):
    """What a job needs from the proxy during one call.

    Attributes:
        run: Calls a tool with these arguments, and returns the server's response.
        get_definition: Returns the definition of a tool. If the second argument is true, it bypasses the cache.
        report_progress: Tells the user why the call waits.
        ask_user: Asks the user a question, and returns their answer or None. It is None if the client cannot ask.
    """

    run: Callable[[str, Any], Awaitable[Message]]
    get_definition: Callable[[str, bool], Awaitable[Message]]
    report_progress: Callable[[str], None]
    ask_user: Callable[[str], Awaitable[bool | None]] | None = None


class _ToolChanged(Failed):
    def __init__(self) -> None:
        super().__init__({"error": {"type": "ToolChanged", "message": CHANGED}}, interrupted=True)


@dataclass
class ToolJobs:
    """Runs the tool calls of one server as jobs.

    A call that still waits after ``wait_sec`` seconds is answered with a handle for the tool named ``result_tool``.
    """

    api: AsyncClient
    name: str
    identity: tuple[str, ...]
    result_tool: str
    claims: ClaimStore
    wait_sec: float
    enforces: Collection[str]
    folders: Sequence[str] = ()
    """The folders of the workspace, with the main one first."""
    _patience: Patience = field(default_factory=Patience)
    _waiting: dict[str, str] = field(default_factory=dict)
    """The ids of the jobs whose handles the client has, by a hash of the tool and the arguments."""
    _joined: set[str] = field(default_factory=set)
    """The handles of jobs that a hook of Claude Code submitted. They are valid although they lack our prefix."""
    _output_schemas: dict[str, Message | None] = field(default_factory=dict)
    """The output schema of each tool, as it was sent to the client."""
    _result_shapes: dict[str, str] = field(default_factory=dict)
    """`hash_shape` of the server's structured result, by job id, until review has ended."""

    async def answer(self, params: Message, callbacks: CallCallbacks) -> Message:
        """Return the `result` or `error` for the ``params`` of `tools/call`."""
        try:
            if is_result_tool(params["name"]):
                return await self._resume_by_handle(str(get_object(params, "arguments").get("handle")), callbacks)
            deadline = time.monotonic() + self.wait_sec
            with suppress(_ToolChanged):
                return await self._call(params, callbacks, deadline)
            return await self._call(params, callbacks, deadline)  # to be judged with the new definition
        except _ToolChanged:
            return make_error_result(CHANGED)
        except ServerDown as error:
            return make_error_result(f"This call has not run: {error}")
        except SluicegateError as error:
            LOGGER.warning("%s", error)
            code = getattr(error, "code", "")
            if code == "unknown_topic":
                LOGGER.warning("an operator adds this server with `sluicegate policy draft --name %s`", self.name)
            return make_error_result(LOST if code == "unknown_job" else message_of(error))

    async def note_output_schemas(self, tools: Collection[Message]) -> None:
        """Remember each tool's `outputSchema`.

        The schema is removed from a tool that a worker runs, because that tool's results do not come from this server.
        """
        actions: list[Message] = []
        if any("outputSchema" in tool for tool in tools):
            with suppress(SluicegateError, TimeoutError):
                async with asyncio.timeout(TOOLS_SEC_MAX):
                    catalog = await self.api.tools()
                actions = [*catalog["tools"], *catalog["patterns"]]
        for tool in tools:
            topic = tool_topic(self.name, tool["name"])
            runners = (action["run_by"] for action in actions if fnmatchcase(topic, action["topic"]))
            if next(runners, "agent") != "agent":
                tool.pop("outputSchema", None)
            self._output_schemas[tool["name"]] = tool.get("outputSchema")

    def _make_id_prefix(self, tool: str, definition: Message | None = None) -> str:
        """Return the prefix of job ids, so that a handle cannot use an approval for another server, tool or version."""
        version = "" if definition is None else hash_json(definition_text(definition))[:16]
        return f"mcp-{hash_json(self.name, self.identity, tool)[:16]}-{version}"

    async def _run(
        self, job_id: str, tool: str, payload: Any, callbacks: CallCallbacks, *, has_waited: bool
    ) -> Message:
        """Run the permitted call and return the raw result. Raises Failed."""

        async def run_unless_changed() -> Message:
            if not job_id.startswith(self._make_id_prefix(tool, await callbacks.get_definition(tool, has_waited))):
                raise _ToolChanged
            output = to_output(await callbacks.run(tool, payload))
            if self._output_schemas.get(tool) is not None:
                self._result_shapes[job_id] = hash_shape(output.get(STRUCTURED))
            return output

        try:
            with suppress(NewSession):
                return await run_unless_changed()
            return await run_unless_changed()
        except NoAnswer as error:
            # The server's outage is no error of the agent, so it counts as neither success nor failure.
            raise Failed({"error": {"type": type(error).__name__, "message": str(error)}}, interrupted=True) from error

    async def _resume_by_handle(self, handle: str, callbacks: CallCallbacks) -> Message:
        job_id, _, tool = handle.partition("/")
        if handle not in self._joined and not re.fullmatch(f"{self._make_id_prefix(tool)}[0-9a-f-]+", job_id):
            return make_error_result(NO_HANDLE)
        try:
            return self._build_answer(await self._wait(job_id, tool, callbacks, self.wait_sec, new_id()), tool)
        except Refused as error:
            if error.code != "unknown_job":
                raise
            return make_error_result(NO_HANDLE)

    def _build_session(self) -> dict[str, Any]:
        session: dict[str, Any] = {"workspace": self.folders[0] if self.folders else None}
        if len(self.folders) > 1:
            session["more_folders"] = list(self.folders[1:])
        return session

    async def _wait(self, job_id: str, tool: str, callbacks: CallCallbacks, wait_sec: float, claim: str) -> Status:
        has_started, began = False, time.monotonic()

        async def run(payload: Any) -> Message:
            nonlocal has_started
            has_started = True
            return await self._run(job_id, tool, payload, callbacks, has_waited=True)

        try:
            return await self.api.resume(
                job_id,
                run,
                topic=tool_topic(self.name, tool),
                session=self._build_session(),
                claim=claim,
                wait_sec=self._patience.limit(job_id, wait_sec),
                work_sec=wait_sec,
                enforces=self.enforces,
            )
        except asyncio.CancelledError:
            if not has_started:
                self._patience.note_cancelled(job_id, time.monotonic() - began)
            raise

    async def _call(self, params: Message, callbacks: CallCallbacks, deadline: float) -> Message:
        """Submit a call or join an identical one, and wait until ``deadline`` at most."""
        tool, call_id = params["name"], get_call_id(get_object(params, "_meta"))
        # Claude Code's hook may have submitted this call already. With the same claim, both get the same job.
        claim = call_id if call_id is not None and self.claims.reserve(call_id) else new_id()
        call = hash_json(tool, get_object(params, "arguments"), call_id)
        status = await self._submit(
            params, await callbacks.get_definition(tool, call in self._waiting), callbacks, claim
        )

        async def wait(status: Status, wait_sec: float) -> Status:
            if status.done:
                return status
            callbacks.report_progress(status.message.partition(". ")[0])
            return await self._wait(status.job_id, tool, callbacks, wait_sec, claim) if wait_sec > 0 else status

        if not status.user_question:  # the question can still come, if a model that reviews first passes the call on
            status = await wait(status, deadline - time.monotonic())
        if status.user_question:
            status = await self._ask_user(status, params, callbacks)
            status = await wait(status, self.wait_sec or (1 if status.state in ("checking", "queued", "ready") else 0))
        self.claims.release(claim)  # not after an error, because the job may then still count as running
        await self._withdraw_outdated(call, status)
        return self._build_answer(status, tool)

    async def _withdraw_outdated(self, call: str, status: Status) -> None:
        """Withdraw the job that the same call had under the tool's old definition, so that nobody reviews it."""
        earlier = self._waiting.pop(call, status.job_id)
        if not status.done and len(self._waiting) < WAITING_MAX:
            self._waiting[call] = status.job_id
        if earlier.split("-")[:3] != status.job_id.split("-")[:3]:  # see `_make_id_prefix`
            with suppress(SluicegateError):
                await self.api.withdraw(earlier)

    async def _ask_user(self, status: Status, params: Message, callbacks: CallCallbacks) -> Status:
        """Ask the user about a call, and report their answer. A call that is too long to be read goes to reviewers."""
        arguments = escape_text(json.dumps(get_object(params, "arguments"), ensure_ascii=False, indent=2))
        call = f"{escape_line(params['name'])} of {self.name}, with {arguments}"
        try:
            answer = None
            if callbacks.ask_user is not None and len(call) <= ASKED_CHARS_MAX:
                answer = await callbacks.ask_user(f"Sluicegate: {status.user_question}\n\nRun {call}?")
        except asyncio.CancelledError:
            with suppress(SluicegateError):
                await asyncio.shield(self.api.withdraw(status.job_id))
            raise
        try:
            return await self.api.confirm(status.job_id, answer)
        except Refused:  # it has expired meanwhile, or an equal call was answered first
            return await self.api.get(status.job_id, wait_sec=0)

    async def _submit(self, params: Message, definition: Message, callbacks: CallCallbacks, claim: str) -> Status:
        """Find or submit the job, and run it if no person is needed."""
        tool, arguments, meta = params["name"], get_object(params, "arguments"), get_object(params, "_meta")
        prefix = f"{self._make_id_prefix(tool, definition)}-"

        lookup = CallLookup(prefix, get_call_id(meta))

        async def run(payload: Any) -> Message:
            if json.dumps(payload, sort_keys=True) == json.dumps(arguments, sort_keys=True):
                payload = arguments  # a hook's job may have another order of keys
            return await self._run(lookup.job_id, tool, payload, callbacks, has_waited=lookup.exists)

        return await self.api.call(
            tool_topic(self.name, tool),
            arguments,
            run,
            job_id=lookup,
            claim=claim,
            wait_sec=0,
            work_sec=self.wait_sec,
            enforces=self.enforces,
            context=None if to_topic_segment(tool) == tool else {"tool": tool},
            tool_definition=definition,
            user_can_confirm=callbacks.ask_user is not None,
            session=self._build_session(),
            correlation_id=get_conversation_id(meta),
        )

    def _build_answer(self, status: Status, tool: str) -> Message:
        if status.user_question:  # a handle lacks the arguments, which the user must see
            return make_error_result(ASK_AGAIN)
        if not status.done:
            handle = f"{status.job_id}/{tool}"
            if status.state == "output_held" and not handle.startswith(self._make_id_prefix(tool)):
                self._joined.add(handle)
            advice = f'To check, call the tool `{self.result_tool}` with the handle "{handle}".'
            return make_error_result(f"{status.message} {advice}")
        if isinstance(status.error, _ToolChanged):
            raise status.error
        answer = to_answer(status)
        original_shape = self._result_shapes.pop(status.job_id, None)
        schema = self._output_schemas.get(tool)
        if schema is None or (status.review == "passed" and status.run_by == "agent"):
            return answer
        return fit_to_schema(answer, original_shape, schema)
