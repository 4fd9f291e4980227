"""Ask Kafka whether a login can write to a topic, before a step puts a record for that topic into a transaction.

One refused record fails the whole transaction, and with it the work for all other agents. Suppose that a new policy
names the pool `billing`, but nobody has created `job.grants.billing`. The gate finds that out here, before it writes a
grant. A pool's topic is the only kind of topic that a policy can add.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from typing import Any, Final

from confluent_kafka import KafkaException, TopicCollection
from confluent_kafka.admin import AclOperation, AdminClient, ConfigResource

from sluicegate.streams.contract.topics import DECISIONS, MESSAGE_BYTES_MAX, to_kafka_name
from sluicegate.streams.kafka.client import is_topic_refusal
from sluicegate.streams.kafka.connection import LOGGER

ANSWER_SEC_MAX: Final = 5.0


class WritableTopics:
    """Knows which topics the gate's login can write to. For one thread at a time; it connects on first use.

    Only positive answers are cached, until `forget`. So a topic can be used as soon as somebody has fixed it.
    """

    def __init__(self, connection: Mapping[str, str], tenant: str) -> None:
        self._connection, self._tenant = connection, tenant
        self._client: AdminClient | None = None
        self._limits: dict[str, float] = {}
        """The size of the largest record that each topic takes, in bytes; negative if it takes none."""
        self._known_too_small: set[str] = set()
        """The Kafka names of the topics that have refused records for their size."""

    def can_write(self, topic: str, size_bytes: int = 0) -> bool:
        """Return False if Kafka says that a topic (logical name) is missing, forbidden, or takes no record this large.

        If Kafka gives no clear answer, the result is True: an outage must delay a job, and not end it.
        """
        if size_bytes > self._limits.get(topic, -1):
            self._limits[topic] = self._fetch_limit(to_kafka_name(self._tenant, topic))
        return size_bytes <= self._limits[topic]

    def forget(self, too_small: Collection[str] = ()) -> bool:
        """Clear the cache, because a transaction has failed. Return whether the cache had any positive answer.

        ``too_small`` has the Kafka names of the topics that refused a record of that transaction as too large.
        """
        self._known_too_small.update(too_small)
        had_answers = any(limit >= 0 for limit in self._limits.values())
        self._limits = {}
        return had_answers

    def _fetch_limit(self, name: str) -> float:
        """Return a topic's size limit in bytes: -1 if it cannot be written, infinity if no lower limit is known."""
        if self._client is None:
            self._client = AdminClient(dict(self._connection), logger=LOGGER)
        self._client.poll(0)  # its queue of log lines grows otherwise
        journal = to_kafka_name(self._tenant, DECISIONS)
        answers = self._client.describe_topics(
            TopicCollection([name, journal]), include_authorized_operations=True, request_timeout=ANSWER_SEC_MAX
        )
        is_writable = _read_answer(answers[name])
        # A broker that has just started calls every topic unknown, including the journal, which always exists.
        if is_writable is False and _read_answer(answers[journal]) is True:
            return -1
        return self._fetch_size_limit(self._client, name) if is_writable else math.inf

    def _fetch_size_limit(self, client: AdminClient, name: str) -> float:
        resource = ConfigResource(ConfigResource.Type.TOPIC, name)
        try:
            answer = client.describe_configs([resource], request_timeout=ANSWER_SEC_MAX)[resource]
            limit = int(answer.result(2 * ANSWER_SEC_MAX)["max.message.bytes"].value)
        except KafkaException as error:
            # The gate may lack the right to read the limit. That matters only once Kafka has refused a record.
            return -1 if name in self._known_too_small and is_topic_refusal(error.args[0]) else math.inf
        except TimeoutError:
            return math.inf
        self._known_too_small.discard(name)
        return limit if limit < MESSAGE_BYTES_MAX else math.inf  # the engine keeps every record below the planned limit


def _read_answer(future: Any) -> bool | None:
    """Return whether a described topic can be written, or None if Kafka does not say."""
    try:
        operations = future.result(2 * ANSWER_SEC_MAX).authorized_operations
    except KafkaException as error:
        return False if is_topic_refusal(error.args[0]) else None
    except TimeoutError:
        return None
    return not operations or AclOperation.WRITE in operations or AclOperation.ALL in operations
