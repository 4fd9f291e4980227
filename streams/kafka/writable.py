"""Asks Kafka whether a login can write a topic, before a step puts a record for it into a transaction.

A record for a missing topic fails the whole transaction, and with it the work for all other agents. So the gate asks
first about the topic of a pool, which is the only kind of topic that a policy can add.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from confluent_kafka import KafkaException, TopicCollection
from confluent_kafka.admin import AclOperation, AdminClient

from sluicegate.streams.contract.topics import DECISIONS, to_kafka_name
from sluicegate.streams.kafka.client import is_topic_refusal
from sluicegate.streams.kafka.connection import LOGGER

ANSWER_SEC_MAX: Final = 5.0


class WritableTopics:
    """Which topics the gate's login can write. For one thread at a time; it connects when it is first asked.

    Only a yes is remembered, until `forget`. So a topic can be used as soon as somebody has created it.
    """

    def __init__(self, connection: Mapping[str, str], tenant: str) -> None:
        self._connection, self._tenant = connection, tenant
        self._client: AdminClient | None = None
        self._writable: set[str] = set()

    def can_write(self, topic: str) -> bool:
        """Return False if Kafka says that a topic (logical name) does not exist, or that the login may not write it.

        If Kafka gives no clear answer, the result is True: an outage must delay a job, and not end it.
        """
        if topic not in self._writable and not self._is_refused(topic):
            self._writable.add(topic)
        return topic in self._writable

    def forget(self) -> bool:
        """Ask Kafka again from now on, because a transaction has failed. Return whether an answer was remembered."""
        had_answers, self._writable = bool(self._writable), set()
        return had_answers

    def _is_refused(self, topic: str) -> bool:
        if self._client is None:
            self._client = AdminClient(dict(self._connection), logger=LOGGER)
        self._client.poll(0)  # its queue of log lines grows otherwise
        name, journal = to_kafka_name(self._tenant, topic), to_kafka_name(self._tenant, DECISIONS)
        answers = self._client.describe_topics(
            TopicCollection([name, journal]), include_authorized_operations=True, request_timeout=ANSWER_SEC_MAX
        )
        # A broker that has just started calls every topic unknown, including the journal, which always exists.
        return _read_answer(answers[name]) is False and _read_answer(answers[journal]) is True


def _read_answer(future: Any) -> bool | None:
    """Return whether a described topic can be written, or None if Kafka does not say."""
    try:
        operations = future.result(2 * ANSWER_SEC_MAX).authorized_operations
    except KafkaException as error:
        return False if is_topic_refusal(error.args[0]) else None
    except TimeoutError:
        return None
    return not operations or AclOperation.WRITE in operations or AclOperation.ALL in operations
