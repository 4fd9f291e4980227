"""The Kafka consumer of a worker for `job.grants.<pool>`."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any, Final

from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition

from sluicegate.clients.grants.intake import WAITING_MAX, Intake, Waiting
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import Grant
from sluicegate.streams.contract.engine import AWAY_SEC_MAX, SESSION_TIMEOUT_MS, Record
from sluicegate.streams.contract.partitioner import partition_for
from sluicegate.streams.contract.topics import physical
from sluicegate.streams.kafka.client import BrokerErrors, error_for, partition_count, plain_consumer, span_of
from sluicegate.streams.kafka.connection import session_timeout_ms
from sluicegate.streams.kafka.messages import arrived, record_of
from sluicegate.streams.kafka.transact import Replaced
from sluicegate.streams.keys.identity import Verifier, check_signature
from sluicegate.streams.keys.logins import kafka_config
from sluicegate.streams.keys.members import Member, with_members

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

POLL_INTERVAL_MS_MAX: Final = 60_000
FULL_SEC_MAX: Final = 0.5
"""How long a full worker does not ask its consumer. Then it pauses it, which throws away all that is fetched."""
_LOGGER: Final = logging.getLogger("sluicegate.worker")
_PASSING: Final = {KafkaError._PARTITION_EOF, KafkaError._TRANSPORT, KafkaError._ALL_BROKERS_DOWN}


def signature_fault(
    record: Record, tenant: str, gates: Mapping[str, Verifier], members: Mapping[str, Member]
) -> tuple[str, str] | None:
    """(code, message) if a grant is not signed by a gate that this worker trusts, else None."""
    topic = physical(tenant, record.topic)
    keys = with_members(gates, members, record.timestamp_ms, "gate")
    checked = check_signature(record.headers, topic, record.key, record.value, keys)
    if checked.code is None and checked.principal is not None and checked.principal.kind == "gate":
        return None
    return "grant_unsigned", f"it is not signed by a gate that this worker trusts ({checked.code or 'wrong_signer'})"


class Grants:
    """The grants that are assigned to this worker. For one thread only."""

    def __init__(self, settings: Settings, user: str, member: str, pool: str, codec: Codec) -> None:
        self._codec, self._user, self._member = codec, user, member
        self._name = f"job.grants.{pool}"
        self._topic = physical(settings.tenant, self._name)
        self._errors = BrokerErrors(user)
        self._consumer: Consumer = plain_consumer(
            settings,
            user,
            self._errors,
            group_instance_id=member,
            session_timeout_ms=session_timeout_ms(kafka_config(settings, user)),
            heartbeat_interval_ms=SESSION_TIMEOUT_MS // 3,
            max_poll_interval_ms=POLL_INTERVAL_MS_MAX,
            partition_assignment_strategy="range",
        )
        self._intakes: dict[int, Intake] = {}
        self._partitions = 0
        self._had_room_at = 0.0
        self._paused = self._was_assigned = False
        self._consumer.subscribe([self._topic], on_assign=self._assign, on_revoke=self._revoke, on_lost=self._revoke)

    @property
    def assigned(self) -> bool:
        """Whether Kafka has assigned partitions, perhaps none."""
        return self._was_assigned

    def _assign(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        committed = consumer.committed(partitions, timeout=AWAY_SEC_MAX) if partitions else []
        self._partitions = partition_count(consumer, self._topic, self._user)
        for place in committed:
            if place.error is not None:
                raise KafkaException(place.error)
            if place.offset < 0:  # nothing committed yet: start at the beginning
                place.offset = span_of(consumer, self._topic, place.partition, self._user)[0]
                self._intakes[place.partition] = Intake(place.offset)
            else:
                self._intakes[place.partition] = Intake(place.offset, place.metadata or "")
        places = [TopicPartition(place.topic, place.partition, place.offset) for place in committed]
        consumer.assign(places)
        consumer.resume(places)  # a partition that was paused when it was revoked would stay paused
        self._was_assigned, self._paused = True, False

    def _revoke(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        for place in partitions:
            self._intakes.pop(place.partition, None)

    @property
    def waiting(self) -> list[Waiting]:
        """Grants that were read but not taken, in the order of each partition."""
        return [found for intake in self._intakes.values() for found in intake.waiting.values()]

    def poll(self, timeout_sec: float) -> None:
        """Read more grants if there is room; handle rebalances.

        Raises LoginRefused, NotPermitted, Replaced or Unavailable.
        """
        room = WAITING_MAX - len(self.waiting)
        if room > 0:
            self._had_room_at = time.monotonic()
        elif time.monotonic() - self._had_room_at < FULL_SEC_MAX:
            time.sleep(timeout_sec)
            return
        self._keep_paused(room <= 0)
        try:
            messages = arrived(self._consumer, max(room, 1), timeout_sec)
        except KafkaException as error:
            raise error_for(error.args[0], self._user, f"read `{self._topic}`") from None
        for message in messages:
            fault = message.error()
            if fault is None:
                self._arrive(message)
            elif fault.code() == KafkaError.FENCED_INSTANCE_ID:
                raise Replaced(f"another worker uses the name `{self._member}` now; give each `instance` its own")
            elif fault.code() not in _PASSING and not fault.retriable():
                raise error_for(fault, self._user, f"read `{self._topic}`")
        self._errors.check()

    def _keep_paused(self, paused: bool) -> None:
        if paused != self._paused:
            places = self._consumer.assignment()
            self._consumer.pause(places) if paused else self._consumer.resume(places)
            self._paused = paused

    def _arrive(self, message: Any) -> None:
        record = record_of(self._name, message)
        intake = self._intakes.get(record.partition)
        if intake is None:
            return
        try:
            event = self._codec.decode(record.value)
            grant = event if isinstance(event, Grant) else None
        except Undecodable as error:
            _LOGGER.warning("skipped record %d of %s, which is not a grant: %s", record.offset, self._topic, error)
            grant = None
        intake.arrive(Waiting(record, grant, partition_for(record.key, self._partitions) != record.partition))

    def offsets(self, taken: Iterable[Waiting]) -> list[TopicPartition]:
        """The offsets to commit if these are taken."""
        grouped: dict[int, list[int]] = {}
        for found in taken:
            grouped.setdefault(found.record.partition, []).append(found.record.offset)
        places: list[TopicPartition] = []
        for partition, offsets in grouped.items():
            position, metadata = self._intakes[partition].commit_of(offsets)
            places.append(TopicPartition(self._topic, partition, position, metadata))
        return places

    def metadata(self) -> Any:
        """The group metadata, with which Kafka refuses commits of a replaced member."""
        return self._consumer.consumer_group_metadata()

    def take(self, taken: Iterable[Waiting]) -> None:
        """Mark these as taken, after their transaction has committed."""
        for found in taken:
            self._intakes[found.record.partition].take([found.record.offset])

    def close(self) -> None:
        """Close the consumer. A static member keeps its partitions until its session ends."""
        self._consumer.close()
