"""Permits: an approval may cover later jobs of the same kind, up to a number, a time and an amount. Pure.

An agent's permits are one entry of its state, of bounded size. Each names the rules that were met, the topic, the
payload's form and the tags. A later job needs no approval only if one permit covers every rule that asks for one.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

import msgspec

from sluicegate.policies.people.requests import AMOUNT
from sluicegate.policies.rules.constraints import ConstraintError, Constraints
from sluicegate.policies.rules.evaluate import FactValue
from sluicegate.policies.rules.features import form_of
from sluicegate.policies.rules.windows import millionths
from sluicegate.policies.snapshot.subject import own_share
from sluicegate.processors.gate.facts import payload_of
from sluicegate.processors.gate.state import GateTurn, Job
from sluicegate.processors.turn.replies import beginners
from sluicegate.processors.turn.turn import approvers
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.events import Intent, Resolution, RuleRef

ENTRY: Final = "permits"
PERMITS_MAX: Final = 50
"""How many permits an agent holds at most. A further one replaces the one that ends first."""
ERASED_FORM: Final = ""
"""The form of an erased payload. No later payload has it."""


class Given(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One permit. ``budget`` is the amount that is left, in millionths; None if amounts do not count."""

    request_id: str
    job_id: str
    by: list[str]
    version: str
    topic: str
    form: str
    tags: list[str]
    rules: list[tuple[str, str, str]]
    constraints: str
    since: int
    """The control offset when the approved job came. A later revocation ends the permit."""
    until_ms: int
    uses: int
    budget: int | None = None


class Permits(msgspec.Struct):
    """All permits of an agent."""

    held: list[Given]


def keep(turn: GateTurn, intent: Intent, job: Job, event: Resolution) -> None:
    """Keep the permit that people gave when they approved a job. An edited job gives none."""
    said, by = event.permit, approvers(event)
    if said is None or not by or event.edits is not None:
        return
    try:
        form = form_of(payload_of(turn, intent))
    except KeyErased:
        form = ERASED_FORM
    permit = Given(
        request_id=event.request_id,
        job_id=intent.job_id,
        by=by,
        version=turn.control.version(turn.key),
        topic=intent.topic,
        form=form,
        tags=job.tags,
        rules=[(rule.layer, rule.id, rule.content_hash) for rule in event.rules],
        constraints=event.constraints,
        since=job.since,
        until_ms=turn.at_ms + said.lasts_sec * 1000,
        uses=said.uses_max,
        budget=None if said.budget_usd is None else millionths(said.budget_usd),
    )
    known = turn.get(ENTRY, Permits)
    held = sorted([*_lasting(turn, known), permit], key=lambda each: each.until_ms)
    turn.put(ENTRY, Permits(held[-PERMITS_MAX:]))


def use(
    turn: GateTurn,
    intent: Intent,
    job: Job,
    rules: list[RuleRef],
    payload: Any,
    facts: Mapping[str, FactValue],
    constraints: Constraints,
) -> Constraints | None:
    """Use a permit that covers these rules, if there is one. Returns the constraints for the job, or None."""
    known = turn.get(ENTRY, Permits)
    wanted = {(rule.layer, rule.id, rule.content_hash) for rule in rules}
    for permit in () if known is None else _lasting(turn, known):
        share = 0 if permit.budget is None else _share(facts)
        if not wanted <= {*permit.rules} or share is None or share > (permit.budget or 0):
            continue
        merged = _merged(turn, permit, constraints) if _covers(turn, permit, intent, job, payload) else None
        if merged is None:
            continue
        job.permit_id, job.permitted_by = permit.request_id, permit.by
        job.satisfied = [*job.satisfied, *sorted(wanted)]
        _take(turn, known, permit, share)
        return merged
    return None


def end(turn: GateTurn, request_id: str | None) -> None:
    """End the permit of an approval that proved wrong."""
    known = turn.get(ENTRY, Permits)
    if known is not None and any(each.request_id == request_id for each in known.held):
        _put(turn, [each for each in known.held if each.request_id != request_id])


def _lasting(turn: GateTurn, known: Permits | None) -> list[Given]:
    return [] if known is None else [each for each in known.held if each.until_ms > turn.at_ms]


def _take(turn: GateTurn, known: Permits | None, permit: Given, share: int) -> None:
    permit.uses -= 1
    if permit.budget is not None:
        permit.budget -= share
    _put(turn, [each for each in _lasting(turn, known) if each.uses > 0])


def _put(turn: GateTurn, held: list[Given]) -> None:
    if held:
        turn.put(ENTRY, Permits(held))
    else:
        turn.drop(ENTRY)


def _covers(turn: GateTurn, permit: Given, intent: Intent, job: Job, payload: Any) -> bool:
    """Whether a permit covers a job: same topic, form and agent version, and no further tags."""
    if (
        permit.topic != intent.topic
        or not {*job.tags} <= {*permit.tags}
        or permit.version != turn.control.version(turn.key)
    ):
        return False
    if not {intent.on_behalf_of, turn.control.owner(turn.key), *beginners(turn, intent.began_by)}.isdisjoint(permit.by):
        return False  # nobody approves their own job, in advance neither
    state = turn.control.state
    if state.revoked(permit.since, intent.agent_id, intent.topic, permit.tags, permit.job_id) is not None:
        return False
    return turn.control.read(has_form, payload, permit)


def has_form(payload: Any, permit: Given) -> bool:
    """Whether a payload has the same form as the one that was approved."""
    return form_of(payload) == permit.form


def _share(facts: Mapping[str, FactValue]) -> int | None:
    """What a job takes from a budget: 0 if its topic declares no amount, None if the amount cannot be used."""
    if AMOUNT not in facts:
        return 0
    amount = facts[AMOUNT]
    return None if amount is None or amount < 0 else own_share(AMOUNT, facts)


def _merged(turn: GateTurn, permit: Given, constraints: Constraints) -> Constraints | None:
    """The tightest of the policy's and the permit's constraints; None if they cannot be merged."""
    try:
        return turn.control.policy.merge_constraints(constraints, json.loads(permit.constraints))
    except (ConstraintError, TypeError):
        return None
