"""A tool call as a job of the door, and what the model reads about it."""

from __future__ import annotations

import asyncio
import json
import re
import time
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any, Final, NamedTuple

from sluicegate.adapters.client import AsyncDoor, Failed, Refused, Status, message_of, new_id
from sluicegate.adapters.life import LOGGER
from sluicegate.adapters.mcp.listing import ServerDown
from sluicegate.adapters.mcp.messages import Message, part
from sluicegate.adapters.mcp.notes import Note, Notes, digest
from sluicegate.adapters.mcp.results import no_result, to_answer, to_output
from sluicegate.adapters.mcp.server import NewSession
from sluicegate.adapters.tools import was_interrupted_before
from sluicegate.schemas.errors import BadPayload, SluicegateError
from sluicegate.schemas.files.names import ID, RESULT_TOOL, is_result_tool, tool_topic, topic_word
from sluicegate.schemas.files.tool_definitions import definition_text

RESULT_DEFINITION: Final[Message] = {
    "name": RESULT_TOOL,
    "description": "Check on a call that gave a handle. An approved call runs now, once, and gives its result.",
    "inputSchema": {"type": "object", "properties": {"handle": {"type": "string"}}, "required": ["handle"]},
}
TOOLS_SEC_MAX: Final = 5.0
"""How long a list of tools waits for the door. Clients give a server little time to start."""
NO_HANDLE: Final = "This server has no call with this handle. Give the handle exactly as you got it."
EARLIER: Final = "This is the result of an equal call that was made earlier. Nothing new has run."
LOST: Final = "An equal call has started before, and its result is lost. Do not repeat it. Ask the user to check."
CHANGED: Final = "This call has not run, because its tool has changed since the call was made. Make the call again."


class Channel(NamedTuple):
    """What one call can do: ``run`` a tool, get its definition, and ``say`` to the user that a wait begins.

    ``run`` gives the server's response. ``define`` takes a name, and whether a recent list is not good enough.
    """

    run: Callable[[str, Any], Awaitable[Message]]
    define: Callable[[str, bool], Awaitable[Message]]
    say: Callable[[str], None]


class _ToolChanged(Failed):
    def __init__(self) -> None:
        super().__init__({"error": {"type": "ToolChanged", "message": CHANGED}}, interrupted=True)


@dataclass
class Jobs:
    """The jobs of one server. After ``wait_sec`` seconds a call that waits gets a handle for ``result_tool``."""

    door: AsyncDoor
    name: str
    identity: tuple[str, ...]
    result_tool: str
    notes: Notes
    wait_sec: float
    enforces: Collection[str]
    _joined: set[str] = field(default_factory=set)
    """Handles of jobs that a hook submitted."""

    async def answer(self, params: Message, channel: Channel) -> Message:
        """The `result` or `error` for the ``params`` of `tools/call`."""
        try:
            if is_result_tool(params["name"]):
                return await self._again(str(part(params, "arguments").get("handle")), channel)
            deadline = time.monotonic() + self.wait_sec
            with suppress(_ToolChanged):
                return await self._call(params, channel, deadline)
            return await self._call(params, channel, deadline)  # to be judged with the new definition
        except _ToolChanged:
            return no_result(CHANGED)
        except ServerDown as error:
            return no_result(f"This call has not run: {error}")
        except SluicegateError as error:
            LOGGER.warning("%s", error)
            code = getattr(error, "code", "")
            if code == "unknown_topic":
                LOGGER.warning("an operator adds this server with `sluicegate policy draft --name %s`", self.name)
            return no_result(LOST if code == "unknown_job" else message_of(error))

    async def list_observed(self, tools: Collection[str]) -> set[str]:
        """Those of these tools whose results reach the client unchanged; none if the door does not say."""
        try:
            async with asyncio.timeout(TOOLS_SEC_MAX):
                listed = await self.door.tools()
        except (SluicegateError, TimeoutError):
            return set()

        def is_observed(topic: str) -> bool:
            fitting = (each for each in (*listed["tools"], *listed["patterns"]) if fnmatchcase(topic, each["topic"]))
            return next((each["observed"] and each["run_by"] == "agent" for each in fitting), False)

        return {tool for tool in tools if is_observed(tool_topic(self.name, tool))}

    def _prefix(self, tool: str, definition: Message | None = None) -> str:
        """How job ids begin. A handle thus cannot spend an approval on another server, tool or definition."""
        version = "" if definition is None else digest(definition_text(definition))[:16]
        return f"mcp-{digest(self.name, self.identity, tool)[:16]}-{version}"

    async def _run(self, job_id: str, tool: str, payload: Any, channel: Channel, *, has_waited: bool) -> Message:
        """Run what was permitted; the raw result. Raises Failed or NoAnswer."""

        async def run_unless_changed() -> Message:
            if not job_id.startswith(self._prefix(tool, await channel.define(tool, has_waited))):
                raise _ToolChanged
            return to_output(await channel.run(tool, payload))

        with suppress(NewSession):
            return await run_unless_changed()
        return await run_unless_changed()

    async def _again(self, handle: str, channel: Channel) -> Message:
        job_id, _, tool = handle.partition("/")
        if handle not in self._joined and not re.fullmatch(f"{self._prefix(tool)}[0-9a-f]+", job_id):
            return no_result(NO_HANDLE)
        try:
            return self._told(await self._wait(job_id, tool, channel, self.wait_sec), tool)
        except Refused as error:
            if error.code != "unknown_job":
                raise
            return no_result(NO_HANDLE)

    async def _wait(self, job_id: str, tool: str, channel: Channel, wait_sec: float) -> Status:
        async def run(payload: Any) -> Message:
            return await self._run(job_id, tool, payload, channel, has_waited=True)

        return await self.door.resume(job_id, run, wait_sec=wait_sec, work_sec=0, enforces=self.enforces)

    async def _call(self, params: Message, channel: Channel, deadline: float) -> Message:
        tool = params["name"]
        async with self.notes.of(tool, part(params, "arguments")) as note:
            definition = await channel.define(tool, bool(note.job_id))
            try:
                before, status = (note.job_id, note.started), None
                if note.started:
                    status = await self.door.get(note.job_id, wait_sec=0)
                    if status.done and status.is_released:
                        # As by its handle: this process may have parts of the output that are not in the log.
                        status = await self._wait(note.job_id, tool, channel, 0)
                elif note.job_id.startswith(self._prefix(tool, definition)):
                    status = await self._submit(note, params, definition, channel)
                elif note.job_id:
                    with suppress(Refused):  # nobody should spend time on a call of the tool as it was
                        status = await self.door.withdraw(note.job_id)
                if status is None or status.state == "withdrawn" or was_interrupted_before(status):
                    note.write(self._prefix(tool, definition) + new_id()[:20])
                    status = await self._submit(note, params, definition, channel)
            except (Refused, BadPayload):
                self.notes.forget(note.job_id)
                raise
            if status.done:
                return self._told(status, tool, earlier=before == (note.job_id, note.started))
        channel.say(status.message.partition(". ")[0])
        if (left := deadline - time.monotonic()) > 0:
            status = await self._wait(status.job_id, tool, channel, left)
        return self._told(status, tool)

    async def _submit(self, note: Note, params: Message, definition: Message, channel: Channel) -> Status:
        """Submit the job, and run it if no person is needed."""
        tool, arguments = params["name"], part(params, "arguments")
        use = part(params, "_meta").get("claudecode/toolUseId")
        claim = use if isinstance(use, str) and re.fullmatch(ID, use) and self.notes.reserve(use) else None

        async def run(payload: Any) -> Message:
            note.write(note.job_id, started=True)
            if claim and json.dumps(payload, sort_keys=True) == json.dumps(arguments, sort_keys=True):
                payload = arguments  # a hook's job may have another order of keys
            return await self._run(note.job_id, tool, payload, channel, has_waited=False)

        status = await self.door.call(
            tool_topic(self.name, tool),
            arguments,
            run,
            job_id=note.job_id,
            claim=claim,
            wait_sec=0,
            work_sec=self.wait_sec,
            enforces=self.enforces,
            context=None if topic_word(tool) == tool else {"tool": tool},
            tool_definition=definition,
        )
        if claim:
            self.notes.release(claim)
        if status.job_id != note.job_id:
            note.write(status.job_id, started=True)
        return status

    def _told(self, status: Status, tool: str, *, earlier: bool = False) -> Message:
        if not status.done:
            handle = f"{status.job_id}/{tool}"
            if status.state == "output_held" and not handle.startswith(self._prefix(tool)):
                self._joined.add(handle)
            advice = f'To check, call the tool `{self.result_tool}` with the handle "{handle}".'
            return no_result(f"{status.message} {advice}")
        self.notes.forget(status.job_id)
        if isinstance(status.error, _ToolChanged):
            raise status.error
        return to_answer(status, *[EARLIER] * earlier)
