"""Raise and lower an agent's autonomy level according to its results. Part of the gate's step. Pure.

`policies.trust.autonomy` decides what counts and when a level changes. This module stores the scores, feeds events to
them, asks people to sign off promotions, and writes each change to `agent.autonomy`. For example:

    record_event(ctx, "succeeded", ...)   enough successes open a request for a promotion
    on_sign_off(ctx, resolution)          a person approves it, and the level rises
    record_violation(ctx, ...)            an incident lowers the level again

A level falls in the same transaction as its cause, so the agent's next intent is already judged at the lower level. A
`set_level` command or a new version of the agent is not an input of the gate's step. It takes effect when the gate next
loads the agent's level.

An agent has a separate level for each *domain*, which is a group of topics. The default domain has the empty name.
"""

from __future__ import annotations

import json
from typing import Final

import msgspec

from sluicegate.policies.people.requests import RequestedAction
from sluicegate.policies.rules.evaluate import RANKS, Subject
from sluicegate.policies.trust.autonomy import (
    LevelTransition,
    ScoredJob,
    Slice,
    TrustEvent,
    TrustEventKind,
    set_score_level,
)
from sluicegate.policies.trust.autonomy import TrustScore as Score
from sluicegate.processors.base.chains import send_relay
from sluicegate.processors.base.context import get_decider
from sluicegate.processors.base.requests import build_request, send_request, withdraw_request
from sluicegate.processors.gate.state import GateContext, JobEntry, LaterReview
from sluicegate.schemas.events import (
    Closed,
    Finding,
    FindingKind,
    FreedJob,
    FreedOutcome,
    Intent,
    LevelChanged,
    LevelChangeType,
    Relay,
    Resolution,
    RuleRef,
    ScoreChanged,
    ScoreSlice,
    TrustScore,
)
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.payload import SALT_BYTES, job_hash, wrap_unencrypted
from sluicegate.streams.contract.topics import AUTONOMY, DAY_MS

ENTRY: Final = "trust"
ERRORS_FOUND_MAX: Final = 10
"""How many of the last errors the request for a promotion lists."""
SIGN_OFF_SEC: Final = 24 * 3600
"""How long people have to sign off a promotion. After that it counts as refused."""
TOPIC: Final = AUTONOMY
_FINDING_EVENTS: Final[dict[FindingKind, TrustEventKind]] = {
    "correct": "found_correct",
    "wrong": "found_wrong",
    "harmful": "found_harmful",
}
_FREED_EVENTS: Final[dict[FreedOutcome, tuple[TrustEventKind, ...]]] = {
    "objected": ("objected",),
    "failed": ("failed",),
    "succeeded": ("succeeded",),
    "approved": ("found_correct", "succeeded"),
    "found_wrong": ("found_wrong",),
    "audited_wrong": ("found_wrong",),
    "audited_correct": ("found_correct",),
}
STARTED_JOB_RETENTION_MS: Final = 90 * DAY_MS
"""How long a run's job is remembered for its starter. A later error still counts, but replaces no success."""
BUILT_IN_LAYERS: Final = frozenset({"default", "actions", "mode", "ask", "gate"})
"""The gate's own layers. A denial by them alone is no policy violation."""


class FindingSummary(msgspec.Struct, array_like=True):
    """One finding, as the request for a promotion lists it."""

    at_ms: int
    job_id: str
    finding: str
    error_class: str | None
    severity: str | None


class _StartedJob(msgspec.Struct, array_like=True):
    """How a job of a run counts for the agent that has started it, and how it would without its audit's finding."""

    scored: ScoredJob
    before_audit: ScoredJob | None
    forget_at_ms: int


class LevelView(msgspec.Struct):
    """The fields of `Trust` that give the level. Every intent decodes only these."""

    level: int = 0
    version: str = ""
    set_offset: int = -1


class Trust(Score, kw_only=True):
    """An agent's trust in one domain: its score, its findings, and an open request for a promotion."""

    found: dict[str, int] = msgspec.field(default_factory=dict)
    """The number of audit findings of each kind at this level."""
    errors_found: list[FindingSummary] = msgspec.field(default_factory=list)
    """The latest findings that were wrong or harmful."""

    version: str = ""
    set_offset: int = -1
    """The control offset of the last `set_level` command that was applied."""
    request_id: str | None = None


def get_level(ctx: GateContext, topic: str) -> int | None:
    """Return the agent's current level for a topic; None if the policy has no autonomy document."""
    policy = ctx.control.policy
    if policy.autonomy is None:
        return None
    domain = policy.get_domain(topic)
    stored = ctx.get(_entry_name(domain), LevelView)
    if stored is not None and not _is_outdated(ctx, stored, domain):
        return stored.level
    trust = _load_trust(ctx, domain)
    return None if trust is None else trust.level


def record_violation(ctx: GateContext, kind: TrustEventKind, job_id: str | None, by: str | None = None) -> None:
    """Count a violation or an incident, which lowers the agent's level in every domain.

    All domains are affected because the agent's next violation may happen in any of them.
    """
    terms = ctx.control.policy.autonomy
    for domain in () if terms is None else terms.domains:
        record_event(ctx, kind, None, domain, job_id, by)


def plan_scoring(ctx: GateContext, intent: Intent, job: JobEntry, subject: Subject) -> None:
    """Store in a judged job's entry in which domain the job counts, and which promotion would free it."""
    terms, scored = ctx.control.policy.autonomy, job.review.scored
    if scored.status != "open":  # it was counted before this judgement, for example because a reviewer edited it
        return
    job.review.domain = None
    if terms is None:
        return
    may_wait = job.decision == "REQUIRE_APPROVAL" or job.judged.is_only_observed
    # If the agent has asked for a person, the job would wait at every level. An edited job is not the agent's work.
    may_be_freed = may_wait and intent.ask is None and not job.approval.edits
    scored.freed_by_level = _find_freeing_level(ctx, subject, subject.level) if may_be_freed else 0
    starters = (one for one in job.chain.list_agents(ctx.key) if may_be_freed and one.is_verified)
    levels = {one.agent_id: _find_freeing_level(ctx, subject, one.level or 0) for one in starters}
    job.review.freed_for = {agent_id: level for agent_id, level in levels.items() if level}
    job.review.freed_domain = terms.get_domain(intent.topic) if job.review.freed_for else ""
    scored.has_counted_topic = terms.is_counted(intent.topic)
    if scored.has_counted_topic or scored.freed_by_level:
        job.review.domain = terms.get_domain(intent.topic)


def _find_freeing_level(ctx: GateContext, subject: Subject, own_level: int) -> int:
    """Return the lowest higher level that allows a job which an agent's own level does not; 0 if there is none.

    The levels of the job's other agents are left out, because those agents can be promoted too.
    """
    policy, subject = ctx.control.policy, msgspec.structs.replace(subject, level=own_level, earlier_levels=())
    is_enforced = RANKS[policy.judge(subject).decision] >= RANKS["REQUIRE_APPROVAL"]

    def is_allowed(level: int) -> bool:
        judgement = policy.judge(msgspec.structs.replace(subject, level=level))
        if not is_enforced:
            judgement = judgement.observed or judgement
        return RANKS[judgement.decision] < RANKS["REQUIRE_APPROVAL"]

    lowest = next((level for level in policy.levels or () if level >= subject.level and is_allowed(level)), 0)
    return lowest if lowest > subject.level else 0


def record_objection(ctx: GateContext, job_id: str, job: JobEntry) -> None:
    """Count that a person has denied or corrected a job. The caller writes the job's entry."""
    if job.review.scored.freed_by_level:
        record_event(ctx, "objected", job.review.scored, job.review.domain, job_id)
    tell_starters(ctx, job_id, job.review, "objected")


def tell_starters(ctx: GateContext, job_id: str, review: LaterReview, outcome: FreedOutcome) -> None:
    """Let what has become of a workflow's job count for the earlier agents whose promotion would free it."""
    for agent_id, level in review.freed_for.items():
        freed = FreedJob(domain=review.freed_domain, level=level, outcome=outcome)
        send_relay(ctx, Relay(job_id=job_id, agent_id=ctx.key, origin="gate", to_key=agent_id, freed=freed))


def count_freed_job(ctx: GateContext, job_name: str, freed: FreedJob) -> None:
    """Count a job of a run that the current agent has started. It counts once, and only among the freed jobs."""
    terms, name, domain = ctx.control.policy.autonomy, f"freed/{job_name}", _resolve_domain(ctx, freed.domain)
    if terms is None or (trust := _load_trust(ctx, domain)) is None:
        return
    stored = ctx.get(name, _StartedJob)
    entry = stored or _StartedJob(ScoredJob(freed_by_level=freed.level, has_counted_topic=False), None, 0)
    if freed.outcome == "audited_wrong":
        entry.before_audit = entry.before_audit or msgspec.structs.replace(entry.scored)
    elif freed.outcome == "audited_correct" and entry.before_audit is not None:  # the finding was corrected
        terms.undo_finding(trust, entry.scored, entry.before_audit)
        entry.scored, entry.before_audit = entry.before_audit, None
    elif freed.outcome == "found_wrong":  # no correction of an audit undoes this error
        entry.before_audit = None
    for kind in _FREED_EVENTS[freed.outcome]:
        _apply_event(ctx, trust, domain, kind, entry.scored, None, None)
    entry.forget_at_ms = ctx.at_ms + STARTED_JOB_RETENTION_MS
    ctx.put_expiring(name, entry, queue="freed", new=stored is None)


def record_event(
    ctx: GateContext,
    kind: TrustEventKind,
    job: ScoredJob | None,
    domain: str | None,
    job_id: str | None,
    by: str | None = None,
) -> None:
    """Count an event about the agent or one of its jobs in a domain. Do nothing if ``domain`` is None."""
    if domain is None:
        return
    domain = _resolve_domain(ctx, domain)
    trust = _load_trust(ctx, domain)
    if trust is not None:
        _apply_event(ctx, trust, domain, kind, job, job_id, by)


def _apply_event(
    ctx: GateContext,
    trust: Trust,
    domain: str,
    kind: TrustEventKind,
    job: ScoredJob | None,
    job_id: str | None,
    by: str | None,
) -> None:
    """Apply an event to the score, journal the resulting level changes, and write the entry."""
    terms = ctx.control.policy.autonomy
    if terms is not None:
        event = TrustEvent(ctx.at_ms * 1_000, kind)
        # An open request for a promotion shows the record without this event. After a person's no, a new request
        # replaces it if the promotion is still earned. Failures can be too frequent for that, so they end the request
        # only if it is not.
        if kind in ("objected", "found_wrong", "found_harmful"):
            _withdraw_promotion(ctx, trust, "a person has objected to a job since")
        for change in terms.apply_event(trust, event, job, terms.slice_micros):
            _journal_level_change(ctx, trust, domain, change, job_id=job_id, by=by)
        if kind == "failed" and trust.request_id and (unmet := terms.find_unmet_criterion(trust)):
            _withdraw_promotion(ctx, trust, unmet)
    ctx.put(_entry_name(domain), trust)


def _withdraw_promotion(ctx: GateContext, trust: Trust, reason: str) -> None:
    if trust.request_id is not None:
        withdraw_request(ctx, trust.request_id, reason)
        trust.request_id = trust.requested_level = None


def get_level_marker(ctx: GateContext, domain: str | None) -> tuple[int, str]:
    """Return the number of level changes of the agent in a domain, and the agent's version."""
    trust = None if domain is None else _load_trust(ctx, _resolve_domain(ctx, domain))
    return (0, "") if trust is None else (trust.level_changes, trust.version)


def on_finding(ctx: GateContext, domain: str | None, finding: Finding, job: ScoredJob, marker: tuple[int, str]) -> None:
    """Count an audit finding. ``marker`` is what `get_level_marker` returned when the job ended.

    A finding about another version of the agent does not count. Errors always count, but a correct job counts only at
    the level at which it ran.
    """
    if domain is None:
        return
    level_changes_then, version = marker
    domain = _resolve_domain(ctx, domain)
    trust = _load_trust(ctx, domain)
    if trust is None or trust.version != version:
        return
    trust.found[finding.finding] = trust.found.get(finding.finding, 0) + 1
    if finding.finding != "correct":
        summary = FindingSummary(ctx.at_ms, finding.job_id, finding.finding, finding.error_class, finding.severity)
        trust.errors_found = [*trust.errors_found, summary][-ERRORS_FOUND_MAX:]
    if finding.finding != "correct" or trust.level_changes == level_changes_then:
        _apply_event(ctx, trust, domain, _FINDING_EVENTS[finding.finding], job, finding.job_id, finding.by)
    else:
        ctx.put(_entry_name(domain), trust)


def undo_finding(
    ctx: GateContext, domain: str | None, finding: Finding, job: ScoredJob, before: ScoredJob, marker: tuple[int, str]
) -> None:
    """Take back what `on_finding` has counted. ``before`` and ``marker`` are from just before that call."""
    terms = ctx.control.policy.autonomy
    if domain is None or terms is None:
        return
    domain = _resolve_domain(ctx, domain)
    trust = _load_trust(ctx, domain)
    if trust is None or (trust.level_changes, trust.version) != marker:  # all counts were reset since
        return
    terms.undo_finding(trust, job, before)
    trust.found[finding.finding] = max(0, trust.found.get(finding.finding, 0) - 1)
    trust.errors_found = [
        one for one in trust.errors_found if (one.at_ms, one.job_id) != (finding.at_ms, finding.job_id)
    ]
    ctx.put(_entry_name(domain), trust)


def journal_scores(ctx: GateContext) -> None:
    """Journal each score that this step has changed: in the step's `Closed` event, or else in a `ScoreChanged`."""
    terms = ctx.control.policy.autonomy
    for domain in () if terms is None else terms.domains:
        before, after = ctx.get_change(_entry_name(domain), Trust)
        if after is None:
            continue
        before = before or Trust()
        score = _score_since(before, after, domain)
        if score == _score_since(before, before, domain):
            continue
        closed = next((event for _, _, event, _ in ctx.outputs if isinstance(event, Closed) and not event.score), None)
        if closed is None:
            ctx.journal(ScoreChanged, agent_id=ctx.key, score=score)
        else:  # the usual case, which needs no extra record
            closed.score = score


def _score_since(before: Trust, after: Trust, domain: str) -> TrustScore:
    """Return a score in its journal form: all totals, but only the time buckets that have changed."""
    old, new = set(before.slices), set(after.slices)
    # A slice that no longer exists is journaled with counts of zero.
    changed = {part.start_us: Slice(part.start_us) for part in old - new}
    changed |= {part.start_us: part for part in new - old}
    return TrustScore(
        domain=domain,
        successes=after.successes,
        errors=after.errors,
        labelled_correct=after.labelled_correct,
        level_errors=after.level_errors,
        drift=after.drift,
        level_asked_for=after.requested_level,
        request_id=after.request_id,
        changed_slices=[ScoreSlice(**part._asdict()) for part in sorted(changed.values())],
    )


def is_policy_violation(rules: list[RuleRef]) -> bool:
    """Return whether a policy rule denied the job, and not only one of the gate's built-in rules.

    After a denial by the default or by a schema, the agent has broken no rule that somebody wrote.
    """
    return any(rule.decision == "DENY" and rule.layer not in BUILT_IN_LAYERS for rule in rules)


def on_sign_off(ctx: GateContext, event: Resolution) -> None:
    """Apply or drop a promotion, as a person decided, if its request is still open."""
    terms = ctx.control.policy.autonomy
    by_domain = [(domain, _load_trust(ctx, domain)) for domain in (() if terms is None else terms.domains)]
    matches = [
        (domain, trust) for domain, trust in by_domain if trust is not None and trust.request_id == event.request_id
    ]
    if not matches:
        _note(ctx, "not the open request")
        return
    domain, trust = matches[0]
    trust.request_id = None
    changes_before = ctx.state.level_changes
    by = get_decider(event)
    if event.outcome == "withdrawn":
        ctx.put(_entry_name(domain), trust)
        _note(ctx, "withdrawn")
    elif event.outcome == "approved" and by is not None:
        _apply_event(ctx, trust, domain, "signed_off", None, None, by)
        _note(ctx, "signed off" if ctx.state.level_changes > changes_before else "signed off, but no longer earned")
    else:
        _apply_event(ctx, trust, domain, "sign_off_refused", None, None, by)
        _note(ctx, "refused" if event.outcome == "denied" else "nobody signed it off in time")


def _note(ctx: GateContext, detail: str) -> None:
    ctx.note("level", detail, None, ctx.key)


def _resolve_domain(ctx: GateContext, domain: str) -> str:
    """Return the domain, or the default one if the policy no longer has it."""
    terms = ctx.control.policy.autonomy
    return domain if terms is not None and domain in terms.domains else ""


def _entry_name(domain: str) -> str:
    return f"{ENTRY}/{domain}" if domain else ENTRY


def _load_trust(ctx: GateContext, domain: str) -> Trust | None:
    """Load the agent's trust in a domain, first applying a new agent version or `set_level` command."""
    policy = ctx.control.policy
    terms = policy.autonomy
    if terms is None:
        return None
    trust = ctx.get(_entry_name(domain), Trust)
    if trust is not None and not _is_outdated(ctx, trust, domain):
        return trust
    version = ctx.control.get_agent_version(ctx.key)
    initial_level = policy.get_initial_level(ctx.key, domain) or 0
    if trust is None:
        trust = Trust(level=initial_level, version=version)
    elif trust.version != version:
        _reset_for_version(ctx, trust, domain, version, initial_level)
    override = ctx.control.state.find_level_override(ctx.key, domain)
    if override is not None and override.offset > trust.set_offset:
        trust.set_offset = override.offset
        event = TrustEvent(ctx.at_ms * 1_000, "level_set", override.level)
        for change in terms.apply_event(trust, event, None, terms.slice_micros):
            reason = change.reason if override.reason is None else override.reason
            _journal_level_change(ctx, trust, domain, msgspec.structs.replace(change, reason=reason), by=override.by)
    ctx.put(_entry_name(domain), trust)
    return trust


def _is_outdated(ctx: GateContext, stored: LevelView | Trust, domain: str) -> bool:
    """Return whether there is a new agent version or a new `set_level` command to apply."""
    override = ctx.control.state.find_level_override(ctx.key, domain)
    is_set = override is not None and override.offset > stored.set_offset
    return is_set or stored.version != ctx.control.get_agent_version(ctx.key)


def _reset_for_version(ctx: GateContext, trust: Trust, domain: str, version: str, initial_level: int) -> None:
    """Start again at the level in `agents.yaml`: a new version counts as a new agent."""
    reason = f"version `{version}` after `{trust.version}`"
    trust.version = version
    before = set_score_level(trust, initial_level)
    change = LevelTransition("set", initial_level, reason, before)
    _journal_level_change(ctx, trust, domain, change, kind="version_reset")


def _journal_level_change(
    ctx: GateContext,
    trust: Trust,
    domain: str,
    change: LevelTransition,
    *,
    kind: LevelChangeType | None = None,
    job_id: str | None = None,
    by: str | None = None,
) -> None:
    """Journal one change of level. Withdraw an open request for a promotion, and open a new one if needed."""
    reason, before = change.reason, change.before
    if trust.request_id is not None:
        withdraw_request(ctx, trust.request_id, reason)
        trust.request_id = None
    if change.change != "requested":
        trust.found, trust.errors_found = {}, []
    ctx.state.level_changes += 1
    number = ctx.state.level_changes
    if change.change == "requested":
        trust.request_id = derive_id("level", ctx.key, number, ctx.state.seq)
        _request_promotion(ctx, trust, domain, change)
    event = LevelChanged(
        **ctx.build_journal_fields(),
        number=number,
        agent_id=ctx.key,
        agent_version=trust.version,
        change=change.change if kind is None else kind,
        level_before=before.level,
        level=change.level,
        reason=reason,
        successes_count=before.successes,
        errors_count=before.errors,
        labelled_correct_count=before.correct,
        labelled_wrong_count=before.wrong,
        job_id=job_id,
        request_id=trust.request_id,
        by=by,
        domain=domain or None,
        policy_snapshot=ctx.control.policy.snapshot_name,
    )
    ctx.send(TOPIC, ctx.key, event, f"gate/{ctx.key}/level/{number}")


def _request_promotion(ctx: GateContext, trust: Trust, domain: str, change: LevelTransition) -> None:
    """Ask a person to sign off a promotion, and show the agent's record."""
    before = change.before
    policy = ctx.control.policy
    evidence = {
        **({} if policy.autonomy is None else policy.autonomy.summarize_evidence(before)),
        "agent_id": ctx.key,
        "agent_version": trust.version,
        "level": before.level,
        "level_asked_for": change.level,
        **({"domain": domain} if domain else {}),
        "findings": {kind: trust.found.get(kind, 0) for kind in _FINDING_EVENTS},
        "errors_found": [msgspec.structs.asdict(error) for error in trust.errors_found],
    }
    action = policy.get_action(TOPIC)
    queue, tier = policy.requests.choose_queue_and_tier(
        action, RequestedAction(ctx.key, TOPIC, frozenset(action.risk_tags), {})
    )
    content, salt = json.dumps(evidence).encode(), bytes(SALT_BYTES)
    request = build_request(
        ctx,
        SIGN_OFF_SEC,
        request_id=trust.request_id or "",
        kind="level",
        queue=queue,
        tier=tier,
        job_id="",
        agent_id=ctx.key,
        agent_version=trust.version,
        topic=TOPIC,
        payload=wrap_unencrypted(content, salt),
        job_hash=job_hash(content, TOPIC, ctx.key, [], salt),
        reason=f"promotion to level {change.level}{f' in {domain}' if domain else ''}: {change.reason}",
        attempt=0,
        level=before.level,
        domain=domain or None,
    )
    send_request(ctx, request)
