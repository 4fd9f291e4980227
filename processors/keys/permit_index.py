"""Follow `agent.permits`, so that the key service knows who may read the subjects of a permit or an offer.

Only a reviewer who lists permits with their own client needs this. The topic is therefore not read until one does.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING, Final

from sluicegate.policies.documents.desk import PERMIT_SEC_MAX
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Event, PermitGiven, PermitOffered
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import PERMITS
from sluicegate.streams.kafka.client import Offsets
from sluicegate.streams.views.follower import Follower, Source

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

KEPT_MAX: Final = 10_000
"""How many of the latest permits are kept, and how many of the latest offers."""
CATCH_UP_SEC_MAX: Final = 5.0


class _PermitSink:
    """The `Sink` of the index. Offers are kept apart, so that many offers cannot push out a permit."""

    topics: Final = (PERMITS,)
    key: Final = None

    def __init__(self) -> None:
        self.given: OrderedDict[str, PermitGiven] = OrderedDict()
        self.offered: OrderedDict[str, PermitOffered] = OrderedDict()
        self._offsets: Offsets = {}

    def resume(self, source: Source) -> Offsets:
        return self._offsets or source.offsets_at(wall_clock.now_ms() - PERMIT_SEC_MAX * 1000)

    def apply(self, events: Sequence[tuple[Event, Record]], offsets: Offsets) -> None:
        for event, _ in events:
            if isinstance(event, PermitOffered):
                self.offered[event.permit_id] = event
            elif isinstance(event, PermitGiven) and event.given_by:
                self.given[event.permit_id] = event
        self._offsets = offsets

    def maintain(self, now_ms: int, caught_up_at_ms: int) -> None:
        for kept in (self.given, self.offered):
            while len(kept) > KEPT_MAX:
                kept.popitem(last=False)

    def close(self) -> None:
        """There is nothing to release."""


class PermitIndex:
    """The latest permits and offers by their ids. Thread-safe."""

    def __init__(self, settings: Settings, user: str) -> None:
        self._settings, self._user = settings, user
        self._sink = _PermitSink()
        self._starting = threading.Lock()
        self._follower: Follower | None = None

    def find(self, permit_ids: Collection[str]) -> list[PermitGiven | PermitOffered]:
        """Return those of these permits and offers that the log has now. Raises Unavailable."""
        with self._starting:
            if self._follower is None:
                self._follower = Follower(self._settings, self._user, self._sink).start(connect_first=False)
        with self._follower.changed:
            if not self._follower.wait_until_current(CATCH_UP_SEC_MAX):
                raise Unavailable("could not read all permits from Kafka in time; try again")
            found = (self._sink.given.get(name) or self._sink.offered.get(name) for name in permit_ids)
            return [permit for permit in found if permit is not None]

    def close(self) -> None:
        """Close the connection, if there is one."""
        if self._follower is not None:
            self._follower.close()
