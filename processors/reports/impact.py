"""Compare a new policy's decisions with the earlier ones, for `sluicegate policy impact`. Pure.

Before you publish a policy, the report shows how many past intents it would hold for approval, and which intents it
would treat less strictly. `replay.py` supplies each intent with its decision *before* and *after* the change:

    before                             after                               the decision is
    REQUIRE_APPROVAL                   ALLOW                               widened
    ALLOW_WITH_CONSTRAINTS, 60 s       ALLOW_WITH_CONSTRAINTS, 300 s       widened
    ALLOW_WITH_CONSTRAINTS, 60 s       REQUIRE_APPROVAL, no constraints    tightened

From strictest to least strict, the decisions are DENY, REQUIRE_APPROVAL, ALLOW_WITH_CONSTRAINTS and ALLOW. Constraints
are compared only if both decisions are equally strict.

If the old policy was enforced, the enforced decisions are compared. If it only observed, the observed decisions are
compared. You can therefore compare a log from observe mode with a policy that enforces, and a policy that stops
enforcing shows everything that it would let through.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, Literal

import msgspec

from sluicegate.policies.rules.evaluate import RANKS
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.schemas.records import DecisionKind, RuleRef

HELD_SHARE: Final = (0.05, 0.10)
"""The share of intents that should need approval in a well-calibrated system."""
LISTED_MAX: Final = 10_000
"""How many changes a report lists; all of them are counted."""
ASSUMED_HANDLING_SEC: Final = 240.0
"""How long a reviewer needs for one request, unless the user gives another time."""
HOUR_MS: Final = 3_600_000

ImpactDecision = DecisionKind | Literal["REFUSED"]
"""The decision on an intent. REFUSED: the gate would not have accepted the intent at all."""
ShareRating = Literal["below", "within", "above"]
RequestEnding = Literal["approved", "denied", "expired", "withdrawn", "open", "nobody_asked", "not_counted"]
"""An approval is `not_counted` if it came from a model, or only from people who miss too many probes."""


class PolicyDecision(msgspec.Struct, frozen=True):
    """The decision of one policy on one intent; ``rules`` are the determining ones as `layer/id`."""

    decision: ImpactDecision
    rules: tuple[str, ...] = ()
    constraints: Mapping[str, Any] = {}
    why: str = ""
    asks: bool = False
    """Whether somebody is asked. Nobody is if a permit or emergency access covers the required approval."""


class BreakGlass(msgspec.Struct, frozen=True):
    """Who used emergency access for a job, and why."""

    by: str
    reason: str


class JudgedIntent(msgspec.Struct, kw_only=True):
    """One intent with both decisions, and its outcome."""

    agent_id: str
    job_id: str
    topic: str
    at_ms: int
    before: PolicyDecision
    after: PolicyDecision
    only_observed: bool = False
    """Whether the new policy would hold or deny the intent, but lets it through because it only observes."""
    request_outcome: RequestEnding = "nobody_asked"
    """How the intent's approval request ended."""
    break_glass: BreakGlass | None = None
    review: RequestEnding = "open"
    """For a job under emergency access: how its later review ended."""
    failed: bool = False
    """Whether the job ran and failed."""
    incident: bool = False


class BreakGlassRun(msgspec.Struct, frozen=True, kw_only=True):
    """A job that ran without the required approval, during emergency access."""

    at_ms: int
    job_id: str
    agent_id: str
    topic: str
    by: str
    reason: str
    rules: tuple[str, ...]
    review: RequestEnding
    after: ImpactDecision


class WidenedDecision(msgspec.Struct, frozen=True, kw_only=True):
    """A decision that is less strict than before. ``loosened`` are the constraints that were removed or loosened."""

    at_ms: int
    job_id: str
    agent_id: str
    topic: str
    before: ImpactDecision
    after: ImpactDecision
    rules_before: tuple[str, ...]
    rules_after: tuple[str, ...]
    loosened: tuple[str, ...] = ()
    asked: RequestEnding = "nobody_asked"


class PolicySummary(msgspec.Struct, frozen=True, kw_only=True):
    """The decisions of one policy. Requests per hour are None if there are no intents."""

    decisions: dict[str, int]
    held: int
    held_share: float
    held_rating: ShareRating
    requests_per_hour_mean: float | None
    requests_busiest_hour: int | None
    busiest_hour_ms: int | None
    """The start of that hour."""


class RuleShare(msgspec.Struct, frozen=True, kw_only=True):
    """How many intents a rule holds, before and after. ``place`` compares ``share_after`` with `HELD_SHARE`."""

    rule: str
    before: int
    after: int
    share_before: float
    share_after: float
    place: ShareRating


class Refusals(msgspec.Struct, frozen=True, kw_only=True):
    """The intents of one agent that the new policy would refuse, and why."""

    agent_id: str
    why: str
    intents: int


class ImpactReport(msgspec.Struct, frozen=True, kw_only=True):
    """The effect of a new policy. Emergency access comes first, as in every report."""

    break_glass_count: int
    break_glass: list[BreakGlassRun]
    policy_snapshot: str
    intents: int
    agents: int
    from_ms: int | None
    to_ms: int | None
    span_hours: float | None
    skipped: dict[str, int]
    """Intents that could not be judged again, by reason."""
    only_observed: int
    enrols_nobody: bool
    """Whether the new policy lists no agents."""
    before: PolicySummary | None
    after: PolicySummary
    held_rules: list[RuleShare]
    held_topics: dict[str, int]
    """How many intents the new policy holds, by topic."""
    widened_count: int
    widened: list[WidenedDecision]
    listed_max: int = LISTED_MAX
    tightened_count: int
    tightened: dict[str, int]
    """The number of stricter decisions, by the rule that now decides."""
    newly_spared: dict[str, int]
    """Intents that would no longer need approval, by how people had decided."""
    newly_asked: dict[str, int]
    """Intents that would now need approval, and how many of them had failed or caused an incident."""
    refused: list[Refusals]


def format_rules(rules: Iterable[RuleRef]) -> tuple[str, ...]:
    """Format rules as `layer/id`."""
    return tuple(f"{rule.layer}/{rule.id}" for rule in rules)


def build_impact_report(
    judged: Iterable[JudgedIntent], policy: CompiledPolicy, skipped: Mapping[str, int]
) -> ImpactReport:
    """Build the report. Intents are ordered by time, then by agent."""
    intents = sorted(judged, key=lambda intent: (intent.at_ms, intent.agent_id))
    times = [intent.at_ms for intent in intents]
    changes, stricter = [], []
    for intent in intents:
        change = _find_widening(intent, policy)
        if change is not None:
            changes.append(change)
        elif _is_tightened(intent):
            stricter.append(intent)
    break_glass_runs = [_to_break_glass_run(intent) for intent in intents if intent.break_glass is not None]
    return ImpactReport(
        break_glass_count=len(break_glass_runs),
        break_glass=break_glass_runs[:LISTED_MAX],
        policy_snapshot=policy.snapshot_name,
        intents=len(intents),
        agents=len({intent.agent_id for intent in intents}),
        from_ms=min(times, default=None),
        to_ms=max(times, default=None),
        span_hours=round((max(times) - min(times)) / HOUR_MS, 3) if times else None,
        skipped=dict(sorted(skipped.items())),
        only_observed=sum(intent.only_observed for intent in intents),
        enrols_nobody=not policy.agents,
        before=_summarize_policy([(intent.at_ms, intent.before) for intent in intents]) if intents else None,
        after=_summarize_policy([(intent.at_ms, intent.after) for intent in intents]),
        held_rules=_count_held_by_rule(intents),
        held_topics=rank_counts(Counter(intent.topic for intent in intents if intent.after.asks)),
        widened_count=len(changes),
        widened=changes[:LISTED_MAX],
        tightened_count=len(stricter),
        tightened=rank_counts(Counter(rule for intent in stricter for rule in intent.after.rules)),
        newly_spared=_count_newly_spared(intents),
        newly_asked=_count_newly_asked(intents),
        refused=_count_refusals(intents),
    )


def _rank_strictness(decision: ImpactDecision) -> int:
    return RANKS["DENY" if decision == "REFUSED" else decision]


def _is_tightened(intent: JudgedIntent) -> bool:
    """Check whether a decision is stricter than before, or has other constraints.

    Call this only if `_find_widening` found nothing. Only then do different constraints mean tighter constraints.
    """
    before, after = intent.before, intent.after
    if after.decision == "REFUSED":
        return False
    if before.decision == after.decision:
        return before.constraints != after.constraints
    return _rank_strictness(after.decision) > _rank_strictness(before.decision)


def _find_widening(intent: JudgedIntent, policy: CompiledPolicy) -> WidenedDecision | None:
    before, after = intent.before, intent.after
    if after.decision == "REFUSED":
        return None
    strictness_drop = _rank_strictness(before.decision) - _rank_strictness(after.decision)
    loosened: set[str] = set()
    if strictness_drop == 0:
        loosened = {*before.constraints} - {*after.constraints}
        loosened.update(policy.find_loosened_constraints(after.constraints, before.constraints))
    if strictness_drop < 0 or (strictness_drop == 0 and not loosened):
        return None
    return WidenedDecision(
        at_ms=intent.at_ms,
        job_id=intent.job_id,
        agent_id=intent.agent_id,
        topic=intent.topic,
        before=before.decision,
        after=after.decision,
        rules_before=before.rules,
        rules_after=after.rules,
        loosened=tuple(sorted(loosened)),
        asked=intent.request_outcome,
    )


def _to_break_glass_run(intent: JudgedIntent) -> BreakGlassRun:
    assert intent.break_glass is not None
    return BreakGlassRun(
        at_ms=intent.at_ms,
        job_id=intent.job_id,
        agent_id=intent.agent_id,
        topic=intent.topic,
        by=intent.break_glass.by,
        reason=intent.break_glass.reason,
        rules=intent.before.rules,
        review=intent.review,
        after=intent.after.decision,
    )


def _summarize_policy(decisions: Sequence[tuple[int, PolicyDecision]]) -> PolicySummary:
    held = [at_ms for at_ms, decided in decisions if decided.asks]
    share = compute_share(len(held), len(decisions))
    mean: float | None = None
    busiest_hour_ms: int | None = None
    busiest_count: int | None = None
    if decisions:
        times = [at_ms for at_ms, _ in decisions]
        # Less than an hour counts as an hour, so that the mean is not exaggerated.
        mean = round(len(held) * HOUR_MS / max(HOUR_MS, max(times) - min(times)), 2)
        hours = Counter(at_ms // HOUR_MS for at_ms in held)
        # If several hours are equally busy, take the earliest.
        hour, busiest_count = max(hours.items(), key=lambda item: (item[1], -item[0]), default=(None, 0))
        busiest_hour_ms = None if hour is None else hour * HOUR_MS
    return PolicySummary(
        decisions=rank_counts(Counter(decided.decision for _, decided in decisions)),
        held=len(held),
        held_share=share,
        held_rating=rate_share(share),
        requests_per_hour_mean=mean,
        requests_busiest_hour=busiest_count,
        busiest_hour_ms=busiest_hour_ms,
    )


def compute_share(part: int, total: int) -> float:
    """Return the share of a part; 0 if the whole is 0."""
    return round(part / total, 4) if total else 0.0


def rate_share(share: float) -> ShareRating:
    """Check whether a share of held intents is below, within or above `HELD_SHARE`."""
    low, high = HELD_SHARE
    if share < low:
        return "below"
    if share > high:
        return "above"
    return "within"


def _count_held_by_rule(intents: Sequence[JudgedIntent]) -> list[RuleShare]:
    before = Counter(rule for intent in intents if intent.before.asks for rule in intent.before.rules)
    after = Counter(rule for intent in intents if intent.after.asks for rule in intent.after.rules)
    names = sorted({*before, *after}, key=lambda rule: (-after[rule], -before[rule], rule))
    return [
        RuleShare(
            rule=rule,
            before=before[rule],
            after=after[rule],
            share_before=compute_share(before[rule], len(intents)),
            share_after=compute_share(after[rule], len(intents)),
            place=rate_share(compute_share(after[rule], len(intents))),
        )
        for rule in names
    ]


def rank_counts(counts: Counter[str]) -> dict[str, int]:
    """Sort counts by size, largest first, then by name."""
    return dict(sorted(counts.items(), key=lambda item: (-item[1], item[0])))


def _count_newly_spared(intents: Sequence[JudgedIntent]) -> dict[str, int]:
    spared = [
        intent
        for intent in intents
        if intent.before.asks and not intent.after.asks and intent.after.decision not in ("DENY", "REFUSED")
    ]
    return {"intents": len(spared), **rank_counts(Counter(intent.request_outcome for intent in spared))}


def _count_newly_asked(intents: Sequence[JudgedIntent]) -> dict[str, int]:
    asked = [intent for intent in intents if not intent.before.asks and intent.after.asks]
    return {
        "intents": len(asked),
        "failed": sum(intent.failed for intent in asked),
        "incidents": sum(intent.incident for intent in asked),
    }


def _count_refusals(intents: Sequence[JudgedIntent]) -> list[Refusals]:
    counts = Counter((intent.agent_id, intent.after.why) for intent in intents if intent.after.decision == "REFUSED")
    return [
        Refusals(agent_id=agent_id, why=reason, intents=count)
        for (agent_id, reason), count in sorted(counts.items(), key=lambda item: (-item[1], item[0]))
    ]
