"""Validators for a value that is assigned to a secret's name in source code, configuration or markup.

The pattern finds a word such as `token`, an assignment operator and the start of a value. These read the whole name and
the whole value: `travisToken := "..."` is a secret, `tokenFile := "..."` is not.
"""

from __future__ import annotations

import re
from typing import Final

from sluicegate.policies.output.literals import is_literal
from sluicegate.policies.output.naming import choose_assignment_validator, choose_validator
from sluicegate.policies.output.secret_validators import Span, is_random, is_wordy

NAME_BYTES: Final = 96
"""How many bytes before or after a value may belong to its name and the operator between them."""
VALUE_BYTES_MAX: Final = 2048
LETTERS_MIN: Final = 16
"""A shorter value without a digit may be a word with punctuation: `#by-group`."""

_DIGIT: Final = re.compile(rb"[0-9]")
_SEPARATOR_CHARS: Final = b"\x01 \t\r\n\"'`\\()[:=<>,?!|+@"
"""The characters allowed between a name and its value."""
_ARRAY_SIZE: Final = re.compile(rb"\[[0-9]{0,5}\]\Z")
_NAME: Final = re.compile(rb"[\w.$\x80-\xff-]+")
_NAME_AFTER: Final = re.compile(rb"[\"'`\s!=]*([\w.$\x80-\xff-]+)")
_VALUE: Final = re.compile(rb"[^\s\"'`\x00\x01]+")
_QUOTES: Final = b"\"'`"
_UNQUOTED: Final = re.compile(rb"[A-Za-z0-9+/_.~%-]+={0,3}(?=[\s\"'`;,<\\)&\x00\x01}\]]|\Z)")
"""An unquoted value. Brackets would be code: `token = tokens[at2]`."""
_REFERENCE: Final = re.compile(rb"[A-Za-z_]+[0-9]{0,3}[A-Za-z_]*(?:\.[A-Za-z_]+[0-9]{0,3}[A-Za-z_]*)*")
"""An identifier in source code: `self.oauth2.token`."""
_PATH_PART: Final = re.compile(rb"[\w=~-]+")
_PUBLIC_HASH_PREFIX: Final = re.compile(rb"/(?:commits?|blob|tree|raw|compare|archive|packages|-)/\S*\Z")
"""After these, a path has the hash of something public."""


def assigned(text: bytes, start: int, end: int) -> Span | None:
    """Accept a random value after the name of a secret. If quoted, it may have any character but a space."""
    name, operator = _parse_assignment(text[max(0, start - NAME_BYTES) : start])
    if operator == b"(":
        # A call of a method is no assignment: `token.startswith("...")`.
        name = name.rpartition(b".")[2]
    elif choose_assignment_validator(name.decode("utf-8", "replace")) is None:
        return None
    elif not operator and name.lower() == b"pass":
        return None  # the verb: "Pass `retries=3` to ..."
    value = _VALUE.match(text, start, start + VALUE_BYTES_MAX)
    end = value.end() if value is not None else end
    if not (text[start - 1 : start] in _QUOTES and text[end : end + 1] in _QUOTES):
        unquoted = _UNQUOTED.match(text, start, end + 1)
        if unquoted is None or (_REFERENCE.fullmatch(unquoted[0]) and not is_random(unquoted[0])):
            return None
        end = unquoted.end()
    if (
        operator in (b",", b"(", b"")
        and name.islower()
        and text[start:end].islower()
        and is_wordy(text[start:end].strip(b"0123456789_"))
    ):
        return None  # the next entry of a list: `("password", "password1")`
    return _validate_for_name(name, text, start, end)


def _parse_assignment(before: bytes) -> tuple[bytes, bytes]:
    """Return the name and the operator before a value: `var travisToken string = "`, `char secret[20] = "`."""
    before = before.replace(b"\\n", b"\n")
    stripped = before.rstrip(_SEPARATOR_CHARS)
    operator = before[len(stripped) :].strip(b" \"'`")
    stripped = _ARRAY_SIZE.sub(b"", stripped.removesuffix(b" string")).rstrip(b" .]")
    match = _NAME.match(stripped[::-1])
    return (b"" if match is None else match[0][::-1]), operator


def compared(text: bytes, start: int, end: int) -> Span | None:
    """Accept a quoted random value that is compared with the name of a secret after it."""
    match = _NAME_AFTER.match(text, end, end + NAME_BYTES)
    return None if match is None else _validate_for_name(match[1], text, start, end)


def _validate_for_name(name: bytes, text: bytes, start: int, end: int) -> Span | None:
    validator = choose_assignment_validator(name.decode("utf-8", "replace"))
    if validator is None or (end - start < LETTERS_MIN and not _DIGIT.search(text, start, end)):
        return None
    wordy = not text[start:end].isalnum() and is_wordy(text[start:end])
    if wordy and b"pass" not in name.lower() and not choose_validator(name.decode("utf-8", "replace")):
        return None  # `token_header = "X-ec2-metadata-token"`
    return validator(text, start, end) if is_literal(text, start, end) else None


def in_address(text: bytes, start: int, end: int) -> Span | None:
    """Return the secret in the path of a webhook or login link: from its first random segment to its last."""
    parts = [part for part in _PATH_PART.finditer(text, start, end) if is_random(part[0])]
    if not parts or _PUBLIC_HASH_PREFIX.search(text, max(0, start - NAME_BYTES), parts[0].start()):
        return None
    return parts[0].start(), parts[-1].end()


def in_query(text: bytes, start: int, end: int) -> Span | None:
    """Accept a random value of a query parameter that grants access."""
    return (start, end) if is_random(text[start:end].replace(b"%", b"")) else None
