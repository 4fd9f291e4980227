"""What the MCP proxy and `/mcp` know about the client that makes a tool call.

MCP has no field for a conversation, and none for a call's own id. Some clients send them in `_meta`:

    >>> get_conversation_id({"sluicegate/conversation": "chat-17"}), get_call_id({"claudecode/toolUseId": "toolu_1"})
    ('chat-17', 'toolu_1')
"""

from __future__ import annotations

import math
import re
import time
from collections.abc import Mapping
from typing import Any, Final

from sluicegate.files.names import ID

CONVERSATION_KEY: Final = "sluicegate/conversation"
CALL_ID_KEY: Final = "claudecode/toolUseId"
PATIENCE_KEPT_SEC: Final = 3_600.0
"""How long after a cancellation an identical call returns its handle early."""
CANCELLED_CALLS_MAX: Final = 500
WAIT_SEC_MIN: Final = 1.0


def _get_id(meta: Mapping[str, Any], key: str) -> str | None:
    value = meta.get(key)
    return value if isinstance(value, str) and re.fullmatch(ID, value) else None


def get_conversation_id(meta: Mapping[str, Any]) -> str | None:
    """Return the conversation that a request's `_meta` names, or None."""
    return _get_id(meta, CONVERSATION_KEY)


def get_call_id(meta: Mapping[str, Any]) -> str | None:
    """Return the id that the client has given a tool call, or None. The id of a JSON-RPC request is no such id."""
    return _get_id(meta, CALL_ID_KEY)


class Patience:
    """How long a client waits for a call that needs a person.

    Some clients cancel every call after a few seconds, and a cancellation withdraws the job. No reviewer could ever
    approve such a client's call in time. So if a cancelled call is repeated, it returns its handle in half of that
    time. Other calls wait as usual, because the cancellation may have been a user's, who must be able to stop them too.
    """

    def __init__(self) -> None:
        self._limits: dict[str, tuple[float, float]] = {}
        """The seconds to wait, and until when that holds, by the part that the ids of identical calls have in
        common."""

    def note_cancelled(self, job_id: str, waited_sec: float) -> None:
        """Note that the client has cancelled the call with this job after this many seconds."""
        wait_sec, series = self.limit(job_id, max(waited_sec / 2, WAIT_SEC_MIN)), job_id.rpartition("-")[0]
        self._limits.pop(series, None)
        self._limits[series] = wait_sec, time.monotonic() + PATIENCE_KEPT_SEC
        if len(self._limits) > CANCELLED_CALLS_MAX:
            del self._limits[next(iter(self._limits))]

    def limit(self, job_id: str, wait_sec: float) -> float:
        """Return how many of these seconds the call with this job should wait for a person."""
        limit_sec, until = self._limits.get(job_id.rpartition("-")[0], (math.inf, math.inf))
        return min(wait_sec, limit_sec) if time.monotonic() < until else wait_sec
