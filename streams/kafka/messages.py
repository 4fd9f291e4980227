"""Convert between confluent-kafka's messages and our records, and track how far a consumer has read."""

from __future__ import annotations

from collections.abc import Iterable
from operator import methodcaller
from typing import Any, Final

from confluent_kafka import Consumer, Message, Producer

from sluicegate.streams.contract.engine import Headers, OutputRecord, Record

UNREADABLE_HEADERS: Final[Headers] = (("unreadable-headers", b""),)
"""Replaces headers with a name that is not UTF-8: any writer can send them, and they must not stop a reader."""
_QUEUE_FULL_WAIT_SEC: Final = 0.1
_headers: Final = methodcaller("headers")
"""Calls `message.headers()` indirectly, to avoid a crash.

For a header name that is not UTF-8, confluent-kafka returns a broken tuple *and* sets an exception. After a direct
call, Python may use the tuple and crash. Through `methodcaller`, the call raises SystemError instead.
"""


def poll_batch(consumer: Consumer, count_max: int, timeout_sec: float) -> list[Message]:
    """Wait for one message and return it with any others already fetched; `consume` would wait for ``count_max``."""
    first = consumer.poll(timeout_sec)
    return [] if first is None else [first, *consumer.consume(count_max - 1, 0)]


class Positions:
    """Tells how far a consumer has read, transaction markers included, without asking a broker.

    The event at the end of a partition says the same, but only after one more fetch has waited its full time.
    """

    def __init__(self) -> None:
        self._last_ends: dict[tuple[str, int], int] = {}

    def read(self, consumer: Consumer, polled: Iterable[Message]) -> dict[tuple[str, int], int]:
        """Return the next offsets that are known, by Kafka topic and partition. Call it after each poll."""
        for message in polled:
            if message.error() is not None:
                self._last_ends[message.topic() or "", message.partition() or 0] = message.offset() or 0
        # `consume` counts an end or an error as if it were a record, so the offset after one proves nothing.
        return {
            (tp.topic, tp.partition): tp.offset
            for tp in consumer.position(consumer.assignment())
            if tp.offset > 0 and tp.offset - 1 != self._last_ends.get((tp.topic, tp.partition))
        }


def to_record(name: str, message: Message) -> Record:
    """Convert a message to a record; ``name`` is the logical topic name. Never raises, whatever the writer sent."""
    try:
        headers = _headers(message)
    except SystemError:
        record_headers = UNREADABLE_HEADERS
    else:
        record_headers = tuple((key, value or b"") for key, value in headers) if headers else ()
    return Record(
        name,
        message.partition() or 0,
        message.offset() or 0,
        message.key() or b"",
        message.value() or b"",
        record_headers,
        message.timestamp()[1],
    )


def produce_output(producer: Producer, topic: str, output: OutputRecord, **options: Any) -> None:
    """Give an output to a producer, for a Kafka topic name; waits while the queue of the producer is full."""
    while True:
        try:
            producer.produce(topic, output.value, output.key, headers=list(output.headers), **options)
            return
        except BufferError:
            producer.poll(_QUEUE_FULL_WAIT_SEC)
