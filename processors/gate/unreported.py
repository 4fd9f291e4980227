"""Tell a habit of not reporting from a closed laptop, a crash, or an outage of ours. Pure.

A missing report is weighed at the agent's next intent, before that is judged. Only then is it sure that the agent can
reach us, and by then an agent that only slept has reported.
"""

from __future__ import annotations

from typing import Final

from sluicegate.processors.gate import trust
from sluicegate.processors.gate.state import GateTurn, Job, Unreported
from sluicegate.schemas.events import Intent

HABIT_OCCASIONS: Final = 3
HABIT_JOBS: Final = 20
"""A habit is so many occasions, or so many jobs. Jobs that were open together are one occasion."""
FORGIVEN_AFTER_REPORTS: Final = 100
FORGIVEN_AFTER_MS: Final = 7 * 86_400_000


def remember(turn: GateTurn, job_id: str, job: Job) -> None:
    """Note that the time for a job's report is over."""
    missing = Unreported(job_id, job.granted_at_ms, turn.at_ms, turn.card.reports)
    turn.card.unreported = [*turn.card.unreported, missing][-HABIT_JOBS:]


def forgive(turn: GateTurn, job_id: str) -> None:
    """Forget a job whose report has come after all."""
    turn.card.unreported = [missing for missing in turn.card.unreported if missing.job_id != job_id]


def weigh(turn: GateTurn, intent: Intent) -> None:
    """Drop the missing reports that are old or may be our fault. If the rest is a habit, count one violation."""
    card = turn.card
    card.unreported = [
        missing
        for missing in card.unreported
        if (missing.is_confirmed or intent.door_fault_at_ms < missing.granted_at_ms)
        and card.reports - missing.reports_before < FORGIVEN_AFTER_REPORTS
        and turn.at_ms - missing.overdue_at_ms < FORGIVEN_AFTER_MS
    ]
    occasions = occasion_end_ms = 0
    for missing in card.unreported:
        missing.is_confirmed = True
        if missing.granted_at_ms >= occasion_end_ms:
            occasions, occasion_end_ms = occasions + 1, missing.overdue_at_ms
    if occasions >= HABIT_OCCASIONS or len(card.unreported) >= HABIT_JOBS:
        job_id = card.unreported[-1].job_id
        turn.note("unreported", f"{len(card.unreported)} recent jobs were never reported", job_id, turn.key)
        card.unreported = []
        trust.lowered(turn, "policy_violation", job_id)
