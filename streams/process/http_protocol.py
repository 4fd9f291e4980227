"""Add the connection limits that uvicorn lacks, so that slow or hostile clients cannot tie up a server.

The agent API and the web UI treat such clients as follows:

    the headers take longer than `SLOW_SEC_MAX`                   408, and the connection is closed
    the headers are larger than `HEADER_BYTES_MAX`                431, and the connection is closed
    the client reads nothing of a response for `SLOW_SEC_MAX`     the connection is dropped
"""

from __future__ import annotations

import asyncio
import socket
from http import HTTPStatus
from typing import Any, Final

import h11
from uvicorn.protocols.http.h11_impl import H11Protocol

from sluicegate.streams.process.problems import MEDIA_TYPE, build_problem

HEADER_BYTES_MAX: Final = 32_768
SLOW_SEC_MAX: Final = 10
"""How long the headers of a request may take, and how long a client may read nothing of a response."""
LINGER_SEC: Final = 2.0
"""How long a refused client may keep sending. Closing at once would discard the response before it is read."""


class Connection(H11Protocol):
    """One connection to the agent API or the web UI."""

    _timer: asyncio.TimerHandle | None = None
    _refused = False

    def connection_made(self, transport: asyncio.Transport) -> None:  # type: ignore[override]  # as in uvicorn
        super().connection_made(transport)
        if hasattr(socket, "TCP_USER_TIMEOUT"):
            connection = transport.get_extra_info("socket")
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, SLOW_SEC_MAX * 1000)
        else:
            self._check_slow_reader(0)
        self._update_timer()

    def _check_slow_reader(self, unsent_bytes_before: int) -> None:
        """Drop a client that reads nothing, where the kernel cannot (macOS)."""
        unsent_bytes = self.transport.get_write_buffer_size()
        if unsent_bytes and unsent_bytes == unsent_bytes_before:
            self.transport.abort()
        elif unsent_bytes or not self.transport.is_closing():
            self.loop.call_later(SLOW_SEC_MAX, self._check_slow_reader, unsent_bytes)

    def data_received(self, data: bytes) -> None:
        if self._refused:
            return
        if self.conn.their_state is h11.IDLE and len(data) > HEADER_BYTES_MAX:  # h11 measures only unfinished headers
            super().data_received(data[: HEADER_BYTES_MAX + 1])
            data = data[HEADER_BYTES_MAX + 1 :]
        if data and not self._refused:
            super().data_received(data)
        self._update_timer()

    def _update_timer(self) -> None:
        """Run the timer for slow senders only between requests. The application limits the time of a request itself."""
        if getattr(self.cycle, "response_complete", True):  # there is no cycle before the first request
            self._timer = self._timer or self.loop.call_later(SLOW_SEC_MAX, self._on_slow_sender)
        elif self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _on_slow_sender(self) -> None:
        if self.conn.trailing_data[0]:
            self._refuse("too_slow", f"the headers took more than {SLOW_SEC_MAX} s; send the request again")
        else:
            self.transport.close()

    def send_400_response(self, msg: str) -> None:
        if len(self.conn.trailing_data[0]) > HEADER_BYTES_MAX:
            self._refuse("headers_too_large", f"the headers have more than {HEADER_BYTES_MAX} bytes; send fewer")
        else:
            self._refuse(
                "not_http", "this is not a valid HTTP/1.1 request; check the scheme of the URL and the headers"
            )

    def _refuse(self, code: str, detail: str) -> None:
        if self._refused or self.transport.is_closing():
            return
        self._refused, response = True, build_problem(code, detail)
        head = f"HTTP/1.1 {response.status_code} {HTTPStatus(response.status_code).phrase}\r\nconnection: close\r\n"
        head += f"content-type: {MEDIA_TYPE}\r\ncontent-length: {len(response.body)}\r\n\r\n"
        self.transport.write(head.encode() + response.body)
        self.loop.call_later(LINGER_SEC, self.transport.close)


UVICORN_OPTIONS: Final[dict[str, Any]] = {
    "http": Connection,
    "h11_max_incomplete_event_size": HEADER_BYTES_MAX,
    "timeout_keep_alive": 75,  # longer than load balancers keep an idle connection
}
"""The uvicorn settings of the agent API and the web UI."""
