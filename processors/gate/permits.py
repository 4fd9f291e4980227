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

Scopes are compared by keyed hashes, which the decision records. `verify` can therefore recompute every use of a permit
even after the payload was erased.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, NamedTuple

import msgspec

from sluicegate.policies.people.requests import AMOUNT, check_permit, choose_maximum, merge_permits
from sluicegate.policies.rules.constraints import ConstraintError, Constraints
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.snapshot.reasons import (
    BY_RULE,
    Reason,
    Reasons,
    can_user_confirm,
    find_conversation_limits,
    find_permit_limits,
    is_met_by,
    iter_scopes,
    iter_wide_scopes,
    join_rules,
)
from sluicegate.policies.snapshot.subject import compute_window_share
from sluicegate.processors.base.context import ExpiringEntry, get_approvers
from sluicegate.processors.base.replies import get_run_owners
from sluicegate.processors.gate import permit_store as store
from sluicegate.processors.gate.state import GateContext, JobEntry, PermitOffer, load_job
from sluicegate.schemas.events import (
    CallScope,
    ConversationOffer,
    ConversationScope,
    Intent,
    Permit,
    PermitCommandForwarded,
    PermitEnd,
    PermitEvent,
    PermitGiven,
    PermitOffered,
    PermitScope,
    PermitTerms,
    Resolution,
    RuleRef,
    Sealed,
)
from sluicegate.schemas.ids import AGENT_POOL, derive_id, is_in_conversation
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.titles import Title, TitlePart, seal_title
from sluicegate.streams.contract.topics import DAY_MS

DIGEST_CHARS: Final = 32
OFFERED_MAX: Final = 12
"""The most scopes that one request offers."""
OFFER_RETENTION_MS: Final = 7 * DAY_MS
"""How long after a user's confirmation a reviewer may turn it into a permit."""
DENIAL_RETENTION_MS: Final = 30 * DAY_MS
"""How long a denied target is left out of offers, so that one careless approval cannot turn it into a permit."""
_JOB_TERMS: Final = sorted({*PermitTerms.__struct_fields__} - {*PermitEvent.__struct_fields__, "permit", "until_ms"})
"""The fields that a permit takes from its offer."""


class WideCoverage(NamedTuple):
    """Like `Coverage`, for the scopes that only a permit for the job's conversation can name."""

    limits: Mapping[str, Permit] = {}
    scopes: Sequence[ConversationScope] = ()
    subjects: Sequence[str] = ()
    lifting: Sequence[store.StoredPermit | None] = ()

    def list_permits(self, reason: Reason) -> list[store.StoredPermit]:
        """Return the permits that lift a reason; empty unless they name all of its scopes."""
        found = [permit for scope, permit in zip(self.scopes, self.lifting, strict=True) if scope.tag == reason.tag]
        permits = [permit for permit in found if permit is not None]
        return permits if len(permits) == len(found) else []


class Coverage(NamedTuple):
    """Which reasons of a job are lifted by permits. ``scopes``, ``subjects`` and ``lifting`` are parallel lists.

    Attributes:
        reasons: Why the job would wait.
        limits: The largest permit that the policy allows for a reason, by its tag. Other reasons cannot be lifted.
        scopes: The scopes of the reasons in ``limits``.
        subjects: A description of each scope, for people.
        lifting: The permit that covers each scope, or None.
        wide: The other way to lift a reason, within the job's conversation.
    """

    reasons: Reasons
    limits: Mapping[str, Permit]
    scopes: list[CallScope]
    subjects: list[str]
    lifting: list[store.StoredPermit | None]
    wide: WideCoverage

    def list_permits(self, reason: Reason) -> list[store.StoredPermit]:
        """Return the permits that lift a reason; empty if it is not lifted."""
        found = [permit for scope, permit in zip(self.scopes, self.lifting, strict=True) if scope.tag == reason.tag]
        permits = [permit for permit in found if permit is not None]
        if reason.tag == BY_RULE:  # its scopes, such as the same call or the whole tool, are alternatives
            permits = permits[:1]
        elif len(permits) < len(found):
            permits = []
        return permits or self.wide.list_permits(reason)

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


def find_coverage(ctx: GateContext, intent: Intent, subject: Subject, reasons: Reasons, payload: Any) -> Coverage:
    """Find the permits for the reasons of a job. None of them is used yet."""
    found = ((reason, find_permit_limits(ctx.control.policy, reasons, reason)) for reason in reasons.entries)
    limits = {reason.tag: maximum for reason, maximum in found if maximum is not None}
    liftable = [reason for reason in reasons.entries if reason.tag in limits]
    scopes, subjects = ctx.control.read_sealed(hash_scopes, ctx, subject, liftable, payload) if liftable else ([], [])
    wide = _find_wide_scopes(ctx, intent, subject, reasons, payload)
    texts = [scope.digests for scope in scopes] + [scope.digests for scope in wide.scopes]
    digests = set(" ".join(texts).split())
    candidates = store.iter_valid_permits(ctx, digests) if digests else ()
    permits = [permit for permit in candidates if _applies_to(ctx, permit, intent, subject.facts)]
    if any(permit.given.is_from_user for permit in permits) and not _accepts_user(ctx, subject, reasons):
        permits = [permit for permit in permits if not permit.given.is_from_user]
    if any(permit.given.conversation_offer for permit in permits) and _list_open_prompts(ctx, intent):
        permits = [permit for permit in permits if permit.given.conversation_offer is None]
    rule_keys = {reason.tag: {rule.key for rule in reason.rules} for reason in reasons.entries}

    def find_permit(scope: CallScope | ConversationScope) -> store.StoredPermit | None:
        return next((one for one in permits if _names(one, scope, rule_keys)), None)

    def find_wide_permit(scope: ConversationScope) -> store.StoredPermit | None:
        # A host's scope does not cover a page that somebody has denied.
        return None if any(_was_denied(ctx, digest) for digest in scope.digests.split()) else find_permit(scope)

    wide = wide._replace(lifting=[*map(find_wide_permit, wide.scopes)])
    return Coverage(reasons, limits, scopes, subjects, [*map(find_permit, scopes)], wide)


def _list_open_prompts(ctx: GateContext, intent: Intent) -> list[str]:
    prompts = ctx.get(f"prompts/{get_conversation(intent)}", _Prompts)
    job_ids = prompts.job_ids if prompts is not None and prompts.forget_at_ms > ctx.at_ms else []
    jobs = ((job_id, load_job(ctx, job_id)) for job_id in job_ids)
    return [job_id for job_id, job in jobs if job and job.phase != "closed" and job.confirmation == "prompted"]


def suspend_during_prompt(ctx: GateContext, intent: Intent) -> None:
    """Suspend the permits of a job's conversation until its user has said yes to the job.

    Claude Code reports a yes at once, but a no only at the end of its turn. Until then the agent could otherwise go on
    under permits that this no has ended.
    """
    if (conversation := get_conversation(intent)) is not None:
        name, job_ids = f"prompts/{conversation}", [*_list_open_prompts(ctx, intent)[-OFFERED_MAX:], intent.job_id]
        prompts = _Prompts(job_ids, ctx.at_ms + DAY_MS)
        ctx.put_expiring(name, prompts, queue="prompts", new=ctx.get(name, _Prompts) is None)


def _accepts_user(ctx: GateContext, subject: Subject, reasons: Reasons) -> bool:
    """Return whether the user could confirm this job. Their earlier confirmation covers no other job."""
    policy = ctx.control.policy
    return policy.get_action(subject.topic).pool == AGENT_POOL and can_user_confirm(policy, subject, reasons)


def get_conversation(intent: Intent) -> str | None:
    """Return the conversation for which a job's permit would hold. A subagent shares that of its parent."""
    is_subagent = is_in_conversation(intent.correlation_id, intent.conversation_id)
    return intent.conversation_id if is_subagent else intent.correlation_id


def _find_wide_scopes(
    ctx: GateContext, intent: Intent, subject: Subject, reasons: Reasons, payload: Any
) -> WideCoverage:
    if intent.correlation_id is None:
        return WideCoverage()
    found = ((reason, find_conversation_limits(ctx.control.policy, reasons, reason)) for reason in reasons.entries)
    limits = {reason.tag: maximum for reason, maximum in found if maximum is not None}
    liftable = [reason for reason in reasons.entries if reason.tag in limits]
    if not liftable:
        return WideCoverage()
    return WideCoverage(limits, *ctx.control.read_sealed(hash_wide_scopes, ctx, subject, liftable, payload))


def _hash_keys(ctx: GateContext, keys: Iterable[str]) -> str:
    return " ".join(ctx.control.keyed_hash(f"permit {ctx.key} {key}")[:DIGEST_CHARS] for key in keys)


def hash_wide_scopes(
    ctx: GateContext, subject: Subject, reasons: Sequence[Reason], payload: Any
) -> tuple[list[ConversationScope], list[str]]:
    """Return the wide scopes of these reasons as a decision records them, and a description of each for people."""
    found = [*iter_wide_scopes(ctx.control.policy, subject, reasons, payload)]
    scopes = [ConversationScope(tag=tag, kind=scope.kind, digests=_hash_keys(ctx, scope.keys)) for tag, scope in found]
    return scopes, [scope.subject for _, scope in found]


def hash_scopes(
    ctx: GateContext, subject: Subject, reasons: Sequence[Reason], payload: Any
) -> tuple[list[CallScope], list[str]]:
    """Return the scopes of these reasons as a decision records them, and a description of each for people."""
    found = [*iter_scopes(ctx.control.policy, subject, reasons, payload)]
    scopes = [CallScope(tag=tag, kind=scope.kind, digests=_hash_keys(ctx, scope.keys)) for tag, scope in found]
    return scopes, [scope.subject for _, scope in found]


def _names(permit: store.StoredPermit, scope: CallScope | ConversationScope, rule_keys: Mapping[str, set[str]]) -> bool:
    """Return whether a permit names a scope, and was given under all rules that ask about it now."""
    return scope.tag in rule_keys and any(
        named.digest in scope.digests.split() and rule_keys[scope.tag] <= {*named.rules.split()}
        for named in store.list_chosen_scopes(permit.given)
    )


def _list_barred(ctx: GateContext, intent: Intent) -> list[str]:
    """Return the people whose own job this is. They cannot approve it, so their permits do not cover it either."""
    people = (intent.on_behalf_of, ctx.control.get_agent_owner(ctx.key), *get_run_owners(ctx, intent.began_by))
    return sorted({person for person in people if person is not None})


def _applies_to(ctx: GateContext, permit: store.StoredPermit, intent: Intent, facts: Mapping[str, FactValue]) -> bool:
    """Return whether a permit's conversation, tags, givers and budget allow this job. Scopes are not checked here."""
    given = permit.given
    if given.permit.conversation_only and not is_in_conversation(intent.correlation_id, given.conversation):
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
        if permit_id not in job.permit_ids:  # a job that is judged again counts once
            has_target = any(scope.kind == "target" for scope in store.list_chosen_scopes(permit.given))
            job.is_first_use |= has_target and not permit.uses and not permit.given.permit.conversation_only
            store.record_use(ctx, permit, intent.job_id, intent.topic, compute_share(coverage.reasons.rest.facts) or 0)
    job.permit_ids = [*dict.fromkeys([*job.permit_ids, *permits])]
    job.permitted_by = sorted({*job.permitted_by, *(name for one in permits.values() for name in one.given.given_by)})
    job.permitted_scopes = [scope.digests.partition(" ")[0] for scope in coverage.scopes]
    job.permitted_scopes += [
        scope.digest
        for scope, permit in zip(coverage.wide.scopes, coverage.wide.lifting, strict=True)
        if permit is not None and permit.given.conversation_offer is not None
    ]
    job.is_confirmed |= any(permit.given.is_from_user for permit in permits.values())
    job.satisfy(coverage.reasons.rules)
    return constraints


def add_open_rules(coverage: Coverage, rules: Sequence[RuleRef]) -> list[RuleRef]:
    """Return the rules that an approval request must show.

    A decision names only the first matching rule of each layer. If a permit covers part of the job, the rules of the
    reasons that are still open come first, because they explain why the job waits.
    """
    if not any(coverage.lifting) and not any(coverage.wide.lifting):
        return [*rules]
    hidden = [rule for reason in coverage.open_reasons for rule in reason.rules if rule.decision == "REQUIRE_APPROVAL"]
    return join_rules([*hidden, *rules])


# --- offering


def _build_offer(ctx: GateContext, intent: Intent, coverage: Coverage, met: Sequence[RuleRef]) -> PermitOffer | None:
    """Return what reviewers may turn into a permit when they approve a job, or None if there is nothing to offer.

    ``met`` are the rules that the approval will satisfy. Nothing is offered if one of the open reasons can never be
    lifted, because the same call would ask again anyway. The exception is an action with an amount: the next call may
    stay below the limit of the rule that asks now.
    """
    liftable = {scope.tag for scope in coverage.scopes}
    if AMOUNT in coverage.reasons.rest.facts:
        liftable.add(BY_RULE)
    if any(reason.tag not in liftable for reason in coverage.open_reasons):
        return None
    reasons = {reason.tag: reason for reason in coverage.open_reasons if is_met_by(ctx.control.policy, reason, met)}
    scopes: list[PermitScope] = []
    subjects = []
    for scope, subject, permit in zip(coverage.scopes, coverage.subjects, coverage.lifting, strict=True):
        digest = scope.digests.partition(" ")[0]
        if scope.tag in reasons and permit is None and len(scopes) < OFFERED_MAX and not _was_denied(ctx, digest):
            rules = " ".join(rule.key for rule in reasons[scope.tag].rules)
            scopes.append(PermitScope(tag=scope.tag, kind=scope.kind, digest=digest, rules=rules))
            subjects.append(subject)
    maximum = merge_permits(coverage.limits.get(scope.tag) for scope in scopes)
    if maximum is None:
        return None
    maximum.scopes = [*range(1, len(scopes) + 1)]
    maximum.conversation_only = intent.correlation_id is not None  # in an offer, this means that people may choose it
    return PermitOffer(maximum, scopes, ctx.control.read_sealed(seal_subjects, ctx, intent, subjects))


def set_offers(ctx: GateContext, intent: Intent, job: JobEntry, coverage: Coverage, met: Sequence[RuleRef]) -> None:
    """Store in a job's entry what its approval can also cover. ``met`` are the rules that the approval will satisfy."""
    job.offer = _build_offer(ctx, intent, coverage, met)
    first_number = 1 if job.offer is None else len(job.offer.scopes) + 1
    job.conversation_offer = _build_conversation_offer(ctx, intent, coverage, met, first_number)


def _build_conversation_offer(
    ctx: GateContext, intent: Intent, coverage: Coverage, met: Sequence[RuleRef], first_number: int
) -> ConversationOffer | None:
    """Return what an approval can cover in its conversation, or None if the same call would ask again anyway."""
    wide, reasons = coverage.wide, {reason.tag: reason for reason in coverage.open_reasons}
    if not reasons.keys() <= {scope.tag for scope in wide.scopes}:
        return None
    if not all(is_met_by(ctx.control.policy, reason, met) for reason in reasons.values()):
        return None
    scopes, subjects = [], []
    for scope, subject, permit in zip(wide.scopes, wide.subjects, wide.lifting, strict=True):
        if scope.tag in reasons and permit is None:
            if any(_was_denied(ctx, digest) for digest in scope.digests.split()):
                return None
            rules = " ".join(rule.key for rule in reasons[scope.tag].rules)
            scopes.append(ConversationScope(tag=scope.tag, kind=scope.kind, digests=scope.digest, rules=rules))
            subjects.append(subject)
    limits = merge_permits(wide.limits[tag] for tag in reasons)
    if limits is None or len(scopes) > OFFERED_MAX:
        return None
    limits.scopes = [*range(first_number, first_number + len(scopes))]
    sealed = ctx.control.read_sealed(seal_wide_subjects, ctx, intent, subjects)
    return ConversationOffer(permit=limits, scopes=scopes, subjects=sealed)


def seal_wide_subjects(ctx: GateContext, intent: Intent, subjects: Sequence[str]) -> Sealed | None:
    """As `seal_subjects`. It is a function of its own, because `verify` finds its recorded result in another place."""
    return seal_subjects(ctx, intent, subjects)


def seal_subjects(ctx: GateContext, intent: Intent, subjects: Sequence[str]) -> Sealed | None:
    """Encrypt the descriptions of scopes like a title, so that reviewers can read them while the permit lasts."""
    title = Title(tuple(TitlePart(subject, quoted=True) for subject in subjects))
    return seal_title(title, ctx.control.keys, "" if intent.payload.algorithm == NONE else intent.payload.key_id)


def _build_terms(ctx: GateContext, intent: Intent, job: JobEntry, offer: PermitOffer | None) -> dict[str, Any]:
    """Return the fields of `PermitTerms` that come from the job and its offer."""
    return {
        "job_id": intent.job_id,
        "topic": intent.topic,
        "risk_tags": job.tags,
        "agent_version": ctx.control.get_agent_version(ctx.key),
        "since_control_offset": job.control_offset,
        "conversation": intent.correlation_id,
        "offered_scopes": [] if offer is None else offer.scopes,
        "offered_subjects": None if offer is None else offer.subjects,
        "constraints": job.constraints,
    }


def _build_conversation_terms(ctx: GateContext, intent: Intent, job: JobEntry) -> dict[str, Any]:
    own = {"conversation": get_conversation(intent), "conversation_offer": job.conversation_offer}
    return _build_terms(ctx, intent, job, job.offer) | own


def remember_confirmation(ctx: GateContext, intent: Intent, job: JobEntry, queue: str) -> None:
    """Let a confirmation cover the rest of its conversation, and let a reviewer turn it into a longer permit later."""
    if (offer := job.conversation_offer) is not None:
        permit_id = derive_id("permit", ctx.key, intent.job_id, job.submission_seq, "user")
        _give(ctx, permit_id, _build_conversation_terms(ctx, intent, job) | {"is_from_user": True}, offer.permit, [])
    if job.offer is None:
        return
    offered = PermitOffered(
        **store.build_event_fields(ctx, derive_id("permit", ctx.key, intent.job_id, job.submission_seq)),
        **_build_terms(ctx, intent, job, job.offer),
        permit=job.offer.maximum,
        until_ms=ctx.at_ms + OFFER_RETENTION_MS,
        queue=queue,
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
    if any(_was_denied(ctx, scope.digest) for scope in store.list_chosen_scopes(given)):
        store.end_permits(ctx, [permit_id], "denied")
    elif given.conversation_offer and (end := store.find_outside_end(given, ctx.control.policy, ctx.control.state)):
        store.end_permits(ctx, [permit_id], end)  # the policy has changed while the question was open


def give_approved_permit(ctx: GateContext, intent: Intent, job: JobEntry, event: Resolution) -> None:
    """Store the permit that people chose when they approved a job. An edited job gives none."""
    people = [key_id.removeprefix("person/") for key_id in get_approvers(event)]
    if (permit := event.permit) and people and event.edits is None:
        ordinary = None if job.offer is None else job.offer.maximum
        maximum = choose_maximum(permit, ordinary, job.conversation_offer)
        if maximum is not None and check_permit(permit, maximum) is None:
            is_ordinary = maximum is ordinary
            terms = (
                _build_terms(ctx, intent, job, job.offer)
                if is_ordinary
                else _build_conversation_terms(ctx, intent, job)
            )
            _give(ctx, event.request_id, terms, permit, people)
    job.offer = job.conversation_offer = None


def end_after_denial(ctx: GateContext, intent: Intent, by: str | None) -> None:
    """End what earlier approvals have covered in the conversation of a denied job.

    The gate cannot tell which part of a call a person objected to, so all of these permits end.
    """
    if (conversation := get_conversation(intent)) is not None:
        store.end_permits(
            ctx, store.list_conversation_permits(ctx, conversation), "denied", by=by, job_id=intent.job_id
        )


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


def _give_offered_permit(ctx: GateContext, event: PermitCommandForwarded) -> str | None:
    """Give the permit that was offered after a confirmation. Return None, or a message that says why it is refused."""
    stored = ctx.get(f"offer/{event.permit_id}", _StoredOffer)
    if stored is None or stored.forget_at_ms <= ctx.at_ms:
        return "there is no such offer, or it has ended; list the permits"
    offered = stored.offered
    if offered.at_ms <= ctx.state.incident_at_ms:
        return "an incident was reported since this offer, which ended it"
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


def distrust_scopes(ctx: GateContext, digests: Sequence[str], end: PermitEnd, job_id: str, by: str | None) -> None:
    """End the permits for scopes that people have objected to, and leave these scopes out of offers for 30 days."""
    for digest in digests:
        name = f"denied/{digest}"
        entry = ExpiringEntry(ctx.at_ms + DENIAL_RETENTION_MS)
        ctx.put_expiring(name, entry, queue="denials", new=ctx.get(name, ExpiringEntry) is None)
    if digests:
        named = [permit.given.permit_id for permit in store.iter_valid_permits(ctx, digests)]
        store.end_permits(ctx, named, end, by=by, job_id=job_id)
