"""An HTTP server on loopback that records each request and refuses it. It can also stand where a proxy would."""

from __future__ import annotations

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Self


class RecordingServer(ThreadingHTTPServer):
    """Serves during a `with` block. ``targets`` has each path or URL, and ``headers`` the last headers."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.targets: list[str] = []
        self.headers: dict[str, str] = {}

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    server: RecordingServer

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.targets.append(self.path)
        self.server.headers = dict(self.headers.items())
        self.send_error(400)

    do_GET = do_CONNECT = do_POST  # noqa: N815  # the base class chooses these names

    def log_message(self, *_: object) -> None:
        """Suppress the access log."""
