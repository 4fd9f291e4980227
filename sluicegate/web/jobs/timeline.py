"""Turn a job's history into the timeline on its page, in the user's language. Pure.

For example, a job that waits for approval has entries with these headings:

    Submitted by supporter
    Policy asks for approval
    Sent to reviewers
    Waiting for a person

Most entries come from the index, so there is a timeline even without ClickHouse.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

import msgspec

from sluicegate.processors.base.context import PAYLOAD_ERASED
from sluicegate.schemas.ids import NOT_A_PERSON
from sluicegate.web.index.job_details import JobDetails
from sluicegate.web.index.jobs import CONFIRMED
from sluicegate.web.jobs.records import AuditRecords
from sluicegate.web.site import ui_text
from sluicegate.web.site.job_text import BASIS_LABELS, DECISIONS, OUTCOMES, TONES
from sluicegate.web.site.language import N_, _

_REQUEST_HEADINGS: Final = {
    "output": N_("Output quarantined"),
    "audit": N_("Sampled for an audit"),
    "second_review": N_("Selected for a second review"),
    "break_glass": N_("Sent for review after emergency access"),
    "lost_attempt": N_("Its worker was lost, so a person was asked"),
}
_OUTPUT_HEADINGS: Final = {"ALLOW": N_("Output reviewed and passed on"), "REDACT": N_("Output reviewed and redacted")}
_OBSERVED_HEADINGS: Final = {
    "REDACT": N_("Output passed on in observe mode; review would otherwise have redacted it"),
    "QUARANTINE": N_("Output passed on in observe mode; review would otherwise have held it"),
}
_PENDING_HEADINGS: Final = {
    "paused": N_("Waiting for the gate"),
    "waiting": N_("Waiting for a person"),
    "queued": N_("Waiting for the result"),
}


class TimelineEntry(msgspec.Struct):
    """One entry of a timeline. ``at_ms`` is 0 for the step that is still pending.

    ``text`` comes from Sluicegate or the policy. ``quote`` is what somebody else wrote, such as a reviewer's reason.
    ``tone`` names the entry's colour.
    """

    at_ms: int
    heading: str
    tone: str = ""
    text: str = ""
    quote: str | None = None
    rules: Sequence[str] = ()
    request_id: str | None = None
    permit_id: str | None = None


def build_timeline(details: JobDetails, records: AuditRecords, name_of: Callable[[str], str]) -> list[TimelineEntry]:
    """Return the entries in order. Workers, escalations and the output review come only from ``records``."""
    job = details.job
    entries = [
        TimelineEntry(job.at_ms, _("Submitted by {agent}", agent=job.agent)),
        *map(_describe_decision, details.judgements),
        *_describe_reviews(details, name_of),
        *_describe_hold_and_grant(details),
        *_describe_execution(records),
    ]
    is_denied_by_policy = job.outcome == "denied" and job.ended_by == "policy"  # its decision is already an entry
    if job.ended_ms and not is_denied_by_policy:
        quote = None if job.ended_reason in [entry.quote for entry in entries] else job.ended_reason
        text = explain_withheld_output(details, records)
        entries.append(TimelineEntry(job.ended_ms, _(OUTCOMES[job.outcome]), TONES.get(job.outcome, ""), text, quote))
    entries.sort(key=lambda entry: entry.at_ms)
    return entries if job.ended_ms else [*entries, TimelineEntry(0, _(_PENDING_HEADINGS[job.outcome]))]


def explain_withheld_output(details: JobDetails, records: AuditRecords) -> str:
    """Say that the agent never got the job's output, which an outcome such as `succeeded` does not show; else empty."""
    held = [request for request in details.requests if request["kind"] == "output"]
    # Only the result shows an erasure that came before the output's review, or just before its release.
    has_erased_result = any(result.get("rule") == PAYLOAD_ERASED for result in records.get_bodies("Result"))
    if has_erased_result or any(map(_is_erased, held)):
        return _("This job was erased. Its output was withheld from the agent.")
    if held and held[-1]["outcome"] in ("denied", "expired", "withdrawn"):
        return _("This job ran, but its output was withheld from the agent.")
    return ""


def _is_erased(request: dict[str, Any]) -> bool:
    """Check whether an erasure ended a request. Every other withdrawal names the agent."""
    return request["outcome"] == "withdrawn" and request["ended_by"] is None


def _describe_decision(row: dict[str, Any]) -> TimelineEntry:
    text, decision = row["reason"], row["decision"]
    if row["would"] not in (None, decision):
        text = _("Without observe mode: {decision}", decision=_(DECISIONS[row["would"]]))
    return TimelineEntry(row["at_ms"], _(DECISIONS[decision]), TONES[decision], text, rules=row["rules"])


def _describe_reviews(details: JobDetails, name_of: Callable[[str], str]) -> Iterator[TimelineEntry]:
    for request in details.requests:
        heading = _(_REQUEST_HEADINGS.get(request["kind"], N_("Sent to reviewers")))
        text = _("Nobody has decided yet.")
        if request["ended_ms"]:
            waited_sec = request["waited_ms"] / 1000
            text = _("Waiting time: {time}", time=ui_text.format_duration(waited_sec))
        yield TimelineEntry(request["opened_ms"], heading, "wait", text, request_id=request["request_id"])
        if request["outcome"] == "expired":
            yield TimelineEntry(request["ended_ms"], _("Nobody answered in time"))
        elif _is_erased(request):
            yield TimelineEntry(request["ended_ms"], _("Request withdrawn because the job was erased"))
    for verdict in details.verdicts:
        name = name_of(verdict["person"])
        approved = verdict["verdict"] == "approve"
        heading = _("Approved by {name}", name=name) if approved else _("Denied by {name}", name=name)
        if verdict["verdict"] == CONFIRMED:
            approved, heading = True, _("{name} confirmed their own agent's work", name=name)
        if verdict["choice"]:
            heading = f"{name}: {ui_text.get_outcome_label(verdict['choice'])}"
        text = _("Changed in the payload: {paths}", paths=verdict["edited"]) if verdict["edited"] else ""
        tone = "good" if approved and verdict["choice"] not in ("wrong", "harmful") else "bad"
        yield TimelineEntry(verdict["at_ms"], heading, tone, text, verdict["reason"])


def _describe_hold_and_grant(details: JobDetails) -> Iterator[TimelineEntry]:
    job = details.job
    if job.held_ms:
        if job.held_by == "open_requests_max":
            reason = _("The agent had too many open requests.")
        else:
            reason = _("Paused: {scope}", scope=job.held_by)
        yield TimelineEntry(job.held_ms, _("On hold"), "wait", reason)
    has_permit = job.basis in ("permit", "user_permit")
    is_unapproved = job.basis in ("observe", "emergency", "timeout", "confirmed", "prompted", "model", "developer")
    about_intent = (request for request in details.requests if request["kind"] == "intent")
    deciders = [request["ended_by"] or "" for request in about_intent if request["outcome"] == "approved"]
    has_person = any(not decider.startswith(NOT_A_PERSON) for decider in deciders)
    is_own = job.basis == "developer"
    unapproved = N_("No independent person approved this job.") if is_own else N_("No person approved this job.")
    if job.basis_ms and (has_permit or is_unapproved):
        yield TimelineEntry(
            job.basis_ms,
            _(BASIS_LABELS[job.basis]),
            "wait",
            "" if has_person else _(unapproved),
            request_id=job.request_id if job.basis == "model" else None,
            permit_id=job.request_id if has_permit else None,
        )
    elif job.basis_ms:
        yield TimelineEntry(job.basis_ms, _("Allowed to run"), "good")


def _describe_execution(records: AuditRecords) -> Iterator[TimelineEntry]:
    runner_ids = {grant["grant_id"]: grant["runner_id"] for grant in records.get_bodies("Granted")}
    for row in records.rows:
        at_ms, event_type, body = row["at_ms"], row["type"], row["body"]
        if event_type == "Started" and body["grant_id"] in runner_ids:
            yield TimelineEntry(at_ms, _("A worker reported the start"), "accent", quote=body["worker_id"])
        elif event_type == "AttemptStarted" and runner_ids.get(body["grant_id"]) == body["worker_id"]:
            yield TimelineEntry(body["at_ms"], _("The agent claimed its grant"), "accent")
        elif event_type == "Granted" and body.get("after_lost_attempt"):
            yield TimelineEntry(body["at_ms"], _("Allowed to run"), "good")
        elif event_type == "AttemptEnded":
            heading = _("Attempt {number} ended without an output", number=body["attempt"])
            # The decision that follows has the append time of this event, and must be listed after it.
            yield TimelineEntry(at_ms - 1, heading, "bad", quote=body["detail"])
        elif event_type == "RequestEscalated":
            heading = N_("Now waits in {queue}") if body["is_routine"] else N_("Escalated to {queue}")
            yield TimelineEntry(body["at_ms"], _(heading, queue=body["queue"]), "wait", quote=body["note"])
        elif event_type == "Result" and body["output_safety_decision"] in _OUTPUT_HEADINGS:
            heading = (
                _OBSERVED_HEADINGS.get(body["observed_decision"]) or _OUTPUT_HEADINGS[body["output_safety_decision"]]
            )
            yield TimelineEntry(at_ms, _(heading), "good", ", ".join(body["classes"]))
