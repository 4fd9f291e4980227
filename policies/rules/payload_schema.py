"""Check payloads against the JSON Schema of their action: a part of draft 2020-12 with a bounded running time. Pure.

Local references are inlined, so a schema is a tree and never recursive. The work is counted in steps and stops at a
limit, so every machine gives the same answer. The keywords work as in sections 6 and 10 of draft 2020-12; `format` is
not checked.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Mapping
from fractions import Fraction
from typing import Any, Final

from sluicegate.policies.rules.schema_words import PATTERN, inline_references, is_number, regex

STEPS_MAX: Final = 1_000_000
"""How many steps one payload may take; a step takes about a microsecond."""
CHARS_EACH_STEP: Final = 256
"""How many characters are written or hashed in one step."""
PLACE_CHARS_MAX: Final = 300
"""How many characters of a place are shown."""
STATES_EACH_STEP: Final = 64
"""How many characters times pattern instructions RE2 handles in one step, in the worst case."""

_NAMELESS: Final = ("", "if")
"""Keywords that add nothing to a place: the schema `false`, and `if`, because `then` and `else` are named instead."""

Place = tuple[str | int, ...]
_Applies = Callable[[Any], bool]
"""Whether a keyword says something about a value: `minLength` only about text, `items` only about lists."""
_Check = Callable[["_Run", Any, Any], Place | None]
_Node = tuple[tuple[str, _Applies, _Check, Any], ...]


class _OutOfStepsError(Exception):
    """The schema needs more steps than allowed."""


class PayloadSchema:
    """A compiled JSON Schema."""

    def __init__(self, schema: Mapping[str, Any]) -> None:
        """``schema`` must be valid, see ``schema_problems``."""
        self._node = _compiled(inline_references(dict(schema)))

    def fault(self, payload: Any) -> str | None:
        """The first place in the schema that the payload breaks, without content of the payload; None when it is valid.

        The order of keys in the schema does not matter.
        """
        try:
            place = _Run().breach(self._node, payload)
        except _OutOfStepsError:
            return f"the schema takes more than {STEPS_MAX} steps for it"
        return None if place is None else f"`{'.'.join(map(str, place))[:PLACE_CHARS_MAX]}` does not hold"


class _Run:
    """The check of one payload, with the number of steps left."""

    __slots__ = ("left",)

    def __init__(self) -> None:
        self.left = STEPS_MAX

    def spend(self, steps: int) -> None:
        self.left -= steps
        if self.left < 0:
            raise _OutOfStepsError

    def breach(self, node: _Node, value: Any) -> Place | None:
        """The place, below this node, of the first keyword that the value breaks; None when it is valid."""
        self.spend(1 + len(node))
        for word, applies, check, argument in node:
            place = check(self, argument, value) if applies(value) else None
            if place is not None:
                return place if word in _NAMELESS else (word, *place)
        return None

    def fits(self, node: _Node, value: Any) -> bool:
        return self.breach(node, value) is None

    def form(self, value: Any) -> str:
        """A text that is equal for two values exactly if JSON Schema treats them as equal: 1 and 1.0, but not true."""
        self.spend(1)
        if isinstance(value, str):
            self.spend(len(value) // CHARS_EACH_STEP)
            return f'"{len(value)}:{value}'
        if isinstance(value, dict):
            return "{" + "".join(self.form(key) + self.form(value[key]) for key in sorted(value)) + "}"
        if isinstance(value, list):
            return "[" + "".join(map(self.form, value)) + "]"
        if isinstance(value, float) and value.is_integer():
            value = int(value)
        # Hexadecimal, because writing decimal digits of a large number takes quadratic time.
        return f"{value:x}," if isinstance(value, int) and not isinstance(value, bool) else f"{value!r},"


def _compiled(schema: Any) -> _Node:
    if schema is True:
        return ()
    if schema is False:
        return (("", _always, lambda *_: (), None),)
    found = ((word, row) for word, row in _KEYWORDS.items() if word in schema)
    return tuple((word, applies, check, make(schema)) for word, (applies, check, make) in found)


# --- keywords of every value


def _type(run: _Run, names: tuple[str, ...], value: Any) -> Place | None:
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


def _enum(run: _Run, forms: frozenset[str], value: Any) -> Place | None:
    return None if run.form(value) in forms else ()


def _forms(values: Iterable[Any]) -> frozenset[str]:
    return frozenset(map(_Run().form, values))


# --- numbers


def _multiple_of(run: _Run, divisor: int | Fraction, value: Any) -> Place | None:
    """Uses the decimal digits as written: 19.99 is a multiple of 0.01, although its binary form is not."""
    run.spend(8)
    if isinstance(value, float) and not math.isfinite(value):
        return ()
    if isinstance(divisor, Fraction) and isinstance(value, int) and abs(value) >= _FLOAT_END:
        return ()  # a number beyond the range of floats is not accepted where fractions are expected
    exact = Fraction(repr(value)) if isinstance(value, float) else value
    return None if exact % divisor == 0 else ()


_FLOAT_END: Final = 2**1024


def _divisor(schema: Any) -> int | Fraction:
    divisor = schema["multipleOf"]
    return int(divisor) if isinstance(divisor, int) or divisor.is_integer() else Fraction(repr(divisor))


# --- text


def _pattern(run: _Run, pattern: Any, value: Any) -> Place | None:
    try:
        text = value.encode()
    except UnicodeEncodeError:
        return ()  # half of a surrogate pair is not valid text
    run.spend(1 + len(text) * pattern.programsize // STATES_EACH_STEP)
    return () if pattern.search(text) is None else None


# --- lists


def _unique_items(run: _Run, wanted: bool, value: Any) -> Place | None:
    return None if not wanted or len(set(map(run.form, value))) == len(value) else ()


def _prefix_items(run: _Run, nodes: tuple[_Node, ...], value: Any) -> Place | None:
    return _first(run, zip(range(len(nodes)), nodes, value, strict=False))


def _items(run: _Run, argument: tuple[int, _Node], value: Any) -> Place | None:
    begin, node = argument
    return _in_any(run, node, value[begin:])


def _contains(run: _Run, argument: tuple[_Node, float, float], value: Any) -> Place | None:
    node, least, most = argument
    fitting = 0
    for entry in value:
        fitting += run.fits(node, entry)
        if fitting > most:
            return ()
    return () if fitting < least else None


# --- mappings


def _required(run: _Run, names: tuple[str, ...], value: Any) -> Place | None:
    run.spend(len(names))
    return () if isinstance(value, dict) and any(name not in value for name in names) else None


def _dependent_required(run: _Run, wanted: tuple[tuple[str, tuple[str, ...]], ...], value: Any) -> Place | None:
    run.spend(len(wanted))
    for name, names in wanted:
        if name in value and _required(run, names, value) is not None:
            return ()
    return None


def _properties(run: _Run, nodes: tuple[tuple[str, _Node], ...], value: Any) -> Place | None:
    run.spend(len(nodes))
    return _first(run, ((name, node, value[name]) for name, node in nodes if name in value))


def _dependent_schemas(run: _Run, nodes: tuple[tuple[str, _Node], ...], value: Any) -> Place | None:
    run.spend(len(nodes))
    return _first(run, ((name, node, value) for name, node in nodes if name in value))


def _additional_properties(run: _Run, argument: tuple[frozenset[str], _Node], value: Any) -> Place | None:
    named, node = argument
    run.spend(len(value))
    return _in_any(run, node, (each for name, each in value.items() if name not in named))


def _property_names(run: _Run, node: _Node, value: Any) -> Place | None:
    return _in_any(run, node, value)


# --- schemas of the same value


def _all_of(run: _Run, nodes: tuple[_Node, ...], value: Any) -> Place | None:
    return _first(run, ((index, node, value) for index, node in enumerate(nodes)))


def _any_of(run: _Run, nodes: tuple[_Node, ...], value: Any) -> Place | None:
    return None if any(run.fits(node, value) for node in nodes) else ()


def _one_of(run: _Run, nodes: tuple[_Node, ...], value: Any) -> Place | None:
    fitting = 0
    for node in nodes:
        fitting += run.fits(node, value)
        if fitting > 1:
            return ()
    return None if fitting == 1 else ()


def _not(run: _Run, node: _Node, value: Any) -> Place | None:
    return () if run.fits(node, value) else None


def _if(run: _Run, argument: tuple[_Node, _Node, _Node], value: Any) -> Place | None:
    condition, then, otherwise = argument
    word, node = ("then", then) if run.fits(condition, value) else ("else", otherwise)
    place = run.breach(node, value)
    return None if place is None else (word, *place)


def _in_any(run: _Run, node: _Node, values: Iterable[Any]) -> Place | None:
    """The first breach of one schema by any of these values."""
    places = (run.breach(node, value) for value in values)
    return next((place for place in places if place is not None), None)


def _first(run: _Run, parts: Iterable[tuple[str | int, _Node, Any]]) -> Place | None:
    for step, node, value in parts:
        place = run.breach(node, value)
        if place is not None:
            return (step, *place)
    return None


# --- what is made of a keyword's value before any payload is seen


def _as_it_is(word: str) -> Callable[[Any], Any]:
    return lambda schema: schema[word]


def _node(word: str) -> Callable[[Any], Any]:
    return lambda schema: _compiled(schema[word])


def _nodes(word: str) -> Callable[[Any], Any]:
    return lambda schema: tuple(map(_compiled, schema[word]))


def _named_nodes(word: str) -> Callable[[Any], Any]:
    return lambda schema: tuple((name, _compiled(each)) for name, each in sorted(schema[word].items()))


def _bound(fails: Callable[[Any, Any], bool]) -> _Check:
    return lambda _, bound, value: () if fails(value, bound) else None


_text, _list, _map = _TYPES["string"], _TYPES["array"], _TYPES["object"]
_KEYWORDS: Final[dict[str, tuple[_Applies, _Check, Callable[[Any], Any]]]] = {
    "type": (
        _always,
        _type,
        lambda schema: (schema["type"],) if isinstance(schema["type"], str) else tuple(schema["type"]),
    ),
    "const": (_always, _enum, lambda schema: _forms([schema["const"]])),
    "enum": (_always, _enum, lambda schema: _forms(schema["enum"])),
    "minimum": (is_number, _bound(lambda value, bound: value < bound), _as_it_is("minimum")),
    "maximum": (is_number, _bound(lambda value, bound: value > bound), _as_it_is("maximum")),
    "exclusiveMinimum": (is_number, _bound(lambda value, bound: value <= bound), _as_it_is("exclusiveMinimum")),
    "exclusiveMaximum": (is_number, _bound(lambda value, bound: value >= bound), _as_it_is("exclusiveMaximum")),
    "multipleOf": (is_number, _multiple_of, _divisor),
    "minLength": (_text, _bound(lambda value, bound: len(value) < bound), _as_it_is("minLength")),
    "maxLength": (_text, _bound(lambda value, bound: len(value) > bound), _as_it_is("maxLength")),
    PATTERN: (_text, _pattern, lambda schema: regex(schema[PATTERN])),
    "minItems": (_list, _bound(lambda value, bound: len(value) < bound), _as_it_is("minItems")),
    "maxItems": (_list, _bound(lambda value, bound: len(value) > bound), _as_it_is("maxItems")),
    "minProperties": (_map, _bound(lambda value, bound: len(value) < bound), _as_it_is("minProperties")),
    "maxProperties": (_map, _bound(lambda value, bound: len(value) > bound), _as_it_is("maxProperties")),
    "required": (_always, _required, lambda schema: tuple(schema["required"])),
    "dependentRequired": (
        _map,
        _dependent_required,
        lambda schema: tuple((name, tuple(names)) for name, names in sorted(schema["dependentRequired"].items())),
    ),
    "properties": (_map, _properties, _named_nodes("properties")),
    "additionalProperties": (
        _map,
        _additional_properties,
        lambda schema: (frozenset(schema.get("properties", ())), _compiled(schema["additionalProperties"])),
    ),
    "propertyNames": (_map, _property_names, _node("propertyNames")),
    "prefixItems": (_list, _prefix_items, _nodes("prefixItems")),
    "items": (_list, _items, lambda schema: (len(schema.get("prefixItems", ())), _compiled(schema["items"]))),
    "contains": (
        _list,
        _contains,
        lambda schema: (
            _compiled(schema["contains"]),
            schema.get("minContains", 1),
            schema.get("maxContains", float("inf")),
        ),
    ),
    "uniqueItems": (_list, _unique_items, _as_it_is("uniqueItems")),
    "dependentSchemas": (_map, _dependent_schemas, _named_nodes("dependentSchemas")),
    "allOf": (_always, _all_of, _nodes("allOf")),
    "anyOf": (_always, _any_of, _nodes("anyOf")),
    "oneOf": (_always, _one_of, _nodes("oneOf")),
    "not": (_always, _not, _node("not")),
    "if": (
        _always,
        _if,
        lambda schema: tuple(_compiled(schema.get(word, True)) for word in ("if", "then", "else")),
    ),
}
"""For each keyword, the values that it applies to, its check and what it is compiled to. Cheap checks come first."""
