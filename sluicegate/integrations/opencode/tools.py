"""opencode's tools, and the shared tool that each one counts as. Pure."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Mapping
from typing import Any, Final

from sluicegate.integrations.common.tools import SharedCall, Tool, convert_patch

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


def _map_to(
    shared: str,
    kept: str,
    renamed: Mapping[str, str] | None = None,
    is_understood: Callable[[dict[str, Any]], bool] = lambda _arguments: True,
) -> Tool:
    """Return a tool that counts as ``shared`` if a call has no other arguments than ``kept`` and ``renamed``."""
    names = {name: name for name in kept.split()} | dict(renamed or {})

    def convert(arguments: dict[str, Any]) -> SharedCall | None:
        if not arguments.keys() <= names.keys() or not is_understood(arguments):
            return None
        converted = {names[name]: value for name, value in arguments.items()}
        for name in ("file_path", "path"):
            # The gate would read `~` as the home folder, but for opencode it is an ordinary name.
            if isinstance(path := converted.get(name), str) and path.startswith("~"):
                converted[name] = f"./{path}"
        return shared, converted

    # With `arguments` beside `convert`, a reviewer's edit can be translated back.
    return Tool(shared, renamed or {}, convert)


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


TOOLS: Final[Mapping[str, Tool]] = {
    "bash": _map_to("Bash", "command description timeout workdir", is_understood=_has_plain_workdir),
    "read": _map_to("Read", "offset limit", _FILE),
    "write": _map_to("Write", "content", _FILE),
    "edit": _map_to(
        "Edit", "", _FILE | {"oldString": "old_string", "newString": "new_string", "replaceAll": "replace_all"}
    ),
    "apply_patch": Tool(convert=_convert_patch),
    "grep": _map_to("Grep", "pattern path", {"include": "glob"}, _has_one_glob),
    "glob": _map_to("Glob", "pattern path"),
    "lsp": _map_to("LSP", "operation filePath line character query"),
    "webfetch": _map_to("WebFetch", "url format timeout"),
    "websearch": _map_to("WebSearch", "query numResults livecrawl type contextMaxCharacters"),
    "task": _map_to(
        "Agent", "description prompt subagent_type task_id command background", is_understood=_runs_in_foreground
    ),
    "skill": _map_to("Skill", "", {"name": "skill"}),
    "todowrite": _map_to("TodoWrite", "todos"),
    "question": _map_to("AskUserQuestion", "questions"),
    "plan_exit": _map_to("ExitPlanMode", ""),
    # opencode calls this tool itself, to tell the model that a tool does not exist or that its arguments are not JSON.
    "invalid": _map_to("ToolSearch", "tool error"),
    "list_mcp_resources": _map_to("ListMcpResourcesTool", "server"),
    "list_mcp_resource_templates": _map_to("ListMcpResourcesTool", "server"),
    "read_mcp_resource": _map_to("ReadMcpResourceTool", "server uri"),
    "execute": Tool(reason="It runs a program that the model has written"),
}
