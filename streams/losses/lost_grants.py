"""Find the jobs whose grant is in a copy of the log, but perhaps no longer in the log itself.

The archive and a ClickHouse server are usually on other disks. They can therefore name these jobs even if the gate's
state was restored together with Kafka. `processors/lost_jobs.py` has the gate's own list.

Grants count instead of starts, because a job that its agent runs at once has no `Started`. They count from the log's
last result on, because a starting gate may write to `job.decisions` before anybody has noticed the loss.
"""

from __future__ import annotations

import gzip
import json
from collections.abc import Iterator
from contextlib import closing
from typing import TYPE_CHECKING, Final, NamedTuple

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Granted
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import COMMANDS, DECISIONS, RESULTS
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.log.copy import parse_record
from sluicegate.streams.losses.copies import find_written_ms
from sluicegate.streams.losses.evidence import get_evidence_folder

if TYPE_CHECKING:
    from pathlib import Path

    from sluicegate.streams.control.scopes import Loss
    from sluicegate.streams.settings import Settings

GRANTED: Final = "granted, and perhaps started"
STATE_PREFIX: Final = " (last known state: "
"""What follows the name of a job in a list of jobs that may have run."""


class LostJob(NamedTuple):
    """A job that may have run, and the last state that a copy knows."""

    agent_id: str
    job_id: str
    state: str = GRANTED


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


def find_archived_grants(settings: Settings, loss: Loss, folder: Path) -> Iterator[LostJob]:
    """Yield the jobs with a lost grant in the segments that were cut off the archive and moved to ``folder``."""
    codec = Codec(get_registry(settings.registry_url))
    for partition, known_until_ms in fetch_last_survivors_ms(settings, "projector", RESULTS, loss).items():
        for segment in folder.glob(f"{DECISIONS}/{partition}/*.gz"):
            with gzip.open(segment) as lines:
                for record in map(parse_record, map(json.loads, lines)):
                    event = codec.decode_or_none(record.value)
                    if isinstance(event, Granted) and record.timestamp_ms > known_until_ms:
                        yield LostJob(event.agent_id, event.job_id)


def find_listed_earlier(settings: Settings, login: str, loss: Loss) -> Iterator[LostJob]:
    """Yield the jobs of earlier losses whose report was lost in turn, as when one snapshot is restored twice."""
    current = get_evidence_folder(settings, loss)
    files = [file for file in current.parent.glob("*/jobs.*.txt") if file.parent != current]
    known_until_ms = fetch_last_survivors_ms(settings, login, COMMANDS, loss)[0] if files else 0
    for file in files:
        if find_written_ms([file]) <= known_until_ms:
            continue
        for line in file.read_text("utf-8", errors="replace").splitlines():
            name, _, state = line.rpartition(STATE_PREFIX)
            if "/" in name:  # a workflow's name has a slash too, but only the joined name is used again
                agent_id, job_id = name.split("/", 1)
                yield LostJob(agent_id, job_id, state.removesuffix(")"))
