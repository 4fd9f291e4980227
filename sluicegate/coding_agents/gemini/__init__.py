"""The integration of Gemini CLI. `docs/integrations/gemini.md` describes it for users."""

from __future__ import annotations

from typing import Final

from sluicegate.coding_agents.common.command_hooks import CommandHookAgent
from sluicegate.coding_agents.gemini.events import build_answer, parse_event
from sluicegate.coding_agents.gemini.install import find_problem, list_edits
from sluicegate.coding_agents.gemini.tools import NAME, TOOLS
from sluicegate.coding_agents.gemini.transcripts import find_history, open_transcript

AGENT: Final = CommandHookAgent(
    name=NAME,
    title="Gemini CLI",
    tools=TOOLS,
    parse_event=parse_event,
    build_answer=build_answer,
    list_edits=list_edits,
    find_problem=find_problem,
    find_history=find_history,
    open_transcript=open_transcript,
)
