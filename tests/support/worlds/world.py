"""A whole tenant in memory: the real steps on the memory engine; tests act as people, agents and workers."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Mapping
from copy import copy
from functools import lru_cache
from typing import Any, TypeVar

import msgspec
import yaml

from sluicegate.admin.active_policy import compare_with_active
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.processors.verify.verifier import Verifier
from sluicegate.schemas.events import (
    Acknowledged,
    ApprovalRequest,
    Ended,
    Event,
    Grant,
    Intent,
    Lapsed,
    Output,
    Started,
    TimerRequest,
    Verdict,
    Withdrawal,
)
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.schemas.key_ids import job_key, to_unreviewed_key_id
from sluicegate.schemas.payload import job_hash
from sluicegate.schemas.sealing import to_output_event_id
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import APPLICATIONS, COMMANDS, SNAPSHOTS, TIMER_OWNERS
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier, HmacKey, derive_agent_secret
from sluicegate.testing.tenant import CODEC, SERVICES, TENANT, Tenant
from tests.support.project_sources import CORPUS

ARTICLE = CORPUS / "article"
MASTER = b"m" * 32
OPERATOR = Ed25519Signer("operator/olga", b"o" * 32)
PEOPLE = {name: Ed25519Signer(f"person/{name}", name[0].encode() * 32) for name in ("ken", "rosa", "mia")}
GATE = Ed25519Signer("gate/gate", b"g" * 32)
OPERATORS = {OPERATOR.key_id: Ed25519Verifier(OPERATOR.public()), **SERVICES}
T = TypeVar("T")


def agent_key(agent_id: str, master: bytes = MASTER) -> HmacKey:
    return HmacKey(f"agent/{agent_id}", derive_agent_secret(master, agent_id))


def policy_files(**extra: str) -> dict[str, str]:
    """The article's safety policy verbatim, with agents, people and actions of our own."""
    agents = [
        {"id": name, "owner": "rosa", "version": "1", "key": {"kind": "hmac"}}
        for name in ("deployer", "reader", "other")
    ]
    people = [
        {"id": name, "name": name.title(), "public_key": base64.b64encode(key.public()).decode()}
        for name, key in PEOPLE.items()
    ]
    actions = [
        {"topics": ["job.deploy.*"], "risk_tags": ["prod", "write"]},
        {"topics": ["job.*.read"], "risk_tags": ["read"], "retry": "safe"},
    ]
    return {
        "safety-policy.yaml": (ARTICLE / "safety-policy.yaml").read_text(),
        "agents.yaml": yaml.safe_dump({"agents": agents}),
        "reviewers.yaml": yaml.safe_dump({"people": people}),
        "actions.yaml": yaml.safe_dump({"actions": actions}),
        **extra,
    }


class World(Tenant):
    """A tenant for tests of the steps themselves. Everything but the clock happens when `run` is called."""

    master, audit_master = MASTER, b"a" * 32
    operator, gate_key = OPERATOR, GATE
    trusted: Mapping[str, Ed25519Verifier] = OPERATORS

    def __init__(self, files: dict[str, str] | None = None, **settings: Any) -> None:
        super().__init__()
        self._fired: set[tuple[str, str, str, int]] = set()
        self.activate(files or policy_files(), **settings)

    # --- what operators do

    def activate(self, files: dict[str, str], **settings: Any) -> None:
        bundle = parse_bundle(files)
        self.publish(bundle, settings, **compare_with_active(self.state(), bundle, StepSettings(**settings)))

    def acknowledge(self, **changes: Any) -> None:
        """Write a running gate's acknowledgement of the last command."""
        state = self.state()
        assert state.last_result is not None
        assert state.active is not None
        acknowledged = Acknowledged(
            instance="0",
            control_offset=state.offset,
            command_id=state.last_result.command_id,
            accepted=state.last_result.accepted,
            code=state.last_result.code,
            policy_snapshot=state.active.name,
            accepted_checksum=state.accepted_checksum,
        )
        self.write_unsigned("job.decisions", "gate/0", msgspec.structs.replace(acknowledged, **changes))

    # --- what agents do

    def intent(
        self, job_id: str, topic: str, payload: bytes = b'{"n":1}', agent: str = "deployer", **fields: Any
    ) -> Intent:
        salt = agent_key(agent, self.master).salt(job_id)
        tags = fields.pop("risk_tags", [])
        return Intent(
            job_id=job_id,
            agent_id=agent,
            agent_version="1",
            topic=topic,
            risk_tags=tags,
            payload=self.keys.seal(payload, salt, job_key(TENANT, agent, self.log.clock_ms, job_id).text, job_id),
            job_hash=job_hash(payload, topic, agent, tags, salt),
            tenant=TENANT,
            **fields,
        )

    def submit(
        self, job_id: str, topic: str, payload: bytes = b'{"n":1}', agent: str = "deployer", **fields: Any
    ) -> Intent:
        intent = self.intent(job_id, topic, payload, agent, **fields)
        self.signed(agent_key(agent, self.master), "job.intents", agent, intent)
        self.run()
        return intent

    def withdraw(self, job_id: str, agent: str = "deployer") -> None:
        self.signed(
            agent_key(agent, self.master),
            "job.intents",
            agent,
            Withdrawal(job_id=job_id, agent_id=agent, reason="not needed"),
        )
        self.run()

    # --- what people do

    def request(self, job_id: str) -> ApprovalRequest:
        return [request for request in self.events("approval.requests", ApprovalRequest) if request.job_id == job_id][
            -1
        ]

    def verdict(self, job_id: str, word: Any, person: str = "ken", **changes: Any) -> Verdict:
        request = self.request(job_id)
        verdict = Verdict(
            verdict_id=self.new_id("verdict"),
            request_id=request.request_id,
            desk=request.desk,
            verdict=word,
            approver_id=person,
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            decision_ts_ms=self.log.clock_ms,
            reason="because",
        )
        return msgspec.structs.replace(verdict, **changes)

    def decide(self, job_id: str, word: Any, person: str = "ken", **changes: Any) -> None:
        verdict = self.verdict(job_id, word, person, **changes)
        self.signed(PEOPLE[person], "approval.verdicts", verdict.desk, verdict)
        self.run()

    # --- what workers do

    def grants(self, job_id: str, pool: str = "default") -> list[Grant]:
        return [grant for grant in self.events(f"job.grants.{pool}", Grant) if grant.job_id == job_id]

    def start(self, grant: Grant, worker: str = "w1", **changes: Any) -> None:
        started = Started(
            **ids(grant), pool=grant.pool, worker_id=worker, job_hash=grant.job_hash, granted_seq=grant.granted_seq
        )
        self.write_unsigned("job.starts", grant.agent_id, msgspec.structs.replace(started, **changes))
        self.run()

    def finish(self, grant: Grant, content: bytes = b'{"ok":true}', worker: str = "w1", **changes: Any) -> None:
        key_id = grant.payload.key_id if grant.pool == AGENT_POOL else to_unreviewed_key_id(grant.payload.key_id)
        output = Output(
            **ids(grant),
            worker_id=worker,
            succeeded=True,
            output=self.keys.seal(content, bytes(16), key_id, to_output_event_id(grant.grant_id)),
            output_hash=hashlib.sha256(bytes(16) + content).hexdigest(),
            output_size_bytes=len(content),
        )
        output = msgspec.structs.replace(output, **changes)
        self.write_unsigned("job.outputs", grant.agent_id, output)
        if not output.succeeded:
            self.write_unsigned("job.starts", grant.agent_id, Ended(**ids(grant), worker_id=worker, outcome="failed"))
        self.run()

    def lapse(self, grant: Grant, worker: str = "w1") -> None:
        """A worker reads the grant after its start-by time."""
        lapsed = Lapsed(**ids(grant), worker_id=worker, granted_seq=grant.granted_seq, start_by_ms=grant.start_by_ms)
        self.write_unsigned("job.starts", grant.agent_id, lapsed)
        self.run()

    # --- time and reading

    def advance(self, sec: float) -> None:
        """Let time pass, and the timer service fire what is due."""
        self.log.advance(int(sec * 1000))
        for timer in self.select_active_timers(self.events("timer.requests", TimerRequest)):
            identity = (timer.owner, timer.key, timer.timer_id, timer.fire_at_ms)
            if timer.fire_at_ms <= self.log.clock_ms and identity not in self._fired:
                self._fired.add(identity)
                self.fire(timer)
        self.run()

    def events(self, topic: str, cls: type[T]) -> list[T]:
        """The events of a class on a topic, in order; what cannot be read is left out."""
        events = [decoded(record.value) for record in self.log.records(topic)]
        return [copy(event) for event in events if isinstance(event, cls)]  # a test may alter what it gets

    def last(self, topic: str, cls: type[T]) -> T:
        return self.events(topic, cls)[-1]

    def records(self) -> list[Record]:
        """The whole log."""
        topics = [*dict.fromkeys(name for app in APPLICATIONS.values() for name in app.inputs), "approval.events"]
        topics += [
            "workflow.runs",
            COMMANDS,
            SNAPSHOTS,
            "dead.letters",
            "job.grants.default",
            "job.grants.agent-itself",
            "agent.autonomy",
            "approval.logins",
            "agent.audits",
            "agent.permits",
            "job.facts",
            "approval.notices",
            "key.events",
            "key.issues",
        ]
        topics += [f"timer.fired.{owner}" for owner in TIMER_OWNERS]
        return [record for topic in dict.fromkeys(topics) for record in self.log.records(topic)]

    def verify(self, records: list[Record] | None = None) -> VerifyReport:
        services = {**SERVICES, GATE.key_id: Ed25519Verifier(GATE.public())}
        verifier = Verifier(
            CODEC,
            TENANT,
            3,
            self.master,
            dict(self.trusted),
            services=services,
            keys=self.keys,
            audit_master=self.audit_master,
            former_masters=self.former_masters,
        )
        return verifier.run(self.records() if records is None else records)


@lru_cache(maxsize=1 << 16)
def decoded(value: bytes) -> Event | None:
    """The event of a record's value. Worlds ask for their whole log again after each step."""
    return CODEC.decode_or_none(value)


def ids(grant: Grant) -> dict[str, Any]:
    return {"job_id": grant.job_id, "agent_id": grant.agent_id, "grant_id": grant.grant_id, "attempt": grant.attempt}
