"""The archive: keeps the log for longer than Kafka, in files that are linked by hashes.

Each partition has a folder ``<topic>/<partition>`` with segments (gzip of the lines that `copy.py` writes) and a
``manifest.jsonl``. The manifest has one line for each segment: its offsets, the SHA-256 of its file, and the SHA-256 of
the line before. Files are only added, never changed. `head` gives one hash over all manifests, and ``heads.jsonl``
records how many lines of each it covers. Whoever keeps that hash can later check that nothing before it was changed.
"""

from __future__ import annotations

import fcntl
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
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.log.copy import line_of, place_named, record_of

MANIFEST: Final = "manifest.jsonl"
HEADS: Final = "heads.jsonl"
LOCK: Final = ".lock"
FIRST: Final = "0" * 64
"""Takes the place of the hash before the first line."""
Place = tuple[str, int]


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


class Segments:
    """The archive of one tenant in one folder. Use `adding` to add to it."""

    def __init__(self, folder: Path) -> None:
        """Read the manifests. Raises BadInput if the hashes of one do not match."""
        self._folder = folder
        self._known: dict[Place, list[Segment]] = {}
        self._heads: dict[Place, list[str]] = {}
        """The hashes of the lines of each manifest."""
        self._sizes: dict[Place, int] = {}
        """The size of the complete lines of each manifest; the rest was left by a process that stopped."""
        for path in sorted(folder.glob(f"*/*/{MANIFEST}")):
            place = (path.parent.parent.name, int(path.parent.name))
            segments, heads, size = _chain(path)
            if segments:  # none where the process stopped while it wrote the first line
                self._known[place], self._heads[place], self._sizes[place] = segments, heads, size

    @classmethod
    @contextmanager
    def adding(cls, folder: Path) -> Iterator[Self]:
        """Open the archive to add to it. Raises Unavailable while another process does."""
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        with (folder / LOCK).open("wb") as lock:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except OSError:
                raise Unavailable(f"another process is archiving to `{folder}`; wait for it") from None
            yield cls(folder)

    def end(self, place: Place) -> int:
        """The end offset of a partition in the archive; 0 if it has none."""
        known = self._known.get(place)
        return known[-1].end if known else 0

    def reach(self, place: Place, start: int) -> int:
        """The first offset from which the archive is complete up to ``start``; ``start`` if it has nothing."""
        reached = start
        for segment in reversed(self._known.get(place, [])):
            if segment.end < reached:
                break
            reached = min(reached, segment.start)
        return reached

    def head(self) -> str:
        """One hash over all manifests. Keep it elsewhere, to check the archive later with `stands`."""
        lines = {f"{topic}/{partition}": len(heads) for (topic, partition), heads in self._heads.items()}
        head = self._over(lines)
        given, size = self._given()
        if head not in [each.head for each in given]:
            _write(self._folder / HEADS, msgspec.json.encode(Head(head, lines), order="sorted") + b"\n", size)
        return head

    def stands(self, head: str) -> bool:
        """Whether everything that this hash covers is unchanged. Raises BadInput for an unknown hash."""
        given = next((each for each in self._given()[0] if each.head == head), None)
        if given is None:
            raise BadInput(
                f"`{self._folder / HEADS}` does not contain `{head[:80]}`; check for a "
                "typing error, else the archive was changed"
            )
        for place, count in [(place_named(name), count) for name, count in given.lines.items()]:
            known = self._known.get(place, [])
            if count > len(known) or any(self._content(place, segment) is None for segment in known[:count]):
                return False
        return self._over(given.lines) == head

    def _given(self) -> tuple[list[Head], int]:
        """The known hashes, and the size of the complete lines in their file."""
        path = self._folder / HEADS
        try:
            whole = _whole(path)
            return [msgspec.json.decode(line, type=Head) for line in whole.splitlines()], len(whole)
        except FileNotFoundError:
            return [], 0
        except msgspec.DecodeError as error:
            raise BadInput(f"`{path}` is damaged ({error}); restore it from a backup") from None

    def _over(self, lines: Mapping[str, int]) -> str:
        heads = sorted([(place_named(name), count) for name, count in lines.items()])
        text = "".join([f"{place[0]}/{place[1]} {self._heads[place][count - 1]}\n" for place, count in heads])
        return hashlib.sha256(text.encode()).hexdigest()

    def add(self, place: Place, start: int, end: int, records: list[Record]) -> Segment:
        """Add the committed records of a partition from ``start`` to before ``end``; on disk when this returns."""
        folder = self._folder / place[0] / str(place[1])
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        content = gzip.compress("".join(map(line_of, records)).encode(), mtime=0)
        name = f"{start:020}.jsonl.gz"
        _write(folder / name, content, 0)
        newest_ms = max((record.timestamp_ms for record in records), default=0)
        heads = self._heads.get(place, [])
        sha256, previous = hashlib.sha256(content).hexdigest(), heads[-1] if heads else FIRST
        segment = Segment(name, start, end, len(records), len(content), sha256, newest_ms, previous)
        line = msgspec.json.encode(segment) + b"\n"
        size = self._sizes.get(place, 0)
        _write(folder / MANIFEST, line, size)
        self._sizes[place] = size + len(line)
        self._known.setdefault(place, []).append(segment)
        self._heads.setdefault(place, []).append(hashlib.sha256(line).hexdigest())
        return segment

    def records(self, place: Place, start: int, end: int) -> Iterator[Record]:
        """The records from ``start`` to before ``end``. Raises BadInput for a segment that was changed."""
        for segment in self._known.get(place, []):
            if segment.end > start and segment.start < end:
                yield from (record for record in self._read(place, segment) if start <= record.offset < end)

    def _read(self, place: Place, segment: Segment) -> Iterable[Record]:
        path = self._folder / place[0] / str(place[1]) / segment.file
        content = self._content(place, segment)
        if content is None:
            raise BadInput(f"segment `{path}` was changed after it was written; restore it from a backup")
        return (record_of(json.loads(line)) for line in gzip.GzipFile(fileobj=io.BytesIO(content)))

    def _content(self, place: Place, segment: Segment) -> bytes | None:
        """The content of a segment's file; None if it was changed."""
        path = self._folder / place[0] / str(place[1]) / segment.file
        try:
            content = path.read_bytes()
        except OSError as error:
            raise BadInput(f"segment `{path}` cannot be read ({error.strerror}); restore it from a backup") from None
        return content if hashlib.sha256(content).hexdigest() == segment.sha256 else None


def _chain(path: Path) -> tuple[list[Segment], list[str], int]:
    """The lines of a manifest, the hash of each line, and their size in bytes."""
    found: list[Segment] = []
    heads = [FIRST]
    whole = _whole(path)
    for number, line in enumerate(whole.splitlines(keepends=True), 1):
        try:
            segment = msgspec.json.decode(line, type=Segment)
        except msgspec.DecodeError as error:
            raise BadInput(f"line {number} of `{path}` is not valid ({error}); restore it from a backup") from None
        if segment.previous != heads[-1] or (found and segment.start < found[-1].end):
            raise BadInput(f"line {number} of `{path}` does not match the line before; restore it from a backup")
        found.append(segment)
        heads.append(hashlib.sha256(line).hexdigest())
    return found, heads[1:], len(whole)


def _whole(path: Path) -> bytes:
    """The complete lines of a file. A last line without its end was left by a process that stopped."""
    content = path.read_bytes()
    return content[: content.rfind(b"\n") + 1]


def _write(path: Path, content: bytes, at: int) -> None:
    """Write the end of a file from a position on; on disk when this returns."""
    with os.fdopen(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as file:
        file.truncate(at)
        file.seek(at)
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
