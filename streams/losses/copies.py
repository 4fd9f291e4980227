"""Find the copies of the log in a run folder, and read how far each has seen the log.

Other processes may be using the copies, so they are only read. A copy that cannot be read proves nothing. Its owner
will find the damage and rebuild it.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Mapping
from contextlib import closing, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.topics import GRANTS_PREFIX, KEY_EVENTS, to_kafka_name
from sluicegate.streams.control.checkpoint import Fingerprints, read_fingerprints
from sluicegate.streams.keys.store import get_key_store_path
from sluicegate.streams.log.segments import MANIFEST, SegmentArchive
from sluicegate.streams.losses.offset_file import Ends, OffsetFile

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ANY: Final = "*"
_FILES: Final = (
    (ANY, "control/{tenant}.{login}.checkpoint"),
    (ANY, "control/{tenant}.{login}+*.checkpoint"),
    (ANY, "state/requests/{tenant}.{login}.*/*.sqlite"),
    (ANY, "state/{login}/{instance}/{tenant}.*.sqlite"),
    (ANY, "state/{login}/{instance}/{tenant}.offsets"),
    ("desk", "state/requests/{tenant}.reviewer.*/*.sqlite"),  # reviewers' clients do not check their own copies
    ("projector", "state/tree/{tenant}/*.sqlite"),
    ("projector", "state/telemetry/{tenant}/*.sqlite"),
    ("projector", "clickhouse/{tenant}.offsets"),
    ("web", "index/*.sqlite"),
)
"""The login that looks after a kind of copy, and the pattern of its files in the run folder."""


class Copy(msgspec.Struct, frozen=True):
    """What one copy knows about the log.

    Attributes:
        name: What messages call it.
        written_ms: When it last changed, in ms since the epoch. With 0, it counts only until a loss is reported.
        ends: How far it has seen each partition, by the Kafka name of the topic.
        path: The file or folder to keep as evidence; None if the copy must stay where it is.
        fingerprints: Its last control records. They reveal a loss even if the log has grown again.
    """

    name: str
    written_ms: int
    ends: Ends
    path: Path | None = None
    fingerprints: Fingerprints = {}


def to_kafka_ends(tenant: str, ends: Mapping[tuple[str, int], int]) -> Ends:
    """Convert offsets by logical topic for `Copy.ends`.

    Grants are left out. A pool's topic may be deleted and created again, and the gate's journal repeats each grant.
    """
    return {
        (to_kafka_name(tenant, topic), partition): end
        for (topic, partition), end in ends.items()
        if not topic.startswith(GRANTS_PREFIX)
    }


def find_copies(settings: Settings, login: str = ANY, instance: str = ANY) -> list[Copy]:
    """Return the copies of one process, or by default of all, except for the state stores of steps."""
    patterns = [pattern for owner, pattern in _FILES if login in (owner, ANY) or owner == ANY]
    names = {"tenant": settings.tenant, "login": login, "instance": instance}
    files = {file for pattern in patterns for file in settings.run_dir.glob(pattern.format(**names))}
    copies = [_read_file(settings, file) for file in sorted(files)]
    if login in ("projector", ANY):
        copies += _find_archive(settings)
    if login in ("keys", ANY):
        copies += _find_key_store(settings)
    return copies


def _read_file(settings: Settings, file: Path) -> Copy:
    written_ms = find_written_ms([file, Path(f"{file}-wal")])
    path = file
    fingerprints: Fingerprints = {}
    if file.suffix == ".checkpoint":
        fingerprints = read_fingerprints(file)
        ends = {(topic, 0): offset + 1 for topic, (offset, _) in fingerprints.items()}
    elif file.suffix == ".offsets":
        path = file.parent  # the file describes its whole folder
        ends = OffsetFile(path, settings.tenant).read()
    else:
        # The name of the source has the tenant as a word, or as a part of the name of the log's key.
        sql = "SELECT topic, part, next FROM offsets, source WHERE name || ' ' GLOB '*[ /]' || ? || '[ /]*'"
        ends = _query_ends(file, sql, settings.tenant)
    name = f"`{path.relative_to(settings.run_dir)}`"
    return Copy(name, written_ms, to_kafka_ends(settings.tenant, ends), path, fingerprints)


def _find_archive(settings: Settings) -> list[Copy]:
    folder = settings.archive_path
    with suppress(BadInput, OSError):
        if ends := SegmentArchive(folder).list_ends():
            written_ms = find_written_ms(folder.glob(f"*/*/{MANIFEST}"))
            return [Copy("the archive", written_ms, to_kafka_ends(settings.tenant, ends), folder)]
    return []


def _find_key_store(settings: Settings) -> list[Copy]:
    """The key store stays in place. The key service writes the events that the log has lost again."""
    file = get_key_store_path(settings)
    ends = _query_ends(file, "SELECT ?, 0, next_offset FROM log_position WHERE tenant = ?", KEY_EVENTS, settings.tenant)
    return [Copy("the key store", find_written_ms([file]), to_kafka_ends(settings.tenant, ends))] if ends else []


def _query_ends(file: Path, sql: str, *values: str) -> Ends:
    try:
        with closing(sqlite3.connect(f"{file.absolute().as_uri()}?mode=ro", uri=True)) as db:
            return {(str(topic), int(partition)): int(end) for topic, partition, end in db.execute(sql, values)}
    except (sqlite3.Error, ValueError, TypeError):
        return {}


def find_written_ms(files: Iterable[Path]) -> int:
    """Return when any of these files last changed. Empty files do not count, because a mere reader can create them."""
    newest_ms = 0
    for file in files:
        with suppress(OSError):
            status = file.stat()
            if status.st_size:
                newest_ms = max(newest_ms, status.st_mtime_ns // 1_000_000)
    return newest_ms
