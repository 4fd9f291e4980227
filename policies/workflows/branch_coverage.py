"""Check whether the branches of a condition miss a value, or whether two branches match the same value.

For example, these branches forget an amount of exactly 100:

    >>> from sluicegate.policies.workflows.when import parse
    >>> find_coverage_gaps({"small": parse("result.amount < 100"), "large": parse("result.amount > 100")})
    (Gap(branches=(), example='`result.amount` is 100'),)

If every test compares one path with constants, the result cannot change between two neighbouring constants. It is
therefore enough to try one value from each region (here 99, 100 and 101), in all combinations of paths. Other
conditions, such as `result.price < result.budget`, are not checked. If no branch or several branches of such a
condition match during a run, the run asks people.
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
"""The most evaluations of branches for one condition. A condition that would need more is not checked."""
_OTHER: Final = "something else"
"""A test value that stands for any text that the branches do not name."""


class Gap(msgspec.Struct, frozen=True):
    """A problem with the branches of a condition. The length of ``branches`` tells which problem it is.

    With no branch, nothing matches ``example``. With several branches, all of them match ``example``. A single branch
    never matches, and ``example`` is then empty.
    """

    branches: tuple[str, ...]
    example: str


class _PathUsage(msgspec.Struct):
    """How the branches use one path."""

    constants: list[Any] = []
    ordered: bool = False
    """Whether a branch compares the path with `<`, `<=`, `>` or `>=`."""
    presence: bool = False
    """Whether a branch tests the path with `has`."""


def find_coverage_gaps(branches: Mapping[str, When | None]) -> tuple[Gap, ...]:
    """Return the first example that no branch matches, the first that several match, and branches that never match.

    A branch without an expression is the default. The result is empty when this cannot be decided.
    """
    conditions = {name: when for name, when in branches.items() if when is not None}
    usages: dict[Path, _PathUsage] = {}
    if not all(_record_usage(when.term, usages) for when in conditions.values()) or _has_related_paths(usages):
        return ()
    points = [_pick_test_values(path, usage) for path, usage in usages.items()]
    trials = math.prod(len(candidates) for candidates in points) * max(len(conditions), 1)
    if trials > TRIALS_MAX or not all(points):
        return ()
    has_default = len(conditions) < len(branches)
    never_matched = dict.fromkeys(conditions)
    gaps: dict[bool, Gap] = {}  # the first overlap under True, the first uncovered example under False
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
    """Return the values of a term that reads no path, or None if the term is not made of scalar constants.

    With ``listed``, the term is the right side of `in` and must be a list.
    """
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
    """Whether two paths may name the same value or a part of it, so that their values cannot be chosen separately."""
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
    """Pick one value from each region that the constants divide the path's values into.

    The list is empty if the path is compared with constants of different types, because such a comparison raises.
    """
    scalars = [constant for constant in usage.constants if constant is not None]
    kinds = {type(scalar) for scalar in scalars}
    if len(kinds) > 1:
        return []
    points: list[Any] = []
    if kinds == {bool}:
        points = [True, False]
    elif kinds == {Decimal}:
        points = list(_pick_numbers(sorted(set(scalars))))
        if path[-1] == COUNT:  # the length of a list is a whole number, and never negative
            lengths = [point for point in points if point >= 0 and point == point.to_integral_value()]
            points = sorted({Decimal(0), *lengths})
    elif kinds == {str}:
        points = list(_pick_texts(sorted(set(scalars)))) if usage.ordered else [*dict.fromkeys(scalars), _OTHER]
    else:
        points = [_OTHER]
    if None in usage.constants:
        points.append(None)
    if usage.presence:
        points.append(MISSING)
    return points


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
