"""What happened to a job, step by step, in the reader's language. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

import msgspec

from sluicegate.web.index.case import Case
from sluicegate.web.index.search import Job
from sluicegate.web.jobs.evidence import Records
from sluicegate.web.site import words
from sluicegate.web.site.job_words import BASES, DECISIONS, OUTCOMES, TONES
from sluicegate.web.site.language import N_, _

_OPENED: Final = {
    "output": N_("Output quarantined"),
    "audit": N_("Drawn for an audit"),
    "second_review": N_("Drawn for a second review"),
    "break_glass": N_("Sent for review after emergency access"),
    "lost_attempt": N_("Its worker was lost, so a person was asked"),
}
_REVIEWED: Final = {"ALLOW": N_("Output reviewed and passed on"), "REDACT": N_("Output reviewed and redacted")}
_OBSERVED: Final = {
    "REDACT": N_("Output passed on; once enforced, review would redact it"),
    "QUARANTINE": N_("Output passed on; once enforced, review would hold it"),
}
_TO_COME: Final = {
    "paused": N_("Waits for the gate"),
    "waiting": N_("Waits for a person"),
    "queued": N_("Waits for its result"),
}


class Step(msgspec.Struct):
    """One step; ``at_ms`` is 0 if it is still to come. ``text`` is ours or the policy's, ``quote`` somebody else's."""

    at_ms: int
    heading: str
    tone: str = ""
    text: str = ""
    quote: str | None = None
    rules: Sequence[str] = ()
    request_id: str | None = None


def story(case: Case, records: Records, name_of: Callable[[str], str]) -> list[Step]:
    """The steps in order. Only ``records`` tell of workers, escalations and the review of the output."""
    job = case.job
    steps = [
        Step(job.at_ms, _("Asked by {agent}", agent=job.agent)),
        *map(_judged, case.judgements),
        *_people(case, name_of),
        *_permitted(job),
        *_ran(records),
    ]
    if job.ended_ms and not (job.outcome == "denied" and job.ended_by == "policy"):
        quote = None if job.ended_reason in [each.quote for each in steps] else job.ended_reason
        steps.append(Step(job.ended_ms, _(OUTCOMES[job.outcome]), TONES.get(job.outcome, ""), quote=quote))
    steps.sort(key=lambda step: step.at_ms)
    return steps if job.ended_ms else [*steps, Step(0, _(_TO_COME[job.outcome]))]


def _judged(row: dict[str, Any]) -> Step:
    text, word = row["reason"], row["decision"]
    if row["would"] not in (None, word):
        text = _("Without observe mode: {decision}", decision=_(DECISIONS[row["would"]]))
    return Step(row["at_ms"], _(DECISIONS[word]), TONES[word], text, rules=row["rules"])


def _people(case: Case, name_of: Callable[[str], str]) -> Iterator[Step]:
    for request in case.requests:
        heading, text = _(_OPENED.get(request["kind"], N_("Sent to reviewers"))), _("Nobody has decided yet.")
        if request["ended_ms"]:
            text = _("Waiting time: {time}", time=words.lasting((request["ended_ms"] - request["opened_ms"]) / 1000))
        yield Step(request["opened_ms"], heading, "wait", text, request_id=request["request_id"])
        if request["outcome"] == "expired":
            yield Step(request["ended_ms"], _("Nobody answered in time"))
    for said in case.verdicts:
        name, agreed = name_of(said["person"]), said["verdict"] == "approve"
        heading = _("Approved by {name}", name=name) if agreed else _("Denied by {name}", name=name)
        if said["choice"]:
            heading = f"{name}: {words.outcome(said['choice'])}"
        text = _("Changed in the payload: {paths}", paths=said["edited"]) if said["edited"] else ""
        tone = "good" if agreed and said["choice"] not in ("wrong", "harmful") else "bad"
        yield Step(said["at_ms"], heading, tone, text, said["reason"])


def _permitted(job: Job) -> Iterator[Step]:
    if job.held_ms:
        full = job.held_by == "open_requests_max"
        why = _("The agent had too many open requests.") if full else _("Paused: {scope}", scope=job.held_by)
        yield Step(job.held_ms, _("On hold"), "wait", why)
    if job.granted_ms and job.basis in ("observe", "permit", "emergency", "timeout"):
        earlier = job.request_id if job.basis == "permit" else None
        yield Step(job.granted_ms, _(BASES[job.basis]), "wait", _("No person approved this job."), request_id=earlier)
    elif job.granted_ms:
        yield Step(job.granted_ms, _("Permitted to run"), "good")


def _ran(records: Records) -> Iterator[Step]:
    grants = {each["grant_id"] for each in records.bodies("Granted")}
    for row in records.rows:
        at_ms, kind, body = row["at_ms"], row["type"], row["body"]
        if kind == "Started" and body["grant_id"] in grants:
            yield Step(at_ms, _("A worker reported the start"), "accent", quote=body["worker_id"])
        elif kind == "AttemptEnded":
            heading = _("Attempt {number} ended without an output", number=body["attempt"])
            yield Step(at_ms, heading, "bad", quote=body["detail"])
        elif kind == "RequestEscalated":
            yield Step(body["at_ms"], _("Escalated to {queue}", queue=body["queue"]), "wait", quote=body["note"])
        elif kind == "Result" and body["output_safety_decision"] in _REVIEWED:
            heading = _OBSERVED.get(body["observed_decision"]) or _REVIEWED[body["output_safety_decision"]]
            yield Step(at_ms, _(heading), "good", ", ".join(body["classes"]))
