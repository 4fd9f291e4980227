"""Gate GitHub Copilot CLI through its command hooks. The guide is `docs/integrations/copilot.md`."""

from __future__ import annotations

from typing import Final

from sluicegate.coding_agents.common.command_hooks import CommandHookAgent
from sluicegate.coding_agents.copilot import events, install, tools, transcripts

AGENT: Final = CommandHookAgent(
    name=tools.NAME,
    title="Copilot CLI",
    tools=tools.TOOLS,
    parse_event=events.parse_event,
    build_answer=events.build_answer,
    list_edits=install.list_edits,
    find_problem=install.find_problem,
    find_history=transcripts.find_history,
    open_transcript=transcripts.open_transcript,
)
