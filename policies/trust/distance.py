"""How far an agent is from its next level, and from losing its own. Pure.

No criterion is repeated here: each figure is found by asking `AutonomyTerms` what it would do.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable
from typing import Final

import msgspec
from msgspec.structs import replace

from sluicegate.policies.trust.autonomy import AutonomyTerms, Happened, Score, Word

JOBS_MAX: Final = 10**9
"""More jobs than this count as never."""


class Distance(msgspec.Struct, frozen=True, kw_only=True):
    """What it takes to change a level, if no counted job leaves the review period meanwhile."""

    next_level: int | None
    """None at the highest level, and without criteria."""
    successes: int | None
    """Further successes for the next level; None if no number of them is enough."""
    labels: int
    """Further jobs that people must approve or find correct for the next level."""
    errors: int | None
    """Errors in a row that lower the level; None if errors do not."""
    after_errors: int | None
    after_violation: int | None
    after_incident: int | None
    """The level after each of these; None if it stays."""


def distance(terms: AutonomyTerms, score: Score) -> Distance:
    """The distances of an agent with this score."""

    def earned(successes: int) -> bool:
        return terms.lacking(replace(score, successes=score.successes + successes, right=JOBS_MAX)) is None

    def proven(labels: int) -> bool:
        return terms.lacking(replace(score, successes=JOBS_MAX, errors=0, right=score.right + labels)) is None

    def after(errors: int) -> int | None:
        drift = score.drift + (errors - 1) * (0 if terms.drift is None else terms.drift[0].wrong)
        return _lowered(terms, replace(score, errors=score.errors + errors - 1, drift=drift, slices=[]), "failed")

    labels, errors = _fewest(proven), _fewest(lambda count: count > 0 and after(count) is not None)
    return Distance(
        next_level=None if labels is None else score.level + 1,
        successes=_fewest(earned),
        labels=labels or 0,
        errors=errors,
        after_errors=None if errors is None else after(errors),
        after_violation=_lowered(terms, Score(score.level), "policy_violation"),
        after_incident=_lowered(terms, Score(score.level), "safety_incident"),
    )


def _fewest(enough: Callable[[int], bool]) -> int | None:
    found = bisect_left(range(JOBS_MAX), True, key=enough)
    return None if found == JOBS_MAX else found


def _lowered(terms: AutonomyTerms, score: Score, word: Word) -> int | None:
    return next((each.level for each in terms.weigh(score, Happened(0, word)) if each.change == "demoted"), None)
