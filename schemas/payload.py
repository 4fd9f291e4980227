"""Parse payloads as strict JSON, and compute the job hash that binds an approval to one exact job.

The gate, the reviewer and the worker must all read a payload in the same way. `parse_strict` therefore refuses JSON
that parsers interpret differently. Otherwise, the gate might judge one amount and the worker pay the other:

    >>> parse_strict(b'{"amount": 5, "amount": 5000}')
    Traceback (most recent call last):
    sluicegate.schemas.errors.BadPayload: key 2 of an object with 2 keys occurs twice; remove one

The job hash covers the exact bytes that were submitted, never JSON that was parsed and written again. No byte can
change between the submission and the worker without being noticed.

This module also has the unencrypted form of an envelope. `sealing.py` has the encrypted form.
"""

from __future__ import annotations

import hashlib
import json
import math
import re
from collections.abc import Sequence
from typing import Any, Final

from sluicegate.schemas.errors import BadPayload, SealingError
from sluicegate.schemas.paths import write_edits
from sluicegate.schemas.records import Sealed

SALT_BYTES: Final = 16
DEPTH_MAX: Final = 64
"""Maximum nesting of a payload; the innermost value counts as a level."""
DIGITS_MAX: Final = 640
"""Maximum length of a whole number, in characters; every Python accepts this many digits."""
ANSWER_BYTES_MAX: Final = 16_384
"""Maximum size of an agent's answer to a question, encrypted."""
NONE: Final = "none"
"""The algorithm of envelopes whose content is not encrypted."""
SUMMARY: Final = re.compile(r"\[([a-z]+/[\w.+-]+), \d+ bytes, sha256 [0-9a-f]{64}\]")
"""Matches the start of the summary that the log stores in place of a large or binary string."""


_LENGTHS: Final = tuple(size.to_bytes(4, "big") for size in range(2_048))
"""Precomputed length prefixes: every record is framed several times, and most parts are short."""


def join_framed(*parts: bytes) -> bytes:
    """Join parts, each after its length in four bytes, so that two different lists never give the same bytes."""
    chunks = []
    for part in parts:
        size = len(part)
        chunks.append(_LENGTHS[size] if size < 2_048 else size.to_bytes(4, "big"))
        chunks.append(part)
    return b"".join(chunks)


def job_hash(payload: bytes, topic: str, agent_id: str, risk_tags: Sequence[str], salt: bytes) -> str:
    """Return the job hash: SHA-256 in hex over the payload's exact bytes, topic, agent, submitted tags and salt."""
    tags = join_framed(*[tag.encode() for tag in risk_tags])
    return hashlib.sha256(
        join_framed(b"sluicegate.job.v1", payload, topic.encode(), agent_id.encode(), tags, salt)
    ).hexdigest()


def hash_payload(content: bytes, salt: bytes) -> str:
    """Return SHA-256 in hex over a salt and a payload. Unlike the job hash, a reviewer can always compute it."""
    return hashlib.sha256(salt + content).hexdigest()


def edit_payload(content: bytes, salt: bytes, values: dict[str, Any], request_id: str) -> tuple[bytes, bytes] | str:
    """Return a payload and its salt after the edits that were approved in a request, or why they do not fit."""
    payload = json.loads(content)
    fault = write_edits(payload, values)
    if fault is not None:
        return f"the approved edit does not fit: {fault}"
    edited = json.dumps(payload, ensure_ascii=False, separators=(",", ":")).encode()
    return edited, hashlib.sha256(salt + request_id.encode()).digest()[:SALT_BYTES]


def wrap_unencrypted(content: bytes, salt: bytes) -> Sealed:
    """Put content into an envelope without encryption. ``salt`` has 16 bytes."""
    if len(salt) != SALT_BYTES:
        raise SealingError(f"the salt has `{len(salt)}` bytes; give {SALT_BYTES}")
    return Sealed(algorithm=NONE, key_id="", nonce=b"", content=salt + content)


def unwrap_unencrypted(sealed: Sealed) -> tuple[bytes, bytes]:
    """Return the (content, salt) of an envelope without encryption. Raises SealingError for any other one."""
    if sealed.algorithm != NONE:
        raise SealingError(f"algorithm `{sealed.algorithm}` is not supported; this function opens only `{NONE}`")
    if len(sealed.content) < SALT_BYTES:
        raise SealingError("the envelope is shorter than its salt")
    return sealed.content[SALT_BYTES:], sealed.content[:SALT_BYTES]


def _reject_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    mapping = dict(pairs)
    if len(mapping) != len(pairs):
        seen: set[str] = set()
        for number, (key, _) in enumerate(pairs, 1):
            if key in seen:  # the message goes into the log, so it counts the keys and does not quote them
                raise BadPayload(f"key {number} of an object with {len(pairs)} keys occurs twice; remove one")
            seen.add(key)
    return mapping


def _reject_constant(constant: str) -> Any:
    raise BadPayload(f"`{constant}` is not JSON; send null or a string")


def _parse_finite_float(text: str) -> float:
    value = float(text)
    if math.isinf(value):
        raise BadPayload("a number is too large; send it as a string")
    return value


def _parse_int(text: str) -> int:
    if len(text) > DIGITS_MAX:
        raise BadPayload(f"a whole number has more than {DIGITS_MAX} characters; send it as a string")
    return int(text)


_DECODER: Final = json.JSONDecoder(
    object_pairs_hook=_reject_duplicates,
    parse_constant=_reject_constant,
    parse_float=_parse_finite_float,
    parse_int=_parse_int,
)
_LENIENT_DECODER: Final = json.JSONDecoder(object_pairs_hook=_reject_duplicates, parse_int=_parse_int)
# Possessive, so that even an unterminated string is scanned only once.
_BRACKET: Final = re.compile(rb'"[^"\\]*+(?>\\.[^"\\]*+)*+"?|[\[{]|[\]}]', re.DOTALL)
"""Matches a JSON string or one bracket. Strings are matched so that brackets inside them are not counted."""
_ESCAPE: Final = re.compile(
    rb"\\(?:u[dD][89abAB][0-9a-fA-F]{2}\\u[dD][c-fC-F][0-9a-fA-F]{2}|(u[dD][89a-fA-F][0-9a-fA-F]{2})|.)", re.DOTALL
)
"""Matches one escape, or a whole surrogate pair. Group 1 is set only for a surrogate without its other half."""


def is_deep(content: bytes) -> bool:
    """Return whether the brackets nest deeper than allowed; checked first, because a parser could run out of stack."""
    if content.count(b"{") + content.count(b"[") < DEPTH_MAX:
        return False
    depth = 0
    for match in _BRACKET.finditer(content):
        first = content[match.start()]
        if first in b"[{":
            depth += 1
            if depth >= DEPTH_MAX:
                return True
        elif first in b"]}":
            depth -= 1
    return False


def parse_strict(content: bytes, *, takes_any_value: bool = False) -> Any:
    """Parse strict JSON. The same bytes give the same value, or the same error, on every machine and Python version.

    Raises BadPayload for duplicate keys, NaN, infinity, very long whole numbers, invalid UTF-8, deep nesting and half a
    surrogate pair. Parsers treat such a half differently (RFC 8259, section 8.2), and it cannot be signed or shown. The
    error's message quotes no keys, strings or numbers of the payload.

    ``takes_any_value`` accepts NaN, infinity and half a surrogate pair, as Python and JavaScript write them.
    """
    try:
        text = content.decode("utf-8")
    except UnicodeDecodeError:
        raise BadPayload("not UTF-8; send one JSON value in UTF-8") from None
    if is_deep(content):
        raise BadPayload(f"nested deeper than {DEPTH_MAX} levels; flatten it")
    if not takes_any_value and b"\\u" in content and any(match.group(1) for match in _ESCAPE.finditer(content)):
        raise BadPayload("the text has half a surrogate pair, which is not valid Unicode; send whole characters")
    try:
        return (_LENIENT_DECODER if takes_any_value else _DECODER).decode(text)
    except ValueError:
        raise BadPayload("not JSON; send one JSON value in UTF-8") from None
