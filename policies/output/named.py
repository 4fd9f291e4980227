"""Find the secrets that the structure of a document names or marks, also of JSON in a text. Pure.

Patterns find what looks like a secret. This finds what is called one, to its very end, however it looks: below a key
such as `passwords`, in a column `password`, in a pair of a header and its value, beside `"sensitive": true`. A
placeholder or a sentence about passwords is no secret. `lines` does the same for texts.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import lru_cache
from itertools import islice
from typing import Any, Final

from sluicegate.policies.output import naming
from sluicegate.policies.output.naming import Test, is_secret, proof_below, proof_for
from sluicegate.policies.output.secrecy import Span, marked, no_name

Path = tuple[str | int, ...]
Named = tuple[Path, int | None, int | None]
"""Where a secret is: the path of a value, and the characters of it, or None for all."""

RECORD_FIELDS_MAX: Final = 200
"""How many fields of a record are searched for the name or the mark of its value."""
NESTED_MAX: Final = 3
"""How deeply JSON may stand as text in texts of JSON."""

_MASKS: Final = {"values": "sensitive_values", "before": "before_sensitive", "after": "after_sensitive"}
"""Terraform marks values in a second document of the same shape."""
_MARKABLE: Final = frozenset({*naming.VALUE_FIELDS, *_MASKS, "data", "stringdata", "attributes", "auth"})
_JSON_START: Final = re.compile(r"\s*[\[{]")
_JSON_SCALAR: Final = re.compile(r'"((?:[^"\\]++|\\.)*+)"(\s*:)?|[^\s,:\[\]{}"]+')
_JSON_CHARACTER: Final = re.compile(r"(?i)\\ud[89ab]..\\ud[c-f]..|\\u....|\\.|.", re.DOTALL)
_KEY_BEGIN: Final = re.compile(r"-----BEGIN [A-Z0-9 ]*PRIVATE KEY")
_KEY_END: Final = "-----END"


def named_secrets(document: Any) -> Iterator[Named]:
    """Each secret in a document as `json.loads` returns it."""
    return _look(document, (), 0, None)


def _look(value: Any, path: Path, depth: int, test: Test | None) -> Iterator[Named]:
    """``test``: everything here that passes it is secret, unless its own name says what else it is."""
    if isinstance(value, str):
        if test is not None and is_secret(value, test):
            yield path, None, None
        elif depth < NESTED_MAX and _JSON_START.match(value):
            for start, end in _in_json(value, depth):
                yield path, start, end
    elif isinstance(value, dict):
        yield from _in_mapping(value, path, depth, test)
    elif isinstance(value, list):
        yield from _in_list(value, path, depth, test)
    elif test is marked and value is not None and not isinstance(value, bool):
        yield path, None, None


def _may_hold_secrets(value: Any) -> bool:
    """A quick test for a value without a telling name: whether it is a container, JSON, or a line of a key."""
    return '"' in value or "-----" in value if isinstance(value, str) else isinstance(value, (dict, list))


@lru_cache(maxsize=4096)
def _is_telling(name: str) -> bool:
    return naming.plain(name) in _MARKABLE or proof_for(name) is not None


def _in_mapping(value: dict[str, Any], path: Path, depth: int, test: Test | None) -> Iterator[Named]:
    columns: list[list[str]] | None = None
    for name, item in value.items():
        own = None if test is None else proof_below(str(path[-1]), test, name)
        if _is_telling(name[-naming.KEPT_CHARS_MAX :]) and own is not marked:
            own = _proof_in_record(value, name) or own
            yield from _in_masked(item, _mask_of(value, name), (*path, name))
        if own is not None or _may_hold_secrets(item):
            yield from _look(item, (*path, name), depth, own)
        if isinstance(item, list) and list in map(type, item):
            columns = list(filter(_is_header, value.values())) if columns is None else columns
            for names in columns:
                if item is not names:
                    yield from _in_rows(names, item, (*path, name), 0)


def _proof_in_record(record: dict[str, Any], name: str) -> Test | None:
    """What a field must pass to be a secret, by its own name and by what the other fields say."""
    if name in naming.SECRET_DATA and (record.get("kind") == "Secret" or record.get("type") == "Opaque"):
        return marked
    if name.lower() == "auth" and isinstance(record[name], dict):
        return no_name
    test = proof_for(name)
    if name == "data" or (len(name) < 20 and naming.plain(name) in naming.VALUE_FIELDS):
        for other, item in islice(record.items(), RECORD_FIELDS_MAX):
            field, word = naming.plain(other), item[:200].lower() if isinstance(item, str) else item
            if field.removeprefix("is") in naming.MARK_FIELDS and word in (True, "true", "yes"):
                return marked
            if isinstance(item, str) and name != "data":
                if (field == "type" and word in naming.SECRET_TYPES) or ".vault.azure.net/secrets/" in word:
                    return marked if other != name else None
                if field in naming.NAME_FIELDS:
                    test = test or naming.proof_of_record(item)
    return test


def _mask_of(record: dict[str, Any], name: str) -> Any:
    """Terraform's marks for a field: true, or a document of its shape with true in places. A state lists paths."""
    if name == "attributes" and isinstance(paths := record.get("sensitive_attributes"), list):
        steps = [path[0] for path in paths if isinstance(path, list) and path and isinstance(path[0], dict)]
        return {str(step.get("value")): True for step in steps}
    return record.get(_MASKS[name]) if name in _MASKS else None


def _in_masked(value: Any, mask: Any, path: Path) -> Iterator[Named]:
    if mask is True:
        yield from _look(value, path, NESTED_MAX, marked)
    elif isinstance(mask, dict) and isinstance(value, dict):
        for name, item in value.items():
            yield from _in_masked(item, mask.get(name), (*path, name))
    elif isinstance(mask, list) and isinstance(value, list):
        for index, (item, inner) in enumerate(zip(value, mask, strict=False)):
            yield from _in_masked(item, inner, (*path, index))


def _in_list(value: list[Any], path: Path, depth: int, test: Test | None) -> Iterator[Named]:
    in_key = False
    if value and _is_header(value[0]):
        yield from _in_rows(value[0], value, path, 1)
    for index, item in enumerate(value):
        if test is None and not in_key and not _may_hold_secrets(item):
            continue
        here = (*path, index)
        if isinstance(item, str) and (in_key or _KEY_BEGIN.search(item)):
            in_key = _KEY_END not in item
            yield here, None, None
        elif isinstance(item, list) and len(item) == 2 and isinstance(item[0], str) and proof_for(item[0]):
            yield from _look(item[1], (*here, 1), depth, proof_for(item[0]))
        else:
            yield from _look(item, here, depth, test)


def _is_header(names: Any) -> bool:
    """Whether a list holds names of columns, one of them a secret's. Two texts may also be a name and its value."""
    if not isinstance(names, list) or len(names) < 2 or not all(isinstance(name, str) for name in names):
        return False
    return any(map(proof_for, names if len(names) > 2 else names[1:]))


def _in_rows(names: list[str], rows: list[Any], path: Path, first: int) -> Iterator[Named]:
    tests = {column: test for column, name in enumerate(names) if (test := proof_for(name)) is not None}
    for index, row in enumerate(rows[first:], first):
        if isinstance(row, list) and len(row) == len(names):
            for column, test in tests.items():
                if isinstance(row[column], str) and is_secret(row[column], test):
                    yield (*path, index, column), None, None


def _in_json(text: str, depth: int) -> Iterator[Span]:
    """Where the secrets of a document stand in its text, in characters."""
    secrets: dict[Path, list[tuple[int | None, int | None]]] = {}
    try:
        for path, start, end in _look(json.loads(text), (), depth + 1, None):
            secrets.setdefault(path, []).append((start, end))
        paths = list(_scalar_paths(json.loads(text, object_pairs_hook=tuple), ())) if secrets else []
    except (ValueError, RecursionError):
        return
    for path, scalar in zip(paths, (match for match in _JSON_SCALAR.finditer(text) if not match[2]), strict=False):
        whole, offsets = scalar.span(scalar.lastindex or 0), list[int]()
        for start, end in secrets.get(path, ()):
            if start is None or end is None:
                yield whole
                continue
            offsets = offsets or [*(match.start() for match in _JSON_CHARACTER.finditer(text, *whole)), whole[1]]
            yield (offsets[start], offsets[end]) if end < len(offsets) else whole


def _scalar_paths(value: Any, path: Path) -> Iterator[Path]:
    """The path of each scalar in the order of the text. Objects are tuples of pairs, so that a repeated key counts."""
    if isinstance(value, tuple | list):
        for step, item in value if isinstance(value, tuple) else enumerate(value):
            yield from _scalar_paths(item, (*path, step))
    else:
        yield path
