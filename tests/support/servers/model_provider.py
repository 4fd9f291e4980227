"""Two servers for a model that reviews first: a scripted one, and llama.cpp with a real small model."""

from __future__ import annotations

import json
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final

import httpx2

from tests.support.project_sources import ROOT
from tests.support.waiting import until

TOOLS: Final = ROOT / ".venv/tools"


class ScriptedProvider(ThreadingHTTPServer):
    """Speaks the APIs of OpenAI and Anthropic. ``reply`` maps a call to a text, an HTTP status, or None to hang."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.reply: Callable[[str], str | int | None] = lambda _: "APPROVE"
        self.model, self.finish_reason = "small-1", "stop"
        self.bodies: list[dict[str, Any]] = []
        self.closing = threading.Event()
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def server_close(self) -> None:
        self.closing.set()
        self.shutdown()
        super().server_close()


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        provider = self.server
        assert isinstance(provider, ScriptedProvider)
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        provider.bodies.append(body)
        reply = provider.reply(str((body.get("messages") or body["input"])[-1]["content"]))
        if reply is None:
            provider.closing.wait(120)
            return
        message = {"id": "m", "type": "message", "role": "assistant"}
        answer: dict[str, Any]
        if "/messages" in self.path:
            usage = {"input_tokens": 1, "output_tokens": 1}
            answer = {
                **message,
                "content": [{"type": "text", "text": reply}],
                "stop_reason": "end_turn",
                "usage": usage,
            }
        elif "/responses" in self.path:
            output = {**message, "content": [{"type": "output_text", "text": reply, "annotations": []}]}
            answer = {"object": "response", "created_at": 1, "status": "completed", "output": [output]}
        else:
            choice = {"index": 0, "finish_reason": provider.finish_reason, "message": {**message, "content": reply}}
            answer = {"object": "chat.completion", "created": 1, "choices": [choice]}
        with suppress(OSError):
            self.send_response(reply if isinstance(reply, int) else 200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps({"id": "a", "model": provider.model, **answer}).encode())

    def log_message(self, *_: Any, **__: Any) -> None:
        pass


@contextmanager
def running_small_model() -> Iterator[str]:
    """Run what `make small-model` has installed, and yield the value for `OPENAI_BASE_URL`."""
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    command = [f"{TOOLS}/llama/bin/llama-server", "--model", f"{TOOLS}/small.gguf", "--port", str(port)]
    # So small a model does not keep to one word by itself.
    with subprocess.Popen([*command, "--threads", "1", "--grammar", 'root ::= "APPROVE" | "PASS"']) as server:

        def is_ready() -> bool:
            assert server.poll() is None
            with suppress(httpx2.TransportError):
                return httpx2.get(f"http://127.0.0.1:{port}/health", trust_env=False).is_success
            return False

        try:
            until(is_ready)
            yield f"http://127.0.0.1:{port}/v1"
        finally:
            server.kill()
