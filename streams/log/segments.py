"""The files of the archive, which keeps records for longer than Kafka does.

Each partition has a folder with segments and a manifest:

    job.outputs/0/00000000000000000000.jsonl.gz    the records from offset 0, in the lines that `copy.py` writes
    job.outputs/0/00000000000000000512.jsonl.gz    the records from offset 512
    job.outputs/0/manifest.jsonl                   one line per segment, with its offsets and its SHA-256

The file `log-format` beside these folders has the stamp that `log_format.py` describes.

Segments are only ever added, unless the log itself loses records. The manifest's hashes detect accidental damage.
Deliberate changes are detected by the log's Merkle tree, which covers a record wherever it is kept.
"""

from __future__ import annotations

import gzip
import hashlib
import io
import json
import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Self

import msgspec

from sluicegate.files.atomic import make_folder, sync_descriptor, sync_path, write_atomically
from sluicegate.files.locks import try_lock
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.log_format import (
    FORMAT_FILE,
    check_file_format,
    get_format_stamp,
    read_stamp,
)
from sluicegate.streams.log.copy import parse_record, to_json_line

MANIFEST: Final = "manifest.jsonl"
LOCK: Final = ".lock"
PartitionId = tuple[str, int]


class ArchiveInUse(Unavailable):
    """Another process is adding to the archive."""


class Segment(msgspec.Struct, frozen=True):
    """One line of a manifest: a file with the records from offset ``start`` to before ``end``."""

    file: str
    start: int
    end: int
    records: int
    size_bytes: int
    sha256: str
    newest_ms: int


class SegmentArchive:
    """The archive of one tenant in one folder. Use `open_for_append` to add to it."""

    def __init__(self, folder: Path) -> None:
        """Read the manifests. Raises BadInput if one is damaged, or if the archive has another format."""
        self._folder = folder
        self._segments: dict[PartitionId, list[Segment]] = {}
        self._sizes: dict[PartitionId, int] = {}
        """The size of the complete lines of each manifest; the rest was left by a process that stopped."""
        for path in sorted(folder.glob(f"*/*/{MANIFEST}")):
            tp = (path.parent.parent.name, int(path.parent.name))
            segments, size = _read_manifest(path)
            if segments:  # none where the process stopped while it wrote the first line
                self._segments[tp], self._sizes[tp] = segments, size
        if self._segments:
            check_file_format(read_stamp(folder), f"the archive `{folder}`", "archive this log in another folder")

    @classmethod
    @contextmanager
    def open_for_append(cls, folder: Path) -> Iterator[Self]:
        """Open the archive to add to it. Raises Unavailable while another process does."""
        make_folder(folder)
        with (folder / LOCK).open("ab") as lock:
            if not try_lock(lock):
                raise ArchiveInUse(f"another process is archiving to `{folder}`; wait for it")
            yield cls(folder)

    def get_end_offset(self, tp: PartitionId) -> int:
        """The end offset of a partition in the archive; 0 if it has none."""
        segments = self._segments.get(tp)
        return segments[-1].end if segments else 0

    def list_ends(self) -> dict[PartitionId, int]:
        """The end offset of each partition that the archive has."""
        return {tp: self.get_end_offset(tp) for tp in self._segments}

    def list_segments(self, tp: PartitionId) -> list[Segment]:
        """The segments of a partition, oldest first."""
        return list(self._segments.get(tp, []))

    def cut(self, tp: PartitionId, end: int, evidence: Path) -> None:
        """Remove the records from offset ``end`` on, after copying their segments into the folder ``evidence``."""
        folder, target = (root / tp[0] / str(tp[1]) for root in (self._folder, evidence))
        kept = [segment for segment in self._segments[tp] if segment.end <= end]
        removed = self._segments[tp][len(kept) :]
        start = removed[0].start if removed else end
        remainder = list(self.records(tp, start, end)) if start < end else []
        for segment in removed:
            make_folder(target)
            write_atomically(target / segment.file, (folder / segment.file).read_bytes(), replace=False)
        manifest = b"".join(msgspec.json.encode(segment) + b"\n" for segment in kept)
        write_atomically(folder / MANIFEST, manifest)
        self._segments[tp], self._sizes[tp] = kept, len(manifest)
        for segment in removed:
            (folder / segment.file).unlink()
        if start < end:
            self.add(tp, start, end, remainder)

    def find_contiguous_start(self, tp: PartitionId, start: int) -> int:
        """The first offset from which the archive is complete up to ``start``; ``start`` if it has nothing."""
        first_offset = start
        for segment in reversed(self._segments.get(tp, [])):
            if segment.end < first_offset:
                break
            first_offset = min(first_offset, segment.start)
        return first_offset

    def add(self, tp: PartitionId, start: int, end: int, records: list[Record]) -> Segment:
        """Add the committed records of a partition from ``start`` to before ``end``; on disk when this returns."""
        folder = self._folder / tp[0] / str(tp[1])
        make_folder(folder)
        if not self._segments:
            write_atomically(self._folder / FORMAT_FILE, get_format_stamp())
        content = gzip.compress("".join(map(to_json_line, records)).encode(), mtime=0)
        name = f"{start:020}.jsonl.gz"
        _write_at(folder / name, content, 0)
        newest_ms = max((record.timestamp_ms for record in records), default=0)
        segment = Segment(name, start, end, len(records), len(content), hashlib.sha256(content).hexdigest(), newest_ms)
        line = msgspec.json.encode(segment) + b"\n"
        size = self._sizes.get(tp, 0)
        _write_at(folder / MANIFEST, line, size)
        self._sizes[tp] = size + len(line)
        self._segments.setdefault(tp, []).append(segment)
        return segment

    def records(self, tp: PartitionId, start: int, end: int) -> Iterator[Record]:
        """The records from ``start`` to before ``end``. Raises BadInput for a segment that was changed."""
        for segment in self._segments.get(tp, []):
            if segment.end > start and segment.start < end:
                yield from (record for record in self._read(tp, segment) if start <= record.offset < end)

    def _read(self, tp: PartitionId, segment: Segment) -> Iterable[Record]:
        path = self._folder / tp[0] / str(tp[1]) / segment.file
        try:
            content = path.read_bytes()
        except OSError as error:
            raise BadInput(f"segment `{path}` cannot be read ({error.strerror}); restore it from a backup") from None
        if hashlib.sha256(content).hexdigest() != segment.sha256:
            raise BadInput(f"segment `{path}` was changed after it was written; restore it from a backup")
        return (parse_record(json.loads(line)) for line in gzip.GzipFile(fileobj=io.BytesIO(content)))


def _read_manifest(path: Path) -> tuple[list[Segment], int]:
    """The lines of a manifest, and their size in bytes."""
    segments: list[Segment] = []
    content = _read_complete_lines(path)
    for number, line in enumerate(content.splitlines(), 1):
        try:
            segment = msgspec.json.decode(line, type=Segment)
        except msgspec.DecodeError as error:
            raise BadInput(f"line {number} of `{path}` is not valid ({error}); restore it from a backup") from None
        if segments and segment.start < segments[-1].end:
            raise BadInput(f"line {number} of `{path}` does not match the line before; restore it from a backup")
        segments.append(segment)
    return segments, len(content)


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
        sync_descriptor(file.fileno())
    sync_path(path.parent)
