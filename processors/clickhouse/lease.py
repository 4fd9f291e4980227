"""A lease that lets only one projector at a time write to a database on a ClickHouse server.

ClickHouse does not reject duplicate rows, so two projectors that write at once could store a record twice.

The projectors of a database form a Kafka consumer group on a topic with one partition. The projector that is assigned
this partition holds the lease. The lease passes on when its holder exits, or sends no heartbeat for the session
timeout. Kafka accepts a commit only from a current member, so a commit both proves and renews the lease:

    lease.acquire(stop)    # waits while another projector holds the lease
    lease.renew()          # before each insert of events; raises Unavailable if the lease is lost
"""

from __future__ import annotations

import logging
import threading
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from confluent_kafka import OFFSET_END, Consumer, KafkaException, TopicPartition

from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.topics import SNAPSHOTS, to_kafka_name
from sluicegate.streams.kafka.client import BrokerErrors, translate_error
from sluicegate.streams.kafka.connection import LOGGER, choose_session_timeout_ms

log = logging.getLogger(__name__)

USER: Final = "projector"
POLL_SEC: Final = 0.1


class Lease:
    """One projector's right to write to a database. Only one thread may use it.

    Args:
        connection: The librdkafka configuration of the login `projector`.
        tenant: The tenant.
        store_id: Names the database. Projectors of different databases do not wait for each other.

    Raises:
        LoginRefused: Kafka refuses the login.
        Unavailable: Kafka does not answer.
    """

    def __init__(self, connection: Mapping[str, str], tenant: str, store_id: str) -> None:
        timeout_ms = choose_session_timeout_ms(connection)
        self._renew_sec_max = 2 * timeout_ms / 1000
        self._errors = BrokerErrors(USER)
        self._topic = to_kafka_name(tenant, SNAPSHOTS)
        self._consumer = Consumer(
            {
                **connection,
                "group.id": to_kafka_name(tenant, f"{USER}.lease.{store_id}"),
                "partition.assignment.strategy": "cooperative-sticky",  # a new member leaves the holder its partition
                "session.timeout.ms": timeout_ms,
                "heartbeat.interval.ms": 1_000,
                "enable.auto.commit": False,
                "error_cb": self._errors,
            },
            logger=LOGGER,
        )
        self._consumer.subscribe([self._topic], on_assign=_assign_without_reading)

    def poll(self, timeout_sec: float = 0) -> bool:
        """Take part in the group; call it often. Returns whether the lease seems held, which only `renew` proves."""
        message = self._consumer.poll(timeout_sec)
        self._errors.check()
        if message is not None and (error := message.error()) is not None:
            log.warning("%s", translate_error(error, USER, "take the lease"))
        return bool(self._consumer.assignment())

    def acquire(self, stop: threading.Event) -> bool:
        """Wait for the lease. Returns False if ``stop`` is set first."""
        log.info("waiting for the lease of the database, which one projector has at a time")
        while not stop.is_set():
            if self.poll(POLL_SEC):
                log.info("this projector has the lease")
                return True
        return False

    def renew(self) -> None:
        """Make sure that nobody else gets the lease within a session timeout. Raises Unavailable if it is lost."""
        deadline = time.monotonic() + self._renew_sec_max
        wait_sec = 0.0
        while time.monotonic() < deadline:
            if self.poll(wait_sec):
                with suppress(KafkaException):  # a commit also fails while another projector joins the group
                    answers = self._consumer.commit(offsets=[TopicPartition(self._topic, 0, 0)], asynchronous=False)
                    if not any(answer.error for answer in answers):
                        return
            wait_sec = POLL_SEC
        raise Unavailable("another projector has the lease, or Kafka does not answer; restart this one, and it waits")

    def close(self) -> None:
        """Release the lease at once."""
        self._consumer.close()


def _assign_without_reading(consumer: Consumer, partitions: list[TopicPartition]) -> None:
    """Accept the partition but pause it. Only the assignment matters, not the records."""
    at_end = [TopicPartition(partition.topic, partition.partition, OFFSET_END) for partition in partitions]
    consumer.incremental_assign(at_end)
    consumer.pause(at_end)
