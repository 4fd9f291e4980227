"""The projections that make up the index, and the topics that feed them."""

from typing import Final

from sluicegate.streams.contract.topics import APPROVAL_EVENTS, AUDITS, AUTONOMY, DECISIONS
from sluicegate.web.index import agents, board, jobs, rules, titles

TOPICS: Final = (DECISIONS, APPROVAL_EVENTS, AUTONOMY, AUDITS)
"""Only the gate and the desk can write these, so their events need no signature check."""
PROJECTIONS: Final = (jobs.PROJECTION, titles.PROJECTION, agents.PROJECTION, board.PROJECTION, rules.PROJECTION)
"""Each event is folded in this order."""
