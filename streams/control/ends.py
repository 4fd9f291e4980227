"""Asks Kafka where the control topics end, and whether the broker that says so still leads them.

A leader that is cut off from the other brokers does not learn that it was replaced. It goes on answering that a topic
has nothing new. So its answer counts only if another broker names it as the leader, too.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from confluent_kafka import OFFSET_END, Consumer, KafkaException, TopicPartition

from sluicegate.schemas.errors import LoginRefused
from sluicegate.streams.kafka.client import RETRY_SEC, refresh_leaders
from sluicegate.streams.kafka.connection import LOGGER, describe_refused_login, is_login_refused

log = logging.getLogger(__name__)

CONFIRM_SEC_MAX: Final = 1.0
DISAGREEMENT_SEC_MAX: Final = 2.0
RECOUNT_SEC: Final = 60.0
"""For how long a topic with one replica is believed to have no more. Nobody can replace its leader."""
UNKNOWN_BROKER: Final = -1
"""The source of a new client's first answer, which comes from any address of `bootstrap`."""
SILENT_ANSWERS_MAX: Final = 6
"""By default one request that times out closes the connection, even during a login that is only slow."""


class _Leadership(NamedTuple):
    """What the broker ``source`` says about a topic of one partition."""

    source: int
    leader: int
    replicas: list[int]
    in_sync: list[int]


class EndOffsets:
    """Has connections of its own: on one that fetches, each query would wait for the fetch. For one thread at a time.

    ``config`` are the settings of a consumer. Topics have their Kafka names.
    """

    def __init__(self, config: Mapping[str, Any]) -> None:
        self._config = {**config, "socket.max.fails": SILENT_ANSWERS_MAX}
        self._client = Consumer(self._config, logger=LOGGER)
        self._other_client: Consumer | None = None
        """Never asks a leader for anything, so it stays with the broker that it has chosen."""
        self._leaders: dict[str, int] = {}
        """Whom `_client` asks about each topic."""
        self._recount_at: dict[str, float] = {}
        self._disagreeing_since: dict[str, float] = {}

    def fetch(self, topics: Sequence[str]) -> dict[str, int]:
        """Return the committed ends of topics; empty if they are not known now. Raises LoginRefused."""
        # Kafka takes this time to mean the end.
        partitions = [TopicPartition(topic, 0, OFFSET_END) for topic in topics]
        try:
            if not all(map(self._confirm_leader, topics)):
                return {}
            ends = self._client.offsets_for_times(partitions, timeout=CONFIRM_SEC_MAX)
        except KafkaException as error:
            if is_login_refused(error.args[0]):
                raise LoginRefused(describe_refused_login(self._config)) from error
            log.warning("the end of `%s` is unknown: %s", "`, `".join(topics), error.args[0].str())
            time.sleep(RETRY_SEC)
            self._leaders = {}
            for topic in topics:
                refresh_leaders(self._client, topic)
            for client in filter(None, (self._client, self._other_client)):
                client.poll(0)  # its log lines pile up otherwise
            return {}
        if any(end.error is not None or end.offset < 0 for end in ends):
            return {}
        return {end.topic: end.offset for end in ends}

    def _confirm_leader(self, topic: str) -> bool:
        """Check that the broker which our client will ask is the leader. Raises KafkaException."""
        now = time.monotonic()
        if now < self._recount_at.get(topic, 0.0):
            return True
        if topic not in self._leaders:
            own = _ask_for_leader(self._client, topic)
            if len(own.replicas) == 1:
                self._recount_at[topic] = now + RECOUNT_SEC
                return True
            self._leaders[topic] = own.leader
        self._other_client = self._other_client or Consumer(self._config, logger=LOGGER)
        other = _ask_for_leader(self._other_client, topic)
        if other.leader != self._leaders[topic]:
            del self._leaders[topic]
            self._handle_disagreement(topic, now)
            return False
        self._disagreeing_since.pop(topic, None)
        # Only a replica that is in sync can take over, and a leader cannot shorten that list without the others.
        if other.source not in (other.leader, UNKNOWN_BROKER) or other.in_sync == [other.leader]:
            return True
        if other.source == other.leader:
            self._close_other_client()
        return False

    def _handle_disagreement(self, topic: str, now: float) -> None:
        """While a leader moves, brokers disagree for a moment. If it lasts, one of the two is cut off."""
        if now > self._disagreeing_since.setdefault(topic, now) + DISAGREEMENT_SEC_MAX:
            log.warning("the end of `%s` is unknown: two brokers name different leaders", topic)
            self._close_other_client()
            self._client.close()
            self._client, self._leaders, self._disagreeing_since = Consumer(self._config, logger=LOGGER), {}, {}

    def _close_other_client(self) -> None:
        """A client cannot be told which broker to ask, but a new one chooses by chance."""
        if self._other_client is not None:
            self._other_client.close()
        self._other_client = None

    def close(self) -> None:
        """Close the connections."""
        self._client.close()
        self._close_other_client()


def _ask_for_leader(client: Consumer, topic: str) -> _Leadership:
    """Ask any broker. The client then sends its next request for this topic to that leader. Raises KafkaException."""
    metadata = client.list_topics(topic, timeout=CONFIRM_SEC_MAX)
    described = metadata.topics[topic]
    if described.error is not None:
        raise KafkaException(described.error)
    partition = described.partitions[0]
    return _Leadership(metadata.orig_broker_id, partition.leader, partition.replicas, partition.isrs)
