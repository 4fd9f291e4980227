"""Check the content of a verdict, whoever gave it. Pure.

These checks make sure that a verdict is about the job that was requested, and allows no more than the policy does. For
example, `check_verdict` refuses with these codes:

    hash_mismatch     the verdict names another job hash than the request
    not_shown_whole   the reviewer approves a request that was shown only in part
    not_editable      the reviewer edits a field that the rules do not list as `editable`
    looser            the reviewer raises a limit such as `max_runtime_sec`

`eligibility.py` checks whether the person may decide. This module also says what happens to a request at its deadline,
because that determines whether a late verdict still counts.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.policies.people.requests import check_permit, choose_maximum
from sluicegate.policies.people.terms import ESCALATION_CHAIN_MAX
from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.processors.desk.staffing import find_next_queue, is_silence_enough
from sluicegate.processors.desk.state import DeskContext, RequestEntry
from sluicegate.schemas.events import ApprovalRequest, Correction, Verdict, VerdictKind

EVIDENCE_ATTRIBUTES: Final = {"decision_ts": "decision_ts_ms"}
"""Fields of the evidence contract that have another name in a verdict."""
CHOICES: Final[dict[str, VerdictKind]] = {
    "release": "approve",
    "release_redacted": "approve",
    "destroy": "deny",
    "correct": "approve",
    "wrong": "deny",
    "harmful": "deny",
}
"""The choices for a held output or an audited job, and the verdict that each belongs to."""
ERROR_FINDINGS: Final = ("wrong", "harmful")
"""Findings that need an error class and a severity."""
ERROR_CLASS_CHARS_MAX: Final = 64


def find_missing_evidence(ctx: DeskContext, verdict: Verdict) -> list[str]:
    """Return the required evidence fields that a verdict lacks. A denial does not need `shown_whole`."""
    names = [name for name in ctx.control.desk.evidence_fields if name != "shown_whole" or verdict.verdict != "deny"]
    return [name for name in names if getattr(verdict, EVIDENCE_ATTRIBUTES.get(name, name)) in (None, "", 0)]


def check_verdict(
    ctx: DeskContext, verdict: Verdict, person: str, entry: RequestEntry | None, request: ApprovalRequest | None
) -> tuple[str | None, str]:
    """Return (code, message) if a signed verdict is invalid regardless of its signer's rights, else (None, "")."""
    missing = find_missing_evidence(ctx, verdict)
    if missing and ctx.control.desk.reject_if_incomplete:
        if missing == ["shown_whole"]:
            return "incomplete", "the verdict lacks `shown_whole`; open the whole request first, and approve it there"
        names = ", ".join(f"`{name}`" for name in missing)
        return "incomplete", f"the verdict lacks {names}; send it with these fields"
    if verdict.approver_id not in (None, "", person):
        return "wrong_signer", f"signed by `{person}` but names `{verdict.approver_id}`; use your own name"
    if entry is not None and entry.outcome is not None:
        return "already_resolved", entry.describe_end()
    if entry is None or request is None:
        return "unknown_request", f"there is no request `{verdict.request_id}`; list the open requests"
    late = ctx.record.timestamp_ms >= entry.expires_at_ms and get_escalation_queue(ctx, entry, request) is None
    # The request is still open if the timer is late. A late denial then counts if the timeout would approve the job.
    if late and (verdict.verdict == "approve" or not is_approved_on_timeout(ctx, entry, request)):
        return "expired", "the verdict came after the deadline, so the request expires"
    if verdict.job_hash not in (None, "", request.job_hash):
        return "hash_mismatch", "the verdict names another job than the request; look at the request again"
    if verdict.policy_snapshot not in (None, "", request.policy_snapshot):
        return "snapshot_mismatch", f"the request belongs to policy `{request.policy_snapshot}`; look at it again"
    content_fault = (
        _check_chat(ctx, verdict, request)
        or _check_choice(verdict, request)
        or check_error_finding(verdict.choice, verdict)
        or _check_edits(verdict, request)
        or _check_permit(verdict, request)
    )
    return content_fault or _check_constraints(ctx, verdict, request)


def get_escalation_queue(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> str | None:
    """Return the queue that a request escalates to at its deadline, or None if the request ends then.

    The number of escalations under `on_timeout: escalate` is limited. A request can be moved back to a lower queue, so
    it might otherwise never end.
    """
    if request.escalates_to is not None:
        return request.escalates_to
    can_escalate = request.on_timeout == "escalate" and entry.escalations < ESCALATION_CHAIN_MAX
    return find_next_queue(ctx, entry, request) if can_escalate else None


def is_approved_on_timeout(ctx: DeskContext, entry: RequestEntry, request: ApprovalRequest) -> bool:
    """Return whether a request is approved because nobody answered before its deadline.

    Its rule must say so, it must not be high-risk, and nobody may hold it or have given a verdict. Also, somebody in
    its first queue must have been on duty. Otherwise an agent could exclude its only reviewer, by naming them as
    the person it acts for, and wait for the timeout.
    """
    return request.on_timeout == "approve" and is_silence_enough(ctx, entry, request)


def _check_choice(verdict: Verdict, request: ApprovalRequest) -> tuple[str, str] | None:
    """Check that a verdict picks one of the request's choices, if it has any, and that the choice fits the verdict."""
    if not request.choices:
        return None if verdict.choice is None else ("bad_choice", "this request has no choices; approve or deny it")
    if request.kind == "step" and verdict.verdict == "deny" and verdict.choice is None:
        return None
    offered = ", ".join(f"`{choice}`" for choice in request.choices)
    if verdict.choice not in request.choices:
        return "bad_choice", f"`{verdict.choice or ''}` is not a choice here; choose one of {offered}"
    expected = "approve" if request.kind == "step" else CHOICES.get(verdict.choice)
    if expected != verdict.verdict:
        return "bad_choice", f"`{verdict.choice}` does not go with `{verdict.verdict}`; send the other verdict"
    return None


def check_error_finding(choice: str | None, verdict: Verdict | Correction) -> tuple[str, str] | None:
    """Check that an error finding has a class, a severity and a note, and that others have no class or severity."""
    if choice not in ERROR_FINDINGS:
        has_error_fields = verdict.error_class is not None or verdict.severity is not None
        return ("bad_finding", "only an error has a class and a severity; leave them out") if has_error_fields else None
    missing = [
        name
        for name, value in (
            ("error_class", (verdict.error_class or "").strip()),
            ("severity", verdict.severity),
            ("reason", (verdict.reason or "").strip()),
        )
        if not value
    ]
    if missing:
        return "incomplete", f"`{choice}` needs {', '.join(f'`{name}`' for name in missing)}; say what is wrong"
    if len(verdict.error_class or "") > ERROR_CLASS_CHARS_MAX:
        return (
            "bad_finding",
            f"an error class has at most {ERROR_CLASS_CHARS_MAX} characters; put the rest into the note",
        )
    return None


def _check_edits(verdict: Verdict, request: ApprovalRequest) -> tuple[str, str] | None:
    """Check the list of edited paths. The new values are encrypted, so the gate checks those later."""
    if (verdict.edits is None) != (not verdict.edited) or verdict.edited != sorted(set(verdict.edited)):
        return "bad_edits", "edits need the sorted list of their paths; send both or neither"
    if verdict.edited and verdict.verdict != "approve":
        return "bad_edits", "a denial cannot have edits; leave them out"
    forbidden = ", ".join(f"`{path}`" for path in verdict.edited if path not in request.editable)
    if forbidden:
        return "not_editable", f"{forbidden} may not be edited; the request lists the paths that may"
    return None


def _check_chat(ctx: DeskContext, verdict: Verdict, request: ApprovalRequest) -> tuple[str, str] | None:
    if verdict.in_chat and not ctx.control.policy.may_decide_in_chat(request.kind, request.tier or "high"):
        return "not_in_chat", "the policy does not let a chat decide this request; use the web UI"
    return None


def _check_permit(verdict: Verdict, request: ApprovalRequest) -> tuple[str, str] | None:
    """Check that a permit for later jobs stays within the limits of the rules."""
    if verdict.permit is None:
        return None
    maximum = choose_maximum(verdict.permit, request.permit, request.conversation_permit)
    if maximum is None or verdict.verdict != "approve":
        return "beyond_permit", "this request cannot permit later jobs; approve it without a permit"
    if verdict.edited:
        return "beyond_permit", "a permit is for the job as it was submitted; leave out the edits or the permit"
    fault = check_permit(verdict.permit, maximum)
    return None if fault is None else ("beyond_permit", fault)


def _check_constraints(ctx: DeskContext, verdict: Verdict, request: ApprovalRequest) -> tuple[str | None, str]:
    """Check that the reviewer's constraints are no looser than those of the request."""
    try:
        requested = msgspec.json.decode(verdict.constraints, type=dict[str, Any])
        looser = ctx.control.policy.find_loosened_constraints(requested, msgspec.json.decode(request.constraints))
    except (msgspec.MsgspecError, ConstraintError, RecursionError) as error:
        return "bad_constraints", f"the constraints cannot be read ({error}); send a JSON object of known constraints"
    if requested and request.kind == "step":
        return (
            "bad_constraints",
            "this step is no job, so nothing would enforce a limit; approve it as it is, or deny it",
        )
    if "max_amount_usd" in requested and (paying := [one.step for one in request.unlocks if one.has_amount]):
        return "bad_constraints", f"this limit would not bind the later step `{paying[0]}`; approve as it is, or deny"
    if looser:
        names = ", ".join(f"`{name}`" for name in looser)
        return "looser", f"{names} would allow more than the policy does; a verdict may only allow less"
    return None, ""
