"""Describe an error or warning in a hand-written file, with its position and a suggested fix.

For example, this is the fault for a misspelt key:

    >>> fix = suggest("decison", ["decision", "match"])
    >>> print(Fault("rules.yaml", 7, 5, "decison", "unknown key `decison`", fix))
    rules.yaml:7:5: error: unknown key `decison`; did you mean `decision`?
"""

from __future__ import annotations

import difflib
from collections.abc import Iterable
from typing import Literal

import msgspec

Severity = Literal["error", "warning"]


class Fault(msgspec.Struct, frozen=True, order=True):
    """One fault in one file.

    ``line`` and ``column`` count from 1. Both are 0 when the document has no text, because it was read from the log.
    ``text`` is what the file says there, ``fix`` is what to do. A ``warning`` does not refuse the file.
    ``has_no_effect`` marks a warning about a key that does nothing, which `policy check` treats as an error.
    """

    file: str
    line: int
    column: int
    text: str
    message: str
    fix: str
    severity: Severity = "error"
    has_no_effect: bool = False

    def __str__(self) -> str:
        where = f"{self.file}:{self.line}:{self.column}" if self.line else self.file
        return f"{where}: {self.severity}: {self.message}; {self.fix}"


def reject_ineffective_keys(faults: Iterable[Fault]) -> tuple[Fault, ...]:
    """Return the faults, with each warning about a key that has no effect turned into an error."""
    return tuple(msgspec.structs.replace(fault, severity="error") if fault.has_no_effect else fault for fault in faults)


def find_nearest(name: str, candidates: Iterable[str], cutoff: float = 0.6) -> str | None:
    """Return the known name that is most similar to ``name``, or None."""
    matches = difflib.get_close_matches(name.lower(), sorted(candidates), n=3, cutoff=cutoff)
    # `tags` is meant as `risk_tags`, although `targets` has more letters in common with it.
    for match in matches:
        if match.endswith(f"_{name.lower()}"):
            return match
    return matches[0] if matches else None


def suggest(name: str, candidates: Iterable[str], listed_max: int = 12) -> str:
    """Return the fix for an unknown name: the most similar known name, otherwise a list of the known names."""
    names = sorted(candidates)
    closest = find_nearest(name, names)
    if closest is not None:
        return f"did you mean `{closest}`?"
    if not names:
        return "remove it"
    listing = ", ".join(f"`{candidate}`" for candidate in names[:listed_max])
    return f"use one of {listing}" + (", ..." if len(names) > listed_max else "")
