"""Gemini CLI's tools, as shared tools. Pure.

Gemini CLI repairs some arguments after the hook has seen them. For example, it decodes the path `%2enetrc` and opens
`.netrc`. Such a call keeps a name of its own, so that a draft holds it:

    >>> [to_shared_call("gemini", TOOLS, "read_file", {"file_path": path})[0] for path in ("a.py", "%2enetrc")]
    ['Read', 'gemini_read_file']
"""

from __future__ import annotations

import posixpath
import re
from functools import partial
from typing import Any, Final

from sluicegate.coding_agents.common.tools import SharedCall, Tool, to_shared_call
from sluicegate.policies.calls.coding_tools import MCP

NAME: Final = "gemini"
SHELL: Final = "run_shell_command"
IGNORED_ARGUMENTS: Final = frozenset({"wait_for_previous", "context"})
"""The first only orders the calls. `grep_search` sets the second while it runs, so it cannot identify a call."""

_SPACES: Final = " \t\n\v\f\r\xa0\u1680\u2028\u2029\u202f\u205f\u3000\ufeff" + "".join(map(chr, range(0x2000, 0x200B)))
"""The characters that JavaScript counts as white space."""
_REWRITTEN_PATH: Final = re.compile(r"^[@~]|\x00|%[0-9a-fA-F]{2}")
"""Gemini CLI drops a leading `@` and null bytes, and decodes percent signs. Unlike the gate, it does not expand `~`."""
_WRAPPER: Final = re.compile(rf"\S*(sh[{_SPACES}]+-c|(cmd|powershell|pwsh)(\.exe)?['\"]?)[{_SPACES}]", re.IGNORECASE)
_PLAIN_WRAPPER: Final = re.compile(r"""(?:ba|z)?sh -c (?:'([^']*)'|"([^"$`\\]*)")""")
_PLAIN_GLOB: Final = re.compile(r"(?![:!])(?:[^\s,{}]|\{[^\s{}]*\})*")
_PLAIN_URL: Final = re.compile(r"https?://[!-\[\]-~]+")
_URL_WITHOUT_SCHEME: Final = re.compile(r"\w\.[a-zA-Z]{2,}(:\d+)?[/?]")
_EXIT_CODE: Final = re.compile(r"\n(Exit Code|Signal): \w+\n(.*\n){0,2}Process Group PGID: \d+\n</untrusted_context>\Z")
_CANCELLED: Final = re.compile(r"(<untrusted_context>\n)?Command was (automatically )?cancelled ")
_LOCAL_SUBAGENTS: Final = ("generalist", "codebase_investigator", "cli_help")


def _is_plain_path(path: Any) -> bool:
    return isinstance(path, str) and not _REWRITTEN_PATH.search(path)


def _runs_as_written(command: Any) -> bool:
    """Return whether Gemini CLI runs what a shell would run.

    It trims more kinds of white space than a shell does. It also removes a leading `sh -c` as text, which turns the
    harmless `sh -c cat .env` into `cat .env`.
    """
    if not isinstance(command, str) or (trimmed := command.strip(_SPACES)) != command.strip(" \t\n"):
        return False
    if plain := _PLAIN_WRAPPER.fullmatch(trimmed):
        return _runs_as_written(plain[1] or plain[2] or "")
    return not _WRAPPER.match(trimmed)


def _is_plain_search(given: dict[str, Any]) -> bool:
    """Without ripgrep, the pattern goes to `git grep` or `grep`, where a leading hyphen makes it an option."""
    pattern, glob = given.get("pattern"), given.get("include_pattern", "")
    is_plain_glob = isinstance(glob, str) and _PLAIN_GLOB.fullmatch(glob) is not None
    is_plain_pattern = isinstance(pattern, str) and not pattern.startswith("-")
    return (
        is_plain_pattern and is_plain_glob and _is_plain_path(given.get("dir_path", "")) and not given.get("no_ignore")
    )


def _has_plain_file(given: dict[str, Any]) -> bool:
    return _is_plain_path(given.get("file_path"))


def _unpin_path(path: str) -> str:
    """A call must look the same before and after `pin_path`."""
    return re.sub(r"^\./(?![/~])", "", path)


def pin_path(tool: str, arguments: dict[str, Any]) -> dict[str, Any]:
    """Return arguments with which `replace` can only edit the file that the gate has judged.

    If a relative path does not exist, `replace` edits any file whose path ends with it. For example, `settings.json`
    could become `.gemini/settings.json`. That search finds nothing for a path that begins with `./`.

    >>> pin_path("replace", {"file_path": "settings.json"})
    {'file_path': './settings.json'}
    """
    path = arguments.get("file_path")
    if tool != "replace" or not isinstance(path, str) or path.startswith(("/", "./")):
        return arguments
    is_edit = to_shared_call(NAME, TOOLS, tool, arguments)[0] == "Edit"
    return arguments | {"file_path": f"./{path}"} if is_edit else arguments


def _convert_fetch(given: dict[str, Any]) -> SharedCall | None:
    """Find the URLs as Gemini CLI does: each word of the prompt that has `://` is one."""
    match {key: value for key, value in given.items() if key not in IGNORED_ARGUMENTS}:
        case {"url": str(url), **others} if not others and _PLAIN_URL.fullmatch(url):  # with `directWebFetch`
            return "WebFetch", {"url": url}
        case {"prompt": str(prompt), **others} if not others:
            words = re.split(f"[{_SPACES}]+", prompt)
            urls = [*dict.fromkeys(word for word in words if "://" in word or _URL_WITHOUT_SCHEME.search(word))]
            if urls and all(map(_PLAIN_URL.fullmatch, urls)):
                return "WebFetch", {"url": urls[0] if len(urls) == 1 else urls, "prompt": prompt}
    return None


_UNCLEAR_PATH: Final = "It has an unknown argument, or a path that Gemini CLI rewrites"
_tool: Final = partial(Tool, ignored=IGNORED_ARGUMENTS)
_GREP: Final = _tool(
    "Grep",
    {"dir_path": "path", "include_pattern": "glob"},
    kept="pattern exclude_pattern names_only case_sensitive fixed_strings after before no_ignore max_matches_per_file "
    "total_max_matches",
    is_understood=_is_plain_search,
    reason="It searches ignored files, or has an argument that the gate could misread",
)
TOOLS: Final[dict[str, Tool]] = {
    SHELL: _tool(
        "Bash",
        {"is_background": "run_in_background"},
        kept="command description dir_path delay_ms",
        is_understood=lambda given: (
            _runs_as_written(given.get("command")) and isinstance(given.get("dir_path", ""), str)
        ),
        reason="It asks for more than the sandbox allows, or runs a command that Gemini CLI rewrites",
    ),
    "read_file": _tool(
        "Read", kept="file_path start_line end_line", is_understood=_has_plain_file, reason=_UNCLEAR_PATH
    ),
    "write_file": _tool("Write", kept="file_path content", is_understood=_has_plain_file, reason=_UNCLEAR_PATH),
    "replace": _tool(
        "Edit",
        {"allow_multiple": "replace_all"},
        kept="file_path instruction old_string new_string",
        is_understood=_has_plain_file,
        spell_path=_unpin_path,
        reason=_UNCLEAR_PATH,
    ),
    "grep_search": _GREP,
    "search_file_content": _GREP,  # its former name, which still works
    "glob": Tool("Glob", {"dir_path": "path"}),
    "list_directory": Tool("LS", {"dir_path": "path"}),
    "read_many_files": Tool(reason="It reads files by patterns that the gate does not follow"),
    "web_fetch": Tool(convert=_convert_fetch, reason="It names an address that the gate could misread"),
    "google_web_search": Tool("WebSearch"),
    "invoke_agent": _tool(
        "Agent",
        {"agent_name": "subagent_type"},
        kept="prompt",
        is_understood=lambda given: given.get("agent_name") in _LOCAL_SUBAGENTS,
        reason="It starts a subagent that may run on another machine, where no hook sees its calls",
    ),
    "complete_task": Tool("StructuredOutput"),
    "activate_skill": Tool("Skill", {"name": "skill"}),
    "list_mcp_resources": Tool("ListMcpResourcesTool"),
    "read_mcp_resource": Tool("ReadMcpResourceTool"),
    "list_background_processes": Tool("TaskList"),
    "read_background_output": Tool("TaskOutput"),
    "get_internal_docs": Tool("ToolSearch"),  # it reads only Gemini CLI's own manual
    "ask_user": Tool("AskUserQuestion"),
    "update_topic": Tool("MarkChapter"),
    "enter_plan_mode": Tool("EnterPlanMode"),
    "exit_plan_mode": Tool("ExitPlanMode"),
    "write_todos": Tool("TodoWrite"),
    "tracker_create_task": Tool("TaskCreate"),
    "tracker_update_task": Tool("TaskUpdate"),
    "tracker_add_dependency": Tool("TaskUpdate"),
    "tracker_get_task": Tool("TaskGet"),
    "tracker_list_tasks": Tool("TaskList"),
    "tracker_visualize": Tool("TaskList"),
}


def name_tool(name: str, mcp_server: str | None = None, mcp_tool: str | None = None) -> str:
    """Return a tool's name for the gate. Gemini CLI's own `mcp_a_b_c` does not say where the server's name ends.

    >>> name_tool("mcp_a_b_c", "a_b", "c"), name_tool("mcp__a__b")
    ('mcp__a_b__c', 'unknown_mcp__a__b')
    """
    if mcp_server and mcp_tool and "__" not in f"{mcp_server}_":
        return f"{MCP}{mcp_server}__{mcp_tool}"
    return f"unknown_{name}" if name.startswith(MCP) else name


def find_cwd(workspace: str | None, tool: str, arguments: dict[str, Any]) -> str | None:
    """Return the folder in which a call runs. Each command gets a new shell, so an earlier `cd` has no effect."""
    folder = arguments.get("dir_path", "") if tool == SHELL else ""
    if workspace is None or not isinstance(folder, str):
        return None
    return posixpath.normpath("/" + posixpath.join(workspace, folder).lstrip("/"))


def has_command_failed(tool: str, output: Any) -> bool:
    """Return whether a command has failed. Gemini CLI says so only in the first or last lines of the output."""
    return (
        tool == SHELL
        and isinstance(output, str)
        and bool(_CANCELLED.match(output) or _EXIT_CODE.search(output[-1_000:]))
    )
