"""Detect an install without extras. It has no Kafka client, so only the adapters work in it."""

from __future__ import annotations

from importlib.util import find_spec


def lacks_kafka_extra() -> bool:
    """Return whether the extra `kafka` is missing. Checks several packages, since a program may have some anyway."""
    return not all(map(find_spec, ("confluent_kafka", "ahocorasick_rs", "msgspec", "rfc8785", "typer")))


def format_install_advice(extra: str) -> str:
    """Say how to install an extra from a clone. Sluicegate is not on PyPI, so its name could be a stranger's there."""
    return f"in your clone of Sluicegate, run `pip install '.[{extra}]'`"


def format_missing_extra(feature: str, extra: str = "kafka") -> str:
    """Return the message for something that an install without extras cannot do."""
    return f"`{feature}` needs packages that are not installed; {format_install_advice(extra)}"
