"""How the MCP proxy reaches a server by URL: sessions, redirects and proxy variables. It needs no agent API."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from typing import Any
from urllib.parse import urlsplit

import httpx2
import pytest

from sluicegate.adapters.client import Client
from sluicegate.adapters.mcp import listing, remote
from sluicegate.adapters.mcp.messages import encode_line, make_notification, parse_json
from sluicegate.adapters.mcp.remote import HttpServer
from sluicegate.adapters.mcp.server import NoAnswer, StdioServer
from sluicegate.schemas.errors import BadInput
from tests.support.adapters.mcp_remote import FakeMcpServer, serving

HELLO: dict[str, Any] = {"protocolVersion": "2025-11-25", "capabilities": {"roots": {}}, "clientInfo": {"name": "ours"}}


@pytest.fixture
def toy(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeMcpServer]:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)
    with serving() as running:
        yield running


@asynccontextmanager
async def initialized_server(url: str) -> AsyncIterator[HttpServer]:
    async with HttpServer(url, {"X-Key": "secret"}) as server:
        await server.request("initialize", **HELLO)
        await server.send(make_notification("notifications/initialized"))
        yield server


def call(url: str, name: str = "read") -> Any:
    async def use() -> Any:
        async with initialized_server(url) as server:
            return await server.request("tools/call", name=name)

    return asyncio.run(use())


@pytest.mark.parametrize("refusal", [400, 404])
def test_an_ended_session_is_reinitialized_once(toy: FakeMcpServer, refusal: int) -> None:
    """The proxy resends the client's `initialize`, once for all waiting requests, also after a failed attempt."""

    async def use() -> list[Any]:
        async with initialized_server(toy.url) as server:
            toy.sessions.clear()
            toy.refusal, toy.is_full = refusal, True
            with pytest.raises(NoAnswer, match="no new one"):
                await server.request("tools/list")
            toy.is_full = False
            return await asyncio.gather(*[server.request("tools/list") for _ in range(3)])

    assert [item["result"] for item in asyncio.run(use())] == [{"tools": []}] * 3
    assert (toy.ran("initialize"), len(toy.ran("notifications/initialized"))) == ([HELLO] * 2, 2)


def test_a_call_that_may_have_run_is_not_sent_again(toy: FakeMcpServer) -> None:
    """A tool's own error can look like the end of a session, and a connection can break after the run."""
    assert [call(toy.url, name)["error"]["code"] for name in ("400", "404", "500")] == [1] * 3
    with pytest.raises(NoAnswer):
        call(toy.url, "hang_up")
    assert (len(toy.ran("tools/call")), len(toy.ran("initialize"))) == (4, 4)


def test_a_refused_connection_is_tried_again(toy: FakeMcpServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """The server is restarting and cannot have received the call."""
    send, refusals = httpx2.AsyncHTTPTransport.handle_async_request, [httpx2.ConnectError("refused")] * 2

    async def refusing(client: Any, request: Any, **more: Any) -> Any:
        if b"tools/call" in request.content and refusals:
            raise refusals.pop()
        return await send(client, request, **more)

    monkeypatch.setattr(httpx2.AsyncHTTPTransport, "handle_async_request", refusing)
    monkeypatch.setattr(remote, "RETRY_DELAY_SEC", 0)
    assert ("result" in call(toy.url), refusals) == (True, [])


def test_a_redirect_is_followed_only_within_the_origin(toy: FakeMcpServer) -> None:
    """Another origin gets nothing, a redirect loop fails, and `https` never becomes `http`."""
    old = toy.url.replace("/mcp", "/old")
    for moved in ((307, "/mcp/"), (308, toy.url)):
        toy.moved = moved
        assert "result" in call(old)
    with serving() as other:
        for moved in ((307, other.url), (307, "/old"), (302, toy.url)):
            toy.moved = moved
            with pytest.raises(NoAnswer):
                call(old)
        assert other.accepted == []
    target = remote._resolve_redirect(urlsplit("https://a.example/mcp"), "http://a.example/mcp/")
    assert target.geturl() == "https://a.example/mcp/"


def test_a_login_in_the_url_and_a_cookie_of_the_server_are_sent(toy: FakeMcpServer) -> None:
    """A load balancer keeps a session on its server by the cookie. The path may be non-ASCII."""
    assert "result" in call(toy.url.replace("//", "//me:p%40ss@") + "/büro?a=1")
    assert (toy.last_headers["Authorization"], toy.last_headers["Cookie"]) == ("Basic bWU6cEBzcw==", "node=7")
    assert toy.last_path == "/mcp/b%C3%BCro?a=1"


@pytest.mark.parametrize("end", [b"\n", b"\r\n", b"\r"])
@pytest.mark.parametrize("chunk_bytes", [1, 2, 3, 1_000])
def test_events_are_read_however_the_stream_is_chunked(
    monkeypatch: pytest.MonkeyPatch, end: bytes, chunk_bytes: int
) -> None:
    """With comments, several lines of data and a last event that never ends. One above the limit ends the stream."""
    monkeypatch.setattr(remote, "MESSAGE_BYTES_MAX", 1_000)
    monkeypatch.setattr(remote, "RETRY_DELAY_SEC", 0)

    async def read(stream: bytes) -> tuple[list[str], list[str]]:
        """Return the methods of the messages that arrive, and the event ids from which the proxy resumes."""
        content, methods, resumed_from = stream.replace(b"\n", end), list[str](), list[str]()

        async def chunks() -> AsyncIterator[bytes]:
            for start in range(0, len(content), chunk_bytes):
                yield content[start : start + chunk_bytes]

        async def answer(_: object, request: httpx2.Request) -> httpx2.Response:
            if request.method == "GET":
                resumed_from.append(request.headers["Last-Event-ID"])
                return httpx2.Response(404)
            return httpx2.Response(200, headers={"Content-Type": "text/event-stream"}, content=chunks())

        monkeypatch.setattr(httpx2.AsyncHTTPTransport, "handle_async_request", answer)
        async with HttpServer("http://127.0.0.1:1", {}) as server:
            server.on_message = lambda message: methods.append(message["method"])
            with pytest.raises(NoAnswer):
                await server.request("tools/list")
        return methods, resumed_from

    first = b'\xef\xbb\xbfid: 7\n: ping\ndata:{"method":\ndata: "\xc3\xa4"}\n\n'
    second = b'event: m\ndata: {"method": "b"}\n\n'
    too_large = b'data: {"method": "%b"}\n\n' % (b"x" * 3_000)
    assert asyncio.run(read(first + second + b'data: {"method": "cut"}')) == (["ä", "b"], ["7"])
    assert asyncio.run(read(too_large + second)) == ([], [])


def test_proxy_variables_count_except_for_loopback(toy: FakeMcpServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """A variable that the address does not need may have any value."""
    monkeypatch.setenv("ALL_PROXY", "socks4://a.example")
    assert "result" in call(toy.url)
    monkeypatch.setenv("HTTP_PROXY", f"127.0.0.1:{toy.server_port}")
    assert "result" in call("http://far.example/mcp")
    monkeypatch.setenv("NO_PROXY", "other.example, .far.example")
    HttpServer("https://mcp.far.example", {})
    Client("https://api.far.example", "token")


@pytest.mark.parametrize("value", ["socks4://me:secret@a.example", "http://me:secret@a.example:port"])
def test_an_unusable_proxy_is_named(toy: FakeMcpServer, monkeypatch: pytest.MonkeyPatch, value: str) -> None:
    """For a server and for the agent API, without its password."""
    monkeypatch.setenv("HTTPS_PROXY", value)
    for connect in (lambda: HttpServer("https://far.example", {}), lambda: Client("https://far.example", "token")):
        with pytest.raises(BadInput, match="HTTPS_PROXY") as raised:
            connect()
        assert "secret" not in str(raised.value)


def test_a_server_that_never_lists_has_no_definitions(monkeypatch: pytest.MonkeyPatch) -> None:
    """The call does not hang."""
    monkeypatch.setattr(listing, "IDLE_SEC_MAX", 0.01)

    async def use() -> Any:
        async with StdioServer(["sed", "-n", ""]) as server:
            return await listing.DefinitionCache(server).get("read", {})

    assert asyncio.run(use()) == {}


def test_a_very_large_number_stays_json() -> None:
    """Python would write `Infinity`, which other readers refuse."""
    assert encode_line(parse_json('[1e999,-1e999,"\\"Infinity"]')) == b'[1e999,-1e999,"\\"Infinity"]\n'


def test_a_line_is_as_short_as_the_servers_and_has_no_break() -> None:
    """Clients limit the size of a message, and escapes would triple that of Russian text."""
    line = encode_line(["я😀", "\x85\u2028\u2029\ud83d"])
    assert line == '["я😀","\\u0085\\u2028\\u2029\\ud83d"]\n'.encode()
