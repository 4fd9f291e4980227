"""What all parts of the desk write: notes, refusals, alarms, escalations and resolutions. Pure."""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.processors.desk.rights import somebody_is_there, somebody_may
from sluicegate.processors.desk.state import DeskTurn, Open, entry_name, let_go, timer_name
from sluicegate.schemas.events import (
    Alarmed,
    ApprovalRequest,
    Duty,
    Handling,
    Permit,
    RequestEscalated,
    RequestOpened,
    Resolution,
    ResolutionOutcome,
    Resolved,
    Verdict,
    VerdictRef,
    Viewed,
)
from sluicegate.schemas.ids import derived_id
from sluicegate.streams.keys.identity import Principal

INCIDENT_CODES: Final = (
    "bad_signature",
    "unknown_key",
    "unsigned",
    "wrong_signer",
    "misrouted",
    "stale",
    "hash_mismatch",
)
REMEMBERED_MS: Final = 30 * 24 * 3600 * 1000
"""How long a resolved request is kept, so that a late verdict is told who decided and when."""


def note(turn: DeskTurn, kind: str, detail: str, request: ApprovalRequest | None = None) -> None:
    """Journal an input that has no event of its own."""
    job_id = request.job_id if request else None
    turn.note(kind, detail, job_id, request.agent_id if request else None)


def alarm(turn: DeskTurn, code: str, message: str, entry: Open, request: ApprovalRequest) -> None:
    """Tell the leads what is wrong with a request."""
    turn.journal(
        Alarmed,
        code=code,
        message=message,
        request_id=request.request_id,
        job_id=request.job_id or None,
        queue=entry.queue,
    )


def find_somebody(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> None:
    """Escalate a request at once until somebody is there who may decide it, and tell the leads of each such queue."""
    while not somebody_is_there(turn, entry, request):
        code, why = "nobody_there", f"everybody in queue `{entry.queue}` who may decide this is away until it expires"
        if not somebody_may(turn, entry, request):
            code, why = "nobody_may_take", f"nobody in queue `{entry.queue}` may decide this"
        queue = turn.control.desk.above(entry.queue)
        rest = "add people, or hand it over" if queue is None else f"it goes on to `{queue}`"
        alarm(turn, code, f"{why}; {rest}", entry, request)
        if queue is None or queue in entry.queues:
            return
        escalate(turn, request, entry, queue, why=why)


def refuse(
    turn: DeskTurn,
    subject: str,
    ref: str,
    code: str,
    message: str,
    entry: Open | None,
    principal: str | None,
    *,
    authenticated: bool = True,
) -> None:
    """Refuse an input with the reason. If the request is resolved, the refusal says who decided it."""
    turn.refuse(
        job_id=entry.job_id if entry else "",
        agent_id=entry.agent_id if entry else "",
        subject=subject,
        code=code,
        message=message,
        incident=code in INCIDENT_CODES,
        authenticated=authenticated,
        principal=principal,
        ref=ref,
        winner=entry.by if entry and entry.outcome else None,
        winner_at_ms=entry.resolved_at_ms if entry and entry.outcome else None,
    )


def signed(turn: DeskTurn, desk: str, kind: str, wrong: str, of: str) -> tuple[Principal | None, str | None, str]:
    """Who signed an input, and why it does not count: (principal, code or None, message).

    ``kind`` is the kind of principal that may sign it, ``wrong`` the message for others, ``of`` names the input.
    """
    checked = turn.checked()
    if checked.code is None and (checked.principal is None or checked.principal.kind != kind):
        return checked.principal, "wrong_signer", wrong
    if checked.code is None and turn.key != desk:
        return checked.principal, "misrouted", f"written under key `{turn.key}`; the key of {of} must be its desk"
    who = checked.principal if checked.code is None and kind == "person" else None
    if who is not None and turn.control.desk.must_log_in(who.id, turn.record.timestamp_ms):
        return who, "login_expired", "you have no valid login at the provider; log in on the reviewers' page first"
    return checked.principal, checked.code, checked.message


def spoken(
    turn: DeskTurn, event: Verdict | Viewed | Handling | Duty, subject: str, ref: str, entry: Open | None
) -> str | None:
    """The enrolled person who signed the input. None if it was refused."""
    wrong = f"a {subject} must be signed by an enrolled person"
    principal, code, message = signed(turn, event.desk, "person", wrong, f"a {subject}")
    person = principal.id if principal is not None and principal.kind == "person" else None
    if code is None:
        return person
    key_id = None if principal is None else principal.key_id
    refuse(turn, subject, ref, code, message, entry, key_id, authenticated=person is not None)
    return None


def escalates_at_ms(turn: DeskTurn, request: ApprovalRequest) -> int:
    """When a request that enters a queue now escalates; 0 if it does not."""
    after_ms = turn.control.desk.escalate_after_ms
    return 0 if after_ms is None or request.escalates_to is not None else turn.at_ms + after_ms


def put_on_desk(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> None:
    """Open a request: it now waits for people, and its timer runs."""
    turn.card.count_open(entry, 1)
    turn.put(entry_name(request.request_id), entry)
    turn.journal(
        RequestOpened,
        request_id=request.request_id,
        kind=request.kind,
        queue=entry.queue,
        job_id=request.job_id,
        agent_id=request.agent_id,
        submission_seq=request.submission_seq,
        topic=request.topic,
        title=request.title,
        reason=request.reason,
        expires_at_ms=entry.expires_at_ms,
        tier=request.tier,
        escalates_at_ms=entry.escalates_at_ms or None,
    )
    turn.arm(timer_name(request.request_id), entry.wakes_at_ms)


def escalate(
    turn: DeskTurn, request: ApprovalRequest, entry: Open, queue: str, by: str | None = None, why: str | None = None
) -> None:
    """Escalate a request to another queue and start its timer again. Whoever holds it keeps it."""
    before = entry.queue
    entry.escalations += 1
    entry.queues = [each for each in entry.queues if each != queue] + [queue]
    entry.escalates_at_ms = escalates_at_ms(turn, request)
    turn.put(entry_name(request.request_id), entry)
    turn.journal(
        RequestEscalated,
        request_id=request.request_id,
        kind=request.kind,
        job_id=request.job_id,
        agent_id=request.agent_id,
        queue_before=before,
        queue=queue,
        number=entry.escalations,
        expires_at_ms=entry.expires_at_ms,
        by=by,
        note=why,
        escalates_at_ms=entry.escalates_at_ms or None,
    )
    turn.arm(timer_name(request.request_id), entry.wakes_at_ms)


def resolve(
    turn: DeskTurn,
    request: ApprovalRequest,
    entry: Open,
    outcome: ResolutionOutcome,
    by: str | None,
    verdicts: list[VerdictRef],
    constraints: str,
    said: Verdict | None = None,
    permit: Permit | None = None,
) -> None:
    """End a request. Only this function writes resolutions."""
    choice = None if said is None else said.choice
    for person in list(entry.claims):
        let_go(turn, request.request_id, entry, person)
    resolved = turn.journal(
        Resolved,
        request_id=request.request_id,
        job_id=request.job_id,
        agent_id=request.agent_id,
        outcome=outcome,
        by=by,
        choice=choice,
        kind=request.kind,
        queue=entry.queue,
        tier=request.tier,
        waited_ms=turn.at_ms - request.created_at_ms,
        open_since_ms=turn.card.open_since_ms(),  # with this request, because its second review may open next
    )
    resolution = Resolution(
        request_id=request.request_id,
        kind=request.kind,
        origin=request.origin,
        job_id=request.job_id,
        agent_id=request.agent_id,
        outcome=outcome,
        choice=choice,
        verdicts=verdicts,
        rules=request.rules if outcome == "approved" else [],
        constraints=constraints,
        job_hash=request.job_hash,
        policy_snapshot=request.policy_snapshot,
        policy_digest=request.policy_digest,
        attempt=request.attempt,
        resolved_at_ms=turn.at_ms,
        desk_seq=resolved.seq,
        edits=None if said is None else said.edits,
        edited_by=by if said is not None and said.edited else None,
        edited=[] if said is None else said.edited,
        error_class=None if said is None else said.error_class,
        severity=None if said is None else said.severity,
        permit=permit,
        of_request_id=entry.of_request_id,
    )
    turn.send("approval.resolutions", request.reply_key, resolution, derived_id("resolution", request.request_id))
    turn.card.count_open(entry, -1)
    closed = msgspec.structs.replace(entry, request=b"", votes=[], outcome=outcome, by=by, resolved_at_ms=turn.at_ms)
    closed.forget_at_ms = turn.at_ms + REMEMBERED_MS
    turn.put(entry_name(request.request_id), closed)
    turn.retire(entry_name(request.request_id), closed.forget_at_ms)
