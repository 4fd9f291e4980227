"""Archives what is committed in Kafka and is not in the archive yet."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.topics import FOR_EVER, spec_of
from sluicegate.streams.keys.logins import READER
from sluicegate.streams.log.reading import Place, log_topics, read_from, spans

if TYPE_CHECKING:
    from sluicegate.streams.contract.engine import Record
    from sluicegate.streams.log.segments import Segments
    from sluicegate.streams.settings import Settings

SEGMENT_BYTES_MAX: Final = 32 * 1024 * 1024
"""How much of one partition is collected in memory before it is written."""


class Sealed(msgspec.Struct):
    """What one run did.

    ``lost`` are ranges that Kafka deleted before they were archived; log and archive disagree at the
    ``differing`` places.
    """

    records: int = 0
    segments: int = 0
    lost: list[str] = []
    differing: list[str] = []
    head: str = ""


def seal(
    found: Settings, segments: Segments, check: bool = False, *, user: str = READER, only_expiring: bool = False
) -> Sealed:
    """Archive what is committed now and is new; with ``only_expiring``, of the topics that Kafka deletes by age.

    ``user`` is the Kafka login. Raises BadInput when the archive belongs to another log.
    """
    places = [
        (topic, partition)
        for topic, count in log_topics(found, user).items()
        if not only_expiring or spec_of(topic).retention_ms != FOR_EVER
        for partition in range(count)
    ]
    lows, ends = spans(found, places, user)
    done = Sealed()
    starts: dict[Place, int] = {}
    for place in places:
        sealed = segments.end(place)
        if sealed > ends[place]:
            name = f"{place[0]}/{place[1]}"
            raise BadInput(
                f"`{name}` is archived up to {sealed} but ends at {ends[place]}: this archive belongs to another log"
            )
        if sealed < lows[place]:
            done.lost.append(f"{place[0]}/{place[1]} from {sealed} to before {lows[place]}")
        starts[place] = max(sealed, lows[place])
    if check:
        done.differing = _differing(found, segments, lows)
    starts = {place: start for place, start in starts.items() if start < ends[place]}
    waiting: dict[Place, list[Record]] = defaultdict(list)
    sizes: dict[Place, int] = defaultdict(int)

    def add(place: Place, end: int) -> None:
        segments.add(place, starts[place], end, waiting[place])
        done.records += len(waiting.pop(place, ()))
        done.segments += 1
        starts[place], sizes[place] = end, 0

    for record in read_from(found, starts, {place: ends[place] for place in starts}, user=user):
        place = (record.topic, record.partition)
        waiting[place].append(record)
        sizes[place] += len(record.value)
        if sizes[place] >= SEGMENT_BYTES_MAX:
            add(place, record.offset + 1)
    for place, start in list(starts.items()):
        if start < ends[place]:
            add(place, ends[place])
    done.head = segments.head()
    return done


def _differing(found: Settings, segments: Segments, lows: dict[Place, int]) -> list[str]:
    """The places at which log and archive differ."""
    ends = {place: segments.end(place) for place in lows if segments.end(place) > lows[place]}
    live: dict[Any, Record] = {
        (record.topic, record.partition, record.offset): record
        for record in read_from(found, {place: lows[place] for place in ends}, ends)
    }
    for place, end in ends.items():
        for record in segments.records(place, lows[place], end):
            at = (*place, record.offset)
            if live.get(at) == record:
                del live[at]
            else:
                live.setdefault(at, record)
    return ["/".join(map(str, at)) for at in sorted(live)]
