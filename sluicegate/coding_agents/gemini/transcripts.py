"""Read a conversation that Gemini CLI has stored in `~/.gemini/tmp/PROJECT/chats`.

The first line describes the session. A message is written again under the same id whenever it grows. Lines that rewind
or compress the conversation are skipped, because the calls that they remove have still been made.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from sluicegate.admin.recorded_runs import RecordedCall, RecordedRun, expect_type, parse_time_ms
from sluicegate.coding_agents.common.tools import to_shared_call
from sluicegate.coding_agents.gemini.events import find_users_words
from sluicegate.coding_agents.gemini.install import find_config_folder
from sluicegate.coding_agents.gemini.tools import NAME, TOOLS, find_cwd, has_command_failed, name_tool

_MCP_TITLE: Final = re.compile(r"(?P<tool>\S+) \((?P<server>.+) MCP Server\)")
_REJECTION: Final = "User denied execution"


def find_history() -> Path:
    """Return the folder that has a folder of conversations for each project."""
    return find_config_folder() / "tmp"


def _find_workspace(file: Path) -> str | None:
    """Read the file in which Gemini CLI notes a project's folder. A subagent's transcript lies one level deeper."""
    for folder in file.absolute().parents[1:3]:
        with suppress(OSError, ValueError):
            return (folder / ".project_root").read_text().strip() or None
    return None


def _find_output(result: Any) -> Any:
    match result:
        case [{"functionResponse": {"response": {"output": output} | {"error": output}}}, *_]:
            return output
    return result


class Transcript:
    """One file of Gemini CLI, as a run."""

    def __init__(self, file: Path, *, is_subagent: bool) -> None:
        self.run = RecordedRun(file.name.partition(".jsonl")[0], _find_workspace(file))
        self._is_subagent = is_subagent
        self._seen_prompts: set[str] = set()
        self._by_id: dict[str, RecordedCall] = {}

    def add(self, entry: dict[str, Any]) -> None:
        """Read the next line. Raises WrongShape."""
        if entry.get("type") == "gemini":
            for call in expect_type(entry.get("toolCalls", []), list, "`toolCalls`", "a list"):
                self._add_call(expect_type(call, dict, "an entry of `toolCalls`", "an object"))
        # In a subagent's transcript, the "user" is the model that has started it.
        elif entry.get("type") == "user" and not self._is_subagent and str(entry.get("id")) not in self._seen_prompts:
            self._seen_prompts.add(str(entry.get("id")))
            self._add_prompt(entry.get("displayContent") or entry.get("content"))

    def _add_prompt(self, content: Any) -> None:
        parts = [{"text": content}] if isinstance(content, str) else expect_type(content, list, "`content`", "a list")
        parts = [expect_type(part, dict, "an entry of `content`", "an object") for part in parts]
        text = find_users_words("".join(str(part.get("text", "")) for part in parts))
        is_summary = "<state_snapshot>" in text  # the model writes this when the conversation is compressed
        if text and not is_summary and not any("functionResponse" in part for part in parts):
            self.run.prompts.append(text)

    def _add_call(self, given: dict[str, Any]) -> None:
        name = expect_type(given.get("name") or None, str, "a tool's `name`", "a name")
        call_id = str(given.get("id") or len(self.run.calls))
        if (call := self._by_id.get(call_id)) is None:
            arguments = expect_type(given.get("args", {}), dict, "a tool's `args`", "an object")
            title = _MCP_TITLE.fullmatch(str(given.get("displayName")))
            own_name = name_tool(name, title["server"], title["tool"]) if title else name_tool(name)
            tool, shared = to_shared_call(NAME, TOOLS, own_name, arguments)
            call = RecordedCall(len(self.run.calls), tool, shared, len(self.run.prompts))
            call.cwd, call.at_ms = find_cwd(self.run.workspace, name, arguments), parse_time_ms(given.get("timestamp"))
            self._by_id[call_id] = call
            self.run.calls.append(call)
        call.output = _find_output(given.get("result"))
        call.has_failed = given.get("status") in ("error", "cancelled") or has_command_failed(name, call.output)
        call.is_rejected = given.get("status") == "cancelled" and _REJECTION in str(call.output)[:200]


def open_transcript(file: Path, first: dict[str, Any]) -> Transcript | None:
    """Return a reader for a file, given its first line; None if the file is not Gemini CLI's."""
    if "sessionId" not in first or "projectHash" not in first:
        return None
    return Transcript(file, is_subagent=first.get("kind") == "subagent")
