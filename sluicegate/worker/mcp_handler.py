"""A ready-made handler that runs each job as a tool call on an MCP server.

With this handler the worker holds the server's credentials, not the agent. The job's topic selects the tool, and its
payload is the tool's arguments. If the server repeats a credential in its answer, the agent gets `[REDACTED]` instead.

The server runs inside the handler's sandbox, so the job's limits apply to the server too. By default it is started anew
for each job. If the worker keeps the handler's process for a conversation, the server stays with that process.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote

from sluicegate.adapters.mcp.command import build_server
from sluicegate.adapters.mcp.listing import fetch_all_pages, initialize
from sluicegate.adapters.mcp.messages import NO_METHOD, Message, get_object, make_error, make_result
from sluicegate.adapters.mcp.server import NoAnswer, Server
from sluicegate.files.names import tool_topic
from sluicegate.policies.output.redaction import REDACTED
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.tool_definitions import definition_hash, definition_text
from sluicegate.worker.handler.call import Call, ErrorOutput

SECRET_CHARS_MIN: Final = 8
"""Shorter secrets are not redacted, because they would also match ordinary text."""
_SECRET_HEADER: Final = re.compile(r"[\w-]*(?:auth|cookie|key|secret|token)[\w-]*:\s*(?:\w+ +)?(.+?)\s*", re.IGNORECASE)
"""Matches a header with a name like `Authorization`. Group 1 is its value, without a scheme such as `Bearer`."""
_RESULT_KEYS: Final = ("content", "structuredContent", "isError")
STATE_LOST: Final = (
    "The tool's server was restarted before this call, so the state that earlier calls left in it, such as an open "
    "page or a transaction, is gone."
)


class ToolFailed(Exception):
    """The MCP server has answered with an error. The message is for the model."""


class NotRun(ToolFailed):
    """The tool was not called. The agent API knows this class by its name, and tells the model that a retry is safe."""


@dataclass
class McpHandler:
    """Calls the tools of the MCP server ``name``. ``command`` is the server's command line or its URL.

    The values of the environment variables ``secret_names``, and of headers that are named like secrets, are removed
    from every result and error message.
    """

    name: str
    command: Sequence[str]
    headers: Sequence[str]
    secret_names: Sequence[str]
    _open: AsyncExitStack = field(default_factory=AsyncExitStack, init=False)
    _session: tuple[Server, Message] | None = field(default=None, init=False)
    """The running server of this process, and the parameters that each request to it needs."""

    async def __call__(self, call: Call) -> Any:
        """Return the tool's result. Raises ToolFailed, or NoAnswer if the server ends during the call."""
        in_headers = [found[1] for found in map(_SECRET_HEADER.fullmatch, self.headers) if found]
        values = [*(os.environ[name] for name in self.secret_names), *in_headers]
        secrets = [value for value in values if len(value) >= SECRET_CHARS_MIN]
        # A server may repeat a secret in an escaped form: in a URL, in JSON, or in Python's notation.
        forms = {
            form
            for value in secrets
            for form in (value, quote(value, safe=""), json.dumps(value)[1:-1], repr(value)[1:-1])
        }
        longest_first = sorted(forms, key=len, reverse=True)
        try:
            result = _redact(await self._call_tool(call), longest_first)
        except (ToolFailed, Unavailable) as error:
            kind = type(error) if isinstance(error, ToolFailed) else NoAnswer
            raise kind(_redact(str(error), longest_first)) from None
        return ErrorOutput(result) if result.pop("isError", False) else result

    async def _call_tool(self, call: Call) -> Message:
        had_session = self._session
        try:
            server, params, tools = await self._list_tools()
            is_restarted = call.has_lost_state or had_session not in (None, self._session)
            name = self._find_tool(call, tools)
            response = await server.request("tools/call", name=name, arguments=call.payload, **params)
        finally:
            if not call.keeps_process:
                await self._open.aclose()
        result, notes = get_object(response, "result"), [STATE_LOST] if is_restarted else []
        if "content" not in result:
            raise ToolFailed("\n".join([*notes, str(get_object(response, "error").get("message"))]))
        if notes and isinstance(result["content"], list):
            result["content"].append({"type": "text", "text": STATE_LOST})
        return {key: result[key] for key in _RESULT_KEYS if key in result}

    async def _list_tools(self) -> tuple[Server, Message, list[Message]]:
        """Return the server, its parameters and its tools. Start it unless it runs already. Raises NotRun."""
        if self._session is not None:
            with suppress(Unavailable):
                return *self._session, await fetch_all_pages(*self._session)
        await self._open.aclose()
        server = build_server(self.command, self.headers)
        _decline_requests(server)
        try:
            await self._open.enter_async_context(server)
            self._session = server, await initialize(server)
            return *self._session, await fetch_all_pages(*self._session)
        except (BadInput, Unavailable) as error:
            raise NotRun(str(error)) from None

    def _find_tool(self, call: Call, tools: list[Message]) -> str:
        """Return the name of the tool for the job's topic.

        Raises NotRun unless exactly one tool matches and its definition is the one that the policy has recorded.
        """
        found = [tool for tool in tools if tool_topic(self.name, tool["name"]) == call.topic]
        if len(found) != 1:
            raise NotRun(f"the server has {len(found)} tools for `{call.topic}`, not one")
        if call.tool_hash not in (None, definition_hash(definition_text(found[0]))):
            advice = "an operator must check it, remove its entry from actions.yaml, and draft again"
            raise NotRun(f"the server has changed this tool since it was allowed; {advice}")
        return str(found[0]["name"])


def _decline_requests(server: Server) -> None:
    """Refuse every request of the server except `ping`. Without any answer, the server would wait forever."""
    sending = []  # asyncio keeps only weak references to tasks

    def answer(message: Message) -> None:
        if "id" in message:
            refusal = make_error(message, NO_METHOD, "a worker has no user and no model to ask")
            reply = make_result(message, {}) if message.get("method") == "ping" else refusal
            sending.append(asyncio.create_task(server.send(reply)))

    server.on_message = answer


def _redact(value: Any, secrets: Sequence[str]) -> Any:
    if isinstance(value, dict):
        return {_redact(key, secrets): _redact(item, secrets) for key, item in value.items()}
    if isinstance(value, list):
        return [_redact(item, secrets) for item in value]
    if isinstance(value, int) and str(value) in secrets:
        return REDACTED
    if isinstance(value, str):
        for secret in secrets:
            value = value.replace(secret, REDACTED)
    return value
