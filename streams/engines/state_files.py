"""Recognises damage in the RocksDB files of a step. The changelog in Kafka has all that they hold."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Final

import msgspec
from quixstreams.state.rocksdb import RocksDBStore, RocksDBStorePartition
from rocksdict import Rdict

from sluicegate.schemas.errors import DamagedState
from sluicegate.streams.process.derived_state import set_aside

_CAUSES_MAX: Final = 10


def find_damage(error: BaseException | None) -> BaseException | None:
    """Return the error, or the cause of it, which says that state files are damaged; None if none does."""
    for _ in range(_CAUSES_MAX):
        if error is None or isinstance(error, DamagedState | msgspec.DecodeError) or _is_rocksdb_damage(error):
            return error
        error = error.__cause__
    return None


def _is_rocksdb_damage(error: BaseException) -> bool:
    """RocksDB raises plain exceptions. Its other I/O errors, such as a full disk or a held lock, are no damage."""
    text = str(error) if type(error) is Exception else ""
    return text.startswith("Corruption") or (text.startswith("IO error") and "No such file" in text)


def rebuild_damaged_partitions(store: RocksDBStore, partitions_dir: Path) -> None:
    """Make the store set a partition aside if it is damaged when it is opened, and begin it again."""
    open_partition: Callable[[int], RocksDBStorePartition] = store.create_new_partition

    def open_or_rebuild(partition: int) -> RocksDBStorePartition:
        folder = partitions_dir / str(partition)
        try:
            if (folder / "CURRENT").exists():
                Rdict.list_cf(str(folder))  # Quix would take a missing manifest for a held lock, and wait
            return open_partition(partition)
        except Exception as error:
            if (damage := find_damage(error)) is None:
                raise
            set_aside(folder, damage)
        return open_partition(partition)

    store.create_new_partition = open_or_rebuild  # type: ignore[method-assign]  # Quix has no hook for this
