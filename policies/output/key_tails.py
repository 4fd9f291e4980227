"""Find the last lines of a private key whose BEGIN line is cut off, as by `tail` or a reader with an offset. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

import re2

from sluicegate.policies.output.secret_validators import Span, is_random

KEY_END: Final = re2.compile(rb"---- ?END [A-Z0-9 ]{0,30}PRIVATE KEY")
FULL_LINE_CHARS_MIN: Final = 40
SHORT_LINES_MAX: Final = 2
"""Only the last line of a key is short, and in PGP the checksum after it."""

_LINE_REVERSED: Final = re.compile(rb"(?:[\s+,\\]*+[\"'])?(?:n\\+(?:r\\+)?)?\s*+([A-Za-z0-9+/=]++)")
"""Base64 at the end of a line, also in the quotes of a program. Read backwards, so that any margin may precede it."""


def find_key_lines(lines_above: Iterable[bytes]) -> list[Span]:
    """Return the span of the key in each of its lines. The lines are those above an END line, the nearest first."""
    spans: list[Span] = []
    has_random_line = False
    for line in lines_above:
        if (match := _LINE_REVERSED.match(line[::-1])) is None or b"PRIVATE KEY" in line:
            break
        is_random_line = is_random(match[1][::-1])
        may_be_short = not has_random_line and len(spans) < SHORT_LINES_MAX
        if not (is_random_line or may_be_short or len(match[1]) >= FULL_LINE_CHARS_MIN):
            break
        has_random_line = has_random_line or is_random_line
        spans.append((len(line) - match.end(1), len(line) - match.start(1)))
    return spans if has_random_line else []
