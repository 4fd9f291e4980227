"""What `verify` keeps from a clean run, so that the next run only reads what is new. Pure.

It has the state of each key, the inputs that still wait for an answer, and a running hash over each partition. With the
hash, a run over the whole log finds records that were changed since.
"""

from __future__ import annotations

import hashlib
import hmac
import zlib
from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from sluicegate.processors.turn.turn import JUDGE
from sluicegate.processors.verify.report import Identity, Report
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.payload import framed
from sluicegate.streams.contract.engine import Record, position_of

Partition = tuple[str, int]
Offsets = Mapping[Partition, int]
Timer = tuple[str, bytes, str, str, int]
"""Owner, key of the record, key, id and time of a timer."""
MAC_BYTES: Final = 32
_PURPOSE: Final = b"sluicegate.checkpoint.v1"


class KeyFolded(msgspec.Struct, array_like=True):
    """One key of one processor: the number of its last event, the control offset it reached, and its state."""

    seq: int = 0
    control_offset: int = -1
    entries: dict[str, bytes] = {}


class ProcessorFolded(msgspec.Struct):
    """One processor. ``answered`` is the last answered offset of each input partition."""

    keys: dict[bytes, KeyFolded] = {}
    answered: dict[Partition, int] = {}
    waiting: list[Record] = []
    """Inputs that are not answered yet."""


class Chain(msgspec.Struct, array_like=True):
    """The running hash over a partition's records, and the offset at which it begins."""

    start: int
    digest: bytes = b""


class Checkpoint(msgspec.Struct):
    """Where the next run goes on. ``ends`` are the offsets up to which everything was read."""

    tenant: str
    partitions: int
    logic_version: int = JUDGE
    records: int = 0
    ends: dict[Partition, int] = {}
    chains: dict[Partition, Chain] = {}
    processors: dict[str, ProcessorFolded] = {}
    unread: list[Record] = []
    """Journal events whose cause comes after what was read."""
    unseen: list[tuple[Identity, str]] = []
    """Expected records that come after what was read, and how each was computed."""
    timers: list[Timer] = []
    spoken_of: list[int] = []


def chained(chains: Mapping[Partition, Chain], records: Iterable[Record], starts: Offsets) -> dict[Partition, Chain]:
    """The running hashes after these records, which must be in order."""
    found = dict(chains)
    for record in records:
        topic, partition, offset = position_of(record)
        chain = found.get((topic, partition)) or Chain(starts.get((topic, partition), 0))
        headers = [part for name, value in record.headers for part in (name.encode(), value)]
        content = framed(b"%d" % offset, b"%d" % record.timestamp_ms, record.key, record.value, *headers)
        found[topic, partition] = Chain(chain.start, hashlib.sha256(chain.digest + content).digest())
    return found


def compare_chains(before: Checkpoint, records: Iterable[Record], starts: Offsets, report: Report) -> None:
    """Report partitions whose records before a checkpoint have changed since. Each partition must be in order.

    A partition cannot be compared if Kafka has deleted more of its records since.
    """
    below = (record for record in records if record.offset < before.ends.get(position_of(record)[:2], 0))
    found = chained({}, below, starts)
    for (topic, partition), chain in before.chains.items():
        if starts.get((topic, partition), 0) <= chain.start and found.get((topic, partition)) != chain:
            end = before.ends[topic, partition]
            message = f"records before offset {end} have changed since the checkpoint"
            report.fault("altered", (topic, partition, end), message)


def sealed(checkpoint: Checkpoint, master: bytes) -> bytes:
    """The bytes of a checkpoint file, protected with the agents' master key."""
    content = zlib.compress(msgspec.msgpack.encode(checkpoint), 1)
    return _mac(content, master) + content


def opened(content: bytes, master: bytes) -> Checkpoint:
    """The checkpoint in a file. Raises BadInput if it was changed or written by another build."""
    if not hmac.compare_digest(content[:MAC_BYTES], _mac(content[MAC_BYTES:], master)):
        raise BadInput("the checkpoint was changed or made with other keys; delete it and verify the whole log")
    try:
        found = msgspec.msgpack.decode(zlib.decompress(content[MAC_BYTES:]), type=Checkpoint)
    except msgspec.DecodeError:
        found = None
    if found is None or found.logic_version != JUDGE:
        raise BadInput("the checkpoint was written by another build; delete it and verify the whole log")
    return found


def _mac(content: bytes, master: bytes) -> bytes:
    return hmac.digest(hmac.digest(master, framed(_PURPOSE), "sha256"), content, "sha256")
