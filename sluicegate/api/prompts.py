"""What users have written in sessions of Claude Code, for the calls that follow.

It is only in memory. After a restart, or at another instance, a target that the user has named waits for a person.
"""

from __future__ import annotations

from typing import Final

from sluicegate.clients.jobs.intents import REQUEST_BYTES_MAX

SESSIONS_MAX: Final = 200
"""For how many sessions of one agent the words are kept. The one that was silent longest goes first."""


class SessionPrompts:
    """The latest prompts of each session of one agent."""

    def __init__(self) -> None:
        self._prompts: dict[str, list[str]] = {}

    def add(self, session_id: str, prompt: str) -> None:
        """Keep a prompt, and as many earlier ones as fit into an intent."""
        prompts = [*self._prompts.pop(session_id, ()), prompt[-2 * REQUEST_BYTES_MAX :]]
        while sum(map(len, prompts[1:])) > REQUEST_BYTES_MAX or len(prompts) > 1_000:
            del prompts[0]
        self._prompts[session_id] = prompts
        if len(self._prompts) > SESSIONS_MAX:
            del self._prompts[next(iter(self._prompts))]

    def get(self, session_id: str) -> str:
        """Return the prompts of a session as one text."""
        return "\n".join(self._prompts.get(session_id, ()))

    def forget(self, session_id: str) -> None:
        """Drop a session that has ended."""
        self._prompts.pop(session_id, None)
