"""Check the JSON Schema of an action for unsupported or invalid keywords, and say what to write instead. Pure.

Without this check, a misspelled keyword would be ignored, and the schema would accept more than its author expects:

    >>> list(find_schema_problems({"type": "string", "maxLenght": 80}))
    [(('maxLenght',), '`maxLenght` is not a keyword of JSON Schema', 'did you mean `maxLength`?')]

`payload_schema` validates payloads against the schemas that pass.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator, Mapping
from functools import lru_cache, partial
from itertools import count
from typing import Any, Final

import re2

from sluicegate.files.faults import suggest

DIALECT: Final = "https://json-schema.org/draft/2020-12/schema"
PATTERN: Final = "pattern"
PATTERN_BYTES_MAX: Final = 1 << 20
"""How much memory RE2 may use for one pattern; larger patterns are refused."""
SHOWN_CHARS_MAX: Final = 80
"""How many characters of a value a message shows."""

Problem = tuple[tuple[str | int, ...], str, str]
"""The path in the schema, the message and the fix."""

_HUGE_REPEAT: Final = re.compile(r"\{[0-9]*,?[0-9]{5}")
_PLAIN_NAME: Final = re.compile(r"[\w.-]+")
"""A name that needs no escapes in a reference."""
_TYPES: Final = ("array", "boolean", "integer", "null", "number", "object", "string")
# The supported keywords, grouped by the kind of value that they take.
_SCHEMA: Final = frozenset(
    {"additionalProperties", "contains", "contentSchema", "else", "if", "items", "not", "propertyNames", "then"}
)
_SCHEMAS: Final = frozenset({"allOf", "anyOf", "oneOf", "prefixItems"})
_NAMED_SCHEMAS: Final = frozenset({"$defs", "dependentSchemas", "properties"})
_NUMBER: Final = frozenset({"exclusiveMaximum", "exclusiveMinimum", "maximum", "minimum"})
_COUNT: Final = frozenset(
    {
        *("maxContains", "maxItems", "maxLength", "maxProperties"),
        *("minContains", "minItems", "minLength", "minProperties"),
    }
)
_FLAG: Final = frozenset({"deprecated", "readOnly", "uniqueItems", "writeOnly"})
_TEXT: Final = frozenset({"$comment", "contentEncoding", "contentMediaType", "description", "format", PATTERN, "title"})
_LIST: Final = frozenset({"enum", "examples"})
_ANYTHING: Final = frozenset({"const", "default"})
_OTHER: Final = frozenset({"$schema", "dependentRequired", "multipleOf", "required", "type"})
SUPPORTED_KEYWORDS: Final = (
    _SCHEMA | _SCHEMAS | _NAMED_SCHEMAS | _NUMBER | _COUNT | _FLAG | _TEXT | _LIST | _ANYTHING | _OTHER
)
_FIX_INLINE: Final = "put the schema under `$defs` at the top, and write `$ref: '#/$defs/NAME'`"
_NO_CHECK: Final = (_TEXT | _FLAG | {"$defs", "$schema", "default", "examples"}) - {PATTERN, "uniqueItems"}
"""Keywords that do not restrict a value, such as `description`."""
INLINED_PARTS_MAX: Final = 10_000
INLINED_DEPTH_MAX: Final = 40
"""The maximum number and nesting depth of subschemas after the references of a payload schema are inlined."""
_FIX_REMOVE: Final = "remove it; it has no effect"
UNSUPPORTED_KEYWORDS: Final = {
    **dict.fromkeys(("$ref", "$dynamicRef", "$recursiveRef"), _FIX_INLINE),
    **dict.fromkeys(("$id", "$anchor", "$dynamicAnchor", "$recursiveAnchor"), _FIX_REMOVE),
    "$vocabulary": f"remove it; use the keywords of {DIALECT}",
    "patternProperties": "name them in `properties`; `additionalProperties` covers all others",
    "unevaluatedProperties": "write `additionalProperties` beside all `properties`",
    "unevaluatedItems": "write `items` beside `prefixItems`",
    "additionalItems": "write `prefixItems` and `items`",
    "dependencies": "write `dependentRequired` or `dependentSchemas`",
    "definitions": _FIX_INLINE,
}
"""Keywords of JSON Schema that are not supported, and what to write instead."""


def find_schema_problems(schema: Any) -> Iterator[Problem]:
    """Yield all faults in a payload schema, each with its path."""
    problems = list(_check_schema(schema, (), _definitions(schema)))
    yield from problems
    if not problems:
        try:
            inline_references(schema)
        except ValueError as error:
            yield ("$defs",), str(error), "write a schema that is smaller, and that does not contain itself"


def _definitions(schema: Any) -> dict[str, Any]:
    """Return the schemas under the top-level `$defs`, each under its reference, such as `#/$defs/Order`."""
    named = schema.get("$defs") if isinstance(schema, dict) else None
    if not isinstance(named, dict):
        return {}
    return {f"#/$defs/{name}": part for name, part in named.items() if _PLAIN_NAME.fullmatch(name)}


def inline_references(schema: Any) -> Any:
    """Return the schema as a tree, with each `$ref` replaced by its definition. The keywords must be valid.

    Raises:
        ValueError: A definition contains itself, or the tree would be too large.
    """
    definitions = _definitions(schema)
    part_counter = count(1)

    def inline(part: Any, references: tuple[str, ...], depth: int) -> Any:
        if references and (next(part_counter) > INLINED_PARTS_MAX or depth > INLINED_DEPTH_MAX):
            limits = f"{INLINED_PARTS_MAX} schemas or {INLINED_DEPTH_MAX} levels"
            raise ValueError(f"the references of this payload schema stand for more than {limits}")
        if isinstance(part, bool):
            return part
        inner = partial(inline, references=references, depth=depth + 1)
        tree = dict(part)
        for keyword, value in part.items():
            if keyword in _SCHEMA:
                tree[keyword] = inner(value)
            elif keyword in _SCHEMAS:
                tree[keyword] = [inner(item) for item in value]
            elif keyword in _NAMED_SCHEMAS and keyword != "$defs":
                tree[keyword] = {name: inner(item) for name, item in value.items()}
        if (reference := tree.pop("$ref", None)) is None:
            return tree
        if reference in references:
            raise ValueError(f"`{_truncate(reference)}` contains itself")
        target = inline(definitions[reference], (*references, reference), depth + 1)
        # Keywords beside a `$ref` apply in addition to the definition.
        return target if tree.keys() <= _NO_CHECK else tree | {"allOf": [*tree.get("allOf", ()), target]}

    return inline(schema, (), 0) if definitions else schema


def _check_schema(schema: Any, path: tuple[str | int, ...], definitions: Container[str]) -> Iterator[Problem]:
    if isinstance(schema, bool):
        return
    if not isinstance(schema, dict):
        yield path, f"{_format_value(schema)} is not a schema", "write a mapping of keywords, `true` or `false`"
        return
    for key, value in schema.items():
        keyword_path = (*path, key)
        if key == "$ref" and isinstance(value, str) and value.startswith("#/$defs/"):
            if value not in definitions:
                yield keyword_path, f"{_format_value(value)} names no definition", _FIX_INLINE
        elif key in UNSUPPORTED_KEYWORDS:
            yield keyword_path, f"`{key}` is not supported in a payload schema", UNSUPPORTED_KEYWORDS[key]
        elif key not in SUPPORTED_KEYWORDS:
            if not key.startswith("x-"):
                yield (
                    keyword_path,
                    f"`{_truncate(key)}` is not a keyword of JSON Schema",
                    suggest(key, SUPPORTED_KEYWORDS),
                )
        elif key == "$schema":
            if path or value not in (DIALECT, f"{DIALECT}#"):
                yield (
                    keyword_path,
                    "`$schema` is allowed only at the top of a payload schema",
                    f"remove it, or write `{DIALECT}` there",
                )
        else:
            yield from _check_keyword(key, value, keyword_path, definitions)


def _check_keyword(key: str, value: Any, path: tuple[str | int, ...], definitions: Container[str]) -> Iterator[Problem]:
    """Yield the faults in the value of a supported keyword."""
    if key in _SCHEMA:
        yield from _check_schema(value, path, definitions)
    elif key in _SCHEMAS:
        if not isinstance(value, list) or not value:
            yield path, f"`{key}` must be a list of schemas", "write at least one schema, after `- `"
            return
        for index, child in enumerate(value):
            yield from _check_schema(child, (*path, index), definitions)
    elif key in _NAMED_SCHEMAS:
        if not isinstance(value, dict):
            yield path, f"`{key}` must be a mapping of names to schemas", "write `name: schema` below it"
            return
        for name, child in value.items():
            yield from _check_schema(child, (*path, name), definitions)
    elif key == "dependentRequired" and isinstance(value, dict):
        for name, child in value.items():
            yield from _report_unless(_is_name_list(child), (*path, name), child, "list each name once, as in `[a, b]`")
    else:
        fix = _suggest_value_fix(key, value)
        yield from _report_unless(fix is None, path, value, fix or "")
        if key == PATTERN and isinstance(value, str) and compile_regex(value) is None:
            fix = "do not use look-arounds, back-references or large repetitions"
            yield path, f"the pattern {_format_value(value)} is not valid RE2", fix


def _suggest_value_fix(key: str, value: Any) -> str | None:
    """Return what to write instead of an invalid value; None when the value is valid."""
    if key in _NUMBER:
        return None if is_number(value) else "write a number"
    if key == "multipleOf":
        return None if is_number(value) and value > 0 else "write a number above 0"
    if key in _COUNT:
        is_count = is_number(value) and value >= 0 and (isinstance(value, int) or value.is_integer())
        return None if is_count else "write a whole number, 0 or more"
    if key in _FLAG:
        return None if isinstance(value, bool) else "write `true` or `false`"
    if key in _TEXT:
        return None if isinstance(value, str) else "write text, in quotes"
    if key in _LIST:
        return None if isinstance(value, list) else "write a list"
    if key == "required":
        return None if _is_name_list(value) else "list each name once, as in `[a, b]`"
    if key == "type":
        is_type_list = _is_name_list(value) and bool(value) and set(value) <= set(_TYPES)
        is_valid_type = (isinstance(value, str) and value in _TYPES) or is_type_list
        return None if is_valid_type else f"write one or more of {', '.join(f'`{name}`' for name in _TYPES)}"
    return None if key in _ANYTHING else "write `name: [name]` below it"


def _report_unless(is_valid: bool, path: tuple[str | int, ...], value: Any, fix: str) -> Iterator[Problem]:
    if not is_valid:
        yield path, f"{_format_value(value)} is not a valid value for `{path[-1]}`", fix


def is_number(value: Any) -> bool:
    """Return whether a value is a JSON number. Booleans are not."""
    return isinstance(value, int | float) and not isinstance(value, bool)


def _is_name_list(value: Any) -> bool:
    return isinstance(value, list) and all(isinstance(name, str) for name in value) and len(set(value)) == len(value)


def _truncate(text: str) -> str:
    return text if len(text) <= SHOWN_CHARS_MAX else text[:SHOWN_CHARS_MAX] + "..."


def _format_value(value: Any) -> str:
    if isinstance(value, Mapping):
        return "a mapping"
    return "a list" if isinstance(value, list) else f"`{_truncate(str(value))}`"


@lru_cache(maxsize=256)
def compile_regex(pattern: str) -> Any:
    """Return the pattern compiled with RE2 for UTF-8 bytes; None when RE2 does not accept it."""
    if _HUGE_REPEAT.search(pattern):
        return None  # RE2 treats a repetition that it cannot read as plain text
    options = re2.Options()
    options.log_errors = False
    options.never_capture = True
    options.max_mem = PATTERN_BYTES_MAX
    try:
        return re2.compile(pattern, options)
    except (re2.error, ValueError, OverflowError):
        return None
