"""Archives what is committed in Kafka and is not in the archive yet."""

from __future__ import annotations

from collections import defaultdict
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Output
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import FOREVER, OUTPUTS, get_topic_spec
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.streams.log.reading import PartitionId, fetch_offset_ranges, list_log_topics, read_from

if TYPE_CHECKING:
    from sluicegate.streams.contract.engine import Record
    from sluicegate.streams.log.segments import SegmentArchive
    from sluicegate.streams.settings import Settings

SEGMENT_BYTES_MAX: Final = 32 * 1024 * 1024
"""How much of one partition is collected in memory before it is written."""


class ArchiveResult(msgspec.Struct):
    """The result of one archive run.

    ``lost`` are ranges that Kafka deleted before they were archived; log and archive disagree at the
    ``differing`` places.
    """

    records: int = 0
    segments: int = 0
    lost: list[str] = []
    differing: list[str] = []


def archive_log(
    settings: Settings,
    segments: SegmentArchive,
    check: bool = False,
    *,
    user: str = AUDITOR_LOGIN,
    only_expiring: bool = False,
) -> ArchiveResult:
    """Archive what is committed now and is new; with ``only_expiring``, of the topics that Kafka deletes by age.

    Nothing is deleted from an archive. So the automatic runs, which set ``only_expiring``, archive no raw outputs.
    ``user`` is the Kafka login. Raises BadInput when the archive belongs to another log.
    """
    partitions = [
        (topic, partition)
        for topic, count in list_log_topics(settings, user).items()
        if not only_expiring or get_topic_spec(topic).retention_ms != FOREVER
        for partition in range(count)
    ]
    lows, end_offsets = fetch_offset_ranges(settings, partitions, user)
    result = ArchiveResult()
    start_offsets: dict[PartitionId, int] = {}
    for tp in partitions:
        archived_end = segments.get_end_offset(tp)
        if archived_end > end_offsets[tp]:
            name = f"{tp[0]}/{tp[1]}"
            raise BadInput(
                f"`{name}` is archived up to {archived_end} but ends at {end_offsets[tp]}: "
                "this archive belongs to another log"
            )
        if archived_end < lows[tp]:
            result.lost.append(f"{tp[0]}/{tp[1]} from {archived_end} to before {lows[tp]}")
        start_offsets[tp] = max(archived_end, lows[tp])
    if check:
        result.differing = _find_differences(settings, segments, lows)
    start_offsets = {tp: start for tp, start in start_offsets.items() if start < end_offsets[tp]}
    buffers: dict[PartitionId, list[Record]] = defaultdict(list)
    sizes: dict[PartitionId, int] = defaultdict(int)

    def add(tp: PartitionId, end: int) -> None:
        segments.add(tp, start_offsets[tp], end, buffers[tp])
        result.records += len(buffers.pop(tp, ()))
        result.segments += 1
        start_offsets[tp], sizes[tp] = end, 0

    codec = Codec(get_registry(settings.registry_url))
    for record in read_from(settings, start_offsets, {tp: end_offsets[tp] for tp in start_offsets}, user=user):
        tp = (record.topic, record.partition)
        buffers[tp].append(remove_output(record, codec) if only_expiring else record)
        sizes[tp] += len(record.value)
        if sizes[tp] >= SEGMENT_BYTES_MAX:
            add(tp, record.offset + 1)
    for tp, start in list(start_offsets.items()):
        if start < end_offsets[tp]:
            add(tp, end_offsets[tp])
    return result


def remove_output(record: Record, codec: Codec) -> Record:
    """Return a record of `job.outputs` with zeros in place of the output, and any other record as it is.

    Zeros keep all sizes, on which a step and the rows in ClickHouse depend, and take no room in a compressed file.
    """
    event = codec.decode_or_none(record.value) if record.topic == OUTPUTS else None
    if not isinstance(event, Output):
        return record
    event.output.content = bytes(len(event.output.content))
    if len(value := codec.encode_like(record.value, event)) != len(record.value):
        return record  # not encoded as our workers do it; with another size its row would count as changed
    return msgspec.structs.replace(record, value=value, original_sha256=record.hash_value())


def _find_differences(settings: Settings, segments: SegmentArchive, lows: dict[PartitionId, int]) -> list[str]:
    """List the positions at which log and archive differ."""
    end_offsets = {tp: segments.get_end_offset(tp) for tp in lows if segments.get_end_offset(tp) > lows[tp]}
    live: dict[Any, Record] = {
        (record.topic, record.partition, record.offset): record
        for record in read_from(settings, {tp: lows[tp] for tp in end_offsets}, end_offsets)
    }
    codec = Codec(get_registry(settings.registry_url))
    for tp, end in end_offsets.items():
        for record in segments.records(tp, lows[tp], end):
            position = (*tp, record.offset)
            other = live.get(position)
            if other is not None and (remove_output(other, codec) if record.original_sha256 else other) == record:
                del live[position]
            else:
                live.setdefault(position, record)
    return ["/".join(map(str, position)) for position in sorted(live)]
