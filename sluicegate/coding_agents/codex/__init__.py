"""The integration of OpenAI's Codex. `docs/integrations/codex.md` describes it, and lists what its hooks cannot see."""

from __future__ import annotations

from typing import Final

from sluicegate.coding_agents.codex.events import build_answer, parse_event
from sluicegate.coding_agents.codex.install import find_problem, list_edits
from sluicegate.coding_agents.codex.tools import TOOLS
from sluicegate.coding_agents.codex.transcripts import find_history, open_transcript
from sluicegate.coding_agents.common.command_hooks import CommandHookAgent

AGENT: Final = CommandHookAgent(
    name="codex",
    title="Codex",
    tools=TOOLS,
    parse_event=parse_event,
    build_answer=build_answer,
    list_edits=list_edits,
    find_problem=find_problem,
    find_history=find_history,
    open_transcript=open_transcript,
)
