"""Asks a server for its tools: to draft a policy from them, and to notice when one changes. It calls none of them."""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress
from typing import Final

from sluicegate.adapters.life import LOGGER
from sluicegate.adapters.mcp.messages import CAPABILITIES, PROTOCOL, VERSION, Message, notice, part, tools_in
from sluicegate.adapters.mcp.server import NoAnswer, Server
from sluicegate.schemas.errors import Unavailable

LIST_SEC_MAX: Final = 120.0
"""`npx` may have to download the server first."""
IDLE_SEC_MAX: Final = 20.0
"""How long a call waits for the list of a server that has nothing else to do."""
FRESH_SEC: Final = 2.0
PAGES_MAX: Final = 100
_CLIENT: Final = {"name": "sluicegate", "version": "1"}


class ServerDown(NoAnswer):
    """The server does not answer a request for its tools, so no call was sent to it."""


class Definitions:
    """The tools as a server lists them now. It need not announce a change, so a list counts for `FRESH_SEC` only."""

    def __init__(self, server: Server) -> None:
        self._server, self._lock, self._fresh_until = server, asyncio.Lock(), 0.0
        self._tools: list[Message] = []

    def expire(self) -> None:
        """Let the next call list again, also if a list is on its way."""
        self._fresh_until = 0

    async def get(self, tool: str, params: Message) -> Message:
        """A tool's entry; empty if the server has none, several that differ, or no list. Raises ServerDown."""
        async with self._lock:
            if time.monotonic() >= self._fresh_until:
                self._fresh_until = math.inf
                try:
                    self._tools = await self._list(params)
                except BaseException:
                    self.expire()
                    raise
                self._fresh_until = min(self._fresh_until, time.monotonic() + FRESH_SEC)
        first, *others = [each for each in self._tools if each["name"] == tool] or [{}]
        return first if all(each == first for each in others) else {}

    async def _list(self, params: Message) -> list[Message]:
        is_busy, listing = self._server.open_count > 0, asyncio.create_task(_pages(self._server, params))
        try:
            # Many servers answer one request after the other.
            while not (await asyncio.wait([listing], timeout=IDLE_SEC_MAX))[0] and is_busy:
                is_busy = self._server.open_count > 1
            return await asyncio.wait_for(listing, 0)
        except (Unavailable, TimeoutError) as error:
            if isinstance(error, NoAnswer):  # it is down, so it would not run a call either
                raise ServerDown(str(error)) from None
            LOGGER.warning("%s; a tool with a recorded definition counts as changed", str(error) or "no list of tools")
            return []
        finally:
            listing.cancel()


async def tools_of(server: Server) -> list[Message]:
    """Start a server, list its tools, and end it. Raises BadInput or Unavailable."""
    try:
        async with server, asyncio.timeout(LIST_SEC_MAX):
            return await _pages(server, await _greet(server))
    except TimeoutError:
        raise Unavailable(f"no list of tools within {LIST_SEC_MAX:g} s; check that this is an MCP server") from None


async def _greet(server: Server) -> Message:
    """The params that each request needs. The old way comes first, because old servers may end at an unknown method."""
    with suppress(NoAnswer):
        hello = await server.request("initialize", protocolVersion="2025-11-25", capabilities={}, clientInfo=_CLIENT)
        if "result" in hello:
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
