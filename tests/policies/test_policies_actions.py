"""An action's payload schema: what it accepts, what it reports, and that no payload makes it slow."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.payload_schema import STEPS_MAX, PayloadSchema
from sluicegate.policies.rules.schema_keywords import (
    DIALECT,
    SUPPORTED_KEYWORDS,
    UNSUPPORTED_KEYWORDS,
    find_schema_problems,
)
from sluicegate.policies.snapshot.load import parse_bundle


@pytest.mark.parametrize(
    ("schema", "payload", "expected"),
    [
        ({"type": "object"}, {}, None),
        ({"type": "object"}, [], "`type` does not hold"),
        ({"required": ["a", "b"]}, {"a": 1}, "`required.b` does not hold"),
        ({"properties": {"a": {"pattern": "^x+$"}}}, {"a": "xx"}, None),
        ({"properties": {"a": {"pattern": "^x+$"}}}, {"a": "secret"}, "`properties.a.pattern` does not hold"),
        ({"properties": {"a": {"pattern": "x"}}}, {"a": 1}, None),
        ({"uniqueItems": True}, [1, 2, {"a": 1}], None),
        ({"uniqueItems": True}, [{"a": 1, "b": 2}, {"b": 2, "a": 1}], "`uniqueItems` does not hold"),
        ({"uniqueItems": True}, [1, True], None),
        ({"uniqueItems": True}, [0, False, "", None, [], {}, "0"], None),
        ({"uniqueItems": True}, [1, 1.0], "`uniqueItems` does not hold"),
        ({"uniqueItems": True}, [{"a": [1]}, {"a": [1.0]}], "`uniqueItems` does not hold"),
        ({"uniqueItems": True}, [2**53, 2**53 + 1, 1e300], None),
        ({"uniqueItems": True}, [10**22, 1e22], "`uniqueItems` does not hold"),
        ({"uniqueItems": True}, [10**5_000, 10**5_000], "`uniqueItems` does not hold"),
        ({"uniqueItems": True}, [["a", "b"], ["a,b"], ['a"1:b']], None),
        ({"const": 1}, True, "`const` does not hold"),
        ({"enum": [1, "a"]}, 1.0, None),
        ({"multipleOf": 0.01}, 19.99, None),
        ({"multipleOf": 0.01}, 19.995, "`multipleOf` does not hold"),
        ({"multipleOf": 0.01}, 10**400, "`multipleOf` does not hold"),
        ({"multipleOf": 0.01}, 1e308, None),
        ({"multipleOf": 3}, 3 * 10**400, None),
        ({"if": {"type": "array"}, "then": {"minItems": 1}}, [], "`then.minItems` does not hold"),
        ({"$schema": DIALECT, "properties": {"e": {"pattern": "^(a+)+$"}}}, {"e": "aaa"}, None),
    ],
)
def test_a_violation_names_the_keyword_and_does_not_quote_the_payload(
    schema: Any, payload: Any, expected: str | None
) -> None:
    """The platform team wrote the schema, so it can be quoted. The payload is untrusted."""
    assert PayloadSchema(schema).find_violation(payload) == expected


def test_half_a_surrogate_pair_fits_no_pattern() -> None:
    """Invalid Unicode is refused and does not crash the step."""
    assert PayloadSchema({"pattern": "."}).find_violation("\ud800") is not None


def test_a_clever_payload_makes_no_pattern_slow() -> None:
    """A pattern on which a backtracking engine does not end within a lifetime."""
    assert PayloadSchema({"pattern": "^(a+)+$"}).find_violation("a" * 100_000 + "!") == "`pattern` does not hold"


def test_unique_items_is_not_quadratic() -> None:
    """Unhashable entries are not compared pairwise."""
    assert PayloadSchema({"uniqueItems": True}).find_violation([{"n": number} for number in range(50_000)]) is None


@pytest.mark.parametrize(
    "schema",
    [
        {"items": {"not": {"anyOf": [{"anyOf": [{"const": [[index]]}] * 8} for index in range(32)]}}},
        {"allOf": [{"not": {"not": {"uniqueItems": True}}}] * 100},
        {"allOf": [{"items": {"type": "array"}}] * 100},
        {"allOf": [{"not": {"contains": {"minItems": 2}}}] * 100},
    ],
)
def test_the_work_for_one_payload_is_limited(schema: Any) -> None:
    """An expensive schema on a long list is stopped by a step count, not by a timeout."""
    payload: list[Any] = [[index] for index in range(30_000)]
    assert PayloadSchema(schema).find_violation(payload) == f"the schema takes more than {STEPS_MAX} steps for it"


def test_a_long_text_and_a_large_pattern_are_counted_too() -> None:
    """RE2's work grows with both."""
    assert "steps" in str(PayloadSchema({"pattern": "(?:a?b?){300}c"}).find_violation("ab" * 100_000))
    assert PayloadSchema({"pattern": "(?:a?b?){300}c"}).find_violation("ab" * 1_000) == "`pattern` does not hold"


def test_the_densest_payload_of_the_usual_size_is_within_the_count() -> None:
    """A quarter of a megabyte of numbers, each with its bounds."""
    assert (
        PayloadSchema({"items": {"type": "integer", "minimum": 0, "maximum": 9}}).find_violation([1] * 131_000) is None
    )


def test_the_order_in_which_a_schema_is_written_changes_no_answer() -> None:
    """A snapshot comes back from the log with its keys sorted: the same place is named."""
    keys = {"minProperties": 2, "type": "object", "required": ["b"], "properties": {"b": False, "a": False}}
    turned = {key: keys[key] for key in reversed(list(keys))} | {"properties": {"a": False, "b": False}}
    payloads: tuple[Any, ...] = ({}, {"a": 1}, {"b": 1}, {"a": 1, "b": 1}, [])
    for payload in payloads:
        assert PayloadSchema(keys).find_violation(payload) == PayloadSchema(turned).find_violation(payload)


@pytest.mark.parametrize(
    "schema",
    [
        {"type": "object"},
        {"$schema": DIALECT},
        {"properties": {word: {"type": "string"} for word in (*UNSUPPORTED_KEYWORDS, "pattern", "$schema")}},
        {"const": {"$ref": 1, "pattern": "(?=x)"}, "enum": [{"patternProperties": 1}], "default": {"$id": 1}},
        {"examples": [{"type": 7}], "dependentRequired": {"$ref": ["$id"]}, "x-ours": {"$ref": "#"}},
        {"pattern": r"^\p{L}+\z"},
    ],
)
def test_properties_and_constants_may_have_any_name(schema: Any) -> None:
    """Only keywords are checked. Names in properties and constants are not keywords."""
    assert list(find_schema_problems(schema)) == []


@pytest.mark.parametrize("word", UNSUPPORTED_KEYWORDS)
def test_references_and_older_keywords_are_refused_with_a_hint(word: str) -> None:
    """This applies to every subschema. Without references there is no recursion and nothing to look up."""
    refused = {word: "#"}
    wholes: list[tuple[Any, tuple[str | int, ...]]] = [
        (refused, ()),
        *(({item: refused}, (item,)) for item in ("additionalProperties", "items", "contains", "propertyNames")),
        *(({item: refused}, (item,)) for item in ("not", "if", "then", "else")),
        *(({item: {"a": refused}}, (item, "a")) for item in ("properties", "dependentSchemas", "$defs")),
        *(({item: [{}, refused]}, (item, 1)) for item in ("prefixItems", "allOf", "anyOf", "oneOf")),
    ]
    for schema, place in wholes:
        message = f"`{word}` is not supported in a payload schema"
        assert list(find_schema_problems(schema)) == [((*place, word), message, UNSUPPORTED_KEYWORDS[word])]


@pytest.mark.parametrize(
    ("schema", "place", "expected"),
    [
        ({"type": "objekt"}, ("type",), "`objekt` is not a valid value for `type`"),
        ({"properties": {"a": {"pattern": "(?=x)"}}}, ("properties", "a", "pattern"), "RE2"),
        ({"pattern": "a{99999999999999999999}"}, ("pattern",), "RE2"),
        ({"pattern": "a{2,99999}"}, ("pattern",), "RE2"),
        ({"pattern": "a{1001}"}, ("pattern",), "RE2"),
        ({"pattern": "(?P<a>x)(?P=b)"}, ("pattern",), "RE2"),
        ({"pattern": r"(?:\pL{100})+"}, ("pattern",), "RE2"),
        ({"pattern": "("}, ("pattern",), "RE2"),
        ({"pattern": "\ud800"}, ("pattern",), "RE2"),
        ({"requierd": ["a"]}, ("requierd",), "not a keyword"),
        ({"$schema": "http://json-schema.org/draft-07/schema#"}, ("$schema",), "allowed only at the top"),
        ({"items": {"$schema": DIALECT}}, ("items", "$schema"), "allowed only at the top"),
        ({"properties": {"a": 7}}, ("properties", "a"), "`7` is not a schema"),
        ({"multipleOf": 0}, ("multipleOf",), "`0` is not a valid value"),
        ({"minLength": float("inf")}, ("minLength",), "`inf` is not a valid value"),
        ({"minLength": -1}, ("minLength",), "`-1` is not a valid value"),
        ({"required": ["a", "a"]}, ("required",), "a list is not a valid value"),
        ({"dependentRequired": {"a": "b"}}, ("dependentRequired", "a"), "`b` is not a valid value"),
        ({"dependentRequired": []}, ("dependentRequired",), "a list is not a valid value"),
        ({"anyOf": []}, ("anyOf",), "must be a list of schemas"),
    ],
)
def test_a_schema_that_cannot_be_used_is_refused_when_it_is_checked(
    schema: Any, place: tuple[str | int, ...], expected: str
) -> None:
    """The schema's author gets the fault and its location, instead of every agent getting an error later."""
    (actual,) = find_schema_problems(schema)
    assert actual[0] == place
    assert expected in actual[1]


@pytest.mark.parametrize(
    "value", [None, True, 7, "x", [], {}, [7], {"a": 7}, float("nan"), 10**400], ids=lambda value: str(value)[:9]
)
def test_no_value_of_a_keyword_raises(value: Any) -> None:
    """Any value of a keyword gives either a usable schema or a fault."""
    for word in SUPPORTED_KEYWORDS | {*UNSUPPORTED_KEYWORDS, "x-ours", "other"}:
        if not list(find_schema_problems({word: value})):
            PayloadSchema({word: value}).find_violation([{"a": "x"}, 1.5, 10**400])


def test_all_faults_of_a_schema_are_reported_with_their_positions() -> None:
    """Line and column of the keyword, as for every other fault of a document."""
    lines = (
        "actions:",
        "  - topics: [job.*]",
        "    payload_schema:",
        "      type: objekt",
        "      properties: { a: { $ref: '#' } }",
    )
    with pytest.raises(PolicyFaults) as refused:
        parse_bundle({"a.yaml": "rules: []", "actions.yaml": "\n".join(lines)})
    actual = [(fault.line, fault.column, fault.message) for fault in refused.value.faults if fault.severity == "error"]
    assert (4, 7, "`objekt` is not a valid value for `type`") in actual
    assert (5, 26, "`$ref` is not supported in a payload schema") in actual
