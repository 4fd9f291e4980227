"""The tools of coding agents as a policy sees them: their job topics, and whose output can be reviewed. Pure.

All coding agents share one set of tools, which have the names of Claude Code's. An MCP server has its own topics:

    >>> derive_topic("mcp__files__read")
    'job.files.read'
"""

from __future__ import annotations

from typing import Final, Literal

from sluicegate.files.names import RESERVED_SERVERS, tool_topic

SERVER: Final = "coding"
"""The middle part of the topics of the shared tools."""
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


def derive_topic(tool_name: str, server: str = SERVER) -> str:
    """Return the topic of a tool: `mcp__files__read` is `job.files.read`, and any other name belongs to ``server``."""
    if not tool_name.startswith(MCP):
        return tool_topic(server, tool_name)
    mcp_server, _, tool = tool_name.removeprefix(MCP).partition("__")
    # An MCP server must not be able to pick a name that matches the rules for the shared tools.
    return tool_topic(f"mcp_{mcp_server}" if mcp_server.lower() in RESERVED_SERVERS else mcp_server, tool)
