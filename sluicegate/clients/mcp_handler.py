"""A worker's handler that passes each job to an MCP server.

The server is started anew for each job, inside the handler's sandbox. So the job's limits on time and network hold for
it too, and it keeps nothing in memory from one job to the next.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from sluicegate.adapters.mcp.command import build_server
from sluicegate.adapters.mcp.listing import initialize
from sluicegate.adapters.mcp.messages import get_object
from sluicegate.clients.handler.call import Call

_RESULT_KEYS: Final = ("content", "structuredContent")


class ToolFailed(Exception):
    """The MCP server has answered with an error."""


@dataclass(frozen=True)
class McpHandler:
    """Calls the tools of the server that ``command`` starts or names by URL. ``tools`` has their names by topic."""

    command: Sequence[str]
    headers: Sequence[str]
    tools: Mapping[str, str]

    async def __call__(self, call: Call) -> Any:
        """Return the tool's result. Raises ToolFailed, or Unavailable if the server does not answer."""
        if call.topic not in self.tools:
            raise ToolFailed(f"the server had no tool for `{call.topic}` when its worker started")
        async with build_server(self.command, self.headers) as server:
            params = await initialize(server)
            if params:  # since revision 2026-07-28 some arguments are also headers, which the list of tools names
                await server.request("tools/list", **params)
            response = await server.request("tools/call", name=self.tools[call.topic], arguments=call.payload, **params)
        result = get_object(response, "result")
        if result.get("isError") or "content" not in result:
            texts = [get_object(block).get("text") for block in result.get("content") or ()]
            raise ToolFailed("\n".join(map(str, filter(None, texts))) or get_object(response, "error").get("message"))
        return {key: result[key] for key in _RESULT_KEYS if key in result}
