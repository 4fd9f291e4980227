"""Tells a light install, which has only the adapters, from one with the extra `kafka`."""

from __future__ import annotations

from importlib.util import find_spec


def is_light() -> bool:
    """Whether the extra `kafka` is missing. It looks for several packages, since a program may have some by itself."""
    return not all(map(find_spec, ("confluent_kafka", "ahocorasick_rs", "msgspec", "rfc8785", "typer")))


def needs_extra(what: str, extra: str = "kafka") -> str:
    """The message for something that a light install cannot do."""
    return f"`{what}` is not part of the light install; run `pip install 'sluicegate[{extra}]'`"
