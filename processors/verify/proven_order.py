"""Check that the events of a job are in an order that the gate and output review can have written. Pure.

A proof lacks the state of the job's agent, so the steps cannot be replayed. This follows the part of them that needs
only the job: which input it waited for, and what may answer that input. So a grant is used once, another attempt needs
the end of the one before, and a job ends as its verdicts and its result say.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from typing import Final, Literal

from sluicegate.processors.base.context import PAYLOAD_ERASED
from sluicegate.processors.outputs.content_review import RELEASE_REDACTED
from sluicegate.processors.outputs.review import RELEASE
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import AGENT_POOL, BY_KAFKA, BY_USER, CLOSED_BY_REVIEW, derive_id

GATE_EVENTS: Final = (
    *(ev.Decision, ev.Granted, ev.Held, ev.Compared, ev.AttemptLost),
    *(ev.Reopened, ev.Closed, ev.ConfirmationRecorded),
)
REVIEW_EVENTS: Final = (ev.AttemptStarted, ev.AttemptReopened, ev.AttemptEnded, ev.Quarantined, ev.Result)
_RELEASES: Final[dict[str | None, str]] = {RELEASE: "ALLOW", RELEASE_REDACTED: "REDACT"}
"""The decision of output review by a reviewer's choice. Any other choice withholds the output."""
_ENDS_BEFORE_START: Final = ("lapsed", "revoked", "exceeded")
_ENDS_AFTER_START: Final = ("lapsed", "lost", "overran")


def iter_order_faults(records: ProvenRecords) -> Iterator[str]:
    """Yield the first fault of each submission and of each attempt. The texts are not escaped."""
    own = records.list_own(ev.SubmissionEvent)
    from_gate = sorted((one for one in own if isinstance(one, GATE_EVENTS)), key=lambda one: one.seq)
    from_review = sorted((one for one in own if isinstance(one, REVIEW_EVENTS)), key=lambda one: one.seq)
    for events in (from_gate, from_review):
        if any(one.seq == later.seq for one, later in pairwise(events)):
            yield "two events of the job have the same number"
    answers = [[*events] for _, events in groupby(from_gate, key=lambda one: one.cause)]
    if len({repr(events[0].cause) for events in answers}) < len(answers):
        yield "the gate has answered one input twice"
    submission: _Submission | None = None
    for events in answers:
        if submission is None or (submission.phase == "closed" and events[0].seq == events[0].submission_seq):
            submission = _Submission(records, events[0].seq)
        if fault := submission.apply(events):
            yield fault
            break
    grants = {one.grant_id: _Attempt(records, one) for one in records.list_own(ev.Granted)}
    for event in from_review:
        attempt = grants.get(event.grant_id)
        if fault := "ran without a grant" if attempt is None else attempt.apply(event):
            yield f"attempt {event.attempt} {fault}"
            break


class _Submission:
    """One submission of the job, as the gate sees it."""

    def __init__(self, records: ProvenRecords, first_seq: int) -> None:
        self._records, self._first_seq = records, first_seq
        self.phase: Literal["new", "held", "asked", "confirming", "granted", "closed"] = "new"
        self._request_id: str | None = None
        self._decision: ev.Decision | None = None
        self._granted: ev.Granted | None = None
        self._is_lost = False
        """Whether a worker was lost. Then the job may have taken effect, and every other end is `unknown`."""
        self._is_overdue = False

    def apply(self, events: Sequence[ev.SubmissionEvent]) -> str | None:
        """Take the gate's answer to one input. Return why it does not fit, or None."""
        cause = (self._records.get_cause(events[0]) or (None, None))[1]
        is_own = isinstance(cause, ev.TimerFired) or (cause is not None and self._records.is_own(cause))
        if is_own and all(one.submission_seq == self._first_seq for one in events) and self._follows(cause, events):
            return None
        last, source = events[-1], type(cause).__name__ if cause else "no input"
        if isinstance(last, ev.Closed):
            by = f" by {last.by}" if last.by else ""
            return f"the job's end, `{last.outcome}`{by}, does not fit its result, its verdicts or its attempts"
        if isinstance(last, ev.Granted):
            return f"attempt {last.attempt} was granted although the job was running, waiting or over"
        return f"`{type(last).__name__}` number {last.seq} cannot be the gate's answer to `{source}` at that point"

    def _follows(self, cause: ev.Event | None, events: Sequence[ev.SubmissionEvent]) -> bool:
        is_current = self._granted is not None and getattr(cause, "grant_id", None) == self._granted.grant_id
        match self.phase, cause:
            case ("new", ev.Intent()) | ("held", ev.TimerFired() | ev.ComparisonAnswered()):
                return self._proceed(events)
            case "held" | "confirming", ev.Withdrawal():
                return self._close(events, "withdrawn", f"agent/{events[0].agent_id}")
            case "confirming", ev.TimerFired():
                return self._close(events, "expired", "gate")
            case _, ev.Confirmation() as confirmation:
                return self._follow_confirmation(confirmation, events)
            case "asked", ev.Resolution() as resolution if resolution.request_id == self._request_id:
                return self._follow_resolution(resolution, events)
            case "granted", ev.Result() as result if is_current:
                outcome = "succeeded" if result.succeeded else "failed"
                return self._close(events, outcome, CLOSED_BY_REVIEW) and getattr(events[0], "reason", None) is None
            case "granted", ev.AttemptEnded() as ended if is_current:
                return self._follow_attempt(ended, events)
            case "closed", ev.AttemptReopened() if is_current and self._is_overdue:
                self.phase, self._is_overdue = "granted", False
                return [type(one) for one in events] == [ev.Reopened]
        return False

    def _follow_confirmation(self, confirmation: ev.Confirmation, events: Sequence[ev.SubmissionEvent]) -> bool:
        recorded, *rest = events
        if not isinstance(recorded, ev.ConfirmationRecorded) or recorded.answer != confirmation.answer:
            return False
        if self.phase != "confirming":  # the user's yes, after the job was let go on the report of the question
            return not rest and confirmation.answer == "confirmed"
        return self._close(rest, "denied", BY_USER) if confirmation.answer == "declined" else self._proceed(rest)

    def _follow_resolution(self, resolution: ev.Resolution, events: Sequence[ev.SubmissionEvent]) -> bool:
        agent, last = f"agent/{resolution.agent_id}", self._records.find_last_verdict(resolution.request_id)
        if resolution.is_erased:
            return resolution.outcome == "withdrawn" and self._close(events, "withdrawn", "gate")
        if resolution.outcome == "approved":
            return self._proceed(events) or (resolution.edits is not None and self._close(events, "denied", "gate"))
        if resolution.outcome == "denied":
            return last is not None and self._close(events, "denied", f"person/{last.approver_id}", last)
        is_desks = resolution.outcome == "expired" or resolution.kind == "lost_attempt"
        return self._close(events, resolution.outcome, "desk" if is_desks else agent)

    def _follow_attempt(self, ended: ev.AttemptEnded, events: Sequence[ev.SubmissionEvent]) -> bool:
        if ended.outcome == "revoked":
            return self._close(events, "withdrawn")
        if ended.outcome in ("overran", "exceeded"):
            return self._close(events, "failed", "worker")
        if ended.outcome == "lapsed":
            return self._close(events, "lapsed", "gate") or self._proceed(events)
        if self._granted is not None and self._granted.pool == AGENT_POOL:
            self._is_overdue = True
            return self._close(events, "unknown", "gate")
        self._is_lost = True
        match events:
            case [ev.AttemptLost() as lost]:
                self.phase, self._request_id = "asked", lost.request_id
                return True
        return self._close(events, "withdrawn") or (self._is_retry_safe(events[0]) and self._proceed(events))

    def _is_retry_safe(self, answer: ev.SubmissionEvent) -> bool:
        """Return whether the policy lets a lost job run again unasked. A job that is held does not name that policy."""
        decision = answer if isinstance(answer, ev.Decision) else self._decision
        return decision is not None and any(
            policy.get_action(decision.topic).retry_safe
            for policy in self._records.list_policies()
            if isinstance(answer, (ev.Held, ev.Compared)) or policy.snapshot_digest == decision.policy_digest
        )

    def _proceed(self, events: Sequence[ev.SubmissionEvent]) -> bool:
        """Take what the gate writes about a job that is free to go on. It may have been revoked or withdrawn."""
        match events:
            case [ev.Held() | ev.Compared()]:
                self.phase = "held"
            case [ev.Decision() as decision, *rest] if decision.after_lost_attempt == self._is_lost:
                self._decision = decision
                if decision.decision == "DENY" and self._is_lost:
                    return self._close(rest, "denied", "policy")
                if decision.decision != "DENY" and decision.request_id is None and not decision.asks_user:
                    is_granted = [type(one) for one in rest] == [ev.Granted]
                    return self._proceed(rest) if is_granted else self._close(rest, "lapsed", BY_KAFKA)
                waits: Literal["asked", "confirming"] = "asked" if decision.request_id else "confirming"
                self.phase, self._request_id = "closed" if decision.decision == "DENY" else waits, decision.request_id
                return not rest
            case [ev.Granted() as granted]:
                grant_id = derive_id("grant", granted.agent_id, granted.job_id, granted.attempt, granted.seq - 1)
                if (granted.attempt, granted.grant_id) != (self._count_attempts() + 1, grant_id):
                    return False
                self.phase, self._granted = "granted", granted
            case _:
                return self._close(events, "withdrawn") or self._close(events, "lapsed", BY_KAFKA)
        return True

    def _count_attempts(self) -> int:
        return 0 if self._granted is None else self._granted.attempt

    def _close(
        self,
        events: Sequence[ev.SubmissionEvent],
        outcome: str,
        by: str | None = None,
        quoted: ev.VerdictAccepted | None = None,
    ) -> bool:
        """Take this end, with the reason of the ``quoted`` verdict. Without ``by`` it may name anybody."""
        outcome = "unknown" if self._is_lost and outcome not in ("succeeded", "failed") else outcome
        match events:
            case [ev.Closed() as closed] if (closed.outcome, closed.attempt) == (outcome, self._count_attempts()):
                if by not in (None, closed.by) or (quoted is not None and not self._quotes(closed, quoted)):
                    return False
                self.phase = "closed"
                return True
        return False

    def _quotes(self, closed: ev.Closed, verdict: ev.VerdictAccepted) -> bool:
        if self._is_lost:  # the gate adds that in words of its own
            return (closed.reason or "").startswith(verdict.reason or "")
        return closed.reason == verdict.reason


class _Attempt:
    """One grant, as output review sees it."""

    def __init__(self, records: ProvenRecords, granted: ev.Granted) -> None:
        self._records, self._granted = records, granted
        self._last: ev.SubmissionEvent = granted

    def apply(self, event: ev.AttemptRunning | ev.AttemptEnded | ev.Quarantined | ev.Result) -> str | None:
        """Take the next event of the attempt. Return why it does not fit, or None."""
        granted, last, self._last = self._granted, self._last, event
        cause = (self._records.get_cause(event) or (None, None))[1]
        named = (event.attempt, event.submission_seq, getattr(event, "topic", granted.topic))
        if named != (granted.attempt, granted.submission_seq, granted.topic):
            return "is not the one that was granted"
        match last, event:
            case ev.Granted(), ev.AttemptStarted():
                is_granted = cause is granted or (
                    isinstance(cause, ev.Started)
                    and (cause.grant_id, cause.job_hash) == (granted.grant_id, granted.job_hash)
                )
                return None if is_granted else "has started another job than the granted one"
            case ev.Granted(), ev.AttemptEnded(has_started=False) as ended if ended.outcome in _ENDS_BEFORE_START:
                return None
            case ev.AttemptRunning(), ev.AttemptEnded(has_started=True) as ended if ended.outcome in _ENDS_AFTER_START:
                return None
            case ev.AttemptRunning(), ev.Quarantined() | ev.Result(request_id=None, choice=None, by=None):
                return None
            case ev.AttemptEnded(outcome="lost"), ev.AttemptReopened() if granted.pool == AGENT_POOL:
                return None
            case ev.Quarantined() as held, ev.Result() as result:
                is_decided = isinstance(cause, ev.Resolution) and self._is_released_as_decided(held, cause, result)
                return None if is_decided else "has a held output that was not released as people decided"
        return f"cannot have `{type(event).__name__}` after `{type(last).__name__}`: a grant is for one run"

    def _is_released_as_decided(self, held: ev.Quarantined, resolution: ev.Resolution, result: ev.Result) -> bool:
        is_answered = resolution.outcome in ("approved", "denied")
        verdict = self._records.find_last_verdict(held.request_id) if is_answered else None
        choice, by = (None, None) if verdict is None else (verdict.choice, f"person/{verdict.approver_id}")
        is_erased = result.rule == PAYLOAD_ERASED
        decision = "QUARANTINE" if is_erased else _RELEASES.get(choice, "QUARANTINE")
        return (
            self._records.is_own(resolution)
            and held.request_id == resolution.request_id == result.request_id
            and (result.choice, result.by, result.output_safety_decision) == (choice, by, decision)
            and (result.output_hash, result.succeeded) == (held.output_hash, held.succeeded)
            and (result.is_released or (result.output, result.result_hash) == (None, ""))
            and (decision != "ALLOW" or result.result_hash == held.output_hash)
            and (is_erased or verdict is None or not verdict.reason or result.reason == verdict.reason)
        )
