"""Detect and summarize binary parts of a document (base64 strings and data URLs) by their content. Pure.

The log has only a summary of such a part, with type, size and hash. A declared media type is ignored.
"""

from __future__ import annotations

import base64
import hashlib
import re
from typing import Final

from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.scan import CREDENTIAL, scan
from sluicegate.schemas.payload import SUMMARY

UNKNOWN_MEDIA_TYPE: Final = "application/octet-stream"
UNKNOWN_BYTES_MIN: Final = 16_384
"""Shorter content of no known type may be a key. It stays in the document, where review looks at it."""
UNKNOWN_DISTINCT_CHARS_MIN: Final = 48
"""With fewer distinct characters, a long text such as hex is base64 only by chance."""
_SIGNATURES: Final = {
    "image/png": rb"\x89PNG\r\n\x1a\n",
    "image/jpeg": rb"\xff\xd8\xff",
    "image/gif": rb"GIF8[79]a",
    "image/webp": rb"RIFF....WEBP",
    "image/tiff": rb"II\*\0|MM\0\*",
    "image/bmp": rb"BM....\0\0\0\0",
    "image/avif": rb"....ftypavif",
    "image/heic": rb"....ftyp(?:hei[cx]|mif1)",
    "image/svg+xml": rb"\s*(?:<[?!][^>]*>\s*)*<svg\b",
    "application/pdf": rb".{0,200}%PDF-\d",
    "application/zip": rb"PK\x03\x04",
    "application/gzip": rb"\x1f\x8b\x08",
    "audio/wav": rb"RIFF....WAVE",
    "audio/mpeg": rb"ID3[\x02-\x04]\0",
    "audio/ogg": rb"OggS",
    "audio/flac": rb"fLaC",
    "video/mp4": rb"....ftyp",
    "video/webm": rb"\x1aE\xdf\xa3",
}
_START: Final = re.compile(r"(?:data:[^,]{0,200};base64,)?([A-Za-z0-9+/]{4,400})")
_TEXT: Final = re.compile(r"[^\x00-\x08\x0e-\x1f\x7f\ufffd]{12,}")


def summarize(content: bytes, media_type: str) -> str:
    """Return the summary (type, size, hash) that the log stores instead of binary content."""
    return f"[{media_type}, {len(content)} bytes, sha256 {hashlib.sha256(content).hexdigest()}]"


def detect_media_type(text: str) -> str | None:
    """Return the media type of a summary or of a base64-encoded file; None if it is not recognised."""
    if summary := SUMMARY.match(text):
        return summary[1]
    if (start := _START.match(text)) is None or len(start[1]) < 12:
        return None
    head = base64.b64decode(start[1][: len(start[1]) // 4 * 4])
    return next((name for name, pattern in _SIGNATURES.items() if re.match(pattern, head, re.DOTALL)), None)


def summarize_binary(text: str, detectors: Detectors) -> str | None:
    """Return the summary of a string that is a binary part; None for any other string.

    Text in the part follows the summary, so that it is reviewed: all of it if the part is mostly text or of no known
    type, and otherwise if it has a credential. The headers and tables of real files would only raise false alarms.
    """
    start = _START.match(text)
    media_type = start and detect_media_type(text)
    if start is None or (media_type is None and len(text) < UNKNOWN_BYTES_MIN * 4 // 3):
        return None
    if media_type is None and start.start(1) == 0 and len(set(text[:4_096])) < UNKNOWN_DISTINCT_CHARS_MIN:
        return None
    try:
        content = base64.b64decode(text[start.start(1) :], validate=True)
    except ValueError:
        return None
    decoded = content.replace(b"\0", b"").decode(errors="replace")  # without zeros, UTF-16 is readable too
    embedded_text = "\n".join(_TEXT.findall(decoded))
    is_pdf = media_type == "application/pdf" and b"%%EOF" in content[-1_024:]
    is_text = 2 * len(embedded_text) > len(decoded) and not is_pdf
    if is_text and media_type is None:
        return None
    summary = summarize(content, media_type or UNKNOWN_MEDIA_TYPE)
    with_text = f"{summary}\n{embedded_text}"
    return with_text if is_text or media_type is None or _has_credential(with_text, detectors) else summary


def _has_credential(text: str, detectors: Detectors) -> bool:
    result = scan(text, detectors)
    return result.exceeded is not None or any(finding.klass == CREDENTIAL for finding in result.findings)
