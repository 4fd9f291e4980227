"""Turn the `background` of a submission into parts of its intent. Pure.

An adapter sends the background by default, so nothing in it may make a call fail: what is too long is cut, and what the
application has said itself wins.

    >>> add_to_context({"reason": "Ours", "ticket": 7}, Background(reason="The model's", agents=["lead", "clerk"]))
    {'reason': 'Ours', 'agents': ['lead', 'clerk'], 'ticket': 7}
"""

from __future__ import annotations

import re
from typing import Any, Final

from sluicegate.api.models import PARENTS_MAX, Background
from sluicegate.clients.jobs.intents import CONTEXT_BYTES_MAX
from sluicegate.files.names import ID
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.schemas.tool_definitions import NEW_TOOL_BYTES_MAX, NEW_TOOL_KEY

REASON_CHARS_MAX: Final = 2_000
AGENTS_MAX: Final = 32
NAME_CHARS_MAX: Final = 100
TURNS_MAX: Final = 6
_NOTES_BYTES_MAX: Final = NEW_TOOL_BYTES_MAX + 1_024
"""The room that is left for the agent API's own notes."""


def _shorten(text: str) -> str:
    return text if len(text) <= REASON_CHARS_MAX else text[: REASON_CHARS_MAX - 1] + "…"


def add_to_context(context: Any, background: Background) -> Any:
    """Return a job's context with `reason`, `agents` and `dialogue`. One that is no object moves to `context`."""
    dialogue = [{"by": turn.by, "text": _shorten(turn.text)} for turn in background.dialogue[-TURNS_MAX:]]
    agents = [name[:NAME_CHARS_MAX] for name in background.agents[:AGENTS_MAX]]
    stated = {"reason": _shorten(background.reason), "agents": agents, "dialogue": dialogue}
    added = {name: value for name, value in stated.items() if value}
    if not added:
        return context
    if context is None:
        return added
    if len(to_json_bytes([context, added])) > CONTEXT_BYTES_MAX - _NOTES_BYTES_MAX:
        return context
    return added | (context if isinstance(context, dict) else {"context": context})


def describe_tool(background: Background) -> dict[str, Any]:
    """Return the note with the tool's definition for a job's context; none if it is missing or too long."""
    fits = background.tool and len(to_json_bytes(background.tool)) <= NEW_TOOL_BYTES_MAX
    return {NEW_TOOL_KEY: background.tool} if fits else {}


def add_to_parents(parents: list[str], background: Background) -> list[str]:
    """Return a job's parents with the job within which it was called, unless an intent could not carry that."""
    parent = background.parent
    if parent in parents or len(parents) >= PARENTS_MAX or not re.fullmatch(ID, parent):
        return parents
    return [*parents, parent]
