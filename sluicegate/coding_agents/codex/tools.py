"""What each of Codex's tools does, by the name that its hooks report. Pure.

The hooks call `exec_command` by the name `Bash`, and join most other tools to their namespace without a separator:

    >>> name_tool("collaboration", "wait_agent"), name_tool("mcp__shop", "refund")
    ('collaborationwait_agent', 'mcp__shop__refund')
"""

from __future__ import annotations

import re
from typing import Any, Final

from sluicegate.coding_agents.common.tools import SharedCall, Tool, convert_patch
from sluicegate.policies.calls.coding_tools import MCP

UNHOOKED: Final = frozenset({"exec", "wait", "write_stdin", "tool_search", "web_search"})
"""The tools for which Codex runs no hook. It does run hooks for each tool that a script of `exec` calls."""
_UNNAMED_NAMESPACES: Final = ("functions", "goals", "message_user")
_PATCH_COMMAND: Final = re.compile(
    r"(?:cd [\w./][\w./-]* && )?apply_?patch << ?(?P<quote>['\"]?)(?P<end>\w+)(?P=quote)\n(?P<patch>.*)\n(?P=end)\n*",
    re.DOTALL,
)


def _convert_patch(arguments: dict[str, Any]) -> SharedCall | None:
    return convert_patch(arguments["command"]) if arguments.keys() == {"command"} else None


def _convert_image(arguments: dict[str, Any]) -> SharedCall | None:
    is_understood = isinstance(arguments.get("path"), str) and arguments.keys() <= {"path", "detail"}
    return ("Read", {"file_path": arguments["path"]}) if is_understood else None


_MESSAGE: Final = Tool(
    "Agent",
    {"message": "prompt"},
    kept="target task_name agent_type model reasoning_effort fork_context fork_turns interrupt",
    required="message",
)
"""A message to a subagent. The argument `items` is not listed, because it can attach any file."""
_MESSAGE_WITH_FILES: Final = _MESSAGE._replace(reason="It can attach files to a message for a subagent")

TOOLS: Final = {
    "Bash": Tool("Bash"),
    "exec_command": Tool(reason="It runs a command with options that the gate does not know"),
    "apply_patch": Tool(convert=_convert_patch),
    "view_image": Tool(convert=_convert_image),
    "spawn_agent": _MESSAGE_WITH_FILES,
    "multi_agent_v1send_input": _MESSAGE_WITH_FILES,
    "multi_agent_v1resume_agent": Tool("TaskOutput"),
    "multi_agent_v1wait_agent": Tool("TaskOutput"),
    "multi_agent_v1close_agent": Tool("TaskStop"),
    "collaborationspawn_agent": _MESSAGE,
    "collaborationsend_message": _MESSAGE,
    "collaborationfollowup_task": _MESSAGE,
    "collaborationwait_agent": Tool("TaskOutput"),
    "collaborationinterrupt_agent": Tool("TaskStop"),
    "collaborationlist_agents": Tool("ListAgents"),
    "list_agent_models": Tool("ListAgents"),
    "clocksleep": Tool("TaskOutput"),
    "clockcurr_time": Tool("TaskOutput"),
    "update_plan": Tool("TodoWrite"),
    "create_goal": Tool("TaskCreate"),
    "get_goal": Tool("TaskGet"),
    "update_goal": Tool("TaskUpdate"),
    "request_user_input": Tool("AskUserQuestion"),
    "request_user_input_async": Tool("AskUserQuestion"),
    "send_message_to_user_async": Tool("AskUserQuestion"),
    "send_user_message_async": Tool("AskUserQuestion"),
    "list_mcp_resources": Tool("ListMcpResourcesTool"),
    "list_mcp_resource_templates": Tool("ListMcpResourcesTool"),
    "read_mcp_resource": Tool(reason="It reads any resource of any MCP server"),
}


def name_tool(namespace: str, name: str) -> str:
    """Return the name that the hooks report for a tool, given the namespace and the name that the model uses."""
    if namespace.startswith(MCP):
        return f"{namespace}__{name}"
    is_bare = namespace in _UNNAMED_NAMESPACES or (namespace, name) == ("multi_agent_v1", "spawn_agent")
    return name if is_bare else namespace + name


def choose_name(name: str, arguments: Any) -> str:
    """Return the name under which a call is judged. It differs from the hook's name if that could mislead the gate.

    For example, this may be the tool `b__c` of the server `a`, or the tool `c` of the server `a__b`:

    >>> choose_name("mcp__a__b__c", {})
    'ambiguous_mcp__a__b__c'
    """
    if name.startswith(MCP):
        server, _, tool = name.removeprefix(MCP).partition("__")
        return name if server and tool and "__" not in f"_{tool}" else f"ambiguous_{name}"
    if name == "Bash" and not (isinstance(arguments, dict) and arguments.keys() == {"command"}):
        return "exec_command"
    return name


def only_applies_patch(patch: str, arguments: Any) -> bool:
    """Return whether a call of `Bash` applies exactly this patch, also if it is read as a shell would read it.

    The gate reads the command in that way, whereas Codex takes the folder and the patch literally.
    """
    found = _PATCH_COMMAND.fullmatch(str(arguments.get("command"))) if isinstance(arguments, dict) else None
    if found is None or found["patch"] != patch or found["end"] in patch.split("\n"):
        return False
    return bool(found["quote"]) or re.search(r"[$`\\]", patch) is None
