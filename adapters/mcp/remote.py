"""A server that is reached by streamable HTTP: with a session before revision 2026-07-28, and without one since."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import Any, Final, Self

import httpx2

from sluicegate.adapters.mcp.messages import (
    INTERNAL,
    MESSAGE_BYTES_MAX,
    VERSION,
    Message,
    failure,
    line_of,
    parsed,
    part,
    tools_in,
)
from sluicegate.adapters.mcp.server import ANSWER_SEC_MAX, END_SEC_MAX, Server

CONNECT_SEC_MAX: Final = 10.0
AGAIN_SEC: Final = 1.0
SESSION, REVISION = "Mcp-Session-Id", "MCP-Protocol-Version"


def _header(value: Any) -> str:
    text = value if isinstance(value, str) else json.dumps(value)
    if text.isascii() and text.isprintable() and text == text.strip() and not text.startswith("=?base64?"):
        return text
    return f"=?base64?{base64.b64encode(text.encode(errors='replace')).decode()}?="


def _mirrored(schema: Any, arguments: Any) -> Iterator[tuple[str, Any]]:
    """The arguments that a tool's schema wants as headers too."""
    for name, value in part(arguments).items():
        inner = part(schema, "properties", name)
        if "x-mcp-header" in inner:
            yield f"Mcp-Param-{inner['x-mcp-header']}", value
        elif inner:
            yield from _mirrored(inner, value)


class Remote(Server):
    """No message is posted twice, and no redirect is followed. It is ``gone`` when its session has ended."""

    def __init__(self, url: str, headers: Mapping[str, str]) -> None:
        super().__init__(url)
        kinds = {"Accept": "application/json, text/event-stream", "Content-Type": "application/json"}
        timeout = httpx2.Timeout(ANSWER_SEC_MAX, connect=CONNECT_SEC_MAX)
        self._url, self._http = url, httpx2.AsyncClient(headers={**headers, **kinds}, timeout=timeout)
        self._schemas: dict[str, Any] = {}
        self._listening: asyncio.Task[None] | None = None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._listening is not None:
            self._listening.cancel()
        if SESSION in self._http.headers:
            with suppress(httpx2.HTTPError):
                await self._http.delete(self._url, timeout=END_SEC_MAX)
        await self._http.aclose()

    async def ask(self, request: Message) -> Message:
        response = await super().ask(request)
        if request["method"] == "tools/list":
            self._schemas |= {tool["name"]: tool.get("inputSchema") for tool in tools_in(response)}
        elif request["method"] == "initialize" and (revision := part(response, "result").get("protocolVersion")):
            self._http.headers[REVISION] = _header(revision)
        return response

    async def send(self, message: Message) -> None:
        asked = message.get("id") if "method" in message else None
        try:
            status, last = await self._exchange(asked, "POST", self._routing(message), line_of(message))
            while last and asked in self._asked:  # a server may close the stream and send the rest on a new one
                await asyncio.sleep(AGAIN_SEC)
                status, last = await self._exchange(asked, "GET", {"Last-Event-ID": last})
            why = f"HTTP {status}{'; give its credentials with --header' if status in (401, 403) else ''}"
        except httpx2.HTTPError as error:
            why = type(error).__name__  # its text may quote a header
        self._receive(failure({"id": asked}, INTERNAL, f"the MCP server gave no answer: {why}"))
        if message.get("method") == "notifications/initialized" and self._listening is None:
            self._listening = asyncio.create_task(self._listen())

    def _routing(self, message: Message) -> dict[str, str]:
        params = part(message, "params")
        if VERSION not in part(params, "_meta"):
            return {}
        name = params.get("name", params.get("uri"))
        found = {REVISION: params["_meta"][VERSION], "Mcp-Method": message["method"], "Mcp-Name": name}
        if message["method"] == "tools/call":
            found.update(_mirrored(self._schemas.get(params["name"]), params["arguments"]))
        return {name: _header(value) for name, value in found.items() if value is not None}

    async def _exchange(
        self, asked: Any, method: str, headers: dict[str, str], body: bytes | None = None
    ) -> tuple[int, str]:
        """Read until the request with the id ``asked`` is answered; the HTTP status and the id of the last event."""
        async with self._http.stream(method, self._url, headers=headers, content=body) as response:
            if response.is_success and SESSION in response.headers:
                self._http.headers[SESSION] = response.headers[SESSION]
            elif response.status_code == 404 and method == "POST" and SESSION in self._http.headers:
                self.gone.set()
            if response.headers.get("Content-Type", "").startswith("text/event-stream"):
                last = headers.get("Last-Event-ID", "")
                async for event in httpx2.EventSource(response, MESSAGE_BYTES_MAX):
                    last = event.id or last
                    self._receive(parsed(event.data))
                    if asked is not None and asked not in self._asked:
                        break
                return response.status_code, last
            content = bytearray()
            async for chunk in response.aiter_bytes():
                content += chunk
                if len(content) > MESSAGE_BYTES_MAX:
                    break
            value = parsed(bytes(content))
            # An error may lack the id, and the client needs its code to try another revision.
            self._receive(value | {"id": asked} if "code" in part(value, "error") else value)
            return response.status_code, ""

    async def _listen(self) -> None:
        """The stream for what the server says unasked, for as long as it offers one."""
        while True:
            with suppress(httpx2.HTTPError):
                if (await self._exchange(None, "GET", {}))[0] != 200:
                    return
            await asyncio.sleep(AGAIN_SEC)
