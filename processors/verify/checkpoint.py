"""The progress that `verify` saves after a run without faults, so that the next run reads only new records.

For example, if a run has read a partition up to offset 5,000, the next run starts there, with the saved state of each
key and the inputs that were still waiting for an answer. This file is not the same thing as a signed checkpoint of the
Merkle tree, but it contains the last of those. A later run over the whole log uses that to find records that were
changed in the meantime.

Whoever could edit the file could make `verify` skip forged records. So the file starts with an HMAC-SHA256 (RFC 2104)
under a secret of this host. This module is pure.
"""

from __future__ import annotations

import hmac
import zlib
from collections.abc import Mapping
from typing import Final, NamedTuple

import msgspec

from sluicegate.processors.verify.report import RecordIdentity
from sluicegate.processors.verify.tree import TreeProgress
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Score
from sluicegate.schemas.payload import join_framed
from sluicegate.schemas.versions import LOGIC_VERSION
from sluicegate.streams.contract.engine import Record

Partition = tuple[str, int]
Offsets = Mapping[Partition, int]
TimerKey = tuple[str, bytes, str, str, int]
"""What identifies a timer: its owner, the Kafka key, the key in the event, its id, and when it fires in ms."""
MAC_BYTES: Final = 32
_PURPOSE: Final = b"sluicegate.checkpoint.v2"


class KeyCheckpoint(msgspec.Struct, array_like=True):
    """One key of one processor: the number of its last event, the control offset it reached, and its state."""

    seq: int = 0
    control_offset: int = -1
    entries: dict[str, bytes] = {}
    answered: dict[str, int] = {}
    """The last offset that was answered for this key, by input topic."""


class ProcessorCheckpoint(msgspec.Struct):
    """The progress of one processor. ``answered`` is the last answered offset of each input partition."""

    keys: dict[bytes, KeyCheckpoint] = {}
    answered: dict[Partition, int] = {}
    waiting: list[Record] = []
    """Inputs that are not answered yet."""


class PlantedProbe(NamedTuple):
    """A probe as the gate has announced it, and when the desk revealed it, in ms since the epoch."""

    source_id: str
    flaw: str
    revealed_ms: int | None = None


class ModelRequest(NamedTuple):
    """An open request that the gate has offered to a model."""

    model_id: str
    rules: list[str]
    needs_person: bool


class SignOff(NamedTuple):
    """The latest request for the sign-off of one model under one rule."""

    request_id: str
    is_approved: bool = False


class ProbeProgress(msgspec.Struct):
    """What `probe_invariants.py` needs to continue. The keys are ids of requests, or a model's id with a rule."""

    planted: dict[str, PlantedProbe] = {}
    requests: dict[str, ModelRequest] = {}
    scores: dict[tuple[str, str], Score] = {}
    sign_offs: dict[tuple[str, str], SignOff] = {}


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
    """Timers that a step has requested and that have not fired yet."""
    reported_offsets: list[int] = []
    """The offsets of the policy snapshots that a gate has acknowledged."""
    probes: ProbeProgress = msgspec.field(default_factory=ProbeProgress)


def encode_checkpoint(checkpoint: Checkpoint, secret: bytes) -> bytes:
    """Encode a checkpoint file, authenticated with a secret of this host."""
    content = zlib.compress(msgspec.msgpack.encode(checkpoint), 1)
    return _compute_mac(content, secret) + content


def decode_checkpoint(content: bytes, secret: bytes) -> Checkpoint:
    """Decode a checkpoint file. Raises BadInput if it was changed or written by another build."""
    mac, compressed = content[:MAC_BYTES], content[MAC_BYTES:]
    if not hmac.compare_digest(mac, _compute_mac(compressed, secret)):
        raise BadInput("the checkpoint was changed or made with other keys; delete it and verify the whole log")
    try:
        checkpoint = msgspec.msgpack.decode(zlib.decompress(compressed), type=Checkpoint)
    except msgspec.DecodeError:
        checkpoint = None
    if checkpoint is None or checkpoint.logic_version > LOGIC_VERSION:
        raise BadInput("the checkpoint was written by another build; delete it and verify the whole log")
    return checkpoint


def _compute_mac(content: bytes, secret: bytes) -> bytes:
    # A key is derived for this purpose, so that the MAC is not valid anywhere else that the secret is used.
    key = hmac.digest(secret, join_framed(_PURPOSE), "sha256")
    return hmac.digest(key, content, "sha256")
