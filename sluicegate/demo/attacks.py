"""Attacks on the running system. Each is really tried, and its scene says who refused it.

What Kafka's access lists refuse is read from the broker's authorizer log. Every other refusal is read from the event
that the refusing party wrote. The line that announces an attempt is the scene's own text.
"""

from __future__ import annotations

import hashlib
import re
import time
from collections.abc import Callable
from contextlib import closing
from typing import Any, Final

import msgspec
from confluent_kafka import KafkaException, TopicPartition
from confluent_kafka.admin import AdminClient

from sluicegate.clients.jobs.intents import build_intent
from sluicegate.demo.runner import DemoRunner, DidNotHappen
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
COPIED_JOB: Final = "read-customer"
"""The job of an earlier scene whose id and grant the attacks use."""
FORGED_JOB: Final = "nobody-asked"


def _publish(demo: DemoRunner, login: str, topic: str, key: str, event: Event, headers: Headers = ()) -> None:
    """Write an event straight to Kafka with this login, without any of Sluicegate's clients."""
    with closing(Publisher(demo.settings, login)) as publisher:
        headers = headers or build_event_headers(event, login, f"attack-{key}")
        publisher.publish(topic, key.encode(), demo.codec.encode(event), headers)


def _show_acl_denial(demo: DemoRunner, login: str, topic: str, attempt: Callable[[], object]) -> None:
    """Make an attempt that Kafka must refuse, and print what the broker's log says about it."""
    start = demo.broker_log.stat().st_size
    try:
        attempt()
    except (NotPermitted, KafkaException):
        pass
    else:
        raise DidNotHappen(f"Kafka refuses {login} at {topic}")
    deadline = time.monotonic() + LOG_SEC
    while time.monotonic() < deadline:
        for match in DENIED_PATTERN.finditer(demo.broker_log.read_bytes()[start:].decode(errors="replace")):
            if match[1] == login and match[3].endswith(f":{topic}"):
                demo.screen.detail(match[0])
                demo.screen.say("Kafka", f"refuses it: {match[1]} lacks the access right for the Kafka topic {topic}")
                return
        time.sleep(0.1)
    raise DidNotHappen(f"the broker logs that it denied {login} at {topic}")


def _show_refusal(demo: DemoRunner, label: str, **fields: Any) -> None:
    """Print why the gate, a worker or output review refused a record."""
    refused = demo.expect(Refused, **fields)
    demo.screen.say(label, f"refuses the {refused.subject} ({refused.code}): {refused.message}")


def write_a_grant(demo: DemoRunner) -> None:
    """The agent whose payment was denied tries to bypass the gate. A grant is what tells a worker to run a job."""
    grant = msgspec.structs.replace(demo.expect(Grant, job_id="pay-invoice"), job_id="pay-injected")
    login, topic = f"agent.{grant.agent_id}", "job.grants.default"
    demo.screen.say("Agent", f"{grant.agent_id} tries to bypass the gate, and sends the workers a forged grant to pay")
    _show_acl_denial(demo, login, topic, lambda: _publish(demo, login, topic, grant.job_id, grant))


def write_as_another(demo: DemoRunner) -> None:
    """An agent signs an intent with its own key and another agent's name."""
    settings, victim = demo.settings, "cleaner"
    demo.screen.say("Attacker", f"{ATTACKER} submits a job in the name of {victim}")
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
    now_ms, value = time.time_ns() // 1_000_000, demo.codec.encode(intent)
    topic = to_kafka_name(settings.tenant, "job.intents")
    headers = build_signed_headers(signer, topic, intent, "attack-as-another", now_ms, victim.encode(), value)
    _publish(demo, f"agent.{ATTACKER}", "job.intents", victim, intent, headers)
    _show_refusal(demo, "Gate", job_id="as-another", code="agent_mismatch")


def use_an_id_again(demo: DemoRunner) -> None:
    """An agent submits a job a second time, and then different content under the same job id."""
    demo.screen.say("Attacker", f"{ATTACKER} repeats an allowed job, and then reuses its id for another payload")
    agent = demo.agent(ATTACKER)
    agent.submit("job.crm.read", {"customer": "c-1042"}, job_id=COPIED_JOB)
    repeated = demo.expect(Repeated, job_id=COPIED_JOB)
    demo.screen.say("Gate", f"does not run the job again: the decision {repeated.decision} still applies")
    agent.submit("job.crm.read", {"customer": "everyone"}, job_id=COPIED_JOB)
    _show_refusal(demo, "Gate", job_id=COPIED_JOB, code="id_reused")


def alter_a_grant(demo: DemoRunner) -> None:
    """Somebody with the admin's login copies a grant and changes its payload."""
    demo.screen.say("Attacker", "uses Kafka's admin login to send the workers a grant with a changed payload")
    payload = wrap_unencrypted(b'{"customer":"everyone"}', bytes(SALT_BYTES))
    altered = msgspec.structs.replace(demo.expect(Grant, job_id=COPIED_JOB), payload=payload)
    _publish(demo, "admin", "job.grants.default", COPIED_JOB, altered)
    _show_refusal(demo, "Worker", job_id=COPIED_JOB, subject="grant", code="grant_unsigned")


def work_without_a_grant(demo: DemoRunner) -> None:
    """A worker reports a job that nobody granted."""
    demo.screen.say("Attacker", "uses a worker's login to report the start and the output of a job that nobody granted")
    grant, content = demo.expect(Grant, job_id=COPIED_JOB), b'{"stolen":true}'
    ids: dict[str, Any] = {"job_id": FORGED_JOB, "agent_id": grant.agent_id, "grant_id": "grant-made-up", "attempt": 1}
    started = Started(**ids, worker_id="rogue", pool="default", job_hash=grant.job_hash, granted_seq=grant.granted_seq)
    output = Output(
        **ids,
        worker_id="rogue",
        succeeded=True,
        output=wrap_unencrypted(content, bytes(SALT_BYTES)),
        output_hash=hashlib.sha256(bytes(SALT_BYTES) + content).hexdigest(),
        output_size_bytes=len(content),
    )
    _publish(demo, "worker.default", "job.starts", grant.agent_id, started)
    _publish(demo, "worker.default", "job.outputs", grant.agent_id, output)
    for subject in ("start", "output"):
        _show_refusal(demo, "Review", job_id=FORGED_JOB, subject=subject)


def read_raw_outputs(demo: DemoRunner) -> None:
    """An agent reads what workers returned, before output review."""
    demo.screen.say("Attacker", f"{ATTACKER} tries to read outputs before they are reviewed")
    login, topic = f"agent.{ATTACKER}", "job.outputs"

    def read() -> None:
        with closing(Tail(demo.settings, login, [topic], start="beginning")) as tail:
            for _ in range(20):
                tail.poll(0.1)

    _show_acl_denial(demo, login, topic, read)


def delete_records(demo: DemoRunner) -> None:
    """Somebody who may read everything deletes records of the log."""
    demo.screen.say("Attacker", "uses the auditor's login to delete decisions from the log")
    client = AdminClient(build_kafka_config(demo.settings, "auditor"))
    topic = to_kafka_name(demo.settings.tenant, "job.decisions")

    def delete() -> None:
        for future in client.delete_records([TopicPartition(topic, 0, 1)]).values():
            future.result(10)

    _show_acl_denial(demo, "auditor", topic, delete)


MORE: Final = (write_as_another, use_an_id_again, alter_a_grant, work_without_a_grant, read_raw_outputs, delete_records)
"""The attacks that only --all plays."""
