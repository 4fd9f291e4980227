"""Store an agent's permits in the gate's state: add, find, use and end them. Pure.

`permits.py` explains what a permit is and decides when one applies. The state has these entries:

    permits       the index: for each permit id, its end time and the first characters of its scopes' digests
    permit/<id>   one permit with its count of uses and its spent budget

A lookup reads the index and then only the permits that may match, and a use rewrites only one permit. Giving, using and
ending a permit each write an event to `agent.permits`. A permit that merely expires writes no event.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.policies.rules.windows import from_millionths, to_millionths
from sluicegate.policies.snapshot.reasons import asks_once
from sluicegate.processors.gate.state import GateContext
from sluicegate.schemas.end_users import get_user
from sluicegate.schemas.events import (
    ConversationEnded,
    PermitEnd,
    PermitEnded,
    PermitEvent,
    PermitGiven,
    PermitTerms,
    PermitUsed,
)
from sluicegate.schemas.ids import is_in_conversation
from sluicegate.streams.contract.topics import PERMITS

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.streams.control.state import ControlState

INDEX_ENTRY: Final = "permits"
PERMITS_MAX: Final = 500
"""The most permits that an agent can hold. Adding another ends the permit that would expire first."""
_INDEXED_CHARS: Final = 8
"""How many characters of a scope's digest the index stores. The permit's own entry has the whole digest."""


class StoredPermit(msgspec.Struct):
    """A permit with its number of uses and the spent part of its budget, in millionths of a USD."""

    given: PermitGiven
    uses: int = 0
    spent: int = 0

    def has_budget_for(self, share: int | None) -> bool:
        """Return whether an amount in millionths fits. An unknown amount fits only if the permit has no budget."""
        budget_usd = self.given.permit.budget_usd
        return budget_usd is None or (share is not None and self.spent + share <= to_millionths(budget_usd))


class _IndexEntry(msgspec.Struct, array_like=True):
    until_ms: int
    digests: list[str]


class _Index(msgspec.Struct):
    by_id: dict[str, _IndexEntry] = {}


def _entry_name(permit_id: str) -> str:
    return f"permit/{permit_id}"


def _hash_conversation(conversation: str) -> str:
    """Return the text under which the index lists the permits of a conversation, its parents and subagents."""
    return "/" + hashlib.sha256(conversation.partition("/")[0].encode()).hexdigest()


def load_permit(ctx: GateContext, permit_id: str) -> StoredPermit | None:
    """Return a permit that has not been ended, even if it has expired."""
    return ctx.get(_entry_name(permit_id), StoredPermit)


def list_conversation_permits(ctx: GateContext, conversation: str) -> list[PermitGiven]:
    """Return the permits for one conversation that this conversation or its subagents can use, of all end users."""
    stored = (load_permit(ctx, name) for name in list_permit_ids(ctx, [_hash_conversation(conversation)]))
    return [
        given
        for given in (permit.given for permit in stored if permit)
        if is_in_conversation(conversation, given.conversation) or is_in_conversation(given.conversation, conversation)
    ]


def end_with_conversation(ctx: GateContext, event: ConversationEnded) -> None:
    """End the permits of a conversation that has ended, and those of its subagents."""
    permit_ids = [
        given.permit_id
        for given in list_conversation_permits(ctx, event.conversation)
        if is_in_conversation(given.conversation, event.conversation)
        and get_user(given).is_selected_by(event.token_user, event.on_behalf_of)
    ]
    end_permits(ctx, permit_ids, "revoked", by=f"agent/{event.agent_id}", reason="its conversation has ended")


def find_outside_end(terms: PermitTerms, policy: CompiledPolicy, control: ControlState) -> PermitEnd | None:
    """Return why a control command or a new policy has ended a permit or an offer, or None if it is still valid.

    Commands and policies are not inputs of the gate's step, so the gate writes `PermitEnded` only when it next looks
    the permit up. Code that lists permits calls this function too, so that people see the end at once.
    """
    agent = policy.get_agent(terms.agent_id)
    if control.find_revocation(terms.since_control_offset, terms.agent_id, terms.topic, terms.risk_tags, terms.job_id):
        return "revoked"
    if ("" if agent is None else agent.version) != terms.agent_version:
        return "agent_changed"
    if isinstance(terms, PermitGiven) and not all(map(policy.get_reviewer, terms.listed_givers)):
        return "reviewer_removed"
    if terms.covers_conversation:
        permit, limits = terms.permit, policy.permits
        is_within_limits = permit.uses_max <= limits.uses_max and permit.lasts_sec <= limits.conversation_sec
        if not is_within_limits or not asks_once(policy, terms.topic):
            return "rule_changed"
    has_rules = (policy.rule_keys.issuperset(scope.rules) for scope in terms.chosen_scopes)
    return None if any(has_rules) else "rule_changed"


def build_event_fields(ctx: GateContext, permit_id: str) -> dict[str, Any]:
    """Take the agent's next number for a permit event, and return the fields that all permit events share."""
    ctx.state.permit_events += 1
    numbers = {"number": ctx.state.permit_events, "agent_id": ctx.key, "permit_id": permit_id}
    return {**ctx.build_journal_fields(), **numbers}


def send_event(ctx: GateContext, event: PermitEvent) -> None:
    """Write an event about a permit."""
    ctx.send(PERMITS, ctx.key, event, f"gate/{ctx.key}/permit/{event.number}")


def add_permit(ctx: GateContext, given: PermitGiven) -> None:
    """Store a new permit, and delete the expired ones."""
    send_event(ctx, given)
    index = ctx.get(INDEX_ENTRY, _Index) or _Index()
    for permit_id in [permit_id for permit_id, entry in index.by_id.items() if entry.until_ms <= ctx.at_ms]:
        del index.by_id[permit_id]
        ctx.delete(_entry_name(permit_id))
    first_to_expire: str | None = None
    if len(index.by_id) >= PERMITS_MAX:
        first_to_expire = min(index.by_id, key=lambda name: index.by_id[name].until_ms)
    digests = [scope.digest[:_INDEXED_CHARS] for scope in given.chosen_scopes]
    if given.is_for_one_conversation:
        digests.append(_hash_conversation(given.conversation or "")[:_INDEXED_CHARS])
    index.by_id[given.permit_id] = _IndexEntry(given.until_ms, digests)
    ctx.put(INDEX_ENTRY, index)
    ctx.put(_entry_name(given.permit_id), StoredPermit(given))
    end_permits(ctx, filter(None, [first_to_expire]), "permits_max")


def list_permit_ids(ctx: GateContext, digests: Collection[str] | None = None) -> list[str]:
    """Return the ids of the agent's unexpired permits, oldest first.

    With ``digests``, return only the permits that may name one of these scopes. The index has shortened digests, so the
    caller must compare the whole digest.
    """
    wanted = {digest[:_INDEXED_CHARS] for digest in digests or ()}
    return [
        permit_id
        for permit_id, entry in (ctx.get(INDEX_ENTRY, _Index) or _Index()).by_id.items()
        if entry.until_ms > ctx.at_ms and (digests is None or not wanted.isdisjoint(entry.digests))
    ]


def iter_valid_permits(ctx: GateContext, digests: Collection[str]) -> Iterator[StoredPermit]:
    """Yield the permits that name one of these scopes. Those that a command or a policy has ended are ended here."""
    for permit_id in list_permit_ids(ctx, digests):
        permit = load_permit(ctx, permit_id)
        if permit is None or not any(scope.digest in digests for scope in permit.given.chosen_scopes):
            continue
        if (end := find_outside_end(permit.given, ctx.control.policy, ctx.control.state)) is None:
            yield permit
        else:
            end_permits(ctx, [permit_id], end)


def record_use(ctx: GateContext, permit: StoredPermit, job_id: str, topic: str, share: int) -> None:
    """Count one job and its amount in millionths against a permit. End the permit if that was its last use."""
    permit_id = permit.given.permit_id
    permit.uses += 1
    permit.spent += share
    fields = build_event_fields(ctx, permit_id)
    spent_usd = float(from_millionths(permit.spent))
    send_event(ctx, PermitUsed(**fields, job_id=job_id, topic=topic, uses=permit.uses, spent_usd=spent_usd))
    ctx.put(_entry_name(permit_id), permit)
    if permit.uses >= permit.given.permit.uses_max:
        end_permits(ctx, [permit_id], "used_up")


def end_permits(
    ctx: GateContext,
    permit_ids: Iterable[str],
    end: PermitEnd,
    *,
    by: str | None = None,
    job_id: str | None = None,
    reason: str | None = None,
) -> int:
    """End these permits, and return how many were ended. Unknown and expired permits are skipped."""
    wanted = [*dict.fromkeys(permit_ids)]
    index = (ctx.get(INDEX_ENTRY, _Index) if wanted else None) or _Index()
    ended = [name for name in wanted if name in index.by_id and index.by_id[name].until_ms > ctx.at_ms]
    for permit_id in ended:
        del index.by_id[permit_id]
        ctx.delete(_entry_name(permit_id))
        send_event(ctx, PermitEnded(**build_event_fields(ctx, permit_id), end=end, by=by, job_id=job_id, reason=reason))
    if ended:
        ctx.put(INDEX_ENTRY, index)
    return len(ended)
