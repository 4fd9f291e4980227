"""Permits: an approval may cover later jobs of the same kind, up to a number, a time and an amount. Pure.

An agent's permits are one entry of its state, of bounded size. Each names the rules that were met, the topic, the
payload's structure (its form) and the tags. A later job needs no approval only if one permit covers every rule that
asks for one.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from sluicegate.policies.people.requests import AMOUNT
from sluicegate.policies.rules.constraints import ConstraintError, Constraints
from sluicegate.policies.rules.evaluate import FactValue
from sluicegate.policies.rules.features import hash_structure
from sluicegate.policies.rules.windows import to_millionths
from sluicegate.policies.snapshot.subject import compute_window_share
from sluicegate.processors.base.context import get_approvers
from sluicegate.processors.base.replies import get_run_owners
from sluicegate.processors.gate.facts import open_payload
from sluicegate.processors.gate.state import GateContext, Job
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import Intent, Resolution, RuleRef

PERMITS_ENTRY: Final = "permits"
PERMITS_MAX: Final = 50
"""How many permits an agent holds at most. A further one replaces the one that ends first."""
ERASED_STRUCTURE: Final = ""
"""The structure hash of an erased payload. It matches no later payload."""


class StoredPermit(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One permit. ``budget`` is the amount that is left, in millionths; None if amounts do not count."""

    request_id: str
    job_id: str
    approved_by: list[str]
    version: str
    topic: str
    form: str
    tags: list[str]
    rules: list[tuple[str, str, str]]
    constraints: str
    control_offset: int
    """The control offset when the approved job arrived. A later revocation ends the permit."""
    until_ms: int
    uses: int
    budget: int | None = None


class Permits(msgspec.Struct):
    """All permits of an agent."""

    entries: list[StoredPermit]


def store_permit(ctx: GateContext, intent: Intent, job: Job, event: Resolution) -> None:
    """Store the permit that people gave when they approved a job. An edited job gives none."""
    terms, approver_ids = event.permit, get_approvers(event)
    if terms is None or not approver_ids or event.edits is not None:
        return
    try:
        form = hash_structure(open_payload(ctx, intent))
    except KeyErased:
        form = ERASED_STRUCTURE
    permit = StoredPermit(
        request_id=event.request_id,
        job_id=intent.job_id,
        approved_by=approver_ids,
        version=ctx.control.get_agent_version(ctx.key),
        topic=intent.topic,
        form=form,
        tags=job.tags,
        rules=[(rule.layer, rule.id, rule.content_hash) for rule in event.rules],
        constraints=event.constraints,
        control_offset=job.control_offset,
        until_ms=ctx.at_ms + terms.lasts_sec * 1000,
        uses=terms.uses_max,
        budget=None if terms.budget_usd is None else to_millionths(terms.budget_usd),
    )
    stored = ctx.get(PERMITS_ENTRY, Permits)
    permits = sorted([*_get_unexpired(ctx, stored), permit], key=lambda other: other.until_ms)
    ctx.put(PERMITS_ENTRY, Permits(permits[-PERMITS_MAX:]))


def use_permit(
    ctx: GateContext,
    intent: Intent,
    job: Job,
    rules: list[RuleRef],
    payload: Any,
    facts: Mapping[str, FactValue],
    constraints: Constraints,
) -> Constraints | None:
    """Use a permit that covers these rules, if there is one. Return the constraints for the job, or None."""
    stored = ctx.get(PERMITS_ENTRY, Permits)
    required = {(rule.layer, rule.id, rule.content_hash) for rule in rules}
    for permit in () if stored is None else _get_unexpired(ctx, stored):
        share = 0 if permit.budget is None else _compute_budget_share(facts)
        if not required <= {*permit.rules} or share is None or share > (permit.budget or 0):
            continue
        merged = _merge_constraints(ctx, permit, constraints) if _covers(ctx, permit, intent, job, payload) else None
        if merged is None:
            continue
        job.permit_id, job.permitted_by = permit.request_id, permit.approved_by
        job.satisfied_rules = [*job.satisfied_rules, *sorted(required)]
        _consume(ctx, stored, permit, share)
        return merged
    return None


def revoke_permit(ctx: GateContext, request_id: str | None) -> None:
    """Remove the permit of an approval that proved wrong."""
    stored = ctx.get(PERMITS_ENTRY, Permits)
    if stored is not None and any(permit.request_id == request_id for permit in stored.entries):
        _save_permits(ctx, [permit for permit in stored.entries if permit.request_id != request_id])


def _get_unexpired(ctx: GateContext, stored: Permits | None) -> list[StoredPermit]:
    return [] if stored is None else [permit for permit in stored.entries if permit.until_ms > ctx.at_ms]


def _consume(ctx: GateContext, stored: Permits | None, permit: StoredPermit, share: int) -> None:
    permit.uses -= 1
    if permit.budget is not None:
        permit.budget -= share
    _save_permits(ctx, [other for other in _get_unexpired(ctx, stored) if other.uses > 0])


def _save_permits(ctx: GateContext, permits: list[StoredPermit]) -> None:
    if permits:
        ctx.put(PERMITS_ENTRY, Permits(permits))
    else:
        ctx.delete(PERMITS_ENTRY)


def _covers(ctx: GateContext, permit: StoredPermit, intent: Intent, job: Job, payload: Any) -> bool:
    """Return whether a permit covers a job: same topic, form and agent version, and no further tags."""
    if (
        permit.topic != intent.topic
        or not {*job.tags} <= {*permit.tags}
        or permit.version != ctx.control.get_agent_version(ctx.key)
    ):
        return False
    if not {
        intent.on_behalf_of,
        ctx.control.get_agent_owner(ctx.key),
        *get_run_owners(ctx, intent.began_by),
    }.isdisjoint(permit.approved_by):
        return False  # nobody approves their own job, not even in advance
    state = ctx.control.state
    if (
        state.find_revocation(permit.control_offset, intent.agent_id, intent.topic, permit.tags, permit.job_id)
        is not None
    ):
        return False
    return ctx.control.read_sealed(has_same_structure, payload, permit)


def has_same_structure(payload: Any, permit: StoredPermit) -> bool:
    """Return whether a payload has the same form as the one that was approved."""
    return hash_structure(payload) == permit.form


def _compute_budget_share(facts: Mapping[str, FactValue]) -> int | None:
    """Return what a job takes from a budget: 0 if its topic declares no amount, None if the amount is unusable."""
    if AMOUNT not in facts:
        return 0
    amount = facts[AMOUNT]
    return None if amount is None or amount < 0 else compute_window_share(AMOUNT, facts)


def _merge_constraints(ctx: GateContext, permit: StoredPermit, constraints: Constraints) -> Constraints | None:
    """Return the tightest of the policy's and the permit's constraints; None if they cannot be merged."""
    try:
        return ctx.control.policy.merge_constraints(constraints, json.loads(permit.constraints))
    except (ConstraintError, TypeError):
        return None
