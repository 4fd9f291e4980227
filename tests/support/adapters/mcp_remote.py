"""An MCP server over HTTP whose sessions a test can end, and which redirects or fails when it is told to."""

from __future__ import annotations

import json
import secrets
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any


class FakeMcpServer(ThreadingHTTPServer):
    """``refusal`` is the status for an unknown session. ``moved`` is where the path `/old` leads."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url, self.refusal, self.moved = f"http://127.0.0.1:{self.server_port}/mcp", 404, (307, "/mcp")
        self.sessions, self.tools, self.accepted = set[str](), list[Any](), list[Any]()
        self.is_full, self.last_path, self.last_headers = False, "", Message()

    def ran(self, method: str) -> list[Any]:
        """The params of the accepted messages with this method."""
        return [item.get("params") for item in self.accepted if item["method"] == method]


class _Handler(BaseHTTPRequestHandler):
    server: FakeMcpServer

    def do_POST(self) -> None:
        toy, message = self.server, json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        session, head = self.headers.get("Mcp-Session-Id", ""), {"id": message.get("id")}
        if self.path == "/old":
            return self._reply(toy.moved[0], {}, Location=toy.moved[1])
        if message["method"] == "initialize" and not session:
            if toy.is_full:
                return self._reply(200, head | {"error": {"code": 1, "message": "full"}})
            toy.sessions.add(session := secrets.token_hex(4))
        if session not in toy.sessions:
            return self._reply(toy.refusal, {"id": None, "error": {"code": -32000, "message": "No valid session ID"}})
        toy.accepted.append(message)
        toy.last_path, toy.last_headers = self.path, self.headers
        name = message.get("params", {}).get("name", "")
        if name.isdigit():
            return self._reply(int(name), head | {"error": {"code": 1, "message": "the browser's session is invalid"}})
        if name == "hang_up":
            return None
        results = {"initialize": {"protocolVersion": "2025-11-25"}, "tools/list": {"tools": toy.tools}}
        result = results.get(message["method"], {"content": []})
        return self._reply(
            200, head | {"result": result}, **{"Mcp-Session-Id": session, "Set-Cookie": "node=7; Path=/"}
        )

    def _reply(self, status: int, body: Any, **headers: str) -> None:
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, *_: Any) -> None:
        pass


@contextmanager
def serving() -> Iterator[FakeMcpServer]:
    with FakeMcpServer() as toy:
        threading.Thread(target=toy.serve_forever, args=(0.02,)).start()
        try:
            yield toy
        finally:
            toy.shutdown()
