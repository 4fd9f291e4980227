"""The agents, workers, reviewers and operators of the simulation, and the record of what they really did.

A history is a list of `Action`s. Each names a method of `Actors`, and jobs by ids that do not depend on other actions.
An action that does not apply, such as a verdict without a request, does nothing. So any action can be removed from a
history, which is how a failing history is shrunk.
"""

from __future__ import annotations

import hashlib
import json
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

import msgspec

from sluicegate.clients.jobs.outcomes import Handle
from sluicegate.grants.authority import describe_revocation, get_grant_scope
from sluicegate.grants.decision import Judgement, Lapse, Refuse, Start, judge_grant
from sluicegate.processors.desk.verdict_checks import CHOICES, ERROR_FINDINGS
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import KeyErased
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.key_ids import job_key
from sluicegate.streams.contract.topics import COMMANDS, INTENTS, STARTS, TRIGGERS, VERDICTS, get_topic_spec
from sluicegate.streams.views.jobs import get_runner_at_grant
from tests.support.simulation.tenant import AGENTS, BYSTANDER, PEOPLE, SimulatedTenant
from tests.support.worlds.probe_world import MODEL
from tests.support.worlds.world import TENANT, agent_key, ids

SECRET: Final = "536-22-8143"
"""Output review holds an output with this social security number."""
CONVERSATIONS: Final = (None, "first", "second", "third")
"""A job's id decides which one it belongs to, so that removing an action from a history moves no other job."""
GRANT_RETENTION_MS: Final = get_topic_spec("job.grants.default").retention_ms
SubmissionKey = tuple[str, str, int]
"""Agent, job id and `submission_seq`: one use of a job id."""


class Action(NamedTuple):
    """One call of a method of `Actors`, and how the processors behave after it."""

    name: str
    arguments: tuple[Any, ...]
    rounds: int | None = None
    """How many rounds of transactions run before the next action; None for as many as are needed."""
    fault_seed: int = 0
    """Decides the order in which topics are read, and where processors crash; 0 for the log's order and no crashes."""

    def __str__(self) -> str:
        notes = [] if self.rounds is None else [f"then only {self.rounds} round(s) of transactions"]
        notes += [f"with crashes and reordering, seed {self.fault_seed}"] if self.fault_seed else []
        call = f"{self.name}({', '.join(map(repr, self.arguments))})"
        return f"{call}  # {'; '.join(notes)}" if notes else call


@dataclass
class Run:
    """One real execution of a job's handler."""

    grant: ev.Grant
    runner: str
    at_ms: int
    report: str | None = None
    """How its runner said that it ended: `ok`, `secret`, `error` or `overran`."""
    is_lost: bool = False


@dataclass
class Truth:
    """What really happened outside Sluicegate. The checks compare the log with this."""

    runs: list[Run] = field(default_factory=list)
    handles: list[Handle] = field(default_factory=list)
    """What the agents hold for each intent that they sent."""
    approvals: set[tuple[str, str]] = field(default_factory=set)
    """Request id and person of each approval that a person sent."""
    confirmations: set[tuple[str, str]] = field(default_factory=set)
    """Agent and job id of each job that an agent reported as confirmed by its user."""
    garbage: set[tuple[str, int, int]] = field(default_factory=set)
    """The positions of the records that were malformed on purpose."""


def get_submission_key(event: ev.Grant | ev.SubmissionEvent) -> SubmissionKey:
    return event.agent_id, event.job_id, event.submission_seq


class Actors:
    """Everybody outside Sluicegate. Nobody here lies, but much of what they send is late, repeated or not allowed."""

    def __init__(self, tenant: SimulatedTenant) -> None:
        self.tenant, self.truth = tenant, Truth()
        self.jobs: dict[str, tuple[str, str, dict[str, Any]]] = {}
        """Agent, job topic and options of each job id that an agent has used."""
        self.run_owners: dict[str, str] = {}
        """The agent that started each workflow run."""
        self.grants: dict[str, tuple[int, ev.Grant]] = {}
        """The grants that nobody has taken, by grant id, each after its append time."""
        self._claims: dict[tuple[str, str], ev.Grant] = {}
        """The grant that each runner, with this grant id, has asked the agent API for."""
        self._read = 0

    def read_log(self) -> None:
        """Learn of new grants. An agent runs a job itself as soon as the log names it as the job's one runner."""
        self.tenant.state()
        entries = self.tenant.log.entries
        for record, event in entries[self._read :]:
            if isinstance(event, ev.Grant):
                self.grants[event.grant_id] = (record.timestamp_ms, event)
            elif isinstance(event, ev.AttemptStarted) and (claim := (event.worker_id, event.grant_id)) in self._claims:
                self._run_if_allowed(self._claims.pop(claim), event.worker_id)
        for record, event in entries[self._read :]:
            if isinstance(event, ev.Granted) and (runner := get_runner_at_grant(event, record.timestamp_ms)):
                self._run_if_allowed(self.grants[event.grant_id][1], runner)
        self._read = len(entries)
        oldest_ms = self.tenant.log.clock_ms - GRANT_RETENTION_MS
        for grant_id, (appended_ms, _) in list(self.grants.items()):
            if appended_ms <= oldest_ms:
                del self.grants[grant_id]

    def _run_if_allowed(self, grant: ev.Grant, runner: str) -> None:
        if isinstance(self._judge(grant), Start):
            self.truth.runs.append(Run(grant, runner, self.tenant.log.clock_ms))

    def _judge(self, grant: ev.Grant) -> Judgement:
        state, now_ms = self.tenant.state(), self.tenant.log.clock_ms
        paused, revoked = state.find_pause(*get_grant_scope(grant)), describe_revocation(grant, state)
        keys = self.tenant.keys
        return judge_grant(grant, now_ms, (), paused, tenant=TENANT, pool=grant.pool, keys=keys, revoked=revoked)

    # --- agents

    def submit(self, job_id: str, agent: str, topic: str, *options: str) -> None:
        """The options are `claim` (the call wants to run the job at once), `user` and `for-mia`."""
        fields: dict[str, Any] = {"user_can_confirm": "user" in options}
        fields["correlation_id"] = CONVERSATIONS[sum(job_id.encode()) % len(CONVERSATIONS)]
        fields |= {"on_behalf_of": "mia"} if "for-mia" in options else {}
        fields |= {"runner_id": f"{AGENT_POOL}.first"} if "claim" in options else {}
        self.jobs[job_id] = (agent, topic, fields)
        self.submit_again(job_id)

    def submit_again(self, job_id: str, payload: str = '{"n":1,"amount":5,"file":"notes.txt"}') -> None:
        """The agent retries after a crash. With another payload it reuses the id by mistake."""
        if job_id not in self.jobs:
            return
        agent, topic, fields = self.jobs[job_id]
        try:
            intent = self.tenant.intent(job_id, topic, payload.encode(), agent, **fields)
            intent.context = self.tenant.keys.seal(b'"5 USD"', bytes(16), intent.payload.key_id)  # for probes
        except KeyErased:  # the client raises this, and sends nothing
            return
        record = self.tenant.signed(agent_key(agent), INTENTS, agent, intent)
        handle = Handle(agent_id=agent, job_id=job_id, job_hash=intent.job_hash)
        self.truth.handles.append(handle.at(record.partition, record.offset))

    def cancel(self, job_id: str) -> None:
        if job_id in self.jobs:
            self.tenant.withdraw(job_id, self.jobs[job_id][0])

    def answer_for_user(self, job_id: str, answer: Any) -> None:
        handle = next((handle for handle in self.truth.handles if handle.job_id == job_id), None)
        if handle is not None:
            agent = handle.agent_id
            event = ev.Confirmation(job_id=job_id, agent_id=agent, job_hash=handle.job_hash, answer=answer)
            self.tenant.signed(agent_key(agent), INTENTS, agent, event)
            self.truth.confirmations |= {(agent, job_id)} if answer in ("confirmed", "prompted") else set()

    def start_workflow(self, run_id: str, agent: str, trigger: str) -> None:
        key, key_id = agent_key(agent), job_key(TENANT, agent, self.tenant.log.clock_ms, run_id).text
        if not self.tenant.keys.is_erased(key_id):
            sealed = self.tenant.keys.seal(b"{}", key.salt(run_id), key_id, run_id)
            event = ev.Trigger(run_id=run_id, trigger=trigger, agent_id=agent, payload=sealed, tenant=TENANT)
            self.tenant.signed(key, TRIGGERS, run_id, event)
            self.run_owners[run_id] = agent

    def send_garbage(self, topic: str, kind: str) -> None:
        """A broken client writes under the bystander's key: random bytes, or an intent that it cannot sign."""
        if kind == "bytes":
            record = self.tenant.log.produce(topic, BYSTANDER.encode(), b"\x00not an event")
        else:
            forged = self.tenant.intent("forged", "job.probe.plain", agent=BYSTANDER)
            record = self.tenant.signed(agent_key("builder"), topic, BYSTANDER, forged)
        self.truth.garbage.add((record.topic, record.partition, record.offset))

    # --- workers, and agents that run a job themselves

    def take(self, job_id: str) -> None:
        """A worker reads the oldest grant of a job that is left, or an agent asks an agent API for its permission."""
        grants = [grant for _, grant in self.grants.values() if grant.job_id == job_id]
        if not grants:
            return
        grant = grants[-1] if grants[-1].pool == AGENT_POOL else grants[0]
        judgement, is_own = self._judge(grant), grant.pool == AGENT_POOL
        runner = self.tenant.new_id(f"{AGENT_POOL}.call" if is_own else "worker")
        if isinstance(judgement, Start):
            self.tenant.start(grant, runner)
            if is_own:  # several agent APIs may write a start, and only the first one gives the permission
                self._claims[runner, grant.grant_id] = grant
                return
            self.truth.runs.append(Run(grant, runner, self.tenant.log.clock_ms))
        elif isinstance(judgement, Refuse):
            fields: dict[str, Any] = {**ids(grant), "worker_id": runner, "granted_seq": grant.granted_seq}
            refusal = ev.GrantRefused(**fields, code=judgement.code, message=judgement.message)
            self.tenant.write_unsigned(STARTS, grant.agent_id, refusal)
        elif isinstance(judgement, Lapse) and not is_own:
            self.tenant.lapse(grant, runner)
        else:
            return
        del self.grants[grant.grant_id]

    def list_running(self) -> list[Run]:
        return [run for run in self.truth.runs if run.report is None and not run.is_lost]

    def _find_running(self, job_id: str) -> Run | None:
        return next((run for run in self.list_running() if run.grant.job_id == job_id), None)

    def finish(self, job_id: str, report: str) -> None:
        if (run := self._find_running(job_id)) is None:
            return
        run.report, grant = report, run.grant
        fields: dict[str, Any] = {**ids(grant), "worker_id": run.runner}
        is_erased = self.tenant.keys.is_erased(grant.payload.key_id)
        if report == "overran" and grant.pool != AGENT_POOL:
            self.tenant.write_unsigned(STARTS, grant.agent_id, ev.Ended(**fields, outcome="overran"))
        elif is_erased and grant.pool != AGENT_POOL:  # the output cannot be encrypted
            self.tenant.write_unsigned(STARTS, grant.agent_id, ev.Ended(**fields, outcome="failed"))
        elif is_erased:
            empty, digest = msgspec.structs.replace(grant.payload, content=b""), hashlib.sha256().hexdigest()
            fields |= {"output": empty, "output_hash": digest, "output_size_bytes": 0}
            output = ev.Output(**fields, succeeded=report in ("ok", "secret"))
            self.tenant.write_unsigned("job.outputs", grant.agent_id, output)
        else:
            content = json.dumps({"ssn": SECRET} if report == "secret" else {"done": grant.job_id}).encode()
            self.tenant.finish(grant, content, run.runner, succeeded=report in ("ok", "secret"))

    def lose_worker(self, job_id: str) -> None:
        if (run := self._find_running(job_id)) is not None:
            run.is_lost = True

    # --- reviewers

    def decide(self, job_id: str, kind: str, person: str, answer: str) -> None:
        """A person answers the latest request of a kind about a job, whether or not it is still open.

        The answer is `approve`, `deny`, `remember` (approve with a permit), `edit`, or one of the request's choices.
        """
        self.tenant.state()
        view = self.tenant.requests
        states = [*view.closed_requests.values(), *view.open_requests.values()]
        requests = [state.request for state in states if state.request is not None]
        request = next((one for one in reversed(requests) if (one.job_id, one.kind) == (job_id, kind)), None)
        if request is None:
            return
        choice = answer if answer in CHOICES else None
        fields: dict[str, Any] = {"error_class": "amount", "severity": "low"} if answer in ERROR_FINDINGS else {}
        if answer == "remember":
            fields["permit"] = request.conversation_permit or request.permit
        if answer == "edit" and not self.tenant.keys.is_erased(request.payload.key_id):
            fields |= {"edited": ["n"], "edits": self.tenant.keys.seal(b'{"n":0}', bytes(16), request.payload.key_id)}
        verdict = ev.Verdict(
            verdict_id=self.tenant.new_id("verdict"),
            request_id=request.request_id,
            desk=request.desk,
            verdict=CHOICES.get(answer, "deny" if answer == "deny" else "approve"),
            approver_id=person,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            decision_ts_ms=self.tenant.log.clock_ms,
            reason="because",
            choice=choice,
            **fields,
        )
        self.tenant.signed(PEOPLE[person], VERDICTS, request.desk, verdict)
        self.truth.approvals |= {(request.request_id, person)} if verdict.verdict == "approve" else set()

    def answer_as_model(self, job_id: str, answer: Any, fingerprint: str = "first") -> None:
        """The model answers the open requests about a job, whether or not it was asked."""
        self.tenant.state()
        model = self.tenant.policy.desk.models.get("screener")
        for state in [*self.tenant.requests.open_requests.values()]:
            if model and state.request and state.request.job_id == job_id:
                verdict = ev.ModelVerdict(
                    verdict_id=self.tenant.new_id("verdict"),
                    request_id=state.request_id,
                    desk=state.request.desk,
                    answer=answer,
                    job_hash=state.request.job_hash,
                    terms_digest=model.digest,
                    fingerprint=fingerprint,
                )
                self.tenant.signed(MODEL, VERDICTS, verdict.desk, verdict)
                self.truth.approvals |= {(state.request_id, "model:screener")} if answer == "approve" else set()

    def train_model(self, prefix: str, rule: str) -> None:
        """The model answers enough requests and probes well to earn a rule, and a person signs that off."""
        for number in range(7):
            self.submit(job_id := f"{prefix}-{number}", AGENTS[1], f"job.{rule}.plain")
            self.tenant.settle()
            self.answer_as_model(job_id, "approve")
            self.decide(job_id, "intent", "mia", "approve")
            self.tenant.pass_time(1)
            for state in [state for state in self.tenant.requests.open_requests.values() if state.is_probe]:
                self.answer_as_model(state.opened_event.job_id, "pass")
                self.decide(state.opened_event.job_id, "intent", "tom", "approve")  # Tom is soon flagged
        self.tenant.settle()
        self.decide("", "level", "mia", "approve")

    def delegate(self, person: str, deputy: str) -> None:
        until_ms = self.tenant.log.clock_ms + 86_400_000
        duty = ev.Duty(
            duty_id=self.tenant.new_id("duty"),
            desk="desk",
            action="delegate",
            person=person,
            to=deputy,
            until_ms=until_ms,
        )
        self.tenant.signed(PEOPLE[person], VERDICTS, "desk", duty)

    def break_glass(self, person: str, agent: str) -> None:
        by, scope, until_ms = PEOPLE[person], f"agent:{agent}", self.tenant.log.clock_ms + 60_000
        fields: dict[str, Any] = {"scope": scope, "by": by.key_id, "reason": "fire", "until_ms": until_ms}
        self.tenant.signed(
            by, COMMANDS, scope, ev.Command(command_id=self.tenant.new_id("c"), kind="break_glass", **fields)
        )

    # --- operators, processes and time

    def command(self, kind: str, scope: str) -> None:
        """The kind is `pause`, `resume` or `revoke`."""
        self.tenant.command(kind, scope)

    def steer_workflow(self, run_id: str, action: Any) -> None:
        event = ev.RunCommand(run_id=run_id, command_id=self.tenant.new_id("steer"), action=action)
        self.tenant.signed(self.tenant.operator, TRIGGERS, run_id, event)

    def report_incident(self, agent: str) -> None:
        incident = ev.Incident(incident_id=self.tenant.new_id("incident"), agent_id=agent, kind="safety", note="seen")
        self.tenant.signed(self.tenant.operator, "agent.incidents", agent, incident)

    def erase(self, agent: str, job_id: str = "") -> None:
        self.tenant.erase(agent, job_id)

    def publish(self, policy: str) -> None:
        self.tenant.activate_policy(policy)

    def set_pool_writable(self, is_writable: bool) -> None:
        """Kafka's administrator takes away the gate's right to write the workers' grants, or gives it back."""
        self.tenant.missing_topics = frozenset(() if is_writable else ("job.grants.default",))

    def stop(self, process: str) -> None:
        self.tenant.stopped.add(process)

    def restart(self, process: str) -> None:
        self.tenant.restart(process)

    def wait(self, sec: int) -> None:
        """Time passes. No worker sends a heartbeat meanwhile, so a long wait makes running jobs look lost."""
        self.tenant.pass_time(sec)
