"""The integration of Gemini CLI. `docs/integrations/gemini.md` describes it for users."""

from __future__ import annotations

from typing import Final

from sluicegate.integrations.common.agent import CodingAgent
from sluicegate.integrations.gemini.events import build_answer, parse_event
from sluicegate.integrations.gemini.install import find_problem, list_edits
from sluicegate.integrations.gemini.tools import NAME, TOOLS
from sluicegate.integrations.gemini.transcripts import find_history, open_transcript

AGENT: Final = CodingAgent(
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
