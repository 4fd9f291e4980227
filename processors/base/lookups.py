"""What the gate and output review share when they wait for a user's lookup or scanner. Pure."""

from __future__ import annotations

from typing import Final

from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.keys.identity import ENGINE_KIND, MEMBER_SEPARATOR, parse_principal

FIRST_WAIT_MS: Final = 1_000
"""The time for an answer begins when a first timer of this length has fired.

A step's time is that of its input. After an outage of the step, a deadline counted from it would be over before the
question is even written, and every job of the backlog would go to people.
"""
UNWRITABLE_POOL: Final = "unwritable_pool"
"""The kind of the note by which the gate says that Kafka would refuse a question for a pool, which is its detail."""


def may_answer_for(key_id: str, pool: str) -> bool:
    """Return whether a pool's key may answer for this pool.

    As with the reports about an attempt, a worker's key from the run folder counts for every pool, and the key of an
    enrolled host only for its own. The agent API's key never counts for workers.
    """
    kind, name = parse_principal(key_id)
    if kind == ENGINE_KIND:  # it may write to the workers' topic, but only about its own runs
        return False
    return name == pool or (MEMBER_SEPARATOR not in key_id and name != AGENT_POOL)
