"""How to read what Claude Code reports, in its hooks and in its transcripts. Pure."""

from __future__ import annotations

import re
from html import unescape
from pathlib import PurePosixPath
from typing import Final, Literal, NamedTuple

from sluicegate.schemas.files.names import tool_topic

SERVER: Final = "claude"
"""The middle part of the topics of Claude Code's own tools."""
MCP: Final = "mcp__"

Route = Literal["result", "background", "notification", "no hook", "not measured"]
"""How the output of a tool travels to the model:

- `result`: all of it is in the call's result, which the hook after the call replaces with the reviewed one.
- `background`: as a result, unless the call goes on in the background. Then a task notification follows.
- `notification`: only in task notifications. A hook can drop one, but cannot redact it, and it is no job's output.
- `no hook`: Claude Code adds it to the conversation without showing it to any hook.
- `not measured`: the tool needs an account at claude.ai, so the tests cannot run it.
"""
_TOOLS_BY_ROUTE: Final[dict[Route, str]] = {
    "result": """AskUserQuestion CronCreate CronDelete CronList Edit EnterPlanMode EnterWorktree ExitPlanMode
        ExitWorktree Glob Grep LSP ListAgents ListMcpResourcesTool MarkChapter McpTaskCheck NotebookEdit Read
        ReadMcpResourceDirTool ReadMcpResourceTool RefreshMcpTools ReportFindings ScheduleWakeup SendUserMessage
        StructuredOutput TaskCreate TaskGet TaskList TaskStop TaskUpdate TodoWrite ToolSearch WebFetch WebSearch
        Write""",
    "background": "Agent Bash PowerShell",
    "notification": "Monitor SendMessage Workflow",
    "no hook": "Skill",
    "not measured": """Artifact ListConnectors ListPlugins ListSkills OfferChromeSetup Projects ProposeGoal
        ProposeSkills PushNotification ReadNotifications RemoteTrigger SearchMcpRegistry SearchPlugins SearchSkills
        ShowOnboardingRolePicker SuggestConnectors SuggestPluginInstall SuggestSkills""",
}
OUTPUT_ROUTES: Final = {name: route for route, names in _TOOLS_BY_ROUTE.items() for name in names.split()}
"""Every tool of the version of Claude Code that the tests pin. A test compares it with the real program."""
UNREVIEWED_TOPICS: Final = frozenset(
    tool_topic(SERVER, name) for name, route in OUTPUT_ROUTES.items() if route not in ("result", "background")
)
"""The tools whose output cannot be reviewed as the output of their job. No draft allows them."""
_NOTIFICATION: Final = re.compile(r"(?m)^\s*<task-notification>")
_NOTIFICATION_HEAD: Final = re.compile(
    r"\s*<task-notification>\n<task-id>[\w-]+</task-id>\n(?:<tool-use-id>(?P<tool_use_id>[\w-]+)</tool-use-id>\n)?"
    r"(?:<output-file>[^<\n]*</output-file>\n)?(?:<status>\w+</status>\n)?"
    r"(?:<summary>MCP task \w+ \((?P<server>[^/\n]{1,80})/(?P<tool>[^)\n]{1,80})\))?"
)


class Notification(NamedTuple):
    """What a task in the background tells the model. It may name neither its call nor its MCP tool."""

    text: str
    """Without the ids and the path at its beginning, which look like secrets to a detector."""
    tool_use_id: str | None = None
    mcp_tool_name: str | None = None


def parse_notification(prompt: str) -> Notification | None:
    """Return the task notification in a prompt, or None if the prompt is something else."""
    if not _NOTIFICATION.search(prompt):
        return None
    if (head := _NOTIFICATION_HEAD.match(prompt)) is None:
        return Notification(unescape(prompt))
    mcp_tool_name = head["tool"] and f"{MCP}{head['server']}__{head['tool']}"
    return Notification(unescape(prompt[head.end() :]), head["tool_use_id"], mcp_tool_name)


def derive_topic(tool_name: str, server: str = SERVER) -> str:
    """Return the topic of a tool: `mcp__files__read` is `job.files.read`, and any other name belongs to ``server``."""
    if not tool_name.startswith(MCP):
        return tool_topic(server, tool_name)
    mcp_server, _, tool = tool_name.removeprefix(MCP).partition("__")
    # An MCP server must not be able to pick a name that matches the rules for Claude Code's own tools.
    return tool_topic("mcp_claude" if mcp_server.lower() == SERVER else mcp_server, tool)


def find_project_folder(transcript_path: str, cwd: str) -> str | None:
    """Return the folder in which the user started Claude Code, if ``cwd`` lies in it.

    The agent can move `cwd`, but not its transcript, whose folder is named after that project.
    """
    names = PurePosixPath(transcript_path).parts[:-1]
    candidates = (str(folder) for folder in (PurePosixPath(cwd), *PurePosixPath(cwd).parents))
    return next((folder for folder in candidates if re.sub(r"[^A-Za-z0-9]", "-", folder) in names), None)


def is_users_text(prompt: str) -> bool:
    """Return whether a prompt is the user's own. Reports of tasks and outputs of commands come in tags."""
    return not re.search(r"(?m)^\s*<[a-z]+(?:[-_][a-z]+)+[ >]", prompt)
