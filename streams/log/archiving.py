"""Copy committed records from Kafka to the archive, continuing where the archive ends.

Kafka deletes the records of some topics by age, but `sluicegate verify` needs every input. For example, if the archive
of a partition ends at offset 100 and Kafka has the offsets 120 to 199, `archive_log` adds those records and reports the
offsets 100 to 119 as lost. `segments.py` describes the files.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable
from heapq import merge
from itertools import groupby
from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.events import Output
from sluicegate.streams.contract.engine import get_position
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import FOREVER, OUTPUTS, get_topic_spec
from sluicegate.streams.kafka.client import fetch_records
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.streams.log.merkle import hash_record
from sluicegate.streams.log.reading import PartitionId, fetch_offset_ranges, list_log_topics, read_from
from sluicegate.streams.log.scratch import StoredRecords
from sluicegate.text.progress import Progress

if TYPE_CHECKING:
    from sluicegate.streams.contract.engine import Record
    from sluicegate.streams.log.segments import SegmentArchive
    from sluicegate.streams.settings import Settings

SEGMENT_BYTES_MAX: Final = 32 * 1024 * 1024
"""How much of one partition is collected in memory before it is written."""
BUFFERED_RECORDS_MAX: Final = 50_000
"""How many records of all partitions together are collected. Then the partition with the most is written."""


class ArchiveResult(msgspec.Struct):
    """The result of one archive run.

    ``lost`` lists the offset ranges that Kafka deleted before they were archived. ``differing`` lists the positions at
    which the log and the archive disagree. ``compared`` counts the records of earlier runs that were compared.
    """

    records: int = 0
    segments: int = 0
    lost: list[str] = []
    differing: list[str] = []
    compared: int = 0


def archive_log(
    settings: Settings,
    segments: SegmentArchive,
    check: bool = False,
    *,
    user: str = AUDITOR_LOGIN,
    only_expiring: bool = False,
    is_wanted: Callable[[int], bool] = lambda _partition: True,
    progress: Progress | None = None,
) -> ArchiveResult:
    """Archive all committed records that are not in the archive yet.

    Args:
        settings: Where Kafka is.
        segments: The archive, opened for appending.
        check: Whether to compare the archive with the records that Kafka still has.
        user: The Kafka login.
        only_expiring: Archive only the topics that Kafka deletes by age, and leave out the content of raw outputs.
            The automatic runs set this, because nothing is ever deleted from an archive.
        is_wanted: Whether to archive the partition with this number of each topic.
        progress: Counts the work.

    Raises:
        BadInput: The archive belongs to another log.
    """
    partitions = [
        (topic, partition)
        for topic, count in list_log_topics(settings, user).items()
        if not only_expiring or get_topic_spec(topic).retention_ms != FOREVER
        for partition in range(count)
        if is_wanted(partition)
    ]
    lows, end_offsets = fetch_offset_ranges(settings, partitions, user)
    result, progress = ArchiveResult(), progress or Progress()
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
        result.compared, result.differing = _compare_with_kafka(settings, segments, lows, progress)
    start_offsets = {tp: start for tp, start in start_offsets.items() if start < end_offsets[tp]}
    progress.begin("archiving", sum(end_offsets[tp] - start for tp, start in start_offsets.items()))
    codec = Codec(get_registry(settings.registry_url))
    records = read_from(settings, start_offsets, end_offsets, progress, user)
    if only_expiring:
        records = (remove_output(record, codec) for record in records)
    _write_segments(segments, records, dict(start_offsets), end_offsets, result)
    return result


def cut_to_log(settings: Settings, segments: SegmentArchive, user: str, evidence: Path) -> None:
    """Move the end of the archive that a restored log no longer has to ``evidence``, so that archiving can continue.

    Raises Unavailable if Kafka does not answer, and BadInput if a segment is damaged.
    """
    topics = list_log_topics(settings, user)
    partitions = [tp for tp in segments.list_ends() if tp[1] < topics.get(tp[0], 0)]
    if not partitions:
        return
    lows, ends = fetch_offset_ranges(settings, partitions, user)
    for tp in partitions:
        common_end = lows[tp]  # whatever Kafka still has can be archived again
        for segment in reversed(segments.list_segments(tp)):
            if segment.records and lows[tp] < segment.end <= ends[tp]:
                *_, last = segments.records(tp, segment.start, segment.end)
                in_log = fetch_records(settings, user, [get_position(last)]).values()
                if hash_record(last) in map(hash_record, in_log):
                    common_end = segment.end
                    break
        segments.cut(tp, common_end, evidence)


def _write_segments(
    segments: SegmentArchive,
    records: Iterable[Record],
    start_offsets: dict[PartitionId, int],
    end_offsets: dict[PartitionId, int],
    result: ArchiveResult,
) -> None:
    """Add the records between these offsets to the archive, and count them in ``result``."""
    buffers: dict[PartitionId, list[Record]] = defaultdict(list)
    sizes: dict[PartitionId, int] = defaultdict(int)

    def write_segment(tp: PartitionId, end: int) -> None:
        segments.add(tp, start_offsets[tp], end, buffers[tp])
        result.records += len(buffers.pop(tp, ()))
        result.segments += 1
        start_offsets[tp], sizes[tp] = end, 0

    for read_count, record in enumerate(records, 1):
        tp = (record.topic, record.partition)
        buffers[tp].append(record)
        sizes[tp] += len(record.value)
        if sizes[tp] >= SEGMENT_BYTES_MAX:
            write_segment(tp, record.offset + 1)
        elif read_count - result.records >= BUFFERED_RECORDS_MAX:
            fullest = max(buffers, key=lambda partition: len(buffers[partition]))
            write_segment(fullest, buffers[fullest][-1].offset + 1)
    for tp, start in list(start_offsets.items()):
        if start < end_offsets[tp]:
            write_segment(tp, end_offsets[tp])


def remove_output(record: Record, codec: Codec) -> Record:
    """Return a record of `job.outputs` with zeros in place of the output. Return any other record unchanged.

    The zeros preserve all sizes, on which a step and the rows in ClickHouse depend. They take almost no room in a
    compressed file.
    """
    event = codec.decode_or_none(record.value) if record.topic == OUTPUTS else None
    if not isinstance(event, Output):
        return record
    event.output.content = bytes(len(event.output.content))
    if len(value := codec.encode_like(record.value, event)) != len(record.value):
        return record  # not encoded as our workers do it; with another size its row would count as changed
    return msgspec.structs.replace(record, value=value, original_sha256=record.hash_value())


def _compare_with_kafka(
    settings: Settings, segments: SegmentArchive, lows: dict[PartitionId, int], progress: Progress
) -> tuple[int, list[str]]:
    """Return how many records were compared, and the positions at which log and archive differ."""
    end_offsets = {tp: segments.get_end_offset(tp) for tp in lows if segments.get_end_offset(tp) > lows[tp]}
    progress.begin("reading the log", sum(end - lows[tp] for tp, end in end_offsets.items()))
    live = StoredRecords(read_from(settings, {tp: lows[tp] for tp in end_offsets}, end_offsets, progress))
    progress.begin("comparing the archive", live.count_all())
    codec = Codec(get_registry(settings.registry_url))
    compared_count, differing = 0, list[str]()
    for (topic, partition), end in sorted(end_offsets.items()):
        in_kafka = progress.count(live.iter_records(topic, partition=partition))
        archived = segments.records((topic, partition), lows[topic, partition], end)
        # Each group has Kafka's record and then the archive's, or only one of them.
        for offset, group in groupby(merge(in_kafka, archived, key=_get_offset), _get_offset):
            first, *others = group
            if others and others[0].original_sha256:
                first = remove_output(first, codec)
            compared_count += 1
            if others != [first]:
                differing.append(f"{topic}/{partition}/{offset}")
    return compared_count, differing


def _get_offset(record: Record) -> int:
    return record.offset
