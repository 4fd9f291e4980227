"""A witness on loopback.

It answers `add-checkpoint` as c2sp.org/tlog-witness asks for the old size; Go checks proofs.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, HTTPServer

from sluicegate.streams.log.notes import find_checkpoints


@contextmanager
def running_witness() -> Iterator[tuple[str, list[str]]]:
    """Give its URL, and the bodies that it has taken."""
    bodies: list[str] = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["content-length"])).decode()
            size = find_checkpoints(bodies[-1])[0].split("\n")[1] if bodies else "0"
            is_next = body.startswith(f"old {size}\n")
            bodies.extend([body] if is_next else [])
            self.send_response(HTTPStatus.OK if is_next else HTTPStatus.CONFLICT)
            self.end_headers()
            self.wfile.write(b"" if is_next else f"{size}\n".encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/add-checkpoint", bodies
        finally:
            server.shutdown()
