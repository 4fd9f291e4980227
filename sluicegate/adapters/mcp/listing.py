"""Ask an MCP server for the definitions of its tools. This module never calls a tool.

`fetch_tools` lists them once, to draft a policy. The proxy uses `DefinitionCache` before each call, because a server
could change what a tool does after the policy has allowed it. The gate compares the current definition with the one
that the policy has recorded.
"""

from __future__ import annotations

import asyncio
import math
import time
from contextlib import suppress
from typing import Final

from sluicegate.adapters.lifecycle import LOGGER
from sluicegate.adapters.mcp.messages import (
    CAPABILITIES,
    PROTOCOL,
    VERSION,
    Message,
    extract_tools,
    get_object,
    make_notification,
)
from sluicegate.adapters.mcp.server import NoAnswer, Server
from sluicegate.schemas.errors import Unavailable

LIST_SEC_MAX: Final = 120.0
"""The timeout for listing tools. It is long because `npx` may have to download the server first."""
IDLE_SEC_MAX: Final = 20.0
"""How long a call waits for the tool list when the server has no other open request."""
FRESH_SEC: Final = 2.0
PAGES_MAX: Final = 100
_CLIENT: Final = {"name": "sluicegate", "version": "1"}


class ServerDown(NoAnswer):
    """The server does not answer a request for its tools, so no call was sent to it."""


class DefinitionCache:
    """Caches a server's list of tools for `FRESH_SEC`. It must expire, because a server need not announce changes."""

    def __init__(self, server: Server) -> None:
        self._server, self._lock, self._fresh_until = server, asyncio.Lock(), 0.0
        self._tools: list[Message] = []

    def expire(self) -> None:
        """Make the next call fetch the list again, even if a fetch is in progress."""
        self._fresh_until = 0

    async def get(self, tool: str, params: Message) -> Message:
        """Return a tool's definition. Raises ServerDown.

        The result is empty if the server gives no list, does not list the tool, or lists it with different definitions.
        """
        async with self._lock:
            if time.monotonic() >= self._fresh_until:
                self._fresh_until = math.inf  # `expire` may lower this during the fetch, and `min` below keeps that
                try:
                    self._tools = await self._list(params)
                except BaseException:
                    self.expire()
                    raise
                self._fresh_until = min(self._fresh_until, time.monotonic() + FRESH_SEC)
        first, *others = [entry for entry in self._tools if entry["name"] == tool] or [{}]
        return first if all(entry == first for entry in others) else {}

    async def _list(self, params: Message) -> list[Message]:
        is_busy = self._server.open_count > 0
        listing = asyncio.create_task(fetch_all_pages(self._server, params))
        try:
            # Many servers handle one request at a time, so keep waiting while another one is open.
            while True:
                done, _ = await asyncio.wait([listing], timeout=IDLE_SEC_MAX)
                if done or not is_busy:
                    break
                is_busy = self._server.open_count > 1  # the listing itself is one open request
            return await asyncio.wait_for(listing, 0)
        except (Unavailable, TimeoutError) as error:
            if isinstance(error, NoAnswer):  # it is down, so it would not run a call either
                raise ServerDown(str(error)) from None
            LOGGER.warning("%s; a tool with a recorded definition counts as changed", str(error) or "no list of tools")
            return []
        finally:
            listing.cancel()


async def fetch_tools(server: Server) -> list[Message]:
    """Start a server, list its tools, and end it. Raises BadInput or Unavailable."""
    try:
        async with server, asyncio.timeout(LIST_SEC_MAX):
            return await fetch_all_pages(server, await initialize(server))
    except TimeoutError:
        raise Unavailable(f"no list of tools within {LIST_SEC_MAX:g} s; check that this is an MCP server") from None


async def initialize(server: Server) -> Message:
    """Start talking to a server, and return the params that each later request needs.

    `initialize` is tried first, because an old server may exit on a method that it does not know. If that fails, the
    server is assumed to speak revision 2026-07-28, in which each request carries its own `_meta`.
    """
    with suppress(NoAnswer):
        response = await server.request("initialize", protocolVersion="2025-11-25", capabilities={}, clientInfo=_CLIENT)
        if "result" in response:
            await server.send(make_notification("notifications/initialized"))
            return {}
    return {"_meta": {VERSION: "2026-07-28", CAPABILITIES: {}, f"{PROTOCOL}clientInfo": _CLIENT}}


async def fetch_all_pages(server: Server, params: Message) -> list[Message]:
    """List the tools of a running server. Raises Unavailable."""
    tools: list[Message] = []
    for _ in range(PAGES_MAX):
        response = await server.request("tools/list", **params)
        if "result" not in response:
            detail = str(get_object(response, "error").get("message"))[:200]
            raise Unavailable(f"no list of tools ({detail!r}); check the server's command or URL")
        tools += extract_tools(response)
        if not (cursor := get_object(response, "result").get("nextCursor")):
            return tools
        params = params | {"cursor": cursor}
    raise Unavailable(f"the list of tools has more than {PAGES_MAX} pages; give those you need with --tools")
