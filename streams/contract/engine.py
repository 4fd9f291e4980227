"""The interface between a step and the engine that runs it.

A step is a pure function. The engine calls it with one input record, a small store with the state of that record's key,
and the control state. The step returns the records to write. In outline:

    def step(store, record, control):
        count = int(store.get("count") or 0) + 1
        store.set("count", b"%d" % count)
        return [OutputRecord("job.decisions", record.key, b"...")]

The engine commits the outputs, the state and the input's offset together or not at all.

There are two engines: `sluicegate.streams.engines.quix` (Kafka, exactly once) and `sluicegate.streams.engines.memory`
(tests, simulation, offline commands). The same conformance tests run on both.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from typing import Final, Protocol, TypeVar, runtime_checkable

import msgspec

from sluicegate.schemas.errors import InvariantBroken, RecordTooLarge
from sluicegate.streams.contract.topics import MESSAGE_BYTES_MAX, get_topic_spec

Headers = tuple[tuple[str, bytes], ...]

TRANSACTION_TIMEOUT_MS: Final = 10_000
"""Kafka aborts a transaction that is open for longer than this.

If a writer's host is lost, readers are blocked until that abort. The timeout is therefore not raised to cover a broker
failover. A transaction that a failover delays is retried instead.
"""
DEFER_SEC_MAX: Final = 0.25
"""How long an engine may delay records that nobody waits for. Even a tiny transaction has a fixed cost in Kafka."""
OUTAGE_SEC_MAX: Final = 25.0
"""How long a process waits while Kafka is unavailable. Kafka needs about 10 s to replace a broker that died."""
ABORTING_SEC_MAX: Final = 60.0
"""How long transactions may fail in a row. Kafka itself waits 30 s for a hung broker before it ends a transaction."""
SESSION_TIMEOUT_MS: Final = 6_000
"""A process that Kafka does not hear from for this long loses its partitions to the other processes."""
CLUSTER_SESSION_TIMEOUT_MS: Final = 18_000
"""The session timeout on a cluster. It outlasts a failover of the group coordinator, when no heartbeats arrive.

With 6 s, a failover took all partitions away, and librdkafka then fences a static member that does not poll at once.
"""
RECORD_BYTES_MAX: Final = MESSAGE_BYTES_MAX - 2_048
"""Maximum size of key, value and headers of one `OutputRecord`, in bytes; Kafka's record batch needs the rest."""
STATE_BYTES_MAX: Final = MESSAGE_BYTES_MAX - 8_192
"""Maximum size of one state entry, in bytes; its changelog record also carries offsets."""
_HEADER_FRAMING_BYTES: Final = 10


class Record(msgspec.Struct, frozen=True, omit_defaults=True):
    """One record as the log holds it. ``topic`` is the logical name; ``timestamp_ms`` the broker's append time."""

    topic: str
    partition: int
    offset: int
    key: bytes
    value: bytes
    headers: Headers
    timestamp_ms: int
    original_sha256: bytes = b""
    """The hash that ``value`` had before the archive removed an output from it. No record from Kafka has one."""

    def hash_value(self) -> bytes:
        """Return the SHA-256 of the value as it was written."""
        return self.original_sha256 or hashlib.sha256(self.value).digest()


Position = tuple[str, int, int]
"""The position of a record: logical topic, partition, offset."""


def get_position(record: Record) -> Position:
    """Return the position of a record in the log."""
    return record.topic, record.partition, record.offset


class OutputRecord(msgspec.Struct, frozen=True):
    """One record to be written, in the transaction that commits the input's offset. ``topic`` is the logical name."""

    topic: str
    key: bytes
    value: bytes
    headers: Headers = ()
    can_defer: bool = False
    """True if nobody waits for the record. It may then join the next transaction, at most `DEFER_SEC_MAX` later."""
    partition: int = -1
    """The partition to which `Transactor.commit` writes the record. With -1, the key decides. Steps never set it."""


class Store(Protocol):
    """The state of one key. Names are short strings; values are bytes."""

    def get(self, name: str) -> bytes | None: ...

    def set(self, name: str, value: bytes) -> None: ...

    def delete(self, name: str) -> None: ...


C_co = TypeVar("C_co", covariant=True)
C_contra = TypeVar("C_contra", contravariant=True)
C = TypeVar("C")


class ControlSource(Protocol[C_co]):
    """Provides the control state for decisions."""

    def current(self) -> C_co:
        """Return the current state of `control.commands`, after waiting until it is confirmed to be up to date.

        Raises StaleControl if the state cannot be confirmed in time. The process then exits.
        """
        ...


class EngineStatus(msgspec.Struct, frozen=True):
    """The state of an engine for health checks and metrics, at most a second old.

    ``lag_records`` has the number of unread records for each ``topic/partition`` (logical name). The marker that closes
    a writer's last transaction counts as one record, so an idle partition may show 1. ``committed_at_ms`` is the wall
    time of the last commit, or 0 before the first.
    """

    ready: bool = False
    processed_count: int = 0
    commit_count: int = 0
    committed_at_ms: int = 0
    lag_records: dict[str, int] = {}
    held_partitions: int = 0
    """The number of partitions whose next record waits for an encryption key."""
    reading_partitions: int = 0
    """The number of partitions in which an agent's inputs wait for a reader process. They do not count as lag."""


Step = Callable[[Store, Record, C], Sequence[OutputRecord]]
"""A pure function that must handle every record. The store holds the state of ``record.key``.

If a step raises an exception, the process exits before anything is committed.
"""


Stores = Callable[[bytes], Store]
"""Returns the store of any key in one partition."""


@runtime_checkable
class PostponingStep(Protocol[C_contra]):
    """A step that can keep a record in its state, and answer it in a later transaction."""

    def process(self, stores: Stores, record: Record, control: C_contra) -> Sequence[OutputRecord] | None:
        """Answer a record as a `Step` does, or keep it and return None."""
        ...

    def has_waiting(self, stores: Stores) -> bool:
        """Return whether a partition has records that were kept."""
        ...

    def resume(
        self, stores: Stores, partition: int, source: ControlSource[C_contra]
    ) -> tuple[Record, Sequence[OutputRecord]] | None:
        """Return one of those records with its outputs, or None if none can be answered yet. This does not wait."""
        ...

    def keep_only(self, partitions: set[int]) -> None:
        """Free what is cached for all other partitions."""
        ...


def measure_output(output: OutputRecord) -> int:
    """Return the size of an output in bytes, to compare with `RECORD_BYTES_MAX` before a step returns it."""
    size = len(output.key) + len(output.value)
    for name, value in output.headers:
        size += len(name) + len(value) + _HEADER_FRAMING_BYTES
    return size


def check_output_size(output: OutputRecord) -> None:
    """Raises RecordTooLarge for an output that Kafka would refuse later."""
    size = measure_output(output)
    if size <= RECORD_BYTES_MAX:
        return
    limit = _get_size_limit(output.topic)  # the topic of dead letters takes larger records
    if size > limit:
        raise RecordTooLarge(
            f"an output to `{output.topic}` has {size} bytes, more than {limit}; the step must write it elsewhere"
        )


def _get_size_limit(topic: str) -> int:
    return RECORD_BYTES_MAX + int(get_topic_spec(topic).config()["max.message.bytes"]) - MESSAGE_BYTES_MAX


def check_state(name: str, value: bytes) -> None:
    """Raises RecordTooLarge for a state entry that does not fit into its changelog, together with its name."""
    if len(value) > STATE_BYTES_MAX:
        raise RecordTooLarge(
            f"the state entry `{name}` has {len(value)} bytes, more than {STATE_BYTES_MAX}; the step must limit it"
        )
    if (size := len(name.encode()) + len(value)) > RECORD_BYTES_MAX:  # a name may contain an id that a writer chose
        raise RecordTooLarge(f"a state entry has {size} bytes with its name, more than {RECORD_BYTES_MAX}; send less")


def check_writer(application: str, topic: str) -> None:
    """Raises InvariantBroken unless the topic table lets this application write there."""
    try:
        writers: frozenset[str] = frozenset(get_topic_spec(topic).writers)
    except KeyError:
        raise InvariantBroken(f"`{application}` writes to `{topic}`, which is not in the topic table") from None
    if application not in writers:
        raise InvariantBroken(f"`{application}` writes to `{topic}`, but the topic table does not allow that")
