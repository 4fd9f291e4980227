"""Check that the events of a job are in an order in which the gate and output review can have written them.

Each event can look valid on its own although the sequence is a forgery. For example, here every grant has an approval,
but one approved payment runs twice:

    Decision(REQUIRE_APPROVAL), Granted(attempt=1), Result, Granted(attempt=2), Result

A proof lacks the state of the job's agent, so the steps cannot be replayed. Instead, two small state machines follow
the part of the steps that depends only on the job: which input the job is waiting for, and which events may answer that
input. `_Submission` mirrors `processors/gate/step.py`, and `_Attempt` mirrors `processors/outputs/step.py`. Together
they ensure that a grant is used once, that a new attempt begins only after the previous one has ended, and that a job
ends as its verdicts and its result say. This module is pure.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby, pairwise
from typing import Final, Literal

from sluicegate.processors.base.context import PAYLOAD_ERASED
from sluicegate.processors.gate.state import BY_LOST_RECORDS
from sluicegate.processors.outputs.content_review import RELEASE_REDACTED
from sluicegate.processors.outputs.review import RELEASE
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import (
    AGENT_POOL,
    BY_FAILSAFE,
    BY_KAFKA,
    BY_USER,
    CLOSED_BY_REVIEW,
    GRANT_WITHDRAWN_DETAIL,
    derive_id,
)
from sluicegate.schemas.job_events import REPORTED_OUTCOMES

GATE_EVENTS: Final = (
    *(ev.Decision, ev.Granted, ev.Held, ev.Compared, ev.LookupAwaited, ev.AttemptLost),
    *(ev.Reopened, ev.Closed, ev.ConfirmationRecorded),
)
REVIEW_EVENTS: Final = (ev.AttemptStarted, ev.AttemptReopened, ev.AttemptEnded, ev.Quarantined, ev.Result)
_RELEASES: Final[dict[str | None, str]] = {RELEASE: "ALLOW", RELEASE_REDACTED: "REDACT"}
"""The decision of output review by a reviewer's choice. Any other choice withholds the output."""
_ENDS_BEFORE_START: Final = ("lapsed", "revoked", "exceeded")
_ENDS_AFTER_START: Final = ("lapsed", "lost", "overran")


def iter_order_faults(records: ProvenRecords) -> Iterator[str]:
    """Yield the faults in the order of the job's events. The texts are not escaped.

    Each state machine stops at its first fault, because the state is unknown after that.
    """
    own = sorted(records.list_own(ev.SubmissionEvent), key=lambda event: event.seq)
    from_gate = [event for event in own if isinstance(event, GATE_EVENTS)]
    from_review = [event for event in own if isinstance(event, REVIEW_EVENTS)]
    for events in (from_gate, from_review):
        if any(earlier.seq == later.seq for earlier, later in pairwise(events)):
            yield "two events of the job have the same number"

    # An answer is the list of consecutive events that one input has caused.
    answers = [list(events) for _, events in groupby(from_gate, key=lambda event: event.cause)]
    distinct_causes = {repr(answer[0].cause) for answer in answers}
    if len(distinct_causes) < len(answers):
        yield "the gate has answered one input twice"
    submission: _Submission | None = None
    for answer in answers:
        first = answer[0]
        # An agent may use a job id again after the idempotency window. That begins a new submission.
        if submission is None or (submission.phase == "closed" and first.seq == first.submission_seq):
            submission = _Submission(records, first.seq)
        fault = submission.apply(answer)
        if fault:
            yield fault
            break

    attempts = {granted.grant_id: _Attempt(records, granted) for granted in records.list_own(ev.Granted)}
    for event in from_review:
        attempt = attempts.get(event.grant_id)
        fault = "ran without a grant" if attempt is None else attempt.apply(event)
        if fault:
            yield f"attempt {event.attempt} {fault}"
            break


class _Submission:
    """One submission of the job, as the gate sees it.

    The methods whose names begin with `_accept` return whether the gate can have written the given events, and if so
    move to the next phase. Where several answers are possible, they are tried in turn with ``or``.
    """

    def __init__(self, records: ProvenRecords, first_seq: int) -> None:
        self._records, self._first_seq = records, first_seq
        self.phase: Literal["new", "held", "asked", "confirming", "granted", "closed"] = "new"
        self._request_id: str | None = None
        self._decision: ev.Decision | None = None
        self._granted: ev.Granted | None = None
        self._awaits_answer = False
        self._lookup_ids: Sequence[str] = ()
        self._is_lost = False
        """Whether a worker was lost. Then the job may have taken effect, and every other end is `unknown`."""
        self._is_overdue = False
        """Whether an agent that runs the job itself has not reported in time. A late report reopens the job."""

    def apply(self, events: Sequence[ev.SubmissionEvent]) -> str | None:
        """Apply the gate's answer to one input. Return why it does not fit, or None."""
        _, cause = self._records.get_cause(events[0]) or (None, None)
        # A timer is the only input that does not name its job.
        is_own_input = isinstance(cause, ev.TimerFired) or (cause is not None and self._records.is_own(cause))
        is_same_submission = all(event.submission_seq == self._first_seq for event in events)
        if is_own_input and is_same_submission and self._accept_answer(cause, events):
            return None
        last = events[-1]
        source = type(cause).__name__ if cause else "no input"
        if isinstance(last, ev.Closed):
            by = f" by {last.by}" if last.by else ""
            return f"the job's end, `{last.outcome}`{by}, does not fit its result, its verdicts or its attempts"
        if isinstance(last, ev.Granted):
            return f"attempt {last.attempt} was granted although the job was running, waiting or over"
        return f"`{type(last).__name__}` number {last.seq} cannot be the gate's answer to `{source}` at that point"

    def _accept_answer(self, cause: ev.Event | None, events: Sequence[ev.SubmissionEvent]) -> bool:
        is_current = self._granted is not None and getattr(cause, "grant_id", None) == self._granted.grant_id
        if self.phase not in ("new", "closed") and getattr(events[0], "by", None) == BY_FAILSAFE:
            return self._accept_close(events, "unknown" if self.phase == "granted" else "withdrawn")
        match self.phase, cause:
            case "held" | "confirming", ev.TimerFired() if self.phase == "confirming" or self._awaits_answer:
                return self._accept_close(events, "expired", "gate")
            case ("new", ev.Intent()) | (
                "held",
                ev.TimerFired() | ev.ComparisonAnswered() | ev.Relayed() | ev.LookupAnswer(),
            ):
                is_awaited = not isinstance(cause, ev.LookupAnswer) or cause.lookup_id in self._lookup_ids
                return is_awaited and self._accept_progress(events)
            case "held" | "confirming", ev.Withdrawal():
                return self._accept_close(events, "withdrawn", f"agent/{events[0].agent_id}")
            case _, ev.Confirmation() as confirmation:
                return self._accept_confirmation(confirmation, events)
            case "asked", ev.Resolution() as resolution if resolution.request_id == self._request_id:
                return self._accept_resolution(resolution, events)
            case "granted", ev.Result() as result if is_current:
                outcome = result.outcome
                return (
                    self._accept_close(events, outcome, CLOSED_BY_REVIEW) and getattr(events[0], "reason", None) is None
                )
            case "granted", ev.AttemptEnded() as ended if is_current:
                return self._accept_attempt_end(ended, events)
            case "closed", ev.AttemptReopened() if is_current and self._is_overdue:
                self.phase, self._is_overdue = "granted", False
                return [type(event) for event in events] == [ev.Reopened]
        return False

    def _accept_confirmation(self, confirmation: ev.Confirmation, events: Sequence[ev.SubmissionEvent]) -> bool:
        recorded, *rest = events
        if not isinstance(recorded, ev.ConfirmationRecorded) or recorded.answer != confirmation.answer:
            return False
        if self.phase != "confirming":
            # The job went ahead when the agent reported that it had prompted its user. Only the user's yes can follow.
            return not rest and confirmation.answer == "confirmed"
        if confirmation.answer == "declined":
            return self._accept_close(rest, "denied", BY_USER)
        return self._accept_progress(rest)

    def _accept_resolution(self, resolution: ev.Resolution, events: Sequence[ev.SubmissionEvent]) -> bool:
        if resolution.is_erased:
            return resolution.outcome == "withdrawn" and self._accept_close(events, "withdrawn", "gate")
        if resolution.is_passed_on:  # The gate judges the job again, to ask the agent's user.
            return resolution.outcome == "withdrawn" and self._accept_progress(events)
        if resolution.outcome == "approved":
            if self._accept_progress(events):
                return True
            # The gate denies an approved job if the reviewer's edits do not fit the payload.
            return resolution.edits is not None and self._accept_close(events, "denied", "gate")
        if resolution.outcome == "denied":
            denial = self._records.find_last_verdict(resolution.request_id)
            return denial is not None and self._accept_close(events, "denied", f"person/{denial.approver_id}", denial)
        if resolution.outcome == "expired" or resolution.kind == "lost_attempt":
            return self._accept_close(events, resolution.outcome, "desk")
        return self._accept_close(events, resolution.outcome, f"agent/{resolution.agent_id}")

    def _accept_attempt_end(self, ended: ev.AttemptEnded, events: Sequence[ev.SubmissionEvent]) -> bool:
        if ended.outcome == "revoked":
            # A retry that joins a cancelled job makes the gate replace the grant that the worker has refused.
            may_go_on = ended.detail == GRANT_WITHDRAWN_DETAIL
            return self._accept_close(events, "withdrawn") or (may_go_on and self._accept_progress(events))
        if ended.outcome in ("overran", "exceeded"):
            return self._accept_close(events, "failed", "worker")
        if ended.outcome == "lapsed":
            return self._accept_close(events, "lapsed", "gate") or self._accept_progress(events)
        # The attempt was lost, so nobody knows whether the job took effect.
        if self._granted is not None and self._granted.pool == AGENT_POOL:
            self._is_overdue = True
            return self._accept_close(events, "unknown", "gate")
        self._is_lost = True
        match events:
            case [ev.AttemptLost() as lost]:
                self.phase, self._request_id = "asked", lost.request_id
                return True
        if self._accept_close(events, "withdrawn"):
            return True
        return self._is_retry_safe(events[0]) and self._accept_progress(events)

    def _is_retry_safe(self, answer: ev.SubmissionEvent) -> bool:
        """Return whether the policy lets a lost job run again without asking a person."""
        decision = answer if isinstance(answer, ev.Decision) else self._decision
        if decision is None:
            return False
        policies = self._records.list_policies()
        # The events of a waiting job do not name their policy, so for those any policy in the proof may have applied.
        if not isinstance(answer, (ev.Held, ev.Compared, ev.LookupAwaited)):
            policies = [policy for policy in policies if policy.snapshot_digest == decision.policy_digest]
        return any(policy.get_action(decision.topic).retry_safe for policy in policies)

    def _accept_progress(self, events: Sequence[ev.SubmissionEvent]) -> bool:
        """Accept what the gate can write about a job that is free to go on: a hold, a decision, a grant or an end."""
        self._lookup_ids = ()
        match events:
            case [ev.LookupAwaited() as waiting]:
                self.phase, self._awaits_answer, self._lookup_ids = "held", False, waiting.lookup_ids
            case [ev.Held() | ev.Compared()]:
                self.phase, self._awaits_answer = "held", isinstance(events[0], ev.Compared)
            case [ev.Decision() as decision, *rest] if decision.after_lost_attempt == self._is_lost:
                return self._accept_decision(decision, rest)
            case [ev.Granted() as granted]:
                grant_id = derive_id("grant", granted.agent_id, granted.job_id, granted.attempt, granted.seq - 1)
                if (granted.attempt, granted.grant_id) != (self._count_attempts() + 1, grant_id):
                    return False
                self.phase, self._granted = "granted", granted
            case _:
                return self._accept_close(events, "withdrawn") or self._accept_close(events, "lapsed", BY_KAFKA)
        return True

    def _accept_decision(self, decision: ev.Decision, rest: Sequence[ev.SubmissionEvent]) -> bool:
        """Accept a decision, and the ``rest`` of the events in the same answer."""
        self._decision = decision
        if decision.decision == "DENY":
            if self._is_lost:  # An earlier attempt may have taken effect, so the gate also writes how the job ends.
                return self._accept_close(rest, "denied", "policy")
            self.phase = "closed"
        elif decision.request_id is None and decision.asks != "user":
            # Nobody is asked, so the grant follows at once, unless Kafka does not let the gate write it.
            if [type(event) for event in rest] == [ev.Granted]:
                return self._accept_progress(rest)
            return self._accept_close(rest, "lapsed", BY_KAFKA)
        elif decision.request_id:
            self.phase = "asked"
        else:
            self.phase = "confirming"
        self._request_id = decision.request_id
        return not rest

    def _count_attempts(self) -> int:
        return 0 if self._granted is None else self._granted.attempt

    def _accept_close(
        self,
        events: Sequence[ev.SubmissionEvent],
        outcome: str,
        by: str | None = None,
        quoted: ev.VerdictAccepted | None = None,
    ) -> bool:
        """Accept a single `Closed` event with this outcome.

        The event must name ``by`` and repeat the reason of the verdict ``quoted``, where these are given.
        """
        if self._is_lost and outcome not in REPORTED_OUTCOMES:
            outcome = "unknown"
        if len(events) != 1:
            return False
        closed = events[0]
        if getattr(closed, "by", None) == BY_LOST_RECORDS and outcome not in REPORTED_OUTCOMES:
            outcome, by, quoted = "unknown", None, None  # the report says that the reason for this end is not proven
        if not isinstance(closed, ev.Closed) or (closed.outcome, closed.attempt) != (outcome, self._count_attempts()):
            return False
        if by is not None and closed.by != by:
            return False
        if quoted is not None and not self._has_reason_of(closed, quoted):
            return False
        self.phase = "closed"
        return True

    def _has_reason_of(self, closed: ev.Closed, verdict: ev.VerdictAccepted) -> bool:
        if self._is_lost:  # The gate appends a remark about the lost attempt to the reviewer's reason.
            return (closed.reason or "").startswith(verdict.reason or "")
        return closed.reason == verdict.reason


class _Attempt:
    """One grant, as output review sees it."""

    def __init__(self, records: ProvenRecords, granted: ev.Granted) -> None:
        self._records, self._granted = records, granted
        self._last: ev.SubmissionEvent = granted

    def apply(self, event: ev.AttemptRunning | ev.AttemptEnded | ev.Quarantined | ev.Result) -> str | None:
        """Apply the next event of the attempt. Return why it does not fit, or None."""
        granted = self._granted
        previous = self._last
        self._last = event
        _, cause = self._records.get_cause(event) or (None, None)
        named = (event.attempt, event.submission_seq, getattr(event, "topic", granted.topic))
        if named != (granted.attempt, granted.submission_seq, granted.topic):
            return "is not the one that was granted"
        match previous, event:
            case ev.Granted(), ev.AttemptStarted(is_assumed=True) if not isinstance(cause, ev.Started):
                return None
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
        return f"cannot have `{type(event).__name__}` after `{type(previous).__name__}`: a grant is for one run"

    def _is_released_as_decided(self, held: ev.Quarantined, resolution: ev.Resolution, result: ev.Result) -> bool:
        """Return whether the result of a held output is what the last verdict on its request has chosen."""
        if not self._records.is_own(resolution) or not held.request_id == resolution.request_id == result.request_id:
            return False
        verdict = None
        if resolution.outcome in ("approved", "denied"):
            verdict = self._records.find_last_verdict(held.request_id)
        choice = by = reason = None
        if verdict is not None:
            choice, reason = verdict.choice, verdict.reason
            by = verdict.decider if verdict.is_own_work else f"person/{verdict.approver_id}"
        # An output that was erased in the meantime is withheld, whatever the reviewer has chosen.
        is_erased = result.rule == PAYLOAD_ERASED
        decision = "QUARANTINE" if is_erased else _RELEASES.get(choice, "QUARANTINE")

        follows_verdict = (result.choice, result.by, result.output_safety_decision) == (choice, by, decision)
        is_same_output = (result.output_hash, result.succeeded) == (held.output_hash, held.succeeded)
        leaks_withheld_output = not result.is_released and (result.output, result.result_hash) != (None, "")
        alters_released_output = decision == "ALLOW" and result.result_hash != held.output_hash
        keeps_reason = is_erased or not reason or result.reason == reason
        if leaks_withheld_output or alters_released_output:
            return False
        return follows_verdict and is_same_output and keeps_reason
