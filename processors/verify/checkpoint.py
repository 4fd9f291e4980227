"""What `verify` keeps from a clean run, so that the next run only reads what is new. Pure.

It has the state of each key, the inputs that still wait for an answer, and the log's last signed checkpoint. With that,
a run over the whole log finds records that were changed since.
"""

from __future__ import annotations

import hmac
import zlib
from collections.abc import Mapping
from typing import Final

import msgspec

from sluicegate.processors.verify.report import RecordIdentity
from sluicegate.processors.verify.tree import TreeProgress
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.payload import join_framed
from sluicegate.schemas.versions import LOGIC_VERSION
from sluicegate.streams.contract.engine import Record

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


class Checkpoint(msgspec.Struct):
    """Where the next run resumes. ``ends`` are the offsets up to which everything was read."""

    tenant: str
    partitions: int
    logic_version: int = LOGIC_VERSION
    records: int = 0
    ends: dict[Partition, int] = {}
    tree: TreeProgress = msgspec.field(default_factory=TreeProgress)
    processors: dict[str, ProcessorCheckpoint] = {}
    events_ahead: list[Record] = []
    """Journal events whose cause comes after what was read."""
    pending_records: list[tuple[RecordIdentity, str]] = []
    """Expected records that come after what was read, and how each was computed."""
    timers: list[TimerKey] = []
    reported_offsets: list[int] = []


def encode_checkpoint(checkpoint: Checkpoint, secret: bytes) -> bytes:
    """Encode a checkpoint file, authenticated with a secret of this host."""
    content = zlib.compress(msgspec.msgpack.encode(checkpoint), 1)
    return _compute_mac(content, secret) + content


def decode_checkpoint(content: bytes, secret: bytes) -> Checkpoint:
    """Decode a checkpoint file. Raises BadInput if it was changed or written by another build."""
    if not hmac.compare_digest(content[:MAC_BYTES], _compute_mac(content[MAC_BYTES:], secret)):
        raise BadInput("the checkpoint was changed or made with other keys; delete it and verify the whole log")
    try:
        checkpoint = msgspec.msgpack.decode(zlib.decompress(content[MAC_BYTES:]), type=Checkpoint)
    except msgspec.DecodeError:
        checkpoint = None
    if checkpoint is None or checkpoint.logic_version > LOGIC_VERSION:
        raise BadInput("the checkpoint was written by another build; delete it and verify the whole log")
    return checkpoint


def _compute_mac(content: bytes, secret: bytes) -> bytes:
    return hmac.digest(hmac.digest(secret, join_framed(_PURPOSE), "sha256"), content, "sha256")
