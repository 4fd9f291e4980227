"""What each of Copilot CLI's tools does. Pure.

A call counts as a shared tool only if we know all its arguments. For example, `requestSandboxBypass` changes what a
command can do, so this call keeps a name of its own:

    >>> to_shared_call("copilot", TOOLS, "bash", {"command": "ls", "requestSandboxBypass": True})[0]
    'copilot_bash'
"""

from __future__ import annotations

import re
from functools import partial
from typing import Any, Final

from sluicegate.coding_agents.common.tools import SharedCall, Tool, convert_patch, escape_tilde, to_shared_call
from sluicegate.policies.calls.coding_tools import MCP

NAME: Final = "copilot"
_NAME_LENGTH_MAX: Final = 64
"""Providers accept no longer names for tools, so a name of this length may have been shortened."""
_MCP_NAME: Final = re.compile(r"([A-Za-z0-9]+(?:_[A-Za-z0-9]+)*)-(\w+)", re.ASCII)
_SEARCH_OPTIONS: Final = frozenset("pattern output_mode glob type -i -A -B -C -n head_limit multiline".split())
_EXIT_CODE: Final = re.compile(r" (?:completed|exited) with exit code (-?\d+)>$", re.MULTILINE)
_UNKNOWN_ARGUMENTS: Final = "It has arguments that Sluicegate does not know"


def _convert_search(arguments: dict[str, Any]) -> SharedCall | None:
    """Return a `Grep` of every path that the tool may search. It also accepts `path`, which its schema lacks."""
    options = {key: value for key, value in arguments.items() if key not in ("paths", "path")}
    given = [arguments[key] for key in ("paths", "path") if key in arguments]
    paths = [path for value in given for path in (value if isinstance(value, list) else [value])]
    if "pattern" not in options or not options.keys() <= _SEARCH_OPTIONS:
        return None
    if not all(isinstance(path, str) for path in paths):
        return None
    # With "a.txt .env", the tool searches both files. An empty list may mean the working folder.
    paths += [part for path in paths for part in path.split()] + ["."] * ([] in given)
    found = [*dict.fromkeys(map(escape_tilde, paths))]
    return "Grep", options | ({"path": found[0] if len(found) == 1 else found} if found else {})


def _convert_patch(arguments: dict[str, Any]) -> SharedCall | None:
    return convert_patch(arguments["input"]) if arguments.keys() == {"input"} else None


_SEARCH: Final = Tool(arguments={"paths": "path"}, convert=_convert_search, reason=_UNKNOWN_ARGUMENTS)
_tool: Final = partial(Tool, spell_path=escape_tilde, reason=_UNKNOWN_ARGUMENTS)
TOOLS: Final = {
    "bash": _tool("Bash", kept="command description shellId mode detach initial_wait", required="command"),
    "view": _tool("Read", {"path": "file_path"}, kept="view_range forceReadLargeFiles", required="path"),
    "create": _tool("Write", {"path": "file_path", "file_text": "content"}, kept="", required="path"),
    "edit": _tool(
        "Edit", {"path": "file_path", "old_str": "old_string", "new_str": "new_string"}, kept="", required="path"
    ),
    "apply_patch": Tool(convert=_convert_patch, reason=_UNKNOWN_ARGUMENTS),
    "grep": _SEARCH,
    "rg": _SEARCH,
    "glob": Tool("Glob"),
    "web_fetch": _tool("WebFetch", kept="url max_length start_index raw", required="url"),
    "web_search": _tool("WebSearch", kept="query", required="query"),
    "task": _tool(
        "Agent",
        {"agent_type": "subagent_type"},
        kept="prompt description name model reasoning_effort context_tier mode",
        required="prompt",
    ),
    "write_agent": _tool("Agent", {"message": "prompt"}, kept="agent_id agent_ids scope", required="message"),
    "read_agent": Tool("TaskOutput"),
    "list_agents": Tool("ListAgents"),
    "read_bash": Tool("TaskOutput"),
    "stop_bash": Tool("TaskStop"),
    "list_bash": Tool("TaskList"),
    # The session's own database has the to-do list. Copilot CLI refuses `ATTACH`, `VACUUM INTO` and `load_extension`.
    "sql": _tool("TodoWrite", kept="query description", required="query"),
    "ask_user": Tool("AskUserQuestion"),
    "exit_plan_mode": Tool("ExitPlanMode"),
    "task_complete": Tool("ReportFindings"),
    "fetch_copilot_cli_documentation": Tool("ToolSearch"),
    "skill": Tool("Skill"),
    "session_store_sql": Tool(reason="It reads earlier sessions, also those of other projects"),
    "semantic_code_search": Tool(reason="It reads code from any repository that the user can access"),
    "write_bash": Tool(reason="It types into a running program"),  # before version 1.0.62
}


def to_own_call(name: str, arguments: Any) -> tuple[str, Any]:
    """Return a tool's name and arguments as a `ToolCall` has them.

    Copilot CLI calls an MCP tool `SERVER-TOOL`. Both parts can have hyphens, so only a single hyphen tells the server:

    >>> [to_own_call(name, {})[0] for name in ("files-read_text", "my-files-read")]
    ['mcp__files__read_text', 'my-files-read']
    """
    if name == "apply_patch" and isinstance(arguments, str):
        return name, {"input": arguments}
    if len(name) < _NAME_LENGTH_MAX and (match := _MCP_NAME.fullmatch(name)):
        return f"{MCP}{match[1]}__{match[2]}", arguments
    # The server `mcp__files__x` must not pass for the server `files`.
    return f"_{name}" if name.startswith(MCP) else name, arguments


def translate_call(name: str, arguments: Any) -> SharedCall:
    """Return the call that the gate judges, for a call as Copilot CLI reports it."""
    return to_shared_call(NAME, TOOLS, *to_own_call(name, arguments))


def has_command_failed(output: Any) -> bool:
    """Return whether the output of `bash` has an exit code other than 0. Copilot CLI calls that a success.

    The last code counts. It ends the output, except in a transcript, where the text of a hook can follow.
    """
    codes = _EXIT_CODE.findall(output) if isinstance(output, str) else []
    return bool(codes) and codes[-1] != "0"
