"""Asks Kafka where the control topics end, and whether the broker that says so still leads them.

A leader that is cut off from the other brokers does not learn that it was replaced. It goes on answering that a topic
has nothing new. So another broker is asked at the same time, and the answer does not count if that names another
leader.

That broker may be restarting, and a login at the next one takes seconds on a busy cluster. So for `SILENCE_SEC_MAX`
work goes on without its answer. To hide a pause for that long, a leader must be cut off while no other broker answers.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any, Final, NamedTuple

from confluent_kafka import OFFSET_END, Consumer, KafkaException, TopicPartition

from sluicegate.schemas.errors import LoginRefused
from sluicegate.streams.kafka.client import RETRY_SEC, refresh_leaders
from sluicegate.streams.kafka.connection import LOGGER, describe_refused_login, is_login_refused

log = logging.getLogger(__name__)

CONFIRM_SEC_MAX: Final = 1.0
DISAGREEMENT_SEC_MAX: Final = 2.0
SILENCE_SEC_MAX: Final = 10.0
RECOUNT_SEC: Final = 60.0
"""For how long a topic with one replica is believed to have no more. Nobody can replace its leader."""
UNKNOWN_BROKER: Final = -1
"""The source of a new client's first answer, which comes from any address of `bootstrap`."""
OTHER_CLIENTS_MAX: Final = 3
SILENT_ANSWERS_MAX: Final = 6
"""By default one request that times out closes the connection, even during a login that is only slow."""


class Leadership(NamedTuple):
    """What the broker ``source`` says about a topic of one partition."""

    source: int
    leader: int
    replicas: list[int]
    in_sync: list[int]
    leader_address: str = ""


class LeaderTrust:
    """Decides whether a leader is believed, from what brokers have said. Pure; times are seconds of one clock."""

    def __init__(self) -> None:
        self.leader: int | None = None
        """Whom our client asks."""
        self.is_answered = True
        """Whether the last question reached another broker than the leader. If so, the next answer is waited for."""
        self.disagreeing_since = math.inf
        self._former_leader: int | None = None
        self._trusted_until = -math.inf

    def note_own(self, leader: int, now: float) -> None:
        """Note whom our client asks now. If that is another leader, it was just elected.

        librdkafka keeps the leader with the highest epoch (KIP-320), so it does not go back to one that was replaced.
        """
        if self.leader not in (None, leader):
            self._former_leader, self._trusted_until = self.leader, now + SILENCE_SEC_MAX
        self.leader = leader

    def note_other(self, answer: Leadership | None, asked_at: float) -> None:
        """Note the answer to a question to another broker; None if there was none."""
        if answer is not None and answer.leader != self.leader:
            self.is_answered, self.disagreeing_since = True, min(self.disagreeing_since, asked_at)
            if answer.leader != self._former_leader:  # else that broker only lags behind
                self._trusted_until = -math.inf
            return
        if answer is not None:
            self.disagreeing_since = math.inf
        # Only a replica that is in sync can take over, and a leader cannot shorten that list without the others.
        self.is_answered = answer is not None and (
            answer.source not in (answer.leader, UNKNOWN_BROKER) or answer.in_sync == [answer.leader]
        )
        if self.is_answered:
            self._former_leader, self._trusted_until = None, asked_at + SILENCE_SEC_MAX

    def is_trusted(self, now: float) -> bool:
        """Whether the leader's answer counts."""
        return now < self._trusted_until


class _OtherBrokers:
    """Clients that never ask a leader for anything, so each stays with the broker that it has chosen.

    A client cannot be told which broker to ask, but a new one chooses by chance. One that has chosen the leader is kept
    for when the leader moves: logins are what a restarted broker is slowest at.
    """

    def __init__(self, config: Mapping[str, Any]) -> None:
        self._config = config
        self._sources: dict[Consumer, int] = {}
        """Who answered each client last."""

    def ask(self, topic: str, leader: int | None) -> Leadership | None:
        """Ask who leads a topic, if possible not ``leader``; None without an answer."""
        client = next((one for one, source in self._sources.items() if source != leader), None)
        if client is None:
            if len(self._sources) >= OTHER_CLIENTS_MAX:
                self._sources.popitem()[0].close()
            client = Consumer(self._config, logger=LOGGER)
        try:
            answer = _ask_for_leader(client, topic)
        except KafkaException as error:
            log.warning("the leader of `%s` is not confirmed: %s", topic, error.args[0].str())
            self._sources[client] = self._sources.pop(client, UNKNOWN_BROKER)  # the others are asked first now
            return None
        finally:
            for one in self._sources:
                one.poll(0)  # its log lines pile up otherwise
        self._sources[client] = answer.source
        return answer

    def close(self) -> None:
        """Close the connections. The next question opens new ones."""
        while self._sources:
            self._sources.popitem()[0].close()


class EndOffsets:
    """Has connections of its own: on one that fetches, each query would wait for the fetch. For one thread at a time.

    ``config`` are the settings of a consumer. ``guarded`` is the topic whose leader must be confirmed. Topics have
    their Kafka names.
    """

    def __init__(self, config: Mapping[str, Any], guarded: str) -> None:
        self._config, self._guarded = {**config, "socket.max.fails": SILENT_ANSWERS_MAX}, guarded
        self._client, self._trust = Consumer(self._config, logger=LOGGER), LeaderTrust()
        self._others, self._thread = _OtherBrokers(self._config), ThreadPoolExecutor(1, "control-leader")
        self._question: tuple[Future[Leadership | None], float] | None = None
        """The open question to another broker, and when it was asked."""
        self._knows_leader, self._recount_at = False, 0.0
        self._named_address, self._moved_at = "", math.inf
        """Where another broker last said that the leader is; when `_client` began there, until that is confirmed."""

    def fetch(self, topics: Sequence[str]) -> dict[str, int]:
        """Return the committed ends of topics; empty if they are not known now. Raises LoginRefused."""
        # Kafka takes this time to mean the end.
        partitions = [TopicPartition(topic, 0, OFFSET_END) for topic in topics]
        try:
            is_guarded = self._guarded in topics and self._ask_another_broker()
            ends = self._client.offsets_for_times(partitions, timeout=CONFIRM_SEC_MAX)
        except KafkaException as error:
            if is_login_refused(error.args[0]):
                raise LoginRefused(describe_refused_login(self._config)) from error
            log.warning("the end of `%s` is unknown: %s", "`, `".join(topics), error.args[0].str())
            time.sleep(RETRY_SEC)
            self._knows_leader = False
            if time.monotonic() > self._moved_at + SILENCE_SEC_MAX:
                self._replace_client()
            for topic in topics:
                refresh_leaders(self._client, topic)
            self._client.poll(0)  # its log lines pile up otherwise
            return {}
        if (is_guarded and not self._confirm_leader()) or any(end.error is not None or end.offset < 0 for end in ends):
            return {}
        return {end.topic: end.offset for end in ends}

    def _ask_another_broker(self) -> bool:
        """Begin to ask who leads; False if nobody can replace the leader. Raises KafkaException."""
        if time.monotonic() < self._recount_at:
            return False
        self._take_answer(wait=False)
        if not self._knows_leader:
            own = _ask_for_leader(self._client, self._guarded)
            if len(own.replicas) == 1:
                self._recount_at = time.monotonic() + RECOUNT_SEC
                return False
            self._knows_leader = True
            self._trust.note_own(own.leader, time.monotonic())
        if self._question is None:
            self._question = self._thread.submit(self._others.ask, self._guarded, self._trust.leader), time.monotonic()
        return True

    def _take_answer(self, *, wait: bool) -> None:
        if self._question is not None and (wait or self._question[0].done()):
            (question, asked_at), self._question = self._question, None
            answer = question.result()
            self._named_address = self._named_address if answer is None else answer.leader_address
            self._trust.note_other(answer, asked_at)
            self._moved_at = math.inf if self._trust.is_trusted(asked_at) else self._moved_at
            self._knows_leader &= self._trust.disagreeing_since == math.inf

    def _confirm_leader(self) -> bool:
        trust = self._trust
        self._take_answer(wait=trust.is_answered or not trust.is_trusted(time.monotonic()))
        # While a leader moves, brokers disagree for a moment. If it lasts, one of the two is cut off.
        if self._question is None and time.monotonic() > trust.disagreeing_since + DISAGREEMENT_SEC_MAX:
            log.warning("the end of `%s` is unknown: two brokers name different leaders", self._guarded)
            self._replace_client()
        return self._trust.is_trusted(time.monotonic())

    def _replace_client(self) -> None:
        """Begin at the leader that the other broker names, which is usually right. If that did not help, begin anew."""
        if self._moved_at == math.inf and self._named_address:
            config, self._moved_at = self._config | {"bootstrap.servers": self._named_address}, time.monotonic()
        else:
            config, self._moved_at = self._config, math.inf
            if self._question is None:
                self._others.close()
        self._client.close()
        self._client, self._trust = Consumer(config, logger=LOGGER), LeaderTrust()

    def close(self) -> None:
        """Close the connections."""
        self._thread.shutdown()
        self._client.close()
        self._others.close()


def _ask_for_leader(client: Consumer, topic: str) -> Leadership:
    """Ask any broker. The client then sends its next request for this topic to that leader. Raises KafkaException."""
    metadata = client.list_topics(topic, timeout=CONFIRM_SEC_MAX)
    described = metadata.topics[topic]
    if described.error is not None:
        raise KafkaException(described.error)
    partition = described.partitions[0]
    address = ""
    if (broker := metadata.brokers.get(partition.leader)) is not None:
        host = f"[{broker.host}]" if ":" in broker.host else broker.host
        address = f"{host}:{broker.port}"
    return Leadership(metadata.orig_broker_id, partition.leader, partition.replicas, partition.isrs, address)
