"""The desk: every approval request ends in exactly one resolution. One state per desk. Pure.

All requests, claims and verdicts of a tenant come here in one order. So limits per person hold over all queues, and if
two people decide at once, the second is told who was first.

A verdict counts if an enrolled person signed it (`resolve`), its evidence is complete and matches the request
(`faults`), the person may decide (`rights`), and it came before the deadline. Everything else that people do with
requests is in `handling`, rests and delegations in `duty`, second reviews in `second`. What the gate asks about the
jobs of all agents is in `others`, and who has logged in is in `logins`.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.processors.desk import duty as desk_duty
from sluicegate.processors.desk import handling as desk_handling
from sluicegate.processors.desk import others
from sluicegate.processors.desk.faults import above, silence_approves
from sluicegate.processors.desk.logins import apply_logins, on_login
from sluicegate.processors.desk.resolve import (
    alarm,
    escalate,
    escalates_at_ms,
    find_somebody,
    note,
    put_on_desk,
    refuse,
    resolve,
    signed,
    spoken,
)
from sluicegate.processors.desk.rights import place_of
from sluicegate.processors.desk.state import (
    DeskCard,
    DeskTurn,
    Open,
    asked,
    duty_of,
    entry_name,
    entry_of,
    timer_name,
)
from sluicegate.processors.desk.verdicts import on_verdict
from sluicegate.processors.turn.turn import Handlers, Processor
from sluicegate.schemas.events import (
    ActionEnded,
    Alarm,
    Alarmed,
    ApprovalRequest,
    Comparison,
    Duty,
    Handling,
    LoginChecked,
    RequestAnswered,
    RequestTitle,
    RequestTitled,
    RequestWithdrawn,
    TimerFired,
    Verdict,
    VerdictRef,
    ViewAccepted,
    Viewed,
)
from sluicegate.streams.contract.topics import DAY_MS

# --- requests


def on_request(turn: DeskTurn, request: ApprovalRequest) -> None:
    """Take a request and arm its deadline."""
    if turn.key != request.desk:
        turn.refuse(
            job_id=request.job_id,
            agent_id=request.agent_id,
            subject="request",
            code="misrouted",
            message=f"written under key `{turn.key}`; the key of a request must be its desk",
            incident=True,
            ref=request.request_id,
        )
        return
    if entry_of(turn, request.request_id) is not None:
        note(turn, "request", f"{request.request_id} is already known", request)
        return
    light = msgspec.structs.replace(
        request,
        payload=msgspec.structs.replace(request.payload, content=b"", nonce=b""),
        context=None,
        raw=None,
        output=None,
        redaction_details=[],
        facts=[],
    )
    entry = Open(
        request=turn.codec.encode(light),
        job_id=request.job_id,
        agent_id=request.agent_id,
        queues=[request.queue],
        described=request.queue in turn.control.desk.queues,
        expires_at_ms=request.expires_at_ms,
        asked_on_day=turn.record.timestamp_ms // DAY_MS,
        latest_ms=request.expires_at_ms + request.extension_sec * 1000,
    )
    turn.card.last_asked_on_day = entry.asked_on_day
    entry.escalates_at_ms = escalates_at_ms(turn, request)
    put_on_desk(turn, entry, light)
    find_somebody(turn, entry, light)


def on_withdrawn(turn: DeskTurn, event: RequestWithdrawn) -> None:
    """The origin no longer needs a decision."""
    entry, request = asked(turn, event.request_id)
    if entry is None or request is None:
        note(turn, "withdrawal", f"{event.request_id} is not open")
        return
    if request.origin != event.origin:
        note(turn, "withdrawal", f"{event.request_id} does not come from `{event.origin}`", request)
        return
    resolve(turn, request, entry, "withdrawn", request.agent_id, [], request.constraints)


def on_answered(turn: DeskTurn, event: RequestAnswered) -> None:
    """The agent has answered a question. Reviewers read the answer in `approval.requests`."""
    _, request = asked(turn, event.request_id)
    detail = event.question_id if request else f"{event.question_id}: {event.request_id} is not open"
    note(turn, "answer", detail, request)


def on_title(turn: DeskTurn, event: RequestTitle) -> None:
    """Pass the title of an edited job on to those who read the journal."""
    turn.journal(RequestTitled, request_id=event.request_id, title=event.title)


# --- time


def on_timer(turn: DeskTurn, event: TimerFired) -> None:
    """The timer of a request has fired: escalate it, or end it at its deadline."""
    request_id = event.timer_id.removeprefix("expire/")
    entry, request = asked(turn, request_id)
    if entry is None or request is None:
        note(turn, "timer", "not armed")
        return
    if turn.at_ms < entry.wakes_at_ms:
        turn.arm(timer_name(request_id), entry.wakes_at_ms)
        note(turn, "timer", "early", request)
    elif turn.at_ms >= entry.expires_at_ms:
        _overdue(turn, entry, request)
    else:
        _up(turn, entry, request)


def _up(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> None:
    """Escalate a request that has waited too long in its queue."""
    queue = turn.control.desk.above(entry.queue)
    if queue is not None:
        escalate(turn, request, entry, queue)
        find_somebody(turn, entry, request)
        return
    entry.escalates_at_ms = 0
    turn.put(entry_name(request.request_id), entry)
    alarm(
        turn,
        "top_of_ladder",
        f"nobody decides this request, and there is no queue above `{entry.queue}`",
        entry,
        request,
    )
    turn.arm(timer_name(request.request_id), entry.wakes_at_ms)


def _overdue(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> None:
    """Nobody answered in time: escalate the request, approve it if a rule says so, or let it expire."""
    queue = above(turn, entry, request)
    if queue is not None:
        period_ms = max(1_000, request.expires_at_ms - request.created_at_ms)
        entry.expires_at_ms = turn.at_ms + period_ms
        entry.latest_ms = max(entry.latest_ms, entry.expires_at_ms)
        escalate(turn, request, entry, queue)
        find_somebody(turn, entry, request)
    elif silence_approves(turn, entry, request):
        rule = next(iter(request.rules), None)
        by = "policy:default" if rule is None else f"policy:{rule.layer}/{rule.id}"
        evidence = VerdictRef(
            verdict_id="",
            approver_id=by,
            verdict="approve",
            decision_ts_ms=turn.at_ms,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            reason="nobody answered in time, and the rule approves it then",
        )
        resolve(turn, request, entry, "approved", by, [evidence], request.constraints)
    else:
        resolve(turn, request, entry, "expired", None, [], request.constraints)


# --- people


def on_viewed(turn: DeskTurn, event: Viewed) -> None:
    """Record that a person views the masked content. The key store gives the key only for such a record."""
    entry, request = asked(turn, event.request_id)
    said = spoken(turn, event, "view", event.view_id, entry)
    if said is None:
        return
    code = None
    if event.approver_id != said:
        code, message = (
            "wrong_signer",
            f"signed by `{said}` but names `{event.approver_id}`; use your own name",
        )
    elif entry is None or request is None:
        code, message = "unknown_request", f"there is no open request `{event.request_id}`; list the open requests"
    elif request.kind != "output":
        code, message = "nothing_masked", "this request has no masked content"
    else:
        place = place_of(turn, entry, request, said, duty_of(turn, said))
        if isinstance(place, tuple) and place[0] != "already_voted":  # only people who may decide it may see it
            code, message = place
    if code is not None or request is None:
        refuse(turn, "view", event.view_id, code or "unknown_request", message, entry, f"person/{said}")
        return
    turn.journal(
        ViewAccepted,
        request_id=event.request_id,
        job_id=request.job_id,
        view_id=event.view_id,
        approver_id=said,
    )


def on_alarm(turn: DeskTurn, event: Alarm) -> None:
    """Journal an alarm from oversight."""
    principal, code, message = signed(turn, event.desk, "oversight", "only oversight can send alarms", "an alarm")
    if code is not None:
        refuse(turn, "alarm", event.alarm_id, code, message, None, None if principal is None else principal.key_id)
        return
    turn.journal(
        Alarmed,
        code=event.code,
        message=event.message,
        queue=event.queue,
        person=event.person,
        measured_sec=event.measured_sec,
        target_sec=event.target_sec,
    )


HANDLERS: Final[Handlers[DeskCard]] = {
    ("approval.requests", ApprovalRequest): on_request,
    ("approval.requests", RequestWithdrawn): on_withdrawn,
    ("approval.requests", RequestAnswered): on_answered,
    ("approval.requests", RequestTitle): on_title,
    ("approval.requests", Comparison): others.on_comparison,
    ("approval.requests", ActionEnded): others.on_ended,
    ("approval.verdicts", Verdict): on_verdict,
    ("approval.verdicts", Viewed): on_viewed,
    ("approval.verdicts", Handling): desk_handling.on_handling,
    ("approval.verdicts", Duty): desk_duty.on_duty,
    ("approval.verdicts", Alarm): on_alarm,
    ("approval.verdicts", LoginChecked): on_login,
    ("timer.fired.desk", TimerFired): on_timer,
}
PROCESSOR: Final = Processor("desk", "approval.events", DeskCard, HANDLERS, begin=apply_logins)
