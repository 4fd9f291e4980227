"""`$ref` to a payload schema's own definitions."""

from __future__ import annotations

from typing import Any

import jsonschema
import pydantic
import pytest

from sluicegate.policies.rules.payload_schema import PayloadSchema
from sluicegate.policies.rules.schema_keywords import find_schema_problems


class Item(pydantic.BaseModel):
    """The inner model."""

    count: int = pydantic.Field(gt=0)


class Order(pydantic.BaseModel):
    """The outer model."""

    first: Item = pydantic.Field(description="a text beside the reference")
    others: list[Item] | None = None


def refer(name: object) -> dict[str, Any]:
    return {"$ref": f"#/$defs/{name}"}


CLOSED = {"properties": {"first": True}, "additionalProperties": False}
BESIDE = {**refer("closed"), "properties": {"others": {"type": "array"}}, "allOf": [{"required": ["first"]}]}
PAYLOADS = [
    {},
    {"first": {"count": 1}},
    {"first": {"count": 0}},
    {"first": {"count": 1}, "others": [{"count": 2}]},
    {"first": {"count": 1}, "others": [{"count": "2"}]},
]


@pytest.mark.parametrize("schema", [Order.model_json_schema(), {**BESIDE, "$defs": {"closed": CLOSED}}])
def test_a_reference_means_what_it_means_in_json_schema(schema: dict[str, Any]) -> None:
    """For nested pydantic models, and where other keywords stand beside it."""
    assert list(find_schema_problems(schema)) == []
    accepted = [PayloadSchema(schema).find_violation(payload) is None for payload in PAYLOADS]
    assert accepted == [jsonschema.Draft202012Validator(schema).is_valid(payload) for payload in PAYLOADS]
    assert set(accepted) == {True, False}


@pytest.mark.parametrize(
    ("definitions", "message"),
    [
        ({}, "names no definition"),
        ({"0": {"items": refer(1)}, "1": refer(0)}, "contains itself"),
        ({**{str(n): {"allOf": [refer(n + 1)] * 9} for n in range(15)}, "15": {}}, "more than 10000 schemas"),
        ({**{str(n): refer(n + 1) for n in range(2_000)}, "2000": {}}, "40 levels"),
    ],
)
def test_a_reference_that_cannot_be_inlined_is_a_fault(definitions: dict[str, Any], message: str) -> None:
    """The policy check reports a reference that is missing, recursive, too large when expanded, or too deep."""
    (problem,) = find_schema_problems({**refer(0), "$defs": definitions})
    assert message in problem[1]
