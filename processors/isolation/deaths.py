"""Count how often a step's process has died on the same record.

A process that a parser's C code or the kernel ends cannot report anything. So the step writes the position of each
record to a memory-mapped file before it begins, and clears it afterwards. That costs no system call. The next process
finds the position, and counts one death.

The files are only hints. If they are lost or damaged, a harmful record takes some more restarts to be recognised.
"""

from __future__ import annotations

import logging
import mmap
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from sluicegate.files.atomic import write_atomically
from sluicegate.streams.contract.engine import Record

log = logging.getLogger(__name__)

RECORDS_MAX: Final = 100
"""For how many records the deaths are remembered."""
_BLANK: Final = b" " * 128


def _name_record(record: Record) -> str:
    # After a restore, another record can have the same position. The append time tells them apart.
    return f"{record.topic}/{record.partition}/{record.offset}@{record.timestamp_ms}"


class Deaths:
    """The deaths of one instance of a step, kept in two files in ``folder``. Raises OSError."""

    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        counts_path, current_path = folder / "counts.json", folder / "current"
        self._counts: dict[str, int] = {}
        with suppress(OSError, ValueError, msgspec.DecodeError):
            self._counts = msgspec.json.decode(counts_path.read_bytes(), type=dict[str, int])
        current_path.touch()
        with current_path.open("r+b", buffering=0) as file:
            last = file.read(len(_BLANK)).strip(b" \0").decode(errors="replace")
            file.seek(0)
            file.write(_BLANK)
            self._current = mmap.mmap(file.fileno(), len(_BLANK))
        if last:
            count = self._counts.pop(last, 0) + 1
            self._counts = dict([*self._counts.items(), (last, count)][-RECORDS_MAX:])
            write_atomically(counts_path, msgspec.json.encode(self._counts))
            log.warning("the last process has ended while it worked on the record %s (%d times so far)", last, count)

    def begin(self, record: Record) -> int:
        """Note that the step begins a record. Return how many processes have died on it."""
        name = _name_record(record)
        self._current[:] = name.encode().ljust(len(_BLANK))
        return self._counts.get(name, 0)

    def end(self) -> None:
        """Note that the record has done no harm."""
        self._current[:] = _BLANK
