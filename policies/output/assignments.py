"""Validators for a value that is assigned to a secret's name in source code, configuration or markup.

A token that is hard-coded in a program leaks when an agent reads the program. The detector's pattern finds only a
word such as `token`, an operator and the start of a value. These validators read the whole name and the whole value,
and return the span to redact or None.

    >>> assigned(b'travisToken := "q1Zr7LmVx9TbK2wY"', 16, 32)
    (16, 32)
    >>> assigned(b'tokenFile := "q1Zr7LmVx9TbK2wY"', 14, 30) is None
    True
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
"""Matches the size after the name of a C array: `[20]`."""
_NAME: Final = re.compile(rb"[\w.$\x80-\xff-]+")
"""Matches a name with its qualifiers: `this.$apiToken`."""
_NAME_AFTER: Final = re.compile(rb"[\"'`\s!=]*([\w.$\x80-\xff-]+)")
"""Matches the closing quote, the operator and the name (group 1) after a compared value: `" == token`."""
_VALUE: Final = re.compile(rb"[^\s\"'`\x00\x01]+")
"""Matches a value up to white space or a quote: `q1Zr#7Lm(V`."""
_QUOTES: Final = b"\"'`"
_UNQUOTED: Final = re.compile(rb"[A-Za-z0-9+/_.~%-]+={0,3}(?=[\s\"'`;,<\\)&\x00\x01}\]]|\Z)")
"""Matches an unquoted value: `q1Zr7LmV==`. A value with brackets, such as `tokens[at2]`, is code."""
_IDENTIFIER: Final = re.compile(rb"[A-Za-z_]+[0-9]{0,3}[A-Za-z_]*(?:\.[A-Za-z_]+[0-9]{0,3}[A-Za-z_]*)*")
"""An identifier in source code: `self.oauth2.token`."""
_PATH_PART: Final = re.compile(rb"[\w=~-]+")
"""Matches one segment of a URL's path: `q1Zr7LmVx9TbK2wY`."""
_PUBLIC_HASH_PREFIX: Final = re.compile(rb"/(?:commits?|blob|tree|raw|compare|archive|packages|-)/\S*\Z")
"""Matches a path that continues with the hash of something public: `/commit/`, `/blob/`."""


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
    if whole_value := _VALUE.match(text, start, start + VALUE_BYTES_MAX):
        end = whole_value.end()
    is_quoted = text[start - 1 : start] in _QUOTES and text[end : end + 1] in _QUOTES
    if not is_quoted:
        unquoted = _UNQUOTED.match(text, start, end + 1)
        if unquoted is None or (_IDENTIFIER.fullmatch(unquoted[0]) and not is_random(unquoted[0])):
            return None
        end = unquoted.end()
    value = text[start:end]
    may_be_list = operator in (b",", b"(", b"") and name.islower()
    if may_be_list and value.islower() and is_wordy(value.strip(b"0123456789_")):
        return None  # the next entry of a list: `("password", "password1")`
    return _validate_for_name(name, text, start, end)


def _parse_assignment(before: bytes) -> tuple[bytes, bytes]:
    """Return the name and the operator before a value: `var travisToken string = "`, `char secret[20] = "`."""
    before = before.replace(b"\\n", b"\n")
    stripped = before.rstrip(_SEPARATOR_CHARS)
    operator = before[len(stripped) :].strip(b" \"'`")
    stripped = _ARRAY_SIZE.sub(b"", stripped.removesuffix(b" string")).rstrip(b" .]")
    reversed_name = _NAME.match(stripped[::-1])  # matching backwards finds the name at the end without a search
    if reversed_name is None:
        return b"", operator
    return reversed_name[0][::-1], operator


def compared(text: bytes, start: int, end: int) -> Span | None:
    """Accept a quoted random value that is compared with a secret's name after it: `"q1Zr7LmVx9TbK2wY" == token`."""
    match = _NAME_AFTER.match(text, end, end + NAME_BYTES)
    return None if match is None else _validate_for_name(match[1], text, start, end)


def _validate_for_name(name: bytes, text: bytes, start: int, end: int) -> Span | None:
    """Accept the value at this span if it is a literal and passes the validator for its name."""
    decoded_name = name.decode("utf-8", "replace")
    validator = choose_assignment_validator(decoded_name)
    if validator is None:
        return None
    value = text[start:end]
    if len(value) < LETTERS_MIN and not _DIGIT.search(value):
        return None
    is_phrase = not value.isalnum() and is_wordy(value)
    if is_phrase and b"pass" not in name.lower() and not choose_validator(decoded_name):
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
