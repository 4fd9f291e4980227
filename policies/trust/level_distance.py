"""Compute how far an agent is from promotion and from demotion, for its page in the web UI. Pure.

For example, if a promotion needs 50 successes and the agent has 38 without an error, `LevelDistance.successes` is 12.

This module does not repeat the criteria. It finds each number by a binary search, in which it asks `AutonomyTerms` what
would happen with a changed copy of the score.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from sluicegate.policies.trust.autonomy import AutonomyTerms, TrustEvent, TrustEventKind, TrustScore

JOBS_MAX: Final = 10**9
"""A level that needs more jobs than this counts as unreachable."""


class LevelDistance(msgspec.Struct, frozen=True, kw_only=True):
    """What it takes to change a level, if no counted job leaves the review period meanwhile."""

    next_level: int | None
    """None at the highest level, and without criteria."""
    successes: int | None
    """Further successes for the next level; None if no number of them is enough."""
    freed_successes: int | None
    """How many further successes must be jobs that the next level frees; None if no number of them is enough."""
    labels: int
    """Further freed jobs that people must approve or find correct for the next level."""
    errors: int | None
    """Errors in a row that lower the level; None if errors do not."""
    after_errors: int | None
    after_violation: int | None
    after_incident: int | None
    """The level after those errors, after a violation and after an incident; None if it does not change."""


def compute_distance(terms: AutonomyTerms, score: TrustScore) -> LevelDistance:
    """Return the distances of an agent with this score."""
    # Each search starts from a score that meets the other criteria.
    flawless = TrustScore(score.level, successes=JOBS_MAX, labelled_correct=JOBS_MAX)

    def has_enough_successes(count: int) -> bool:
        assumed_score = replace(flawless, successes=score.successes + count, errors=score.errors + score.objections)
        return terms.find_unmet_criterion(assumed_score) is None

    def has_enough_freed(count: int) -> bool:
        assumed_score = replace(
            flawless, freed_successes=score.freed_successes + count, freed_errors=score.freed_errors
        )
        return terms.find_unmet_criterion(assumed_score) is None

    def has_enough_labels(count: int) -> bool:
        assumed_score = replace(
            flawless, labelled_correct=score.labelled_correct + count, level_errors=score.level_errors
        )
        return terms.find_unmet_criterion(assumed_score) is None

    def level_after_errors(errors: int) -> int | None:
        # All errors but the last are added directly. The last error is applied as an event, which can demote.
        drift = score.drift + (errors - 1) * (0 if terms.drift is None else terms.drift[0].error_increment)
        assumed_score = replace(score, errors=score.errors + errors - 1, drift=drift, slices=[])
        return _simulate_demotion(terms, assumed_score, "failed")

    labels = _find_min_count(has_enough_labels)
    errors = _find_min_count(lambda count: count > 0 and level_after_errors(count) is not None)
    return LevelDistance(
        next_level=None if labels is None else score.level + 1,
        successes=_find_min_count(has_enough_successes),
        freed_successes=_find_min_count(has_enough_freed),
        labels=labels or 0,
        errors=errors,
        after_errors=None if errors is None else level_after_errors(errors),
        after_violation=_simulate_demotion(terms, TrustScore(score.level), "policy_violation"),
        after_incident=_simulate_demotion(terms, TrustScore(score.level), "safety_incident"),
    )


def _find_min_count(is_enough: Callable[[int], bool]) -> int | None:
    count = bisect_left(range(JOBS_MAX), True, key=is_enough)
    return None if count == JOBS_MAX else count


def _simulate_demotion(terms: AutonomyTerms, score: TrustScore, kind: TrustEventKind) -> int | None:
    """Apply an event to ``score`` in place, and return the new level if the event demotes the agent."""
    transitions = terms.apply_event(score, TrustEvent(0, kind))
    return next((transition.level for transition in transitions if transition.change == "demoted"), None)
