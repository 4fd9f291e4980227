"""Check whether the branches of a condition miss a value, or whether two of them match the same value.

If every test compares one path with constants, the result cannot change between two neighbouring constants. So it is
enough to try one value from each region, in all combinations of paths. Other conditions are not checked; there, a run
asks people when no branch or several branches match.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from decimal import Decimal
from itertools import pairwise, permutations, product
from typing import Any, Final

import msgspec

from sluicegate.policies.documents.definition import ExpressionError
from sluicegate.policies.workflows.when import Path, Term, When, format_path
from sluicegate.schemas.paths import COUNT, MISSING

TRIALS_MAX: Final = 5_000
"""How many branch values are computed at most; larger conditions are not checked."""
_OTHER: Final = "something else"


class Gap(msgspec.Struct, frozen=True):
    """An example for which no branch matches, or several do. With a single branch: it never matches."""

    branches: tuple[str, ...]
    example: str


class _PathUsage(msgspec.Struct):
    """How the branches use one path."""

    constants: list[Any] = []
    ordered: bool = False
    presence: bool = False


def find_coverage_gaps(branches: Mapping[str, When | None]) -> tuple[Gap, ...]:
    """Return the first example that no branch matches, the first that several match, and branches that never match.

    A branch without an expression is the default. The result is empty when this cannot be decided.
    """
    conditions = {name: when for name, when in branches.items() if when is not None}
    usages: dict[Path, _PathUsage] = {}
    if not all(_record_usage(when.term, usages) for when in conditions.values()) or _has_related_paths(usages):
        return ()
    points = [_pick_test_values(path, usage) for path, usage in usages.items()]
    if math.prod(len(candidates) for candidates in points) * max(len(conditions), 1) > TRIALS_MAX or not all(points):
        return ()
    has_default, never_matched = len(conditions) < len(branches), dict.fromkeys(conditions)
    gaps: dict[bool, Gap] = {}
    for values in product(*points):
        assignment = dict(zip(usages, values, strict=True))
        matching = _find_matching_branches(conditions, assignment)
        if matching is None:
            never_matched.clear()  # if one branch cannot be evaluated, the others are unknown too
            continue
        for name in matching:
            never_matched.pop(name, None)
        if len(matching) > 1 or not (matching or has_default):
            gaps.setdefault(bool(matching), Gap(matching, _format_example(assignment)))
    return (*(gaps[is_overlap] for is_overlap in sorted(gaps)), *(Gap((name,), "") for name in never_matched))


def _find_matching_branches(conditions: Mapping[str, When], assignment: Mapping[Path, Any]) -> tuple[str, ...] | None:
    """Return the branches that match these values; None if one cannot be evaluated, as people then decide."""
    try:
        values = {name: when.evaluate_with(assignment.__getitem__) for name, when in conditions.items()}
    except ExpressionError:
        return None
    return tuple(name for name, value in values.items() if value is True)


def _record_usage(term: Term, usages: dict[Path, _PathUsage]) -> bool:
    """Record how a term uses a path. Returns False when it does not compare one path with constants."""
    if term.kind in ("either", "both", "negated"):
        return all(_record_usage(part, usages) for part in term.parts)
    if term.kind == "constant":
        return True
    if term.kind in ("path", "has"):
        usage = usages.setdefault(term.value, _PathUsage())
        usage.presence |= term.kind == "has"
        usage.constants += [] if term.kind == "has" else [True]
        return True
    if term.kind not in ("compared", "contained"):
        return False
    left, right = term.parts
    if left.kind != "path" and term.kind == "compared":
        left, right = right, left
    constants = _extract_constants(right, listed=term.kind == "contained")
    if left.kind != "path" or constants is None:
        return False
    usage = usages.setdefault(left.value, _PathUsage())
    usage.constants += constants
    usage.ordered |= term.value not in (None, "==", "!=")
    return True


def _extract_constants(term: Term, *, listed: bool) -> list[Any] | None:
    """Return the constants of a term without paths, or None."""
    constant = When("", term)
    if constant.paths:
        return None
    try:
        value = constant.value({})
    except ExpressionError:
        return None
    values = value if listed else [value]
    if not isinstance(values, list) or not all(
        item is None or isinstance(item, str | bool | Decimal) for item in values
    ):
        return None
    return values


def _has_related_paths(paths: Iterable[Path]) -> bool:
    """Whether two paths may lead to the same value, or one into the other, so that their values are related."""
    return any(
        right[: len(left)] == left
        for first, second in permutations(paths, 2)
        for left, right in [_normalize_paths(first, second)]
    )


def _normalize_paths(first: Path, second: Path) -> tuple[Path, Path]:
    """Return both paths without a final `#`, and without the name of the step when only one path has it."""
    left, right = (path[:-1] if path[-1] == COUNT else path for path in (first, second))
    if left[0] == "result" and right[0] == "steps":
        return left, right[2:]
    if left[0] == "steps" and right[0] == "result":
        return left[2:], right
    return left, right


def _pick_test_values(path: Path, usage: _PathUsage) -> list[Any]:
    """Pick one value from each region; none if constants of different types are compared, which always fails."""
    scalars = [constant for constant in usage.constants if constant is not None]
    kinds = {type(scalar) for scalar in scalars}
    if len(kinds) > 1:
        return []
    points: list[Any] = []
    if kinds == {bool}:
        points = [True, False]
    elif kinds == {Decimal}:
        points = list(_pick_numbers(sorted(set(scalars))))
        if path[-1] == COUNT:
            points = sorted(
                {Decimal(0), *(point for point in points if point >= 0 and point == point.to_integral_value())}
            )
    elif kinds == {str}:
        points = list(_pick_texts(sorted(set(scalars)))) if usage.ordered else [*dict.fromkeys(scalars), _OTHER]
    else:
        points = [_OTHER]
    return points + [None] * (None in usage.constants) + [MISSING] * usage.presence


def _pick_numbers(constants: Sequence[Decimal]) -> Iterator[Decimal]:
    """Yield each constant, and one number between and beside them, a whole number if possible."""
    yield constants[0] - 1
    for left, right in pairwise(constants):
        yield left
        integer = Decimal(math.floor(left) + 1)
        yield integer if integer < right else (left + right) / 2
    yield constants[-1]
    yield constants[-1] + 1


def _pick_texts(constants: Sequence[str]) -> Iterator[str]:
    """Yield each constant, and one text between and beside them in alphabetical order."""
    yield ""
    for left, right in pairwise([*constants, None]):
        assert left is not None
        yield left
        yield left + "0" if right is None or left + "0" < right else left + "\0"


def _format_example(assignment: Mapping[Path, Any]) -> str:
    return " and ".join(f"`{format_path(path)}` is {_format_value(value)}" for path, value in assignment.items())


def _format_value(value: Any) -> str:
    if value is MISSING:
        return "missing"
    if value is None or isinstance(value, bool):
        return {None: "null", True: "true", False: "false"}[value]
    return f"`{value}`" if isinstance(value, str) else f"{value:f}"
