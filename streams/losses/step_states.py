"""Read how far the state stores of steps have seen the log. Unlike `copies.py`, this needs RocksDB."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.streams.contract.changelog import build_changelog_name
from sluicegate.streams.contract.native_paths import make_plain_path
from sluicegate.streams.contract.topics import APPLICATIONS, to_kafka_name
from sluicegate.streams.engines.positions import POSITIONS_KEY, STATE_FORMAT
from sluicegate.streams.losses.copies import ANY, Copy, find_written_ms
from sluicegate.streams.losses.offset_file import Ends

if TYPE_CHECKING:
    from rocksdict import Rdict

    from sluicegate.streams.settings import Settings

STEPS: Final = tuple(name for name, application in APPLICATIONS.items() if application.exactly_once)


def find_step_states(settings: Settings, step: str, instance: str = ANY) -> list[Copy]:
    """Return the state stores of one of `STEPS`. Opening them takes longer than opening other copies."""
    changelog = build_changelog_name(settings.tenant, APPLICATIONS[step])
    copies = []
    for folder in settings.run_dir.glob(f"state/{step}/{instance}/{to_kafka_name(settings.tenant, step)}"):
        written_ms = find_written_ms([*folder.rglob("*.log"), *folder.rglob("MANIFEST-*")])
        ends: Ends = {}
        for partition, store in open_partitions(folder):
            with suppress(Exception):  # RocksDB raises plain exceptions
                last_offset = store.get_column_family("__metadata__")[b"__changelog_offset__"]  # Quix stores it there
                ends[changelog, partition] = int.from_bytes(last_offset or b"") + 1
                positions = msgspec.json.decode((store[POSITIONS_KEY] or b"").removeprefix(STATE_FORMAT))
                ends |= {(topic, partition): int(offset) for topic, offset in positions.items()}
        copies.append(Copy(f"`{folder.relative_to(settings.run_dir)}`", written_ms, ends, folder))
    return copies


def open_partitions(folder: Path) -> Iterator[tuple[int, Rdict]]:
    """Yield the number and the read-only RocksDB of each readable partition in the state store of a step."""
    from rocksdict import AccessType, Options, Rdict

    for file in make_plain_path(folder).rglob("CURRENT"):
        store = None
        with suppress(Exception):  # RocksDB raises plain exceptions
            partition = int(file.parent.name)  # this fails for a partition that was set aside as damaged
            store = Rdict(str(file.parent), Options(raw_mode=True), access_type=AccessType.read_only())
        if store is not None:
            yield partition, store
