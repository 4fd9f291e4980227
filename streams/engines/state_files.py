"""Detect damage in the RocksDB files of a step, so that the state is rebuilt from its changelog in Kafka.

RocksDB has checksums, but it takes a shortened journal or manifest for the result of a crash, and opens without the
lost writes. Quix keeps the changelog offset in another column family, which may survive. The step would then go on
without some of its state.

To detect this, each write also adds a marker entry for its offset, and deletes the marker of the previous write. If any
writes are lost, a marker is missing or left over. Suppose that there were writes at the offsets 10, 20 and 30:

    stored offset 30, marker for 30            intact
    stored offset 30, marker for 20            the last write was lost
    stored offset 30, markers for 10 and 30    the second write was lost

This needs two private parts of Quix Streams:

- `quixstreams.state.rocksdb.store.RocksDBStore._partitions_dir`: where a partition is that cannot be opened
- `quixstreams.state.rocksdb.partition.RocksDBStorePartition._update_changelog_offset`: adds the marker to each write
"""

from __future__ import annotations

import shutil
from collections.abc import Callable
from itertools import islice
from pathlib import Path
from typing import Final

import msgspec
from quixstreams.state.rocksdb import RocksDBStore, RocksDBStorePartition
from rocksdict import Rdict, WriteBatch

from sluicegate.schemas.errors import DamagedState
from sluicegate.streams.process.derived_state import set_aside

_CAUSES_MAX: Final = 10
_MARKER: Final = b"\xff\xff\xff\xff"
"""The key of the first write's marker, which stays, and the prefix of the others. It sorts after all entries."""


def find_damage(error: BaseException | None) -> BaseException | None:
    """Return the first error in the chain of causes that indicates damaged state files, or None."""
    for _ in range(_CAUSES_MAX):
        if error is None or isinstance(error, DamagedState | msgspec.DecodeError) or _is_rocksdb_damage(error):
            return error
        error = error.__cause__
    return None


def _is_rocksdb_damage(error: BaseException) -> bool:
    """RocksDB raises plain exceptions. Its other I/O errors, such as a full disk or a held lock, are no damage."""
    text = str(error) if type(error) is Exception else ""
    return text.startswith("Corruption") or (text.startswith("IO error") and "No such file" in text)


def _check_and_mark(files: RocksDBStorePartition) -> RocksDBStorePartition:
    """Raise DamagedState if writes were lost; otherwise make each further write leave its marker."""
    try:
        offset = files.get_changelog_offset()
        marker = None if offset is None else b"%b%d" % (_MARKER, offset)
        found = list(islice(files.get_or_create_column_family("default").keys(from_key=_MARKER), 3))
        expected = [] if marker is None else [_MARKER, marker]
        if found != expected:
            raise DamagedState("it has lost writes")  # noqa: TRY301  # closed below
    except Exception:
        files.close()  # type: ignore[no-untyped-call]
        raise
    store_offset = files._update_changelog_offset

    def store_offset_and_marker(batch: WriteBatch, offset: int) -> None:
        nonlocal marker
        if marker is None:
            batch.put(_MARKER, b"")
        else:
            batch.delete(marker)
        marker = b"%b%d" % (_MARKER, offset)
        batch.put(marker, b"")
        store_offset(batch=batch, offset=offset)

    files._update_changelog_offset = store_offset_and_marker  # type: ignore[method-assign]  # Quix has no hook for this
    return files


def delete_partition(folder: Path) -> None:
    """Delete the files of a partition, which must be closed. Raises OSError."""
    (folder / "CURRENT").unlink()  # first, so that a crash cannot leave a partial store that looks complete
    shutil.rmtree(folder)


def rebuild_damaged_partitions(store: RocksDBStore) -> None:
    """Make the store start a partition from scratch if its files are damaged. They are set aside for inspection."""
    open_partition: Callable[[int], RocksDBStorePartition] = store.create_new_partition

    def open_or_rebuild(partition: int) -> RocksDBStorePartition:
        folder = store._partitions_dir / str(partition)
        try:
            if (folder / "CURRENT").exists():
                Rdict.list_cf(str(folder))  # Quix would take a missing manifest for a held lock, and wait
            return _check_and_mark(open_partition(partition))
        except Exception as error:
            if (damage := find_damage(error)) is None:
                raise
            set_aside(folder, damage)
        return _check_and_mark(open_partition(partition))

    store.create_new_partition = open_or_rebuild  # type: ignore[method-assign]  # Quix has no hook for this
