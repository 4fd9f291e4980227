"""Say whose word a fact is, in the same way wherever people see facts. Pure.

The log records how each fact was obtained. A reader needs to know whom they have to trust for it:

    >>> describe_source("payload"), describe_source("worker"), describe_source("computed")
    ('from the agent', 'from a worker', 'from the gate')
    >>> describe_fact("exceeds_order", True, "application")
    'exceeds_order true (from the application)'
"""

from __future__ import annotations

from typing import Final

ORIGINS: Final = {
    "payload": "agent",
    "claimed": "agent",
    "condition": "agent",
    "worker": "worker",
    "application": "application",
    "given": "example",
}
"""Whose word a fact is, by its source. Every other source is the gate's own. Only `policy explain` has `given`."""
TEXTS: Final = {
    "agent": "from the agent",
    "worker": "from a worker",
    "application": "from the application",
    "gate": "from the gate",
    "example": "given",
}
"""The words for each origin. The web UI translates them."""
BASELINES: Final = ("own", "pooled", "cold_start")
"""The sources of an anomaly score, which say with what history the gate has compared the job."""
OVERFLOWED_SUM: Final = 2.0**70
"""The value of a sum that has overflowed. It is larger than any threshold in a policy file."""


def get_origin(source: str) -> str:
    """Return whose word a fact with this source is, as a key of `TEXTS`."""
    return ORIGINS.get(source, "gate")


def describe_source(source: str) -> str:
    """Return the words that say where a fact with this source comes from."""
    return TEXTS[get_origin(source)]


def format_value(value: float | bool | None) -> str:
    """Format a fact's value as a rule would write it."""
    if value is None:
        return "unknown"
    if isinstance(value, bool):
        return "true" if value else "false"
    return "above every limit" if value == OVERFLOWED_SUM else format(value, ".15g")


def describe_fact(name: str, value: float | bool | None, source: str) -> str:
    """Return a fact with its value and its origin. The name is not escaped."""
    baseline = f", {source}" if source in BASELINES else ""
    return f"{name} {format_value(value)} ({describe_source(source)}{baseline})"
