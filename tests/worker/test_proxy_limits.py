"""The limits of the forward proxy, and the token that it requires when there is no network namespace."""

from __future__ import annotations

import socket
import threading
import urllib.error
import urllib.request
from contextlib import ExitStack, closing, suppress
from typing import Any

import httpx
import pytest

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.worker.proxy.proxy import REFUSAL_CHARS_MAX, ForwardProxy, ProxyLimits
from tests.support.handlers.proxy_world import ProxyWorld, Server, read_all, read_head, served, status, world


def tunnel(world: ProxyWorld, server: Server, stack: ExitStack) -> bytes:
    """Send a CONNECT and return the response. The connection stays open until the stack closes."""
    found = stack.enter_context(closing(world.connection()))
    asked = f"127.0.0.1:{server.port}"
    try:  # the proxy may close the connection before the request is sent
        found.sendall(f"CONNECT {asked} HTTP/1.1\r\nHost: {asked}\r\n\r\n".encode())
        return read_head(found)
    except ConnectionError:
        return b""


def test_headers_above_the_limit_are_refused() -> None:
    """`header_bytes_max`: longer headers are refused whatever they contain, and reported once."""
    with world([], limits=ProxyLimits(header_bytes_max=1_000)) as made:
        assert status(made.send(b"GET http://a.example/ HTTP/1.1\r\nX: " + b"y" * 3_000 + b"\r\n\r\n")) == 431
        assert made.refusals == ["request: its headers have more than 1000 bytes"]


def test_more_connections_than_the_limit_are_refused() -> None:
    """`connections_max`: an extra connection is closed at once and reported. Closing one frees a slot."""
    with (
        served(echo=True) as server,
        world([f"127.0.0.1:{server.port}"], limits=ProxyLimits(connections_max=2)) as made,
    ):
        with ExitStack() as stack:
            assert [status(tunnel(made, server, stack)) for _ in range(3)] == [200, 200, 0]
        assert made.refusals == ["connection: more than 2 at once"]
        raw = b"GET http://a.example/ HTTP/1.1\r\nHost: a.example\r\n\r\n"
        while not (response := _send_ignoring_errors(made, raw)):  # the first two connections are still closing
            pass
        assert status(response) == 403


def _send_ignoring_errors(world: ProxyWorld, raw: bytes) -> bytes:
    try:
        return world.send(raw)
    except ConnectionError:
        return b""


def test_bytes_above_the_limit_are_not_forwarded() -> None:
    """`transfer_bytes_max` counts both directions of all connections.

    Above it the proxy closes them all and reports this once.
    """
    with (
        served(echo=True) as server,
        world([f"127.0.0.1:{server.port}"], limits=ProxyLimits(transfer_bytes_max=100_000)) as made,
        ExitStack() as stack,
    ):
        asked = f"127.0.0.1:{server.port}"
        actual = stack.enter_context(closing(made.connection()))
        actual.sendall(f"CONNECT {asked} HTTP/1.1\r\nHost: {asked}\r\n\r\n".encode())
        read_head(actual)
        sending = threading.Thread(target=_send, args=(actual, b"x" * 200_000))
        sending.start()
        assert len(read_all(actual)) <= 100_000
        sending.join()
        assert sum(map(len, server.received)) <= 100_000  # its thread may not have accepted the connection yet
        assert status(tunnel(made, server, stack)) == 403
        assert made.refusals == ["transfer: more than 100000 bytes"]


def _send(found: socket.socket, data: bytes) -> None:
    with suppress(ConnectionError):
        found.sendall(data)


def test_an_idle_connection_is_closed() -> None:
    """`idle_sec_max`: an idle tunnel is closed, and that is not reported as a refusal."""
    with served(echo=True) as server, world([f"127.0.0.1:{server.port}"], limits=ProxyLimits(idle_sec_max=0.2)) as made:
        with closing(made.connection()) as actual:
            asked = f"127.0.0.1:{server.port}"
            actual.sendall(f"CONNECT {asked} HTTP/1.1\r\nHost: {asked}\r\n\r\n".encode())
            assert status(read_head(actual)) == 200
            assert read_all(actual) == b""
        assert made.refusals == []


def test_a_client_that_does_not_finish_its_headers_is_disconnected() -> None:
    """`header_sec_max`: such a client cannot hold a connection slot forever."""
    with world([], limits=ProxyLimits(header_sec_max=0.2)) as made, closing(made.connection()) as actual:
        actual.sendall(b"GET http://a.example/ HTTP/1.1\r\n")
        assert read_all(actual) == b""


def test_a_hanging_dns_lookup_times_out() -> None:
    """`connect_sec_max`: the timeout is a failure, not a refusal, and the lookup does not delay `stop`."""
    hanging = threading.Event()
    names: dict[str, Any] = {"slow.example": lambda: hanging.wait(60) and []}
    with world(["slow.example"], names, limits=ProxyLimits(connect_sec_max=0.2)) as made:
        assert status(made.connect("slow.example:443")) == 502
        assert made.refusals == []
    hanging.set()


def test_a_name_with_too_many_addresses_is_refused() -> None:
    """A name resolves to 1 to 32 addresses, else none is tried."""
    with world(["wide.example"], {"wide.example": [f"93.184.215.{n}" for n in range(40)]}) as made:
        assert status(made.connect("wide.example:443")) == 403
        assert made.refusals == ["CONNECT wide.example:443: the name has 40 addresses, not 1 to 32"]


def test_the_number_of_reported_refusals_is_limited() -> None:
    """`refusals_max`: all requests are refused, but only that many are reported, plus a line that says so."""
    with world([], limits=ProxyLimits(refusals_max=3)) as made:
        assert [status(made.connect("evil.example:443")) for _ in range(8)] == [403] * 8
        assert made.refusals == [
            *["CONNECT evil.example:443: not in the allowlist"] * 3,
            "more than 3 refusals; the rest is not reported",
        ]


def test_a_reported_refusal_is_one_short_printable_line() -> None:
    """Untrusted text cannot send escape codes to a terminal or fill the log."""
    with world([]) as made:
        made.send(b"GET http://\xe2\x80\xae" + b"a" * 2_000 + b"/ HTTP/1.1\r\nHost: a\r\n\r\n")
        made.send(b"GET http://a.example/ HTTP/1.1\r\nHost: \xe2\x80\xae\x1b[2J" + b"a" * 2_000 + b"\r\n\r\n")
        made.connect("a" * 2_000 + ":443")
        assert len(made.refusals) == 3
        assert all(text.isascii() and text.isprintable() and len(text) <= REFUSAL_CHARS_MAX for text in made.refusals)


def test_the_refusal_callback_may_raise() -> None:
    """The request is still refused."""

    def broken(text: str) -> None:
        raise RuntimeError(text)

    with world([]) as made:
        made.proxy._on_refusal = broken
        assert status(made.connect("evil.example:443")) == 403
        assert status(made.connect("evil.example:443")) == 403


def test_stop_closes_open_tunnels() -> None:
    """A tunnel does not outlive its attempt."""
    with served(echo=True) as server, ExitStack() as stack:
        with world([f"127.0.0.1:{server.port}"]) as made:
            actual = stack.enter_context(closing(made.connection()))
            asked = f"127.0.0.1:{server.port}"
            actual.sendall(f"CONNECT {asked} HTTP/1.1\r\nHost: {asked}\r\n\r\n".encode())
            assert status(read_head(actual)) == 200
        assert read_all(actual) == b""


@pytest.mark.parametrize("entry", ["*", "http://a.example", "10.0.0.1/8", "a b", "10.0.0.0/255.0.0.0", "*.1.2.3.4"])
def test_an_invalid_allowlist_is_refused(entry: str) -> None:
    """One invalid entry makes the whole list invalid, and the error names the entry."""
    with pytest.raises(BadInput, match="in the allowlist is not a host, address or block"):
        ForwardProxy(["good.example", entry], print)


WRONG = [b"", b"Proxy-Authorization: Basic am9iOng=\r\n", b"Proxy-Authorization: Bearer x\r\n"]


@pytest.mark.parametrize("header", WRONG)
def test_a_request_without_the_token_gets_407(header: bytes) -> None:
    """Any local process can connect to 127.0.0.1, so the refusal is not reported against the attempt."""
    with served() as server, world([f"127.0.0.1:{server.port}"], private=False) as made:
        where = f"127.0.0.1:{server.port}".encode()
        raw = b"GET http://" + where + b"/ HTTP/1.1\r\nHost: " + where + b"\r\n" + header + b"\r\n"
        assert status(made.send(raw)) == 407
        assert status(made.send(b"nonsense\r\n" + header + b"\r\n")) == 407
        assert (made.refusals, server.received) == ([], [])


def test_a_request_with_two_tokens_is_refused() -> None:
    """No real client sends a second `Proxy-Authorization` header, so neither counts."""
    with world([], private=False) as made:
        right = b"Proxy-Authorization: " + made.proxy._authorization + b"\r\n"
        raw = b"GET http://a.example/ HTTP/1.1\r\nHost: a.example\r\n"
        assert status(made.send(raw + right + b"\r\n")) == 403
        assert status(made.send(raw + right + right + b"\r\n")) == 407


def test_urllib_and_httpx_reach_only_listed_hosts() -> None:
    """With the proxy's URL, a listed host answers. Any other host is refused and reported."""
    with served() as server, world([f"127.0.0.1:{server.port}"], private=False) as made:
        url = made.proxy.url
        assert url is not None
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({"http": url, "https": url}))
        with opener.open(f"http://127.0.0.1:{server.port}/", timeout=10) as answer:
            assert answer.read() == b"ok"
        with pytest.raises(urllib.error.URLError, match="403"):
            opener.open("https://evil.example/", timeout=10)
        with httpx.Client(proxy=url, timeout=10) as client:
            assert client.get(f"http://127.0.0.1:{server.port}/").text == "ok"
            assert client.get("http://evil.example/").status_code == 403
        assert made.refusals == [
            "CONNECT evil.example:443: not in the allowlist",
            "GET evil.example:80: not in the allowlist",
        ]


def test_ipv6_servers_are_reached_by_their_address() -> None:
    """A listed IPv6 address is allowed in any equivalent notation."""
    with served(host="::1") as server, world([f"[::1]:{server.port}"]) as made:
        assert status(made.connect(f"[::1]:{server.port}")) == 200
        assert status(made.connect(f"[0:0::0:1]:{server.port}")) == 200


def test_a_proxy_that_cannot_listen_raises() -> None:
    """`stop` can still be called afterwards."""
    closed = socket.create_server(("127.0.0.1", 0))
    closed.close()
    proxy = ForwardProxy([], print)
    with pytest.raises(Unavailable, match="cannot start the proxy"):
        proxy.start(closed)
    proxy.stop()
