"""Read the facts that `actions.yaml` declares from a payload, and validate their values. Pure.

An invalid value is treated as missing, and a missing fact never makes a decision less strict (see "Missing information"
in the article). Otherwise a refund of minus 5 million would pass as a small refund:

    >>> amount_usd = DeclaredFact(compile_path("order.total"))
    >>> amount_usd.extract({"order": {"total": 120}})
    120
    >>> amount_usd.extract({"order": {"total": -5_000_000}}) is None
    True
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.policies.rules.conditions import TextValue, normalize_entries
from sluicegate.policies.rules.evaluate import FactValue
from sluicegate.policies.rules.money import Money, compile_money
from sluicegate.policies.rules.windows import SUM_MAX
from sluicegate.schemas.paths import ALL_ENTRIES, compile_path, read_all, read_path

if TYPE_CHECKING:
    from collections.abc import Callable

    from sluicegate.policies.documents.models import FactEntry
    from sluicegate.policies.parsing.fields import TextKind

PathSteps = tuple[str | int, ...]
_AGGREGATES: Final[Mapping[str, Callable[[list[Any]], Any]]] = {"sum": sum, "max": max, "min": min}
_VALUE_MAX: Final = float(SUM_MAX)
UNREADABLE: Final = object()
"""Stands for a part of a payload whose shape does not fit the path, such as a number in place of a mapping."""
ENTRIES_MAX: Final = 1_000
"""How many entries a text fact may have. With more it is unreadable."""


class DeclaredFact(msgspec.Struct, frozen=True):
    """A compiled fact whose value is a number or a boolean.

    ``of_many`` says how to combine the values if the path finds several. ``low`` and ``high`` are the valid range.
    ``only_if`` lists the values that other paths must have, and ``money`` converts an amount to US dollars.
    """

    steps: PathSteps
    of_many: str | None = None
    low: float | None = 0
    high: float | None = None
    only_if: tuple[tuple[PathSteps, Any], ...] = ()
    money: Money | None = None

    def extract(self, payload: Any) -> FactValue:
        """Return the fact's number or boolean; None if it is missing, of another type, or out of range.

        One invalid value makes the whole aggregate invalid, so a negative amount cannot offset a large one.
        """
        if not _has_values(payload, self.only_if):
            return None
        if self.of_many is None:
            return self._read(read_path(payload, self.steps), payload)
        values = [self._read(value, payload) for value in read_all(payload, self.steps)]
        if any(value is None or value.__class__ is bool for value in values):
            return None
        if not values:
            return 0 if self.of_many == "sum" else None
        return self._validate(_AGGREGATES[self.of_many](values))

    def _read(self, value: Any, payload: Any) -> FactValue:
        return self._validate(self.money.to_usd(value, payload) if self.money else value)

    def _validate(self, value: Any) -> FactValue:
        """Return the value, clamped to the range that time windows support, or None if it is invalid."""
        if value.__class__ is bool:
            return value
        if value.__class__ not in (int, float) or (value.__class__ is float and not math.isfinite(value)):
            return None
        if (self.low is not None and value < self.low) or (self.high is not None and value > self.high):
            return None
        return max(-_VALUE_MAX, min(value, _VALUE_MAX))


class TextFact(msgspec.Struct, frozen=True):
    """A compiled fact of kind `text`, `path`, `url` or `email`."""

    steps: PathSteps
    kind: TextKind
    is_optional: bool = False
    only_if: tuple[tuple[PathSteps, Any], ...] = ()

    def extract(self, payload: Any, cwd: str | None, home: str) -> TextValue:
        """Return the fact's entries in normal form. Relative paths are resolved against ``cwd``."""
        values = [value for _, value in iter_values(payload, self.steps)]
        if len(values) > ENTRIES_MAX or not _has_values(payload, self.only_if):
            values = [UNREADABLE]
        entries = [entry for value in values for entry in normalize_entries(self.kind, value, cwd, home)]
        return TextValue(self.kind, tuple(entries) if len(entries) <= ENTRIES_MAX else (None,), self.is_optional, home)


def _has_values(payload: Any, required: tuple[tuple[PathSteps, Any], ...]) -> bool:
    pairs = [(read_path(payload, steps), expected) for steps, expected in required]
    return all(value.__class__ is expected.__class__ and value == expected for value, expected in pairs)


def iter_values(value: Any, steps: PathSteps, path: PathSteps = ()) -> Iterator[tuple[PathSteps, Any]]:
    """Yield the values at a path, each with its own path. If the path ends at a list, yield the list's entries.

    An absent key and null yield nothing. A value whose shape does not fit the next step yields `UNREADABLE`.
    """
    if value is None:
        return
    step = steps[0] if steps else ALL_ENTRIES
    if step == ALL_ENTRIES and isinstance(value, list):
        for index, entry in enumerate(value):
            yield from iter_values(entry, steps[1:], (*path, index)) if steps[1:] else [((*path, index), entry)]
    elif step == ALL_ENTRIES and len(steps) <= 1:
        yield path, value
    elif isinstance(step, int) and isinstance(value, list):
        yield from iter_values(value[step] if step < len(value) else None, steps[1:], (*path, step))
    elif isinstance(value, dict) and step != ALL_ENTRIES and not isinstance(step, int):
        yield from iter_values(value.get(step), steps[1:], (*path, step))
    else:
        yield path, UNREADABLE


def compile_fact(entry: FactEntry, exchange_rates: Mapping[str, float]) -> DeclaredFact | TextFact:
    """Compile an entry of `facts` in `actions.yaml`."""
    conditions = tuple((compile_path(path), expected) for path, expected in sorted(entry.only_if.items()))
    if entry.kind is not None:
        return TextFact(compile_path(entry.path), entry.kind, entry.optional, conditions)
    money = compile_money(entry, exchange_rates)
    return DeclaredFact(compile_path(entry.path), entry.of_many, entry.min, entry.max, conditions, money)
