"""Run all of a worker's checks on one waiting grant, and decide whether its job may start.

The checks are, in this order: a free slot, the gate's signature, the grant itself (`judge_grant`), the record's key and
partition, a handler for the job's topic, and whether the constraints can be enforced for that handler.

Key and partition matter because a worker remembers only the grants that it has taken itself. A copy of a grant in
another partition could reach another worker of the pool, and the job would run twice.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from sluicegate.grants.authority import describe_revocation, find_signature_fault, get_grant_scope
from sluicegate.grants.decision import Judgement, Refuse, Start, Wait, WorkerControl, judge_grant
from sluicegate.schemas.ids import to_conversation_key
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
    """Decide what to do with a waiting grant. Return None if the record is not a grant.

    ``seen`` has the ids of the grants that this worker has taken. Without a free slot (``has_slot``), a grant waits and
    its key is not fetched, unless the grant has lapsed or was revoked.
    """
    grant = waiting.grant
    if grant is None:
        return None
    if waiting.may_be_repeated:  # first, because most other answers would say that the job has not run
        return Refuse("grant_repeated", "Kafka has lost or renumbered the pool's grants, so this one may have run")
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
    if waiting.record.key not in (
        grant.job_id.encode(),
        to_conversation_key(grant.agent_id, grant.correlation_id).encode(),
    ):
        return Refuse("grant_misrouted", f"the record's key is not the job id `{grant.job_id}`")
    if waiting.misplaced:
        problem = f"partition {waiting.record.partition} is wrong for job `{grant.job_id}`"
        return Refuse("grant_misrouted", f"{problem}; another worker may already have run it")
    handler_index = handlers.find(grant.topic)
    if handler_index is None:
        message = f"no handler in pool `{pool}` for topic `{grant.topic}`"
        return Refuse("no_handler", f"{message}; register one, or change the topic's pool")
    return handlers.apply_constraints(handler_index, judgement, grant.amount_usd)
