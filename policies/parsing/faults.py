"""Exceptions for policies that are invalid or cannot be read."""

from __future__ import annotations

from collections.abc import Iterable

from sluicegate.files.faults import Fault
from sluicegate.schemas.errors import SluicegateError

FAULTS_SHOWN_MAX = 20
"""How many faults the text of the exception lists; ``PolicyFaults.faults`` has all of them."""


class PolicyFaults(SluicegateError):
    """The policy documents are invalid. ``faults`` has all errors and warnings of all files, in file order."""

    def __init__(self, faults: Iterable[Fault]) -> None:
        self.faults: tuple[Fault, ...] = tuple(sorted(faults))
        lines = [str(fault) for fault in self.faults[:FAULTS_SHOWN_MAX]]
        omitted = len(self.faults) - len(lines)
        if omitted > 0:
            lines.append(f"and {omitted} more")
        super().__init__("\n".join(lines))


class PolicyUnreadable(SluicegateError):
    """The folder or file of policies cannot be read at all."""
