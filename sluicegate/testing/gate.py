"""`Gate`, the entry point of the test kit: one object that acts as agents, worker, reviewers, operator and clock.

A method such as `submit` or `approve` writes the signed event that the real client would write, and then lets the
processors and handlers run until nothing is left to do. A test therefore never has to wait:

    >>> rules = "rules: [{ id: ask, match: { topics: ['*'] }, decision: require_approval }]"
    >>> gate = Gate({"rules.yaml": rules}, agents=["helper"], reviewers=["mei"])
    >>> job = gate.submit("job.support.refund", {"amount": 400})
    >>> job.state
    'waiting'
    >>> gate.deny(job, by="mei", reason="too much")
    >>> job.outcome
    'denied'
"""

from __future__ import annotations

import json
from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime, timedelta
from functools import partial
from itertools import count
from pathlib import Path
from typing import Any, Final, Self, TypedDict, TypeVar, Unpack

from sluicegate.clients.jobs.intents import IntentOptions, build_intent, seal_cancel_reason
from sluicegate.clients.jobs.outcomes import Handle
from sluicegate.policies.snapshot.load import read_folder
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.events import (
    FINDINGS,
    ApprovalRequest,
    Correction,
    Event,
    Finding,
    Handling,
    Permit,
    ProbePlanted,
    Refused,
    RequestWithdrawn,
    Resolution,
    Trigger,
    Verdict,
    VerdictKind,
    Withdrawal,
)
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.schemas.strict_json import to_json_bytes
from sluicegate.streams.contract.engine import get_position
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import DECISIONS, INTENTS, RESULTS, TRIGGERS, VERDICTS
from sluicegate.streams.control.epochs import compute_commitment
from sluicegate.streams.engines.memory import EPOCH_MS
from sluicegate.testing.job import Job, Run
from sluicegate.testing.tenant import TENANT, Tenant, agent_key, bundle_for_tests, person_key
from sluicegate.testing.worker import Worker
from sluicegate.worker.handler.call import Handler
from sluicegate.worker.handlers import Credentials, FunctionKind

H = TypeVar("H", bound=Handler)
E = TypeVar("E")
STEPS_MAX: Final = 1_000
"""How many jobs may run after one call; this stops a workflow or a handler that never ends."""


class VerdictRefused(SluicegateError):
    """The desk did not count a verdict, for example because the reviewer owns the agent.

    Args:
        code: The error code of the rule that refused it; also an attribute.
        message: The readable reason.

    Example:
        ```python
        with pytest.raises(VerdictRefused):
            gate.approve(job, by="the-owner")
        ```
    """

    def __init__(self, code: str, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        """The error code of the rule that refused the verdict."""


class GateSettings(TypedDict, total=False):
    """The settings that decisions depend on, as `Gate` takes them. See `docs/reference/settings.md`."""

    request_timeout_sec: int
    start_within_sec: int
    attempt_lease_sec: int
    attempts_max: int
    hold_first_sec: int
    hold_max_sec: int
    unmatched_wait_sec: int
    payload_bytes_max: int
    intents_per_min_max: int
    idempotency_window_sec: int
    in_flight_max: int
    open_requests_max: int
    topics_per_day_max: int
    parked_max: int
    sealing: str


class Gate:
    """Your policies, agents, handlers and reviewers in one process, without Kafka.

    The gate, the desk, output review and workflows are the real ones. What differs from production:

    - Handlers run in this process, one after another. They see its memory, files and environment.
    - A handler that takes longer than `max_runtime_sec` fails, but is not killed. To test that without waiting, let the
      handler call `gate.advance(seconds=...)`.
    - `network_allowlist` applies to Python's own sockets. It is a check, not a sandbox.
    - Everybody signs with test keys, payloads are not encrypted, and `sign_off` of the policy is left out.
    - Measurements over time (`oversight`), notifications and ClickHouse are not included.

    Args:
        policies: A folder, a file, or texts by file name.
        agents: Agents to add to those that the policies list.
        reviewers: People to add to those that the policies list.
        credentials: The worker's credentials, as `Worker` takes them.
        now: When the test begins; by default 1 January 2026, 00:00 UTC. Time moves only by `advance`.
        **settings: Settings that decisions depend on, such as `request_timeout_sec=600`; see `GateSettings`.

    Raises:
        PolicyFaults: The policies have errors.
        PolicyUnreadable: They cannot be read.

    Example:
        ```python
        with Gate("policies/") as gate:
            gate.handles("job.support.refund")(pay_refund)
            job = gate.submit("job.support.refund", {"amount": 400}, agent="helper")
            assert job.decision == "REQUIRE_APPROVAL"
            gate.approve(job, by="mei", constraints={"max_amount_usd": 200})
            assert job.result == {"refunded_usd": 200}
        ```
    """

    def __init__(
        self,
        policies: str | Path | Mapping[str, str],
        *,
        agents: Iterable[str] = (),
        reviewers: Iterable[str] = (),
        credentials: Credentials | None = None,
        now: datetime | None = None,
        **settings: Unpack[GateSettings],
    ) -> None:
        texts = policies if isinstance(policies, Mapping) else read_folder(policies)
        bundle = bundle_for_tests(tuple(sorted(texts.items())), tuple(agents), tuple(reviewers))
        self._settings = StepSettings(**settings)
        self._tenant = Tenant(EPOCH_MS if now is None else int(now.timestamp() * 1000))
        self._tenant.publish(bundle, settings)
        commitment = compute_commitment(self._tenant.epoch_key(1) or b"")
        self._tenant.command("epoch", epoch=1, commitment=commitment, scale="1")
        self._job_numbers, self._run_numbers = count(1), count(1)
        self._worker = Worker(self._tenant, credentials)
        self._agents = [agent.id for agent in bundle.agents.agents]
        self._people = [person.id for person in bundle.reviewers.people]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        """Nothing stays open; the block only shows where the test's gate ends."""

    # --- agents

    def submit(
        self,
        topic: str,
        payload: Any = None,
        *,
        agent: str | None = None,
        job_id: str | None = None,
        **options: Unpack[IntentOptions],
    ) -> Job:
        """Submit a job, and run it if it may run and a handler takes its topic.

        Args:
            topic: The kind of action, such as `job.refund.pay`.
            payload: Its arguments, as JSON.
            agent: Who asks; by default the first agent of the policies.
            job_id: By default `job-1`, `job-2` and so on.
            **options: The other options of `Agent.submit`, such as `confidence`; see `IntentOptions`.

        Returns:
            The job.

        Raises:
            BadInput: The agent is unknown, or an argument is invalid.
            BadPayload: The payload is not strict JSON.
        """
        agent_id = self._require_listed(agent or next(iter(self._agents), "agent"), self._agents, "agent", "agents")
        intent = build_intent(
            agent_key(agent_id),
            TENANT,
            agent_id,
            "test",
            topic,
            payload,
            payload_bytes_max=self._settings.payload_bytes_max,
            job_id=job_id or f"job-{next(self._job_numbers)}",
            now_ms=self._tenant.log.clock_ms,
            **options,
        )
        intent.can_look_up = True  # `lookup` also stands in for the function of an application
        record = self._tenant.signed(agent_key(agent_id), INTENTS, agent_id, intent)
        handle = Handle(agent_id=agent_id, job_id=intent.job_id, job_hash=intent.job_hash)
        self.run()
        return Job(self, handle.at(record.partition, record.offset))

    def cancel(self, job: Job, reason: str | None = None) -> None:
        """Withdraw a job, as its agent.

        Args:
            job: What `submit` returned.
            reason: The reason to record.
        """
        signer = agent_key(job.agent)
        sealed_reason = seal_cancel_reason(signer, TENANT, job.agent, job.id, reason)
        event = Withdrawal(job_id=job.id, agent_id=job.agent, context=sealed_reason)
        self._tenant.signed(signer, INTENTS, job.agent, event)
        self.run()

    def start(
        self,
        trigger: str,
        payload: Mapping[str, Any] | None = None,
        *,
        agent: str | None = None,
        parents: Collection[str] = (),
    ) -> Run:
        """Start a workflow, and run it until it ends or has to wait.

        Args:
            trigger: The trigger that the workflow waits for.
            payload: The run's input, as JSON.
            agent: Who asks; by default the first agent of the policies.
            parents: The jobs that led to the run, each as `job:AGENT/ID`.

        Returns:
            The run.

        Raises:
            BadInput: The agent is unknown.
        """
        agent_id = self._require_listed(agent or next(iter(self._agents), "agent"), self._agents, "agent", "agents")
        run_id = f"run-{next(self._run_numbers)}"
        sealed = NoKeyring().seal(to_json_bytes(dict(payload or {})), agent_key(agent_id).salt(run_id), "", run_id)
        event = Trigger(
            run_id=run_id, trigger=trigger, agent_id=agent_id, payload=sealed, tenant=TENANT, parents=[*parents]
        )
        self._tenant.signed(agent_key(agent_id), TRIGGERS, run_id, event)
        self.run()
        return Run(self, run_id)

    # --- workers

    def handles(
        self,
        topics: str,
        *,
        limits: Mapping[str, str] | None = None,
        spends: Collection[str] = (),
        enforces: Collection[str] = (),
    ) -> Callable[[H], H]:
        """Register a handler. Granted jobs that were waiting for one run at once.

        Args:
            topics: The pattern of topics; `*` matches any characters.
            limits: Maps a constraint to the payload path that is checked against it.
            spends: The constraints that the handler takes from `Call.budget`.
            enforces: The constraints that the handler checks itself.

        Returns:
            A decorator, as `Worker.handles` does.
        """

        def register(handler: H) -> H:
            self._worker.add(topics, handler, limits, spends, enforces)
            self.run()
            return handler

        return register

    def lookup(self, topics: str) -> Callable[[H], H]:
        """Register a lookup. Jobs that wait for one get their answer at once.

        It also answers for an action with `lookup_by: application`.

        Without a lookup, a job waits until `advance` passes its `lookup_timeout_sec`, and then goes to a person.

        Args:
            topics: The pattern of topics; `*` matches any characters.

        Returns:
            A decorator, as `Worker.lookup` does.
        """
        return partial(self._register_function, "lookup", topics)

    def scanner(self, name: str) -> Callable[[H], H]:
        """Register a scanner. Jobs that wait for it get their answer at once.

        Args:
            name: The name by which actions list it.

        Returns:
            A decorator, as `Worker.scanner` does.
        """
        return partial(self._register_function, "scanner", name)

    def _register_function(self, kind: FunctionKind, glob: str, function: H) -> H:
        self._worker.add_function(kind, glob, function)
        self.run()
        return function

    # --- reviewers

    def approve(
        self,
        about: Job | Run | ApprovalRequest,
        by: str,
        reason: str = "approved in a test",
        *,
        constraints: Mapping[str, Any] | None = None,
        choice: str | None = None,
        permit: Permit | None = None,
    ) -> None:
        """Approve an open request. An approved job then runs.

        For the request of an audit that has a finding already, `approve` and `deny` send a correction.

        Args:
            about: The job, run or request that waits for a person.
            by: The id of the reviewer.
            reason: The reason to record.
            constraints: Limits that are tighter than those of the request.
            choice: For a held output `release` or `release_redacted`; for a sampled job `correct`.
            permit: Lets later jobs run without approval. It must stay within the request's own `permit`.

        Raises:
            VerdictRefused: The desk does not count the verdict.
            BadInput: Nothing waits, or the reviewer is unknown.
        """
        self._decide("approve", about, by, reason, constraints, choice, permit)

    def deny(self, about: Job | Run | ApprovalRequest, by: str, reason: str, *, choice: str | None = None) -> None:
        """Deny an open request. If it is about a held output, the output is destroyed.

        Args:
            about: The job, run or request that waits for a person.
            by: The id of the reviewer.
            reason: Why; the agent is told.
            choice: For a sampled job `wrong` (of low severity) or `harmful` (of high severity), in the class `other`.

        Raises:
            VerdictRefused: The desk does not count the verdict.
            BadInput: Nothing waits, or the reviewer is unknown.
        """
        self._decide("deny", about, by, reason, None, choice)

    def _decide(
        self,
        kind: VerdictKind,
        about: Job | Run | ApprovalRequest,
        by: str,
        reason: str,
        constraints: Mapping[str, Any] | None,
        choice: str | None,
        permit: Permit | None = None,
    ) -> None:
        self._require_listed(by, self._people, "reviewer", "reviewers")
        request = about if isinstance(about, ApprovalRequest) else about.request
        if request is None:
            raise BadInput(f"nothing about `{about!r}` waits for a person")
        if kind == "deny" and request.kind == "output":
            choice = choice or "destroy"
        # Like a real client, record that the reviewer viewed the whole request before deciding.
        look = Handling(
            handling_id=self._tenant.new_id("look"),
            request_id=request.request_id,
            desk=request.desk,
            action="look",
            whole=True,
        )
        self._tenant.signed(person_key(by), VERDICTS, request.desk, look)
        verdict = Verdict(
            verdict_id=self._tenant.new_id("verdict"),
            request_id=request.request_id,
            desk=request.desk,
            verdict=kind,
            approver_id=by,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            decision_ts_ms=self._tenant.log.clock_ms,
            reason=reason,
            constraints=json.dumps(dict(constraints or {})),
            choice=choice,
            shown_whole=True,
            permit=permit,
        )
        if choice in ("wrong", "harmful"):
            verdict.error_class = "other"
            verdict.severity = "high" if choice == "harmful" else "low"
        record = self._tenant.signed(person_key(by), VERDICTS, request.desk, self._to_correction(verdict) or verdict)
        self.run()
        for event in self.events(Refused):
            if (event.cause.topic, event.cause.partition, event.cause.offset) == get_position(record):
                raise VerdictRefused(event.code, event.message)

    def _to_correction(self, verdict: Verdict) -> Correction | None:
        """Return a verdict as a correction, if it is a finding about a sample that has one already."""
        finding = next((kind for kind in FINDINGS if kind == verdict.choice), None)
        earlier = sum(event.request_id == verdict.request_id for event in self.events(Finding))
        if finding is None or not earlier:
            return None
        return Correction(
            correction_id=verdict.verdict_id,
            request_id=verdict.request_id,
            desk=verdict.desk,
            revision_number=earlier,
            finding=finding,
            error_class=verdict.error_class,
            severity=verdict.severity,
            reason=verdict.reason or "",
        )

    def requests(self) -> list[ApprovalRequest]:
        """Return the approval requests that are open, oldest first.

        Returns:
            The requests, oldest first.
        """
        ended = {event.request_id for event in self.events(Resolution)}
        ended |= {event.request_id for event in self.events(RequestWithdrawn)}
        ended |= {event.request_id or "" for event in self.events(ProbePlanted)}  # a test has no reviewer to measure
        return [request for request in self.events(ApprovalRequest) if request.request_id not in ended]

    # --- operators and time

    def pause(self, scope: str = "everything", reason: str = "paused in a test") -> None:
        """Hold everything in a scope.

        Args:
            scope: Such as `topic:job.support.*` or `agent:helper`.
            reason: The reason to record.

        Raises:
            BadInput: The scope is invalid.
        """
        self._command("pause", scope, reason)

    def resume(self, scope: str = "everything", reason: str = "resumed in a test") -> None:
        """End a pause. The gate judges held jobs again when time passes: call `advance(seconds=1)`.

        Args:
            scope: What was given to `pause`.
            reason: The reason to record.

        Raises:
            BadInput: The scope is invalid.
        """
        self._command("resume", scope, reason)
        self.run()

    def _command(self, kind: str, scope: str, reason: str) -> None:
        self._tenant.command(kind, scope, reason=reason)
        last = self._tenant.state().last_result
        if last is None or not last.accepted:
            raise BadInput(f"scope `{scope}` cannot be used: {last and last.code}; write it like `topic:job.support.*`")

    def advance(self, *, days: float = 0, hours: float = 0, minutes: float = 0, seconds: float = 0) -> None:
        """Let time pass: requests expire or escalate, holds are judged again, workflows' timers fire.

        Args:
            days: How many days. All four amounts are added up.
            hours: How many hours.
            minutes: How many minutes.
            seconds: How many seconds.
        """
        duration = timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds)
        self._worker.advance(int(duration.total_seconds() * 1000), self.run)
        self.run()

    # --- the log

    def run(self) -> None:
        """Process everything that is due now. Every method that changes something calls this itself.

        Raises:
            BadInput: More than 1,000 jobs ran, so a handler or a workflow starts itself again.
        """
        for _ in range(STEPS_MAX):
            self._tenant.run()
            if not self._worker.work():
                return
        raise BadInput(f"more than {STEPS_MAX} jobs ran after one call; a handler or a workflow starts itself again")

    def events(self, kind: type[E]) -> list[E]:
        """Return the events of one class: what `audit` would show.

        Args:
            kind: A class of `sluicegate.schemas.events`.

        Returns:
            Every event of that class, oldest first.
        """
        return [event for _, event in self._tenant.read_by_type(kind)]

    def answers(self) -> list[Event]:
        """Return all events that agents may read about their jobs.

        Returns:
            The events about their jobs.
        """
        return [event for _, event in self._tenant.read(DECISIONS, RESULTS)]

    @property
    def errors(self) -> Mapping[str, BaseException]:
        """What handlers raised, by job id."""
        return self._worker.raised

    def _require_listed(self, name: str, names: list[str], role: str, keyword: str) -> str:
        if name not in names:
            listed = ", ".join(f"`{other}`" for other in names) or "none"
            remedy = f"add it with `Gate(..., {keyword}=[{name!r}])`"
            raise BadInput(f"the policies have no {role} `{name}`, only {listed}; {remedy}")
        return name
