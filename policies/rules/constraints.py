"""Check, merge and compare constraints, which limit what a granted job may do.

If several rules constrain one job, the strictest value of each constraint applies:

    >>> merge_constraints({"max_runtime_sec": 60}, {"max_runtime_sec": 30, "read_only": True})
    {'max_runtime_sec': 30, 'read_only': True}

A reviewer may tighten the constraints of a job, but must not loosen them:

    >>> find_loosened_constraints({"max_runtime_sec": 90, "dry_run": True}, ceiling={"max_runtime_sec": 60})
    ['max_runtime_sec']
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from typing import Any, Final, Literal

import msgspec

from sluicegate.files.faults import suggest
from sluicegate.schemas.errors import SluicegateError

ValueKind = Literal["number", "integer", "boolean", "list"]
MergeStrategy = Literal["min", "max", "or", "and", "intersection", "union"]
Constraints = dict[str, Any]
"""Maps the name of a constraint to a number, a boolean or a list of texts."""

MERGES_BY_KIND: Final[Mapping[ValueKind, tuple[MergeStrategy, ...]]] = {
    "number": ("min", "max"),
    "integer": ("min", "max"),
    "boolean": ("or", "and"),
    "list": ("intersection", "union"),
}
"""Which merges are possible for which kind of value."""


class ConstraintType(msgspec.Struct, frozen=True):
    """The kind of a constraint's values, and how two values merge into the stricter one."""

    kind: ValueKind
    merge: MergeStrategy


class ConstraintError(SluicegateError):
    """A constraint with an unknown type, or a value that does not fit its type."""


BUILT_IN_CONSTRAINTS: Final[Mapping[str, ConstraintType]] = {
    "max_runtime_sec": ConstraintType("number", "min"),
    "max_amount_usd": ConstraintType("number", "min"),
    "max_affected_rows": ConstraintType("integer", "min"),
    "max_affected_users": ConstraintType("integer", "min"),
    "max_output_bytes": ConstraintType("integer", "min"),
    "network_allowlist": ConstraintType("list", "intersection"),
    "path_allowlist": ConstraintType("list", "intersection"),
    "read_only": ConstraintType("boolean", "or"),
    "dry_run": ConstraintType("boolean", "or"),
    "confined": ConstraintType("boolean", "or"),
}
"""The constraints that need no declaration; `constraint_types` in `bundle.yaml` adds more."""


def find_constraint_problem(
    name: str, value: Any, types: Mapping[str, ConstraintType] = BUILT_IN_CONSTRAINTS
) -> tuple[str, str] | None:
    """Return (message, fix) when ``name: value`` is not a valid constraint, else None."""
    constraint_type = types.get(name)
    if constraint_type is None:
        return f"unknown constraint `{name}`", suggest(name, types) + " or declare it under `constraint_types`"
    expected = _describe_expected_value(constraint_type.kind, value)
    if expected is None:
        return None
    return f"`{name}` must be {expected}", f"write {expected}"


def _describe_expected_value(kind: ValueKind, value: Any) -> str | None:
    """Describe what an invalid value should be; return None if the value is valid."""
    if kind == "boolean":
        return None if isinstance(value, bool) else "`true` or `false`"
    if kind == "list":
        is_string_list = isinstance(value, list) and all(isinstance(item, str) and item for item in value)
        return None if is_string_list and len(set(value)) == len(value) else "a list of texts without duplicates"
    is_integer = isinstance(value, int) and not isinstance(value, bool)
    if kind == "integer":
        return None if is_integer and value >= 0 else "a whole number, 0 or more"
    is_finite_float = isinstance(value, float) and math.isfinite(value)
    return None if (is_integer or is_finite_float) and value >= 0 else "a number, 0 or more"


def merge_constraints(
    a: Mapping[str, Any], b: Mapping[str, Any], types: Mapping[str, ConstraintType] = BUILT_IN_CONSTRAINTS
) -> Constraints:
    """Merge two sets of constraints, keeping all names and the stricter value where both have one.

    The order of the arguments does not matter. Two different allowlists give their common entries, sorted. Raises
    ConstraintError for a name without a declared type.
    """
    merged = dict(a)
    for name, value in b.items():
        merged[name] = _merge_values(name, merged[name], value, types) if name in merged else value
    return merged


def merge_all(
    constraint_sets: Iterable[Mapping[str, Any]], types: Mapping[str, ConstraintType] = BUILT_IN_CONSTRAINTS
) -> Constraints:
    """Return the strictest combination of any number of constraint sets."""
    merged: Constraints = {}
    for constraints in constraint_sets:
        if constraints:
            merged = merge_constraints(merged, constraints, types) if merged else dict(constraints)
    return merged


def _merge_values(name: str, a: Any, b: Any, types: Mapping[str, ConstraintType]) -> Any:
    constraint_type = types.get(name)
    if constraint_type is None:
        raise ConstraintError(f"unknown constraint `{name}`; {suggest(name, types)}")
    if a == b:
        return a
    match constraint_type.merge:
        case "min":
            return min(a, b)
        case "max":
            return max(a, b)
        case "or":
            return a or b
        case "and":
            return a and b
        case "intersection":
            return sorted(set(a) & set(b))
        case "union":
            return sorted(set(a) | set(b))


def find_loosened_constraints(
    candidate: Mapping[str, Any], ceiling: Mapping[str, Any], types: Mapping[str, ConstraintType] = BUILT_IN_CONSTRAINTS
) -> list[str]:
    """Return the sorted names in ``candidate`` that are invalid or would loosen ``ceiling``; empty if none.

    ``candidate`` may add constraints. Constraints that it leaves out stay as in ``ceiling``: merge both to get the
    result.
    """
    return sorted(name for name, value in candidate.items() if not _is_at_least_as_strict(name, value, ceiling, types))


def _is_at_least_as_strict(
    name: str, value: Any, ceiling: Mapping[str, Any], types: Mapping[str, ConstraintType]
) -> bool:
    if find_constraint_problem(name, value, types) is not None:
        return False
    if name not in ceiling:
        return True
    ceiling_value = ceiling[name]
    if find_constraint_problem(name, ceiling_value, types) is not None:
        return False
    merged = _merge_values(name, value, ceiling_value, types)
    return set(merged) == set(value) if isinstance(value, list) else bool(merged == value)
