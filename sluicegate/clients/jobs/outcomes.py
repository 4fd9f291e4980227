"""The decision and outcome of a job, from the events that an agent may read. Pure.

Outcomes are values, not exceptions: denied, expired and withdrawn are three different ones. An event counts only if it
is about this submission: a refusal must name the offset of the intent, a decision the job's hash. So nobody can make an
agent believe that its job was refused by writing invalid records under its job id.
"""

from __future__ import annotations

import base64
import json
from typing import Any, Final

import msgspec

from sluicegate.schemas.errors import BadInput, KeyErased
from sluicegate.schemas.events import (
    Cause,
    Closed,
    Decision,
    DecisionWord,
    Event,
    Granted,
    Held,
    JobOutcome,
    Noted,
    Quarantined,
    Questioned,
    RedactionDetail,
    Refused,
    Repeated,
    Result,
    SafetyWord,
    Sealed,
    Titled,
)
from sluicegate.schemas.sealing import Keyring, NoKeyring

RESULTS: Final = "job.results"
INTENTS: Final = "job.intents"
UNKNOWN_PLACE: Final = -1
ANSWERED: Final = "answer"
"""The kind of the gate's note when it has passed on an answer; its detail is the question's id."""
NOT_WITHDRAWN: Final = "not_withdrawn"
"""The kind of the gate's note when a withdrawal came too late. After any other note the job ends."""


class Judged(msgspec.Struct, frozen=True, kw_only=True):
    """The policy's decision about a job.

    Attributes:
        job_id: The id of the job.
        decision: `ALLOW`, `ALLOW_WITH_CONSTRAINTS`, `REQUIRE_APPROVAL` or `DENY`.
        reason: Why, for people.
        rules: The rules that determined it, each as `layer/id`.
        missing: The facts that rules asked for and that were not known.
        constraints: The limits within which the job may run, by name.
        request_id: The approval request, if a person is asked.
        policy_snapshot: The name of the policy that decided.
        mode: `enforce`, or `observe` if the decision is only recorded.
        code: Set if the submission itself was invalid.
        done: Always true; it tells this from a `Handle`.

    Example:
        ```python
        judged = job.decision()
        if judged.done and judged.decision == "DENY":
            print(judged.reason)
        ```
    """

    job_id: str
    decision: DecisionWord
    reason: str
    rules: tuple[str, ...] = ()
    missing: tuple[str, ...] = ()
    constraints: dict[str, Any] = {}
    request_id: str | None = None
    policy_snapshot: str | None = None
    mode: str = "enforce"
    code: str | None = None
    again: bool = False
    """Whether this is the answer to an earlier submission of the same job."""
    break_glass: str | None = None
    """The emergency access command that lets the job run without approval."""
    permit_id: str | None = None
    """The earlier approval request that also approved this job."""
    done: bool = True


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """How a job ended.

    Attributes:
        job_id: The id of the job.
        outcome: `succeeded`, `failed`, `denied`, `expired` (nobody approved it in time), `withdrawn`, `lapsed` (no
            worker started it in time) or `unknown` (its worker disappeared).
        value: The JSON that the handler returned, after review; None if it did not run.
        reason: Why it ended as it did, for people.
        by: Who or what decided it.
        code: The same reason in one word, for programs.
        review: What the review of the output decided.
        redactions: What that review removed.
        done: Always true; it tells this from a `Handle`.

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
    review: SafetyWord | None = None
    redactions: tuple[RedactionDetail, ...] = ()
    done: bool = True

    @property
    def succeeded(self) -> bool:
        """Whether the job ran without an error."""
        return self.outcome == "succeeded"


class NotCancelled(msgspec.Struct, frozen=True, kw_only=True):
    """The job could not be cancelled, for example because it has already started.

    Attributes:
        job_id: The id of the job.
        code: Why, in one word.
        reason: Why, for people.
        done: Always true; it tells this from a `Handle`.

    Example:
        ```python
        if isinstance(job.cancel("no longer needed"), NotCancelled):
            print(job.result())
        ```
    """

    job_id: str
    code: str
    reason: str
    done: bool = True


class OpenQuestion(msgspec.Struct, frozen=True, kw_only=True):
    """A reviewer's question about a job that waits for approval.

    Attributes:
        job_id: The id of the job.
        request_id: The id of its approval request.
        question_id: The id of the question.
        text: What the reviewer asks.
        done: Always true; it tells this from a `Handle`.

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
    done: bool = True


class Handle(msgspec.Struct, frozen=True, kw_only=True):
    """A job that has not ended yet. Store its `text`, and later call `Agent.resume` with it, in any process.

    Its other fields say where in Kafka to go on reading; do not rely on them.

    Attributes:
        agent_id: The agent that submitted the job.
        job_id: The id of the job.
        done: Always false; it tells this from an answer.

    Example:
        ```python
        saved = job.handle.text
        print(agent.resume(saved).result())
        ```
    """

    agent_id: str
    job_id: str
    job_hash: str = ""
    partition: int = UNKNOWN_PLACE
    offset: int = UNKNOWN_PLACE
    decisions_from: int = 0
    results_from: int = 0
    done: bool = False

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
        """A handle from a job id alone. Waiting with it reads the agent's whole history."""
        return Handle(agent_id=agent_id, job_id=job_id)


def _is(cause: Cause, topic: str, partition: int, offset: int) -> bool:
    return cause.topic == topic and cause.partition == partition and cause.offset == offset


class JobFold:
    """The state of one job. The order between topics does not matter, and an event that comes twice changes nothing."""

    def __init__(self, handle: Handle, keys: Keyring | None = None) -> None:
        self.handle = handle
        self._keys: Keyring = NoKeyring() if keys is None else keys
        self._opened: tuple[Result, Any, str | None] | None = None
        self._decision: Decision | None = None
        self._titled: Titled | None = None
        self._repeated: Repeated | None = None
        self._refused: Refused | None = None
        self._closed: Closed | None = None
        self._result: Result | None = None
        self._held: str | None = None
        self._granted = self._quarantined = False
        self._withdrawals: dict[tuple[int, int], NotCancelled | None] = {}
        self._questions: dict[str, Questioned] = {}
        self._answered: set[str] = set()
        self._moved_seq = 0
        """The last event that moved the job on: questions before it are no longer open."""

    def _mine(self, cause: Cause) -> bool:
        return _is(cause, INTENTS, self.handle.partition, self.handle.offset)

    def withdrawal_sent(self, partition: int, offset: int) -> None:
        """Remember the offset of a withdrawal of this job."""
        self._withdrawals.setdefault((partition, offset), None)

    def see(self, event: Event) -> bool:
        """Process one event; returns whether it is news of this job."""
        if getattr(event, "job_id", None) != self.handle.job_id or event.agent_id != self.handle.agent_id:  # type: ignore[attr-defined]
            return False
        match event:
            case Decision():
                if self._is_ours(event):
                    newer = self._decision is None or event.seq >= self._decision.seq
                    self._decision, self._held = (event, None) if newer else (self._decision, self._held)
            case Titled():
                self._titled = event if self._titled is None or event.seq > self._titled.seq else self._titled
                return False  # nobody waits for it
            case Repeated() if self._mine(event.cause):
                self._repeated = event
            case Refused():
                self._see_refusal(event)
            case Noted():
                self._see_note(event)
            case Held() if self.handle.job_hash in ("", event.job_hash):
                self._held = event.scope
            case Granted() if self._is_ours(event):
                self._granted, self._held = True, None
                self._moved_seq = max(self._moved_seq, event.seq)
            case Closed():
                self._closed = event
            case Questioned():
                self._questions[event.question_id] = event
            case Quarantined():
                self._quarantined = True
            case Result():
                if self._result is None or event.seq >= self._result.seq:
                    self._result = event
            case _:
                return False
        return True

    def _is_ours(self, event: Decision | Granted) -> bool:
        """Whether it is about this submission, even if a reviewer has edited it."""
        return self.handle.job_hash in ("", event.submitted_hash or event.job_hash)

    def _see_refusal(self, event: Refused) -> None:
        place = (event.cause.partition, event.cause.offset)
        if self._mine(event.cause):
            self._refused = event
        elif event.cause.topic == INTENTS and place in self._withdrawals:
            self._withdrawals[place] = NotCancelled(job_id=event.job_id, code=event.code, reason=event.message)

    def _see_note(self, event: Noted) -> None:
        if event.kind == ANSWERED and event.detail is not None:
            self._answered.add(event.detail)
        place = (event.cause.partition, event.cause.offset)
        if event.cause.topic == INTENTS and place in self._withdrawals and event.kind == NOT_WITHDRAWN:
            reason = event.detail or "the job can no longer be cancelled"
            self._withdrawals[place] = NotCancelled(job_id=self.handle.job_id, code=event.kind, reason=reason)

    def adopt_closed(self, closed: Closed) -> None:
        """Take a `Closed` found further back in the log."""
        self._closed = self._closed or closed

    def adopt_result(self, result: Result) -> None:
        """Take a `Result` found further back in the log."""
        self._result = self._result or result

    @property
    def title(self) -> Sealed | None:
        """The encrypted title, but not that of an earlier job with the same id."""
        titled, decision = self._titled, self._decision
        if titled is None or not self.accepted:
            return None
        earlier = decision is not None and decision.seq > titled.seq and decision.job_hash != titled.job_hash
        return None if earlier else titled.title

    @property
    def accepted(self) -> bool:
        """Whether the gate accepted this submission, and not one with other content, as the job of this id."""
        return self._refused is None and any(each is not None for each in (self._decision, self._repeated, self._held))

    @property
    def state(self) -> str:
        """Submitted, held, waiting for approval, granted, output held for review, or the outcome."""
        ended = self.outcome
        if ended is not None:
            return ended.outcome
        if self._held is not None:
            return "held"
        if self._quarantined:
            return "output held for review"
        if self._decision is None:
            return "submitted"
        return "granted" if self._granted else "waiting for approval" if self._decision.request_id else "decided"

    @property
    def judged(self) -> Judged | None:
        """The policy's decision, if it is known."""
        job_id = self.handle.job_id
        if self._refused is not None:
            return Judged(job_id=job_id, decision="DENY", reason=self._refused.message, code=self._refused.code)
        if self._decision is not None:
            found = self._decision
            return Judged(
                job_id=job_id,
                decision=found.decision,
                reason=found.reason,
                rules=tuple(f"{rule.layer}/{rule.id}" for rule in found.rules),
                missing=tuple(found.missing),
                constraints=json.loads(found.constraints),
                request_id=found.request_id,
                policy_snapshot=found.policy_snapshot,
                mode=found.mode,
                break_glass=found.break_glass,
                permit_id=found.permit_id,
                again=self._repeated is not None,
            )
        if self._repeated is not None:
            reason = "this job was submitted before; the first decision applies"
            return Judged(job_id=job_id, decision=self._repeated.decision, reason=reason, again=True)
        return None

    @property
    def question(self) -> OpenQuestion | None:
        """The first unanswered question, or None."""
        moved = self._moved_seq if self._decision is None else max(self._moved_seq, self._decision.seq)
        waiting = [
            each for each in self._questions.values() if each.seq > moved and each.question_id not in self._answered
        ]
        if not waiting or self._closed is not None:
            return None
        first = min(waiting, key=lambda each: each.seq)
        return OpenQuestion(
            job_id=first.job_id, request_id=first.request_id, question_id=first.question_id, text=first.text
        )

    def was_answered(self, question_id: str) -> bool:
        """Whether the gate accepted an answer to a question."""
        return question_id in self._answered

    @property
    def not_cancelled(self) -> NotCancelled | None:
        """The gate's refusal of the latest withdrawal, if there is one."""
        return next((refusal for refusal in reversed(self._withdrawals.values()) if refusal is not None), None)

    @property
    def outcome(self) -> Outcome | None:
        """How the job ended, or None while that is unknown."""
        job_id, closed, decision = self.handle.job_id, self._closed, self._decision
        if self._refused is not None:
            return Outcome(
                job_id=job_id, outcome="denied", reason=self._refused.message, by="gate", code=self._refused.code
            )
        if not self.accepted:
            return None
        if self._result is not None and (self._result.output is not None or closed is not None):
            return self._with_result(self._result)
        if closed is not None and self.wanted_result is None:
            return Outcome(job_id=job_id, outcome=closed.outcome, reason=closed.reason, by=closed.by)
        if decision is not None and decision.decision == "DENY":
            return Outcome(job_id=job_id, outcome="denied", reason=decision.reason, by="policy")
        return None

    def _with_result(self, result: Result) -> Outcome:
        value, erased = self._value_of(result)
        failure = value.get("error") if isinstance(value, dict) and not result.succeeded else None
        reason = self._closed.reason if self._closed is not None else None
        if reason is None and isinstance(failure, dict):
            reason = f"{failure.get('type')}: {failure.get('message')}"
        if erased is not None:
            reason = erased
        elif result.output is None:
            reason = f"the output was not released: {result.reason or 'quarantined'}"
        return Outcome(
            job_id=self.handle.job_id,
            outcome="succeeded" if result.succeeded else "failed",
            value=value,
            reason=reason,
            by=result.worker_id,
            review=result.output_safety_decision,
            redactions=tuple(result.redaction_details),
        )

    def _value_of(self, result: Result) -> tuple[Any, str | None]:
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
        closed = self._closed
        if closed is None or self._result is not None or closed.cause.topic != RESULTS:
            return None
        return closed.cause if closed.outcome in ("succeeded", "failed") else None

    @property
    def wants_closed(self) -> bool:
        """Whether an earlier submission has ended, and that event is before the point where reading began."""
        ended = self._repeated is not None and self._repeated.outcome is not None
        return ended and self._closed is None and self._result is None

    def result_absent(self) -> None:
        """There is no result at that offset: the `Closed` event alone is the answer."""
        if self._closed is not None:
            self._closed = msgspec.structs.replace(self._closed, cause=Cause(topic="", partition=0, offset=0))
