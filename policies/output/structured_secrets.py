"""Find secrets by the keys and flags around them in a JSON document, including JSON inside strings. Pure.

A pattern finds only values that look like a secret. A password that a person chose looks like any other word, and
would be released. This module finds values that the document itself calls secret: below a key such as `passwords`, in
a column named `password`, in a pair of a header and its value, or beside `"sensitive": true`.

    >>> list(find_named_secrets({"env": [{"name": "DB_PASS", "value": "sunshine"}, {"name": "TZ", "value": "Asia"}]}))
    [(('env', 0, 'value'), None, None)]

Placeholders and sentences about passwords are not reported. `text_secrets` does the same job for plain text.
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
"""Maps a field of a Terraform plan to its mask: a document of the same shape, with `true` at each sensitive value."""
_MARKABLE: Final = frozenset({*naming.VALUE_FIELDS, *_MASKS, "data", "stringdata", "attributes", "auth"})
"""Fields whose own name is harmless, but which another field of the same record can declare secret."""
TIMESTAMP_DIGITS_MIN: Final = 10
_JSON_START: Final = re.compile(r"\s*[\[{]")
"""Matches the start of a JSON object or array: ` {`."""
_JSON_LINE: Final = re.compile(r'(?m)^(?:[^\n"\[{]{0,200}[0-9][\t:|\u2192-]|[+-])?(\[?\{".*[\]}])\r?$')
"""Matches a line of JSON (group 1), also after a line number, a file name or a diff marker: `app.log:12:{"a": 1}`."""
_JSON_SCALAR: Final = re.compile(r'"((?>[^"\\]++|\\.)*+)"(\s*:)?|[^\s,:\[\]{}"]+')
"""Matches a string, a number or a constant in JSON: `"text"`, `12`. Group 2 is set for a key: `"name":`."""
_JSON_CHARACTER: Final = re.compile(r"(?i)\\ud[89ab]..\\ud[c-f]..|\\u....|\\.|.", re.DOTALL)
r"""Matches the JSON for one character of a string: `a`, `\n`, `\u00e9`, or a surrogate pair."""
_KEY_BEGIN: Final = re.compile(r"-----BEGIN [A-Z0-9 ]*PRIVATE KEY")
"""Matches the first line of a private key: `-----BEGIN RSA PRIVATE KEY`."""
_KEY_END: Final = "-----END"


def find_named_secrets(document: Any) -> Iterator[SecretLocation]:
    """Yield the location of each secret in a document as `json.loads` returns it."""
    return _find_in_value(document, (), 0, None)


def _find_in_value(value: Any, path: Path, depth: int, validator: SecretValidator | None) -> Iterator[SecretLocation]:
    """Yield the secrets in a value.

    ``validator`` comes from the names above the value, and is None if they suggest no secret. Nested values inherit
    it unless their own name says otherwise. ``depth``
    counts the JSON strings that enclose the value.
    """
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
    if isinstance(value, str):
        return '"' in value or "-----" in value
    return isinstance(value, (dict, list))


@lru_cache(maxsize=4096)
def _is_relevant_name(name: str) -> bool:
    return naming.normalize_field_name(name) in _MARKABLE or choose_validator(name) is not None


def _find_in_mapping(
    value: dict[str, Any], path: Path, depth: int, validator: SecretValidator | None
) -> Iterator[SecretLocation]:
    """Yield the secrets in the fields of an object."""
    headers: list[list[str]] | None = None
    for name, item in value.items():
        field_validator = None if validator is None else choose_child_validator(str(path[-1]), validator, name)
        if _is_relevant_name(name[-naming.CACHED_NAME_CHARS_MAX :]) and field_validator is not marked_secret:
            field_validator = _choose_field_validator(value, name) or field_validator
            yield from _find_in_masked(item, _get_terraform_mask(value, name), (*path, name))
        if field_validator is not None or _may_hold_secrets(item):
            yield from _find_in_value(item, (*path, name), depth, field_validator)
        if isinstance(item, list) and list in map(type, item):
            # The item may be the rows of a table whose header is another field: {"columns": [...], "rows": [[...]]}.
            if headers is None:
                headers = list(filter(_is_header, value.values()))
            for names in headers:
                if item is not names:
                    yield from _find_in_rows(names, item, (*path, name), 0)


def _choose_field_validator(record: dict[str, Any], name: str) -> SecretValidator | None:
    """Choose the validator for a field from its own name and the record's other fields; None if it is no secret."""
    if name in naming.SECRET_DATA and (record.get("kind") == "Secret" or record.get("type") == "Opaque"):
        return marked_secret
    if name.lower() == "auth" and isinstance(record[name], dict):
        return password_not_words
    validator = choose_validator(name)
    is_value_field = len(name) < 20 and naming.normalize_field_name(name) in naming.VALUE_FIELDS
    if name != "data" and not is_value_field:
        return validator
    # A generic name such as `value` says nothing, so look for a flag, a type or a name in the other fields.
    for other_name, item in islice(record.items(), RECORD_FIELDS_MAX):
        field = naming.normalize_field_name(other_name)
        content = item[:200].lower() if isinstance(item, str) else item
        if field.removeprefix("is") in naming.MARK_FIELDS and content in (True, "true", "yes"):
            return marked_secret
        if name == "data" or not isinstance(item, str):
            continue
        has_secret_type = field == "type" and content in naming.SECRET_TYPES
        if has_secret_type or ".vault.azure.net/secrets/" in content:
            # If the value itself is the address in Azure Key Vault, it only refers to a secret.
            return None if other_name == name else marked_secret
        if validator is None and field in naming.NAME_FIELDS:
            validator = naming.choose_record_validator(item)
    return validator


def _get_terraform_mask(record: dict[str, Any], name: str) -> Any:
    """Return Terraform's sensitivity mask for a field, or None if the field has no mask.

    A mask is `True`, or a document with the same shape as the field. A state file lists the paths of the sensitive
    attributes instead, and this function converts those paths to a mask.
    """
    if name == "attributes" and isinstance(paths := record.get("sensitive_attributes"), list):
        steps = [path[0] for path in paths if isinstance(path, list) and path and isinstance(path[0], dict)]
        return {str(step.get("value")): True for step in steps}
    return record.get(_MASKS[name]) if name in _MASKS else None


def _find_in_masked(value: Any, mask: Any, path: Path) -> Iterator[SecretLocation]:
    """Yield the secrets in the parts of a value for which Terraform's mask is true."""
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
    """Yield the secrets in a list, which may be a table, the lines of a file, or pairs of a name and a value."""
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
            for line_index in range(index - _count_key_lines_above(value, index), index):
                yield (*path, line_index), None, None
            yield from _find_in_value(item, item_path, depth, validator)
        elif isinstance(item, list) and len(item) == 2 and isinstance(item[0], str) and choose_validator(item[0]):
            yield from _find_in_value(item[1], (*item_path, 1), depth, choose_validator(item[0]))
        else:
            yield from _find_in_value(item, item_path, depth, validator)


def _count_key_lines_above(items: list[Any], end_index: int) -> int:
    """Count the items directly before the END line of a private key that are lines of that key."""
    items_above = (items[index] for index in reversed(range(end_index)))
    lines_above = takewhile(lambda item: isinstance(item, str), items_above)
    return len(find_key_lines(line.encode("utf-8", "replace") for line in lines_above))


def _is_header(names: Any) -> bool:
    """Check whether a list holds column names, at least one of which is the name of a secret."""
    if not isinstance(names, list) or len(names) < 2 or not all(isinstance(name, str) for name in names):
        return False
    if names[0].isdigit() and len(names[0]) >= TIMESTAMP_DIGITS_MIN:
        return False  # This is a log's record, such as `["1798550765179000000", "missing password"]`.
    if len(names) == 2:
        # `["password", "hunter2"]` is a name and its value, so only the second item can make a pair a header.
        return choose_validator(names[1]) is not None
    return any(map(choose_validator, names))


def _find_in_rows(names: list[str], rows: list[Any], path: Path, first: int) -> Iterator[SecretLocation]:
    """Yield the secrets in the rows from index ``first`` on. ``names`` are the names of the columns."""
    validators: dict[int, SecretValidator] = {}
    for column, name in enumerate(names):
        if validator := choose_validator(name):
            validators[column] = validator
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
    # `json.loads` reports no positions. The n-th path therefore gets its position from the n-th scalar in the text.
    scalars = (match for match in _JSON_SCALAR.finditer(text) if not match[2])
    for path, scalar in zip(paths, scalars, strict=False):
        scalar_start, scalar_end = scalar.span(scalar.lastindex or 0)  # a string without its quotes
        offsets: list[int] = []
        for start, end in secrets.get(path, ()):
            if start is None or end is None:
                yield scalar_start, scalar_end
                continue
            if not offsets:
                # The secret's span counts decoded characters, but an escape takes several characters of the text.
                offsets = [match.start() for match in _JSON_CHARACTER.finditer(text, scalar_start, scalar_end)]
                offsets.append(scalar_end)
            if end < len(offsets):
                yield offsets[start], offsets[end]
            else:
                yield scalar_start, scalar_end


def _iter_scalar_paths(value: Any, path: Path) -> Iterator[Path]:
    """Yield the path of each scalar in text order. Objects are tuples of pairs, so that a repeated key counts."""
    if isinstance(value, tuple | list):
        children = value if isinstance(value, tuple) else enumerate(value)
        for step, item in children:
            yield from _iter_scalar_paths(item, (*path, step))
    else:
        yield path
