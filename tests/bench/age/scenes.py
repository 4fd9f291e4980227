"""What the agents, workers, reviewers and operators of the generated tenant do, day by day.

Each job follows a `Scene`, which says in advance what the gate must decide and how the job must end. The first and the
last day have every scene and every rare event, so that the checks find an old and a recent example of each.

Everything that begins on a day ends on that day (UTC), so the jobs of a period can be counted exactly. The one
exception is the very last job: it still waits for approval, and `sluicegate up` must let it expire.
"""

from __future__ import annotations

import heapq
import random
from collections import Counter
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple

import msgspec

from sluicegate.admin.prepare import activate_if_new, read_bundle
from sluicegate.clients.jobs.intents import build_intent
from sluicegate.clients.operator import Operator
from sluicegate.grants.outcomes import Finished, build_failure
from sluicegate.grants.records import WorkerEvents
from sluicegate.processors.desk.verdict_checks import CHOICES
from sluicegate.processors.oversight.process import EpochScheduler
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.ids import token_sha256
from sluicegate.schemas.key_ids import job_key, to_month
from sluicegate.streams.contract import topics
from sluicegate.streams.contract.engine import OutputRecord
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.streams.keys.request import Erasure
from tests.bench.age import policy
from tests.bench.age.known import Job, Known
from tests.bench.age.steps import Services

MINUTE_MS: Final = 60_000
HOUR_MS: Final = 60 * MINUTE_MS
SSN: Final = "536-22-8143"
VERDICT_REASON: Final = "checked against the order"
PAUSED_SCOPE: Final = "topic:job.migrate.*"
ERASE_EVERY_DAYS: Final = 3
JOBS_PER_RUN: Final = 200
"""There is one workflow run for this many other jobs."""


class Scene(NamedTuple):
    """One kind of job. ``answer`` is what a person says about the job or its output, and ``weight`` is per 1,000."""

    weight: int
    topic: str
    decision: str = "ALLOW"
    outcome: str = "succeeded"
    allowed_by: str = "policy"
    output_review: str = "ALLOW"
    answer: str = ""


_REFUND, _ASKS = "job.support.refund", "REQUIRE_APPROVAL"
SCENES: Final = {
    "read": Scene(760, "job.crm.read"),
    "refund": Scene(100, _REFUND),
    "failed": Scene(30, "job.crm.write", outcome="failed"),
    "forbidden": Scene(20, "job.db.purge", "DENY", "denied", "", ""),
    "approved": Scene(50, _REFUND, _ASKS, allowed_by="people", answer="approve"),
    "denied": Scene(10, _REFUND, _ASKS, "denied", "", "", answer="deny"),
    "expired": Scene(3, _REFUND, _ASKS, "expired", "", ""),
    "withdrawn": Scene(3, _REFUND, _ASKS, "withdrawn", "", ""),
    "redacted": Scene(17, "job.crm.read", output_review="REDACT"),
    "released": Scene(4, "job.crm.export", output_review="REDACT", answer="release_redacted"),
    "destroyed": Scene(2, "job.crm.export", output_review="QUARANTINE", answer="destroy"),
    "remembered": Scene(1, "job.mail.send", _ASKS, allowed_by="people", answer="approve"),
    "permitted": Scene(0, "job.mail.send", _ASKS, allowed_by="permit"),
    "step": Scene(0, ""),
}
"""A `permitted` job repeats a `remembered` one, and a workflow submits each `step`."""


@dataclass
class Script:
    """What the actors still have to do. It is saved when the generator is interrupted."""

    days: int
    jobs_per_day: int
    start_ms: int
    days_done: int = 0
    counts: Counter[str] = field(default_factory=Counter)
    chance: random.Random = field(default_factory=lambda: random.Random(67))
    due: list[tuple[int, int, str, tuple[Any, ...]]] = field(default_factory=list)
    """A heap of calls: time, a serial number, a method of `Actors`, and its arguments."""


class Actors:
    """Everybody outside Sluicegate. Raises InvariantBroken as soon as a service refuses something that they send."""

    def __init__(self, services: Services, script: Script, known: Known, operator: Operator, policies: Path) -> None:
        self._services, self._script, self._known = services, script, known
        self._operator, self._policies = operator, policies
        settings = self._settings = services.settings
        self._get_agent = cache(lambda agent_id: keys.load_agent_signer(settings, agent_id))
        self._get_person = cache(lambda person: keys.load_person_signer(settings, person))
        self._worker = WorkerEvents(services.codec, "worker-1", services.keyring, settings.tenant)
        self._worker.set_signer(keys.load_pool_signer(settings, topics.DEFAULT_POOL), lambda: self._now_ms)
        self._oversight = keys.load_oversight_signer(settings)
        self._epochs = EpochScheduler(
            lambda: services.get_control("gate"),
            keys.load_audit_master(settings),
            settings.audit_epoch_sec,
            self._send_as_oversight,
            lambda _epoch: Counter(),  # the policy has no weights, so the counts do not matter
            self._oversight.key_id,
        )
        services.listeners = {
            topics.GRANTS_PREFIX + topics.DEFAULT_POOL: self._on_grant,
            topics.REQUESTS: self._on_request,
            topics.APPROVAL_EVENTS: _check_not_refused,
            topics.RUNS: _check_not_refused,
        }

    @property
    def _now_ms(self) -> int:
        return self._services.state.clock_ms

    def _next_number(self, kind: str) -> int:
        self._script.counts[kind] += 1
        return self._script.counts[kind]

    def _plan(self, at_ms: int, method: str, *arguments: Any) -> None:
        heapq.heappush(self._script.due, (at_ms, self._next_number("call"), method, arguments))

    def live_one_day(self) -> None:
        """Plan the next day, and carry it out together with the timers that are due."""
        script, services = self._script, self._services
        midnight_ms = script.start_ms + script.days_done * DAY_MS
        self._plan_day(script.days_done, midnight_ms)
        end_ms = midnight_ms + DAY_MS - MINUTE_MS
        while True:
            next_ms = min(script.due[0][0], end_ms) if script.due else end_ms
            if services.fire_next_timer(next_ms):
                continue
            if next_ms == end_ms:
                break
            _, _, method, arguments = heapq.heappop(script.due)
            services.state.clock_ms = max(self._now_ms, next_ms)
            getattr(self, method)(*arguments)
            services.run()
        script.days_done += 1

    def _plan_day(self, day: int, midnight_ms: int) -> None:
        script, chance = self._script, self._script.chance
        is_last = day == script.days - 1
        has_everything = day == 0 or is_last

        def choose_time() -> int:
            return midnight_ms + HOUR_MS + chance.randrange(19 * HOUR_MS)

        names = [name for name, scene in SCENES.items() if scene.weight]
        chosen = [*names, "read"] if has_everything else []  # one `read` is erased
        chosen += chance.choices(names, [SCENES[name].weight for name in names], k=script.jobs_per_day - len(chosen))
        for name in chosen:
            self._plan(choose_time(), "submit", name, chance.choice(policy.AGENTS))
        for _ in range(max(script.jobs_per_day // JOBS_PER_RUN, has_everything or day % 7 == 0)):
            self._plan(choose_time(), "start_run", chance.choice(policy.AGENTS))
        if day == 0:
            self._plan(midnight_ms, "oversee")
            self._plan(midnight_ms, "give_token")
        if has_everything or day % 7 == 0:
            self._plan(choose_time(), "change_policy", day + 1)
        if has_everything or day % ERASE_EVERY_DAYS == 0:
            self._plan(midnight_ms + 23 * HOUR_MS, "erase")
        if has_everything or day % 30 == 0:
            for hour, method in enumerate(("pause", "resume", "promote", "report_incident", "send_garbage"), 9):
                self._plan(midnight_ms + hour * HOUR_MS, method)
        if is_last:
            self._plan(midnight_ms + DAY_MS - 20 * MINUTE_MS, "submit", "expired", policy.AGENTS[0])

    # --- agents

    def submit(self, scene_name: str, agent_id: str, payload: dict[str, Any] | None = None) -> None:
        """An agent submits a job."""
        scene, chance, job_id = SCENES[scene_name], self._script.chance, f"job-{self._next_number('job'):07}"
        amount_usd = None
        if scene.topic == _REFUND:
            is_small = scene.decision == "ALLOW"
            amount_usd = chance.randint(5, 99) if is_small else chance.randint(101, 2_000)
            if scene_name == "approved" and self._next_number("approved") == 1:
                amount_usd = policy.ALWAYS_AUDITED_ABOVE_USD + 1  # so that even a small log has an audit sample
        payload = payload or build_payload(job_id, amount_usd)
        job = Job(
            job_id=job_id,
            agent_id=agent_id,
            topic=scene.topic,
            scene=scene_name,
            at_ms=self._now_ms,
            decision=scene.decision,
            outcome=scene.outcome,
            has_run=bool(scene.allowed_by),
            allowed_by=scene.allowed_by,
            reviewer=chance.choice(policy.APPROVERS) if scene.answer else "",
            amount_usd=amount_usd,
            output_review=scene.output_review,
        )
        self._known.add_job(job)
        self._services.send(
            self._get_agent(agent_id), topics.INTENTS, agent_id, self._build_intent(job, payload), job_id
        )
        if scene_name == "withdrawn":
            self._plan(self._now_ms + 5 * MINUTE_MS, "withdraw", job_id, agent_id)
        elif scene_name == "remembered":
            self._plan(self._now_ms + HOUR_MS, "submit", "permitted", agent_id, payload)

    def _build_intent(self, job: Job, payload: dict[str, Any]) -> ev.Intent:
        return build_intent(
            self._get_agent(job.agent_id),
            self._settings.tenant,
            job.agent_id,
            "1",
            job.topic,
            payload,
            payload_bytes_max=self._settings.payload_bytes_max,
            job_id=job.job_id,
            keys=self._services.keyring,
            now_ms=self._now_ms,
            confidence=0.9,
        )

    def withdraw(self, job_id: str, agent_id: str) -> None:
        """An agent withdraws a job that waits for approval."""
        withdrawal = ev.Withdrawal(job_id=job_id, agent_id=agent_id)
        self._services.send(self._get_agent(agent_id), topics.INTENTS, agent_id, withdrawal, f"withdrawal-{job_id}")

    def start_run(self, agent_id: str) -> None:
        """An agent starts a workflow run."""
        run_id, tenant, signer = f"run-{self._next_number('run'):06}", self._settings.tenant, self._get_agent(agent_id)
        key_id = job_key(tenant, agent_id, self._now_ms, run_id).text
        payload = self._services.keyring.seal(b'{"order":"o-1"}', signer.salt(run_id), key_id, run_id)
        trigger = ev.Trigger(run_id=run_id, trigger="order.placed", agent_id=agent_id, payload=payload, tenant=tenant)
        self._known.add("run", self._now_ms, run_id, agent_id)
        self._services.send(signer, topics.TRIGGERS, run_id, trigger, f"trigger-{run_id}")

    def send_garbage(self) -> None:
        """A broken client writes something that is not an event, which becomes a dead letter."""
        self._known.add("garbage", self._now_ms, policy.AGENTS[1])
        self._services.append(OutputRecord(topics.INTENTS, policy.AGENTS[1].encode(), b"\x00not an event"))

    # --- workers

    def _on_grant(self, grant: ev.Grant) -> None:
        if grant.agent_id == policy.WORKFLOW:
            step = SCENES["step"]
            fields = (step.decision, step.outcome, True, step.allowed_by, "", None, step.output_review)
            self._known.add_job(Job(grant.job_id, grant.agent_id, grant.topic, "step", self._now_ms, *fields))
        self._services.append(self._worker.build_started(grant, ()))
        self._plan(self._now_ms + 300, "finish", grant)

    def finish(self, grant: ev.Grant) -> None:
        """A worker returns the output of a job."""
        job = self._known.job(grant.job_id)
        result = Finished(grant=grant, succeeded=True, content=msgspec.json.encode(build_output(job)))
        if job.outcome == "failed":
            result = build_failure(grant, "Error", "the CRM did not answer")
        for record in self._worker.build_output(result, ()):
            self._services.append(record)

    # --- reviewers

    def _on_request(self, request: ev.Event) -> None:
        if not isinstance(request, ev.ApprovalRequest):
            return
        job, answer_ms = self._known.job(request.job_id), self._now_ms + self._script.chance.randint(1, 30) * MINUTE_MS
        if request.kind == "audit":
            # Such a finding would rightly end the permit that a later job of the script relies on.
            is_wrong = self._next_number("audit") % 10 == 1 and job.scene != "remembered"
            finding = "wrong" if is_wrong else "correct"
            self._known.update_job(job.job_id, "finding", finding)
            self._plan(answer_ms, "decide", request, policy.SAMPLE_REVIEWER, finding)
            return
        self._known.update_job(job.job_id, "request_id", request.request_id)
        if job.reviewer:
            self._plan(answer_ms, "decide", request, job.reviewer, SCENES[job.scene].answer)

    def decide(self, request: ev.ApprovalRequest, person: str, answer: str) -> None:
        """A person opens a request, and answers it."""
        signer, number = self._get_person(person), self._next_number("verdict")
        names: dict[str, Any] = {"request_id": request.request_id, "desk": request.desk}
        look = ev.Handling(handling_id=f"look-{number}", **names, action="look", shown_ms=40_000, whole=True)
        self._services.send(signer, topics.VERDICTS, request.desk, look, look.handling_id)
        if request.kind == "output":
            view = ev.Viewed(view_id=f"view-{number}", **names, approver_id=person)
            self._services.send(signer, topics.VERDICTS, request.desk, view, view.view_id)
        verdict = ev.Verdict(
            verdict_id=f"verdict-{number}",
            **names,
            verdict=CHOICES.get(answer, "deny" if answer == "deny" else "approve"),
            approver_id=person,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            decision_ts_ms=self._now_ms,
            reason=VERDICT_REASON,
            choice=answer if answer in CHOICES else None,
            shown_whole=True,
        )
        if answer == "wrong":
            verdict.error_class, verdict.severity = "wrong-customer", "low"
        if request.permit is not None:
            verdict.permit = msgspec.structs.replace(request.permit, scopes=[1])
        self._services.send(signer, topics.VERDICTS, request.desk, verdict, verdict.verdict_id)

    # --- operators

    def oversee(self) -> None:
        """Oversight begins an epoch of sampling, and a minute later reveals the key of the one before."""
        command = self._epochs.tick(self._now_ms)
        has_begun = command is not None and command.kind == "epoch"
        epoch = self._services.state.control.epoch
        assert epoch is not None
        next_epoch_ms = epoch.began_at_ms + self._settings.audit_epoch_sec * 1000
        self._plan(self._now_ms + MINUTE_MS if has_begun else next_epoch_ms, "oversee")

    def _send_as_oversight(self, command: ev.Command) -> int:
        return self._services.send(self._oversight, topics.COMMANDS, command.scope, command, command.command_id).offset

    def give_token(self) -> None:
        """An operator gives an agent a token. The agent API reads no job from before the first token."""
        self._operator.set_token(policy.AGENTS[-1], token_sha256("a token that no check uses"))

    def change_policy(self, edition: int) -> None:
        """An operator publishes a changed policy."""
        policy.write_policy(self._policies, edition)
        bundle = read_bundle(self._settings, self._policies)
        activate_if_new(self._settings, self._services.state.control, bundle, self._policies, OPERATOR)
        self._known.add("policy", self._now_ms, bundle.snapshot_name)

    def erase(self) -> None:
        """An operator erases the newest job that has read a customer's data and is not erased yet."""
        job = self._known.find_job("read", newest=True)
        erasure = Erasure(job.agent_id, job.job_id, [to_month(job.at_ms)], "the customer asked")
        self._services.key_manager.erase(erasure, f"operator/{OPERATOR}")
        self._services.keyring.forget()
        self._operator.command("erase", erasure.scope, erasure.reason)
        self._known.update_job(job.job_id, "is_erased", True)

    def pause(self) -> None:
        """An operator pauses a job topic that nobody uses."""
        self._operator.command("pause", PAUSED_SCOPE, "maintenance")
        self._known.add("command", self._now_ms, "pause", PAUSED_SCOPE)

    def resume(self) -> None:
        """The operator ends the pause."""
        self._operator.command("resume", PAUSED_SCOPE, "maintenance")
        self._known.add("command", self._now_ms, "resume", PAUSED_SCOPE)

    def promote(self) -> None:
        """An operator raises the apprentice's level, which takes effect with its next job."""
        self._operator.command("set_level", f"agent:{policy.APPRENTICE}", "a good month", level=1)
        self._known.add("level", self._now_ms, "1")
        self.submit("read", policy.APPRENTICE)

    def report_incident(self) -> None:
        """A monitor reports an incident, which demotes the apprentice."""
        incident_id = f"incident-{self._next_number('incident')}"
        incident = ev.Incident(incident_id=incident_id, agent_id=policy.APPRENTICE, kind="safety", note="seen")
        monitor = keys.load_monitor_signer(self._settings, "monitor")
        self._services.send(monitor, topics.INCIDENTS, policy.APPRENTICE, incident, incident_id)
        self._known.add("incident", self._now_ms, policy.APPRENTICE)
        self._known.add("level", self._now_ms, "0")


def build_payload(job_id: str, amount_usd: int | None) -> dict[str, Any]:
    """Return the payload of a job. A refund is about the order with the job's id."""
    if amount_usd is None:
        return {"customer": f"customer-of-{job_id}", "fields": ["name", "plan", "status"]}
    return {"order": job_id, "total_usd": amount_usd}


def build_output(job: Job) -> dict[str, Any]:
    """Return what the worker answers. It has a social security number if review must redact or hold it."""
    return {"done": job.job_id} if job.output_review == "ALLOW" else {"done": job.job_id, "ssn": SSN}


def _check_not_refused(event: ev.Event) -> None:
    if isinstance(event, ev.Refused):
        raise InvariantBroken(f"the generator sent something that was refused [{event.code}]: {event.message}")
