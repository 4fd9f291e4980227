"""Draw which real requests get a probe, and choose when that probe appears. Pure.

Side by side, a request and its altered copy would give each other away. So a drawn probe waits until the real request
has ended, and then for a random part of the time that this took. A case that was written by hand resembles no real
request, so it need not wait for that end. `probes.py` makes the probe when its timer fires.
"""

from __future__ import annotations

from decimal import Decimal
from typing import Final

import msgspec

from sluicegate.policies.probes.disguise import Choices
from sluicegate.policies.trust.sampling import format_probability
from sluicegate.processors.base.chains import NO_CHAIN, Chain
from sluicegate.processors.base.context import DEFAULT_DESK, get_decider
from sluicegate.processors.gate.state import GateContext
from sluicegate.schemas.events import ApprovalRequest, Intent, ProbeDrawn, ProbePlanted, Resolution
from sluicegate.schemas.ids import WORKFLOW, derive_id
from sluicegate.streams.contract.topics import AUDITS, REQUESTS

DRAW_KIND: Final = "probe draw"
"""Part of the draw's input. An audit's draw has an agent's id there, which cannot contain a space."""
PREFIX: Final = "probe/"
"""With the real request's id, this names a pending probe's entry and its timer."""
SOURCE_BYTES_MAX: Final = 200_000
OWED_MAX: Final = 3
DELAY_MS_MIN: Final = 500
DELAY_MS_MAX: Final = 300_000
CASE_DELAY_MS_MAX: Final = 10_000


class PendingProbe(msgspec.Struct, kw_only=True):
    """A probe that was drawn and is not made yet. The content of the real job stays encrypted."""

    intent: Intent
    source: ApprovalRequest
    is_for_people: bool
    uses_case: bool = False
    """Whether its timer runs although the real request is still open, so that only a case will do."""
    has_source_ended: bool = False
    is_source_right: bool = False
    """Whether the real call was approved as it was, or found correct."""
    chain: Chain = NO_CHAIN
    turn: int = 0
    """For a model: the number of this probe under its first rule."""

    def to_event(self, skipped: str | None = None) -> ProbePlanted:
        """Return the event for the desk, still without a probe."""
        source = self.source
        return ProbePlanted(
            source_id=source.request_id,
            agent_id=source.agent_id,
            topic=source.topic,
            kind=source.kind,
            queue=source.queue,
            is_for_people=self.is_for_people,
            skipped=skipped,
        )


def draw_probe(ctx: GateContext, intent: Intent, chain: Chain, request: ApprovalRequest) -> None:
    """Draw whether a new approval request or audit sample gets a probe, if the policy has probes or names a model."""
    terms = ctx.control.policy.desk
    model = terms.models.get(request.model_id or "")
    rate = max(terms.probes.rate, 0 if model is None else model.probe_rate)
    if not rate or ctx.control.state.epoch is None or ctx.key.startswith(WORKFLOW):
        return
    source_id, people_rate = request.request_id, terms.probes.rate
    if ctx.state.probes_owed and people_rate:  # many real calls offer nothing to change, and the rate must still hold
        ctx.state.probes_owed -= 1
        rate = people_rate = 1
    epoch, probability, is_drawn = ctx.control.draw(DRAW_KIND, source_id, Decimal(repr(rate)))
    event = ProbeDrawn(
        cause=ctx.cause,
        at_ms=ctx.at_ms,
        agent_id=ctx.key,
        source_id=source_id,
        probability=format_probability(probability),
        drawn=is_drawn,
        epoch=epoch,
    )
    ctx.send(AUDITS, ctx.key, event, derive_id("probe-draw", source_id))
    if not is_drawn:
        return
    choices = Choices(f"draw {source_id}")
    is_for_people = choices.pick(range(10**6)) * probability < Decimal(repr(people_rate)) * 10**6
    pending = PendingProbe(intent=intent, source=request, is_for_people=is_for_people, chain=chain)
    if request.model_rules:
        counts = {rule: count for rule, count in ctx.state.model_probes.items() if rule in ctx.control.policy.rule_keys}
        pending.turn = counts.get(request.model_rules[0], 0)
        ctx.state.model_probes = counts | {request.model_rules[0]: pending.turn + 1}
    if len(msgspec.msgpack.encode(pending)) > SOURCE_BYTES_MAX:
        end_pending(ctx, pending.to_event("too_large"))
        return
    if model is None and any(case.agent == ctx.key for case in terms.probes.cases) and not choices.pick(range(3)):
        pending.uses_case = True
        set_timer(ctx, source_id, CASE_DELAY_MS_MAX)
    ctx.put(PREFIX + source_id, pending)


def set_timer(ctx: GateContext, source_id: str, delay_ms_max: int) -> None:
    """Let the probe for a request appear after a random delay."""
    delay_ms = DELAY_MS_MIN + Choices(f"delay {source_id}").pick(range(min(delay_ms_max, DELAY_MS_MAX) + 1))
    ctx.set_timer(PREFIX + source_id, ctx.at_ms + delay_ms)


def on_source_ended(ctx: GateContext, event: Resolution) -> None:
    """Start the timer of the probe that waits for this request, if there is one."""
    pending = ctx.get(PREFIX + event.request_id, PendingProbe)
    if pending is None or pending.has_source_ended:
        return
    # People get probes in proportion to the requests that they decide, and so only while they are at work.
    pending.is_for_people &= get_decider(event) is not None
    if event.is_erased or not (pending.is_for_people or pending.source.model_id):
        end_pending(ctx, pending.to_event("not_decided"))
        return
    pending.has_source_ended = True
    pending.is_source_right = event.outcome == "approved" and event.edits is None
    ctx.put(PREFIX + event.request_id, pending)
    if not pending.uses_case:
        set_timer(ctx, event.request_id, ctx.at_ms - pending.source.created_at_ms)


def end_pending(ctx: GateContext, event: ProbePlanted) -> None:
    """Tell the desk what has become of a drawn probe, and forget the probe."""
    if event.skipped == "no_change" and event.is_for_people:
        ctx.state.probes_owed = min(ctx.state.probes_owed + 1, OWED_MAX)
    ctx.delete(PREFIX + event.source_id)
    ctx.send(REQUESTS, DEFAULT_DESK, event, derive_id("probe", event.source_id))
