"""The conformance driver of Codex, Gemini CLI, Copilot CLI and opencode, which call `conformance_server.py`."""

from __future__ import annotations

import base64
import hashlib
import json
import os
import re
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import Any, Final

from tests.support.adapters.claude_code import Step
from tests.support.adapters.coding_agents import load_driver, make_home, run_agent
from tests.support.adapters.conformance import Call, CallResult, Gate, describe_content
from tests.support.adapters.conformance_server import expect_call, prepare_server, read_arguments

_VOLATILE_KEYS: Final = ("id", "call_id", "tool_call_id", "internal_chat_message_metadata_passthrough")
_ATTACHMENT: Final = re.compile(r'(;base64,|"data": ")([A-Za-z0-9+/]+=*)(?=")')


def run(name: str, calls: list[Call], gate: Gate | None, folder: Path) -> list[CallResult]:
    """Make the calls in one session of the agent ``name``."""
    group, home, project = "plain" if gate is None else gate.group, folder / "home", folder / "project"
    calls = [_adapt(name, call) for call in calls]
    make_home(name, home)
    project.mkdir()
    (folder / "tmp").mkdir()
    name_tool = load_driver(name).add_mcp_server(home, group, prepare_server(calls, folder))
    if gate is not None:
        variables = {"SLUICEGATE_URL": gate.url, "SLUICEGATE_TOKEN": gate.token}
        variables |= {"HOME": str(home), "PATH": os.environ["PATH"]}
        install = [str(Path(sys.executable).with_name("sluicegate")), "hooks", "install", name]
        subprocess.run(install, cwd=project, env=variables, check=True, timeout=60)
    steps: list[Step] = []
    for number, call in enumerate(calls):
        steps += [partial(expect_call, folder, number), (name_tool(call.tool), {"value": call.argument})]
    model, printed = run_agent(name, project, home, *steps, exported={"TMPDIR": str(folder / "tmp")})
    read = [messages for messages in map(_list_new_messages, model.requests) if messages]
    assert len(read) == len(calls), printed[-2_000:]
    return [
        CallResult(read_arguments(folder, number), _describe(messages, folder).replace(group, "GROUP"))
        for number, messages in enumerate(read)
    ]


def _adapt(name: str, call: Call) -> Call:
    """Replace half a surrogate pair where it makes the program hang, also without a gate."""

    def repair(value: Any) -> Any:
        return re.sub("[\ud800-\udfff]", "\ufffd", value) if isinstance(value, str) else value

    if name == "copilot":
        call = call._replace(argument=repair(call.argument))
    return call._replace(output=repair(call.output)) if name in ("codex", "copilot") else call


def _list_new_messages(request: Any) -> list[Any]:
    """Return all that follows the model's last call, because some agents put a picture into a message of its own."""
    messages = request.get("messages") or request.get("contents") or request["input"]
    own = [
        number
        for number, message in enumerate(messages)
        if message.get("role") in ("assistant", "model") or message.get("type") == "function_call"
    ]
    return messages[own[-1] + 1 :] if own and request.get("tools") else []


def _drop_ids(value: Any) -> Any:
    """Leave out the ids of messages and calls. A tool's output is a text by now, so it keeps its own."""
    if isinstance(value, dict):
        return {key: _drop_ids(part) for key, part in value.items() if key not in _VOLATILE_KEYS}
    return [*map(_drop_ids, value)] if isinstance(value, list) else value


def _describe(messages: list[Any], folder: Path) -> str:
    """Describe a tool result. Most agents save a large output to a file and give the model its path."""

    def describe_file(path: re.Match[str]) -> str:
        file = Path(path[0])
        return f"a file with the hash {hashlib.sha256(file.read_bytes()).hexdigest()}" if file.is_file() else "a path"

    text = json.dumps(_drop_ids(messages))
    text = _ATTACHMENT.sub(lambda found: found[1] + describe_content(base64.b64decode(found[2])), text)
    text = re.sub(r"Wall time: [\d.]+ seconds", "Wall time", text)  # Codex
    return re.sub(rf"{re.escape(str(folder))}/[\w./-]*\w", describe_file, text)
