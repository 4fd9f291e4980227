"""Detect a light install, which has only the adapters and lacks the extra `kafka`."""

from __future__ import annotations

from importlib.util import find_spec


def is_light_install() -> bool:
    """Return whether the extra `kafka` is missing. Checks several packages, since a program may have some anyway."""
    return not all(map(find_spec, ("confluent_kafka", "ahocorasick_rs", "msgspec", "rfc8785", "typer")))


def format_missing_extra(feature: str, extra: str = "kafka") -> str:
    """Return the message for something that a light install cannot do."""
    return f"`{feature}` is not part of the light install; run `pip install 'sluicegate[{extra}]'` in its place"
