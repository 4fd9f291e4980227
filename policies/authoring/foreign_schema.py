"""Convert a third-party JSON Schema to a payload schema that accepts at least the same payloads. Pure.

Local references are inlined. Annotations are left out, and so is what we cannot check, or might read more strictly than
its author: patterns (another dialect), `multipleOf` (rounding), and `not` and `if`, where a wider part can refuse more.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any, Final

from sluicegate.files.reading import read_source
from sluicegate.policies.rules.schema_keywords import find_schema_problems

DEPTH_MAX: Final = 6
PARTS_MAX: Final = 500
VALUE_CHARS_MAX: Final = 4_000
_COPIED_KEYWORDS: Final = (
    "type required enum const minimum maximum exclusiveMinimum exclusiveMaximum minLength maxLength minItems maxItems"
).split()


def to_payload_schema(schema: Any) -> dict[str, Any]:
    """Return the part of a schema that `actions.yaml` supports; empty if there is none."""
    return _widen(schema, schema, 0, iter(range(PARTS_MAX))) or {}


def _widen(schema: Any, root: Any, depth: int, budget: Iterator[int]) -> Any:
    def widen_child(part: Any) -> Any:
        return _widen(part, root, depth + 1, budget)

    if schema is False:
        return False
    if not isinstance(schema, dict) or schema.get("nullable") or depth > DEPTH_MAX or next(budget, None) is None:
        return {}
    if "$ref" in schema:
        return widen_child(_resolve_reference(root, str(schema["$ref"])))
    widened = {key: schema[key] for key in _COPIED_KEYWORDS if key in schema and _is_loadable({key: schema[key]})}
    properties = schema.get("properties", {})
    if isinstance(properties, dict) and _is_loadable({"properties": dict.fromkeys(properties, True)}):
        if properties:
            widened["properties"] = {name: widen_child(part) for name, part in properties.items()}
        if "required" in widened:  # servers that use zod list an argument with a default as required, but do without it
            defaults = {name for name, part in properties.items() if isinstance(part, dict) and "default" in part}
            widened["required"] = [name for name in widened["required"] if name not in defaults]
        if "additionalProperties" in schema and "patternProperties" not in schema:
            widened["additionalProperties"] = widen_child(schema["additionalProperties"])
    if "items" in schema and "prefixItems" not in schema:
        widened["items"] = widen_child(schema["items"])
    for key, output_key in (("allOf", "allOf"), ("oneOf", "anyOf"), ("anyOf", "anyOf")):
        if isinstance(parts := schema.get(key), list) and 0 < len(parts) <= PARTS_MAX:
            widened[output_key] = [widen_child(part) for part in parts]
    return widened


def _resolve_reference(root: Any, reference: str) -> Any:
    first, *steps = reference.split("/")
    for step in steps:
        root = root.get(step.replace("~1", "/").replace("~0", "~")) if isinstance(root, dict) else None
    return root if first == "#" else None


def _is_loadable(part: dict[str, Any]) -> bool:
    """Return whether a schema part is valid, small and flat, and its JSON means the same as strict YAML."""
    text = json.dumps(part)
    if len(text) > VALUE_CHARS_MAX or text.count("[") + text.count("{") > DEPTH_MAX or any(find_schema_problems(part)):
        return False
    source = read_source("schema.yaml", text)
    return source.root is not None and not source.faults and source.root.to_plain() == part
