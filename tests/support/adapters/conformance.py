"""The script that the conformance suite gives each adapter's driver, and what the driver reports.

A driver is `conformance_NAME.run(calls, gate, folder)`. A scripted model makes the calls one after another, with the
real framework. With ``gate`` None, no code of Sluicegate takes part.
"""

from __future__ import annotations

import hashlib
import random
import struct
import zlib
from typing import Any, NamedTuple


class Gate(NamedTuple):
    """Where the agent API is. A tool's topic is `job.GROUP.TOOL`."""

    url: str
    token: str
    group: str


class Call(NamedTuple):
    """The model calls ``tool`` with `{"value": argument}`, and the tool returns ``output``.

    Both are JSON values, but may hold half a surrogate pair, and ``output`` NaN. With an ``attachment`` (media type and
    content), ``output`` is a text, and the tool returns both in the framework's own types. If it ``fails``, ``output``
    is the text of an error, which the tool gives in the way that lets the framework's run go on.
    """

    argument: Any
    output: Any
    attachment: tuple[str, bytes] | None = None
    fails: bool = False
    tool: str = "echo"


class CallResult(NamedTuple):
    """What the tool got (None if it did not run) and what the model read, in full.

    They are texts that show types and the order of keys, and have no ids or times that differ between two runs. An
    attachment is shown with its type in the framework and `describe_content`. If the framework itself cannot handle a
    value, ``model_read`` is the class of its error, and the next call begins a new run.
    """

    tool_got: str | None
    model_read: str


def describe_content(content: bytes) -> str:
    """Stands for the bytes of an attachment in `CallResult`."""
    return f"<{len(content)} bytes {hashlib.sha256(content).hexdigest()[:16]}>"


def make_png(size_bytes: int) -> bytes:
    """A valid picture of noise, of about this size."""

    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    side, noise = int((size_bytes / 3) ** 0.5), random.Random(size_bytes)
    rows = b"".join(b"\0" + noise.randbytes(3 * side) for _ in range(side))
    header = chunk(b"IHDR", struct.pack(">IIBBBBB", side, side, 8, 2, 0, 0, 0))
    return b"\x89PNG\r\n\x1a\n" + header + chunk(b"IDAT", zlib.compress(rows, 1)) + chunk(b"IEND", b"")


def make_pdf(size_bytes: int) -> bytes:
    """A file in the form of a PDF with one stream of noise."""
    stream = random.Random(size_bytes).randbytes(size_bytes)
    table = b"xref\n0 2\n0000000000 65535 f \n0000000009 00000 n \ntrailer\n<< /Size 2 >>\n%%EOF\n"
    return b"%%PDF-1.7\n1 0 obj\n<< /Length %d >>\nstream\n%b\nendstream\nendobj\n%b" % (size_bytes, stream, table)
