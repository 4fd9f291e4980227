"""`sluicegate mcp` as a process, and the messages that a client sends to it."""

from __future__ import annotations

import json
import os
import queue
import re
import secrets
import subprocess
import sys
import threading
from pathlib import Path
from typing import Any

import pytest

from tests.support.adapters import mcp_lenient_server
from tests.support.waiting import until

SLUICEGATE = str(Path(sys.executable).with_name("sluicegate"))


class ProxyProcess:
    """A running proxy. ``seen`` is all that it has written and the test has read."""

    def __init__(self, folder: Path, variables: dict[str, str], *options: str, url: str = "") -> None:
        self.log, self.seen, self._lines = folder / "got", list[Any](), queue.Queue[bytes]()
        self.log.touch()
        server = [url] if url else [sys.executable, "-S", mcp_lenient_server.__file__, str(self.log)]
        self.process: Any = subprocess.Popen(
            [SLUICEGATE, "mcp", "--name", "order", "--wait", "0", *options, "--", *server],
            env={**os.environ, **variables, "XDG_STATE_HOME": str(folder)},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._reader = threading.Thread(target=lambda: list(map(self._lines.put, self.process.stdout)))
        self._reader.start()

    def close(self) -> None:
        self.process.stdin.close()
        self.process.wait(15)
        self._reader.join(5)
        self.process.stdout.close()

    def send(self, value: Any) -> None:
        self.process.stdin.write(f"{value if isinstance(value, str) else json.dumps(value)}\n".encode())
        self.process.stdin.flush()

    def read(self) -> Any:
        self.seen.append(json.loads(self._lines.get(timeout=18)))
        return self.seen[-1]

    def response(self) -> Any:
        while "method" in (message := self.read()):
            pass
        return message

    def ask(self, value: Any) -> Any:
        self.send(value)
        return self.response()

    def call(self, tool: str, **arguments: Any) -> Any:
        return self.ask(calling(tool, arguments))["result"]

    def ended(self, waiting: Any) -> Any:
        """Ask again, as a model would, until the call has ended."""
        until(lambda: not handle(self.call("sluicegate_result", handle=handle(waiting))), str, 15)
        return self.seen[-1]["result"]

    def replying(self, reply: Any) -> Any:
        """The response to an allowed call, to which the server gives this reply."""
        self.log.with_name("reply").write_bytes(reply if isinstance(reply, bytes) else json.dumps(reply).encode())
        return self.ask(calling("list", {"how": "raw"}))

    def define(self, *tools: Any) -> None:
        """Change the server's tools silently."""
        self.log.with_name("tools").write_text(json.dumps(tools))

    def got(self, mark: str) -> list[Any]:
        """The params of what the server got with this text."""
        return [json.loads(line).get("params") for line in self.log.read_text().splitlines() if mark in line]


def calling(tool: str, arguments: Any, number: Any = 1, **more: Any) -> dict[str, Any]:
    return {"id": number, "method": "tools/call", "params": {"name": tool, "arguments": arguments, **more}}


def text(result: Any) -> str:
    return "\n".join(block["text"] for block in result["content"])


def handle(result: Any) -> str:
    return "".join(re.findall(r'handle "(.+)"', text(result)))


@pytest.fixture
def mark() -> str:
    return "".join(secrets.choice("ghijklmnop") for _ in range(12))
