"""The benchmark workload: a policy, agents whose keys spread evenly over the partitions, and signed intents.

Everything is made from numbers, so two runs measure the same bytes (but for issue times and signatures).
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec
import yaml

from sluicegate.policies.snapshot.load import read_folder
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Ask, Intent
from sluicegate.schemas.payload import job_hash, wrap_unencrypted
from sluicegate.streams.contract.engine import Headers, Record
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.kafka.client import build_signed_headers
from sluicegate.streams.keys.identity import HmacKey, derive_agent_secret

PARTITIONS: Final = 4
"""The partition count of every keyed topic. It lets one or two processes share the same work equally."""
AGENTS_PER_PARTITION: Final = 12
TOPIC: Final = "job.bench.read"
"""A topic that the shipped demo policy allows at once: a decision, its granted terms and a grant per intent."""
INTENTS: Final = "job.intents"
NO_LIMIT: Final = 1_000_000_000


def list_agent_ids() -> tuple[str, ...]:
    """Ids of agents, equally many per partition."""
    by_partition: list[list[str]] = [[] for _ in range(PARTITIONS)]
    number = 0
    while any(len(names) < AGENTS_PER_PARTITION for names in by_partition):
        name = f"agent-{number:03d}"
        names = by_partition[choose_partition(name.encode(), PARTITIONS)]
        if len(names) < AGENTS_PER_PARTITION:
            names.append(name)
        number += 1
    return tuple(sorted(name for names in by_partition for name in names))


EXCLUDED_FILES: Final = (
    "agents.yaml",
    "support-routine.yaml",
    "apprenticeship.yaml",
    "audit-policy.yaml",
    "reviewer-operations.yaml",
)
"""Left out, so that the base policy has no rule that asks for a fact."""


def write_policy(shipped: Path, folder: Path, rules: int = 0) -> None:
    """Write the shipped bundle into a folder, with these agents instead of its own, and ``rules`` more rules.

    The additional rules ask for every fact there is, and decide nothing that is not decided without them.
    """
    folder.mkdir(parents=True, exist_ok=True)
    files = {name: text for name, text in read_folder(shipped).items() if name not in EXCLUDED_FILES}
    if rules:
        files["many.yaml"] = yaml.safe_dump({"rules": list(_generate_rules(rules))})
        actions = yaml.safe_load(files["actions.yaml"])
        actions["actions"].append(FACTS_ACTION)
        files["actions.yaml"] = yaml.safe_dump(actions)
    enrolled = [{"id": name, "owner": "rosa", "version": "1", "key": {"kind": "hmac"}} for name in list_agent_ids()]
    files["agents.yaml"] = yaml.safe_dump({"agents": enrolled})
    for name, text in files.items():
        (folder / name).write_text(text, encoding="utf-8")


FACTS_ACTION: Final = {
    "topics": ["job.bench.*"],
    "facts": {"amount_usd": "rows_max", "affected_users": "columns.#"},
    "retry_identity": ["customer"],
    "target": "customer",
}
FACT_CONDITIONS: Final = (
    {"amount_usd_above": 5_000},
    {"affected_users_above": 100},
    {"amount_usd_24h_above": 1_000_000_000},
    {"count_1h_above": 1_000_000_000},
    {"retry_count_above": 1_000},
    {"first_time_action": False},
    {"anomaly_score_above": 0.99},
    {"confidence_below": 0.01},
)


def _generate_rules(count: int) -> Iterator[dict[str, object]]:
    """Yield one rule for each fact on the benchmark's topics, then rules for unrelated topics."""
    for number in range(count):
        topic = "job.bench.*" if number < len(FACT_CONDITIONS) else f"job.team-{number}.*"
        match = {"topics": [topic], **FACT_CONDITIONS[number % len(FACT_CONDITIONS)]}
        yield {"id": f"more-{number}", "match": match, "decision": "allow"}


class Message(msgspec.Struct, frozen=True):
    """One intent, ready to be written."""

    key: bytes
    value: bytes
    headers: Headers
    topic: str = INTENTS


class IntentSigner:
    """Signs intents as every agent of a tenant."""

    def __init__(
        self,
        codec: Codec,
        tenant: str,
        master: bytes,
    ) -> None:
        self._codec, self._tenant = codec, tenant
        self._agents = list_agent_ids()
        self._keys = {name: HmacKey(f"agent/{name}", derive_agent_secret(master, name)) for name in self._agents}

    def sign_intent(self, series: str, number: int, now_ms: int, ask: Ask | None = None) -> Message:
        """Intent ``number`` of a series, which may ask for people itself; its job id is ``<series>-<number>``."""
        agent = self._agents[number % len(self._agents)]
        key = self._keys[agent]
        job_id = f"{series}-{number:07d}"
        payload = b'{"customer":"c-%07d","table":"orders","columns":["id","state","total"],"rows_max":%d}' % (
            number,
            number % 1000,
        )
        salt = key.salt(job_id)
        intent = Intent(
            job_id=job_id,
            agent_id=agent,
            agent_version="1",
            topic=TOPIC,
            risk_tags=["read"],
            payload=wrap_unencrypted(payload, salt),
            job_hash=job_hash(payload, TOPIC, agent, ["read"], salt),
            confidence=0.9,
            tenant=self._tenant,
            ask=ask,
        )
        value = self._codec.encode(intent)
        kafka = to_kafka_name(self._tenant, INTENTS)
        return Message(
            agent.encode(),
            value,
            build_signed_headers(key, kafka, intent, f"record/{job_id}", now_ms, agent.encode(), value),
        )

    def sign_intents(self, series: str, count: int, now_ms: int, ask: Ask | None = None) -> Iterator[Message]:
        """The first intents of a series."""
        for number in range(count):
            yield self.sign_intent(series, number, now_ms, ask)


def to_record(message: Message, offset: int, now_ms: int) -> Record:
    """Convert a message to the record that a step would receive."""
    partition = choose_partition(message.key, PARTITIONS)
    return Record(INTENTS, partition, offset, message.key, message.value, message.headers, now_ms)
