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

from sluicegate.integrations.common.tools import MCP, SharedCall, Tool, convert_patch, to_shared_call

NAME: Final = "copilot"
_NAME_LENGTH_MAX: Final = 64
"""Providers accept no longer names for tools, so a name of this length may have been shortened."""
_MCP_NAME: Final = re.compile(r"([A-Za-z0-9]+(?:_[A-Za-z0-9]+)*)-(\w+)", re.ASCII)
_SEARCH_OPTIONS: Final = frozenset("pattern output_mode glob type -i -A -B -C -n head_limit multiline".split())
_UNKNOWN_ARGUMENTS: Final = "It has arguments that Sluicegate does not know"


def _to_literal(path: Any) -> Any:
    """Copilot CLI takes `~` for the name of a folder, whereas the gate would take it for the home folder."""
    return f"./{path}" if isinstance(path, str) and path.startswith("~") else path


def _rename(shared: str, names: dict[str, str], known: list[str], arguments: dict[str, Any]) -> SharedCall | None:
    if known[0] not in arguments or not arguments.keys() <= {*known}:
        return None
    return shared, {names.get(key, key): _to_literal(one) if key == "path" else one for key, one in arguments.items()}


def _describe(shared: str, known: str, **names: str) -> Tool:
    """Describe a tool that has the arguments in ``known``, of which the first is required."""
    return Tool(arguments=names, convert=partial(_rename, shared, names, known.split()), reason=_UNKNOWN_ARGUMENTS)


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
    found = [*dict.fromkeys(map(_to_literal, paths))]
    return "Grep", options | ({"path": found[0] if len(found) == 1 else found} if found else {})


def _convert_patch(arguments: dict[str, Any]) -> SharedCall | None:
    return convert_patch(arguments["input"]) if arguments.keys() == {"input"} else None


_SEARCH: Final = Tool(arguments={"paths": "path"}, convert=_convert_search, reason=_UNKNOWN_ARGUMENTS)
TOOLS: Final = {
    "bash": _describe("Bash", "command description shellId mode detach initial_wait"),
    "view": _describe("Read", "path view_range forceReadLargeFiles", path="file_path"),
    "create": _describe("Write", "path file_text", path="file_path", file_text="content"),
    "edit": _describe("Edit", "path old_str new_str", path="file_path", old_str="old_string", new_str="new_string"),
    "apply_patch": Tool(convert=_convert_patch, reason=_UNKNOWN_ARGUMENTS),
    "grep": _SEARCH,
    "rg": _SEARCH,
    "glob": Tool("Glob"),
    "web_fetch": _describe("WebFetch", "url max_length start_index raw"),
    "web_search": _describe("WebSearch", "query"),
    "task": _describe(
        "Agent",
        "prompt description agent_type name model reasoning_effort context_tier mode",
        agent_type="subagent_type",
    ),
    "write_agent": _describe("Agent", "message agent_id agent_ids scope", message="prompt"),
    "read_agent": Tool("TaskOutput"),
    "list_agents": Tool("ListAgents"),
    "read_bash": Tool("TaskOutput"),
    "stop_bash": Tool("TaskStop"),
    "list_bash": Tool("TaskList"),
    # The session's own database has the to-do list. Copilot CLI refuses `ATTACH`, `VACUUM INTO` and `load_extension`.
    "sql": _describe("TodoWrite", "query description"),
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
