"""The key service's checks of people, on the log of a world in memory."""

from __future__ import annotations

from collections.abc import Callable, Collection
from itertools import chain
from typing import TypeVar

from sluicegate.clients.desk.fold import DeskFold
from sluicegate.processors.base.control import Control
from sluicegate.processors.keys.grounds import GroundChecker
from sluicegate.schemas.events import PermitEvent, PermitGiven, PermitOffered
from sluicegate.streams.views.permits import fold_permits
from sluicegate.streams.views.requests import RequestsView
from tests.support.worlds.login_world import LoginWorld
from tests.support.worlds.world import CODEC, TENANT, World

T = TypeVar("T")


class KeyAccess:
    """Gives a `GroundChecker` the current log and policy of a world."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._read_counts = {"approval.requests": 0, "approval.events": 0}
        self.fold = DeskFold()
        self.grounds = GroundChecker(
            self, self._find_permits, self.get_control, self.get_control, lambda: world.log.clock_ms
        )
        self.check = self.grounds.check

    def read(self, query: Callable[[RequestsView], T], is_enough: Callable[[T], bool]) -> T:
        new = {topic: self._world.log.records(topic)[count:] for topic, count in self._read_counts.items()}
        for record in chain.from_iterable(new.values()):
            self._read_counts[record.topic] += 1
            self.fold.apply(CODEC.decode(record.value), record.timestamp_ms)
        return query(self.fold)

    def get_control(self) -> Control:
        control = Control(self._world.state(), TENANT, None, {})
        if isinstance(self._world, LoginWorld):
            control.desk = self._world.terms()
        return control

    def _find_permits(self, permit_ids: Collection[str]) -> list[PermitGiven | PermitOffered]:
        views = fold_permits(self._world.events("agent.permits", PermitEvent))
        return [view.terms for view in views if view.terms.permit_id in permit_ids]

    def may_read(self, person: str, ground: str) -> bool:
        readable = self.check(f"person/{person}", [ground])
        return readable.reads_all or ground in readable.key_ids

    def list_readers(self, ground: str) -> set[str]:
        return {person.id for person in self.get_control().desk.people if self.may_read(person.id, ground)}
