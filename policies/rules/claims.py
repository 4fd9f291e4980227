"""Keep what an agent claims from hiding a rule. Pure.

The first matching rule of a layer decides. Suppose that a layer has these two rules:

    confidence below 0.7    ask the clerks
    above 10,000 USD        ask the treasury

An agent could avoid the treasury by stating a low confidence. So a job is also judged without its claims, and
`join_judgements` requires what either judgement requires.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from sluicegate.policies.rules.constraints import ConstraintType, merge_all
from sluicegate.policies.rules.evaluate import (
    RANKS,
    FactValue,
    Judgement,
    ResidualRule,
    Subject,
    find_missing_facts,
    join_reasons,
)
from sluicegate.policies.rules.facts import CONFIDENCE, FactTest


def find_sure_confidence(tests: Iterable[FactTest]) -> float:
    """Return the lowest confidence that is above all limits for doubt in these comparisons; 0 if there are none.

    A confidence of 1 would not do, because a policy may also hold jobs whose agent is too sure.
    """
    limits = [test.threshold for test in tests if (test.fact, test.operator) == (CONFIDENCE, "below")]
    return math.nextafter(max(limits), 1) if limits else 0.0


def remove_doubt(facts: Mapping[str, FactValue], sure_confidence: float) -> Mapping[str, FactValue]:
    """Return the facts of the same job if its agent had been sure. A missing confidence hides no rule, so it stays."""
    try:
        is_unsure = (
            sure_confidence > 0 and find_missing_facts([FactTest(CONFIDENCE, "below", sure_confidence)], facts) == ()
        )
    except Exception:  # noqa: BLE001 (`evaluate` reports a fact that cannot be read)
        return facts
    return {**facts, CONFIDENCE: sure_confidence} if is_unsure else facts


def remove_assurance(facts: Mapping[str, FactValue], tests: Iterable[FactTest]) -> Mapping[str, FactValue] | None:
    """Return the facts without the confidence if it passes one of these tests, and otherwise None."""
    try:
        is_assured = any(find_missing_facts([test], facts) == () for test in tests)
    except Exception:  # noqa: BLE001 (`evaluate` reports a fact that cannot be read)
        return None
    return {name: value for name, value in facts.items() if name != CONFIDENCE} if is_assured else None


def select_assurance_tests(tests: Iterable[FactTest]) -> list[FactTest]:
    """Return the comparisons that an agent can pass by stating a high confidence."""
    return [test for test in tests if (test.fact, test.operator) == (CONFIDENCE, "above")]


def iter_unclaimed(subject: Subject, sure_confidence: float) -> Iterator[Subject]:
    """Yield the job without its agent's doubt, without its agent's tags, and without both, where that differs."""
    subjects = [subject]
    if (facts := remove_doubt(subject.facts, sure_confidence)) is not subject.facts:
        subjects.append(replace(subject, facts=facts))
        yield subjects[-1]
    if subject.claimed_tags:
        tags = tuple(tag for tag in subject.risk_tags if tag not in subject.claimed_tags)
        yield from (replace(one, risk_tags=tags, claimed_tags=frozenset()) for one in subjects)


def join_judgements(
    claimed: Judgement, unclaimed: Judgement, rules: Mapping[str, ResidualRule], types: Mapping[str, ConstraintType]
) -> Judgement:
    """Return a judgement that is at least as strict as both. ``rules`` are those of the policy, by their key."""
    observed = None
    if claimed.observed or unclaimed.observed:
        observed = join_judgements(claimed.observed or claimed, unclaimed.observed or unclaimed, rules, types)
    stricter = max(claimed, unclaimed, key=lambda judgement: RANKS[judgement.decision])
    deciding = [*stricter.rules]
    if claimed.decision == unclaimed.decision == "REQUIRE_APPROVAL":
        # The rule for an undefined level is in no document, and has no settings.
        terms = {ref.key: rules[ref.key].terms if ref.key in rules else "" for ref in (*deciding, *unclaimed.rules)}
        counted = {terms[ref.key] for ref in deciding}
        deciding += [ref for ref in unclaimed.rules if terms[ref.key] not in counted]
    return replace(
        stricter,
        rules=tuple(deciding),
        reason=join_reasons(deciding),
        constraints={}
        if stricter.decision == "DENY"
        else merge_all([claimed.constraints, unclaimed.constraints], types),
        missing=tuple(sorted({*claimed.missing, *unclaimed.missing})),
        errors=(*claimed.errors, *(error for error in unclaimed.errors if error not in claimed.errors)),
        observed=observed,
    )
