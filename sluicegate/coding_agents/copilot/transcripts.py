"""Read a transcript that Copilot CLI has stored as `~/.copilot/session-state/ID/events.jsonl`."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from sluicegate.admin.recorded_runs import RecordedCall, RecordedRun, expect_type, parse_time_ms
from sluicegate.coding_agents.copilot.events import is_users_text
from sluicegate.coding_agents.copilot.install import find_home
from sluicegate.coding_agents.copilot.tools import has_command_failed, translate_call


def find_history() -> Path:
    """Return the folder that has this user's transcripts."""
    return find_home() / "session-state"


class Transcript:
    """One session as a run. The calls of its subagents are in the same file."""

    def __init__(self, name: str) -> None:
        self.run = RecordedRun(name)
        self._cwd: str | None = None
        self._by_id: dict[str, RecordedCall] = {}

    def add(self, entry: dict[str, Any]) -> None:
        """Read the next line. Raises WrongShape."""
        data = expect_type(entry.get("data", {}), dict, "`data`", "an object")
        match entry.get("type"):
            case "session.start" | "session.resume" if "agentId" not in entry:
                self._note_folder(expect_type(data.get("context") or {}, dict, "`data.context`", "an object"))
            case "session.context_changed" if "agentId" not in entry:
                self._note_folder(data)
            case "user.message" if "agentId" not in entry and data.get("source") in (None, "user"):
                text = expect_type(data.get("content"), str, "`data.content`", "a text")
                if text and is_users_text(text):
                    self.run.prompts.append(text)
            case "tool.execution_start":
                self._add_call(data, entry.get("timestamp"))
            case "tool.execution_complete" if call := self._by_id.pop(str(data.get("toolCallId")), None):
                call.has_failed = data.get("success") is False
                part, key = ("error", "message") if call.has_failed else ("result", "content")
                call.output = expect_type(data.get(part) or {}, dict, f"`data.{part}`", "an object").get(key)
                call.has_failed |= call.tool == "Bash" and has_command_failed(call.output)

    def _note_folder(self, context: dict[str, Any]) -> None:
        """Note the session's folder. A run has one workspace, so a later folder counts as an additional one."""
        self._cwd = expect_type(context.get("cwd"), str | None, "`cwd`", "a text") or self._cwd
        self.run.workspace = self.run.workspace or self._cwd

    def _add_call(self, data: dict[str, Any], timestamp: Any) -> None:
        name = expect_type(data.get("toolName") or None, str, "`data.toolName`", "a name")
        tool, arguments = translate_call(name, data.get("arguments", {}))
        call = RecordedCall(len(self.run.calls), tool, arguments, len(self.run.prompts), cwd=self._cwd)
        call.at_ms = parse_time_ms(timestamp)
        call.more_folders = (self._cwd,) if self._cwd and self._cwd != self.run.workspace else ()
        self._by_id[str(data.get("toolCallId"))] = call
        self.run.calls.append(call)


def open_transcript(file: Path, first: dict[str, Any]) -> Transcript | None:
    """Return a reader if the first line of a file is that of a session of Copilot CLI."""
    match first:
        case {"type": "session.start", "data": {"sessionId": str(session_id)}}:
            return Transcript(session_id or file.parent.name)
    return None
