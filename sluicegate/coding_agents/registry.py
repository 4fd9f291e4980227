"""The coding agents that Sluicegate can gate. This is the only place that names them all."""

from __future__ import annotations

import shutil
from typing import Final

from sluicegate.coding_agents import claude_code, codex, copilot, gemini, opencode
from sluicegate.coding_agents.common.agent import CodingAgent
from sluicegate.coding_agents.common.command_hooks import CommandHookAgent

AGENTS: Final[dict[str, CodingAgent]] = {
    agent.name: agent for agent in (claude_code.AGENT, codex.AGENT, gemini.AGENT, copilot.AGENT, opencode.AGENT)
}
COMMAND_HOOK_AGENTS: Final = {name: agent for name, agent in AGENTS.items() if isinstance(agent, CommandHookAgent)}


def find_agents() -> list[CodingAgent]:
    """Return the agents that this user has. One in an editor may have a history but no program."""
    return [
        agent
        for agent in AGENTS.values()
        if shutil.which(agent.name) or agent.find_history().exists() or agent.read_connection()
    ]
