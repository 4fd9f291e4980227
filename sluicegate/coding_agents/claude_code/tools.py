"""Claude Code's tools, and how the output of each one reaches the model. Pure."""

from __future__ import annotations

from typing import Final, Literal

from sluicegate.coding_agents.common.tools import SERVER
from sluicegate.files.names import tool_topic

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
