"""What the index holds, and the topics from which it is made."""

from typing import Final

from sluicegate.streams.contract.topics import APPROVAL_EVENTS, AUDITS, AUTONOMY, DECISIONS
from sluicegate.web.index import agents, board, jobs, rules, titles

TOPICS: Final = (DECISIONS, APPROVAL_EVENTS, AUTONOMY, AUDITS)
"""Only the gate and the desk can write these, so their events need no signature check."""
AREAS: Final = (jobs.AREA, titles.AREA, agents.AREA, board.AREA, rules.AREA)
"""Each event is folded in this order."""
