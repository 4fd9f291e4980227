"""The table of services."""

from __future__ import annotations

from inspect import signature
from pkgutil import resolve_name

from sluicegate.streams.contract.services import SERVICES


def test_each_service_can_be_started_by_its_name_and_has_a_port_of_its_own() -> None:
    """The start functions are named in strings, so no type checker follows a rename."""
    assert [service.port_offset for service in SERVICES.values()] == list(range(1, len(SERVICES) + 1))
    for service in SERVICES.values():
        start = resolve_name(f"sluicegate.{service.start}")
        assert list(signature(start).parameters) == ["service"]
