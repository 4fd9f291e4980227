"""Build one JSON Schema for all policy files, with which editors can complete and check them. Pure.

`sluicegate policy schema` prints it. The schema is generated from the pydantic models. This module adds what the models
do not declare: shorthands, and the keys of `match` that name facts. A file that fits the schema can still be invalid,
because `policy check` finds more mistakes than a schema can describe.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from pydantic import BaseModel
from pydantic.json_schema import models_json_schema

from sluicegate.policies.authoring.cases import CasesDocument
from sluicegate.policies.documents.models import KINDS_BY_KEYS, KINDS_BY_NAME
from sluicegate.policies.rules.conditions import ABSENT_KEY, OPERATORS, QUANTIFIERS
from sluicegate.policies.rules.facts import BUILT_IN_FACTS

_DEFINITIONS: Final = "#/$defs/"
KINDS: Final[tuple[type[BaseModel], ...]] = (
    *KINDS_BY_NAME.values(),
    *dict.fromkeys(model for _, model in KINDS_BY_KEYS),
    CasesDocument,
)
"""The model of each kind of file in a policy folder."""


def build_editor_schema(descriptions: Mapping[str, Mapping[str, str]]) -> dict[str, Any]:
    """Return a schema (2020-12) that a document of any kind fits. ``descriptions`` are by model name and key."""
    by_kind, schema = models_json_schema([(kind, "validation") for kind in KINDS])
    definitions = schema["$defs"]
    for name, texts in descriptions.items():
        for key, text in texts.items():
            definitions[name]["properties"][key]["description"] = text
    # Validators expand these shorthands before pydantic sees them.
    shorthands = {"FactEntry": "path", "EffectEntry": "kind", "TargetEntry": "kind", "Trigger": "trigger"}
    for name, short in shorthands.items():
        definitions[name] = {"anyOf": [definitions[name]["properties"][short], definitions[name]]}
    _add_facts(definitions)
    return {
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "A policy file of Sluicegate",
        "anyOf": [*by_kind.values()],
        "$defs": definitions,
    }


def _add_facts(definitions: dict[str, Any]) -> None:
    """Describe the keys of `match` that name facts."""
    values = {"anyOf": [{"type": "array", "items": {"type": "string"}, "minItems": 1}, {"type": "string"}]}
    operators = {
        name: {"type": "string"} if comparison == "pattern" else values for name, (comparison, _) in OPERATORS.items()
    }
    closed = {"type": "object", "minProperties": 1, "additionalProperties": False}
    definitions["Comparisons"] = closed | {"properties": operators}
    quantified = {name: {"$ref": f"{_DEFINITIONS}Comparisons"} for name in QUANTIFIERS}
    definitions["Condition"] = closed | {"properties": operators | quantified | {ABSENT_KEY: {"type": "boolean"}}}
    match = definitions["Match"]
    for fact, value_range in BUILT_IN_FACTS.items():
        keys = [fact] if value_range is None else [f"{fact}_above", f"{fact}_below"]
        match["properties"] |= {key: {"type": "boolean" if value_range is None else "number"} for key in keys}
    match["additionalProperties"] = {"anyOf": [{"type": ["number", "boolean"]}, {"$ref": f"{_DEFINITIONS}Condition"}]}
