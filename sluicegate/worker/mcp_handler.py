"""A ready-made handler that runs each job as a tool call on an MCP server.

With this handler the worker holds the server's credentials, not the agent. The job's topic selects the tool, and its
payload is the tool's arguments. If the server repeats a credential in its answer, the agent gets `[REDACTED]` instead.

The server is started anew for each job, inside the handler's sandbox. So the job's limits on time and network apply to
the server too, and the server keeps nothing in memory from one job to the next.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Final
from urllib.parse import quote

from sluicegate.adapters.mcp.command import build_server
from sluicegate.adapters.mcp.listing import fetch_all_pages, initialize
from sluicegate.adapters.mcp.messages import NO_METHOD, Message, get_object, make_error, make_result
from sluicegate.adapters.mcp.server import Server
from sluicegate.files.names import tool_topic
from sluicegate.policies.output.redaction import REDACTED
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.tool_definitions import definition_hash, definition_text
from sluicegate.worker.handler.call import Call

SECRET_CHARS_MIN: Final = 8
"""Shorter secrets are not redacted, because they would also match ordinary text."""
_SECRET_HEADER: Final = re.compile(r"[\w-]*(?:auth|cookie|key|secret|token)[\w-]*:\s*(?:\w+ +)?(.+?)\s*", re.IGNORECASE)
"""Matches a header with a name like `Authorization`. Group 1 is its value, without a scheme such as `Bearer`."""
_RESULT_KEYS: Final = ("content", "structuredContent")


class ToolFailed(Exception):
    """The MCP server has answered with an error, or the tool was not called. The message is for the model."""


@dataclass(frozen=True)
class McpHandler:
    """Calls the tools of the MCP server ``name``. ``command`` is the server's command line or its URL.

    The values of the environment variables ``secret_names``, and of headers that are named like secrets, are removed
    from every result and error message.
    """

    name: str
    command: Sequence[str]
    headers: Sequence[str]
    secret_names: Sequence[str]

    async def __call__(self, call: Call) -> Any:
        """Return the tool's result. Raises ToolFailed, or Unavailable if the server ends during the call."""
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
            return _redact(await self._call_tool(call), longest_first)
        except (ToolFailed, Unavailable) as error:
            kind = ToolFailed if isinstance(error, ToolFailed) else Unavailable
            raise kind(_redact(str(error), longest_first)) from None

    async def _call_tool(self, call: Call) -> Message:
        server = build_server(self.command, self.headers)
        _decline_requests(server)
        async with server:
            try:
                params = await initialize(server)
                tools = await fetch_all_pages(server, params)
            except Unavailable as error:
                raise ToolFailed(f"This call has not run: {error}") from None
            name = self._find_tool(call, tools)
            response = await server.request("tools/call", name=name, arguments=call.payload, **params)
        result = get_object(response, "result")
        if result.get("isError") or "content" not in result:
            texts = [get_object(block).get("text") for block in result.get("content") or ()]
            error_text = "\n".join(str(text) for text in texts if text)
            raise ToolFailed(error_text or get_object(response, "error").get("message"))
        return {key: result[key] for key in _RESULT_KEYS if key in result}

    def _find_tool(self, call: Call, tools: list[Message]) -> str:
        """Return the name of the tool for the job's topic.

        Raises ToolFailed unless exactly one tool matches and its definition is the one that the policy has recorded.
        """
        found = [tool for tool in tools if tool_topic(self.name, tool["name"]) == call.topic]
        if len(found) != 1:
            raise ToolFailed(f"This call has not run: the server has {len(found)} tools for `{call.topic}`, not one")
        if call.tool_hash not in (None, definition_hash(definition_text(found[0]))):
            advice = "an operator must check it, remove its entry from actions.yaml, and draft again"
            raise ToolFailed(f"This call has not run: the server has changed this tool since it was allowed; {advice}")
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
