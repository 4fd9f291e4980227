"""Read a conversation that Codex has stored under `~/.codex/sessions`.

A call that the model has made directly is a `response_item`. Newer models call their tools from a script instead, and
such a call is recorded only as a completed item of an `event_msg`, whose id begins with `exec-`.
"""

from __future__ import annotations

import json
import posixpath
import shlex
from contextlib import suppress
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from sluicegate.admin.recorded_runs import RecordedCall, RecordedRun, expect_type, parse_time_ms
from sluicegate.coding_agents.codex.install import find_home
from sluicegate.coding_agents.codex.tools import TOOLS, UNHOOKED, choose_name, name_tool
from sluicegate.coding_agents.common.tools import to_shared_call
from sluicegate.policies.calls.coding_tools import MCP

_SHELL_TOOLS: Final = ("exec_command", "shell_command", "shell")
"""The last two are those of older versions."""
_FAILURES: Final = (
    "Command blocked by",
    "Tool call blocked by",
    "exec_command failed",
    "apply_patch verification failed",
    "patch rejected",
    "unable to ",
    "unsupported call",
)


def find_history() -> Path:
    """Return the folder that has this user's conversations."""
    return find_home() / "sessions"


def open_transcript(file: Path, first: dict[str, Any]) -> Transcript | None:
    """Return a reader if the first line of a file is that of Codex."""
    is_ours = first.get("type") == "session_meta" and isinstance(first.get("payload"), dict)
    return Transcript(file, first["payload"]) if is_ours else None


class Transcript:
    """One file of Codex, as a run. It leaves out the calls that no hook sees, since the gate would not judge them."""

    def __init__(self, file: Path, meta: dict[str, Any]) -> None:
        self._cwd: str | None = expect_type(meta.get("cwd"), str | None, "`cwd`", "a text")
        self.run = RecordedRun(file.name.partition(".jsonl")[0], self._cwd)
        self._is_subagent = isinstance(source := meta.get("source"), dict) and "subagent" in source
        # The file of a subagent may begin with a copy of its parent's conversation.
        self._start = expect_type(meta.get("subagent_history_start_ordinal") or 0, int, "the start", "a number")
        self._by_id: dict[str, RecordedCall] = {}

    def add(self, entry: dict[str, Any]) -> None:
        """Read the next line. Raises WrongShape."""
        if isinstance(ordinal := entry.get("ordinal"), int) and ordinal < self._start:
            return
        at_ms = parse_time_ms(entry.get("timestamp"))
        payload: Any = entry.get("payload")
        match entry.get("type"), payload:
            case "turn_context", {"cwd": str(cwd)}:
                self._cwd = cwd
            case "response_item", {"type": "function_call" | "custom_tool_call"}:
                self._add_direct_call(payload, at_ms)
            case "response_item", {"call_id": str(call_id), "output": output} if call_id in self._by_id:
                call = self._by_id[call_id]
                call.output = output
                if isinstance(output, str) and output.startswith(_FAILURES):
                    call.has_failed, call.is_rejected = True, "rejected by user" in output[:200]
            case "event_msg", {"type": "item_completed", "item": dict(item)}:
                self._add_item(item, started if isinstance(started := payload.get("started_at_ms"), int) else at_ms)
            case "event_msg", {"type": "user_message", "message": str(text)}:
                self._add_prompt(text)

    def _add_prompt(self, text: str) -> None:
        if text and not self._is_subagent:
            self.run.prompts.append(text)

    def _add_call(self, name: str, arguments: Any, cwd: str | None, at_ms: int | None) -> RecordedCall:
        tool, arguments = to_shared_call("codex", TOOLS, choose_name(name, arguments), arguments)
        call = RecordedCall(len(self.run.calls), tool, arguments, len(self.run.prompts), cwd=cwd, at_ms=at_ms)
        self.run.calls.append(call)
        return call

    def _add_direct_call(self, payload: dict[str, Any], at_ms: int | None) -> None:
        name = expect_type(payload.get("name") or None, str, "a tool's `name`", "a name")
        name, cwd = name_tool(str(payload.get("namespace") or ""), name), self._cwd
        if name in UNHOOKED:
            return
        arguments = payload.get("arguments", {"command": payload.get("input")})
        with suppress(ValueError, TypeError):  # a model can write arguments that are not JSON
            arguments = json.loads(arguments)
        if name in _SHELL_TOOLS and isinstance(arguments, dict):
            if isinstance(workdir := arguments.get("workdir"), str) and workdir and cwd:
                cwd = posixpath.normpath(posixpath.join(cwd, workdir))
            name, arguments = "Bash", {"command": _to_script(arguments.get("cmd", arguments.get("command")))}
        self._by_id[str(payload.get("call_id"))] = self._add_call(name, arguments, cwd, at_ms)

    def _add_item(self, item: dict[str, Any], at_ms: int | None) -> None:
        if item.get("type") == "UserMessage":
            parts = expect_type(item.get("content"), list, "`content`", "a list")
            self._add_prompt("\n".join(str(one["text"]) for one in parts if isinstance(one, dict) and "text" in one))
            return
        item_id = str(item.get("id"))
        call = self._add_scripted_call(item, at_ms) if item_id.startswith("exec-") else self._by_id.get(item_id)
        if call is not None:
            call.is_rejected |= item.get("status") == "declined"
            call.has_failed |= item.get("status") in ("failed", "declined")

    def _add_scripted_call(self, item: dict[str, Any], at_ms: int | None) -> RecordedCall | None:
        match item:
            case {"type": "CommandExecution", "command": command, "cwd": str(cwd)}:
                call = self._add_call("Bash", {"command": _to_script(command)}, _to_path(cwd), at_ms)
            case {"type": "FileChange", "changes": dict(changes)}:
                call = self._add_call("apply_patch", {"command": _to_patch(changes)}, self._cwd, at_ms)
            case {"type": "ImageView", "path": str(path)}:
                call = self._add_call("view_image", {"path": _to_path(path)}, self._cwd, at_ms)
            case {"type": "McpToolCall", "server": str(server), "tool": str(tool)}:
                # Codex records its own tools for resources in the same way as the tools of a server.
                name = tool if tool in TOOLS and "mcp_resource" in tool else f"{MCP}{server}__{tool}".replace("-", "_")
                call = self._add_call(name, item.get("arguments") or {}, self._cwd, at_ms)
            case _:
                return None
        call.output = next(filter(None, map(item.get, ("aggregated_output", "result", "error", "stdout"))), None)
        return call


def _to_path(uri: str) -> str:
    return unquote(uri.removeprefix("file://")) if uri.startswith("file://") else uri


def _to_script(command: Any) -> Any:
    """Return the text that the model has written, if a command is recorded as the shell's list of arguments."""
    match command:
        case [_, "-c" | "-lc", str(script)]:
            return script
        case list():
            return shlex.join(map(str, command))
    return command


def _to_patch(changes: dict[str, Any]) -> str:
    """Return a patch with the recorded changes, because the patch that a script has applied is not recorded."""
    lines = ["*** Begin Patch"]
    for path, change in changes.items():
        kind = str(expect_type(change, dict, "an entry of `changes`", "an object").get("type"))
        lines.append(f"*** {kind.title()} File: {path}")
        if destination := change.get("move_path"):
            lines.append(f"*** Move to: {destination}")
        if kind == "add":
            lines += [f"+{line}" for line in str(change.get("content", "")).splitlines()]
        lines += str(change.get("unified_diff", "")).splitlines()
    return "\n".join([*lines, "*** End Patch"])
