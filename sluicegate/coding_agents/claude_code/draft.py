"""What each of Claude Code's tools does, for `sluicegate policy draft --claude-code`. Pure.

For example, a draft lets `Read` run if its path is no secret, and always asks a person about `Skill`:

    >>> tools = {guess.topic: guess for guess in list_claude_code_tools()}
    >>> tools["job.coding.read"].can_run, tools["job.coding.skill"].can_run
    (True, False)
"""

from __future__ import annotations

from typing import Any

from sluicegate.files.names import tool_topic
from sluicegate.policies.calls.coding_tools import SERVER
from sluicegate.policies.drafting.guessing import (
    EVERYDAY_TAGS,
    REASON_RUNS_COMMAND,
    REASON_SENDS_OUT,
    REASON_UNREVIEWED,
    STRICT_TAGS,
    Access,
    Guess,
)


def list_claude_code_tools(*, is_strict: bool = False) -> list[Guess]:
    """Return Claude Code's own tools, also those of older versions. They have no schemas, which change often."""
    allowed = STRICT_TAGS if is_strict else EVERYDAY_TAGS
    routine = "It only reads, or writes in the workspace" + ("" if is_strict else ", or runs the project's code")
    no_secret = "It reads no secret"
    ordinary_file = "It changes an ordinary file of the workspace"
    search = {name: {"kind": kind, "optional": True} for name, kind in (("path", "search_path"), ("glob", "read_path"))}
    web_access: Access = "write" if is_strict else "read"
    # Each row has the names of some tools, their access, the reason that the draft gives, and other fields of `Guess`.
    rows: tuple[tuple[str, Access, str, dict[str, Any]], ...] = (
        ("Read", "read", no_secret, {"effects": {"file_path": "read_path"}}),
        ("NotebookRead", "read", no_secret, {"effects": {"notebook_path": "read_path"}}),
        ("Grep", "read", no_secret, {"effects": search}),
        ("Glob LS LSP ToolSearch ListAgents", "read", "It only looks up names", {}),
        ("CronList ListMcpResourcesTool RefreshMcpTools", "read", "It only looks up names", {}),
        ("TodoWrite TodoRead TaskCreate TaskGet TaskList TaskUpdate", "read", "It only keeps the list of tasks", {}),
        ("TaskOutput TaskStop BashOutput KillShell KillBash", "read", "It only follows or stops its own tasks", {}),
        (
            "AskUserQuestion EnterPlanMode ExitPlanMode exit_plan_mode ReportFindings MarkChapter StructuredOutput",
            "read",
            "It only talks to the user",
            {},
        ),
        ("Edit MultiEdit Write", "write", ordinary_file, {"effects": {"file_path": "write_path"}}),
        ("NotebookEdit", "write", ordinary_file, {"effects": {"notebook_path": "write_path"}}),
        ("EnterWorktree", "write", "It creates or enters a worktree of the project", {"allowed_tags": ("write",)}),
        (
            "ExitWorktree",
            "write",
            "It leaves a worktree and keeps its files",
            {"allowed_tags": ("write",), "allowed_values": {"action": ["keep"]}},
        ),
        ("Bash", "write", routine, {"effects": {"command": "shell"}}),
        # No tag lets `Monitor` run, because its output comes as notifications. Its effects are for the reviewer.
        ("Monitor", "write", REASON_UNREVIEWED, {"effects": {"command": "shell"}, "allowed_tags": None}),
        ("WebFetch", "read", "It reads from a known host", {"effects": {"url": "fetch_url"}}),
        ("WebSearch", web_access, REASON_SENDS_OUT if is_strict else "Its words go only to the search engine", {}),
        (
            "Agent Task",
            "read",
            "Each call of the subagent passes the gate",
            {"allowed_values": {"isolation": ["worktree"]}},
        ),
        ("Skill SlashCommand", "write", "No hook sees the text that it loads, or the commands in that text", {}),
        ("PowerShell", "write", REASON_RUNS_COMMAND, {}),
        ("Workflow", "write", "It can start work that the hooks do not see", {}),
    )
    return [
        Guess(tool_topic(SERVER, name), effect, reason, {}, allowed if "effects" in fields else None)._replace(**fields)
        for names, effect, reason, fields in rows
        for name in names.split()
    ]
