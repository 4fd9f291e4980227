"""httpcore2's connection pool for asyncio, with a thread for each request.

httpcore2's own async pool needs anyio, which would make the light install too large. As with that pool, cancelling
a request closes its connection, so the server knows that nobody waits for the response.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import threading
from collections.abc import AsyncIterator
from contextlib import closing, suppress
from typing import Any, Final

import httpcore2

CHUNKS_AHEAD_MAX: Final = 16
"""How many chunks of a body are read before the caller has taken them."""
_THREAD: Final = threading.local()
"""`transfer` is the request that this thread sends."""


class _Transfer:
    """One request and its response. It is also the response's body, as httpcore2 expects it."""

    def __init__(self) -> None:
        self._loop, self._queue = asyncio.get_running_loop(), asyncio.Queue[Any]()
        self._lock, self._free_slots = threading.Lock(), threading.Semaphore(CHUNKS_AHEAD_MAX)
        self._socket: socket.socket | None = None
        self._is_aborted = False

    def run(self, pool: httpcore2.ConnectionPool, request: httpcore2.Request) -> None:
        """In the thread: pass on the response, each chunk of its body, and None; or else the error."""
        _THREAD.transfer = self
        try:
            with closing(pool.handle_request(request)) as response:
                self._put(response)
                for chunk in response.iter_stream():
                    self._free_slots.acquire()
                    self._put(chunk)
                self.use(None)  # closing the response hands its connection to other requests
        except Exception as error:  # noqa: BLE001  # `receive` raises it
            self._put(error)
        else:
            self._put(None)

    def use(self, connection: socket.socket | None) -> None:
        """In the thread: register the socket that `abort` closes. Raises ReadError if that has happened already."""
        with self._lock:
            if self._is_aborted:
                raise httpcore2.ReadError("the request was cancelled")
            self._socket = connection

    def abort(self) -> None:
        """End the transfer if it is still going on."""
        with self._lock, suppress(OSError):
            self._is_aborted = True
            self._free_slots.release(CHUNKS_AHEAD_MAX)
            if self._socket is not None:
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # bypass TLS, which another thread uses

    def _put(self, item: Any) -> None:
        try:
            self._loop.call_soon_threadsafe(self._queue.put_nowait, item)
        except RuntimeError:  # the event loop has ended
            self.abort()

    async def receive(self) -> Any:
        """Return what the thread passes on next, or raise it."""
        try:
            if isinstance(item := await self._queue.get(), Exception):
                raise item  # noqa: TRY301  # an error ends the transfer as a cancellation does
        except BaseException:
            self.abort()
            raise
        return item

    async def __aiter__(self) -> AsyncIterator[bytes]:
        while (chunk := await self.receive()) is not None:
            self._free_slots.release()
            yield chunk

    async def aclose(self) -> None:
        self.abort()


class _Stream(httpcore2.NetworkStream):
    """A connection that tells each transfer which socket it is using."""

    def __init__(self, stream: httpcore2.NetworkStream) -> None:
        self._stream = stream

    def read(self, max_bytes: int, timeout: float | None = None) -> bytes:
        _THREAD.transfer.use(self.get_extra_info("socket"))
        return self._stream.read(max_bytes, timeout)

    def write(self, buffer: bytes, timeout: float | None = None) -> None:
        _THREAD.transfer.use(self.get_extra_info("socket"))
        self._stream.write(buffer, timeout)

    def close(self) -> None:
        self._stream.close()

    def start_tls(
        self, ssl_context: ssl.SSLContext, server_hostname: str | None = None, timeout: float | None = None
    ) -> httpcore2.NetworkStream:
        return _Stream(self._stream.start_tls(ssl_context, server_hostname, timeout))

    def get_extra_info(self, info: str) -> Any:
        return self._stream.get_extra_info(info)


class _Backend(httpcore2.SyncBackend):
    def connect_tcp(self, *args: Any, **kwargs: Any) -> httpcore2.NetworkStream:
        return _Stream(super().connect_tcp(*args, **kwargs))


class AsyncPool:
    """The connections to one server, for any number of event loops. ``options`` are those of `ConnectionPool`."""

    def __init__(self, **options: Any) -> None:
        self._pool = httpcore2.ConnectionPool(**options, network_backend=_Backend())

    async def send(self, request: httpcore2.Request) -> httpcore2.Response:
        """Return the response as soon as its headers have arrived; the caller closes it. Raises as httpcore2 does."""
        transfer = _Transfer()
        threading.Thread(target=transfer.run, args=(self._pool, request), name="request", daemon=True).start()
        head = await transfer.receive()
        return httpcore2.Response(head.status, headers=head.headers, content=transfer)

    def close(self) -> None:
        """Close all connections. A later request opens a new one."""
        self._pool.close()
