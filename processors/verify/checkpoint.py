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

from sluicegate.processors.base.context import LOGIC_VERSION
from sluicegate.processors.verify.report import RecordIdentity, VerifyReport
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.payload import join_framed
from sluicegate.streams.contract.engine import Record, get_position

Partition = tuple[str, int]
Offsets = Mapping[Partition, int]
TimerKey = tuple[str, bytes, str, str, int]
"""Owner, key of the record, key, id and time of a timer."""
MAC_BYTES: Final = 32
_PURPOSE: Final = b"sluicegate.checkpoint.v2"


class KeyCheckpoint(msgspec.Struct, array_like=True):
    """One key of one processor: the number of its last event, the control offset it reached, and its state."""

    seq: int = 0
    control_offset: int = -1
    entries: dict[str, bytes] = {}


class ProcessorCheckpoint(msgspec.Struct):
    """One processor. ``answered`` is the last answered offset of each input partition."""

    keys: dict[bytes, KeyCheckpoint] = {}
    answered: dict[Partition, int] = {}
    waiting: list[Record] = []
    """Inputs that are not answered yet."""


class HashChain(msgspec.Struct, array_like=True):
    """The running hash over a partition's records, and the offset at which it begins."""

    start: int
    digest: bytes = b""


class Checkpoint(msgspec.Struct):
    """Where the next run resumes. ``ends`` are the offsets up to which everything was read."""

    tenant: str
    partitions: int
    logic_version: int = LOGIC_VERSION
    records: int = 0
    ends: dict[Partition, int] = {}
    chains: dict[Partition, HashChain] = {}
    processors: dict[str, ProcessorCheckpoint] = {}
    events_ahead: list[Record] = []
    """Journal events whose cause comes after what was read."""
    pending_records: list[tuple[RecordIdentity, str]] = []
    """Expected records that come after what was read, and how each was computed."""
    timers: list[TimerKey] = []
    reported_offsets: list[int] = []


def extend_chains(
    chains: Mapping[Partition, HashChain], records: Iterable[Record], start_offsets: Offsets
) -> dict[Partition, HashChain]:
    """Return the running hashes after these records, which must be in order."""
    extended = dict(chains)
    for record in records:
        topic, partition, offset = get_position(record)
        chain = extended.get((topic, partition)) or HashChain(start_offsets.get((topic, partition), 0))
        headers = [part for name, value in record.headers for part in (name.encode(), value)]
        content = join_framed(b"%d" % offset, b"%d" % record.timestamp_ms, record.key, record.hash_value(), *headers)
        extended[topic, partition] = HashChain(chain.start, hashlib.sha256(chain.digest + content).digest())
    return extended


def compare_chains(before: Checkpoint, records: Iterable[Record], start_offsets: Offsets, report: VerifyReport) -> None:
    """Report partitions whose records before a checkpoint have changed since. Each partition must be in order.

    A partition cannot be compared if Kafka has deleted more of its records since.
    """
    earlier = (record for record in records if record.offset < before.ends.get(get_position(record)[:2], 0))
    recomputed = extend_chains({}, earlier, start_offsets)
    for (topic, partition), chain in before.chains.items():
        if start_offsets.get((topic, partition), 0) <= chain.start and recomputed.get((topic, partition)) != chain:
            end = before.ends[topic, partition]
            message = f"records before offset {end} have changed since the checkpoint"
            report.add_fault("altered", (topic, partition, end), message)


def encode_checkpoint(checkpoint: Checkpoint, master: bytes) -> bytes:
    """Encode a checkpoint file, authenticated with the agents' master key."""
    content = zlib.compress(msgspec.msgpack.encode(checkpoint), 1)
    return _compute_mac(content, master) + content


def decode_checkpoint(content: bytes, master: bytes) -> Checkpoint:
    """Decode a checkpoint file. Raises BadInput if it was changed or written by another build."""
    if not hmac.compare_digest(content[:MAC_BYTES], _compute_mac(content[MAC_BYTES:], master)):
        raise BadInput("the checkpoint was changed or made with other keys; delete it and verify the whole log")
    try:
        checkpoint = msgspec.msgpack.decode(zlib.decompress(content[MAC_BYTES:]), type=Checkpoint)
    except msgspec.DecodeError:
        checkpoint = None
    if checkpoint is None or checkpoint.logic_version != LOGIC_VERSION:
        raise BadInput("the checkpoint was written by another build; delete it and verify the whole log")
    return checkpoint


def _compute_mac(content: bytes, master: bytes) -> bytes:
    return hmac.digest(hmac.digest(master, join_framed(_PURPOSE), "sha256"), content, "sha256")
