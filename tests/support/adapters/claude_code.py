"""The real Claude Code, with a scripted model on loopback. It has a home of its own and reaches nothing else."""

from __future__ import annotations

import json
import os
import secrets
import select
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, Final

from tests.support.project_sources import ROOT

NODE_MODULES: Final = ROOT / "tests" / "node" / "node_modules"
Use = tuple[str, dict[str, Any]]
Step = Use | list[Use] | Callable[[], object]
"""What the model does next: it calls a tool, or several at once. A function runs between two of its answers."""


class ScriptedModel(HTTPServer):
    """Anthropic's Messages API. ``read`` is everything it was sent; ``results`` are those of its calls, in order."""

    def __init__(self, steps: list[Step]) -> None:
        super().__init__(("127.0.0.1", 0), _Messages)
        self.steps, self.read = steps, ""
        self.results: list[str] = []
        self.result_blocks: list[Any] = []
        self.offered_tools: set[str] = set()

    def events(self, request: Any) -> Iterator[dict[str, Any]]:
        self.read += json.dumps(request)
        self.offered_tools |= {tool["name"] for tool in request.get("tools", ())}
        parts = [
            part
            for message in request["messages"]
            if isinstance(message["content"], list)
            for part in message["content"]
        ]
        self.result_blocks = [part for part in parts if part["type"] == "tool_result"]
        self.results = [str(part["content"]) for part in self.result_blocks]
        uses = self._next() if request.get("tools") else []
        usage = {"input_tokens": 1, "output_tokens": 1}
        message = {"id": f"msg_{secrets.token_hex(8)}", "role": "assistant", "model": request["model"], "content": []}
        yield {"type": "message_start", "message": message | {"type": "message", "usage": usage}}
        blocks: list[tuple[object, object]] = [
            (
                {"type": "tool_use", "id": f"toolu_{secrets.token_hex(8)}", "name": name, "input": {}},
                {"type": "input_json_delta", "partial_json": json.dumps(given)},
            )
            for name, given in uses
        ] or [({"type": "text", "text": ""}, {"type": "text_delta", "text": "Finis"})]
        for index, (block, delta) in enumerate(blocks):
            yield {"type": "content_block_start", "index": index, "content_block": block}
            yield {"type": "content_block_delta", "index": index, "delta": delta}
            yield {"type": "content_block_stop", "index": index}
        yield {"type": "message_delta", "delta": {"stop_reason": "tool_use" if uses else "end_turn"}, "usage": usage}
        yield {"type": "message_stop"}

    def _next(self) -> list[Use]:
        while self.steps:
            if not callable(step := self.steps.pop(0)):
                return step if isinstance(step, list) else [step]
            step()
        return []


class _Messages(BaseHTTPRequestHandler):
    server: ScriptedModel

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if not request.get("stream"):
            self.send_error(404)
            return
        events = [f"event: {event['type']}\ndata: {json.dumps(event)}\n\n" for event in self.server.events(request)]
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        self.wfile.write("".join(events).encode())

    def log_message(self, *given: Any) -> None:
        """Suppress the access log."""


@contextmanager
def scripted(folder: Path, *steps: Step) -> Iterator[tuple[ScriptedModel, dict[str, str]]]:
    """The model, and the whole environment in which `claude` talks to it."""
    program = min(NODE_MODULES.glob("@anthropic-ai/claude-code-*/claude"))
    with ScriptedModel(list(steps)) as model:
        threading.Thread(target=model.serve_forever, args=(0.02,), daemon=True).start()
        environment = {
            "PATH": f"{program.parent}:{os.environ['PATH']}",
            "HOME": str(folder / "home"),
            "ANTHROPIC_BASE_URL": f"http://127.0.0.1:{model.server_port}",
            "ANTHROPIC_API_KEY": "scripted",
            "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1",
            "CLAUDE_CODE_MAX_RETRIES": "0",
        }
        try:
            yield model, environment
        finally:
            model.shutdown()


def claude(folder: Path, variables: Mapping[str, str], *steps: Step, flags: str = "go") -> tuple[ScriptedModel, Any]:
    """Run `claude -p` in a folder. Return the model and the printed result, which is None if the process was killed."""
    command = ["claude", "-p", *flags.split(), "--output-format=json", "--permission-mode=default"]
    with scripted(folder, *steps) as (model, environment):
        own: dict[str, Any] = {"cwd": folder, "env": {**environment, **variables}, "stdin": subprocess.DEVNULL}
        done = subprocess.run(command, stdout=subprocess.PIPE, timeout=900, check=False, **own)
    return model, json.loads(done.stdout or "null")


@contextmanager
def open_session(folder: Path, variables: Mapping[str, str], flags: str = "") -> Iterator[Callable[[str], str]]:
    """Keep one `claude -p` running. Yield a function that sends a prompt and returns what the model reads for it."""
    command = ["claude", "-p", "--input-format=stream-json", "--output-format=stream-json", "--verbose", *flags.split()]
    with scripted(folder) as (model, environment):
        own: dict[str, Any] = {"cwd": folder, "env": {**environment, **variables}, "text": True}
        with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, **own) as process:

            def send(prompt: str) -> str:
                assert process.stdin is not None
                assert process.stdout is not None
                read_before = len(model.read)
                message = {"type": "user", "message": {"role": "user", "content": prompt}}
                print(json.dumps(message), file=process.stdin, flush=True)
                assert any(json.loads(line)["type"] == "result" for line in process.stdout)
                return model.read[read_before:]

            try:
                yield send
            finally:
                process.kill()


@contextmanager
def interactive(
    folder: Path, variables: Mapping[str, str], *steps: Step, prompt: str | None = "go"
) -> Iterator[Callable[[str, str], None]]:
    """Run `claude` in a terminal. Yield a function that waits for a word on the screen and then types keys."""
    answered = {
        "hasCompletedOnboarding": True,
        "customApiKeyResponses": {"approved": ["scripted"]},
        "projects": {str(folder): {"hasTrustDialogAccepted": True}},
    }
    (folder / "home").mkdir(exist_ok=True)
    (folder / "home" / ".claude.json").write_text(json.dumps(answered))
    ours, theirs = os.openpty()

    def after(word: str, keys: str) -> None:
        screen, deadline = b"", time.monotonic() + 60
        while word.encode() not in screen:
            assert select.select([ours], [], [], max(0, deadline - time.monotonic()))[0], screen[-1500:]
            screen += os.read(ours, 65536)
        os.write(ours, keys.encode())

    with scripted(folder, *steps) as (_, environment):
        own: dict[str, Any] = {"cwd": folder, "env": {**environment, **variables}, "stdin": theirs, "stdout": theirs}
        with subprocess.Popen(["claude", *([prompt] if prompt else []), "--permission-mode=default"], **own) as process:
            try:
                yield after
                process.terminate()
                process.wait(15)
            finally:
                process.kill()
                os.close(ours)
                os.close(theirs)
