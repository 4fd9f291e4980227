"""The result of `verify`: how many events were computed again, and every fault."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, TypeVar

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.streams.contract.engine import Position, Record, get_position

E = TypeVar("E")
SCHEMA_BYTES: Final = 5
"""The first bytes of a value, which name its schema."""
FAULTS_MAX: Final = 1000
"""How many faults are kept; all are counted."""


class VerifyFault(msgspec.Struct, frozen=True):
    """One fault: its kind as one word, the position of the record, and a message."""

    kind: str
    topic: str
    partition: int
    offset: int
    message: str


class VerifyReport(msgspec.Struct):
    """The number of verified events by class, and the faults.

    ``recomputed`` events are byte for byte what their inputs give. So are ``erased`` ones, but their payload is erased,
    so its facts were taken from the journal. ``as_recorded`` ones contain something that was made of an erased payload
    (a review, an edit, a fault of its content): that was taken as recorded, and only the rest was compared. So
    is the review of an output that the archive has removed.
    """

    recomputed: dict[str, int] = {}
    records: int = 0
    pending: int = 0
    faults: list[VerifyFault] = []
    faults_count: int = 0
    erased: dict[str, int] = {}
    as_recorded: dict[str, int] = {}
    elapsed_sec: float = 0.0
    """How long it took, if measured."""

    @property
    def clean(self) -> bool:
        """Whether there are no faults."""
        return self.faults_count == 0

    def add_fault(self, kind: str, location: Record | Position, message: str) -> None:
        """Add a fault of a record, or at a position."""
        position = get_position(location) if isinstance(location, Record) else location
        self.faults_count += 1
        if len(self.faults) < FAULTS_MAX:
            self.faults.append(VerifyFault(kind, *position, message))

    def merge(self, part: VerifyReport) -> None:
        """Add the faults, waiting inputs and verified events of a part of the log."""
        self.pending += part.pending
        self.faults_count += part.faults_count
        self.faults += part.faults[: FAULTS_MAX - len(self.faults)]
        for category in (RECOMPUTED, ERASED, AS_RECORDED):
            for name, count in getattr(part, category).items():
                count_verified(self, category, name, count)


RECOMPUTED: Final = "recomputed"
ERASED: Final = "erased"
AS_RECORDED: Final = "as_recorded"


def count_verified(report: VerifyReport, category: str, name: str, count: int = 1) -> None:
    """Count events without a fault; ``category`` is the report's field."""
    counts: dict[str, int] = getattr(report, category)
    counts[name] = counts.get(name, 0) + count


def get_class_name(codec: Codec, record: Record) -> str:
    """Return the class of the event in a record."""
    try:
        return type(codec.decode(record.value)).__name__
    except Undecodable:
        return "undecodable"


def iter_events(codec: Codec, records: Iterable[Record], cls: type[E]) -> Iterator[E]:
    """Yield the events of one class in these records. Of every other schema only one record is decoded."""
    other_schemas: set[bytes] = set()
    for record in records:
        if (schema := record.value[:SCHEMA_BYTES]) not in other_schemas:
            event = codec.decode_or_none(record.value)
            if isinstance(event, cls):
                yield event
            elif event is not None:
                other_schemas.add(schema)


def describe_difference(expected: Any, actual: Any) -> str:
    """Describe in which fields two events differ."""
    if type(expected) is not type(actual):
        return f"its class (expected: `{type(expected).__name__}`)"
    names = [name for name in expected.__struct_fields__ if getattr(expected, name) != getattr(actual, name)]
    return ", ".join(f"`{name}`" for name in names) or "its bytes"


RecordIdentity = tuple[str, bytes, bytes]
"""Topic, key and value: what makes two records the same."""


class ExpectedRecord(msgspec.Struct, array_like=True):
    """How often a record must be in the log, and how it was computed: one of the report's fields."""

    count: int = 0
    found_count: int = 0
    """How many of them were found so far."""
    category: str = RECOMPUTED
    may_be_pending: bool = False
    """Whether it may come after what was read of a growing log."""
    written_ms: tuple[int, int] | None = None
    """The first and last append time of the journal events of the steps that wrote it, if known."""

    def add(self, category: str = RECOMPUTED, fresh: bool = False, written_ms: int | None = None) -> None:
        """Expect it once more. ``written_ms`` is the append time of its journal."""
        self.count += 1
        self.may_be_pending = self.may_be_pending or fresh
        if category != RECOMPUTED:
            self.category = category
        if written_ms is not None:
            first, last = self.written_ms or (written_ms, written_ms)
            self.written_ms = min(first, written_ms), max(last, written_ms)
