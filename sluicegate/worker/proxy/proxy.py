"""The forward proxy of an attempt, which lets the handler reach only the hosts in the grant's `network_allowlist`.

    proxy = ForwardProxy(["api.example.com"], refused=on_refusal)
    proxy.start(listener)   # a socket that listens on the loopback of the job's own network namespace

The job's network namespace has no other way out. The proxy accepts one request per connection: a CONNECT, or a plain
request for an absolute `http://` address. Names that are not listed are never resolved, so DNS cannot be used to send
data out. A listed name is resolved once, all its addresses must be allowed, and the connection goes to one of exactly
those addresses, so DNS rebinding does not work. The proxy does not follow redirects; if the client does, that is a new
request. Traffic inside a tunnel is not inspected. Only its size is limited.

Without a network namespace there is no such socket. The proxy then listens on 127.0.0.1 and requires a token in
`Proxy-Authorization`. A request without the token comes from another process, so it is logged but not reported as a
breach of this job.

We use no library for this. `mitmproxy` is much larger and terminates TLS, `pproxy` resolves names itself, and
`proxy.py` runs as separate processes with command line flags. We would have to write the strict checks ourselves
anyway.
"""

from __future__ import annotations

import asyncio
import base64
import hmac
import logging
import re
import secrets
import socket
import threading
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from typing import Final

import msgspec

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.worker.proxy.allowlist import Allowlist, to_printable
from sluicegate.worker.proxy.requests import Denied, ProxyRequest, parse_request
from sluicegate.worker.proxy.upstream import Resolve, connect_upstream, resolve_and_check, resolve_with_system

CHUNK_BYTES: Final = 65_536
START_TIMEOUT_SEC: Final = 10.0
STOP_TIMEOUT_SEC: Final = 5.0
LINGERING_SEC_MAX: Final = 1.0
"""How long a refused client has to read the response."""
REFUSAL_CHARS_MAX: Final = 400
USER: Final = "job"
"""The user name of `Proxy-Authorization`; the token is the password."""

_LOGGER: Final = logging.getLogger("sluicegate.worker")
_AUTHORIZATION: Final = re.compile(rb"(?i:\r\nproxy-authorization):[ \t]*([^\r\n]*?)[ \t]*(?=\r\n)")
_REASONS: Final = {
    400: "Bad Request",
    403: "Forbidden",
    407: "Proxy Authentication Required",
    411: "Length Required",
    413: "Content Too Large",
    431: "Request Header Fields Too Large",
    502: "Bad Gateway",
    503: "Service Unavailable",
}


class ProxyLimits(msgspec.Struct, frozen=True, kw_only=True):
    """The limits of a proxy. ``transfer_bytes_max`` counts all connections in both directions."""

    header_bytes_max: int = 32_768
    header_sec_max: float = 10.0
    connect_sec_max: float = 10.0
    idle_sec_max: float = 300.0
    connections_max: int = 64
    transfer_bytes_max: int = 1 << 30
    refusals_max: int = 100
    """How many refusals are reported one by one."""


class ForwardProxy:
    """The proxy of one attempt, in a thread of the worker. Raises BadInput for an invalid allowlist.

    ``refused`` is called in the proxy's thread for each refusal, with one line of printable text of at most
    ``REFUSAL_CHARS_MAX`` characters, such as `CONNECT evil.example:443: not in the allowlist`.
    """

    def __init__(
        self,
        allow: Sequence[str],
        refused: Callable[[str], None],
        *,
        limits: ProxyLimits | None = None,
        resolve: Resolve = resolve_with_system,
    ) -> None:
        self._allowlist, self._on_refusal = Allowlist(allow), refused
        self._limits, self._resolve = limits or ProxyLimits(), resolve
        self._token = secrets.token_urlsafe(32)
        self._authorization = b"Basic " + base64.b64encode(f"{USER}:{self._token}".encode())
        self._listener: socket.socket | None = None
        self.port: int | None = None
        self._thread: threading.Thread | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._stopping = asyncio.Event()
        self._connection_tasks: set[asyncio.Task[None]] = set()
        self._refusals = self._transferred_bytes = 0
        self._transfer_exhausted = False

    @property
    def url(self) -> str | None:
        """The value for `HTTPS_PROXY`, `http://job:TOKEN@127.0.0.1:PORT`. None if `start` was given a listener."""
        return None if self.port is None else f"http://{USER}:{self._token}@127.0.0.1:{self.port}"

    def start(self, listener: socket.socket | None = None) -> None:
        """Serve ``listener``, which only the job can reach, or else a new port on 127.0.0.1. Raises Unavailable."""
        if self._thread is not None:
            raise BadInput("this proxy was already started; create a new one")
        self._listener = listener
        ready: Future[None] = Future()
        self._thread = threading.Thread(target=self._run, args=(ready,), name="forward proxy", daemon=True)
        self._thread.start()
        try:
            ready.result(START_TIMEOUT_SEC)
        except (OSError, TimeoutError) as error:
            self.stop()
            raise Unavailable(f"cannot start the proxy for the job's network access: {error}") from None

    def stop(self) -> None:
        """Close all connections and stop listening. Can be called twice."""
        loop, thread = self._loop, self._thread
        if loop is not None and thread is not None and thread.is_alive():
            with suppress(RuntimeError):  # it has already ended
                loop.call_soon_threadsafe(self._stopping.set)
            thread.join(STOP_TIMEOUT_SEC)
            if thread.is_alive():
                _LOGGER.warning("a forward proxy did not end within %g s", STOP_TIMEOUT_SEC)
        if self._listener is not None:
            self._listener.close()

    def _run(self, ready: Future[None]) -> None:
        try:
            asyncio.run(self._serve(ready))
        except BaseException as error:  # noqa: BLE001  # without the proxy there is no network access, so this is safe
            if ready.done():
                _LOGGER.warning("a forward proxy ended: %s", type(error).__name__)
            else:
                ready.set_exception(error)

    async def _serve(self, ready: Future[None]) -> None:
        self._loop = asyncio.get_running_loop()
        header_bytes_max = self._limits.header_bytes_max
        if self._listener is not None:
            server = await asyncio.start_server(self._accept, sock=self._listener, limit=header_bytes_max)
        else:
            server = await asyncio.start_server(self._accept, "127.0.0.1", 0, limit=header_bytes_max)
            self.port = server.sockets[0].getsockname()[1]
        ready.set_result(None)
        await self._stopping.wait()
        server.close()  # the end of the loop cancels open connections

    def _report_refusal(self, text: str) -> None:
        """Report the first `refusals_max` refusals, then one notice that there are more, and then nothing."""
        self._refusals += 1
        if self._refusals > self._limits.refusals_max + 1:
            return
        if self._refusals > self._limits.refusals_max:
            text = f"more than {self._limits.refusals_max} refusals; the rest is not reported"
        try:
            self._on_refusal(to_printable(text, REFUSAL_CHARS_MAX - 3))
        except Exception:  # the callback may fail; the request is still refused
            _LOGGER.exception("could not report a refusal of the forward proxy")

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        if len(self._connection_tasks) >= self._limits.connections_max:
            if self._listener is not None:  # otherwise the connection may be from any process
                self._report_refusal(f"connection: more than {self._limits.connections_max} at once")
            writer.transport.abort()
            return
        self._connection_tasks.add(task)
        try:
            await self._handle_connection(reader, writer)
        except Denied as denied:
            if denied.reported:
                self._report_refusal(denied.reason)
            await _send_refusal(reader, writer, denied)
        except (OSError, TimeoutError, asyncio.IncompleteReadError) as error:
            _LOGGER.debug("a connection to the forward proxy ended: %s", error)
        finally:
            self._connection_tasks.discard(task)
            writer.close()

    async def _handle_connection(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await self._read_request(reader)
        self._check_transfer_limit()
        addresses = await resolve_and_check(request, self._allowlist, self._resolve, self._limits.connect_sec_max)
        to_server, from_server = None, None
        try:
            from_server, to_server = await connect_upstream(request, addresses, self._limits.connect_sec_max)
            async with asyncio.timeout(self._limits.idle_sec_max) as idle:
                if request.method == "CONNECT":
                    writer.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
                    await self._tunnel(idle, (reader, writer), (from_server, to_server))
                else:
                    await self._forward(idle, request, (reader, writer), (from_server, to_server))
        finally:
            if to_server is not None:
                to_server.close()

    async def _read_request(self, reader: asyncio.StreamReader) -> ProxyRequest:
        try:
            async with asyncio.timeout(self._limits.header_sec_max):
                head = await reader.readuntil(b"\r\n\r\n")
        except asyncio.LimitOverrunError:
            reason = f"request: its headers have more than {self._limits.header_bytes_max} bytes"
            # Without the job's own listener, any process could have sent this, so it does not count against the job.
            raise Denied(reason, 431, reported=self._listener is not None) from None
        if self._listener is None:
            credentials = _AUTHORIZATION.findall(head)
            if len(credentials) != 1 or not hmac.compare_digest(credentials[0], self._authorization):
                _LOGGER.warning("refused a request without a token to the forward proxy of an attempt")
                raise Denied("no token", 407, reported=False)
        return parse_request(head)

    def _check_transfer_limit(self) -> None:
        if self._transfer_exhausted:
            raise Denied("transfer: the limit is used up", 403, reported=False)

    def _count_transfer(self, size_bytes: int) -> None:
        self._transferred_bytes += size_bytes
        if self._transferred_bytes > self._limits.transfer_bytes_max:
            is_first = not self._transfer_exhausted
            self._transfer_exhausted = True
            raise Denied(f"transfer: more than {self._limits.transfer_bytes_max} bytes", None, reported=is_first)

    async def _copy(
        self,
        idle: asyncio.Timeout,
        source: asyncio.StreamReader,
        sink: asyncio.StreamWriter,
        bytes_max: int | None = None,
    ) -> None:
        """Copy bytes until the source ends, at most ``bytes_max`` of them."""
        loop = asyncio.get_running_loop()
        while bytes_max is None or bytes_max > 0:
            data = await source.read(CHUNK_BYTES if bytes_max is None else min(CHUNK_BYTES, bytes_max))
            if not data:
                return
            self._count_transfer(len(data))
            sink.write(data)
            await sink.drain()
            if bytes_max is not None:
                bytes_max -= len(data)
            idle.reschedule(loop.time() + self._limits.idle_sec_max)

    async def _tunnel(self, idle: asyncio.Timeout, client: _StreamPair, server: _StreamPair) -> None:
        """Copy bytes in both directions until both sides have finished. Each side is a reader and a writer."""

        async def relay(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
            await self._copy(idle, source, sink)
            sink.write_eof()

        await _await_all(relay(client[0], server[1]), relay(server[0], client[1]))

    async def _forward(
        self, idle: asyncio.Timeout, request: ProxyRequest, client: _StreamPair, server: _StreamPair
    ) -> None:
        """Forward one request and its response; a second request on the connection is refused."""

        async def send_request() -> None:
            self._count_transfer(len(request.head))
            server[1].write(request.head)
            await self._copy(idle, client[0], server[1], request.body_bytes)
            if await client[0].read(1):
                raise Denied(f"{request}: a second request on one connection", None)
            await asyncio.get_running_loop().create_future()  # block until cancelled: the response is still to come

        request_task = asyncio.ensure_future(send_request())
        try:
            response_task = asyncio.ensure_future(self._copy(idle, server[0], client[1]))
            await _await_first(response_task, request_task)
        finally:
            request_task.cancel()


_StreamPair = tuple[asyncio.StreamReader, asyncio.StreamWriter]


async def _await_all(*awaitables: Awaitable[None]) -> None:
    """Await all; if one fails, cancel the others and raise its error."""
    tasks = [asyncio.ensure_future(awaitable) for awaitable in awaitables]
    try:
        await asyncio.gather(*tasks)
    finally:
        for task in tasks:
            task.cancel()


async def _await_first(*tasks: asyncio.Future[None]) -> None:
    """Await the first to end, raise its error if any, and cancel the others."""
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
    finally:
        for task in tasks:
            task.cancel()


async def _send_refusal(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, denied: Denied) -> None:
    """Send the reason for a refusal, unless a response has already started."""
    if denied.status is None:
        writer.transport.abort()
        return
    body = to_printable(denied.reason, REFUSAL_CHARS_MAX).encode() + b"\n"
    challenge = f'Proxy-Authenticate: Basic realm="{USER}"\r\n' if denied.status == 407 else ""
    head = (
        f"HTTP/1.1 {denied.status} {_REASONS[denied.status]}\r\n{challenge}Content-Type: text/plain\r\n"
        f"Content-Length: {len(body)}\r\nConnection: close\r\n\r\n"
    )
    with suppress(OSError, TimeoutError, RuntimeError):
        async with asyncio.timeout(LINGERING_SEC_MAX):
            writer.write(head.encode() + body)
            writer.write_eof()
            await writer.drain()
            # Closing a socket with unread data resets the connection, and the client could then miss the response.
            while await reader.read(CHUNK_BYTES):
                pass
