"""Slack's side of Socket Mode, on loopback, and the interactions that it sends. No real workspace is reached."""

from __future__ import annotations

import asyncio
import queue
import threading
from itertools import count
from typing import Any

from aiohttp import web

WAIT_SEC = 60.0


class SocketServer:
    """A WebSocket server. `send` delivers an interaction on the newest connection, and returns the acknowledgement."""

    def __init__(self) -> None:
        self._loop, self._numbers = asyncio.new_event_loop(), count(1)
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)
        self._thread.start()
        self._new_sockets: queue.Queue[web.WebSocketResponse] = queue.Queue()
        self._socket: web.WebSocketResponse | None = None
        self._acknowledgements: queue.Queue[dict[str, Any]] = queue.Queue()
        application = web.Application()
        application.router.add_get("/link", self._serve)
        self._runner = web.AppRunner(application, shutdown_timeout=0.1)
        self._wait(self._runner.setup())
        self._wait(web.TCPSite(self._runner, "127.0.0.1", 0).start())
        self.url = f"ws://127.0.0.1:{self._runner.addresses[0][1]}/link?ticket=1"

    def _wait(self, coroutine: Any) -> None:
        asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(WAIT_SEC)

    async def _serve(self, request: web.Request) -> web.WebSocketResponse:
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        await socket.send_json({"type": "hello", "num_connections": 1})
        self._new_sockets.put(socket)
        async for message in socket:
            self._acknowledgements.put(message.json())
        return socket

    def _get_socket(self) -> web.WebSocketResponse:
        if self._socket is None:
            self._socket = self._new_sockets.get(timeout=WAIT_SEC)
        return self._socket

    def send(self, payload: dict[str, Any]) -> Any:
        envelope = {"type": "interactive", "envelope_id": f"e{next(self._numbers)}", "payload": payload}
        self._wait(self._get_socket().send_json(envelope | {"accepts_response_payload": True}))
        acknowledgement = self._acknowledgements.get(timeout=WAIT_SEC)
        assert acknowledgement["envelope_id"] == envelope["envelope_id"]
        return acknowledgement.get("payload")

    def ask_to_reconnect(self) -> None:
        """Slack does this every few hours."""
        self._wait(self._get_socket().send_json({"type": "disconnect", "reason": "refresh_requested"}))
        self._socket = None

    def close(self) -> None:
        self._wait(self._runner.cleanup())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()


def build_click(user: str, button: dict[str, Any]) -> dict[str, Any]:
    return {"type": "block_actions", "user": {"id": user}, "trigger_id": "1.2.a", "actions": [button]}


def build_submission(user: str, view: dict[str, Any], verdict: str, reason: str | None = None) -> dict[str, Any]:
    """Return what Slack sends when a person submits the form of a dialog."""
    values = {"verdict": {"verdict": {"selected_option": {"value": verdict}}}, "reason": {"reason": {"value": reason}}}
    return {"type": "view_submission", "user": {"id": user}, "view": view | {"id": "V1", "state": {"values": values}}}
