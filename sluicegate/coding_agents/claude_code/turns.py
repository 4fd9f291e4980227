"""Remember what has happened in the current turn of each Claude Code session, between two of its hooks.

    >>> turns = Turns()
    >>> turns.end_turn("session-1")
    >>> turns.has_turn_ended("session-1")
    True

This is kept only in memory. What the user has written is in the log; see `api/calls/conversations.py`.
"""

from __future__ import annotations

from typing import Final

from cachetools import FIFOCache

ENTRIES_MAX: Final = 200
"""How many sessions, and how many calls, of one agent are remembered. The oldest is dropped first."""


class Turns:
    """The sessions of one agent that must wait for their next prompt, and what the mod has done for single calls."""

    def __init__(self) -> None:
        self._ended_turns = FIFOCache[str, None](ENTRIES_MAX)
        self._replaced_results = FIFOCache[str, None](ENTRIES_MAX)
        self._checked_edits = FIFOCache[str, None](ENTRIES_MAX)

    def end_turn(self, session_id: str) -> None:
        """Note that neither the model of a session nor its subagents may go on until the user writes again."""
        self._ended_turns[session_id] = None

    def has_turn_ended(self, session_id: str) -> bool:
        """Return whether `end_turn` was called since the user last wrote in a session."""
        return session_id in self._ended_turns

    def begin_turn(self, session_id: str) -> None:
        """Note that the user has written again."""
        self._ended_turns.pop(session_id, None)

    def note_replaced_result(self, runner_id: str) -> None:
        """Note that the conversation has the reviewed text of a failed call, and not the original."""
        self._replaced_results[runner_id] = None

    def has_replaced_result(self, runner_id: str | None) -> bool:
        """Return whether `note_replaced_result` was called for the call that has run a job."""
        return runner_id in self._replaced_results

    def note_checked_edit(self, call_id: str) -> None:
        """Note that an edit was found to name no secret file, at a moment when its working folder was known."""
        self._checked_edits[call_id] = None

    def is_checked_edit(self, call_id: str) -> bool:
        """Return whether `note_checked_edit` was called for a call."""
        return call_id in self._checked_edits
