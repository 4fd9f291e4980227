"""Compare two plain documents key by key, and decide whether a change may allow more.

A table says for each key which direction of change allows more. Here, a lower audit rate does:

    >>> context = DiffContext("audit", section=0, widenings=build_widenings(lower=["rate"]))
    >>> list(diff_values(context, {"rate": 0.1}, {"rate": 0.05}))
    [Change(section=0, text='audit: `rate` from `0.1` to `0.05`', wider=True)]

Every change of a key that the table lacks counts as wider, because a false alarm is better than a missed change.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, Final, Literal, TypeVar

import msgspec

from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.formatting import (
    canonicalize,
    describe_list_change,
    describe_value_change,
    diff_items,
    quote_value,
)

Widening = Literal["higher", "lower", "shorter", "gained", "allowed", "lost", "enabled", "switch", "any", "none"]
"""Which change allows more: a higher or lower number, an added or removed entry, any change or none.

`shorter` is like `lower`, but for keys with a default: an added value may be lower than the default.
`allowed` is like `gained`, but for a list whose absence allows everything.
`enabled` is for a switch that is off by default.
"""
Widenings = Sequence[tuple[Glob, Widening]]
"""The `Widening` for each pattern of key paths. The first match applies; the default is `any`."""

E = TypeVar("E")

ABSENT: Final = object()
"""Stands for the value of a key that a document does not have."""


class Change(msgspec.Struct, frozen=True):
    """One line of a policy diff. ``wider`` means it may allow more. Lines with a lower ``section`` come first."""

    section: int
    text: str
    wider: bool = False


class DiffContext(msgspec.Struct, frozen=True):
    """The context of a comparison: the prefix of its lines, their section, and which changes allow more."""

    subject: str
    section: int
    widenings: Widenings = ()


def build_widenings(**by_kind: Sequence[str]) -> Widenings:
    """Build a table of `Widenings` from patterns of key paths, by kind. Earlier patterns win."""
    return [(Glob(path), kind) for kind, paths in by_kind.items() for path in paths]  # type: ignore[misc]


def pair_entries(old: Sequence[E], new: Sequence[E], keys: Sequence[Callable[[int, E], Any]]) -> list[tuple[int, int]]:
    """Find out which entry of ``new`` corresponds to which entry of ``old``, and return (old index, new index) pairs.

    Each function in ``keys`` computes a key from an entry's index and the entry. Entries with equal keys are paired,
    and the next function is tried on the entries that remain. The key None matches nothing.
    """
    pairs: list[tuple[int, int]] = []
    unpaired_old, unpaired_new = dict(enumerate(old)), dict(enumerate(new))
    for get_key in keys:
        old_by_key: dict[Any, list[int]] = {}
        for index, entry in unpaired_old.items():
            old_by_key.setdefault(get_key(index, entry), []).append(index)
        for index, entry in list(unpaired_new.items()):
            key = get_key(index, entry)
            if key is not None and old_by_key.get(key):
                old_index = old_by_key[key].pop(0)
                pairs.append((old_index, index))
                del unpaired_old[old_index], unpaired_new[index]
    return sorted(pairs, key=lambda pair: pair[1])


def diff_values(context: DiffContext, old: Any, new: Any, *, path: tuple[str, ...] = ()) -> Iterator[Change]:
    """Yield the changes between two values, by sorted key path. List entries with ids are compared by id."""
    if old is not ABSENT and new is not ABSENT and canonicalize(old) == canonicalize(new):
        return
    if isinstance(old, Mapping) and isinstance(new, Mapping):
        for key in sorted({*old, *new}):
            yield from diff_values(context, old.get(key, ABSENT), new.get(key, ABSENT), path=(*path, key))
    elif isinstance(old, list) and isinstance(new, list) and not _have_ids(old + new):
        yield _make_change(context, path, describe_list_change(old, new), old, new)
    elif isinstance(old, list) and isinstance(new, list):
        old_by_id, new_by_id = ({item["id"]: item for item in items} for items in (old, new))
        yield from diff_values(context, old_by_id, new_by_id, path=path)
        if canonicalize(old_by_id) == canonicalize(new_by_id):
            yield _make_change(context, path, "is in a different order", ABSENT, ABSENT)
    elif old is ABSENT:
        yield _make_change(context, path, f"is new: {quote_value(new)}", old, new)
    elif new is ABSENT:
        yield _make_change(context, path, f"was removed; it was {quote_value(old)}", old, new)
    else:
        yield _make_change(context, path, describe_value_change(old, new), old, new)


def _have_ids(items: Sequence[Any]) -> bool:
    ids = [item.get("id") for item in items if isinstance(item, Mapping)]
    return len(ids) == len(items) > 0 and all(isinstance(item_id, str) for item_id in ids)


def _make_change(context: DiffContext, path: tuple[str, ...], text: str, old: Any, new: Any) -> Change:
    name = f"{quote_value('.'.join(path))} " if path else ""
    return Change(context.section, f"{context.subject}: {name}{text}", _allows_more(context.widenings, path, old, new))


def _allows_more(table: Widenings, path: tuple[str, ...], old: Any, new: Any) -> bool:
    if isinstance(old, Mapping) or isinstance(new, Mapping):
        # A whole mapping was added or removed. If it replaced a plain value, it counts as both.
        sides = [side if isinstance(side, Mapping) else {} for side in (old, new)]
        inner = {*sides[0], *sides[1]}
        if inner:
            return any(_allows_more(table, (*path, key), *(side.get(key, ABSENT) for side in sides)) for key in inner)
    name = ".".join(path)
    kind: Widening = next((kind for pattern, kind in table if pattern.matches(name)), "any")
    return is_widening(kind, old, new)


def is_widening(kind: Widening, old: Any, new: Any) -> bool:
    """Return whether a change of a value allows more. Removing a limit does, adding one does not."""
    if kind in ("any", "none"):
        return kind == "any"
    if kind == "enabled":
        return new is True
    if kind == "switch":  # as `enabled`, but without a value another key may turn it on
        return new is True or old is False
    if kind == "allowed":
        return isinstance(old, list) and (not isinstance(new, list) or is_widening("gained", old, new))
    if kind in ("gained", "lost"):
        gained, lost = diff_items(_as_list(old), _as_list(new))
        return bool(gained if kind == "gained" else lost)
    if old is ABSENT:
        return kind == "shorter"
    if isinstance(old, int | float) and isinstance(new, int | float):
        return bool(new > old) if kind == "higher" else bool(new < old)
    return True


def _as_list(value: Any) -> list[Any]:
    if isinstance(value, list):
        return value
    return [] if value is ABSENT else [value]
