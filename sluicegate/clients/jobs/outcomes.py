"""Work out a job's decision and outcome from the events that its agent may read. Pure.

`JobFold` receives the events of one job, and answers with the values that `Pending` returns:

    Decision(ALLOW)                       `judged` is a `Judged`, and `outcome` is still None
    Result(succeeded=True, output=...)    `outcome` is Outcome("succeeded", value=...)

An outcome is a value, not an exception, and `denied`, `expired` and `withdrawn` are three different outcomes.

A job id can be used more than once, so an event counts only if it is about the agent's own submission: the gate's
answer must name the offset of the agent's intent. Otherwise somebody could write invalid records under the job's id,
and make the agent believe that its job was refused.
"""

from __future__ import annotations

import base64
import json
from typing import Any, Final, Literal, TypeVar

import msgspec

from sluicegate.schemas.errors import BadInput, KeyErased
from sluicegate.schemas.events import (
    READING_EVENTS,
    Answered,
    Asked,
    Cause,
    Closed,
    ConfirmationRecorded,
    Decision,
    DecisionKind,
    Event,
    Grant,
    Granted,
    Held,
    JobOutcome,
    LookupAwaited,
    NotWithdrawn,
    Questioned,
    ReadingEvent,
    RedactionDetail,
    Refused,
    Repeated,
    Result,
    SafetyDecision,
    Sealed,
    SubmissionEvent,
)
from sluicegate.schemas.ids import CLOSED_BY_REVIEW
from sluicegate.schemas.sealing import Keyring, NoKeyring
from sluicegate.streams.contract.topics import INTENTS
from sluicegate.streams.views.jobs import OUTCOMES, JobState, JobView, apply

UNKNOWN_POSITION: Final = -1
NOT_WITHDRAWN: Final = "not_withdrawn"
"""The code of `NotCancelled` if the withdrawal came too late."""
E = TypeVar("E", bound=SubmissionEvent)


class Judged(msgspec.Struct, frozen=True, kw_only=True):
    """The policy's latest decision about a job.

    Attributes:
        job_id: The id of the job.
        decision: `ALLOW`, `ALLOW_WITH_CONSTRAINTS`, `REQUIRE_APPROVAL` or `DENY`.
        reason: The readable reason.
        rules: The rules that determined it, each as `layer/id`.
        missing: The facts that rules asked for and that were not known.
        constraints: The limits within which the job may run, by name.
        request_id: The approval request, if a person is asked.
        policy_snapshot: The name of the policy that decided.
        mode: `enforce`, or `observe` if the decision is only recorded.
        code: Set if the submission itself was invalid.
        done: Always true; it distinguishes this from a `Handle`.

    Example:
        ```python
        judged = job.decision()
        if judged.done and judged.decision == "DENY":
            print(judged.reason)
        ```
    """

    job_id: str
    decision: DecisionKind
    reason: str
    rules: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    constraints: dict[str, Any] = {}
    request_id: str | None = None
    policy_snapshot: str | None = None
    mode: str = "enforce"
    code: str | None = None
    asks: Asked | None = None
    """Who was last asked about the job: `nobody`, `user`, `model` or `reviewers`. None if it was not judged."""
    again: bool = False
    """Whether this is the answer to an earlier submission of the job. `Agent.find` then has its rules and ids."""
    break_glass: str | None = None
    """The emergency access command that lets the job run without approval."""
    permit_id: str | None = None
    """The permit under which the job runs without a question; the first one, if it needs several."""
    done: Literal[True] = True


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """How a job ended.

    Attributes:
        job_id: The id of the job.
        outcome: `succeeded`, `failed`, `denied`, `expired` (nobody approved it in time), `withdrawn`, `lapsed` (no
            worker started it in time), `unknown` (its worker disappeared) or `interrupted` (the agent ran it itself,
            and paused or cancelled it).
        value: The JSON that the handler returned, after review; None if it did not run.
        reason: Why it ended as it did, for people.
        by: Who or what decided it.
        code: The same reason as a machine-readable code.
        review: What the review of the output decided.
        redactions: What that review removed.
        basis: Why the job could run, such as `policy`, `permit`, `reviewers` or `timeout`; empty without a grant.
        message: The `message` of the rules that have denied the job, which the model may pass on; empty without one.
        done: Always true; it distinguishes this from a `Handle`.

    Example:
        ```python
        outcome = job.result()
        if outcome.done:
            print(outcome.value if outcome.succeeded else outcome.reason)
        ```
    """

    job_id: str
    outcome: JobOutcome
    value: Any = None
    reason: str | None = None
    by: str | None = None
    code: str | None = None
    review: SafetyDecision | None = None
    redactions: tuple[RedactionDetail, ...] = ()
    basis: tuple[str, ...] = ()
    message: str = ""
    done: Literal[True] = True

    @property
    def succeeded(self) -> bool:
        """Whether the job ran without an error."""
        return self.outcome == "succeeded"


class NotCancelled(msgspec.Struct, frozen=True, kw_only=True):
    """The job could not be cancelled, for example because it has already started.

    Attributes:
        job_id: The id of the job.
        code: The error code.
        reason: The readable reason.
        done: Always true; it distinguishes this from a `Handle`.

    Example:
        ```python
        if isinstance(job.cancel("no longer needed"), NotCancelled):
            print(job.result())
        ```
    """

    job_id: str
    code: str
    reason: str
    done: Literal[True] = True


class OpenQuestion(msgspec.Struct, frozen=True, kw_only=True):
    """A reviewer's question about a job that waits for approval.

    Attributes:
        job_id: The id of the job.
        request_id: The id of its approval request.
        question_id: The id of the question.
        text: What the reviewer asks.
        done: Always true; it distinguishes this from a `Handle`.

    Example:
        ```python
        if question := job.question(timeout_sec=30):
            agent.answer(question, "the release branch")
        ```
    """

    job_id: str
    request_id: str
    question_id: str
    text: str
    done: Literal[True] = True


class Handle(msgspec.Struct, frozen=True, kw_only=True):
    """A job that has not ended yet. Store its `text`, and later call `Agent.resume` with it, in any process.

    Its other fields say where in Kafka to resume reading; do not rely on them.

    Attributes:
        agent_id: The agent that submitted the job.
        job_id: The id of the job.
        done: Always false; it distinguishes this from an answer.

    Example:
        ```python
        saved = job.handle.text
        print(agent.resume(saved).result())
        ```
    """

    agent_id: str
    job_id: str
    job_hash: str = ""
    partition: int = UNKNOWN_POSITION
    offset: int = UNKNOWN_POSITION
    decisions_from: int = 0
    results_from: int = 0
    done: Literal[False] = False

    @property
    def text(self) -> str:
        """The handle as a string."""
        return base64.urlsafe_b64encode(msgspec.json.encode(self)).decode()

    def at(self, partition: int, offset: int) -> Handle:
        """The same handle with the offset of the intent."""
        return msgspec.structs.replace(self, partition=partition, offset=offset)

    @staticmethod
    def parse(text: str) -> Handle:
        """Read a handle from its ``text``. Raises BadInput."""
        try:
            return msgspec.json.decode(base64.urlsafe_b64decode(text), type=Handle)
        except (ValueError, msgspec.MsgspecError):
            raise BadInput(f"`{text[:40]}` is not a job handle; use the value of `Handle.text`") from None

    @staticmethod
    def of_job(agent_id: str, job_id: str) -> Handle:
        """A handle from a job id alone. It selects the latest job with that id."""
        return Handle(agent_id=agent_id, job_id=job_id)


def _is_at_position(cause: Cause, topic: str, partition: int, offset: int) -> bool:
    return cause.topic == topic and cause.partition == partition and cause.offset == offset


class Submission:
    """The events of one use of a job id. ``view`` has the job's state, and the stored events have the details."""

    def __init__(self) -> None:
        self.view = JobView()
        self.job_hash = ""
        """The hash of the submitted content, even if a reviewer has edited it; empty until an event names it."""
        self.decision: Decision | None = None
        self.title_event: ReadingEvent | None = None
        self.closed: Closed | None = None
        self.result: Result | None = None
        self.confirmation: ConfirmationRecorded | None = None
        self.granted_seq = 0
        """The `seq` of the last grant. Questions before it are no longer open."""
        self.questions: dict[str, Questioned] = {}
        self.answered: set[str] = set()

    def apply(self, event: SubmissionEvent | Grant) -> None:
        """Process one of its events."""
        self.view = apply(self.view, event)
        if isinstance(event, READING_EVENTS) and event.reading is not None:
            self.title_event = _pick_later(self.title_event, event)
        match event:
            case Decision():
                self.decision = _pick_later(self.decision, event)
                self.job_hash = event.submitted_hash or event.job_hash
            case Held() if event.cause.topic == INTENTS or not self.job_hash:
                self.job_hash = event.job_hash
            case LookupAwaited():
                self.job_hash = event.job_hash
            case Granted():
                self.granted_seq = max(self.granted_seq, event.seq)
            case Closed():
                self.closed = _pick_later(self.closed, event)
                self.job_hash = event.job_hash or self.job_hash
            case Result():
                self.result = _pick_later(self.result, event)
            case ConfirmationRecorded():
                self.confirmation = _pick_later(self.confirmation, event)
            case Questioned():
                self.questions[event.question_id] = event
            case Answered():
                self.answered.add(event.question_id)
            case _:
                pass


def _pick_later(known: E | None, event: E) -> E:
    return event if known is None or event.seq >= known.seq else known


class JobFold:
    """The state of one job as its agent sees it. Events may be applied in any order, and duplicates are ignored.

    A handle with the offset of an intent selects the submission for that intent. Any other handle selects the latest.
    """

    def __init__(self, handle: Handle, keys: Keyring | None = None) -> None:
        self.handle = handle
        self._keys: Keyring = NoKeyring() if keys is None else keys
        self._opened: tuple[Result, Any, str | None] | None = None
        self._submissions: dict[int, Submission] = {}
        self._own_seq: int | None = None
        """The key in `_submissions` of the submission with which the gate has answered the handle's intent."""
        self._repeated: Repeated | None = None
        self._refused: Refused | None = None
        self._is_result_absent = False
        self._withdrawals: dict[tuple[int, int], NotCancelled | None] = {}

    def _is_own(self, cause: Cause) -> bool:
        return _is_at_position(cause, INTENTS, self.handle.partition, self.handle.offset)

    def withdrawal_sent(self, partition: int, offset: int) -> None:
        """Remember the offset of a withdrawal of this job."""
        self._withdrawals.setdefault((partition, offset), None)

    def apply(self, event: Event) -> bool:
        """Process one event; returns whether it changed this job's state."""
        if not isinstance(event, (SubmissionEvent, Grant, Refused, NotWithdrawn)):
            return False
        if (event.agent_id, event.job_id) != (self.handle.agent_id, self.handle.job_id):
            return False
        if isinstance(event, Refused) and self._is_own(event.cause):
            self._refused = event
        elif isinstance(event, Refused):
            self._refuse_withdrawal(event.cause, event.code, event.message)
        elif isinstance(event, NotWithdrawn):
            self._refuse_withdrawal(event.cause, NOT_WITHDRAWN, event.reason)
        else:
            self._submissions.setdefault(event.submission_seq, Submission()).apply(event)
            if isinstance(event, (ReadingEvent, Repeated, Closed)) and self._is_own(event.cause):
                self._own_seq = event.submission_seq
                if isinstance(event, Repeated):
                    self._repeated = event
        return True

    def _refuse_withdrawal(self, cause: Cause, code: str, reason: str) -> None:
        position = (cause.partition, cause.offset)
        if cause.topic == INTENTS and position in self._withdrawals:
            self._withdrawals[position] = NotCancelled(job_id=self.handle.job_id, code=code, reason=reason)

    @property
    def submission(self) -> Submission:
        """The submission that the handle selects; an empty one until the gate has accepted it with this content."""
        seq = max(self._submissions, default=None) if self.handle.offset == UNKNOWN_POSITION else self._own_seq
        if seq is None or self._refused is not None:
            return Submission()
        submission = self._submissions[seq]
        has_other_content = self.handle.job_hash and submission.job_hash not in ("", self.handle.job_hash)
        if self._repeated is None and has_other_content:
            return Submission()
        return submission

    @property
    def title(self) -> Sealed | None:
        """The encrypted title, if the job has one."""
        titled = self.submission.title_event
        return None if titled is None else titled.title

    @property
    def state(self) -> JobState | Literal["submitted"]:
        """The state of the job; `submitted` until the gate has answered."""
        if self._refused is not None:
            return "denied"
        return self.submission.view.state or "submitted"

    @property
    def judged(self) -> Judged | None:
        """The policy's decision, if it is known."""
        job_id = self.handle.job_id
        if self._refused is not None:
            return Judged(job_id=job_id, decision="DENY", reason=self._refused.message, code=self._refused.code)
        if (decision := self.submission.decision) is not None:
            return Judged(
                job_id=job_id,
                decision=decision.decision,
                reason=decision.reason,
                rules=tuple(f"{rule.layer}/{rule.id}" for rule in decision.rules),
                missing=tuple(decision.missing),
                constraints=json.loads(decision.constraints),
                request_id=decision.request_id,
                policy_snapshot=decision.policy_snapshot,
                mode=decision.mode,
                asks=self.submission.view.asks,
                break_glass=decision.break_glass,
                permit_id=next(iter(decision.permit_ids), None),
                again=self._repeated is not None,
            )
        if self._repeated is not None and self._repeated.decision is not None:
            reason = "this job was submitted before; its earlier decision applies"
            return Judged(
                job_id=job_id, decision=self._repeated.decision, asks=self._repeated.asks, reason=reason, again=True
            )
        return None

    @property
    def question(self) -> OpenQuestion | None:
        """The first unanswered question, or None."""
        submission = self.submission
        since_seq = 0 if submission.decision is None else submission.decision.seq
        waiting = [
            question
            for question in submission.questions.values()
            if question.seq > max(since_seq, submission.granted_seq) and question.question_id not in submission.answered
        ]
        if not waiting or submission.view.state != "waiting":
            return None
        first = min(waiting, key=lambda event: event.seq)
        return OpenQuestion(
            job_id=first.job_id, request_id=first.request_id, question_id=first.question_id, text=first.text
        )

    def was_answered(self, question_id: str) -> bool:
        """Whether the gate accepted an answer to a question."""
        return question_id in self.submission.answered

    @property
    def not_cancelled(self) -> NotCancelled | None:
        """The gate's refusal of the latest withdrawal, if there is one."""
        return next((refusal for refusal in reversed(self._withdrawals.values()) if refusal is not None), None)

    @property
    def outcome(self) -> Outcome | None:
        """How the job ended, or None while that is unknown."""
        job_id, submission = self.handle.job_id, self.submission
        if self._refused is not None:
            return Outcome(
                job_id=job_id, outcome="denied", reason=self._refused.message, by="gate", code=self._refused.code
            )
        if not submission.view.has_ended or self.wanted_result is not None or self.wants_closed:
            return None
        if submission.result is not None:
            return self._with_result(submission.result, submission.closed)
        if (closed := submission.closed) is not None:
            return Outcome(
                job_id=job_id, outcome=closed.outcome, reason=closed.reason, by=closed.by, basis=submission.view.basis
            )
        judged = self.judged  # only a denial by policy ends a job without `Closed`
        message = "" if submission.decision is None else submission.decision.message
        reason = None if judged is None else judged.reason
        return Outcome(job_id=job_id, outcome="denied", reason=reason, by="policy", message=message)

    def _with_result(self, result: Result, closed: Closed | None) -> Outcome:
        value, erased = self._decrypt_output(result)
        failure = value.get("error") if isinstance(value, dict) and not result.succeeded else None
        reason = closed.reason if closed is not None and closed.outcome != "unknown" else None
        if reason is None and isinstance(failure, dict):
            reason = f"{failure.get('type')}: {failure.get('message')}"
        if erased is not None:
            reason = erased
        elif not result.is_released:
            reason = f"the output was not released: {result.reason or 'quarantined'}"
        return Outcome(
            job_id=self.handle.job_id,
            outcome=result.outcome,
            value=value,
            reason=reason,
            by=result.worker_id,
            review=result.output_safety_decision,
            redactions=tuple(result.redaction_details),
            basis=self.submission.view.basis,
        )

    def _decrypt_output(self, result: Result) -> tuple[Any, str | None]:
        """The released output, decrypted once; or None and the reason, if its key was erased. Raises Unavailable."""
        if result.output is None:
            return None, None
        if self._opened is None or self._opened[0] is not result:
            value, erased = None, None
            try:
                value = json.loads(self._keys.open(result.output)[0])
            except KeyErased as error:
                erased = f"the output can no longer be decrypted: {error}"
            self._opened = result, value, erased
        return self._opened[1], self._opened[2]

    @property
    def wanted_result(self) -> Cause | None:
        """The offset of a result that a `Closed` event refers to and that was not read yet; else None."""
        submission = self.submission
        if submission.closed is None or submission.result is not None or self._is_result_absent:
            return None
        return submission.closed.cause if submission.closed.by == CLOSED_BY_REVIEW else None

    @property
    def wants_closed(self) -> bool:
        """Whether a repeated job has ended, and its `Closed` event is before the point where reading began."""
        repeated, submission = self._repeated, self.submission
        if repeated is None or repeated.state not in OUTCOMES:
            return False
        if (repeated.state, repeated.decision) == ("denied", "DENY"):
            return False  # a denial by policy has no `Closed` event
        return submission.closed is None and submission.result is None

    def result_absent(self) -> None:
        """Record that there is no result at that offset, so the outcome comes from the `Closed` event alone."""
        self._is_result_absent = True
