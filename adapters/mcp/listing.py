"""Asks a server for its tools, to draft a policy from them. It calls none of them."""

from __future__ import annotations

import asyncio
from typing import Final

from sluicegate.adapters.mcp.messages import CAPABILITIES, PROTOCOL, VERSION, Message, notice, part, tools_in
from sluicegate.adapters.mcp.server import Server
from sluicegate.schemas.errors import Unavailable

LIST_SEC_MAX: Final = 120.0
"""`npx` may have to download the server first."""
PAGES_MAX: Final = 100
_CLIENT: Final = {"name": "sluicegate", "version": "1"}


async def tools_of(server: Server) -> list[Message]:
    """Start a server, list its tools, and end it. Raises BadInput or Unavailable."""
    try:
        async with server, asyncio.timeout(LIST_SEC_MAX):
            return await _pages(server, await _greet(server))
    except TimeoutError:
        raise Unavailable(f"no list of tools within {LIST_SEC_MAX:g} s; check that this is an MCP server") from None


async def _greet(server: Server) -> Message:
    """The params that each request needs. The old way comes first, because old servers may end at an unknown method."""
    if "result" in await server.request(
        "initialize", protocolVersion="2025-11-25", capabilities={}, clientInfo=_CLIENT
    ):
        await server.send(notice("notifications/initialized"))
        return {}
    return {"_meta": {VERSION: "2026-07-28", CAPABILITIES: {}, f"{PROTOCOL}clientInfo": _CLIENT}}


async def _pages(server: Server, params: Message) -> list[Message]:
    tools: list[Message] = []
    for _ in range(PAGES_MAX):
        response = await server.request("tools/list", **params)
        if "result" not in response:
            said = str(part(response, "error").get("message"))[:200]
            raise Unavailable(f"no list of tools ({said!r}); check the server's command or URL")
        tools += tools_in(response)
        if not (cursor := part(response, "result").get("nextCursor")):
            return tools
        params = params | {"cursor": cursor}
    raise Unavailable(f"the list of tools has more than {PAGES_MAX} pages; give those you need with --tools")
