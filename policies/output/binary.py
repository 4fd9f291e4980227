r"""Replace images and other files inside a document with a short summary. Pure.

Tools return files as base64 strings or data URLs. Such a *binary part* would fill the log, and its random bytes would
cause false findings. The log therefore stores only the part's type, size and hash:

    >>> image = base64.b64encode(b"\x89PNG\r\n\x1a\n" + bytes(100)).decode()
    >>> summarize_binary(image, Detectors.build())
    '[image/png, 108 bytes, sha256 ...]'

A secret must not escape review by posing as an image. The type is therefore detected from the content, a declared
media type is ignored, and suspicious text inside the part is appended to the summary.
"""

from __future__ import annotations

import base64
import hashlib
import re
from typing import Final

from sluicegate.policies.output.detectors import Detectors
from sluicegate.policies.output.scan import CREDENTIAL, scan
from sluicegate.policies.parsing.work import spend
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
"""For each media type, a pattern for the first bytes of such a file."""
_START: Final = re.compile(r"(?:data:[^,]{0,200};base64,)?([A-Za-z0-9+/]{4,400})")
"""Matches the start of base64, alone or in a data URL: `data:image/png;base64,iVBORw0K`. Group 1 is the base64."""
_TEXT: Final = re.compile(r"[^\x00-\x08\x0e-\x1f\x7f\ufffd]{12,}")
"""Matches at least 12 characters of readable text inside a file: `Created with GIMP`."""


def summarize(content: bytes, media_type: str) -> str:
    """Return the summary (type, size, hash) that the log stores instead of binary content."""
    return f"[{media_type}, {len(content)} bytes, sha256 {hashlib.sha256(content).hexdigest()}]"


def detect_media_type(text: str) -> str | None:
    """Return the media type of a summary or of a base64-encoded file; None if it is not recognised."""
    if summary := SUMMARY.match(text):
        return summary[1]
    start = _START.match(text)
    if start is None or len(start[1]) < 12:
        return None
    decodable_chars = len(start[1]) // 4 * 4  # base64 is decoded in groups of four characters
    head = base64.b64decode(start[1][:decodable_chars])
    for media_type, signature in _SIGNATURES.items():
        if re.match(signature, head, re.DOTALL):
            return media_type
    return None


def summarize_binary(text: str, detectors: Detectors) -> str | None:
    """Return the summary of a string that is a binary part, or None for any other string.

    The readable text inside the part is appended to the summary, so that review sees it, in three cases: the part is
    mostly text, its type is unknown, or the text contains a credential. Otherwise the text is left out, because the
    headers and tables of real files would only cause false findings.
    """
    start = _START.match(text)
    if start is None:
        return None
    media_type = detect_media_type(text)
    if media_type is None:
        if len(text) < UNKNOWN_BYTES_MIN * 4 // 3:  # base64 needs four characters for three bytes
            return None
        is_data_url = start.start(1) > 0
        if not is_data_url and len(set(text[:4_096])) < UNKNOWN_DISTINCT_CHARS_MIN:
            return None
    spend(len(text) // 10)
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
    if is_text or media_type is None or _has_credential(with_text, detectors):
        return with_text
    return summary


def _has_credential(text: str, detectors: Detectors) -> bool:
    """Check whether a text contains a credential.

    A text that cannot be scanned completely is assumed to contain one.
    """
    result = scan(text, detectors)
    return result.exceeded is not None or any(finding.klass == CREDENTIAL for finding in result.findings)
