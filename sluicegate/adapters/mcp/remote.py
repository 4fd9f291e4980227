"""The MCP proxy's connection to a remote MCP server, over the protocol's "streamable HTTP" transport.

    async with HttpServer("https://tools.example.com/mcp", {"Authorization": "Bearer ..."}) as server:
        await server.request("initialize", protocolVersion="2025-11-25", capabilities={}, clientInfo={"name": "me"})
        await server.send(make_notification("notifications/initialized"))
        response = await server.request("tools/list")

`HttpServer` is an HTTP client: it stands for the remote server, as `StdioServer` stands for a local process. It
protects against running a tool twice, so it resends a message only if the server cannot have run it. It also keeps
credentials from other hosts, by refusing redirects to another origin.

Before MCP revision 2026-07-28, `initialize` may start a session, which this module renews when the server ends it.
From that revision on there are no sessions, and each request repeats its revision, method and name in headers.
"""

from __future__ import annotations

import asyncio
import base64
import json
from collections.abc import Iterator, Mapping
from contextlib import aclosing, suppress
from typing import Any, Final, NamedTuple, Self
from urllib.parse import SplitResult, unquote, urljoin, urlsplit

import httpx2

from sluicegate.adapters.client import new_id
from sluicegate.adapters.mcp.messages import (
    MESSAGE_BYTES_MAX,
    VERSION,
    Message,
    encode_line,
    extract_tools,
    get_object,
    make_notification,
    parse_json,
)
from sluicegate.adapters.mcp.server import END_SEC_MAX, RESPONSE_TIMEOUT_SEC, NewSession, NoAnswer, Server
from sluicegate.outbound.endpoint import REQUEST_ERRORS, USER_AGENT, Endpoint, parse_url

CONNECT_SEC_MAX: Final = 10.0
RETRY_DELAY_SEC: Final = 1.0
TRIES_MAX: Final = 5
"""The limit on redirects, and on connection attempts while a server restarts."""
SESSION, REVISION = "Mcp-Session-Id", "MCP-Protocol-Version"


def _encode_header(value: Any) -> str:
    """Return the value as the text of a header. Text that a header cannot carry unchanged is wrapped in Base64."""
    text = value if isinstance(value, str) else json.dumps(value)
    if text.isascii() and text.isprintable() and text == text.strip() and not text.startswith("=?base64?"):
        return text
    return f"=?base64?{base64.b64encode(text.encode(errors='replace')).decode()}?="


def _drop_non_ascii(text: str) -> str:
    """Return a value that the server has sent, without the characters that cannot be sent back in a header."""
    return text.encode("ascii", "ignore").decode()


def _get_header(response: httpx2.Response, name: str) -> str:
    """Return the first header of this name, or an empty string if there is none."""
    values = response.headers.get_list(name)
    return _drop_non_ascii(values[0]) if values else ""


def _iter_param_headers(schema: Any, arguments: Any) -> Iterator[tuple[str, Any]]:
    """Yield the arguments that a tool's schema requires as headers too."""
    for name, value in get_object(arguments).items():
        inner = get_object(schema, "properties", name)
        if "x-mcp-header" in inner:
            yield f"Mcp-Param-{inner['x-mcp-header']}", value
        elif inner:
            yield from _iter_param_headers(inner, value)


def _resolve_redirect(url: SplitResult, location: str) -> SplitResult:
    """Return a redirect's target. Raises NoAnswer for another origin, which must not get credentials or data."""
    target = parse_url(urljoin(url.geturl(), location)) or urlsplit("")
    moved = url._replace(path=target.path, query=target.query)
    is_same_host = target.hostname == url.hostname
    if is_same_host and (target.scheme, target.port) == (url.scheme, url.port):
        return moved
    # A server behind a TLS proxy redirects to `http`, although it is reached by `https`.
    if is_same_host and target.port is None and url.port is None:
        return moved._replace(scheme="https")
    where = f"{target.scheme}://{target.netloc.rpartition('@')[2]}"
    raise NoAnswer(f"the MCP server redirects to `{where}`; if you trust that, give the URL there")


class _Reply(NamedTuple):
    """An HTTP response. An event stream sets ``last_event``, the id of its last event. Any other sets ``body``."""

    status: int
    last_event: str = ""
    body: Any = None


class HttpServer(Server):
    """An MCP server over HTTP. A message is resent only if it cannot have run. Raises BadInput for a bad proxy."""

    def __init__(self, url: str, headers: Mapping[str, str]) -> None:
        super().__init__(url, *headers.values())  # headers may select the account
        self._url = urlsplit(url)
        self._headers = {**headers, "Accept": "application/json, text/event-stream", "Content-Type": "application/json"}
        if self._url.username is not None:
            login = f"{unquote(self._url.username)}:{unquote(self._url.password or '')}"
            self._headers["Authorization"] = f"Basic {base64.b64encode(login.encode()).decode()}"
        # No keep-alive: if a reused connection breaks, nobody knows whether the server got the call.
        self._endpoint = Endpoint(self._url, idle_connections_max=0)
        self._transports: dict[str, httpx2.AsyncHTTPTransport] = {}
        """The transport for each scheme. There are two if the server redirects from `http` to `https`."""
        self._cookies: dict[str, str] = {}
        """A load balancer may use cookies to pin a session to one server. All requests go to one origin."""
        self._schemas: dict[str, Any] = {}
        self._listener: asyncio.Task[None] | None = None
        self._initialize_params: Message = {}
        self._session: dict[str, str] = {}
        """The session's headers. Each session has a new dictionary."""
        self._renew_lock = asyncio.Lock()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._listener is not None:
            self._listener.cancel()
        if SESSION in self._session:
            with suppress(*REQUEST_ERRORS, NoAnswer, TimeoutError):
                await asyncio.wait_for(self._exchange(None, "DELETE", self._session), END_SEC_MAX)
        for transport in list(self._transports.values()):
            await transport.aclose()

    async def ask(self, request: Message) -> Message:
        try:
            response = await super().ask(request)
        except NewSession:
            if request["method"] == "tools/call":  # the caller first checks that the tool is unchanged
                raise
            response = await super().ask(request)
        if request["method"] == "tools/list":
            self._schemas |= {tool["name"]: tool.get("inputSchema") for tool in extract_tools(response)}
        elif request["method"] == "initialize" and (revision := get_object(response, "result").get("protocolVersion")):
            self._initialize_params = get_object(request, "params")
            self._session[REVISION] = _encode_header(revision)
        return response

    async def send(self, message: Message) -> None:
        method = message.get("method")
        # Only a request waits for an answer. A response also has an id, but no method.
        request_id = message.get("id") if "method" in message else None
        try:
            if request_id is not None and method != "initialize":
                async with self._renew_lock:
                    pass  # wait until a renewal of the session has finished
            await self._post(request_id, message, {} if method == "initialize" else self._session)
        except NoAnswer as error:
            self._resolve(request_id, error)
        except REQUEST_ERRORS as error:  # the error's text may quote a secret header, so it is not passed on
            is_untrusted = "CERTIFICATE_VERIFY_FAILED" in str(error)
            reason = "untrusted certificate; name your CA in SSL_CERT_FILE" if is_untrusted else type(error).__name__
            self._resolve(request_id, NoAnswer(f"the MCP server gave no answer: {reason}"))
        if method == "notifications/initialized":
            if self._listener is not None:
                self._listener.cancel()
            self._listener = asyncio.create_task(self._listen())

    async def _post(self, request_id: Any, message: Message, session: dict[str, str]) -> None:
        reply = await self._exchange(request_id, "POST", session | self._build_routing_headers(message), message)
        if request_id in self._pending and await self._has_session_ended(request_id, session, reply):
            # Finish the renewal even if this request is cancelled: a half-initialized session is unusable.
            await asyncio.shield(self._renew_session(session))
            raise NewSession("the MCP server ends each session at once")
        # A server may close the stream and send the rest on a new stream.
        while reply.last_event and request_id in self._pending:
            await asyncio.sleep(RETRY_DELAY_SEC)
            reply = await self._exchange(request_id, "GET", self._session | {"Last-Event-ID": reply.last_event})
        body = reply.body
        if "code" in get_object(body, "error"):
            # An error may lack the id, and the client needs the error's code to try another revision.
            body = body | {"id": request_id}
        self._receive(body)
        if request_id in self._pending:
            if reply.status in (401, 403):
                advice = "give its credentials with --header"
            elif reply.status == 429 or reply.status > 500:
                advice = "try again later"
            else:
                advice = "check its URL"
            raise NoAnswer(f"the MCP server gave no answer: HTTP {reply.status}; {advice}")

    async def _has_session_ended(self, request_id: Any, session: dict[str, str], reply: _Reply) -> bool:
        """Return whether the reply means that the server has ended the session.

        The standard says that the server then answers 404, but many servers answer 400. A tool's own error can have the
        same status. When in doubt, send a ping: if the ping gets that status too, the session has ended.
        """
        if SESSION not in session or reply.status not in (400, 404):
            return False
        if reply.status == 404 and get_object(reply.body).get("id") != request_id:
            return True
        ping = make_notification("ping") | {"id": new_id()}
        return (await self._exchange(ping["id"], "POST", session, ping)).status == reply.status

    async def _renew_session(self, ended: dict[str, str]) -> None:
        async with self._renew_lock:
            if self._session is not ended:  # another request has already renewed the session
                return
            response: Message = {}
            with suppress(NoAnswer):
                response = await self.request("initialize", **self._initialize_params)
            if "result" not in response:
                self._session = ended  # so that the next request tries again
                raise NoAnswer("the MCP server has ended its session and gives no new one")
            await self.send(make_notification("notifications/initialized"))
            self.on_message(make_notification("notifications/tools/list_changed"))

    def _build_routing_headers(self, message: Message) -> dict[str, str]:
        """Return the headers that a request needs from revision 2026-07-28 on. An earlier request needs none."""
        params = get_object(message, "params")
        if VERSION not in get_object(params, "_meta"):
            return {}
        name = params.get("name", params.get("uri"))
        headers = {REVISION: params["_meta"][VERSION], "Mcp-Method": message["method"], "Mcp-Name": name}
        if message["method"] == "tools/call":
            headers.update(_iter_param_headers(self._schemas.get(params["name"]), params["arguments"]))
        return {name: _encode_header(value) for name, value in headers.items() if value is not None}

    async def _send_once(
        self, method: str, url: SplitResult, headers: dict[str, str], content: bytes | None
    ) -> httpx2.Response:
        """Send one HTTP request and return when the response's headers have arrived. The caller closes the response."""
        defaults = {"User-Agent": USER_AGENT}
        if self._cookies:
            defaults["Cookie"] = "; ".join(self._cookies.values())
        # In lower case, a later header replaces an earlier one however the user has spelled its name.
        all_headers = {name.lower(): value for name, value in (defaults | self._headers | headers).items()}
        timeout = httpx2.Timeout(RESPONSE_TIMEOUT_SEC, connect=CONNECT_SEC_MAX)
        request = httpx2.Request(
            method, url.geturl(), headers=all_headers, content=content, extensions={"timeout": timeout.as_dict()}
        )
        if url.scheme not in self._transports:
            self._transports[url.scheme] = self._endpoint.open_async_transport(url.scheme)
        response = await self._transports[url.scheme].handle_async_request(request)
        response.request = request  # `EventSource` needs it, and a transport does not set it
        for cookie in map(_drop_non_ascii, response.headers.get_list("Set-Cookie")):
            self._cookies[cookie.partition("=")[0]] = cookie.partition(";")[0]
        return response

    async def _open(self, method: str, headers: dict[str, str], message: Message | None) -> httpx2.Response:
        """As `_send_once`, but follow redirects within the origin, and connect again while the server restarts."""
        url = self._url
        content = None if message is None else encode_line(message)
        for tries_left in reversed(range(TRIES_MAX)):
            try:
                response = await self._send_once(method, url, headers, content)
            except httpx2.ConnectError:
                # A server that has answered `initialize` before is probably restarting.
                was_initialized = bool(self._initialize_params)
                if tries_left == 0 or not was_initialized:
                    raise
                await asyncio.sleep(RETRY_DELAY_SEC)
                continue
            if response.status_code not in (307, 308) or not (location := _get_header(response, "Location")):
                return response
            await response.aclose()
            url = _resolve_redirect(url, location)
        raise NoAnswer("the MCP server redirects again and again; check its URL")

    async def _exchange(
        self, request_id: Any, method: str, headers: dict[str, str], message: Message | None = None
    ) -> _Reply:
        """Send an HTTP request, and read until the JSON-RPC request ``request_id`` is answered."""
        async with aclosing(await self._open(method, headers, message)) as response:
            if response.status_code < 300 and get_object(message).get("method") == "initialize":
                session = _get_header(response, SESSION)
                self._session = {SESSION: session} if session else {}
            if _get_header(response, "Content-Type").startswith("text/event-stream"):
                last_event = headers.get("Last-Event-ID", "")
                response.encoding = "utf-8-sig"  # an event stream is always UTF-8, and may begin with a byte order mark
                # A stream ends where it breaks or has an event that is too large. The caller may then resume it.
                with suppress(httpx2.NetworkError, httpx2.RemoteProtocolError, httpx2.SSEError):
                    async for event in httpx2.EventSource(response, max_event_size=MESSAGE_BYTES_MAX):
                        last_event = _drop_non_ascii(event.id).strip() or last_event
                        self._receive(parse_json(event.data))
                        if request_id is not None and request_id not in self._pending:
                            break
                return _Reply(response.status_code, last_event)
            content = bytearray()
            async for chunk in response.aiter_bytes():
                content += chunk
                if len(content) > MESSAGE_BYTES_MAX:
                    break
            return _Reply(response.status_code, body=parse_json(bytes(content)))

    async def _listen(self) -> None:
        """Read the stream of server-initiated messages, for as long as the server offers one."""
        with suppress(NoAnswer):
            while True:
                with suppress(*REQUEST_ERRORS):
                    if (await self._exchange(None, "GET", self._session)).status != 200:
                        return
                await asyncio.sleep(RETRY_DELAY_SEC)
