"""Read the committed records of all of a tenant's topics, by default with the auditor's login.

`read_log` first notes where each partition ends, and then reads up to those offsets, so it finishes even while others
keep writing. Records that Kafka has already deleted come from the archive, if the archive has them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import closing
from itertools import chain
from typing import TYPE_CHECKING, Final, Generic, TypeVar

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.events import SnapshotPublished
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.log_format import check_tenant_format
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import (
    AUTONOMY,
    COMMANDS,
    DECISIONS,
    SNAPSHOTS,
    TOPICS_BY_NAME,
    TREE,
    get_topic_spec,
    to_kafka_name,
    to_logical_name,
)
from sluicegate.streams.kafka.client import (
    METADATA_TIMEOUT_SEC,
    BrokerErrors,
    Tail,
    create_consumer,
    retry_metadata_call,
    translate_error,
)
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.streams.log.segments import SegmentArchive
from sluicegate.text.progress import Progress

if TYPE_CHECKING:
    from confluent_kafka import Consumer

    from sluicegate.streams.settings import Settings

POLL_SEC: Final = 0.2
REFERENCE_TOPIC: Final = DECISIONS
"""A topic that every tenant has. It shows whether the tenant exists, and how many partitions its topics have."""
LASTING_TOPICS: Final = (SNAPSHOTS, COMMANDS, AUTONOMY)
"""Short topics whose records apply until a later one replaces them, so that no reader may skip their beginning."""
PartitionId = tuple[str, int]
R_co = TypeVar("R_co", bound=Iterable[Record], covariant=True)


class Log(msgspec.Struct, Generic[R_co], frozen=True):
    """The log as it was when reading began."""

    tenant: str
    partitions: int
    starts: dict[PartitionId, int]
    ends: dict[PartitionId, int]
    records: R_co


def list_log_topics(settings: Settings, user: str = AUDITOR_LOGIN) -> dict[str, int]:
    """Each topic of the tenant on the broker, by its logical name, and its number of partitions.

    Raises Unavailable when there is none, before the first `up`.
    """
    with closing(create_consumer(settings, user, BrokerErrors(user))) as consumer:
        return fetch_topics(consumer, settings.tenant, user)


def fetch_topics(consumer: Consumer, tenant: str, user: str) -> dict[str, int]:
    """As `list_log_topics`, with an open consumer of the login ``user``."""
    from confluent_kafka import KafkaException

    try:
        cluster_topics = consumer.list_topics(timeout=METADATA_TIMEOUT_SEC).topics
    except KafkaException as error:
        raise translate_error(error.args[0], user, "list the topics") from None
    topics: dict[str, int] = {}
    for kafka_name, metadata in cluster_topics.items():
        name = _match_tenant_topic(tenant, kafka_name)
        if name is not None:
            topics[name] = len(metadata.partitions)
    if REFERENCE_TOPIC not in topics:
        raise Unavailable(f"`{user}` sees no topic of tenant `{tenant}`; start `sluicegate up` once to create them")
    return topics


def check_log_format(settings: Settings, user: str) -> None:
    """Raises BadInput if the tenant has a log that this version cannot read; other errors as `read_log`.

    No signature is checked, since a new run folder lacks the old keys. No agent may write the record with the stamp.
    """
    settings.check_format()
    if not settings.embedded and (record := fetch_first_snapshot(settings, user)) is not None:
        check_tenant_format(settings.tenant, record)
        _check_origin(settings, user, record)


def check_not_renumbered(settings: Settings, user: str) -> None:
    """Raise BadInput if the log was copied from another Kafka; other errors as `read_log`."""
    if (record := fetch_first_snapshot(settings, user)) is not None:
        _check_origin(settings, user, record)


def fetch_first_snapshot(settings: Settings, user: str) -> Record | None:
    """Return the record of the tenant's first policy; None for a new tenant. Raises as `read_log`."""
    tp = (SNAPSHOTS, 0)
    topic = to_kafka_name(settings.tenant, tp[0])
    with closing(create_consumer(settings, user, BrokerErrors(user))) as consumer:
        metadata = retry_metadata_call(consumer, [topic], user, lambda sec: consumer.list_topics(timeout=sec))
        if topic not in metadata.topics:
            return None
    with closing(Tail(settings, user, (), start={tp: 0}, once=True)) as tail:
        return next(_read_to_ends(tail, {tp: min(1, tail.fetch_offset_range(*tp)[1])}, None), None)


def _check_origin(settings: Settings, user: str, first_record: Record) -> None:
    event = Codec(get_registry(settings.registry_url)).decode_or_none(first_record.value)
    written_to = event.kafka_id if isinstance(event, SnapshotPublished) else None
    if written_to is not None and written_to not in fetch_kafka_ids(settings, user):
        raise BadInput(
            f"the log of tenant `{settings.tenant}` was copied from another Kafka, as by MirrorMaker; its records may "
            "be renumbered, so it cannot be resumed; set `bootstrap` to the original Kafka, or start again with "
            "another `tenant` and `run_dir`"
        )


def fetch_kafka_ids(settings: Settings, user: str) -> list[str]:
    """Fetch Kafka's id of `policy.snapshots`, if its topics have ids, and then the cluster's id. Raises as `read_log`.

    A snapshot of the brokers' disks has the same id, whereas a topic to which the records were copied has another.
    """
    from confluent_kafka import KafkaException, TopicCollection
    from confluent_kafka.admin import AdminClient

    from sluicegate.streams.keys.logins import build_kafka_config

    topic = to_kafka_name(settings.tenant, SNAPSHOTS)
    client = AdminClient(build_kafka_config(settings, user), logger=LOGGER)
    try:
        described = client.describe_topics(TopicCollection([topic]), request_timeout=METADATA_TIMEOUT_SEC)
        topic_id = described[topic].result().topic_id
        cluster_id = str(client.list_topics(topic, timeout=METADATA_TIMEOUT_SEC).cluster_id)
    except KafkaException as error:
        raise translate_error(error.args[0], user, f"describe `{topic}`") from None
    return [str(topic_id), cluster_id] if topic_id.get_most_significant_bits() else [cluster_id]


def get_time_order(record: Record) -> tuple[int, int, int]:
    """A sort key: time, then the order in which topics cause each other."""
    return record.timestamp_ms, list(TOPICS_BY_NAME).index(get_topic_spec(record.topic).name), record.offset


def _match_tenant_topic(tenant: str, kafka_name: str) -> str | None:
    """Return the logical name of a Kafka topic, or None if it is not one of this tenant's topics."""
    try:
        name = to_logical_name(tenant, kafka_name)
        spec = get_topic_spec(name)
    except (ValueError, KeyError):
        return None
    return None if spec.one_per and name in TOPICS_BY_NAME else name


def read_log(
    settings: Settings, progress: Progress | None = None, only: Collection[str] | None = None
) -> Log[list[Record]]:
    """Read everything that is committed now, or ``only`` some topics; ``progress`` counts the offsets read.

    Records that Kafka has deleted come from the archive, if it has them.
    Raises NotPermitted, LoginRefused or Unavailable, also when a writer keeps a transaction open for too long; BadInput
    for an archive that was changed.
    """
    return read_into(list, settings, progress, only)


def read_into(
    collect: Callable[[Iterable[Record]], R_co],
    settings: Settings,
    progress: Progress | None = None,
    only: Collection[str] | None = None,
    from_ms: int = 0,
) -> Log[R_co]:
    """As `read_log`, but ``collect`` collects the records, for example in a file.

    With ``from_ms``, records from before that time may be left out, except those of `LASTING_TOPICS`.
    """
    topics = list_log_topics(settings)
    selected_topics = {topic: count for topic, count in topics.items() if only is None or topic in only}
    partitions = [(topic, partition) for topic, count in selected_topics.items() for partition in range(count)]
    # The tree's end comes first, so that all its leaves are among the records.
    tree_ends = fetch_offset_ranges(settings, [(TREE, 0)])[1] if TREE in selected_topics else {}
    start_offsets, end_offsets = fetch_offset_ranges(settings, partitions)
    end_offsets |= tree_ends
    since: dict[PartitionId, int] = {}
    if from_ms and (shortened := [tp for tp in partitions if tp[0] not in LASTING_TOPICS]):
        found = fetch_offset_ranges(settings, shortened, since_ms=from_ms)[0]
        # If Kafka's oldest record is new enough, the archive may have more records of that time.
        since = {tp: offset for tp, offset in found.items() if offset > start_offsets[tp]}
    first_offsets, records = read_with_archive(settings, since, start_offsets, end_offsets, progress)
    return Log(settings.tenant, topics[REFERENCE_TOPIC], first_offsets, end_offsets, collect(records))


def read_with_archive(
    settings: Settings,
    since: Mapping[PartitionId, int],
    start_offsets: Mapping[PartitionId, int],
    end_offsets: Mapping[PartitionId, int],
    progress: Progress | None = None,
) -> tuple[dict[PartitionId, int], Iterator[Record]]:
    """Return each partition's first offset in archive and log together, and the records from ``since`` on.

    ``start_offsets`` is where Kafka's log begins, ``end_offsets`` how far it is read. Reading the records raises
    as `read_log`.
    """
    first_offsets, archived = dict(start_offsets), list[Iterator[Record]]()
    segments, progress = SegmentArchive(settings.archive_path), progress or Progress()
    for tp, start in start_offsets.items():
        first_offsets[tp] = segments.find_contiguous_start(tp, start)
        first_wanted = max(first_offsets[tp], since.get(tp, 0))
        archived.append(progress.count(segments.records(tp, first_wanted, start)))
        progress.total += max(0, end_offsets[tp] - first_wanted)
    live = {tp: max(start, since.get(tp, 0)) for tp, start in start_offsets.items()}
    return first_offsets, chain(*archived, read_from(settings, live, end_offsets, progress))


def read_from(
    settings: Settings,
    start_offsets: Mapping[PartitionId, int],
    end_offsets: Mapping[PartitionId, int],
    progress: Progress | None = None,
    user: str = AUDITOR_LOGIN,
) -> Iterator[Record]:
    """The committed records from ``start_offsets`` to before ``end_offsets``; raises as `read_log`.

    ``progress`` counts offsets and not records, because the markers of transactions have offsets, too.
    """
    tail = Tail(settings, user, (), start=start_offsets, once=True)
    try:
        yield from _read_to_ends(tail, end_offsets, progress)
    finally:
        tail.close()


def fetch_offset_ranges(
    settings: Settings,
    partitions: Iterable[PartitionId],
    user: str = AUDITOR_LOGIN,
    *,
    committed: bool = False,
    since_ms: int = 0,
) -> tuple[dict[PartitionId, int], dict[PartitionId, int]]:
    """Fetch the first offset and the end of each partition, in two requests.

    With ``committed`` the end is where the first open transaction begins. With ``since_ms`` the first offset is that of
    the first record from this time on, or the end.
    """
    from confluent_kafka import IsolationLevel, KafkaException, TopicPartition
    from confluent_kafka.admin import AdminClient, OffsetSpec

    from sluicegate.streams.keys.logins import build_kafka_config

    level = IsolationLevel.READ_COMMITTED if committed else IsolationLevel.READ_UNCOMMITTED
    client = AdminClient(build_kafka_config(settings, user), logger=LOGGER)
    kafka_partitions = {tp: TopicPartition(to_kafka_name(settings.tenant, tp[0]), tp[1]) for tp in partitions}
    offsets = []
    try:
        for spec in (OffsetSpec.for_timestamp(since_ms) if since_ms else OffsetSpec.earliest(), OffsetSpec.latest()):
            futures = client.list_offsets(
                dict.fromkeys(kafka_partitions.values(), spec),
                isolation_level=level,
                request_timeout=METADATA_TIMEOUT_SEC,
            )
            by_partition = {
                (kafka_tp.topic, kafka_tp.partition): future.result().offset for kafka_tp, future in futures.items()
            }
            offsets.append(
                {tp: by_partition[kafka_tp.topic, kafka_tp.partition] for tp, kafka_tp in kafka_partitions.items()}
            )
    except KafkaException as error:
        raise translate_error(error.args[0], user, "ask where the log ends") from None
    starts, ends = offsets
    # Kafka answers with a negative offset if a partition has no record from `since_ms` on.
    return {tp: ends[tp] if start < 0 else start for tp, start in starts.items()}, ends


def fetch_newest_ms(settings: Settings, topics: Collection[str]) -> int:
    """Fetch the latest append time in these topics without reading them; 0 if they are empty. Raises as `read_log`."""
    from confluent_kafka import KafkaException, TopicPartition
    from confluent_kafka.admin import AdminClient, OffsetSpec

    from sluicegate.streams.keys.logins import build_kafka_config

    specs = {
        TopicPartition(to_kafka_name(settings.tenant, topic), partition): OffsetSpec.max_timestamp()
        for topic, count in list_log_topics(settings).items()
        if topic in topics
        for partition in range(count)
    }
    client = AdminClient(build_kafka_config(settings, AUDITOR_LOGIN), logger=LOGGER)
    try:
        futures = client.list_offsets(specs, request_timeout=METADATA_TIMEOUT_SEC) if specs else {}
        return max([0, *(int(future.result().timestamp) for future in futures.values())])
    except KafkaException as error:
        raise translate_error(error.args[0], AUDITOR_LOGIN, "ask where the log ends") from None


def _read_to_ends(tail: Tail, end_offsets: Mapping[PartitionId, int], progress: Progress | None) -> Iterator[Record]:
    counted = sum(tail.positions().values())
    for records in tail.read_to(end_offsets):
        for record in records:
            # Newer records are left out: their causes on other topics may not have been read.
            if record.offset < end_offsets[record.topic, record.partition]:
                yield record
        if progress is not None:
            reached = sum(tail.positions().values())
            progress.advance(reached - counted)
            counted = reached
