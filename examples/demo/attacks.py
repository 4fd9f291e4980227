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

from demo.runner import DemoRunner
from sluicegate.clients.jobs.intents import build_intent
from sluicegate.schemas.events import Event, Grant, Output, Refused, Repeated, Started
from sluicegate.schemas.payload import SALT_BYTES, wrap_unencrypted
from sluicegate.streams.contract.engine import Headers
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.client import NotPermitted, Publisher, Tail, build_event_headers, build_signed_headers
from sluicegate.streams.keys.folder import load_agent_signer
from sluicegate.streams.keys.logins import build_kafka_config

DENIED_PATTERN: Final = re.compile(r"Principal = User:(\S+) is Denied operation = (\S+) .* on resource = (\S+)")
LOG_SEC: Final = 10.0
ATTACKER: Final = "researcher"
FORGED_JOB: Final = "nobody-asked"


class Attacks:
    """The demo's attacks. ``broker_log`` is the authorizer's log; ``granted_job_id`` is the job to copy."""

    def __init__(self, demo: DemoRunner, broker_log: Path, granted_job_id: str) -> None:
        self._demo, self._settings, self._granted_job_id = demo, demo.settings, granted_job_id
        self._log, self._log_start = broker_log, broker_log.stat().st_size
        found = demo.find(Grant, job_id=granted_job_id)
        assert found is not None, f"`{granted_job_id}` has no grant to copy"
        self._grant = found[1]

    def _expect_acl_denial(self, description: str, login: str, topic: str, attempt: Callable[[], object]) -> None:
        """Make the attempt, and print the broker's log line about the denial."""
        try:
            attempt()
            self._demo.report_missing(f"the broker refuses it when {description}")
        except (NotPermitted, KafkaException):
            pass
        deadline = time.monotonic() + LOG_SEC
        while time.monotonic() < deadline:
            with self._log.open("rb") as file:
                file.seek(self._log_start)
                text = file.read().decode(errors="replace")
            for match in DENIED_PATTERN.finditer(text):
                if match[1] == login and match[3].endswith(f":{topic}"):
                    message = f"refused by the broker's ACL: {description} ({login} is denied {match[2]} on {topic})"
                    self._demo.print_line("broker's authorizer log", message)
                    return
            time.sleep(0.1)
        self._demo.report_missing(f"the broker denies {login} at {topic}")

    def _publish(self, user: str, topic: str, key: str, event: Event, headers: Headers = ()) -> None:
        with closing(Publisher(self._settings, user)) as publisher:
            value = self._demo.codec.encode(event)
            record_headers = headers or build_event_headers(event, user, f"attack-{key}")
            publisher.publish(topic, key.encode(), value, record_headers)

    def write_a_grant(self) -> None:
        """An agent grants itself a job."""
        user, topic = f"agent.{ATTACKER}", "job.grants.default"
        description = "the agent writes a grant itself"
        self._expect_acl_denial(
            description, user, topic, lambda: self._publish(user, topic, self._granted_job_id, self._grant)
        )

    def write_as_another(self) -> None:
        """An agent signs an intent with its own key and another agent's name."""
        settings, victim = self._settings, "cleaner"
        signer = load_agent_signer(settings, ATTACKER)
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
        now_ms, value = time.time_ns() // 1_000_000, self._demo.codec.encode(intent)
        topic = to_kafka_name(settings.tenant, "job.intents")
        headers = build_signed_headers(signer, topic, intent, "attack-as-another", now_ms, victim.encode(), value)
        self._publish(f"agent.{ATTACKER}", "job.intents", victim, intent, headers)
        self._demo.expect(Refused, job_id="as-another", code="agent_mismatch")

    def use_an_id_again(self) -> None:
        """An agent submits different content under a job id that was already judged."""
        agent = self._demo.agent(ATTACKER)
        agent.submit("job.crm.read", {"customer": "c-1042"}, job_id="read-customer")
        self._demo.expect(Repeated, job_id="read-customer")
        agent.submit("job.crm.read", {"customer": "everyone"}, job_id="read-customer")
        self._demo.expect(Refused, job_id="read-customer", code="id_reused")

    def alter_a_grant(self) -> None:
        """Somebody with the admin's login copies a grant and changes its payload."""
        altered = msgspec.structs.replace(
            self._grant, payload=wrap_unencrypted(b'{"customer":"everyone"}', bytes(SALT_BYTES))
        )
        self._publish("admin", "job.grants.default", self._granted_job_id, altered)
        self._demo.expect(Refused, subject="grant", code="grant_unsigned", job_id=self._granted_job_id)

    def work_without_a_grant(self) -> None:
        """A worker reports a job that nobody granted."""
        content, agent_id = b'{"stolen":true}', self._grant.agent_id
        ids: dict[str, Any] = {"job_id": FORGED_JOB, "agent_id": agent_id, "grant_id": "grant-made-up", "attempt": 1}
        ids["worker_id"] = "rogue"
        started = Started(**ids, pool="default", job_hash=self._grant.job_hash, granted_seq=self._grant.granted_seq)
        output = Output(
            **ids,
            succeeded=True,
            output=wrap_unencrypted(content, bytes(SALT_BYTES)),
            output_hash=hashlib.sha256(content).hexdigest(),
            output_size_bytes=len(content),
        )
        self._publish("worker.default", "job.starts", agent_id, started)
        self._publish("worker.default", "job.outputs", agent_id, output)
        for subject in ("start", "output"):
            self._demo.expect(Refused, job_id=FORGED_JOB, subject=subject)

    def read_raw_outputs(self) -> None:
        """An agent reads what workers returned, before review."""
        user, topic = f"agent.{ATTACKER}", "job.outputs"

        def read() -> None:
            with closing(Tail(self._settings, user, [topic], start="beginning")) as tail:
                for _ in range(20):
                    tail.poll(0.1)

        self._expect_acl_denial("the agent reads raw outputs", user, topic, read)

    def delete_records(self) -> None:
        """Somebody who may read everything deletes records of the log."""
        client = AdminClient(build_kafka_config(self._settings, "auditor"))
        topic = to_kafka_name(self._settings.tenant, "job.decisions")

        def delete() -> None:
            for future in client.delete_records([TopicPartition(topic, 0, 1)]).values():
                future.result(10)

        self._expect_acl_denial("someone deletes records of the log", "auditor", topic, delete)


def play_basic_attacks(demo: DemoRunner, broker_log: Path) -> None:
    """Play two attacks by a compromised agent."""
    demo.print_title(
        "An agent tries to write its own grant, and to act as another agent: both are refused, each by name"
    )
    attacks = Attacks(demo, broker_log, "ask-status-page")
    attacks.write_a_grant()
    attacks.write_as_another()


def play_all_attacks(demo: DemoRunner, broker_log: Path) -> None:
    """Every attack, one after the other."""
    demo.print_title("The attacks: each is really tried, and each line says who refused it")
    attacks = Attacks(demo, broker_log, "read-customer")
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
