"""The archive: keeps the log for longer than Kafka, in files that are linked by hashes.

Each partition has a folder ``<topic>/<partition>`` with segments (gzip of the lines that `copy.py` writes) and a
``manifest.jsonl``. The manifest has one line for each segment: its offsets, the SHA-256 of its file, and the SHA-256 of
the line before. Files are only added, never changed. `head` gives one hash over all manifests, and ``heads.jsonl``
records how many lines of each it covers. Whoever keeps that hash can later check that nothing before it was changed.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Self

import msgspec

from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.files.locks import try_lock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.log.copy import parse_partition_name, parse_record, to_json_line

MANIFEST: Final = "manifest.jsonl"
HEADS: Final = "heads.jsonl"
LOCK: Final = ".lock"
INITIAL_HASH: Final = "0" * 64
"""The `previous` hash of a manifest's first line."""
PartitionId = tuple[str, int]


class Segment(msgspec.Struct, frozen=True):
    """One line of a manifest: a file with the records from offset ``start`` to before ``end``."""

    file: str
    start: int
    end: int
    records: int
    size_bytes: int
    sha256: str
    newest_ms: int
    previous: str


class Head(msgspec.Struct, frozen=True):
    """A hash over the archive, and how many lines of each manifest (``topic/partition``) it covers."""

    head: str
    lines: dict[str, int]


class SegmentArchive:
    """The archive of one tenant in one folder. Use `open_for_append` to add to it."""

    def __init__(self, folder: Path) -> None:
        """Read the manifests. Raises BadInput if the hashes of one do not match."""
        self._folder = folder
        self._segments: dict[PartitionId, list[Segment]] = {}
        self._line_hashes: dict[PartitionId, list[str]] = {}
        """The hashes of the lines of each manifest."""
        self._sizes: dict[PartitionId, int] = {}
        """The size of the complete lines of each manifest; the rest was left by a process that stopped."""
        for path in sorted(folder.glob(f"*/*/{MANIFEST}")):
            tp = (path.parent.parent.name, int(path.parent.name))
            segments, line_hashes, size = _read_manifest(path)
            if segments:  # none where the process stopped while it wrote the first line
                self._segments[tp], self._line_hashes[tp], self._sizes[tp] = segments, line_hashes, size

    @classmethod
    @contextmanager
    def open_for_append(cls, folder: Path) -> Iterator[Self]:
        """Open the archive to add to it. Raises Unavailable while another process does."""
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with (folder / LOCK).open("wb") as lock:
            if not try_lock(lock):
                raise Unavailable(f"another process is archiving to `{folder}`; wait for it")
            yield cls(folder)

    def get_end_offset(self, tp: PartitionId) -> int:
        """The end offset of a partition in the archive; 0 if it has none."""
        segments = self._segments.get(tp)
        return segments[-1].end if segments else 0

    def find_contiguous_start(self, tp: PartitionId, start: int) -> int:
        """The first offset from which the archive is complete up to ``start``; ``start`` if it has nothing."""
        first_offset = start
        for segment in reversed(self._segments.get(tp, [])):
            if segment.end < first_offset:
                break
            first_offset = min(first_offset, segment.start)
        return first_offset

    def record_head(self) -> str:
        """Compute and record one hash over all manifests.

        Keep it elsewhere, to check the archive with `verify_head`.
        """
        lines = {
            f"{topic}/{partition}": len(line_hashes) for (topic, partition), line_hashes in self._line_hashes.items()
        }
        head = self._compute_head(lines)
        recorded, size = self._read_heads()
        if head not in [entry.head for entry in recorded]:
            _write_at(self._folder / HEADS, msgspec.json.encode(Head(head, lines), order="sorted") + b"\n", size)
        return head

    def verify_head(self, head: str) -> bool:
        """Whether everything that this hash covers is unchanged. Raises BadInput for an unknown hash."""
        recorded = next((entry for entry in self._read_heads()[0] if entry.head == head), None)
        if recorded is None:
            raise BadInput(
                f"`{self._folder / HEADS}` does not contain `{head[:80]}`; check for a "
                "typing error, else the archive was changed"
            )
        for tp, count in [(parse_partition_name(name), count) for name, count in recorded.lines.items()]:
            segments = self._segments.get(tp, [])
            if count > len(segments) or any(self._read_verified(tp, segment) is None for segment in segments[:count]):
                return False
        return self._compute_head(recorded.lines) == head

    def _read_heads(self) -> tuple[list[Head], int]:
        """Read the recorded heads, and the size of the complete lines in their file."""
        path = self._folder / HEADS
        try:
            content = _read_complete_lines(path)
            return [msgspec.json.decode(line, type=Head) for line in content.splitlines()], len(content)
        except FileNotFoundError:
            return [], 0
        except msgspec.DecodeError as error:
            raise BadInput(f"`{path}` is damaged ({error}); restore it from a backup") from None

    def _compute_head(self, lines: Mapping[str, int]) -> str:
        line_counts = sorted([(parse_partition_name(name), count) for name, count in lines.items()])
        text = "".join([f"{tp[0]}/{tp[1]} {self._line_hashes[tp][count - 1]}\n" for tp, count in line_counts])
        return hashlib.sha256(text.encode()).hexdigest()

    def add(self, tp: PartitionId, start: int, end: int, records: list[Record]) -> Segment:
        """Add the committed records of a partition from ``start`` to before ``end``; on disk when this returns."""
        folder = self._folder / tp[0] / str(tp[1])
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        content = gzip.compress("".join(map(to_json_line, records)).encode(), mtime=0)
        name = f"{start:020}.jsonl.gz"
        _write_at(folder / name, content, 0)
        newest_ms = max((record.timestamp_ms for record in records), default=0)
        line_hashes = self._line_hashes.get(tp, [])
        sha256, previous = hashlib.sha256(content).hexdigest(), line_hashes[-1] if line_hashes else INITIAL_HASH
        segment = Segment(name, start, end, len(records), len(content), sha256, newest_ms, previous)
        line = msgspec.json.encode(segment) + b"\n"
        size = self._sizes.get(tp, 0)
        _write_at(folder / MANIFEST, line, size)
        self._sizes[tp] = size + len(line)
        self._segments.setdefault(tp, []).append(segment)
        self._line_hashes.setdefault(tp, []).append(hashlib.sha256(line).hexdigest())
        return segment

    def records(self, tp: PartitionId, start: int, end: int) -> Iterator[Record]:
        """The records from ``start`` to before ``end``. Raises BadInput for a segment that was changed."""
        for segment in self._segments.get(tp, []):
            if segment.end > start and segment.start < end:
                yield from (record for record in self._read(tp, segment) if start <= record.offset < end)

    def _read(self, tp: PartitionId, segment: Segment) -> Iterable[Record]:
        path = self._folder / tp[0] / str(tp[1]) / segment.file
        content = self._read_verified(tp, segment)
        if content is None:
            raise BadInput(f"segment `{path}` was changed after it was written; restore it from a backup")
        return (parse_record(json.loads(line)) for line in gzip.GzipFile(fileobj=io.BytesIO(content)))

    def _read_verified(self, tp: PartitionId, segment: Segment) -> bytes | None:
        """The content of a segment's file; None if it was changed."""
        path = self._folder / tp[0] / str(tp[1]) / segment.file
        try:
            content = path.read_bytes()
        except OSError as error:
            raise BadInput(f"segment `{path}` cannot be read ({error.strerror}); restore it from a backup") from None
        return content if hashlib.sha256(content).hexdigest() == segment.sha256 else None


def _read_manifest(path: Path) -> tuple[list[Segment], list[str], int]:
    """The lines of a manifest, the hash of each line, and their size in bytes."""
    segments: list[Segment] = []
    line_hashes = [INITIAL_HASH]
    content = _read_complete_lines(path)
    for number, line in enumerate(content.splitlines(keepends=True), 1):
        try:
            segment = msgspec.json.decode(line, type=Segment)
        except msgspec.DecodeError as error:
            raise BadInput(f"line {number} of `{path}` is not valid ({error}); restore it from a backup") from None
        if segment.previous != line_hashes[-1] or (segments and segment.start < segments[-1].end):
            raise BadInput(f"line {number} of `{path}` does not match the line before; restore it from a backup")
        segments.append(segment)
        line_hashes.append(hashlib.sha256(line).hexdigest())
    return segments, line_hashes[1:], len(content)


def _read_complete_lines(path: Path) -> bytes:
    """The complete lines of a file. A last line without its end was left by a process that stopped."""
    content = path.read_bytes()
    return content[: content.rfind(b"\n") + 1]


def _write_at(path: Path, content: bytes, position: int) -> None:
    """Truncate a file at a position and write the content there; it is on disk when this returns."""
    with os.fdopen(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as file:
        file.truncate(position)
        file.seek(position)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
