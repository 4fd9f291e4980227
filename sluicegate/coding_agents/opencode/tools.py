"""opencode's tools, and the shared tool that each one counts as. Pure."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from functools import partial
from typing import Any, Final

from sluicegate.coding_agents.common.tools import SharedCall, Tool, convert_patch, escape_tilde

NAME: Final = "opencode"
_FILE: Final = {"filePath": "file_path"}
_TILDE_IN_PATCH: Final = re.compile(r"\*\*\* (?:\w+ File|Move to):[\s\ufeff]*~")


def resolve_path(folder: str, path: str) -> str:
    """Return a path as opencode resolves it, which is without following links or expanding `~`."""
    return "/" + posixpath.normpath(posixpath.join(folder, path)).lstrip("/")


def find_cwd(tool: str, arguments: Any, folder: str) -> str:
    """Return where a call runs. Each command gets a new shell, so an earlier `cd` has no effect."""
    workdir = arguments.get("workdir") if tool == "bash" and isinstance(arguments, dict) else None
    return resolve_path(folder, workdir) if isinstance(workdir, str) else folder


def _has_plain_workdir(arguments: dict[str, Any]) -> bool:
    return isinstance(arguments.get("workdir"), str | None)


def _has_one_glob(arguments: dict[str, Any]) -> bool:
    """Return whether the gate reads `include` as one pattern, as opencode does. `Grep` splits at spaces and commas."""
    glob = arguments.get("include") or ""
    if not isinstance(glob, str) or any(char.isspace() for char in glob):
        return False
    return "," not in glob or ("{" in glob and "}" in glob)


def _runs_in_foreground(arguments: dict[str, Any]) -> bool:
    """Return whether the subagent's answer is the result of the call. Otherwise no review would see the answer."""
    return not arguments.get("background")


def _convert_patch(arguments: dict[str, Any]) -> SharedCall | None:
    if arguments.keys() != {"patchText"} or _TILDE_IN_PATCH.search(str(arguments["patchText"])):
        return None
    return convert_patch(arguments["patchText"])


_tool: Final = partial(Tool, spell_path=escape_tilde)
TOOLS: Final[Mapping[str, Tool]] = {
    "bash": _tool("Bash", kept="command description timeout workdir", is_understood=_has_plain_workdir),
    "read": _tool("Read", _FILE, kept="offset limit"),
    "write": _tool("Write", _FILE, kept="content"),
    "edit": _tool(
        "Edit", _FILE | {"oldString": "old_string", "newString": "new_string", "replaceAll": "replace_all"}, kept=""
    ),
    "apply_patch": Tool(convert=_convert_patch),
    "grep": _tool("Grep", {"include": "glob"}, kept="pattern path", is_understood=_has_one_glob),
    "glob": _tool("Glob", kept="pattern path"),
    "lsp": _tool("LSP", kept="operation filePath line character query"),
    "webfetch": _tool("WebFetch", kept="url format timeout"),
    "websearch": _tool("WebSearch", kept="query numResults livecrawl type contextMaxCharacters"),
    "task": _tool(
        "Agent", kept="description prompt subagent_type task_id command background", is_understood=_runs_in_foreground
    ),
    "skill": _tool("Skill", {"name": "skill"}, kept=""),
    "todowrite": _tool("TodoWrite", kept="todos"),
    "question": _tool("AskUserQuestion", kept="questions"),
    "plan_exit": _tool("ExitPlanMode", kept=""),
    # opencode calls this tool itself, to tell the model that a tool does not exist or that its arguments are not JSON.
    "invalid": _tool("ToolSearch", kept="tool error"),
    "list_mcp_resources": _tool("ListMcpResourcesTool", kept="server"),
    "list_mcp_resource_templates": _tool("ListMcpResourcesTool", kept="server"),
    "read_mcp_resource": _tool("ReadMcpResourceTool", kept="server uri"),
    "execute": Tool(reason="It runs a program that the model has written"),
}
