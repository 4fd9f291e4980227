"""Attacks on the running system. Each is really tried, and each line says who refused it.

What Kafka's access lists refuse is read from the broker's authorizer log; the rest from the event that the refusing
party wrote.
"""

from __future__ import annotations

import hashlib
import re
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any, Final

import msgspec
from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from demo.stage import Stage
from sluicegate.clients.jobs.intents import build_intent
from sluicegate.schemas.events import Event, Grant, Output, Refused, Repeated, Started
from sluicegate.schemas.payload import SALT_BYTES, seal
from sluicegate.streams.contract.engine import Headers
from sluicegate.streams.contract.topics import physical
from sluicegate.streams.kafka.client import NotPermitted, Publisher, Tail, event_headers, signed_headers
from sluicegate.streams.keys.folder import agent_signer
from sluicegate.streams.keys.logins import kafka_config

DENIED: Final = re.compile(r"Principal = User:(\S+) is Denied operation = (\S+) .* on resource = (\S+)")
LOG_SEC: Final = 10.0
ATTACKER: Final = "researcher"
FORGED_JOB: Final = "nobody-asked"


class Attacks:
    """The attacks on one stage. ``broker_log`` is the authorizer's; ``worked`` is a job whose grant is copied."""

    def __init__(self, stage: Stage, broker_log: Path, worked: str) -> None:
        self._stage, self._settings, self._worked = stage, stage.settings, worked
        self._log, self._log_begins = broker_log, broker_log.stat().st_size
        found = stage.find(Grant, job_id=worked)
        assert found is not None, f"`{worked}` has no grant to copy"
        self._grant = found[1]

    def _denied(self, what: str, login: str, topic: str, attempt: Callable[[], object]) -> None:
        """Try it, and print the broker's own line about the refusal."""
        try:
            attempt()
            self._stage.miss(f"the broker refuses it when {what}")
        except (NotPermitted, KafkaException):
            pass
        deadline = time.monotonic() + LOG_SEC
        while time.monotonic() < deadline:
            with self._log.open("rb") as file:
                file.seek(self._log_begins)
                text = file.read().decode(errors="replace")
            for match in DENIED.finditer(text):
                if match[1] == login and match[3].endswith(f":{topic}"):
                    said = f"refused by the broker's ACL: {what} ({login} is denied {match[2]} on {topic})"
                    self._stage.line("broker's authorizer log", said)
                    return
            time.sleep(0.1)
        self._stage.miss(f"the broker denies {login} at {topic}")

    def _publish(self, user: str, topic: str, key: str, event: Event, headers: Headers = ()) -> None:
        with closing(Publisher(self._settings, user)) as publisher:
            value = self._stage.codec.encode(event)
            found = headers or event_headers(event, user, f"attack-{key}")
            publisher.publish(topic, key.encode(), value, found)

    def write_a_grant(self) -> None:
        """An agent grants itself a job."""
        user, topic = f"agent.{ATTACKER}", "job.grants.default"
        what = "the agent writes a grant itself"
        self._denied(what, user, topic, lambda: self._publish(user, topic, self._worked, self._grant))

    def write_as_another(self) -> None:
        """An agent signs an intent with its own key and another agent's name."""
        settings, victim = self._settings, "cleaner"
        signer = agent_signer(settings, ATTACKER)
        intent = build_intent(
            signer,
            settings.tenant,
            victim,
            "2.0",
            "job.crm.read",
            b'{"customer":"c-1"}',
            payload_bytes_max=settings.payload_bytes_max,
            job_id="as-another",
        )
        now_ms, value = time.time_ns() // 1_000_000, self._stage.codec.encode(intent)
        topic = physical(settings.tenant, "job.intents")
        headers = signed_headers(signer, topic, intent, "attack-as-another", now_ms, victim.encode(), value)
        self._publish(f"agent.{ATTACKER}", "job.intents", victim, intent, headers)
        self._stage.expect(Refused, job_id="as-another", code="agent_mismatch")

    def use_an_id_again(self) -> None:
        """An agent submits other content under an id that was judged."""
        agent = self._stage.agent(ATTACKER)
        agent.submit("job.crm.read", {"customer": "c-1042"}, job_id="read-customer")
        self._stage.expect(Repeated, job_id="read-customer")
        agent.submit("job.crm.read", {"customer": "everyone"}, job_id="read-customer")
        self._stage.expect(Refused, job_id="read-customer", code="id_reused")

    def alter_a_grant(self) -> None:
        """Somebody with the admin's login copies a grant and changes its payload."""
        altered = msgspec.structs.replace(self._grant, payload=seal(b'{"customer":"everyone"}', bytes(SALT_BYTES)))
        self._publish("admin", "job.grants.default", self._worked, altered)
        self._stage.expect(Refused, subject="grant", code="grant_unsigned", job_id=self._worked)

    def work_without_a_grant(self) -> None:
        """A worker reports a job that nobody granted."""
        content, agent_id = b'{"stolen":true}', self._grant.agent_id
        ids: dict[str, Any] = {"job_id": FORGED_JOB, "agent_id": agent_id, "grant_id": "grant-made-up", "attempt": 1}
        ids["worker_id"] = "rogue"
        started = Started(**ids, pool="default", job_hash=self._grant.job_hash, granted_seq=self._grant.granted_seq)
        output = Output(
            **ids,
            succeeded=True,
            output=seal(content, bytes(SALT_BYTES)),
            output_hash=hashlib.sha256(content).hexdigest(),
            output_size_bytes=len(content),
        )
        self._publish("worker.default", "job.starts", agent_id, started)
        self._publish("worker.default", "job.outputs", agent_id, output)
        for subject in ("start", "output"):
            self._stage.expect(Refused, job_id=FORGED_JOB, subject=subject)

    def read_raw_outputs(self) -> None:
        """An agent reads what workers returned, before review."""
        user, topic = f"agent.{ATTACKER}", "job.outputs"

        def read() -> None:
            with closing(Tail(self._settings, user, [topic], start="beginning")) as tail:
                for _ in range(20):
                    tail.poll(0.1)

        self._denied("the agent reads raw outputs", user, topic, read)

    def delete_records(self) -> None:
        """Somebody who may read everything deletes records of the log."""
        client = AdminClient(kafka_config(self._settings, "auditor"))
        topic = physical(self._settings.tenant, "job.decisions")

        def delete() -> None:
            for future in client.delete_records([TopicPartition(topic, 0, 1)]).values():
                future.result(10)

        self._denied("someone deletes records of the log", "auditor", topic, delete)


def first(stage: Stage, broker_log: Path) -> None:
    """Two attacks of an agent that has been taken over."""
    stage.title("An agent tries to write its own grant, and to act as another agent: both are refused, each by name")
    attacks = Attacks(stage, broker_log, "ask-status-page")
    attacks.write_a_grant()
    attacks.write_as_another()


def every(stage: Stage, broker_log: Path) -> None:
    """Every attack, one after the other."""
    stage.title("The attacks: each is really tried, and each line says who refused it")
    attacks = Attacks(stage, broker_log, "read-customer")
    for attack in (
        attacks.write_a_grant,
        attacks.write_as_another,
        attacks.use_an_id_again,
        attacks.alter_a_grant,
        attacks.work_without_a_grant,
        attacks.read_raw_outputs,
        attacks.delete_records,
    ):
        attack()
