"""Decide whether a worker may start a grant: check its signature, its partition and its handler. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from sluicegate.grants.authority import describe_revocation, find_signature_fault, get_grant_scope
from sluicegate.grants.decision import Judgement, Refuse, Start, Wait, WorkerControl, judge_grant
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.keys.identity import Verifier
from sluicegate.worker.handlers import Handlers
from sluicegate.worker.partition_state import WaitingGrant


def judge_waiting_grant(
    waiting: WaitingGrant,
    now_ms: int,
    seen: Collection[str],
    control: WorkerControl,
    tenant: str,
    pool: str,
    gates: Mapping[str, Verifier],
    keys: Keyring,
    handlers: Handlers,
    *,
    has_slot: bool,
) -> Judgement | None:
    """Decide what to do with a waiting grant; None if the record is no grant. ``seen`` has earlier grants' ids.

    Unless ``has_slot`` is true a grant waits, and no key is fetched, except if it has lapsed or was revoked.
    """
    grant = waiting.grant
    if grant is None:
        return None
    revoked = describe_revocation(grant, control)
    if not has_slot and revoked is None and now_ms <= grant.start_by_ms:
        return Wait("no room")
    fault = find_signature_fault(waiting.record, tenant, gates, control.members, control.renewals_ms)
    if fault is not None:
        return Refuse(*fault)
    paused = control.find_pause(*get_grant_scope(grant))
    judgement = judge_grant(grant, now_ms, seen, paused, tenant=tenant, pool=pool, keys=keys, revoked=revoked)
    if not isinstance(judgement, Start):
        return judgement
    if waiting.record.key != grant.job_id.encode():
        return Refuse("grant_misrouted", f"the record's key is not the job id `{grant.job_id}`")
    if waiting.misplaced:
        problem = f"partition {waiting.record.partition} is wrong for job `{grant.job_id}`"
        return Refuse("grant_misrouted", f"{problem}; another worker may already have run it")
    handler_index = handlers.find(grant.topic)
    if handler_index is None:
        message = f"no handler in pool `{pool}` for topic `{grant.topic}`"
        return Refuse("no_handler", f"{message}; register one, or change the topic's pool")
    return handlers.apply_constraints(handler_index, judgement)
