"""Split a JSON payload into the values, code, tables and images that a reviewer reads. Pure.

    >>> fields = split_into_fields('{"order": {"id": "o-1", "total_usd": 80}}')
    >>> [(field.path, field.kind, field.texts) for field in fields]
    [('order.id', 'value', ['"o-1"']), ('order.total_usd', 'value', ['80'])]

Each field can be compared with the same field of an earlier payload (`diff.py`).

A reviewer must see everything that they approve, so no value is left out. If a payload cannot be laid out, there are no
fields, and the page shows its exact text instead. Code has no syntax colours, because a lexer can take very long on
hostile text.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from typing import Any, Final, Literal

import msgspec

from sluicegate.policies.parsing.json_paths import iter_strings
from sluicegate.web.review.diff import BoundedDiffer, DiffLine, excerpts
from sluicegate.web.review.images import Image, parse_image

LINES_MAX: Final = 5_000
COLUMNS_MAX: Final = 8
IMAGES_MAX: Final = 8
PATH_CHARS_MAX: Final = 200
SHORT_CHARS_MAX: Final = 100
RECORD_CHARS_MAX: Final = 500
_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9_-]+")
_ESCAPE: Final = re.compile(r"\\(.)")


class PayloadField(msgspec.Struct):
    """One value and its path. The lines of a table are its rows, with a line end between cells."""

    path: str
    kind: Literal["value", "code", "table", "image"]
    texts: list[str]
    columns: tuple[str, ...] = ()
    image: Image | None = None
    lines: list[DiffLine] = []
    """``texts`` compared with those of the earlier payload."""
    removed: bool = False
    """Whether only the earlier payload has it."""

    @property
    def excerpts(self) -> list[list[DiffLine]]:
        """The changes of a long text, to show before all of it."""
        return excerpts(self.lines)


def split_into_fields(text: str, before: str | None = None) -> list[PayloadField]:
    """Split the payload, context or output of a `Request` into fields. Return no fields if it cannot be laid out.

    ``before`` is an earlier text to compare with. Fields that only the earlier text has are added at the end.
    """
    fields = _parse_fields(text)
    differ = BoundedDiffer()
    earlier_fields = _parse_fields(before or "") if fields else []
    earlier = {(field.path, field.kind, field.columns): field for field in earlier_fields}
    has_earlier = bool(earlier)
    for field in fields:
        old = earlier.pop((field.path, field.kind, field.columns), None)
        old_texts: list[str] | None
        if old:
            old_texts = old.texts
        elif has_earlier:
            old_texts = []  # the field is new
        else:
            old_texts = None  # there is nothing to compare with
        field.lines = differ.diff_lines(field.texts, old_texts)
    for field in earlier.values():
        field.lines = differ.diff_lines([], field.texts)
        field.removed = True
    return [*fields, *earlier.values()]


def split_into_records(text: str) -> list[PayloadField]:
    """Split a text as `split_into_fields` does, but keep each small inner object in one field.

    An earlier call's result may list dozens of records, which would fill many screens with one row for each value.

    >>> [(field.path, field.texts) for field in split_into_records('{"order": {"id": "o-1", "total_usd": 80}}')]
    [('order', ['{"id": "o-1", "total_usd": 80}'])]
    """
    return _parse_fields(text, keeps_records=True)


def _parse_fields(text: str, *, keeps_records: bool = False) -> list[PayloadField]:
    if text.count("\n") + text.count("\\n") > LINES_MAX:
        return []
    # Invisible characters are escaped in this text. Parsing must not bring them back.
    escaped = _ESCAPE.sub(lambda match: "\\\\u" if match[1] == "u" else match[0], text)
    try:
        fields = list(_flatten("", json.loads(escaped, object_pairs_hook=_reject_duplicate_keys), keeps_records))
    except (ValueError, RecursionError):
        return []
    return fields if sum(field.kind == "image" for field in fields) <= IMAGES_MAX else []


def _reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    members = dict(pairs)
    if len(members) < len(pairs):
        raise ValueError("two names look the same, so one value would hide the other")
    return members


def _flatten(path: str, value: Any, keeps_records: bool) -> Iterator[PayloadField]:
    is_kept = keeps_records and bool(path) and _is_small_record(value)
    can_expand = bool(value) and len(path) <= PATH_CHARS_MAX and not is_kept
    if isinstance(value, str) and (image := parse_image(value)):
        yield PayloadField(path, "image", [image.digest], image=image)
    elif isinstance(value, str) and "\n" in value:
        yield PayloadField(path, "code", value.replace("\t", "⇥   ").replace("\r", "␍").split("\n"))
    elif isinstance(value, dict) and can_expand:
        for name, child in value.items():
            yield from _flatten(f"{path}.{_format_key(name)}" if path else _format_key(name), child, keeps_records)
    elif isinstance(value, list) and _is_table(value):
        rows = ["\n".join(_to_json(row[name]) for name in value[0]) for row in value]
        yield PayloadField(path, "table", rows, tuple(map(_format_key, value[0])))
    elif isinstance(value, list) and can_expand and not all(map(_is_simple, value)):
        for index, child in enumerate(value):
            yield from _flatten(f"{path}[{index}]", child, keeps_records)
    elif isinstance(value, list) and len(_to_json(value)) > SHORT_CHARS_MAX:
        yield PayloadField(path, "table", [_to_json(child) for child in value])
    else:
        yield PayloadField(path, "value", [_to_json(value)])


def _is_small_record(value: Any) -> bool:
    """Check whether a value is a short object without images or texts of several lines, and no mere map of records."""
    if not isinstance(value, dict) or not any(map(_is_simple, value.values())):
        return False
    return len(_to_json(value)) <= RECORD_CHARS_MAX and all(_is_simple(text) for _, text in iter_strings(value))


def _is_table(rows: list[Any]) -> bool:
    """Check whether a list has several objects with the same few keys, and only simple values."""
    return len(rows) > 1 and all(
        isinstance(row, dict)
        and 0 < len(row) <= COLUMNS_MAX
        and row.keys() == rows[0].keys()
        and all(map(_is_simple, row.values()))
        for row in rows
    )


def _is_simple(value: Any) -> bool:
    """Check whether a value fits into one cell: it is no object, list, image or text of several lines."""
    if isinstance(value, str):
        return not ("\n" in value or parse_image(value))
    return not isinstance(value, dict | list)


def format_path(steps: Sequence[str | int]) -> str:
    """Return the `PayloadField.path` of the value that these keys and indexes lead to."""
    path = "".join(f"[{step}]" if isinstance(step, int) else f".{_format_key(step)}" for step in steps)
    return path.removeprefix(".")


def _format_key(name: str) -> str:
    return name if _PLAIN_NAME.fullmatch(name) else _to_json(name)


def _to_json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)
