r"""Find the files that a patch changes. The format is that of `apply_patch`, which Codex and other agents use. Pure.

    >>> parse_patch("*** Begin Patch\n*** Delete File: old.py\n*** End Patch")
    [FileChange(kind='delete', path='old.py', destination='')]

Each agent has its own parser, and they differ in what they tolerate. So a line counts as a header if any of them might
take it for one, and a patch that they could read differently is not read at all.
"""

from __future__ import annotations

import re
from typing import Final, Literal, NamedTuple

_HEADER: Final = re.compile(r"\*\*\* (Add File|Update File|Delete File|Move to):(.*)", re.DOTALL)
_MARKERS: Final = ("*** Begin Patch", "*** End Patch", "*** End of File")


class FileChange(NamedTuple):
    """What a patch does to one file. Only a `move` has a ``destination``."""

    kind: Literal["add", "update", "delete", "move"]
    path: str
    destination: str = ""


def parse_patch(patch: str) -> list[FileChange] | None:
    """Return the changes of a patch in their order, or None if it is not certain which files it changes."""
    changes: list[FileChange] = []
    for line in patch.split("\n"):
        text = line.strip().lstrip("\ufeff")
        header = _HEADER.fullmatch(text)
        if header is None:
            # A line of context or of a change begins with a space or a sign. A lone `\r` may end a line for a parser.
            if (line.startswith("***") and text not in _MARKERS) or "\r***" in line:
                return None
            continue
        path = header[2].strip()
        # One parser has ended a path at its first colon.
        if not path or not path.isprintable() or ":" in path:
            return None
        if header[1] == "Move to":
            if not changes or changes[-1].kind != "update":
                return None
            changes.append(FileChange("move", changes[-1].path, path))
        elif header[1] == "Delete File":
            changes.append(FileChange("delete", path))
        else:
            # An indented header may only be context, so it must not make the file count as the conversation's own.
            is_added = header[1] == "Add File" and line.startswith("***")
            changes.append(FileChange("add" if is_added else "update", path))
    return changes or None
