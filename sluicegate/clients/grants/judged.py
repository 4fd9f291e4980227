"""Whether a worker may start what a grant allows: who signed it, where it stands, and who can run it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from sluicegate.clients.grants.grants import signature_fault
from sluicegate.clients.grants.handlers import Handlers
from sluicegate.clients.grants.intake import Waiting
from sluicegate.clients.handler.judging import Judgement, Refuse, Start, Wait, WorkerControl, judge_grant
from sluicegate.schemas.events import Grant
from sluicegate.schemas.sealing import Keyring
from sluicegate.streams.keys.identity import Verifier


def scope_of(grant: Grant) -> tuple[str, str, list[str], str]:
    """What operators' commands are compared with: agent, topic, risk tags and job."""
    return grant.agent_id, grant.topic, grant.judged_tags, grant.job_id


def revocation_of(grant: Grant, control: WorkerControl) -> str | None:
    """Who has revoked a grant, in words; None if nobody has."""
    by = control.revoked(grant.control_offset, *scope_of(grant))
    return None if by is None else f"`{by.by}` revoked `{by.scope}` (command `{by.command_id}`)"


def judged(
    found: Waiting,
    now_ms: int,
    seen: Collection[str],
    control: WorkerControl,
    tenant: str,
    pool: str,
    gates: Mapping[str, Verifier],
    keys: Keyring,
    handlers: Handlers,
    *,
    room: bool,
) -> Judgement | None:
    """What to do with a waiting grant; None for a record that is not one. ``seen`` are the ids of earlier grants.

    Without ``room`` for another job a grant waits, unless its time is over or it was revoked. No key is asked for then.
    """
    grant = found.grant
    if grant is None:
        return None
    revoked = revocation_of(grant, control)
    if not room and revoked is None and now_ms <= grant.start_by_ms:
        return Wait("no room")
    fault = signature_fault(found.record, tenant, gates, control.members)
    if fault is not None:
        return Refuse(*fault)
    paused = control.paused(*scope_of(grant))
    judgement = judge_grant(grant, now_ms, seen, paused, tenant=tenant, pool=pool, keys=keys, revoked=revoked)
    if not isinstance(judgement, Start):
        return judgement
    if found.record.key != grant.job_id.encode():
        return Refuse("grant_misrouted", f"the record's key is not the job id `{grant.job_id}`")
    if found.misplaced:
        where = f"partition {found.record.partition} is wrong for job `{grant.job_id}`"
        return Refuse("grant_misrouted", f"{where}; another worker may already have run it")
    number = handlers.find(grant.topic)
    if number is None:
        message = f"no handler in pool `{pool}` for topic `{grant.topic}`"
        return Refuse("no_handler", f"{message}; register one, or change the topic's pool")
    return handlers.hold(number, judgement)
