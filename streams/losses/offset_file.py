"""Remember in a small file how far a process has seen the log.

A worker notes each start of a job here, so writing must be cheap. The file is overwritten in place and is not synced.
An older version of the file is still true, and a torn one fails its checksum and is ignored.
"""

from __future__ import annotations

import os
import zlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from sluicegate.files.atomic import make_folder

Ends = dict[tuple[str, int], int]
"""The offset after the last record that was seen, by topic and partition."""
_CHECKSUM_BYTES: Final = 4


class OffsetFile:
    """The file of one tenant in a folder, with logical topic names. For one thread at a time."""

    def __init__(self, folder: Path, tenant: str) -> None:
        self._path = folder / f"{tenant}.offsets"

    def read(self) -> Ends:
        """Return the stored offsets; none if the file is missing or torn."""
        with suppress(OSError, msgspec.DecodeError):
            content = self._path.read_bytes()
            checksum, body = content[:_CHECKSUM_BYTES], content[_CHECKSUM_BYTES:]
            if int.from_bytes(checksum) == zlib.crc32(body):
                return msgspec.msgpack.decode(body, type=Ends)
        return {}

    def update(self, ends: Mapping[tuple[str, int], int]) -> None:
        """Store these offsets, and keep those of other partitions. A folder that cannot be written is no error."""
        stored = self.read()
        body = msgspec.msgpack.encode({**stored, **ends})
        with suppress(OSError):
            if not stored:
                make_folder(self._path.parent)
            with os.fdopen(os.open(self._path, os.O_CREAT | os.O_WRONLY, 0o600), "wb") as file:
                file.write(zlib.crc32(body).to_bytes(_CHECKSUM_BYTES) + body)
                file.truncate()
