"""A payload as people read it: values, code, tables and images, compared with an earlier one. Pure.

Nothing is left out. What cannot be laid out is shown as its exact text.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final, Literal

import msgspec

from sluicegate.web.review.differences import Comparer, Line, excerpts
from sluicegate.web.review.images import Image, image_in

LINES_MAX: Final = 5_000
COLUMNS_MAX: Final = 8
IMAGES_MAX: Final = 8
PATH_CHARS_MAX: Final = 200
SHORT_CHARS_MAX: Final = 100
_PLAIN_NAME: Final = re.compile(r"[A-Za-z0-9_-]+")
_ESCAPE: Final = re.compile(r"\\(.)")


class Field(msgspec.Struct):
    """One value and its path. The lines of a table are its rows, with a line end between cells."""

    path: str
    kind: Literal["value", "code", "table", "image"]
    texts: list[str]
    columns: tuple[str, ...] = ()
    image: Image | None = None
    lines: list[Line] = []
    """``texts`` compared with those of the earlier payload."""
    removed: bool = False
    """Whether only the earlier payload has it."""

    @property
    def excerpts(self) -> list[list[Line]]:
        """The changes of a long text, to show before all of it."""
        return excerpts(self.lines)


def laid_out(now: str, before: str | None = None) -> list[Field]:
    """The fields of a text of a `Request`, then those that only ``before`` has; none if it cannot be laid out."""
    fields, comparer = _read(now), Comparer()
    earlier = {(each.path, each.kind, each.columns): each for each in _read(before or "")} if fields else {}
    compares = bool(earlier)
    for each in fields:
        old = earlier.pop((each.path, each.kind, each.columns), None)
        each.lines = comparer.lines(each.texts, old.texts if old else [] if compares else None)
    for each in earlier.values():
        each.lines, each.removed = comparer.lines([], each.texts), True
    return [*fields, *earlier.values()]


def _read(text: str) -> list[Field]:
    if text.count("\n") + text.count("\\n") > LINES_MAX:
        return []
    # Hidden characters are spelt out in this text. Parsing must not bring them back.
    spelt = _ESCAPE.sub(lambda found: "\\\\u" if found[1] == "u" else found[0], text)
    try:
        fields = list(_fields("", json.loads(spelt, object_pairs_hook=_object)))
    except (ValueError, RecursionError):
        return []
    return fields if sum(each.kind == "image" for each in fields) <= IMAGES_MAX else []


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise ValueError("two names look the same, so one value would hide the other")
    return found


def _fields(path: str, value: Any) -> Iterator[Field]:
    opens = bool(value) and len(path) <= PATH_CHARS_MAX
    if isinstance(value, str) and (image := image_in(value)):
        yield Field(path, "image", [image.digest], image=image)
    elif isinstance(value, str) and "\n" in value:
        yield Field(path, "code", value.replace("\t", "⇥   ").replace("\r", "␍").split("\n"))
    elif isinstance(value, dict) and opens:
        for name, each in value.items():
            yield from _fields(f"{path}.{_name(name)}" if path else _name(name), each)
    elif isinstance(value, list) and _is_table(value):
        rows = ["\n".join(_json(row[name]) for name in value[0]) for row in value]
        yield Field(path, "table", rows, tuple(map(_name, value[0])))
    elif isinstance(value, list) and opens and not all(map(_is_simple, value)):
        for at, each in enumerate(value):
            yield from _fields(f"{path}[{at}]", each)
    elif isinstance(value, list) and len(_json(value)) > SHORT_CHARS_MAX:
        yield Field(path, "table", [_json(each) for each in value])
    else:
        yield Field(path, "value", [_json(value)])


def _is_table(rows: list[Any]) -> bool:
    return len(rows) > 1 and all(
        isinstance(row, dict)
        and 0 < len(row) <= COLUMNS_MAX
        and row.keys() == rows[0].keys()
        and all(map(_is_simple, row.values()))
        for row in rows
    )


def _is_simple(value: Any) -> bool:
    return not ("\n" in value or image_in(value)) if isinstance(value, str) else not isinstance(value, dict | list)


def _name(name: str) -> str:
    return name if _PLAIN_NAME.fullmatch(name) else _json(name)


def _json(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)
