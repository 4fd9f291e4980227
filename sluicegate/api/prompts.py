"""Remember what users have written in their Claude Code sessions, so that later tool calls can carry it.

A policy can allow a call because the user named its target, such as a host. Claude Code reports the prompt and the tool
call in separate hooks, so the agent API keeps the prompts in between:

    >>> prompts = SessionPrompts()
    >>> prompts.add("session-1", "Read docs.example.com")
    >>> prompts.get("session-1")
    'Read docs.example.com'

Prompts are kept only in memory. After a restart, or when another instance takes the agent over, they are unknown, so a
call to such a target waits for a person.
"""

from __future__ import annotations

from typing import Any, Final

from sluicegate.clients.jobs.intents import REQUEST_BYTES_MAX

SESSIONS_MAX: Final = 200
"""For how many sessions of one agent prompts are kept. The session with the oldest last prompt is dropped first."""


def _keep(entries: dict[str, Any], key: str, value: Any) -> None:
    """Add an entry, and drop the oldest one if there are too many."""
    entries[key] = value
    if len(entries) > SESSIONS_MAX:
        del entries[next(iter(entries))]


class SessionPrompts:
    """The latest prompts of each session of one agent, and the sessions that must wait for their next prompt."""

    def __init__(self) -> None:
        self._prompts: dict[str, list[str]] = {}
        self._ended_turns: dict[str, None] = {}
        self._replaced_results: dict[str, None] = {}
        self._checked_edits: dict[str, None] = {}

    def add(self, session_id: str, prompt: str) -> None:
        """Keep a prompt, and as many earlier ones as fit into an intent."""
        prompts = [*self._prompts.pop(session_id, ()), prompt[-2 * REQUEST_BYTES_MAX :]]
        while sum(map(len, prompts[1:])) > REQUEST_BYTES_MAX or len(prompts) > 1_000:
            del prompts[0]
        _keep(self._prompts, session_id, prompts)

    def get(self, session_id: str) -> str:
        """Return the prompts of a session as one text."""
        return "\n".join(self._prompts.get(session_id, ()))

    def end_turn(self, session_id: str) -> None:
        """Note that neither the model of a session nor its subagents may go on until the user writes again."""
        _keep(self._ended_turns, session_id, None)

    def has_turn_ended(self, session_id: str) -> bool:
        """Return whether `end_turn` was called since the user last wrote in a session."""
        return session_id in self._ended_turns

    def begin_turn(self, session_id: str) -> None:
        """Note that the user has written again."""
        self._ended_turns.pop(session_id, None)

    def note_replaced_result(self, runner_id: str) -> None:
        """Note that the conversation has the reviewed text of a failed call, and not the original."""
        _keep(self._replaced_results, runner_id, None)

    def has_replaced_result(self, runner_id: str | None) -> bool:
        """Return whether `note_replaced_result` was called for the call that has run a job."""
        return runner_id in self._replaced_results

    def note_checked_edit(self, call_id: str) -> None:
        """Note that an edit was found to name no secret file, at a moment when its working folder was known."""
        _keep(self._checked_edits, call_id, None)

    def is_checked_edit(self, call_id: str) -> bool:
        """Return whether `note_checked_edit` was called for a call."""
        return call_id in self._checked_edits

    def forget(self, session_id: str) -> None:
        """Drop a session that has ended."""
        self._prompts.pop(session_id, None)
