"""Images inside a payload: PNG and JPEG as base64, nothing that moves, runs or loads from elsewhere. Pure.

Only their frame is read here. The server decodes no pixels of an agent.
"""

from __future__ import annotations

import base64
import hashlib
import re
import struct
from typing import Final

import msgspec

SIDE_MAX: Final = 4_096
"""The most pixels in width and in height."""
_EMBEDDED: Final = re.compile(r"(?:data:(image/(?:png|jpeg));base64,)?((?:iVBORw0KGgo|/9j/)[A-Za-z0-9+/]+={0,2})")
_JPEG_FRAMES: Final = (0xFFC0, 0xFFC1, 0xFFC2)
_JPEG_BEFORE_FRAME: Final = (0xFFC4, 0xFFDB, 0xFFDD, 0xFFFE, *range(0xFFE0, 0xFFF0))


class Image(msgspec.Struct, frozen=True):
    """A checked image; its size is in pixels."""

    media_type: str
    width: int
    height: int
    content: bytes

    @property
    def digest(self) -> str:
        """Its name in an address."""
        return hashlib.sha256(self.content).hexdigest()


def image_in(text: str) -> Image | None:
    """The image if the whole text is one, with or without `data:` in front; else None."""
    found = _EMBEDDED.fullmatch(text)
    if found is None:
        return None
    media_type, size_of = ("image/jpeg", _jpeg_size) if found[2].startswith("/") else ("image/png", _png_size)
    try:
        content = base64.b64decode(found[2], validate=True)
        size = size_of(content)
    except (ValueError, struct.error):
        return None
    if size is None or found[1] not in (None, media_type) or not all(0 < side <= SIDE_MAX for side in size):
        return None
    return Image(media_type, *size, content)


def _png_size(content: bytes) -> tuple[int, int] | None:
    at, chunks = 8, [b""]
    while chunks[-1] != b"IEND":
        length, name = struct.unpack_from(">I4s", content, at)
        chunks.append(name)
        at += length + 12
    width, height = struct.unpack_from(">II", content, 16)
    still = chunks[1] == b"IHDR" and b"IDAT" in chunks and b"acTL" not in chunks
    return (width, height) if still and at == len(content) else None


def _jpeg_size(content: bytes) -> tuple[int, int] | None:
    at = 2
    while True:
        marker, length, _, height, width = struct.unpack_from(">HHBHH", content, at)
        if marker not in _JPEG_BEFORE_FRAME:
            return (width, height) if marker in _JPEG_FRAMES and content.endswith(b"\xff\xd9") else None
        at += length + 2
