"""The inputs of one key that wait while the first of them is read in another process. Pure.

A backlog is a queue in the step's state store. An input joins it in the transaction that commits the input's offset,
and leaves it in the transaction that writes the input's events. So each input still counts exactly once.
"""

from __future__ import annotations

import hashlib
from typing import Final

import msgspec

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.engine import STATE_BYTES_MAX, Record, Store

RECORDS_MAX: Final = 20_000
BYTES_MAX: Final = 10**9
WAIT_CPU_SEC_MAX: Final = 1_800.0
"""Beyond these limits nothing more is read outside the step for a key, so that its backlog shrinks quickly."""
_HEADER: Final = "backlog"
_KEYS: Final = "backlog-keys"


class _Header(msgspec.Struct):
    begin: int = 0
    end: int = 0
    size_bytes: int = 0
    counts: dict[str, int] = {}
    """How many records of each topic wait."""
    cpu_sec: float = 0.0
    """How long readers have worked on the records that have left the queue."""


class _Waiting(msgspec.Struct, array_like=True):
    record: Record
    cpu_sec_before: float
    withdrawal_entry: str | None = None
    """If the record is a withdrawal, the name of the entry by which its job finds it."""


def _name_withdrawal(job_id: str) -> str:
    return f"backlog-withdrawal/{hashlib.sha256(job_id.encode()).hexdigest()}"  # nobody has checked the id's length


def list_waiting_keys(partition_store: Store) -> list[bytes]:
    """Return the keys of a partition that have a backlog."""
    raw = partition_store.get(_KEYS)
    return [] if raw is None else msgspec.msgpack.decode(raw, type=list[bytes])


def save_waiting_keys(partition_store: Store, keys: list[bytes]) -> None:
    """Store the keys of a partition that have a backlog, so that the partition's next owner finds them."""
    if keys:
        partition_store.set(_KEYS, msgspec.msgpack.encode(keys))
    else:
        partition_store.delete(_KEYS)


class Backlog:
    """The backlog in the store of one key."""

    def __init__(self, store: Store) -> None:
        self._store = store
        raw = store.get(_HEADER)
        self._header = _Header() if raw is None else msgspec.msgpack.decode(raw, type=_Header)

    def __len__(self) -> int:
        return self._header.end - self._header.begin

    def has_topic(self, topic: str) -> bool:
        """Return whether a record of this topic waits."""
        return self._header.counts.get(topic, 0) > 0

    @property
    def is_full(self) -> bool:
        """Whether the backlog exceeds `RECORDS_MAX` or `BYTES_MAX`."""
        return len(self) > RECORDS_MAX or self._header.size_bytes > BYTES_MAX

    def has_withdrawal(self, job_id: str) -> bool:
        """Return whether a withdrawal of this job waits."""
        return bool(self) and self._store.get(_name_withdrawal(job_id)) is not None

    def append(self, record: Record, withdrawn_job_id: str | None = None) -> None:
        """Add a record at the end. ``withdrawn_job_id`` names its job if the record is a withdrawal."""
        header = self._header
        entry = None if withdrawn_job_id is None else _name_withdrawal(withdrawn_job_id)
        if entry is not None:
            self._store.set(entry, b"%d" % header.end)
        raw = msgspec.msgpack.encode(_Waiting(record, header.cpu_sec, entry))
        for part, start in enumerate(range(0, len(raw), STATE_BYTES_MAX)):  # a record can be larger than an entry
            self._store.set(f"{_HEADER}/{header.end}/{part}", raw[start : start + STATE_BYTES_MAX])
        header.end += 1
        self._count(record, 1, len(raw))

    def peek(self) -> tuple[Record, bool]:
        """Return the first record, and whether it may still be read outside the step. Raises InvariantBroken."""
        first = msgspec.msgpack.decode(b"".join(self._read_first().values()), type=_Waiting)
        return first.record, not self.is_full and self._header.cpu_sec - first.cpu_sec_before <= WAIT_CPU_SEC_MAX

    def pop(self, record: Record, cpu_sec: float) -> None:
        """Remove the first record, on which readers have worked for ``cpu_sec``."""
        parts = self._read_first()
        entry = msgspec.msgpack.decode(b"".join(parts.values()), type=_Waiting).withdrawal_entry
        if entry is not None and self._store.get(entry) == b"%d" % self._header.begin:  # no later one waits
            self._store.delete(entry)
        for name in parts:
            self._store.delete(name)
        self._header.begin += 1
        self._header.cpu_sec += cpu_sec
        self._count(record, -1, sum(map(len, parts.values())))

    def _read_first(self) -> dict[str, bytes]:
        parts: dict[str, bytes] = {}
        while (part := self._store.get(name := f"{_HEADER}/{self._header.begin}/{len(parts)}")) is not None:
            parts[name] = part
        if not parts:
            raise InvariantBroken("the state has lost an input that was waiting; run `sluicegate verify`")
        return parts

    def _count(self, record: Record, sign: int, size_bytes: int) -> None:
        header = self._header
        header.counts[record.topic] = header.counts.get(record.topic, 0) + sign
        header.size_bytes += sign * size_bytes
        if len(self):
            self._store.set(_HEADER, msgspec.msgpack.encode(header))
        else:
            self._store.delete(_HEADER)
