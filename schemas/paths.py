"""Read and write values in a JSON payload by their paths, as policies and reviewers' edits name them.

A path has keys joined by dots, `[n]` for an entry of a list, and an optional `#` at the end for the length of a list.
It may start with `$.`.

    >>> payload = {"order": {"lines": [{"price": 30}, {"price": 15}]}}
    >>> read_path(payload, compile_path("order.lines[0].price")), read_path(payload, compile_path("order.lines.#"))
    (30, 2)

There are no filters, so a path finds one value or nothing. The exception is `[*]`, which means every entry of a list.
Only a fact that is computed from many values, such as a sum, may use it:

    >>> read_all(payload, compile_path("order.lines[*].price"))
    [30, 15]
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

PATH_CHARS_MAX: Final = 200
STEPS_MAX: Final = 16
"""How many steps a path may have."""
COUNT: Final = "#"
ALL_ENTRIES: Final = "[*]"
"""The step to all entries of a list. No key contains a bracket."""
MISSING: Final = object()
"""The result of `read_path` when the path leads nowhere."""

_STEP: Final = re.compile(
    r"(?:^|\.)(?P<key>[^.\[\]#$\s][^.\[\]#\s]*)|\[(?P<index>0|[1-9][0-9]{0,5}|\*)\]|(?:^|\.)(?P<count>#)$"
)
"""Matches one step of a path: a key such as `.price`, an index such as `[0]` or `[*]`, or a final `.#`."""


def check_path(path: str, *, many: bool = False) -> tuple[str, str] | None:
    """Return (message, fix) if ``path`` is invalid, else None. With ``many`` it may match several values."""
    if not path or len(path) > PATH_CHARS_MAX:
        return f"a path has 1 to {PATH_CHARS_MAX} characters", "write keys joined by dots, like `order.total`"
    steps = _parse_steps(path)
    if steps is None:
        fix = "write keys joined by dots, like `order.lines[0].price`; `#` at the end counts the entries"
        return f"`{path}` is not a valid path", fix
    if len(steps) > STEPS_MAX:
        return f"the path has more than {STEPS_MAX} steps", "shorten it"
    if ALL_ENTRIES in steps and not many:
        return f"`{path}` finds many values", "write `{ path: ..., of_many: sum }`, or `max`, as a fact in actions.yaml"
    return None


def compile_path(path: str) -> tuple[str | int, ...]:
    """Return the steps of a valid path: keys, indexes, `#` for a count, and `[*]` for every entry."""
    return _parse_steps(path) or ()


def read_path(payload: Any, steps: Sequence[str | int]) -> Any:
    """Return the value at a path, or `MISSING`."""
    current = payload
    for step in steps:
        if step.__class__ is int:
            if not isinstance(current, list) or step >= len(current):
                return MISSING
            current = current[step]
        elif step == COUNT:
            return len(current) if isinstance(current, list) else MISSING
        elif isinstance(current, dict) and step in current:
            current = current[step]
        else:
            return MISSING
    return current


def read_all(payload: Any, steps: Sequence[str | int]) -> list[Any]:
    """Return the values at a path with `[*]`. An absent value is `MISSING`, and so is a non-list at `[*]`."""
    if ALL_ENTRIES not in steps:
        return [read_path(payload, steps)]
    index = steps.index(ALL_ENTRIES)
    entries = read_path(payload, steps[:index])
    if not isinstance(entries, list):
        return [MISSING]
    return [value for entry in entries for value in read_all(entry, steps[index + 1 :])]


def check_edit(payload: Any, path: str, value: Any) -> str | None:
    """Return why a person may not write this value at a path, as "message; fix", or None if it is allowed.

    A value keeps its type: in place of a number, `"50"` or `50,00` is a string, and the job would fail at the worker.
    """
    steps = compile_path(path)
    current = read_path(payload, steps)
    if current is MISSING:
        return f"the payload has no `{path}`; edit a field that it has"
    if steps[-1] == COUNT:
        return f"`{path}` is not a field of the payload; edit the list itself"
    old_type, new_type = _describe_type(current), _describe_type(value)
    if current is None or old_type == new_type:
        return None
    example = {"a number": "50.25", "a text": '"two words"', "true or false": "true"}.get(old_type, "JSON")
    return f"`{path}` holds {old_type}, and this is {new_type}; write {old_type}, like `{example}`"


def write_edits(payload: Any, edits: Mapping[str, Any]) -> str | None:
    """Apply a person's edits to a payload in place. Return the first fault, if any; the payload is then unusable."""
    for path, value in edits.items():
        fault = check_edit(payload, path, value)
        if fault is not None:
            return fault
        write_path(payload, compile_path(path), value)
    return None


def _describe_type(value: Any) -> str:
    if isinstance(value, bool):
        return "true or false"
    if value is None:
        return "nothing"
    return {int: "a number", float: "a number", str: "a text", list: "a list", dict: "a mapping"}[type(value)]


def write_path(payload: Any, steps: Sequence[str | int], value: Any) -> bool:
    """Replace the value at a path. Returns False, and changes nothing, when the path leads nowhere."""
    parent = read_path(payload, steps[:-1])
    if read_path(payload, steps) is MISSING or not isinstance(parent, dict | list) or steps[-1] == COUNT:
        return False
    parent[steps[-1]] = value  # type: ignore[index]  # the step was just read from this parent
    return True


def _parse_steps(path: str) -> tuple[str | int, ...] | None:
    text = path.removeprefix("$.")
    steps: list[str | int] = []
    position = 0
    while position < len(text):
        match = None if text.startswith(".") else _STEP.match(text, position)
        if match is None:
            return None
        index = match["index"]
        if index is None:
            steps.append(match["key"] or COUNT)
        elif index == "*":
            steps.append(ALL_ENTRIES)
        else:
            steps.append(int(index))
        position = match.end()
    return tuple(steps) or None
