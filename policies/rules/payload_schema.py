"""Validate a payload against the JSON Schema of its action, in bounded time. Pure.

    >>> schema = PayloadSchema({"properties": {"amount": {"type": "number", "maximum": 500}}})
    >>> schema.find_violation({"amount": 900})
    '`properties.amount.maximum` does not hold'

Agents choose the payloads, so no payload may keep the gate busy for long. Libraries for JSON Schema have no such limit,
which is why we use none. This validator counts its work in steps and stops at `STEPS_MAX`. It does not measure time, so
every machine gives the same answer.

A subset of draft 2020-12 is supported (see `schema_keywords`). The keywords work as in sections 6 and 10 of that draft,
and `format` is not checked. Local references are inlined, so a schema is a tree and never recursive.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from fractions import Fraction
from typing import Any, Final

from sluicegate.policies.parsing.work import spend
from sluicegate.policies.rules.schema_keywords import PATTERN, compile_regex, inline_references, is_number

STEPS_MAX: Final = 1_000_000
"""How many steps one payload may take; a step takes about a microsecond."""
CHARS_PER_STEP: Final = 256
"""How many characters are written or hashed in one step."""
PATH_CHARS_MAX: Final = 300
"""How many characters of a schema path are shown."""
STATES_PER_STEP: Final = 64
"""How many characters times pattern instructions RE2 handles in one step, in the worst case."""

_OMITTED_FROM_PATH: Final = ("", "if")
"""Keywords left out of schema paths: the schema `false`, and `if`, because `then` and `else` are named instead."""
_TYPE_PHRASES: Final = {"array": "an array", "integer": "an integer", "null": "null", "object": "an object"}
"""The types that do not take the article "a"."""

SchemaPath = tuple[str | int, ...]
_Applies = Callable[[Any], bool]
"""Whether a keyword applies to a value: `minLength` only to strings, `items` only to lists."""
_Check = Callable[["_Validation", Any, Any], SchemaPath | None]
"""Checks one keyword. It gets the validation, the keyword's compiled argument, and the value.

It returns None if the value is valid. Otherwise it returns the path of the violation below the keyword, which is `()`
if the value violates the keyword itself.
"""
_Node = tuple[tuple[str, _Applies, _Check, Any], ...]
"""A compiled schema. For each keyword it has the name, the values that it applies to, the check and its argument."""


class _OutOfStepsError(Exception):
    """The schema needs more steps than allowed."""


class PayloadSchema:
    """A compiled JSON Schema."""

    def __init__(self, schema: Mapping[str, Any]) -> None:
        """Compile a schema, which must have passed ``find_schema_problems``."""
        self._schema = inline_references(dict(schema))
        self._node = _compile_node(self._schema)

    def find_violation(self, payload: Any) -> str | None:
        """Describe the first schema violation without quoting the payload; return None if the payload is valid.

        The order of keys in the schema does not matter.
        """
        try:
            path = _Validation().find_violation(self._node, payload)
        except _OutOfStepsError:
            return f"the schema takes more than {STEPS_MAX} steps for it"
        return None if path is None else f"`{'.'.join(map(str, path))[:PATH_CHARS_MAX]}` does not hold"

    def explain_wrong_type(self, payload: Any) -> str | None:
        """Say which type an argument must have, if a wrong type is the first violation; otherwise return None.

        This text is for the model. The log has the text of `find_violation`.

        >>> PayloadSchema({"properties": {"path": {"type": "string"}}}).explain_wrong_type({"path": 3})
        '`path` must be a string'
        """
        try:
            path = _Validation().find_violation(self._node, payload)
        except _OutOfStepsError:
            return None
        if not path or path[-1] != "type" or set(path[:-1:2]) != {"properties"} or len(path) % 2 == 0:
            return None
        expected: Any = self._schema
        for key in path:
            expected = expected[key]
        types = [expected] if isinstance(expected, str) else expected
        argument = ".".join(map(str, path[1::2]))[:PATH_CHARS_MAX]
        return f"`{argument}` must be {' or '.join(_TYPE_PHRASES.get(name, f'a {name}') for name in types)}"


class _Validation:
    """One validation of a payload, with its remaining budget of steps."""

    __slots__ = ("steps_left",)

    def __init__(self) -> None:
        self.steps_left = STEPS_MAX

    def spend(self, steps: int) -> None:
        self.steps_left -= steps
        if self.steps_left < 0:
            raise _OutOfStepsError
        spend(steps)

    def find_violation(self, node: _Node, value: Any) -> SchemaPath | None:
        """Return the path, below this node, of the first keyword that the value violates; None if it is valid."""
        self.spend(1 + len(node))
        for keyword_name, applies, check, argument in node:
            path = check(self, argument, value) if applies(value) else None
            if path is not None:
                return path if keyword_name in _OMITTED_FROM_PATH else (keyword_name, *path)
        return None

    def is_valid(self, node: _Node, value: Any) -> bool:
        return self.find_violation(node, value) is None

    def canonicalize(self, value: Any) -> str:
        """Return a string that is equal for values that JSON Schema treats as equal: 1 and 1.0, but not true."""
        self.spend(1)
        if isinstance(value, str):
            self.spend(len(value) // CHARS_PER_STEP)
            return f'"{len(value)}:{value}'
        if isinstance(value, dict):
            return "{" + "".join(self.canonicalize(key) + self.canonicalize(value[key]) for key in sorted(value)) + "}"
        if isinstance(value, list):
            return "[" + "".join(map(self.canonicalize, value)) + "]"
        if isinstance(value, float) and value.is_integer():
            value = int(value)
        # Hexadecimal, because writing decimal digits of a large number takes quadratic time.
        return f"{value:x}," if isinstance(value, int) and not isinstance(value, bool) else f"{value!r},"


def _compile_node(schema: Any) -> _Node:
    if schema is True:
        return ()
    if schema is False:
        return (("", _always, lambda *_: (), None),)
    rows = ((keyword_name, row) for keyword_name, row in _KEYWORDS.items() if keyword_name in schema)
    return tuple(
        (keyword_name, applies, check, compile_argument(schema))
        for keyword_name, (applies, check, compile_argument) in rows
    )


# --- keywords for any type


def _check_type(validation: _Validation, names: tuple[str, ...], value: Any) -> SchemaPath | None:
    return None if any(_TYPES[name](value) for name in names) else ()


def _always(_: Any) -> bool:
    return True


_TYPES: Final[dict[str, Callable[[Any], bool]]] = {
    "array": lambda value: isinstance(value, list),
    "boolean": lambda value: isinstance(value, bool),
    "integer": lambda value: is_number(value) and (isinstance(value, int) or value.is_integer()),
    "null": lambda value: value is None,
    "number": is_number,
    "object": lambda value: isinstance(value, dict),
    "string": lambda value: isinstance(value, str),
}


def _check_enum(validation: _Validation, allowed: frozenset[str], value: Any) -> SchemaPath | None:
    return None if validation.canonicalize(value) in allowed else ()


def _canonicalize_all(values: Iterable[Any]) -> frozenset[str]:
    return frozenset(map(_Validation().canonicalize, values))


# --- numbers


def _check_multiple_of(validation: _Validation, divisor: int | Fraction, value: Any) -> SchemaPath | None:
    """Check `multipleOf` in decimal: 19.99 is a multiple of 0.01, although its binary form is not."""
    validation.spend(8)
    if isinstance(value, float) and not math.isfinite(value):
        return ()
    if isinstance(divisor, Fraction) and isinstance(value, int) and abs(value) >= _FLOAT_LIMIT:
        return ()  # a number beyond the range of floats is not accepted where fractions are expected
    exact = Fraction(repr(value)) if isinstance(value, float) else value
    return None if exact % divisor == 0 else ()


_FLOAT_LIMIT: Final = 2**1024


def _compile_divisor(schema: Any) -> int | Fraction:
    divisor = schema["multipleOf"]
    return int(divisor) if isinstance(divisor, int) or divisor.is_integer() else Fraction(repr(divisor))


# --- text


def _check_pattern(validation: _Validation, pattern: Any, value: Any) -> SchemaPath | None:
    try:
        text = value.encode()
    except UnicodeEncodeError:
        return ()  # half of a surrogate pair is not valid text
    validation.spend(1 + len(text) * pattern.programsize // STATES_PER_STEP)
    return () if pattern.search(text) is None else None


# --- lists


def _check_unique_items(validation: _Validation, must_be_unique: bool, value: Any) -> SchemaPath | None:
    return None if not must_be_unique or len(set(map(validation.canonicalize, value))) == len(value) else ()


def _check_prefix_items(validation: _Validation, nodes: tuple[_Node, ...], value: Any) -> SchemaPath | None:
    return _check_parts(validation, zip(range(len(nodes)), nodes, value, strict=False))


def _check_items(validation: _Validation, argument: tuple[int, _Node], value: Any) -> SchemaPath | None:
    begin, node = argument
    return _check_values(validation, node, value[begin:])


def _check_contains(validation: _Validation, argument: tuple[_Node, float, float], value: Any) -> SchemaPath | None:
    node, min_count, max_count = argument
    match_count = 0
    for entry in value:
        match_count += validation.is_valid(node, entry)
        if match_count > max_count:
            return ()
    return () if match_count < min_count else None


# --- mappings


def _check_required(validation: _Validation, names: tuple[str, ...], value: Any) -> SchemaPath | None:
    validation.spend(len(names))
    return next(((name,) for name in names if name not in value), None) if isinstance(value, dict) else None


def _check_dependent_required(
    validation: _Validation, dependencies: tuple[tuple[str, tuple[str, ...]], ...], value: Any
) -> SchemaPath | None:
    validation.spend(len(dependencies))
    for name, names in dependencies:
        if name in value and _check_required(validation, names, value) is not None:
            return ()
    return None


def _check_properties(validation: _Validation, nodes: tuple[tuple[str, _Node], ...], value: Any) -> SchemaPath | None:
    validation.spend(len(nodes))
    return _check_parts(validation, ((name, node, value[name]) for name, node in nodes if name in value))


def _check_dependent_schemas(
    validation: _Validation, nodes: tuple[tuple[str, _Node], ...], value: Any
) -> SchemaPath | None:
    validation.spend(len(nodes))
    return _check_parts(validation, ((name, node, value) for name, node in nodes if name in value))


def _check_additional_properties(
    validation: _Validation, argument: tuple[frozenset[str], _Node], value: Any
) -> SchemaPath | None:
    declared_names, node = argument
    validation.spend(len(value))
    return _check_values(validation, node, (child for name, child in value.items() if name not in declared_names))


def _check_property_names(validation: _Validation, node: _Node, value: Any) -> SchemaPath | None:
    return _check_values(validation, node, value)


# --- combinations of schemas


def _check_all_of(validation: _Validation, nodes: tuple[_Node, ...], value: Any) -> SchemaPath | None:
    return _check_parts(validation, ((index, node, value) for index, node in enumerate(nodes)))


def _check_any_of(validation: _Validation, nodes: tuple[_Node, ...], value: Any) -> SchemaPath | None:
    return None if any(validation.is_valid(node, value) for node in nodes) else ()


def _check_one_of(validation: _Validation, nodes: tuple[_Node, ...], value: Any) -> SchemaPath | None:
    match_count = 0
    for node in nodes:
        match_count += validation.is_valid(node, value)
        if match_count > 1:
            return ()
    return None if match_count == 1 else ()


def _check_not(validation: _Validation, node: _Node, value: Any) -> SchemaPath | None:
    return () if validation.is_valid(node, value) else None


def _check_if(validation: _Validation, argument: tuple[_Node, _Node, _Node], value: Any) -> SchemaPath | None:
    condition, then, otherwise = argument
    keyword_name, node = ("then", then) if validation.is_valid(condition, value) else ("else", otherwise)
    path = validation.find_violation(node, value)
    return None if path is None else (keyword_name, *path)


def _check_values(validation: _Validation, node: _Node, values: Iterable[Any]) -> SchemaPath | None:
    """Validate each value against one schema and return the first violation, or None."""
    paths = (validation.find_violation(node, value) for value in values)
    return next((path for path in paths if path is not None), None)


def _check_parts(validation: _Validation, parts: Iterable[tuple[str | int, _Node, Any]]) -> SchemaPath | None:
    for step, node, value in parts:
        path = validation.find_violation(node, value)
        if path is not None:
            return (step, *path)
    return None


# --- factories for the functions that compile a keyword's value


def _raw_compiler(keyword_name: str) -> Callable[[Any], Any]:
    return lambda schema: schema[keyword_name]


def _node_compiler(keyword_name: str) -> Callable[[Any], Any]:
    return lambda schema: _compile_node(schema[keyword_name])


def _node_list_compiler(keyword_name: str) -> Callable[[Any], Any]:
    return lambda schema: tuple(map(_compile_node, schema[keyword_name]))


def _node_map_compiler(keyword_name: str) -> Callable[[Any], Any]:
    return lambda schema: tuple(
        (name, _compile_node(subschema)) for name, subschema in sorted(schema[keyword_name].items())
    )


def _make_bound_check(fails: Callable[[Any, Any], bool]) -> _Check:
    return lambda _, bound, value: () if fails(value, bound) else None


_text, _list, _map = _TYPES["string"], _TYPES["array"], _TYPES["object"]
_KEYWORDS: Final[dict[str, tuple[_Applies, _Check, Callable[[Any], Any]]]] = {
    "type": (
        _always,
        _check_type,
        lambda schema: (schema["type"],) if isinstance(schema["type"], str) else tuple(schema["type"]),
    ),
    "const": (_always, _check_enum, lambda schema: _canonicalize_all([schema["const"]])),
    "enum": (_always, _check_enum, lambda schema: _canonicalize_all(schema["enum"])),
    "minimum": (is_number, _make_bound_check(lambda value, bound: value < bound), _raw_compiler("minimum")),
    "maximum": (is_number, _make_bound_check(lambda value, bound: value > bound), _raw_compiler("maximum")),
    "exclusiveMinimum": (
        is_number,
        _make_bound_check(lambda value, bound: value <= bound),
        _raw_compiler("exclusiveMinimum"),
    ),
    "exclusiveMaximum": (
        is_number,
        _make_bound_check(lambda value, bound: value >= bound),
        _raw_compiler("exclusiveMaximum"),
    ),
    "multipleOf": (is_number, _check_multiple_of, _compile_divisor),
    "minLength": (_text, _make_bound_check(lambda value, bound: len(value) < bound), _raw_compiler("minLength")),
    "maxLength": (_text, _make_bound_check(lambda value, bound: len(value) > bound), _raw_compiler("maxLength")),
    PATTERN: (_text, _check_pattern, lambda schema: compile_regex(schema[PATTERN])),
    "minItems": (_list, _make_bound_check(lambda value, bound: len(value) < bound), _raw_compiler("minItems")),
    "maxItems": (_list, _make_bound_check(lambda value, bound: len(value) > bound), _raw_compiler("maxItems")),
    "minProperties": (_map, _make_bound_check(lambda value, bound: len(value) < bound), _raw_compiler("minProperties")),
    "maxProperties": (_map, _make_bound_check(lambda value, bound: len(value) > bound), _raw_compiler("maxProperties")),
    "required": (_always, _check_required, lambda schema: tuple(schema["required"])),
    "dependentRequired": (
        _map,
        _check_dependent_required,
        lambda schema: tuple((name, tuple(names)) for name, names in sorted(schema["dependentRequired"].items())),
    ),
    "properties": (_map, _check_properties, _node_map_compiler("properties")),
    "additionalProperties": (
        _map,
        _check_additional_properties,
        lambda schema: (frozenset(schema.get("properties", ())), _compile_node(schema["additionalProperties"])),
    ),
    "propertyNames": (_map, _check_property_names, _node_compiler("propertyNames")),
    "prefixItems": (_list, _check_prefix_items, _node_list_compiler("prefixItems")),
    "items": (_list, _check_items, lambda schema: (len(schema.get("prefixItems", ())), _compile_node(schema["items"]))),
    "contains": (
        _list,
        _check_contains,
        lambda schema: (
            _compile_node(schema["contains"]),
            schema.get("minContains", 1),
            schema.get("maxContains", float("inf")),
        ),
    ),
    "uniqueItems": (_list, _check_unique_items, _raw_compiler("uniqueItems")),
    "dependentSchemas": (_map, _check_dependent_schemas, _node_map_compiler("dependentSchemas")),
    "allOf": (_always, _check_all_of, _node_list_compiler("allOf")),
    "anyOf": (_always, _check_any_of, _node_list_compiler("anyOf")),
    "oneOf": (_always, _check_one_of, _node_list_compiler("oneOf")),
    "not": (_always, _check_not, _node_compiler("not")),
    "if": (
        _always,
        _check_if,
        lambda schema: tuple(_compile_node(schema.get(keyword, True)) for keyword in ("if", "then", "else")),
    ),
}
"""For each keyword, the values that it applies to, its check and what it is compiled to. Cheap checks come first."""
