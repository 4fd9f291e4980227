"""Find secrets by key names and flags in the structure of a document, also in JSON inside strings. Pure.

Patterns find what looks like a secret. This finds whole values named as one, however they look: below a key
such as `passwords`, in a column `password`, in a pair of a header and its value, beside `"sensitive": true`. A
placeholder or a sentence about passwords is no secret. `text_secrets` does the same for plain text.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import lru_cache
from itertools import islice, takewhile
from typing import Any, Final

from sluicegate.policies.output import naming
from sluicegate.policies.output.key_tails import KEY_END, find_key_lines
from sluicegate.policies.output.naming import SecretValidator, choose_child_validator, choose_validator, is_secret
from sluicegate.policies.output.secret_validators import Span, marked_secret, password_not_words

Path = tuple[str | int, ...]
SecretLocation = tuple[Path, int | None, int | None]
"""The path of a value, and the start and end of the secret in it; None for the whole value."""

RECORD_FIELDS_MAX: Final = 200
"""How many fields of a record are searched for the name or the mark of its value."""
NESTED_MAX: Final = 3
"""How deeply JSON may be nested inside JSON strings."""

_MASKS: Final = {"values": "sensitive_values", "before": "before_sensitive", "after": "after_sensitive"}
"""Terraform marks values in a second document of the same shape."""
_MARKABLE: Final = frozenset({*naming.VALUE_FIELDS, *_MASKS, "data", "stringdata", "attributes", "auth"})
_JSON_START: Final = re.compile(r"\s*[\[{]")
_JSON_LINE: Final = re.compile(r'(?m)^(?:[^\n"\[{]{0,200}[0-9][\t:|\u2192-]|[+-])?(\[?\{".*[\]}])\r?$')
"""A line of JSON, also behind a line number, grep's file name or a diff marker."""
_JSON_SCALAR: Final = re.compile(r'"((?>[^"\\]++|\\.)*+)"(\s*:)?|[^\s,:\[\]{}"]+')
_JSON_CHARACTER: Final = re.compile(r"(?i)\\ud[89ab]..\\ud[c-f]..|\\u....|\\.|.", re.DOTALL)
_KEY_BEGIN: Final = re.compile(r"-----BEGIN [A-Z0-9 ]*PRIVATE KEY")
_KEY_END: Final = "-----END"


def find_named_secrets(document: Any) -> Iterator[SecretLocation]:
    """Yield the location of each secret in a document as `json.loads` returns it."""
    return _find_in_value(document, (), 0, None)


def _find_in_value(value: Any, path: Path, depth: int, validator: SecretValidator | None) -> Iterator[SecretLocation]:
    """Yield the secrets in a value. All that passes ``validator`` is secret, unless its own name says otherwise."""
    if isinstance(value, str):
        if validator is not None and is_secret(value, validator):
            yield path, None, None
        elif depth < NESTED_MAX:
            for start, end in _find_in_text(value, depth):
                yield path, start, end
    elif isinstance(value, dict):
        yield from _find_in_mapping(value, path, depth, validator)
    elif isinstance(value, list):
        yield from _find_in_list(value, path, depth, validator)
    elif validator is marked_secret and value is not None and not isinstance(value, bool):
        yield path, None, None


def _may_hold_secrets(value: Any) -> bool:
    """Check quickly whether a value without a relevant name is a container, JSON, or a line of a private key."""
    return '"' in value or "-----" in value if isinstance(value, str) else isinstance(value, (dict, list))


@lru_cache(maxsize=4096)
def _is_relevant_name(name: str) -> bool:
    return naming.normalize_field_name(name) in _MARKABLE or choose_validator(name) is not None


def _find_in_mapping(
    value: dict[str, Any], path: Path, depth: int, validator: SecretValidator | None
) -> Iterator[SecretLocation]:
    columns: list[list[str]] | None = None
    for name, item in value.items():
        field_validator = None if validator is None else choose_child_validator(str(path[-1]), validator, name)
        if _is_relevant_name(name[-naming.CACHED_NAME_CHARS_MAX :]) and field_validator is not marked_secret:
            field_validator = _choose_field_validator(value, name) or field_validator
            yield from _find_in_masked(item, _get_terraform_mask(value, name), (*path, name))
        if field_validator is not None or _may_hold_secrets(item):
            yield from _find_in_value(item, (*path, name), depth, field_validator)
        if isinstance(item, list) and list in map(type, item):
            columns = list(filter(_is_header, value.values())) if columns is None else columns
            for names in columns:
                if item is not names:
                    yield from _find_in_rows(names, item, (*path, name), 0)


def _choose_field_validator(record: dict[str, Any], name: str) -> SecretValidator | None:
    """Choose the validator for a field from its own name and the record's other fields; None if it is no secret."""
    if name in naming.SECRET_DATA and (record.get("kind") == "Secret" or record.get("type") == "Opaque"):
        return marked_secret
    if name.lower() == "auth" and isinstance(record[name], dict):
        return password_not_words
    validator = choose_validator(name)
    if name == "data" or (len(name) < 20 and naming.normalize_field_name(name) in naming.VALUE_FIELDS):
        for other, item in islice(record.items(), RECORD_FIELDS_MAX):
            field, flag = naming.normalize_field_name(other), item[:200].lower() if isinstance(item, str) else item
            if field.removeprefix("is") in naming.MARK_FIELDS and flag in (True, "true", "yes"):
                return marked_secret
            if isinstance(item, str) and name != "data":
                if (field == "type" and flag in naming.SECRET_TYPES) or ".vault.azure.net/secrets/" in flag:
                    return marked_secret if other != name else None
                if field in naming.NAME_FIELDS:
                    validator = validator or naming.choose_record_validator(item)
    return validator


def _get_terraform_mask(record: dict[str, Any], name: str) -> Any:
    """Return Terraform's sensitivity mask for a field: true, or a document of its shape. A state lists paths."""
    if name == "attributes" and isinstance(paths := record.get("sensitive_attributes"), list):
        steps = [path[0] for path in paths if isinstance(path, list) and path and isinstance(path[0], dict)]
        return {str(step.get("value")): True for step in steps}
    return record.get(_MASKS[name]) if name in _MASKS else None


def _find_in_masked(value: Any, mask: Any, path: Path) -> Iterator[SecretLocation]:
    if mask is True:
        yield from _find_in_value(value, path, NESTED_MAX, marked_secret)
    elif isinstance(mask, dict) and isinstance(value, dict):
        for name, item in value.items():
            yield from _find_in_masked(item, mask.get(name), (*path, name))
    elif isinstance(mask, list) and isinstance(value, list):
        for index, (item, inner) in enumerate(zip(value, mask, strict=False)):
            yield from _find_in_masked(item, inner, (*path, index))


def _find_in_list(
    value: list[Any], path: Path, depth: int, validator: SecretValidator | None
) -> Iterator[SecretLocation]:
    in_private_key = False
    if value and _is_header(value[0]):
        yield from _find_in_rows(value[0], value, path, 1)
    for index, item in enumerate(value):
        if validator is None and not in_private_key and not _may_hold_secrets(item):
            continue
        item_path = (*path, index)
        if isinstance(item, str) and (in_private_key or _KEY_BEGIN.search(item)):
            in_private_key = _KEY_END not in item
            yield item_path, None, None
        elif isinstance(item, str) and _KEY_END in item and KEY_END.search(item.encode("utf-8", "replace")):
            above = takewhile(lambda line: isinstance(line, str), (value[at] for at in reversed(range(index))))
            count = len(find_key_lines(line.encode("utf-8", "replace") for line in above))
            yield from (((*path, at), None, None) for at in range(index - count, index))
            yield from _find_in_value(item, item_path, depth, validator)
        elif isinstance(item, list) and len(item) == 2 and isinstance(item[0], str) and choose_validator(item[0]):
            yield from _find_in_value(item[1], (*item_path, 1), depth, choose_validator(item[0]))
        else:
            yield from _find_in_value(item, item_path, depth, validator)


def _is_header(names: Any) -> bool:
    """Whether a list holds names of columns, one of them a secret's. Two texts may also be a name and its value."""
    if not isinstance(names, list) or len(names) < 2 or not all(isinstance(name, str) for name in names):
        return False
    return any(map(choose_validator, names if len(names) > 2 else names[1:]))


def _find_in_rows(names: list[str], rows: list[Any], path: Path, first: int) -> Iterator[SecretLocation]:
    validators = {
        column: validator for column, name in enumerate(names) if (validator := choose_validator(name)) is not None
    }
    for index, row in enumerate(rows[first:], first):
        if isinstance(row, list) and len(row) == len(names):
            for column, validator in validators.items():
                if isinstance(row[column], str) and is_secret(row[column], validator):
                    yield (*path, index, column), None, None


def _find_in_text(text: str, depth: int) -> Iterator[Span]:
    """Yield the character spans of the secrets in a text that is JSON, or has lines that are."""
    if _JSON_START.match(text) and (spans := list(_find_in_json(text, depth))):
        yield from spans
    elif '{"' in text:
        whole_length = len(text.strip())
        for line in _JSON_LINE.finditer(text):
            if len(line[1]) < whole_length:  # else it was parsed above
                offset = line.start(1)
                yield from ((offset + start, offset + end) for start, end in _find_in_json(line[1], depth))


def _find_in_json(text: str, depth: int) -> Iterator[Span]:
    """Yield the character spans of the secrets in a JSON text."""
    secrets: dict[Path, list[tuple[int | None, int | None]]] = {}
    try:
        for path, start, end in _find_in_value(json.loads(text), (), depth + 1, None):
            secrets.setdefault(path, []).append((start, end))
        paths = list(_iter_scalar_paths(json.loads(text, object_pairs_hook=tuple), ())) if secrets else []
    except (ValueError, RecursionError):
        return
    for path, scalar in zip(paths, (match for match in _JSON_SCALAR.finditer(text) if not match[2]), strict=False):
        match_span, offsets = scalar.span(scalar.lastindex or 0), list[int]()
        for start, end in secrets.get(path, ()):
            if start is None or end is None:
                yield match_span
                continue
            offsets = offsets or [
                *(match.start() for match in _JSON_CHARACTER.finditer(text, *match_span)),
                match_span[1],
            ]
            yield (offsets[start], offsets[end]) if end < len(offsets) else match_span


def _iter_scalar_paths(value: Any, path: Path) -> Iterator[Path]:
    """Yield the path of each scalar in text order. Objects are tuples of pairs, so that a repeated key counts."""
    if isinstance(value, tuple | list):
        for step, item in value if isinstance(value, tuple) else enumerate(value):
            yield from _iter_scalar_paths(item, (*path, step))
    else:
        yield path
