"""A tool call as a job of the door, and what the model reads about it."""

from __future__ import annotations

import re
import time
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final

from sluicegate.adapters.client import AsyncDoor, Refused, Status, message_of, new_id
from sluicegate.adapters.life import LOGGER
from sluicegate.adapters.mcp.messages import Message, part
from sluicegate.adapters.mcp.notes import Note, Notes, digest
from sluicegate.schemas.errors import BadPayload, SluicegateError
from sluicegate.schemas.files.names import ID, RESULT_TOOL, tool_topic, topic_word

RESULT_DEFINITION: Final[Message] = {
    "name": RESULT_TOOL,
    "description": "Check on a call that gave a handle. An approved call runs now, once, and gives its result.",
    "inputSchema": {"type": "object", "properties": {"handle": {"type": "string"}}, "required": ["handle"]},
}
NO_HANDLE: Final = "This server has no call with this handle. Give the handle exactly as you got it."
EARLIER: Final = "This is the result of an equal call that was made earlier. Nothing new has run."
LOST: Final = "An equal call has started before, and its result is lost. Do not repeat it. Ask the user to check."

Run = Callable[[str, Any], Awaitable[Any]]
"""Runs a tool with arguments."""


def _texts(*texts: str) -> list[Message]:
    return [{"type": "text", "text": text} for text in texts]


def _no_result(text: str) -> Message:
    """Also a call that waits is an error, so that no program takes it for done."""
    return {"content": _texts(text), "isError": True}


@dataclass
class Jobs:
    """The jobs of one server. After ``wait_sec`` seconds a call that waits is answered with a handle."""

    door: AsyncDoor
    name: str
    identity: tuple[str, ...]
    notes: Notes
    wait_sec: float
    enforces: Collection[str]
    _joined: set[str] = field(default_factory=set)
    """Handles of jobs that a hook submitted."""

    async def result(self, params: Message, run: Run, say: Callable[[str], None]) -> Message:
        """The result for the ``params`` of `tools/call`. ``say`` gets a text for the user when a wait begins."""
        try:
            if topic_word(params["name"]) == RESULT_TOOL:
                return await self._again(str(part(params, "arguments").get("handle")), run)
            return await self._call(params, run, say)
        except SluicegateError as error:
            LOGGER.warning("%s", error)
            code = getattr(error, "code", "")
            if code == "unknown_topic":
                LOGGER.warning("an operator adds this server with `sluicegate policy draft --name %s`", self.name)
            return _no_result(LOST if code == "unknown_job" else message_of(error))

    def _prefix(self, tool: str) -> str:
        """How job ids begin. A handle thus cannot spend an approval on another tool or server."""
        return f"mcp-{digest(self.name, self.identity, tool)[:16]}-"

    async def _again(self, handle: str, run: Run) -> Message:
        job_id, _, tool = handle.partition("/")
        if handle not in self._joined and not re.fullmatch(f"{self._prefix(tool)}[0-9a-f]+", job_id):
            return _no_result(NO_HANDLE)
        try:
            return self._told(await self._wait(job_id, tool, run, self.wait_sec), tool)
        except Refused as error:
            if error.code != "unknown_job":
                raise
            return _no_result(NO_HANDLE)

    async def _wait(self, job_id: str, tool: str, run: Run, wait_sec: float) -> Status:
        return await self.door.resume(job_id, partial(run, tool), wait_sec=wait_sec, work_sec=0, enforces=self.enforces)

    async def _call(self, params: Message, run: Run, say: Callable[[str], None]) -> Message:
        tool, deadline = params["name"], time.monotonic() + self.wait_sec
        async with self.notes.of(tool, part(params, "arguments")) as note:
            try:
                before, status = (note.job_id, note.started), None
                if note.started:
                    status = await self.door.get(note.job_id, wait_sec=0)
                elif note.job_id:
                    status = await self._submit(note, params, run)
                if status is None or status.state == "withdrawn":
                    note.write(self._prefix(tool) + new_id()[:20])
                    status = await self._submit(note, params, run)
            except (Refused, BadPayload):
                self.notes.forget(note.job_id)
                raise
            if status.done:
                return self._told(status, tool, earlier=before == (note.job_id, note.started))
        say(status.message.partition(". ")[0])
        if (left := deadline - time.monotonic()) > 0:
            status = await self._wait(status.job_id, tool, run, left)
        return self._told(status, tool)

    async def _submit(self, note: Note, params: Message, run: Run) -> Status:
        """Submit the job, and run it if no person is needed."""
        tool, use = params["name"], part(params, "_meta").get("claudecode/toolUseId")

        async def noted(payload: Any) -> Any:
            note.write(note.job_id, started=True)  # the same tool use id would get the permission a second time
            return await run(tool, payload)

        status = await self.door.call(
            tool_topic(self.name, tool),
            part(params, "arguments"),
            noted,
            job_id=note.job_id,
            claim=use if isinstance(use, str) and re.fullmatch(ID, use) else None,
            wait_sec=0,
            work_sec=self.wait_sec,
            enforces=self.enforces,
            context=None if topic_word(tool) == tool else {"tool": tool},
        )
        if status.job_id != note.job_id:
            note.write(status.job_id, started=True)
        return status

    def _told(self, status: Status, tool: str, *, earlier: bool = False) -> Message:
        if not status.done:
            handle = f"{status.job_id}/{tool}"
            if status.state == "output_held" and not handle.startswith(self._prefix(tool)):
                self._joined.add(handle)
            return _no_result(f'{status.message} To check, call the tool `{RESULT_TOOL}` with the handle "{handle}".')
        self.notes.forget(status.job_id)
        notes = [EARLIER] * earlier
        if status.run_by == "agent" and isinstance(part(status.output).get("content"), list):
            result = {
                key: status.output[key] for key in ("content", "structuredContent", "_meta") if key in status.output
            }
            result["content"] = [_usable(block) for block in result["content"]]
        else:
            result = {"content": _texts(status.text)}
        if status.review == "redacted":  # else the model may write the marks back into a file
            notes.append(status.message)
        return result | {"content": [*result["content"], *_texts(*notes)], "isError": not status.ok}


def _usable(block: Any) -> Any:
    """Clients reject a whole result if base64 in it is broken."""
    encoded = part(block).get("data") or part(block, "resource").get("blob")
    return _texts("[REDACTED]")[0] if isinstance(encoded, str) and "[REDACTED]" in encoded else block
