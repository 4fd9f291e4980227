"""Know which conversation a call belongs to, and what the user has asked for in it.

Both come from the log, so they are still known after an agent resumes, and at every instance of the agent API.

An MCP client usually names no conversation. All such calls with one token then form a conversation, such as
`token-3f9a1c07be52-000004`. The next one begins when no job has been open for `IDLE_MS`. The tokens of one end user
count as one token, so that a conversation outlasts a renewal.

A policy can allow a call because the user named its target, such as a host. The user's words arrive before the call,
for example in Claude Code's hook `UserPromptSubmit`, so they are written to the log, encrypted, as a `UserRequest`.
"""

from __future__ import annotations

import hashlib
import math
from typing import Final
from urllib.parse import quote

from cachetools import LRUCache

from sluicegate.api.jobs.agent_jobs import AgentJobs, current_token_user
from sluicegate.api.jobs.index import name_in_index
from sluicegate.clients.jobs.intents import CHARS_MAX, shorten_request
from sluicegate.schemas.end_users import EndUser
from sluicegate.schemas.errors import SealingError
from sluicegate.schemas.events import UserRequest
from sluicegate.schemas.ids import TOKEN_ID_CHARS, derive_id
from sluicegate.streams.contract import wall_clock

IDLE_MS: Final = 30 * 60_000
"""How long a token's conversation lasts without an open job."""
UNREAD_REQUESTS_MAX: Final = 200
"""For how many conversations of one agent a request is kept in memory until it is read back from the log."""


def name_request(user: EndUser, conversation_id: str) -> str:
    """Return the id under which a conversation's request is logged and encrypted. `erase --job` takes this id."""
    owner = "" if user.id is None else f"@{user.source}:{quote(user.id, safe='@')}"
    name = f"conversation{owner}:{conversation_id}"
    return name if len(name) <= CHARS_MAX else f"conversation={hashlib.sha256(name.encode()).hexdigest()}"


class Conversations:
    """The conversations of one agent, in the agent API's event loop."""

    def __init__(self, jobs: AgentJobs) -> None:
        self._jobs = jobs
        self._unread = LRUCache[str, tuple[float, str]](UNREAD_REQUESTS_MAX)
        """The offset and the text of requests that the index does not have yet. The offset is infinite if unwritten."""

    def find_for_token(self, token_id: str) -> str:
        """Return the conversation of the calls that have this token and name no conversation."""
        jobs, user_id = self._jobs, current_token_user.get()
        owner = jobs.hash_privately(f"user {user_id}")[:TOKEN_ID_CHARS] if user_id else token_id
        prefix = f"token-{owner}-"
        indexed_prefix = name_in_index(user_id, prefix)
        last = jobs.index.find_last_conversation(jobs.agent_id, indexed_prefix)
        if last is None or not (number := last[0].removeprefix(indexed_prefix)).isdecimal():
            return f"{prefix}{1:06}"
        name, decided_at_ms = last
        idle_since_ms = wall_clock.now_ms() - IDLE_MS
        is_active = decided_at_ms > idle_since_ms or jobs.index.is_active(jobs.agent_id, name, idle_since_ms)
        return f"{prefix}{number}" if is_active else f"{prefix}{int(number) + 1:06}"

    async def get_request(self, user: EndUser, conversation_id: str) -> str:
        """Return the user's words in a conversation; empty if they are unknown or erased. Raises Unavailable."""
        name = name_request(user, conversation_id)
        recorded = self._jobs.index.find_user_request(self._jobs.agent_id, name)
        if (unread := self._unread.get(name)) is not None:
            if recorded is None or recorded.cause.offset < unread[0]:
                return unread[1]
            del self._unread[name]
        if recorded is None:
            return ""
        try:
            return (await self._jobs.decrypt(recorded.request)).decode(errors="replace")
        except SealingError:
            return ""

    async def set_request(self, user: EndUser, conversation_id: str, text: str) -> None:
        """Remember all that the user has written in a conversation, as far as an intent can carry it.

        Raises Unavailable if it cannot be written to the log. This instance remembers it even then.
        """
        name, text = name_request(user, conversation_id), shorten_request(text)
        if text == await self.get_request(user, conversation_id):
            return
        self._unread[name] = math.inf, text
        jobs = self._jobs
        try:
            sealed = await jobs.encrypt(text.encode(), name)
        except SealingError:  # an operator has erased this conversation, so no more of it is kept
            self._unread.pop(name, None)
            return
        event = UserRequest(job_id=name, agent_id=jobs.agent_id, request=sealed)
        offset = await jobs.notify_gate(event, derive_id("request", name, sealed.nonce.hex(), wall_clock.now_ms()))
        if self._unread.get(name) == (math.inf, text):
            self._unread[name] = offset, text
