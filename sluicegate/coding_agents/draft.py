"""The tools of all coding agents, for `sluicegate policy draft --coding-agents`. Pure."""

from __future__ import annotations

from sluicegate.coding_agents.claude_code.draft import list_claude_code_tools
from sluicegate.coding_agents.common.tools import to_shared_call
from sluicegate.coding_agents.registry import COMMAND_HOOK_AGENTS
from sluicegate.policies.calls.coding_tools import derive_topic
from sluicegate.policies.drafting.guessing import Guess


def list_coding_tools(*, is_strict: bool = False) -> list[Guess]:
    """Return the shared tools, which are Claude Code's, and those of other agents that have no shared equivalent."""
    own_tools = [
        Guess(derive_topic(to_shared_call(agent.name, agent.tools, name, {})[0]), "write", tool.reason, {})
        for agent in COMMAND_HOOK_AGENTS.values()
        for name, tool in agent.tools.items()
        if tool.reason
    ]
    return [*list_claude_code_tools(is_strict=is_strict), *own_tools]
