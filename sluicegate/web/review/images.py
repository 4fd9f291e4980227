"""Recognise the images in a payload that are safe to show to a reviewer. Pure.

Only still PNG and JPEG images in base64 are accepted, so an image has no animation, scripts or external content:

    >>> parse_image("data:image/svg+xml;base64,PHN2Zy8+") is None
    True

Only headers and chunk structure are read here. The server never decodes an agent's pixel data.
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
"""Matches base64 that begins with the signature of PNG or JPEG. Group 1 is the media type of a `data:` prefix."""
_JPEG_FRAMES: Final = (0xFFC0, 0xFFC1, 0xFFC2)
"""The markers of the accepted frame headers: baseline, extended and progressive. A frame header has the size."""
_JPEG_BEFORE_FRAME: Final = (0xFFC4, 0xFFDB, 0xFFDD, 0xFFFE, *range(0xFFE0, 0xFFF0))
"""The markers of segments that may come before the frame header: tables, restart interval, comments and metadata."""


class Image(msgspec.Struct, frozen=True):
    """A checked image; its size is in pixels."""

    media_type: str
    width: int
    height: int
    content: bytes

    @property
    def digest(self) -> str:
        """The SHA-256 of the content, which identifies the image in a URL."""
        return hashlib.sha256(self.content).hexdigest()


def parse_image(text: str) -> Image | None:
    """Return the image if the whole text is one, with or without a `data:` prefix; else None."""
    match = _EMBEDDED.fullmatch(text)
    if match is None:
        return None
    if match[2].startswith("/"):
        media_type, read_size = "image/jpeg", _read_jpeg_size
    else:
        media_type, read_size = "image/png", _read_png_size
    try:
        content = base64.b64decode(match[2], validate=True)
        size = read_size(content)
    except (ValueError, struct.error):
        return None
    if size is None or match[1] not in (None, media_type) or not all(0 < side <= SIDE_MAX for side in size):
        return None
    return Image(media_type, *size, content)


def _read_png_size(content: bytes) -> tuple[int, int] | None:
    """Return the width and the height; None if the PNG is incomplete, animated (`acTL`), or followed by other data."""
    offset, chunks = 8, [b""]
    while chunks[-1] != b"IEND":
        length, name = struct.unpack_from(">I4s", content, offset)
        chunks.append(name)
        offset += length + 12  # the chunk's length, name and checksum have four bytes each
    width, height = struct.unpack_from(">II", content, 16)
    is_still_image = chunks[1] == b"IHDR" and b"IDAT" in chunks and b"acTL" not in chunks
    return (width, height) if is_still_image and offset == len(content) else None


def _read_jpeg_size(content: bytes) -> tuple[int, int] | None:
    offset = 2
    while True:
        marker, length, _, height, width = struct.unpack_from(">HHBHH", content, offset)
        if marker not in _JPEG_BEFORE_FRAME:
            return (width, height) if marker in _JPEG_FRAMES and content.endswith(b"\xff\xd9") else None
        offset += length + 2
