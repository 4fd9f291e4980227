"""Convert the JSON Schema of a third-party tool to a `payload_schema` for `actions.yaml`. Pure.

The gate denies a payload that breaks its schema, so the result must accept every payload that the original accepts.
Whatever cannot be converted safely is left out:

    >>> to_payload_schema({"properties": {"id": {"type": "string", "pattern": "^o-", "title": "Order"}}})
    {'properties': {'id': {'type': 'string'}}}

Local references are inlined. Annotations and unsupported keywords are left out, and so are the keywords that we might
read more strictly than their author:

- `pattern`, because our regular expressions have another dialect.
- `multipleOf`, because of rounding.
- `not` and `if`, because the whole schema can refuse more when a part of them accepts more.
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
    """Convert one part of the schema ``root``. Each part uses up an item of ``budget``.

    A part that is too deep or beyond the budget becomes `{}`, which accepts everything.
    """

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
        # Servers that use zod list an argument with a default as required, although they accept calls without it.
        if "required" in widened:
            defaults = {name for name, part in properties.items() if isinstance(part, dict) and "default" in part}
            widened["required"] = [name for name in widened["required"] if name not in defaults]
        if "additionalProperties" in schema and "patternProperties" not in schema:
            widened["additionalProperties"] = widen_child(schema["additionalProperties"])
    if "items" in schema and "prefixItems" not in schema:
        widened["items"] = widen_child(schema["items"])
    # `oneOf` becomes `anyOf`, because a payload may fit more than one alternative after they have been widened.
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
