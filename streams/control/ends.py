"""Ask Kafka where the control topics end, and check that the broker that answers is still their leader.

A leader that is cut off from the other brokers does not learn that it was replaced. It keeps answering that a topic has
nothing new, so a gate that believed it would miss a pause. A second broker is therefore asked at the same time who the
leader is:

    broker 1 says: `control.commands` ends at offset 40
    broker 2 says: the leader is broker 1     the end offset counts
    broker 2 says: the leader is broker 3     the end offset does not count

The question may reach the leader itself, so it is repeated until another broker answers. That broker may be restarting,
and logging in at a third one takes seconds on a busy cluster. Work therefore waits only `CONFIRM_SEC_MAX` for the
answer, and then continues until the last confirmation is `SILENCE_SEC_MAX` old. A pause can stay hidden for that long
only if the leader is cut off while no other broker answers.
"""

from __future__ import annotations

import logging
import math
import threading
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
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
"""How often to check whether a topic still has only one replica. Such a topic's leader cannot be replaced."""
UNKNOWN_BROKER: Final = -1
"""The source of a new client's first answer, which comes from any address of `bootstrap`."""
OTHER_CLIENTS_MAX: Final = 3
QUESTIONS_PER_CLIENT: Final = 3
"""How often a client may reach the leader in a row. It may have other connections, and a new login costs far more."""
SILENT_ANSWERS_MAX: Final = 6
"""By default one request that times out closes the connection, even during a login that is only slow."""


class Leadership(NamedTuple):
    """What the broker ``source`` says about a topic of one partition."""

    source: int
    leader: int
    replicas: list[int]
    in_sync: list[int]
    leader_address: str = ""

    @property
    def is_confirmation(self) -> bool:
        """Whether this answer shows that the leader it names has not been replaced."""
        # Only a replica that is in sync can take over, and a leader cannot shorten that list without the others.
        return self.source not in (self.leader, UNKNOWN_BROKER) or self.in_sync == [self.leader]

    def decides_about(self, leader: int | None) -> bool:
        """Whether this answer confirms or contradicts that ``leader`` leads the topic."""
        return self.leader != leader or self.is_confirmation


class LeaderTrust:
    """Decides from the brokers' answers whether to believe a leader. Pure; all times are seconds on the same clock."""

    def __init__(self) -> None:
        self.leader: int | None = None
        """The id of the broker that answers our client's queries for end offsets; None if that is not known."""
        self.epoch: int | None = None
        """The highest leader epoch in those answers. Kafka raises it at each election (KIP-320)."""
        self.disagreeing_since = math.inf
        self._former_leader: int | None = None
        self._trusted_until = -math.inf

    def note_own(self, leader: int, epoch: int, now: float) -> None:
        """Record that our client was told to ask ``leader``, and then got an end offset with this leader epoch.

        The name comes from any broker and may be outdated. Only the epoch shows whether another leader has answered,
        and whether that one is newly elected or was replaced earlier.
        """
        if self.epoch is not None and epoch < self.epoch:
            self.leader, self._trusted_until = None, -math.inf
        elif epoch != self.epoch or self.leader is None:
            if self.leader not in (None, leader):
                self._former_leader, self._trusted_until = self.leader, now + SILENCE_SEC_MAX
            self.leader, self.epoch = leader, epoch

    def note_other(self, answer: Leadership | None, asked_at: float) -> None:
        """Record what another broker said about the leader. ``answer`` is None if no broker answered."""
        if answer is None:
            return
        if answer.leader != self.leader:
            self.disagreeing_since = min(self.disagreeing_since, asked_at)
            if answer.leader != self._former_leader:  # else that broker only lags behind
                self._trusted_until = -math.inf
            return
        self.disagreeing_since = math.inf
        if answer.is_confirmation:
            self._former_leader = None
            self._trusted_until = asked_at + SILENCE_SEC_MAX

    def is_trusted(self, now: float) -> bool:
        """Whether the leader's answer counts."""
        return now < self._trusted_until


class _OtherBrokers:
    """A small pool of clients for asking a broker other than the leader.

    A client cannot be told which broker to ask, but a new client picks one at random. These clients never send a
    request that must go to a leader, so each mostly stays with its broker. A client that has picked the leader is kept
    for the time when the leader moves, because a restarted broker is especially slow to accept new logins.
    """

    def __init__(self, config: Mapping[str, Any]) -> None:
        self._config = config
        self._sources: dict[Consumer, int] = {}
        """For each client, the id of the broker that answered it last."""

    def ask(self, topic: str, leader: int | None, closing: threading.Event) -> tuple[Leadership | None, float]:
        """Ask who leads a topic, until an answer confirms or contradicts ``leader``.

        Return the answer and the time of the last attempt. The answer is None after `SILENCE_SEC_MAX`, or when
        ``closing`` is set.
        """
        deadline = time.monotonic() + SILENCE_SEC_MAX
        while (asked_at := time.monotonic()) < deadline and not closing.is_set():
            answer = self._ask_one_client(topic, leader)
            if answer is None:
                closing.wait(RETRY_SEC)
            elif answer.decides_about(leader):
                return answer, asked_at
        return None, asked_at

    def _ask_one_client(self, topic: str, leader: int | None) -> Leadership | None:
        """Ask a client that last reached another broker than ``leader``. Return None if there is no answer."""
        client = next((one for one, source in self._sources.items() if source != leader), None)
        if client is None:
            if len(self._sources) >= OTHER_CLIENTS_MAX:
                self._sources.popitem()[0].close()
            client = Consumer(self._config, logger=LOGGER)
        try:
            for _ in range(QUESTIONS_PER_CLIENT):
                if (answer := _ask_for_leader(client, topic)).decides_about(leader):
                    break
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
    """Fetches the end offsets of topics with one partition. For one thread at a time.

    It has its own connections, because on a connection that also fetches records, each query would wait for the fetch.
    ``config`` holds the settings of a consumer. ``guarded`` is the topic whose leader must be confirmed. All topics are
    given by their Kafka names.
    """

    def __init__(self, config: Mapping[str, Any], guarded: str) -> None:
        self._config = {**config, "socket.max.fails": SILENT_ANSWERS_MAX}
        self._guarded = guarded
        self._client = Consumer(self._config, logger=LOGGER)
        self._trust = LeaderTrust()
        self._others = _OtherBrokers(self._config)
        self._thread = ThreadPoolExecutor(1, "control-leader")
        self._question: tuple[Future[tuple[Leadership | None, float]], float] | None = None
        """The open question to another broker, and when it was first asked."""
        self._closing = threading.Event()
        self._knows_leader = False
        self._own_leader: int | None = None
        """The leader that `_client` was told about during the current `fetch`; None if it has not asked."""
        self._recount_at = 0.0
        self._named_address = ""
        """The leader's address, according to the last answer of another broker."""
        self._moved_at = math.inf
        """When `_client` was pointed at that address; infinite if it was not, or once the leader is confirmed."""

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
        if any(end.error is not None or end.offset < 0 for end in ends):
            return {}
        epochs = {end.topic: end.leader_epoch or 0 for end in ends}
        if is_guarded and not self._confirm_leader(epochs[self._guarded]):
            return {}
        return {end.topic: end.offset for end in ends}

    def _ask_another_broker(self) -> bool:
        """Start asking another broker who the leader is, in the background. Raises KafkaException.

        Return False, without asking, if the topic has only one replica.
        """
        if time.monotonic() < self._recount_at:
            return False
        self._take_answer(0)
        self._own_leader = None
        if not self._knows_leader:
            own = _ask_for_leader(self._client, self._guarded)
            if len(own.replicas) == 1:
                self._recount_at = time.monotonic() + RECOUNT_SEC
                return False
            self._own_leader = own.leader
        if self._question is None:
            leader = self._trust.leader if self._own_leader is None else self._own_leader
            question = self._thread.submit(self._others.ask, self._guarded, leader, self._closing)
            self._question = question, time.monotonic()
        return True

    def _take_answer(self, wait_sec: float) -> None:
        """Process the answer to the open question, if it arrives within ``wait_sec``."""
        if self._question is None:
            return
        question, _ = self._question
        if not wait([question], max(wait_sec, 0)).done:
            return
        self._question = None
        answer, asked_at = question.result()
        if answer is not None:
            self._named_address = answer.leader_address
        self._trust.note_other(answer, asked_at)
        if self._trust.is_trusted(asked_at):
            self._moved_at = math.inf
        if self._trust.disagreeing_since != math.inf:
            self._knows_leader = False

    def _confirm_leader(self, epoch: int) -> bool:
        """Return whether to believe the end offset that has just arrived with this leader epoch."""
        trust, now = self._trust, time.monotonic()
        if self._own_leader is not None:
            trust.note_own(self._own_leader, epoch, now)
        self._knows_leader = epoch == trust.epoch
        if self._own_leader is None and not self._knows_leader:
            return False  # the client has turned to another broker by itself; the next call asks which
        waiting_since = self._question[1] if self._question is not None and trust.is_trusted(now) else now
        self._take_answer(waiting_since + CONFIRM_SEC_MAX - now)
        # While a leader moves, brokers disagree for a moment. If it lasts, one of the two is cut off.
        if self._question is None and time.monotonic() > trust.disagreeing_since + DISAGREEMENT_SEC_MAX:
            log.warning("the end of `%s` is unknown: two brokers name different leaders", self._guarded)
            self._replace_client()
        return self._trust.is_trusted(time.monotonic())

    def _replace_client(self) -> None:
        """Replace the client with one that first connects to the leader that the other broker named.

        That broker is usually right. If this was tried already, start again from the configured addresses.
        """
        if self._moved_at == math.inf and self._named_address:
            config, self._moved_at = self._config | {"bootstrap.servers": self._named_address}, time.monotonic()
        else:
            config, self._moved_at = self._config, math.inf
            if self._question is None:
                self._others.close()
        self._client.close()
        self._client, self._trust = Consumer(config, logger=LOGGER), LeaderTrust()
        self._knows_leader = False

    def close(self) -> None:
        """Close the connections."""
        self._closing.set()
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
