"""The projections that make up the index, and the topics that feed them."""

from typing import Final

from sluicegate.streams.contract.topics import APPROVAL_EVENTS, AUDITS, AUTONOMY, DECISIONS, FACTS, PERMITS, RUNS
from sluicegate.web.index import agents, board, jobs, permits, rules, runs, titles

TOPICS: Final = (DECISIONS, FACTS, APPROVAL_EVENTS, AUTONOMY, AUDITS, PERMITS, RUNS)
"""Only the gate, the desk and the workflow processor can write these, so their events need no signature check."""
TOPICS_WITHOUT_JOBS: Final = (APPROVAL_EVENTS, AUTONOMY, PERMITS)
"""The topics to read if `web_indexes_jobs` is off. The others have records for every job."""
PROJECTIONS: Final = (
    jobs.PROJECTION,
    titles.PROJECTION,
    agents.PROJECTION,
    board.PROJECTION,
    rules.PROJECTION,
    permits.PROJECTION,
    runs.PROJECTION,
)
"""Each event is folded in this order. `titles` and `permits` need the rows that `jobs` has just written."""
