"""Alter each field of an event, so that a test can check that `verify` notices."""

from __future__ import annotations

from typing import Any

import msgspec

from sluicegate.streams.contract.engine import Record
from tests.support.worlds.world import CODEC


def other(value: Any) -> Any:
    """Another value of the same kind."""
    match value:
        case bool():
            return not value
        case int():
            return value + 1
        case float():
            return value + 0.125
        case str():
            return value + "x"
        case bytes():
            return value + b"x"
        case None:
            return "x"
        case list():
            return value[1:] if value else ["x"]
        case dict():
            return {**value, "x": b"x"}
    return msgspec.structs.replace(
        value, **{value.__struct_fields__[0]: other(getattr(value, value.__struct_fields__[0]))}
    )


WORDS = {
    "decision": ("ALLOW", "DENY"),
    "outcome": {"Closed": ("failed", "denied"), "Resolved": ("expired", "denied"), "Resolution": ("expired", "denied")},
    "verdict": ("deny", "approve"),
    "kind": ("lost_attempt", "intent"),
    "output_safety_decision": ("QUARANTINE", "REDACT"),
}


def altered(record: Record, field: str) -> Record | None:
    """The record with one field changed, or None where no other value fits the schema."""
    event = CODEC.decode(record.value)
    value = getattr(event, field)
    choices: Any = WORDS.get(field, ())
    if isinstance(choices, dict):
        choices = choices.get(type(event).__name__, ("lapsed", "lost") if value else ())
    candidates = [word for word in choices if word != value] or [other(value), "ALLOW", 1, 0.5, True]
    for candidate in candidates:
        try:
            encoded = CODEC.encode(msgspec.structs.replace(event, **{field: candidate}))
        except (ValueError, TypeError, AttributeError):
            continue
        if encoded != record.value:
            return msgspec.structs.replace(record, value=encoded)
    return None
