"""Write records to a real Kafka for the projector to copy."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from confluent_kafka import Producer

from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.settings import Settings

DRAIN_SEC: Final = 60.0


class Writer:
    """Writes whatever it is told into a tenant's topics, as the admin."""

    def __init__(self, settings: Settings) -> None:
        self._tenant = settings.tenant
        self._config = {**build_kafka_config(settings, "admin"), "linger.ms": 5}
        self._plain = Producer(self._config)

    def write(self, topic: str, value: bytes, producer: Producer | None = None, partition: int = 0) -> None:
        (self._plain if producer is None else producer).produce(
            to_kafka_name(self._tenant, topic), value, b"agent-1", partition=partition
        )

    def flush(self) -> None:
        assert self._plain.flush(30) == 0

    def transaction(self, fill: Callable[[Producer], None], *, commit: bool) -> None:
        producer = Producer({**self._config, "transactional.id": f"{self._tenant}.test"})
        producer.init_transactions(30)
        producer.begin_transaction()
        fill(producer)
        producer.flush(30)
        if commit:
            producer.commit_transaction(30)
        else:
            producer.abort_transaction(30)
