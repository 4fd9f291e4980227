"""`Job` and `Run`, which show a test the current state of a submitted job or of a started workflow.

Their properties are computed from the test's log on every access. A `Job` uses the same `JobFold` as the real client,
so a test sees the outcome that an agent would see.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Protocol, TypeVar

from sluicegate.clients.jobs.outcomes import Handle, JobFold
from sluicegate.processors.gate.private_facts import restore_private_facts
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.events import (
    ApprovalRequest,
    Decision,
    Event,
    GrantRefused,
    PrivateFacts,
    RunEnded,
    RunStarted,
    StepChanged,
    TextFinding,
)
from sluicegate.schemas.sealing import NoKeyring

E = TypeVar("E")


class GateLog(Protocol):
    """What a `Job` or a `Run` reads from its `Gate`, which documents these members."""

    @property
    def errors(self) -> Mapping[str, BaseException]: ...

    def answers(self) -> list[Event]: ...

    def events(self, kind: type[E]) -> list[E]: ...

    def requests(self) -> list[ApprovalRequest]: ...


class Job:
    """One submitted job, as it is now. Every property is read again, so it changes after `Gate.approve` and others.

    Example:
        ```python
        job = gate.submit("job.support.refund", {"amount": 400})
        gate.deny(job, by="mei", reason="too much")
        assert (job.outcome, job.reason) == ("denied", "too much")
        ```
    """

    def __init__(self, gate: GateLog, handle: Handle) -> None:
        self.id = handle.job_id
        """The id of the job."""
        self.agent = handle.agent_id
        """The id of the agent that submitted it."""
        self._gate = gate
        self._fold = JobFold(handle)
        self._applied_count = 0

    def __repr__(self) -> str:
        return f"<Job {self.id}: {self.decision}, {self.state}>"

    def _refresh(self) -> JobFold:
        """Fold all new events, and return the job as the agent's client would see it."""
        answers = self._gate.answers()
        for event in answers[self._applied_count :]:
            self._fold.apply(event)
        self._applied_count = len(answers)
        return self._fold

    @property
    def _decisions(self) -> list[Decision]:
        return [event for event in self._gate.events(Decision) if event.job_id == self.id]

    @property
    def decision(self) -> str | None:
        """`ALLOW`, `ALLOW_WITH_CONSTRAINTS`, `REQUIRE_APPROVAL` or `DENY`; None while its scope is paused."""
        judged = self._refresh().judged
        return None if judged is None else judged.decision

    @property
    def reasons(self) -> tuple[str, ...]:
        """The reason of each rule that determined the decision; if no rule did, what the gate says."""
        judged = self._refresh().judged
        if judged is None:
            return ()
        rule_reasons = [rule.reason for event in self._decisions[-1:] for rule in event.rules if rule.reason]
        return tuple(rule_reasons) or (judged.reason,)

    @property
    def rules(self) -> tuple[str, ...]:
        """The rules that determined the decision, each as `file/id`."""
        judged = self._refresh().judged
        return () if judged is None else judged.rules

    @property
    def facts(self) -> dict[str, float | None]:
        """The facts behind the decision, such as `{"amount_usd": 40.0}`; None for a fact that could not be read."""
        return {fact.name: fact.value for event in self._list_last_decision() for fact in event.facts}

    @property
    def findings(self) -> tuple[TextFinding, ...]:
        """The findings in the job's outbound text, each with its `kind`, `field`, `start` and `end`."""
        readings = (event.reading for event in self._list_last_decision())
        return tuple(finding for reading in readings if reading is not None for finding in reading.findings)

    @property
    def message(self) -> str:
        """What the rules that hold or deny the job tell the model; empty if they have no `message`."""
        return "".join(event.message for event in self._decisions[-1:])

    def _list_last_decision(self) -> list[Decision]:
        """The latest decision, if there is one, with the parts that its agent cannot read."""
        private = {(event.agent_id, event.event_seq): event for event in self._gate.events(PrivateFacts)}
        return [restore_private_facts(one, private.get((one.agent_id, one.seq))) for one in self._decisions[-1:]]

    @property
    def constraints(self) -> dict[str, Any]:
        """The limits of the decision, such as `{"max_runtime_sec": 60}`."""
        judged = self._refresh().judged
        return {} if judged is None else judged.constraints

    @property
    def state(self) -> str:
        """`checking`, `paused`, `waiting` (for a person), `queued`, `running`, `output_held`, or the outcome."""
        return self._refresh().state

    @property
    def outcome(self) -> str | None:
        """How it ended: `succeeded`, `failed`, `denied`, `expired`, `withdrawn`, ...; None while it has not."""
        outcome = self._refresh().outcome
        return None if outcome is None else outcome.outcome

    @property
    def result(self) -> Any:
        """The handler's JSON after output review, as the agent receives it. None if the agent receives no output."""
        outcome = self._refresh().outcome
        return None if outcome is None else outcome.value

    @property
    def reason(self) -> str | None:
        """Why it ended as it did, such as the reviewer's reason of a denial."""
        outcome = self._refresh().outcome
        return None if outcome is None else outcome.reason

    @property
    def error(self) -> BaseException | None:
        """What the handler raised, with its traceback; `raise job.error` shows where."""
        return self._gate.errors.get(self.id)

    @property
    def request(self) -> ApprovalRequest | None:
        """The open approval request about it, with its queue, tier and deadline; None if no person is asked.

        For a job that has started a workflow, this can be a request of one of the run's steps.
        """
        run_ids = {event.run_id for event in self._gate.events(RunStarted) if event.calling_job_id == self.id}
        return next((one for one in self._gate.requests() if one.job_id == self.id or one.run_id in run_ids), None)


class Run:
    """One run of a workflow, as it is now; `Gate.start` returns it.

    Example:
        ```python
        run = gate.start("support.refund.requested", {"order": "A-17"})
        assert run.outcome == "completed", run.steps
        ```
    """

    def __init__(self, gate: GateLog, run_id: str) -> None:
        self.id = run_id
        """The id of the run."""
        self._gate = gate

    @property
    def _ended(self) -> RunEnded | None:
        return next((event for event in self._gate.events(RunEnded) if event.run_id == self.id), None)

    @property
    def steps(self) -> tuple[str, ...]:
        """What happened to its steps, in order, such as `("assess completed", "pay started")`."""
        events = [event for event in self._gate.events(StepChanged) if event.run_id == self.id]
        return tuple(f"{event.step} {event.change}" for event in events)

    @property
    def outcome(self) -> str | None:
        """How it ended, such as `completed` or `failed`; None while it runs."""
        return None if self._ended is None else self._ended.outcome

    @property
    def result(self) -> Any:
        """The run's output, as the agent that started the run receives it. None if there is no output yet."""
        ended = self._ended
        if ended is None or ended.output is None:
            return None
        content, _ = NoKeyring().open(ended.output)
        return json.loads(content)

    @property
    def errors(self) -> list[BaseException]:
        """What the handlers of its steps raised, with tracebacks, and an error for each step that the worker refused.

        The worker refuses a step if, for example, the handler does not declare one of the step's constraints.
        """
        refusals = {
            event.job_id: SluicegateError(f"the worker refused job {event.job_id}: {event.message}")
            for event in self._gate.events(GrantRefused)
        }
        errors = {**self._gate.errors, **refusals}
        return [error for job_id, error in errors.items() if job_id.startswith(f"{self.id}/")]

    @property
    def request(self) -> ApprovalRequest | None:
        """The open approval request of one of its steps; None if no person is asked."""
        return next((request for request in self._gate.requests() if request.run_id == self.id), None)
