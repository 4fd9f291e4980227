"""Turn somebody else's JSON Schema into a payload schema that accepts at least the same. Pure.

Local references are written out. Texts are left out, and so is what we cannot check, or might read more strictly than
its author: patterns (another dialect), `multipleOf` (rounding), and `not` and `if`, where a wider part can refuse more.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

from sluicegate.policies.rules.schema_words import schema_problems
from sluicegate.schemas.files.reading import read_source

DEPTH_MAX: Final = 6
PARTS_MAX: Final = 500
VALUE_CHARS_MAX: Final = 4_000
_KEPT: Final = (
    "type required enum const minimum maximum exclusiveMinimum exclusiveMaximum minLength maxLength minItems maxItems"
).split()


def payload_schema_of(schema: Any) -> dict[str, Any]:
    """The part of any schema that `actions.yaml` takes; empty if there is none."""
    return _widened(schema, schema, 0, iter(range(PARTS_MAX))) or {}


def _widened(schema: Any, root: Any, depth: int, budget: Iterator[int]) -> Any:
    def inner(part: Any) -> Any:
        return _widened(part, root, depth + 1, budget)

    if schema is False:
        return False
    if not isinstance(schema, dict) or schema.get("nullable") or depth > DEPTH_MAX or next(budget, None) is None:
        return {}
    if "$ref" in schema:
        return inner(_target(root, str(schema["$ref"])))
    kept = {word: schema[word] for word in _KEPT if word in schema and _loads({word: schema[word]})}
    named = schema.get("properties", {})
    if isinstance(named, dict) and _loads({"properties": dict.fromkeys(named, True)}):
        if named:
            kept["properties"] = {name: inner(part) for name, part in named.items()}
        if "additionalProperties" in schema and "patternProperties" not in schema:
            kept["additionalProperties"] = inner(schema["additionalProperties"])
    if "items" in schema and "prefixItems" not in schema:
        kept["items"] = inner(schema["items"])
    for word, ours in (("allOf", "allOf"), ("oneOf", "anyOf"), ("anyOf", "anyOf")):
        if isinstance(parts := schema.get(word), list) and 0 < len(parts) <= PARTS_MAX:
            kept[ours] = [inner(part) for part in parts]
    return kept


def _target(root: Any, reference: str) -> Any:
    first, *steps = reference.split("/")
    for step in steps:
        root = root.get(step.replace("~1", "/").replace("~0", "~")) if isinstance(root, dict) else None
    return root if first == "#" else None


def _loads(part: dict[str, Any]) -> bool:
    """Whether it is valid, small and flat, and means the same when its JSON is read as strict YAML."""
    text = json.dumps(part)
    if len(text) > VALUE_CHARS_MAX or text.count("[") + text.count("{") > DEPTH_MAX or any(schema_problems(part)):
        return False
    source = read_source("schema.yaml", text)
    return source.root is not None and not source.faults and source.root.plain() == part
