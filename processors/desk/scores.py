"""Keep the results of probes for each person and queue, and those of a model for each rule. Pure.

    a person   measured <-> flagged
    a model    shadow -> earned -> trusted <-> suspended, and from each of these back to shadow

`policies/probes/evidence.py` has the tests behind these changes. Every change is journaled as `ScoresRecorded`. Readers
of the journal start at a recent day, so the desk also repeats all scores once per day.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.policies.probes.evidence import (
    RESULTS_MAX,
    build_distrust_test,
    build_flag_test,
    build_trust_test,
    count_varied_needed,
)
from sluicegate.schemas.events import ApprovalRequest, Permit, PermitsRecalled, Score, ScoreKind, ScoresRecorded
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import DAY_MS, RESOLUTIONS

if TYPE_CHECKING:
    from sluicegate.policies.documents.probes import ModelEntry
    from sluicegate.processors.desk.state import DeskContext

MISSING_RESULTS_MAX: Final = 20
"""A model is suspended when it has approved enough requests for this many probes or audits, and none had a result."""
IDLE_RETENTION_MS: Final = 365 * DAY_MS
_SCORES_PER_EVENT: Final = 500
_SKILLS_MAX: Final = 2_000
_INDEX: Final = "scores"


class Series(msgspec.Struct, omit_defaults=True):
    """One series of results. ``latest`` has a 1 for each good result, and the sums are in millionths of a nat."""

    latest: str = ""
    trust: int = 0
    distrust: int = 0
    approvals_since: int = 0
    """How many jobs the model has approved since the last result."""

    def add(self, *, is_good: bool) -> None:
        """Add a result to `latest`."""
        self.latest, self.approvals_since = f"{self.latest}{is_good:d}"[-RESULTS_MAX:], 0


class ScoreEntry(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A score, and what the desk needs to continue it."""

    score: Score
    probes: Series = msgspec.field(default_factory=Series)
    comparisons: Series = msgspec.field(default_factory=Series)
    trust_by_skill: dict[str, int] = {}
    """For a model: what each `ProbePlanted.skill` has added to the trust from probes, the latest last."""
    queue: str = ""
    """For a model: the queue that is asked for its sign-off."""
    owners: list[str] = []
    """For a model: up to two owners of the agents whose jobs are its evidence; an empty name for no owner."""
    user_questions: int = 0
    """For a model in shadow mode: how many requests the agent's user could have confirmed."""
    has_warned: bool = False
    """For a flagged person: whether the desk has reported that nobody can review their approvals."""
    changed_at_ms: int = 0
    reviewers: list[str] = []
    """For a queue: who decided each of the latest probes."""


class _Index(msgspec.Struct):
    names: list[str]


class _GivenPermits(msgspec.Struct):
    """For each agent, until when it may hold a permit from one person."""

    until_ms: dict[str, int] = {}


def _entry_name(kind: ScoreKind, name: str, rule: str) -> str:
    return f"score/{kind}/{name}/{rule}"


def load_score(ctx: DeskContext, kind: ScoreKind, name: str, rule: str = "") -> ScoreEntry:
    """Return a score as it is stored, or a new one."""
    new = Score(kind=kind, name=name, rule=rule, status="shadow" if kind == "model" else "measured")
    return ctx.get(_entry_name(kind, name, rule), ScoreEntry) or ScoreEntry(score=new)


def save_score(ctx: DeskContext, entry: ScoreEntry) -> None:
    """Write a score, and journal it if readers would see a change."""
    score = entry.score
    score.probes, score.caught = len(entry.probes.latest), entry.probes.latest.count("1")
    score.compared, score.agreed = len(entry.comparisons.latest), entry.comparisons.latest.count("1")
    name, before = _entry_name(score.kind, score.name, score.rule), load_score(ctx, score.kind, score.name, score.rule)
    if not before.changed_at_ms:
        ctx.put(_INDEX, _Index([*(ctx.get(_INDEX, _Index) or _Index([])).names, name]))
    if score.kind == "model" and not ctx.state.models_checked_for:
        ctx.state.models_checked_for = ctx.control.policy.snapshot_digest
    entry.changed_at_ms = ctx.at_ms
    ctx.put(name, entry)
    if score != before.score:
        ctx.journal(ScoresRecorded, scores=[msgspec.structs.replace(score)])


def list_scores(ctx: DeskContext, prefix: str = "") -> dict[str, ScoreEntry]:
    """Return the stored scores by the names of their entries. ``prefix`` selects some, such as `model/screener/`."""
    names = (name for name in (ctx.get(_INDEX, _Index) or _Index([])).names if name.startswith(f"score/{prefix}"))
    return {name: entry for name in names if (entry := ctx.get(name, ScoreEntry)) is not None}


def repeat_scores(ctx: DeskContext) -> None:
    """Journal all scores again, and delete those that no longer apply."""
    if not (stored := list_scores(ctx)):
        return
    kept = {name: entry.score for name, entry in stored.items() if _still_applies(ctx, entry)}
    for name in sorted(stored.keys() - kept.keys()):
        ctx.delete(name)
    ctx.put(_INDEX, _Index([*kept]))
    scores = [*kept.values()]
    for start in range(0, len(scores) or 1, _SCORES_PER_EVENT):
        ctx.journal(ScoresRecorded, scores=scores[start : start + _SCORES_PER_EVENT], replaces_all=not start)


def _still_applies(ctx: DeskContext, entry: ScoreEntry) -> bool:
    if entry.score.kind == "model":
        return ctx.control.policy.is_score_current(entry.score)
    is_listed = entry.score.kind == "person" and ctx.control.desk.get_person(entry.score.name) is not None
    return is_listed or ctx.at_ms < entry.changed_at_ms + IDLE_RETENTION_MS


# --- people


def is_flagged(ctx: DeskContext, person: str) -> bool:
    """Return whether a person is shown to miss too many probes. Without probes they could not recover, so nobody is."""
    return ctx.control.desk.probes.rate > 0 and load_score(ctx, "person", person).score.status == "flagged"


def check_permit_giver(ctx: DeskContext, person: str) -> tuple[str, str] | None:
    """Return a refusal if a person is flagged, because jobs under their permit would get no second review."""
    if is_flagged(ctx, person):
        return "beyond_permit", "you cannot give a permit now; approve each job without one"
    return None


def remember_permit(ctx: DeskContext, givers: list[str], agent_id: str, permit: Permit | None) -> None:
    """Remember which agent has got a permit from these people, so that it can end if one of them is flagged."""
    if permit is None:
        return
    # The permit's time begins when the gate reads it, which can be later.
    ends_ms = ctx.at_ms + int(ctx.control.policy.permit_sec_max * 1000) + DAY_MS
    for person in givers:
        stored = ctx.get(f"permits/{person}", _GivenPermits) or _GivenPermits()
        current = {agent: until_ms for agent, until_ms in stored.until_ms.items() if until_ms > ctx.at_ms}
        current[agent_id] = max(ends_ms, current.get(agent_id, 0))
        ctx.put(f"permits/{person}", _GivenPermits(current))


def _recall_permits(ctx: DeskContext, person: str) -> None:
    if (stored := ctx.get(f"permits/{person}", _GivenPermits)) is None:
        return
    ctx.delete(f"permits/{person}")
    for agent_id in sorted(stored.until_ms):
        event = PermitsRecalled(agent_id=agent_id, person=person)
        ctx.send(RESOLUTIONS, agent_id, event, derive_id("recall", agent_id, ctx.state.seq))


def score_person(ctx: DeskContext, person: str, queue: str, *, is_caught: bool) -> None:
    """Count a person's verdict on a probe. A flag ends when the test's sum has fallen from its threshold to 0."""
    entry, test = load_score(ctx, "person", person), build_flag_test(ctx.control.desk.probes.catch_rate_min)
    entry.probes.add(is_good=is_caught)
    entry.probes.distrust = min(test.advance(entry.probes.distrust, wrong=not is_caught), test.threshold)
    if entry.probes.distrust == test.threshold:
        entry.score.status = "flagged"
        _recall_permits(ctx, person)
    elif not entry.probes.distrust:
        entry.score.status, entry.has_warned = "measured", False
    save_score(ctx, entry)
    entry = load_score(ctx, "queue", queue)
    entry.probes.add(is_good=is_caught)
    entry.reviewers = [*entry.reviewers, person][-RESULTS_MAX:]
    entry.score.skipped, entry.score.reviewer_ids = 0, sorted({*entry.reviewers})
    save_score(ctx, entry)


# --- models


def get_model(ctx: DeskContext, request: ApprovalRequest) -> ModelEntry | None:
    """Return the model that a request names, if the active policy still has that model and the request's rules."""
    model = ctx.control.desk.models.get(request.model_id or "")
    return model if model and request.model_rules and ctx.control.policy.rule_keys >= {*request.model_rules} else None


def load_model_scores(ctx: DeskContext, model: ModelEntry, request: ApprovalRequest) -> list[ScoreEntry]:
    """Return a model's score for each rule of a request. After a change of its entry in the policy, they are empty."""
    entries = [load_score(ctx, "model", model.id, rule) for rule in request.model_rules]
    for entry in entries:
        if entry.score.terms_digest != model.digest:
            restart(entry)
            entry.score.terms_digest, entry.score.fingerprint = model.digest, ""
    return entries


def restart(entry: ScoreEntry) -> None:
    """Put a model back into shadow mode for one rule, without any evidence."""
    entry.score.status, entry.probes, entry.comparisons = "shadow", Series(), Series()
    entry.owners, entry.trust_by_skill, entry.score.varied_needed = [], {}, 0


def restart_changed_models(ctx: DeskContext) -> None:
    """Discard the evidence for each model and rule that a new policy has changed. A revert must not restore it."""
    if not ctx.state.models_checked_for or ctx.state.models_checked_for == ctx.control.policy.snapshot_digest:
        return
    ctx.state.models_checked_for = ctx.control.policy.snapshot_digest
    for entry in list_scores(ctx, "model/").values():
        if not ctx.control.policy.is_score_current(entry.score):
            restart(entry)
            save_score(ctx, entry)


def score_model(
    ctx: DeskContext, request: ApprovalRequest, version: tuple[str, str], skill: str | None, *, is_good: bool
) -> None:
    """Count a model's answer to a probe with this ``skill``, or without one, a person's verdict on its approval.

    ``version`` is the digest of the model's entry and its fingerprint at the time of the answer.
    """
    if (model := get_model(ctx, request)) is None:
        return
    trust, distrust = build_trust_test(model.catch_rate_min), build_distrust_test(model.catch_rate_min)
    for entry in load_model_scores(ctx, model, request):
        score, series = entry.score, entry.comparisons if skill is None else entry.probes
        if version != (score.terms_digest, score.fingerprint):
            continue
        # A model gives the same answer to the same case, so a second catch shows only that it has not changed.
        if is_good and skill in entry.trust_by_skill and skill.startswith("case:"):
            series.approvals_since = 0
        else:
            series.add(is_good=is_good)
            increment = trust.success_increment if is_good else trust.error_increment
            series.trust += increment
            series.distrust = distrust.advance(series.distrust, wrong=not is_good)
            if skill is not None:
                _count_skill(model, entry, skill, increment)
        entry.queue, entry.owners = request.queue, sorted({*entry.owners, request.agent_owner or ""})[:2]
        update_model_status(model, entry)
        save_score(ctx, entry)


def _count_skill(model: ModelEntry, entry: ScoreEntry, skill: str, increment: int) -> None:
    sums = entry.trust_by_skill
    sums[skill] = sums.pop(skill, 0) + increment
    if len(sums) > _SKILLS_MAX:
        del sums[next(iter(sums))]
    entry.score.varied_needed = count_varied_needed(model.catch_rate_min, sums.values())


def update_model_status(model: ModelEntry, entry: ScoreEntry) -> None:
    """Give a model the status that follows from its results. Only a sign-off leads from `earned` to `trusted`."""
    score, both = entry.score, (entry.probes, entry.comparisons)
    is_distrusted = any(one.distrust >= build_distrust_test(model.catch_rate_min).threshold for one in both)
    if score.status == "shadow":
        has_enough = all(one.trust >= build_trust_test(model.catch_rate_min).threshold for one in both)
        if has_enough and not is_distrusted and not score.varied_needed:
            score.status = "earned"
    elif is_distrusted:
        restart(entry)
    elif score.status != "earned":
        due = (entry.probes.approvals_since * model.probe_rate, entry.comparisons.approvals_since * model.audit_rate)
        score.status = "suspended" if max(due) >= MISSING_RESULTS_MAX else "trusted"


def find_signed_score(ctx: DeskContext, request: ApprovalRequest) -> ScoreEntry | None:
    """Return the score that a request for a sign-off is about; None if the model no longer has those results."""
    model = get_model(ctx, request)
    entry = None if model is None else load_model_scores(ctx, model, request)[0]
    return entry if entry and (entry.score.status, entry.score.sign_off_id) == ("earned", request.request_id) else None


def apply_sign_off(ctx: DeskContext, request: ApprovalRequest, outcome: str) -> None:
    """Trust a model that a person has signed off. After a denial it starts again.

    If nobody has answered, it keeps its evidence, so its next good result asks again.
    """
    entry = load_score(ctx, "model", request.model_id or "", request.model_rules[0])
    if entry.score.sign_off_id == request.request_id:
        if outcome == "denied":
            restart(entry)
        entry.score.status = "trusted" if outcome == "approved" else "shadow"
        save_score(ctx, entry)
