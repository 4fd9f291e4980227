"""Run a real coding agent against a scripted model on loopback, with a home of its own.

Each agent in `registry.COMMAND_HOOK_AGENTS` has a driver, `coding_NAME.py`, which defines `DRIVER`.
"""

from __future__ import annotations

import json
import os
import secrets
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from http.server import BaseHTTPRequestHandler, HTTPServer
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.support.adapters.claude_code import NODE_MODULES, Step, Use

RUN_SEC_MAX: Final = 900


class Model(HTTPServer):
    """A model that follows a script. A subclass speaks one provider's protocol.

    Attributes:
        read: All that the model was sent.
        requests: The same, as one JSON value for each request.
        results: The results of its calls, in order, as of the last request.
        offered_tools: The names of the tools that the agent has offered.
    """

    def __init__(self, steps: Sequence[Step]) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.steps, self.read = list(steps), ""
        self.requests: list[Any] = []
        self.results: list[str] = []
        self.offered_tools: set[str] = set()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"

    def answer(self, path: str, request: Any) -> Iterator[str]:
        """Yield the server-sent events for a request, each without the blank line after it."""
        raise NotImplementedError

    def take_uses(self) -> list[Use]:
        """Return the calls of the model's next answer. There are none at the end of the script."""
        while self.steps:
            if not callable(step := self.steps.pop(0)):
                return step if isinstance(step, list) else [step]
            step()
        return []


class ChatCompletions(Model):
    """OpenAI's Chat Completions API."""

    def answer(self, path: str, request: Any) -> Iterator[str]:
        uses = []
        if tools := request.get("tools"):  # otherwise the agent asks for a title or a summary
            self.offered_tools |= {tool[tool["type"]]["name"] for tool in tools}
            self.results = [str(one["content"]) for one in request["messages"] if one["role"] == "tool"]
            uses = self.take_uses()
        calls = [
            {"index": index, "id": f"call_{secrets.token_hex(8)}", "type": "function"}
            | {"function": {"name": name, "arguments": json.dumps(arguments)}}
            for index, (name, arguments) in enumerate(uses)
        ]
        delta = {"role": "assistant", **({"tool_calls": calls} if calls else {"content": "Finis"})}
        chunk = {"id": secrets.token_hex(8), "object": "chat.completion.chunk", "created": 1, "model": request["model"]}
        end: dict[str, Any] = {"delta": {}, "finish_reason": "tool_calls" if calls else "stop"}
        for choice in ({"delta": delta}, end):
            yield f"data: {json.dumps(chunk | {'choices': [{'index': 0, **choice}]})}"
        yield "data: [DONE]"


class _Handler(BaseHTTPRequestHandler):
    server: Model

    def do_POST(self) -> None:
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.read += json.dumps(request)
        self.server.requests.append(request)
        events = "".join(f"{event}\n\n" for event in self.server.answer(self.path, request))
        self.send_response(200)
        self.send_header("Content-Type", "text/event-stream")
        self.end_headers()
        self.wfile.write(events.encode())

    def log_message(self, *given: Any) -> None:
        """Suppress the access log."""


class Driver(NamedTuple):
    """How to run one agent.

    Attributes:
        model: The model that it can talk to.
        settings: Its settings as a user has them before Sluicegate comes, by their paths below the home folder.
        build_command: Given the model, the home folder and a prompt, returns the command line that runs the prompt with
            all of the agent's own permissions, and the variables that it needs. It changes no file that has hooks.
        shell: Returns its call that runs a command.
        write: Returns its call that creates a file with a text.
        edit: Returns its call that replaces a line in a file.
        add_mcp_server: Given the home folder, a name and a command line, configures an MCP server. Returns a function
            that gives the model's name for a tool of that server.
    """

    model: type[Model]
    settings: Mapping[str, str]
    build_command: Callable[[Model, Path, str], tuple[Sequence[str], Mapping[str, str]]]
    shell: Callable[[str], Use]
    write: Callable[[Path, str], Use]
    edit: Callable[[Path, str, str], Use]
    add_mcp_server: Callable[[Path, str, Sequence[str]], Callable[[str], str]]


def load_driver(name: str) -> Driver:
    driver: Driver = import_module(f"tests.support.adapters.coding_{name}").DRIVER
    return driver


def make_home(name: str, home: Path) -> None:
    """Create a home folder with the user's own settings for an agent."""
    for path, text in load_driver(name).settings.items():
        (home / path).parent.mkdir(parents=True, exist_ok=True)
        (home / path).write_text(text)


def run_agent(
    name: str, folder: Path, home: Path, *steps: Step, prompt: str = "go", exported: Mapping[str, str] | None = None
) -> tuple[Model, str]:
    """Run one prompt in a folder. Return the model, and all that the agent has printed for its user."""
    driver = load_driver(name)
    with driver.model(steps) as model:
        threading.Thread(target=model.serve_forever, args=(0.02,), daemon=True).start()
        try:
            command, variables = driver.build_command(model, home, prompt)
            environment = {"PATH": f"{NODE_MODULES / '.bin'}:{os.environ['PATH']}", "HOME": str(home), **variables}
            environment |= exported or {}
            pipes: dict[str, Any] = {
                "stdin": subprocess.DEVNULL,
                "stdout": subprocess.PIPE,
                "stderr": subprocess.STDOUT,
            }
            done = subprocess.run(command, cwd=folder, env=environment, timeout=RUN_SEC_MAX, check=False, **pipes)
        finally:
            model.shutdown()
    return model, done.stdout.decode(errors="replace")
