"""The result of `verify`: how many events were recomputed, what had to be assumed, and every fault.

A clean report must not claim more than was checked. So each verified event is counted in one of four categories, and
each assumption is counted with its reason. For example, a decision whose payload was erased is counted like this, and
not under ``recomputed``:

    report.erased     {"Decision": 1}
    report.assumed    {"content_erased": 1}
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, Literal, TypeVar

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


class TreeReport(msgspec.Struct):
    """What the log's tree covers. Times are ms since the epoch, or 0."""

    size: int = 0
    """How many records the last checkpoint covers."""
    checkpoint: str = ""
    signed_at_ms: int = 0
    unsigned: int = 0
    """How many records came after it."""
    unsigned_since_ms: int = 0
    unsigned_until_ms: int = 0
    expired: int = 0
    """How many of its records are missing where Kafka deletes by age."""
    may_expire_at_ms: int = 0
    """When Kafka could first have deleted all of them, and all outputs that are missing."""
    earlier_count: int = 0
    """How many checkpoints from elsewhere the tree continues."""
    earlier_size: int = 0
    """The size of the largest of them."""


class VerifyReport(msgspec.Struct):
    """The number of verified events by class, and the faults.

    Attributes:
        recomputed: Events that the step writes again from its input alone.
        erased: Events that were recomputed with facts from the journal, because the payload is erased.
        without_key: Events that were recomputed with facts from the journal, because a key is not available here.
        as_recorded: Events with a part that was derived from content, such as a review, an edit or the effects of
            a command. That part was taken as recorded, and only the rest was compared.
        assumed: How often each code of `ASSUMPTIONS` applied.
        records: How many records were read, not counting those before a checkpoint.
        pending: How many inputs are still waiting for their answer.
        faults: The first `FAULTS_MAX` faults.
        faults_count: The number of all faults.
    """

    recomputed: dict[str, int] = {}
    records: int = 0
    pending: int = 0
    faults: list[VerifyFault] = []
    faults_count: int = 0
    erased: dict[str, int] = {}
    without_key: dict[str, int] = {}
    as_recorded: dict[str, int] = {}
    assumed: dict[str, int] = {}
    tree: TreeReport | None = None
    can_upgrade: bool = False
    """Whether the log still accepts older logic or detectors than this version has."""
    overruled_ms: list[int] = []
    """When others renewed the tenant's keys, which `keys renew --overrule` has undone; ms since the epoch."""
    lost_at_ms: int = 0
    """When it was last reported that the log has lost records, in ms since the epoch; 0 if it never was."""
    skipped: list[str] = []
    """The comparisons that this run has left out, in words."""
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

    def assume(self, *assumptions: Assumption) -> None:
        """Count something that was taken as recorded."""
        for assumption in assumptions:
            count_verified(self, ASSUMED, assumption)

    def merge(self, part: VerifyReport) -> None:
        """Add the faults, waiting inputs and verified events of a part of the log."""
        self.pending += part.pending
        self.faults_count += part.faults_count
        self.faults += part.faults[: FAULTS_MAX - len(self.faults)]
        for category in (RECOMPUTED, ERASED, WITHOUT_KEY, AS_RECORDED, ASSUMED):
            for name, count in getattr(part, category).items():
                count_verified(self, category, name, count)


RECOMPUTED: Final = "recomputed"
ERASED: Final = "erased"
WITHOUT_KEY: Final = "without_key"
AS_RECORDED: Final = "as_recorded"
ASSUMED: Final = "assumed"
Assumption = Literal[
    "content_erased",
    "content_key",
    "output_expired",
    "master_key",
    "call_hash",
    "agent_signature",
    "names_key",
    "epoch_key",
    "topic_missing",
    "unread",
    "cancellation",
    "step_killed",
    "time_zone",
    "older_detectors",
    "detectors_differ",
    "older_difference",
    "wording",
    "late_command",
]
ASSUMPTIONS: Final[Mapping[Assumption, str]] = {
    "content_erased": "what was found in a payload or output that is now erased",
    "content_key": "what was found in an encrypted payload or output; its key is not here",
    "output_expired": "the review of an output that Kafka has deleted by age",
    "master_key": "a hash or salt that is made with the agents' master key, which is not here",
    "call_hash": "which calls are identical; their hashes are made with the agents' master key, which is not here",
    "agent_signature": "an agent's signature; it is made with a secret that the agent shares with the gate",
    "names_key": "a check of the encrypted names in a login; their key is not here",
    "epoch_key": "a draw whose key is not published yet",
    "topic_missing": "that Kafka did not let the gate write the topic of a pool, so that a job did not run",
    "unread": "that a payload or an output could not be read, so that the worst was assumed about it",
    "cancellation": "that a withdrawal had already arrived when the gate held a job for it",
    "step_killed": "that an input kept crashing a step, so that it became a dead letter",
    "time_zone": (
        "a fact of `between` for which this machine's time zone data gives another value; unless the gate had other "
        "data, THE FACT IS WRONG"
    ),
    "older_detectors": "the findings of an earlier version of the command parsers or of output review",
    "detectors_differ": "those among these findings for which this version would find something else",
    "older_difference": "an earlier version's list of what a policy changes",
    "wording": "a sentence that this version words differently",
    "late_command": (
        "that a step did not know of a command, such as a pause, over a minute after it was written; unless a "
        "broker's clock was wrong then, THE STEP IGNORED IT"
    ),
}
"""What `verify` had to take as recorded, and why."""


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
    """Yield the events of one class in these records."""
    return (event for _, event in iter_entries(codec, records, (cls,)))


def iter_entries(codec: Codec, records: Iterable[Record], classes: tuple[type[E], ...]) -> Iterator[tuple[Record, E]]:
    """Yield the events of some classes with their records. To save time, other schemas are decoded only once each."""
    other_schemas: set[bytes] = set()
    for record in records:
        schema = record.value[:SCHEMA_BYTES]
        if schema in other_schemas:
            continue
        event = codec.decode_or_none(record.value)
        if isinstance(event, classes):
            yield record, event
        elif event is not None:
            other_schemas.add(schema)


def describe_difference(expected: Any, actual: Any) -> str:
    """Describe in which fields two events differ."""
    if type(expected) is not type(actual):
        return f"its class (expected: `{type(expected).__name__}`)"
    names = [name for name in expected.__struct_fields__ if getattr(expected, name) != getattr(actual, name)]
    return ", ".join(f"`{name}`" for name in names) or "its bytes"


Source = tuple[Position, int]
"""The input of a step, and the control offset that it used."""
RecordIdentity = tuple[str, bytes, bytes]
"""Topic, key and value: what makes two records the same."""


class ExpectedRecord(msgspec.Struct, array_like=True):
    """How often a record must be in the log. ``category`` is the field of the report that counts it."""

    count: int = 0
    found_count: int = 0
    """How many of them were found so far."""
    category: str = RECOMPUTED
    may_be_pending: bool = False
    """Whether it may come after what was read of a growing log."""
    source: Source | None = None
    written_ms: tuple[int, int] | None = None
    """The first and last append time of the journal events of the steps that wrote it, if known."""

    def add(self, category: str = RECOMPUTED, is_recent: bool = False, written_ms: int | None = None) -> None:
        """Expect the record once more. ``written_ms`` is the append time of its step's journal events."""
        self.count += 1
        self.may_be_pending = self.may_be_pending or is_recent
        if category != RECOMPUTED:
            self.category = category
        if written_ms is not None:
            first, last = self.written_ms or (written_ms, written_ms)
            self.written_ms = min(first, written_ms), max(last, written_ms)
