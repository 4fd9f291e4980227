"""A server that is reached by streamable HTTP: with a session before revision 2026-07-28, and without one since."""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Iterator, Mapping
from contextlib import aclosing, suppress
from typing import Any, Final, NamedTuple, Self
from urllib.parse import SplitResult, urljoin, urlsplit

import httpcore2

from sluicegate.adapters.client import new_id
from sluicegate.adapters.mcp.messages import (
    MESSAGE_BYTES_MAX,
    VERSION,
    Message,
    line_of,
    notice,
    parsed,
    part,
    tools_in,
)
from sluicegate.adapters.mcp.server import ANSWER_SEC_MAX, END_SEC_MAX, NewSession, NoAnswer, Server
from sluicegate.adapters.transport import ERRORS, get_header, make_request, parse_url, pool_options, read_events

CONNECT_SEC_MAX: Final = 10.0
AGAIN_SEC: Final = 1.0
TRIES_MAX: Final = 5
"""For redirects, and for connections to a server that restarts."""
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


def _redirected(url: SplitResult, location: str) -> SplitResult:
    """Raises NoAnswer for another origin, which must get neither credentials nor session nor arguments."""
    target = parse_url(urljoin(url.geturl(), location)) or urlsplit("")
    moved = url._replace(path=target.path, query=target.query)
    if target.hostname == url.hostname and (target.scheme, target.port) == (url.scheme, url.port):
        return moved
    if target.hostname == url.hostname and target.port is url.port is None:  # behind a TLS proxy, servers say `http`
        return moved._replace(scheme="https")
    where = f"{target.scheme}://{target.netloc.rpartition('@')[2]}"
    raise NoAnswer(f"the MCP server redirects to `{where}`; if you trust that, give the URL there")


class _Reply(NamedTuple):
    """The HTTP status, the id of the last event of a stream, and the JSON of another body."""

    status: int
    last_event: str = ""
    body: Any = None


class Remote(Server):
    """A message is posted again only if the server cannot have run it. Raises BadInput for an unusable proxy."""

    def __init__(self, url: str, headers: Mapping[str, str]) -> None:
        super().__init__(url, *headers.values())  # they may choose the account
        self._url = urlsplit(url)
        self._headers = {**headers, "Accept": "application/json, text/event-stream", "Content-Type": "application/json"}
        # No connection is kept. If such a one breaks, nobody knows whether the server got the call.
        self._http = httpcore2.AsyncConnectionPool(**pool_options(self._url, idle_max=0))
        self._cookies: dict[str, str] = {}
        """A load balancer may keep a session on one server by them. All requests go to one origin."""
        self._schemas: dict[str, Any] = {}
        self._listening: asyncio.Task[None] | None = None
        self._hello: Message = {}
        self._session: dict[str, str] = {}
        """Its headers. Each session has a new dictionary."""
        self._renewing = asyncio.Lock()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._listening is not None:
            self._listening.cancel()
        if SESSION in self._session:
            with suppress(*ERRORS, NoAnswer, TimeoutError):
                await asyncio.wait_for(self._exchange(None, "DELETE", self._session), END_SEC_MAX)
        await self._http.aclose()

    async def ask(self, request: Message) -> Message:
        try:
            response = await super().ask(request)
        except NewSession:
            if request["method"] == "tools/call":  # the caller first looks whether it is still the same tool
                raise
            response = await super().ask(request)
        if request["method"] == "tools/list":
            self._schemas |= {tool["name"]: tool.get("inputSchema") for tool in tools_in(response)}
        elif request["method"] == "initialize" and (revision := part(response, "result").get("protocolVersion")):
            self._hello, self._session[REVISION] = part(request, "params"), _header(revision)
        return response

    async def send(self, message: Message) -> None:
        asked, method = message.get("id") if "method" in message else None, message.get("method")
        try:
            if asked is not None and method != "initialize":
                async with self._renewing:
                    pass
            await self._post(asked, message, {} if method == "initialize" else self._session)
        except NoAnswer as error:
            self._settle(asked, error)
        except ERRORS as error:  # its text may quote a header
            is_untrusted = "CERTIFICATE_VERIFY_FAILED" in str(error)
            why = "untrusted certificate; name your CA in SSL_CERT_FILE" if is_untrusted else type(error).__name__
            self._settle(asked, NoAnswer(f"the MCP server gave no answer: {why}"))
        if method == "notifications/initialized":
            if self._listening is not None:
                self._listening.cancel()
            self._listening = asyncio.create_task(self._listen())

    async def _post(self, asked: Any, message: Message, session: dict[str, str]) -> None:
        reply = await self._exchange(asked, "POST", session | self._routing(message), message)
        if asked in self._asked and await self._has_ended(asked, session, reply):
            await asyncio.shield(self._renew(session))  # a half-made session would be of no use to the next request
            raise NewSession("the MCP server ends each session at once")
        while reply.last_event and asked in self._asked:  # a server may close the stream and send the rest on a new one
            await asyncio.sleep(AGAIN_SEC)
            reply = await self._exchange(asked, "GET", self._session | {"Last-Event-ID": reply.last_event})
        # An error may lack the id, and the client needs its code to try another revision.
        self._receive(reply.body | {"id": asked} if "code" in part(reply.body, "error") else reply.body)
        if asked in self._asked:
            advice = "give its credentials with --header" if reply.status in (401, 403) else "check its URL"
            advice = "try again later" if reply.status == 429 or reply.status > 500 else advice
            raise NoAnswer(f"the MCP server gave no answer: HTTP {reply.status}; {advice}")

    async def _has_ended(self, asked: Any, session: dict[str, str], reply: _Reply) -> bool:
        """The standard says 404, and many servers say 400. If that may be a tool's own error, a ping decides."""
        if SESSION not in session or reply.status not in (400, 404):
            return False
        if reply.status == 404 and part(reply.body).get("id") != asked:
            return True
        ping = notice("ping") | {"id": new_id()}
        return (await self._exchange(ping["id"], "POST", session, ping)).status == reply.status

    async def _renew(self, ended: dict[str, str]) -> None:
        async with self._renewing:
            if self._session is not ended:
                return
            hello: Message = {}
            with suppress(NoAnswer):
                hello = await self.request("initialize", **self._hello)
            if "result" not in hello:
                self._session = ended  # so that the next request tries again
                raise NoAnswer("the MCP server has ended its session and gives no new one")
            await self.send(notice("notifications/initialized"))
            self.heard(notice("notifications/tools/list_changed"))

    def _routing(self, message: Message) -> dict[str, str]:
        params = part(message, "params")
        if VERSION not in part(params, "_meta"):
            return {}
        name = params.get("name", params.get("uri"))
        found = {REVISION: params["_meta"][VERSION], "Mcp-Method": message["method"], "Mcp-Name": name}
        if message["method"] == "tools/call":
            found.update(_mirrored(self._schemas.get(params["name"]), params["arguments"]))
        return {name: _header(value) for name, value in found.items() if value is not None}

    async def _open(self, method: str, headers: dict[str, str], message: Message | None) -> httpcore2.Response:
        url, content = self._url, None if message is None else line_of(message)
        for tries_left in reversed(range(TRIES_MAX)):
            cookies = {"Cookie": "; ".join(self._cookies.values())} if self._cookies else {}
            sent = cookies | self._headers | headers
            try:
                request = make_request(method, url, sent, content, CONNECT_SEC_MAX, ANSWER_SEC_MAX)
                response = await self._http.handle_async_request(request)
            except httpcore2.ConnectError:
                if not (tries_left and self._hello):
                    raise
                await asyncio.sleep(AGAIN_SEC)
                continue
            given = (
                value.decode("ascii", "ignore") for name, value in response.headers if name.lower() == b"set-cookie"
            )
            self._cookies |= {cookie.partition("=")[0]: cookie.partition(";")[0] for cookie in given}
            if response.status not in (307, 308) or not (location := get_header(response, "Location")):
                return response
            await response.aclose()
            url = _redirected(url, location)
        raise NoAnswer("the MCP server redirects again and again; check its URL")

    async def _exchange(
        self, asked: Any, method: str, headers: dict[str, str], message: Message | None = None
    ) -> _Reply:
        """Read until the request with the id ``asked`` is answered."""
        async with aclosing(await self._open(method, headers, message)) as response:
            if response.status < 300 and part(message).get("method") == "initialize":
                session = get_header(response, SESSION)
                self._session = {SESSION: session} if session else {}
            if get_header(response, "Content-Type").startswith("text/event-stream"):
                last = headers.get("Last-Event-ID", "")
                with suppress(httpcore2.NetworkError, httpcore2.RemoteProtocolError):  # a broken stream can go on too
                    async for event_id, data in read_events(response, MESSAGE_BYTES_MAX):
                        last = event_id or last
                        self._receive(parsed(data))
                        if asked is not None and asked not in self._asked:
                            break
                return _Reply(response.status, last)
            content = bytearray()
            async for chunk in response.aiter_stream():
                content += chunk
                if len(content) > MESSAGE_BYTES_MAX:
                    break
            return _Reply(response.status, body=parsed(bytes(content)))

    async def _listen(self) -> None:
        """The stream for what the server says unasked, for as long as it offers one."""
        with suppress(NoAnswer):
            while True:
                with suppress(*ERRORS):
                    if (await self._exchange(None, "GET", self._session)).status != 200:
                        return
                await asyncio.sleep(AGAIN_SEC)
