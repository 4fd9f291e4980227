"""Find the jobs whose start is in a copy of the log, but no longer in the log itself.

The archive and a ClickHouse server are usually on other disks. They can therefore name these jobs even if the gate's
state was restored together with Kafka. `processors/lost_jobs.py` has the gate's own list.
"""

from __future__ import annotations

import gzip
import json
from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Started
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import STARTS
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.log.copy import parse_record

if TYPE_CHECKING:
    from pathlib import Path

    from sluicegate.streams.control.scopes import Loss
    from sluicegate.streams.settings import Settings


class LostJob(NamedTuple):
    """A job that may have run, and the last state that a copy knows."""

    agent_id: str
    job_id: str
    state: str = "started"


def fetch_last_survivors_ms(settings: Settings, login: str, topic: str, loss: Loss) -> dict[int, int]:
    """Return, for each partition, the append time of the last record that has survived the loss; 0 if none has.

    Offsets would not tell, because the log has grown again since. Raises Unavailable.
    """
    times_ms = {}
    with closing(Tail(settings, login, (), start={}, once=True)) as tail:
        places = tail.list_partitions([topic])
        ends = tail.offsets_at(places, loss.appended_at_ms)
        for place in places:
            windows = tail.read_backwards(place, ends.get(place))
            times_ms[place[1]] = next((records[0].timestamp_ms for records in windows if records), 0)
    return times_ms


def find_archived_starts(settings: Settings, loss: Loss, folder: Path) -> Iterator[LostJob]:
    """Yield the jobs with a lost start in the segments that were cut off the archive and moved to ``folder``."""
    codec = Codec(get_registry(settings.registry_url))
    for partition, known_until_ms in fetch_last_survivors_ms(settings, "projector", STARTS, loss).items():
        for segment in folder.glob(f"{STARTS}/{partition}/*.gz"):
            with gzip.open(segment) as lines:
                for record in map(parse_record, map(json.loads, lines)):
                    event = codec.decode_or_none(record.value)
                    if isinstance(event, Started) and record.timestamp_ms > known_until_ms:
                        yield LostJob(event.agent_id, event.job_id)
