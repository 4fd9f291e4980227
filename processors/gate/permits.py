"""Permits: a reviewer who approves a job can let similar jobs run without asking. Pure.

A permit is limited in its number of uses, in time and, optionally, in money. For example:

1. An agent wants to send a mail to an unknown address. The request *offers* that address.
2. The reviewer approves and chooses the offer for 20 uses within 7 days. The gate *gives* the permit.
3. The agent sends another mail to the same address. The gate *uses* the permit and grants the job at once.

A job that would wait has one or more *reasons* (`policies/snapshot/reasons.py`). Each reason has *scopes*, such as a
target address or a program. A reason is *lifted* if permits name its scopes and were given under the rules that ask
now. The job runs without a reviewer only if all its reasons are lifted, so a permit for a payee does not lift a rule
about amounts.

Where the policy says `ask_once`, a request also has a *conversation offer*: wider scopes, such as a whole program or
host, for the rest of the job's conversation only. A reviewer takes that offer with one button, and the agent's own user
by confirming the job. The result is an ordinary permit, which also ends when a call of its conversation is denied.

Scopes are compared by keyed hashes, which the reading records. `verify` can therefore recompute every use of a permit
even after the payload was erased.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from itertools import product
from typing import Any, Final, NamedTuple

import msgspec
from msgspec.structs import replace

from sluicegate.policies.people.offers import list_deciding_queues
from sluicegate.policies.people.requests import AMOUNT, Requirement, check_permit, choose_maximum, merge_permits
from sluicegate.policies.rules.constraints import ConstraintError, Constraints
from sluicegate.policies.rules.evaluate import FactValue
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.reasons import (
    BY_RULE,
    Reason,
    Reasons,
    find_conversation_limits,
    find_permit_limits,
    is_met_by,
    join_rules,
)
from sluicegate.policies.snapshot.subject import compute_window_share
from sluicegate.processors.base.context import ExpiringEntry, get_approvers
from sluicegate.processors.gate import permit_store as store
from sluicegate.processors.gate.identical_calls import get_conversation
from sluicegate.processors.gate.state import GateContext, JobEntry, PermitOffer, load_job
from sluicegate.schemas.end_users import NO_USER, EndUser, copy_user, get_user
from sluicegate.schemas.events import (
    Basis,
    Intent,
    Permit,
    PermitCommandForwarded,
    PermitEnd,
    PermitEvent,
    PermitGiven,
    PermitOffered,
    PermitsRecalled,
    PermitTerms,
    Resolution,
    RuleRef,
    Scope,
    ScopeDuration,
)
from sluicegate.schemas.ids import derive_id, is_in_conversation
from sluicegate.streams.contract.topics import DAY_MS

OFFERED_MAX: Final = 12
"""The most scopes that one request offers."""
OFFER_RETENTION_MS: Final = 7 * DAY_MS
"""How long after a user's confirmation a reviewer may turn it into a permit."""
DENIAL_RETENTION_MS: Final = 30 * DAY_MS
"""How long a denied target is left out of offers, so that one careless approval cannot turn it into a permit."""
_DURATIONS: Final[tuple[ScopeDuration, ...]] = ("time", "conversation")
_JOB_TERMS: Final = sorted({*PermitTerms.__struct_fields__} - {*PermitEvent.__struct_fields__, "permit", "until_ms"})
"""The fields that a permit takes from its offer."""


class Need(NamedTuple):
    """A scope that permits must name to lift a reason, with the policy's limits, and the permit that does, if any."""

    scope: Scope
    limits: Permit
    permit: store.StoredPermit | None


class Coverage(NamedTuple):
    """Why a job would wait, and which permits lift those reasons. A reason that has no needs cannot be lifted."""

    reasons: Reasons
    needs: list[Need]

    def list_needs(self, reason: Reason, lasts: ScopeDuration) -> list[Need]:
        """Return one of the two ways to lift a reason."""
        return [need for need in self.needs if (need.scope.tag, need.scope.lasts) == (reason.tag, lasts)]

    def list_permits(self, reason: Reason) -> list[store.StoredPermit]:
        """Return the permits that lift a reason; empty if it is not lifted."""
        for lasts in _DURATIONS:
            needs = self.list_needs(reason, lasts)
            permits = [need.permit for need in needs if need.permit is not None]
            if permits and (reason.tag, lasts) == (BY_RULE, "time"):
                return permits[:1]  # these scopes, such as the same call or the whole tool, are alternatives
            if permits and len(permits) == len(needs):
                return permits
        return []

    @property
    def open_reasons(self) -> list[Reason]:
        """The reasons that no permit lifts."""
        return [reason for reason in self.reasons.entries if not self.list_permits(reason)]


class _StoredOffer(msgspec.Struct):
    offered: PermitOffered
    forget_at_ms: int


class _Prompts(msgspec.Struct):
    """The jobs of one conversation about which its user has been prompted."""

    job_ids: list[str]
    forget_at_ms: int


# --- judging


def find_coverage(
    ctx: GateContext,
    intent: Intent,
    reasons: Reasons,
    scopes: Sequence[Scope],
    asked: Mapping[str, list[Requirement]],
    *,
    accepts_user: bool,
) -> Coverage:
    """Find the permits for the reasons of a job, given the ``scopes`` in its reading. None of them is used yet.

    ``accepts_user`` says whether the agent's user could confirm this job. Their earlier confirmation covers no other.
    ``asked`` has the requirements of each rule, by its key.
    """
    liftable = [*_iter_liftable(ctx.control.policy, reasons, scopes)]
    for scope, _ in liftable:
        scope.queues = sorted({requirement.queue for rule in scope.rules for requirement in asked[rule]})
    digests = {digest for scope, _ in liftable for digest in scope.digests}
    candidates = store.iter_valid_permits(ctx, digests) if digests else ()
    permits = [permit for permit in candidates if _applies_to(ctx, permit, intent, reasons.rest.facts)]
    if not accepts_user:
        permits = [permit for permit in permits if not permit.given.is_from_user]
    if any(permit.given.covers_conversation for permit in permits) and _list_open_prompts(ctx, intent):
        permits = [permit for permit in permits if not permit.given.covers_conversation]

    def find_permit(scope: Scope) -> store.StoredPermit | None:
        if scope.lasts == "conversation" and _includes_denied(ctx, scope):
            return None
        return next((permit for permit in permits if _names(permit, scope)), None)

    return Coverage(reasons, [Need(scope, limits, find_permit(scope)) for scope, limits in liftable])


def _iter_liftable(policy: CompiledPolicy, reasons: Reasons, scopes: Sequence[Scope]) -> Iterator[tuple[Scope, Permit]]:
    """Yield the scopes for which the policy allows a permit, with the rules that ask now and the largest permit."""
    for lasts, reason in product(_DURATIONS, reasons.entries):
        own = [scope for scope in scopes if (scope.tag, scope.lasts) == (reason.tag, lasts)]
        find_limits = find_permit_limits if lasts == "time" else find_conversation_limits
        if not own or (limits := find_limits(policy, reasons, reason)) is None:
            continue
        any_arguments = all(policy.requests.get_rule_settings(rule).permits_any_arguments for rule in reason.rules)
        for scope in own:
            if scope.kind != "tool" or any_arguments:
                yield replace(scope, rules=[rule.key for rule in reason.rules]), limits


def _name_prompts(intent: Intent) -> str:
    return get_user(intent).qualify(f"prompts/{get_conversation(intent)}")


def _list_open_prompts(ctx: GateContext, intent: Intent) -> list[str]:
    prompts = ctx.get(_name_prompts(intent), _Prompts)
    job_ids = prompts.job_ids if prompts is not None and prompts.forget_at_ms > ctx.at_ms else []
    jobs = ((job_id, load_job(ctx, job_id)) for job_id in job_ids)
    return [job_id for job_id, job in jobs if job and job.phase != "closed" and job.approval.confirmation == "prompted"]


def suspend_during_prompt(ctx: GateContext, intent: Intent) -> None:
    """Suspend the permits of a job's conversation until its user has said yes to the job.

    Claude Code reports a yes at once, but a no only at the end of its turn. Until then the agent could otherwise go on
    under permits that this no has ended.
    """
    if get_conversation(intent) is not None:
        name, job_ids = _name_prompts(intent), [*_list_open_prompts(ctx, intent)[-OFFERED_MAX:], intent.job_id]
        prompts = _Prompts(job_ids, ctx.at_ms + DAY_MS)
        ctx.put_expiring(name, prompts, queue="prompts", new=ctx.get(name, _Prompts) is None)


def _names(permit: store.StoredPermit, scope: Scope) -> bool:
    """Return whether a permit names a scope, and was given under all rules and queues that are asked now."""
    return any(
        named.digest in scope.digests and {*scope.rules} <= {*named.rules} and {*scope.queues} <= {*named.queues}
        for named in permit.given.chosen_scopes
    )


def _list_barred(ctx: GateContext, intent: Intent) -> list[str]:
    """Return the people whose own job this is. They cannot approve it, so their permits do not cover it either."""
    people = (intent.on_behalf_of, ctx.control.get_agent_owner(ctx.key))
    return sorted({person for person in people if person is not None})


def covers_user(given: PermitGiven, intent: Intent) -> bool:
    """Return whether a permit is for a job's end user. One without a user and a conversation is for the whole agent."""
    is_for_agent = get_user(given) == NO_USER and not given.is_for_one_conversation
    return is_for_agent or get_user(given) == get_user(intent)


def _applies_to(ctx: GateContext, permit: store.StoredPermit, intent: Intent, facts: Mapping[str, FactValue]) -> bool:
    """Return whether a permit's user, conversation, tags, givers and budget allow this job, whatever its scopes."""
    given = permit.given
    if not covers_user(given, intent):
        return False
    if given.is_for_one_conversation and not is_in_conversation(intent.correlation_id, given.conversation):
        return False
    if not {*intent.risk_tags} <= {*given.risk_tags}:  # the agent itself says that this job is riskier
        return False
    return {*_list_barred(ctx, intent)}.isdisjoint(given.given_by) and permit.has_budget_for(compute_share(facts))


def compute_share(facts: Mapping[str, FactValue]) -> int | None:
    """Return what a job takes from a permit's budget, in millionths.

    This is 0 if the job's topic has no amount, and None if the amount is unknown or negative.
    """
    if AMOUNT not in facts:
        return 0
    amount = facts[AMOUNT]
    return None if amount is None or amount < 0 else compute_window_share(AMOUNT, facts)


def use_permits(
    ctx: GateContext, intent: Intent, job: JobEntry, coverage: Coverage, constraints: Constraints
) -> Constraints | None:
    """Use the permits if they lift all reasons of a job. Return the job's constraints, or None if it must wait."""
    if coverage.open_reasons:
        return None
    found = (permit for reason in coverage.reasons.entries for permit in coverage.list_permits(reason))
    permits = {permit.given.permit_id: permit for permit in found}
    try:
        for more in (coverage.reasons.constraints, *(json.loads(one.given.constraints) for one in permits.values())):
            constraints = ctx.control.policy.merge_constraints(constraints, more)
    except (ConstraintError, TypeError):
        return None
    for permit_id, permit in permits.items():
        if permit_id not in job.approval.permit_ids:  # a job that is judged again counts once
            has_target = any(scope.kind == "target" for scope in permit.given.chosen_scopes)
            job.approval.is_first_use |= has_target and not permit.uses and not permit.given.permit.conversation_only
            store.record_use(ctx, permit, intent.job_id, intent.topic, compute_share(coverage.reasons.rest.facts) or 0)
    job.approval.permit_ids = [*dict.fromkeys([*job.approval.permit_ids, *permits])]
    job.approval.permitted_by = sorted(
        {*job.approval.permitted_by, *(name for one in permits.values() for name in one.given.given_by)}
    )
    job.approval.permitted_scopes = [
        need.scope.digest
        for need in coverage.needs
        if need.scope.lasts == "time" or (need.permit is not None and need.permit.given.covers_conversation)
    ]
    job.approval.is_confirmed |= any(permit.given.is_from_user for permit in permits.values())
    basis = (
        Basis(kind="user_permit" if one.given.is_from_user else "permit", id=name) for name, one in permits.items()
    )
    # A user's permit is the weaker evidence, so it comes first for readers that show only one entry.
    job.approval.satisfy(coverage.reasons.rules, *sorted(basis, key=lambda entry: entry.kind != "user_permit"))
    return constraints


def add_open_rules(coverage: Coverage, rules: Sequence[RuleRef]) -> list[RuleRef]:
    """Return the rules that an approval request must show.

    A decision names only the first matching rule of each layer. If a permit covers part of the job, the rules of the
    reasons that are still open come first, because they explain why the job waits.
    """
    if not any(need.permit for need in coverage.needs):
        return [*rules]
    hidden = [rule for reason in coverage.open_reasons for rule in reason.rules if rule.decision == "REQUIRE_APPROVAL"]
    return join_rules([*hidden, *rules])


# --- offering


def build_offer(ctx: GateContext, intent: Intent, coverage: Coverage, met: Sequence[RuleRef]) -> PermitOffer:
    """Return what the approval of a job can also cover. ``met`` are the rules that the approval will satisfy."""
    scopes: list[Scope] = []

    def add(needs: Sequence[Need]) -> Permit | None:
        limits = merge_permits(need.limits for need in needs)
        if limits is not None:
            limits.scopes = [*range(len(scopes) + 1, len(scopes) + len(needs) + 1)]
            limits.conversation_only = intent.correlation_id is not None  # in an offer: whether people may choose it
            scopes.extend(replace(need.scope, digests=[need.scope.digest]) for need in needs)
        return limits

    maximum = add(_select_for_time(ctx, coverage, met))
    for_conversation = add(_select_for_conversation(ctx, coverage, met))
    return PermitOffer(scopes, maximum, for_conversation)


def _select_for_time(ctx: GateContext, coverage: Coverage, met: Sequence[RuleRef]) -> list[Need]:
    """Return the scopes among which reviewers may choose.

    Nothing is offered if one of the open reasons can never be lifted, because the same call would ask again anyway. The
    exception is an action with an amount: the next call may stay below the limit of the rule that asks now.
    """
    selected = []
    for reason in coverage.open_reasons:
        needs = coverage.list_needs(reason, "time")
        if not needs and not (reason.tag == BY_RULE and AMOUNT in coverage.reasons.rest.facts):
            return []
        if is_met_by(ctx.control.policy, reason, met):
            selected += [need for need in needs if need.permit is None and not _was_denied(ctx, need.scope.digest)]
    return selected[:OFFERED_MAX]


def _select_for_conversation(ctx: GateContext, coverage: Coverage, met: Sequence[RuleRef]) -> list[Need]:
    """Return the scopes that together cover the job in its conversation; none if the same call would ask again."""
    selected = []
    for reason in coverage.open_reasons:
        needs = coverage.list_needs(reason, "conversation")
        if not needs or not is_met_by(ctx.control.policy, reason, met):
            return []
        selected += [need for need in needs if need.permit is None]
    if len(selected) > OFFERED_MAX or any(_includes_denied(ctx, need.scope) for need in selected):
        return []
    return selected


def _build_terms(ctx: GateContext, intent: Intent, job: JobEntry, lasts: ScopeDuration) -> dict[str, Any]:
    """Return the fields of `PermitTerms` that come from the job and its offer."""
    return {
        "job_id": intent.job_id,
        "topic": intent.topic,
        "risk_tags": job.judged.tags,
        "agent_version": ctx.control.get_agent_version(ctx.key),
        "since_control_offset": job.control_offset,
        "conversation": get_conversation(intent) if lasts == "conversation" else intent.correlation_id,
        **copy_user(intent),
        # The scopes for a time come first, so leaving out the others changes no number.
        "offered_scopes": [scope for scope in job.approval.offer.scopes if scope.lasts in ("time", lasts)],
        "constraints": job.judged.constraints,
    }


def remember_confirmation(ctx: GateContext, intent: Intent, job: JobEntry, queue: str) -> None:
    """Let a confirmation cover the rest of its conversation, and let a reviewer turn it into a longer permit later."""
    cover_conversation(ctx, intent, job, is_from_user=True)
    if job.approval.offer.maximum is None:
        return
    offered = PermitOffered(
        **store.build_event_fields(ctx, derive_id("permit", ctx.key, intent.job_id, job.submission_seq)),
        **_build_terms(ctx, intent, job, "time"),
        permit=job.approval.offer.maximum,
        until_ms=ctx.at_ms + OFFER_RETENTION_MS,
        queue=queue,
        has_known_queue=queue in ctx.control.policy.desk.queues,
        excluded=_list_barred(ctx, intent),
    )
    store.send_event(ctx, offered)
    ctx.put_expiring(f"offer/{offered.permit_id}", _StoredOffer(offered, offered.until_ms), queue="offers", new=True)


# --- giving and ending


def _give(ctx: GateContext, permit_id: str, terms: Mapping[str, Any], permit: Permit, people: Sequence[str]) -> None:
    given = PermitGiven(
        **store.build_event_fields(ctx, permit_id),
        **terms,
        permit=permit,
        until_ms=ctx.at_ms + permit.lasts_sec * 1000,
        given_by=[*people],
        listed_givers=[person for person in people if ctx.control.policy.get_reviewer(person) is not None],
    )
    store.add_permit(ctx, given)
    # Somebody may have denied one of the scopes since it was offered.
    if any(_was_denied(ctx, scope.digest) for scope in given.chosen_scopes):
        store.end_permits(ctx, [permit_id], "denied")
    elif given.covers_conversation and (end := store.find_outside_end(given, ctx.control.policy, ctx.control.state)):
        store.end_permits(ctx, [permit_id], end)  # the policy has changed while the question was open


def cover_conversation(ctx: GateContext, intent: Intent, job: JobEntry, *, is_from_user: bool) -> None:
    """Give the whole permit that was offered for the rest of a job's conversation, if there is one."""
    if (permit := job.approval.offer.for_conversation) is not None:
        permit_id = derive_id("permit", ctx.key, intent.job_id, job.submission_seq, "user")
        terms = _build_terms(ctx, intent, job, "conversation") | {"is_from_user": is_from_user}
        _give(ctx, permit_id, terms, permit, [])


def give_approved_permit(ctx: GateContext, intent: Intent, job: JobEntry, event: Resolution) -> None:
    """Store the permit that people chose when they approved a job. An edited job gives none."""
    people, offer = [key_id.removeprefix("person/") for key_id in get_approvers(event)], job.approval.offer
    if (permit := event.permit) and people and event.edits is None:
        maximum = choose_maximum(permit, offer.maximum, offer.for_conversation)
        if maximum is not None and check_permit(permit, maximum) is None:
            lasts: ScopeDuration = "time" if maximum is offer.maximum else "conversation"
            _give(ctx, event.request_id, _build_terms(ctx, intent, job, lasts), permit, people)
    job.approval.offer = PermitOffer()


def end_after_denial(ctx: GateContext, intent: Intent, by: str | None) -> None:
    """End what earlier approvals have covered in the conversation of a denied job.

    The gate cannot tell which part of a call a person objected to, so all of these permits end. That includes those of
    other users, if the agent could reach them by claiming another user.
    """
    end_in_conversation(ctx, get_conversation(intent), get_user(intent), by, intent.job_id)


def end_in_conversation(
    ctx: GateContext, conversation: str | None, user: EndUser, by: str | None, job_id: str | None
) -> None:
    """As `end_after_denial`, also for the denial of a job that the conversation has handed to a workflow."""
    if conversation is not None:
        usable = store.list_conversation_permits(ctx, conversation)
        ended = [given.permit_id for given in usable if not get_user(given).is_certainly_not(user)]
        store.end_permits(ctx, ended, "denied", by=by, job_id=job_id)


def on_permit_command(ctx: GateContext, event: PermitCommandForwarded) -> None:
    """Revoke a permit, or give one that was offered. The desk has checked the reviewer."""
    if event.action == "revoke":
        has_ended = store.end_permits(ctx, [event.permit_id], "revoked", by=f"person/{event.by}", reason=event.reason)
        fault = None if has_ended else "there is no such permit, or it has ended; list the permits"
    else:
        fault = _give_offered_permit(ctx, event)
    if fault is None:
        ctx.note("permit", f"{event.by}: {event.action} {event.permit_id}", None, ctx.key)
        return
    ctx.refuse(
        agent_id=ctx.key,
        subject="permit",
        code="bad_permit",
        message=fault,
        authenticated=True,
        principal=f"person/{event.by}",
        ref=event.permit_id,
    )


def on_recall(ctx: GateContext, event: PermitsRecalled) -> None:
    """End the permits of a reviewer who is now flagged. Agents can read the journal, so the note names nobody."""
    stored = (store.load_permit(ctx, permit_id) for permit_id in store.list_permit_ids(ctx))
    recalled = [permit.given.permit_id for permit in stored if permit and event.person in permit.given.given_by]
    store.end_permits(ctx, recalled, "revoked", reason="its jobs would now need a second review")
    ctx.note("permit", f"{len(recalled)} recalled", None, ctx.key)


def _give_offered_permit(ctx: GateContext, event: PermitCommandForwarded) -> str | None:
    """Give the permit that was offered after a confirmation. Return None, or a message that says why it is refused."""
    stored = ctx.get(f"offer/{event.permit_id}", _StoredOffer)
    if stored is None or stored.forget_at_ms <= ctx.at_ms:
        return "there is no such offer, or it has ended; list the permits"
    offered = stored.offered
    if offered.at_ms <= ctx.state.incident_at_ms:
        return "an incident was reported since this offer, which ended it"
    if not list_deciding_queues(ctx.control.policy.desk, [offered.queue], has_known_queue=offered.has_known_queue):
        return f"the policy no longer has the queue `{offered.queue}`, which ended this offer"
    if event.permit is None or (event.queue, event.excluded) != (offered.queue, offered.excluded):
        return "the command does not repeat the terms of the offer; read the offer again"
    if (fault := check_permit(event.permit, offered.permit)) is not None:
        return fault
    if any(_was_denied(ctx, offered.offered_scopes[number - 1].digest) for number in event.permit.scopes):
        return "somebody has denied this since, or found it wrong, so it cannot be remembered"
    _give(ctx, event.permit_id, {name: getattr(offered, name) for name in _JOB_TERMS}, event.permit, [event.by])
    ctx.delete(f"offer/{event.permit_id}")
    return None


def _was_denied(ctx: GateContext, digest: str) -> bool:
    entry = ctx.get(f"denied/{digest}", ExpiringEntry)
    return entry is not None and entry.forget_at_ms > ctx.at_ms


def _includes_denied(ctx: GateContext, scope: Scope) -> bool:
    """Return whether somebody has objected to what a job does within a scope, such as to one page of a host."""
    return any(_was_denied(ctx, digest) for digest in scope.digests)


def distrust_scopes(ctx: GateContext, digests: Sequence[str], end: PermitEnd, job_id: str, by: str | None) -> None:
    """End the permits for scopes that people have objected to, and leave these scopes out of offers for 30 days."""
    for digest in digests:
        name = f"denied/{digest}"
        entry = ExpiringEntry(ctx.at_ms + DENIAL_RETENTION_MS)
        ctx.put_expiring(name, entry, queue="denials", new=ctx.get(name, ExpiringEntry) is None)
    if digests:
        named = [permit.given.permit_id for permit in store.iter_valid_permits(ctx, digests)]
        store.end_permits(ctx, named, end, by=by, job_id=job_id)
