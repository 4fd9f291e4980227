"""Read a transcript that Claude Code has stored under `~/.claude/projects`."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Any, Final

from sluicegate.admin.recorded_runs import RecordedCall, RecordedRun, expect_type, parse_time_ms
from sluicegate.coding_agents.claude_code.conversations import find_project_folder, is_users_text

_REJECTION: Final = "want to proceed with this tool use"


def find_history() -> Path:
    """Return the folder that has this user's transcripts."""
    return Path(os.environ.get("CLAUDE_CONFIG_DIR") or Path.home() / ".claude") / "projects"


class Transcript:
    """One file of Claude Code, as a run. Entries of other types than `user` and `assistant` hold no calls."""

    def __init__(self, file: Path, seen_calls: set[str]) -> None:
        self.run = RecordedRun(file.name.partition(".jsonl")[0])
        self._file, self._seen_calls = file, seen_calls
        self._by_id: dict[str, RecordedCall] = {}
        self._more_folders: tuple[str, ...] = ()

    def add(self, entry: dict[str, Any]) -> None:
        if entry["type"] == "attachment":
            self._note_folders(entry.get("attachment"))
        if entry["type"] not in ("user", "assistant"):
            return
        cwd = expect_type(entry.get("cwd"), str | None, "`cwd`", "a text")
        if self.run.workspace is None and cwd:
            # A subagent begins wherever the agent has moved to.
            fallback = None if entry.get("isSidechain") or self._file.parent.name == "subagents" else cwd
            self.run.workspace = find_project_folder(str(self._file.absolute()), cwd) or fallback
        content = expect_type(entry.get("message"), dict, "`message`", "an object").get("content")
        blocks = [{"type": "text", "text": content}] if isinstance(content, str) else content
        # In a subagent's transcript, the "user" is the model that started it.
        is_user = entry["type"] == "user" and not any(map(entry.get, ("isSidechain", "isMeta", "isCompactSummary")))
        for block in expect_type(blocks, list, "`message.content`", "a text or a list"):
            kind = expect_type(block, dict, "an entry of `message.content`", "an object").get("type")
            if kind == "tool_use":
                self._add_call(block, cwd, entry.get("timestamp"))
            elif kind == "tool_result" and (call := self._by_id.get(str(block.get("tool_use_id")))) is not None:
                call.output, call.has_failed = block.get("content"), block.get("is_error") is True
                call.is_rejected = call.has_failed and _REJECTION in str(call.output)[:200]
            elif kind == "text" and is_user and isinstance(text := block.get("text"), str) and is_users_text(text):
                self.run.prompts.append(text)

    def _note_folders(self, attachment: Any) -> None:
        """Note the folders that the user has added, and the worktree that the session has entered.

        A transcript does not name the project's other worktrees.
        """
        match attachment:
            case {"type": "environment", "snapshot": {"additionalWorkingDirectories": list(added)} as snapshot}:
                worktree = snapshot.get("workingDirectory") if snapshot.get("isWorktree") is True else None
                self._more_folders = tuple(folder for folder in (*added, worktree) if isinstance(folder, str))

    def _add_call(self, block: dict[str, Any], cwd: str | None, timestamp: Any) -> None:
        call_id, tool = (
            str(block.get("id", "")),
            expect_type(block.get("name") or None, str, "a tool's `name`", "a name"),
        )
        if call_id in self._seen_calls:
            return
        self._seen_calls.update(filter(None, [call_id]))
        call = RecordedCall(len(self.run.calls), tool, block.get("input", {}), len(self.run.prompts), cwd=cwd)
        call.at_ms, call.more_folders = parse_time_ms(timestamp), self._more_folders
        self._by_id[call_id] = call
        self.run.calls.append(call)
