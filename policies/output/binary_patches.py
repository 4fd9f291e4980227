"""Hide the encoded lines of `git diff --binary` from the detectors. Pure.

Git compresses a binary file and writes it in base85, so every line looks like a generated password. Redacting such
lines protects nothing, and destroys the patch. The format is that of `emit_binary_diff_body` in Git's `diff.c`.
"""

from __future__ import annotations

import re
from string import ascii_lowercase, ascii_uppercase
from typing import Final

from sluicegate.policies.output.wrapped import has_fixed_format_value
from sluicegate.policies.parsing.work import spend

_HEADING: Final = b"\nGIT binary patch\n"
_HUNK: Final = re.compile(rb"(\n(?:literal|delta) [0-9]+\n)((?>[\w!#$%&()*+;<=>?@^`{|}~-]{6,66}(?:\n|(?=\x00)|\Z))++)")
_LINE_LENGTHS: Final = {
    letter.encode(): 1 + 5 * ((size + 3) // 4) for size, letter in enumerate(ascii_uppercase + ascii_lowercase, 1)
}
"""The first letter of a line says how many bytes it encodes, and four bytes take five characters."""


def mask_binary_patches(data: bytes) -> bytes:
    """Return a scan text with filler in place of each well-formed line of a binary patch. No offset changes."""
    return _HUNK.sub(_mask_hunk, data) if _HEADING in data else data


def _mask_hunk(hunk: re.Match[bytes]) -> bytes:
    lines = hunk[2].split(b"\n")
    spend(30 * len(lines))
    for number, line in enumerate(lines):
        if _LINE_LENGTHS.get(line[:1]) == len(line) and not has_fixed_format_value(line):
            lines[number] = b"~" * len(line)
        if not line.startswith(b"z"):  # only the last line of a hunk is shorter than the others
            break
    return hunk[1] + b"\n".join(lines)
