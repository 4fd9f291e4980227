"""Read the facts that actions declare from a payload, and validate their values. Pure.

An invalid value is treated as missing, so the rules for missing facts apply (article, "Missing information"):
otherwise a refund of minus 5 million would pass as a small one.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.policies.rules.evaluate import FactValue
from sluicegate.policies.rules.windows import SUM_MAX
from sluicegate.schemas.paths import compile_path, read_all, read_path

if TYPE_CHECKING:
    from collections.abc import Callable

    from sluicegate.policies.documents.models import FactEntry

PathSteps = tuple[str | int, ...]
_AGGREGATES: Final[Mapping[str, Callable[[list[Any]], Any]]] = {"sum": sum, "max": max, "min": min}
_VALUE_MAX: Final = float(SUM_MAX)


class DeclaredFact(msgspec.Struct, frozen=True):
    """A compiled fact. ``of_many`` aggregates all values at the path; ``only_if`` lists required paths and values."""

    steps: PathSteps
    of_many: str | None = None
    low: float | None = 0
    high: float | None = None
    only_if: tuple[tuple[PathSteps, Any], ...] = ()

    def extract(self, payload: Any) -> FactValue:
        """Return the fact's number or boolean; None if it is missing, of another type, or out of range.

        One invalid value makes the whole aggregate invalid, so a negative amount cannot offset a large one.
        """
        for steps, expected in self.only_if:
            actual = read_path(payload, steps)
            if actual.__class__ is not expected.__class__ or actual != expected:
                return None
        if self.of_many is None:
            return self._validate(read_path(payload, self.steps))
        actual = [self._validate(value) for value in read_all(payload, self.steps)]
        if any(value is None or value.__class__ is bool for value in actual):
            return None
        if not actual:
            return 0 if self.of_many == "sum" else None
        return self._validate(_AGGREGATES[self.of_many](actual))

    def _validate(self, value: Any) -> FactValue:
        """Return the value, clamped to the range that time windows support, or None if it is invalid."""
        if value.__class__ is bool:
            return value
        if value.__class__ not in (int, float) or (value.__class__ is float and not math.isfinite(value)):
            return None
        if (self.low is not None and value < self.low) or (self.high is not None and value > self.high):
            return None
        return max(-_VALUE_MAX, min(value, _VALUE_MAX))


def compile_fact(entry: FactEntry) -> DeclaredFact:
    """Compile an entry of `facts` in `actions.yaml`."""
    conditions = tuple((compile_path(path), expected) for path, expected in sorted(entry.only_if.items()))
    return DeclaredFact(compile_path(entry.path), entry.of_many, entry.min, entry.max, conditions)
