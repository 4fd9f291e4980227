"""Name the texts at some paths of a JSON document, in the same way for the gate, scanners and reviewers. Pure.

>>> letter = {"to": "ann@example.com", "parts": [{"text": "Dear Ann"}, {"text": "Yours"}]}
>>> collect_texts(list_fields(letter, ["parts"]))
{'parts[0].text': 'Dear Ann', 'parts[1].text': 'Yours'}

Findings name their field, and are logged unencrypted. A key that may itself be data is therefore named by its position:

>>> collect_texts(list_fields({"notes": {"ann@example.com": "late"}}, ["notes"]))
{'notes.#1': 'late'}
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from sluicegate.schemas.paths import ALL_ENTRIES, compile_path

Steps = tuple[str | int, ...]
FIELD_NAME: Final = re.compile(r"(?!.*[0-9]{4})[A-Za-z0-9_@$-]{0,64}")
"""Matches a key that looks like a programmer's name for a field, such as `order_id`.

Any other key may itself be data, such as a person's name, a file name or an account number.
"""


class Field(NamedTuple):
    """A value of a document, with the steps that lead to it."""

    steps: Steps
    value: Any

    @property
    def label(self) -> str:
        """The last key on the way to the value."""
        return next((step for step in reversed(self.steps) if isinstance(step, str)), "")

    def name_inner(self, inner: Sequence[str | int] = ()) -> str:
        """Return the name of this field, or of the place that further steps lead to within its value."""
        name, value = "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in self.steps), self.value
        for step in inner:
            name += _name_step(step, step if isinstance(step, int) else [*value].index(step))
            value = value[step]
        return name.removeprefix(".")


def list_fields(document: Any, paths: Iterable[str]) -> list[Field]:
    """Return the values at these paths. An empty path stands for the whole document.

    If the document has another shape than a path expects, the value at which they part is returned whole. An agent
    therefore cannot hide a text by sending a list in place of a mapping.
    """
    found = {field.steps: field for path in paths for field in _walk(document, compile_path(path), ())}
    return [*found.values()]


def collect_texts(fields: Iterable[Field]) -> dict[str, str]:
    """Return every string in these fields, by the name of its place."""
    return {name: text.value for name, text in locate_texts(fields).items()}


def collect_keys(fields: Iterable[Field]) -> dict[str, str]:
    """Return every key in these fields that may itself be data, by the name of its value's place and `:key`."""
    return {
        f"{name.removeprefix('.')}:key": key
        for field in fields
        for name, key in _iter_keys(field.name_inner(), field.value)
    }


def locate_texts(fields: Iterable[Field]) -> dict[str, Field]:
    """As `collect_texts`, with the steps that lead to each string. A document that is one string has the name `$`."""
    found = (pair for field in fields for pair in _iter_texts(field.name_inner(), field))
    return {name.removeprefix(".") or "$": text for name, text in found}


def _name_step(step: str | int, position: int) -> str:
    if isinstance(step, int):
        return f"[{step}]"
    return f".{step}" if FIELD_NAME.fullmatch(step) else f".#{position + 1}"


def _walk(value: Any, steps: Steps, path: Steps) -> Iterator[Field]:
    if value is None:
        return
    step = steps[0] if steps else None
    if step == ALL_ENTRIES and isinstance(value, list):
        for index, entry in enumerate(value):
            yield from _walk(entry, steps[1:], (*path, index))
    elif isinstance(step, int) and isinstance(value, list):
        yield from _walk(value[step] if step < len(value) else None, steps[1:], (*path, step))
    elif isinstance(step, str) and step != ALL_ENTRIES and isinstance(value, dict):
        yield from _walk(value.get(step), steps[1:], (*path, step))
    else:
        yield Field(path, value)


def _iter_texts(name: str, field: Field) -> Iterator[tuple[str, Field]]:
    value = field.value
    if isinstance(value, str):
        yield name, field
    elif isinstance(value, dict | list):
        steps: Iterable[Any] = value if isinstance(value, dict) else range(len(value))
        for position, step in enumerate(steps):
            yield from _iter_texts(name + _name_step(step, position), Field((*field.steps, step), value[step]))


def _iter_keys(name: str, value: Any) -> Iterator[tuple[str, str]]:
    if isinstance(value, dict | list):
        steps: Iterable[Any] = value if isinstance(value, dict) else range(len(value))
        for position, step in enumerate(steps):
            inner_name = name + _name_step(step, position)
            if isinstance(step, str) and not FIELD_NAME.fullmatch(step):
                yield inner_name, step
            yield from _iter_keys(inner_name, value[step])
