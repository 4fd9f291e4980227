"""A small threaded HTTP server, by default for programs on this machine only.

It is the base of the health server (`health.py`), and of the key service and the audit service (`network.py`).
"""

from __future__ import annotations

import contextlib
import socket
import threading
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

from sluicegate.schemas.errors import Unavailable

LOOPBACK: Final = "127.0.0.1"
_LOCAL_ADDRESSES: Final = {"0.0.0.0": LOOPBACK, "::": "::1"}  # noqa: S104  # only to recognise it


def build_local_url(host: str, port: int) -> str:
    """The URL at which this machine reaches a server that listens on ``host``."""
    host = _LOCAL_ADDRESSES.get(host, host)
    return f"http://[{host}]:{port}" if ":" in host else f"http://{host}:{port}"


class Handler(BaseHTTPRequestHandler):
    """One request. HTTP/1.0: each connection carries one response, so none stays idle."""

    # One packet for the whole response. Sent in two, the second waits 40 ms for the other side's acknowledgement.
    wbufsize = -1
    disable_nagle_algorithm = True
    server_version = "sluicegate"
    sys_version = ""

    def answer(self, status: int, content: bytes, headers: Mapping[str, str]) -> None:
        """Send the response."""
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(content))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002  # the base class sets the name
        """Log nothing: requests may be confidential, and monitoring asks every few seconds."""


class LoopbackServer(ThreadingHTTPServer):
    """An HTTP server that runs in a thread from `start` to `stop`."""

    daemon_threads = True
    timeout = 5.0
    """How often the server checks for a stop request, in case `stop` cannot wake it."""

    def __init__(
        self,
        handler: type[Handler],
        port: int,
        taken: str,
        endpoint_file: Path | None = None,
        host: str = LOOPBACK,
        listener: socket.socket | None = None,
    ) -> None:
        """``port`` 0 picks a free one. Raises Unavailable with the template ``taken`` if the port is in use.

        ``endpoint_file`` is where the caller publishes `endpoint`. It is deleted at the end, if it is still ours.
        ``listener`` is a socket that already listens on ``host``; it replaces ``port``.
        """
        self.address_family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            super().__init__((host, port), handler, bind_and_activate=listener is None)
        except OSError as error:
            raise Unavailable(taken.format(host=host, port=port, reason=error.strerror)) from None
        if listener is not None:
            self.socket.close()
            self.socket, self.server_address = listener, listener.getsockname()
            self.server_activate()
        self.port = int(self.server_address[1])
        self.endpoint = build_local_url(host, self.port)
        self._endpoint_file = endpoint_file
        self._stopping = False
        self._thread = threading.Thread(target=self._serve, name="http", daemon=True)

    def _serve(self) -> None:
        while not self._stopping:  # `serve_forever` can be stopped only by polling, which costs an idle machine
            self.handle_request()

    def start(self) -> None:
        """Start serving."""
        self._thread.start()

    def stop(self) -> None:
        """Stop serving and free the port."""
        if self._thread.is_alive():
            self._stopping = True
            host = _LOCAL_ADDRESSES.get(str(self.server_address[0]), str(self.server_address[0]))
            with contextlib.suppress(OSError):
                socket.create_connection((host, self.port), timeout=1.0).close()  # wakes the thread
            self._thread.join()
        self.server_close()
        if self._endpoint_file is not None:
            with contextlib.suppress(OSError):  # already deleted
                if self._endpoint_file.read_text("utf-8").strip() == self.endpoint:
                    self._endpoint_file.unlink()

    def __exit__(self, *_: object) -> None:
        self.stop()
