"""Check a verdict, whoever gave it: evidence, deadline, hashes, choices, edits, permits. Pure."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.policies.people.terms import LADDER_MAX
from sluicegate.policies.rules.constraints import ConstraintError
from sluicegate.processors.desk.rights import somebody_could_answer
from sluicegate.processors.desk.state import DeskTurn, Open, depends_much
from sluicegate.schemas.events import ApprovalRequest, Verdict, VerdictWord

EVIDENCE_ATTRIBUTES: Final = {"decision_ts": "decision_ts_ms"}
"""Fields of the evidence contract that have another name in a verdict."""
CHOICES: Final[dict[str, VerdictWord]] = {
    "release": "approve",
    "release_redacted": "approve",
    "destroy": "deny",
    "correct": "approve",
    "wrong": "deny",
    "harmful": "deny",
}
"""The choices for a held output or an audited job, and the verdict that each belongs to."""
ERRORS: Final = ("wrong", "harmful")
"""Findings that need an error class and a severity."""
ERROR_CLASS_CHARS_MAX: Final = 64


def missing_evidence(turn: DeskTurn, verdict: Verdict) -> list[str]:
    """The fields of the evidence contract that a verdict lacks. One may deny what one has not seen."""
    names = [name for name in turn.control.desk.evidence_fields if name != "shown_whole" or verdict.verdict != "deny"]
    return [name for name in names if getattr(verdict, EVIDENCE_ATTRIBUTES.get(name, name)) in (None, "", 0)]


def fault(
    turn: DeskTurn, verdict: Verdict, person: str, entry: Open | None, request: ApprovalRequest | None
) -> tuple[str | None, str]:
    """Why a signed verdict does not count, whoever gave it: (code, message), or (None, "")."""
    missing = missing_evidence(turn, verdict)
    if missing and turn.control.desk.reject_if_incomplete:
        if missing == ["shown_whole"]:
            return "incomplete", "the verdict lacks `shown_whole`; open the whole request first, and approve it there"
        return (
            "incomplete",
            f"the verdict lacks {', '.join(f'`{name}`' for name in missing)}; send it with these fields",
        )
    if verdict.approver_id not in (None, "", person):
        return "wrong_signer", f"signed by `{person}` but names `{verdict.approver_id}`; use your own name"
    if entry is not None and entry.outcome is not None:
        return "already_resolved", f"already {entry.outcome} by `{entry.by or 'the deadline'}`"
    if entry is None or request is None:
        return "unknown_request", f"there is no request `{verdict.request_id}`; list the open requests"
    late = turn.record.timestamp_ms >= entry.expires_at_ms and above(turn, entry, request) is None
    if late and (verdict.verdict == "approve" or not silence_approves(turn, entry, request)):
        # A late denial counts if the job would run without it, because `watch` may be late.
        return "expired", "the verdict came after the deadline, so the request expires"
    if verdict.job_hash not in (None, "", request.job_hash):
        return "hash_mismatch", "the verdict names another job than the request; look at the request again"
    if verdict.policy_snapshot not in (None, "", request.policy_snapshot):
        return "snapshot_mismatch", f"the request belongs to policy `{request.policy_snapshot}`; look at it again"
    if verdict.verdict == "approve" and verdict.shown_whole is False:
        return (
            "not_shown_whole",
            "only what was shown completely can be approved; deny it, or open it where all of it is shown",
        )
    said = (
        _choice_fault(verdict, request)
        or _error_fault(verdict)
        or _edit_fault(verdict, request)
        or _permit_fault(verdict, request)
    )
    return said or _constraint_fault(turn, verdict, request)


def above(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> str | None:
    """The queue that a request escalates to at its deadline; None if it ends then.

    The number of escalations is limited, because a request can also be moved down again.
    """
    if request.escalates_to is not None:
        return request.escalates_to
    climbs = request.on_timeout == "escalate" and entry.escalations < LADDER_MAX
    return turn.control.desk.above(entry.queue) if climbs else None


def silence_approves(turn: DeskTurn, entry: Open, request: ApprovalRequest) -> bool:
    """Whether a request is approved because nobody answered before its deadline.

    That needs somebody in its first queue who could have answered: an agent may name its only reviewer as the person it
    acts for. It also needs that nobody has claimed the request.
    """
    silent = not entry.votes and not entry.held_by(turn.at_ms)
    spared = request.on_timeout == "approve" and not depends_much(request) and silent
    return spared and somebody_could_answer(turn, msgspec.structs.replace(entry, queues=entry.queues[:1]), request)


def _choice_fault(verdict: Verdict, request: ApprovalRequest) -> tuple[str, str] | None:
    if not request.choices:
        return None if verdict.choice is None else ("bad_choice", "this request has no choices; approve or deny it")
    if request.kind == "step" and verdict.verdict == "deny" and verdict.choice is None:
        return None
    offered = ", ".join(f"`{choice}`" for choice in request.choices)
    if verdict.choice not in request.choices:
        return "bad_choice", f"`{verdict.choice or ''}` is not a choice here; choose one of {offered}"
    says = "approve" if request.kind == "step" else CHOICES.get(verdict.choice)
    if says != verdict.verdict:
        return "bad_choice", f"`{verdict.choice}` does not go with `{verdict.verdict}`; send the other verdict"
    return None


def _error_fault(verdict: Verdict) -> tuple[str, str] | None:
    """An error needs a class, a severity and a note. Other findings have no class and no severity."""
    if verdict.choice not in ERRORS:
        said = verdict.error_class is not None or verdict.severity is not None
        return ("bad_finding", "only an error has a class and a severity; leave them out") if said else None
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
        return "incomplete", f"`{verdict.choice}` needs {', '.join(f'`{name}`' for name in missing)}; say what is wrong"
    if len(verdict.error_class or "") > ERROR_CLASS_CHARS_MAX:
        return (
            "bad_finding",
            f"an error class has at most {ERROR_CLASS_CHARS_MAX} characters; put the rest into the note",
        )
    return None


def _edit_fault(verdict: Verdict, request: ApprovalRequest) -> tuple[str, str] | None:
    if (verdict.edits is None) != (not verdict.edited) or verdict.edited != sorted(set(verdict.edited)):
        return "bad_edits", "edits need the sorted list of their paths; send both or neither"
    if verdict.edited and verdict.verdict != "approve":
        return "bad_edits", "a denial cannot have edits; leave them out"
    beyond = ", ".join(f"`{path}`" for path in verdict.edited if path not in request.editable)
    return ("not_editable", f"{beyond} may not be edited; the request lists the paths that may") if beyond else None


def _permit_fault(verdict: Verdict, request: ApprovalRequest) -> tuple[str, str] | None:
    """An approval may permit later jobs only within the limits of the rules."""
    wanted, most = verdict.permit, request.permit
    if wanted is None:
        return None
    if most is None or verdict.verdict != "approve":
        return "beyond_permit", "this request cannot permit later jobs; approve it without a permit"
    over = [
        f"`{name}` at most {limit:g}"
        for name, asked, limit in (
            ("uses_max", wanted.uses_max, most.uses_max),
            ("lasts_sec", wanted.lasts_sec, most.lasts_sec),
            ("budget_usd", wanted.budget_usd, most.budget_usd),
        )
        if limit is not None and (asked is None or not 0 < asked <= limit)
    ]
    if wanted.budget_usd is not None and wanted.budget_usd <= 0:
        over.append("`budget_usd` above 0")
    return ("beyond_permit", f"the rules allow {', '.join(over)}; ask for that or less") if over else None


def _constraint_fault(turn: DeskTurn, verdict: Verdict, request: ApprovalRequest) -> tuple[str | None, str]:
    try:
        wanted = msgspec.json.decode(verdict.constraints, type=dict[str, Any])
        looser = turn.control.policy.is_tighter_or_equal(wanted, msgspec.json.decode(request.constraints))
    except (msgspec.MsgspecError, ConstraintError, RecursionError) as error:
        return "bad_constraints", f"the constraints cannot be read ({error}); send a JSON object of known constraints"
    if looser:
        names = ", ".join(f"`{name}`" for name in looser)
        return "looser", f"{names} would allow more than the policy does; a verdict may only allow less"
    return None, ""
