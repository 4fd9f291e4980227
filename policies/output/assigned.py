"""Validators for a value beside the name that it is assigned to, as programs, settings and markup write it.

The pattern finds a word such as `token`, a sign of assignment and the begin of a value. These read the whole name and
the whole value: `travisToken := "..."` is a secret, `tokenFile := "..."` is none.
"""

from __future__ import annotations

import re
from typing import Final

from sluicegate.policies.output.literals import is_literal
from sluicegate.policies.output.naming import proof_beside, proof_for
from sluicegate.policies.output.secrecy import Span, is_random, is_wordy

NAME_BYTES: Final = 96
"""How many bytes before or after a value may belong to its name and the sign between them."""
VALUE_BYTES_MAX: Final = 2048
LETTERS_MIN: Final = 16
"""A shorter value without a digit may be a word with signs: `#by-group`."""

_DIGIT: Final = re.compile(rb"[0-9]")
_SIGNS: Final = b"\x01 \t\r\n\"'`\\()[:=<>,?!|+@"
"""What may stand between a name and its value."""
_SIZE: Final = re.compile(rb"\[[0-9]{0,5}\]\Z")
_NAME: Final = re.compile(rb"[\w.$\x80-\xff-]+")
_AFTER: Final = re.compile(rb"[\"'`\s!=]*([\w.$\x80-\xff-]+)")
_VALUE: Final = re.compile(rb"[^\s\"'`\x00\x01]+")
_QUOTES: Final = b"\"'`"
_PLAIN: Final = re.compile(rb"[A-Za-z0-9+/_.~%-]+={0,3}(?=[\s\"'`;,<\\)&\x00\x01}\]]|\Z)")
"""What a value without quotes is made of. Brackets would be code: `token = tokens[at2]`."""
_REFERENCE: Final = re.compile(rb"[A-Za-z_]+[0-9]{0,3}[A-Za-z_]*(?:\.[A-Za-z_]+[0-9]{0,3}[A-Za-z_]*)*")
"""A name in a program: `self.oauth2.token`."""
_PATH_PART: Final = re.compile(rb"[\w=~-]+")
_NAMES_CONTENT: Final = re.compile(rb"/(?:commits?|blob|tree|raw|compare|archive|packages|-)/\S*\Z")
"""After these, a path has the hash of something public."""


def assigned(text: bytes, start: int, end: int) -> Span | None:
    """A random value after the name of a secret. In quotes it may have any character but a space."""
    name, sign = _assigned_to(text[max(0, start - NAME_BYTES) : start])
    if sign == b"(":
        # A call of a method is no assignment: `token.startswith("...")`.
        name = name.rpartition(b".")[2]
    elif proof_beside(name.decode("utf-8", "replace")) is None:
        return None
    elif not sign and name.lower() == b"pass":
        return None  # the verb: "Pass `retries=3` to ..."
    value = _VALUE.match(text, start, start + VALUE_BYTES_MAX)
    end = value.end() if value is not None else end
    if not (text[start - 1 : start] in _QUOTES and text[end : end + 1] in _QUOTES):
        plain = _PLAIN.match(text, start, end + 1)
        if plain is None or (_REFERENCE.fullmatch(plain[0]) and not is_random(plain[0])):
            return None
        end = plain.end()
    if (
        sign in (b",", b"(", b"")
        and name.islower()
        and text[start:end].islower()
        and is_wordy(text[start:end].strip(b"0123456789_"))
    ):
        return None  # the next entry of a list: `("password", "password1")`
    return _proven(name, text, start, end)


def _assigned_to(before: bytes) -> tuple[bytes, bytes]:
    """The name before a value, and the signs between them: `var travisToken string = "`, `char secret[20] = "`."""
    before = before.replace(b"\\n", b"\n")
    bare = before.rstrip(_SIGNS)
    sign = before[len(bare) :].strip(b" \"'`")
    bare = _SIZE.sub(b"", bare.removesuffix(b" string")).rstrip(b" .]")
    found = _NAME.match(bare[::-1])
    return (b"" if found is None else found[0][::-1]), sign


def compared(text: bytes, start: int, end: int) -> Span | None:
    """A random value in quotes that is compared with the name of a secret after it."""
    found = _AFTER.match(text, end, end + NAME_BYTES)
    return None if found is None else _proven(found[1], text, start, end)


def _proven(name: bytes, text: bytes, start: int, end: int) -> Span | None:
    proof = proof_beside(name.decode("utf-8", "replace"))
    if proof is None or (end - start < LETTERS_MIN and not _DIGIT.search(text, start, end)):
        return None
    wordy = not text[start:end].isalnum() and is_wordy(text[start:end])
    if wordy and b"pass" not in name.lower() and not proof_for(name.decode("utf-8", "replace")):
        return None  # `token_header = "X-ec2-metadata-token"`
    return proof(text, start, end) if is_literal(text, start, end) else None


def in_address(text: bytes, start: int, end: int) -> Span | None:
    """The secret in the path of a webhook or a link to log in: from its first random part to its last."""
    parts = [part for part in _PATH_PART.finditer(text, start, end) if is_random(part[0])]
    if not parts or _NAMES_CONTENT.search(text, max(0, start - NAME_BYTES), parts[0].start()):
        return None
    return parts[0].start(), parts[-1].end()


def in_query(text: bytes, start: int, end: int) -> Span | None:
    """A random value of a parameter that grants access."""
    return (start, end) if is_random(text[start:end].replace(b"%", b"")) else None
