"""For every event class that steps write: one field of one event altered, and `verify` names its place."""

from __future__ import annotations

from typing import Any, Final

import pytest

from sluicegate.processors.verify.verifier import WRITTEN_BY_STEPS
from sluicegate.streams.contract.engine import Position, Record, get_position
from sluicegate.streams.contract.topics import TOPICS
from tests.support.generators.altered_events import altered
from tests.support.worlds.every_event import (
    build_worlds,
)
from tests.support.worlds.world import CODEC, World

CLASSES: Final = sorted(
    {name for spec in TOPICS if spec.name in WRITTEN_BY_STEPS for name in spec.types} - {"RequestErased"}
)
"""The events that steps write. The key service writes `RequestErased`; `test_erased_requests.py` forges one."""
JOURNALS_OWN: Final = ("cause", "at_ms", "seq", "control_offset", "logic_version")
"""The fields that all journal events have. `test_verify` alters each of them."""


class Specimen:
    """One event of a class, its world, and the positions at which that log already has faults."""

    def __init__(self, world: World, record: Record, known: set[Position]) -> None:
        self.world = world
        self.record = record
        self.known = known


@pytest.fixture(scope="module")
def specimens() -> dict[str, Specimen]:
    specimens: dict[str, Specimen] = {}
    for world in build_worlds():
        known = places(world, world.records())
        for record in world.records():
            if record.topic.startswith(WRITTEN_BY_STEPS) and get_position(record) not in known:
                specimens.setdefault(type(CODEC.decode(record.value)).__name__, Specimen(world, record, known))
    return specimens


def places(world: World, records: list[Record]) -> set[Position]:
    return {(fault.topic, fault.partition, fault.offset) for fault in world.verify(records).faults}


@pytest.mark.slow
@pytest.mark.parametrize("name", CLASSES)
def test_an_altered_event_is_named(specimens: dict[str, Specimen], name: str) -> None:
    """Alter the first field that is specific to the class. `verify` must report that exact position."""
    specimen = specimens[name]
    event: Any = CODEC.decode(specimen.record.value)
    own = [field for field in event.__struct_fields__ if field not in JOURNALS_OWN]
    changed = next(record for field in own if (record := altered(specimen.record, field)) is not None)
    records = [changed if record is specimen.record else record for record in specimen.world.records()]
    assert get_position(specimen.record) in places(specimen.world, records) - specimen.known
