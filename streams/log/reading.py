"""Reads the log as the auditor: every topic of the tenant, committed records only."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import closing
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar

import msgspec

from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.log_format import check_tenant_format
from sluicegate.streams.contract.topics import BY_NAME, DECISIONS, logical, physical, spec_of
from sluicegate.streams.kafka.client import (
    METADATA_TIMEOUT_SEC,
    BrokerErrors,
    Tail,
    error_for,
    patiently,
    plain_consumer,
)
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.logins import READER
from sluicegate.streams.log.segments import Segments

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

POLL_SEC: Final = 0.2
KEYED: Final = DECISIONS
Place = tuple[str, int]
R_co = TypeVar("R_co", bound=Iterable[Record], covariant=True)


class Log(msgspec.Struct, Generic[R_co], frozen=True):
    """The log as it was when reading began."""

    tenant: str
    partitions: int
    starts: dict[Place, int]
    ends: dict[Place, int]
    records: R_co


def log_topics(settings: Settings, user: str = READER) -> dict[str, int]:
    """Each topic of the tenant on the broker, by its logical name, and its number of partitions.

    Raises Unavailable when there is none, before the first `up`.
    """
    from confluent_kafka import KafkaException

    errors = BrokerErrors(user)
    consumer = plain_consumer(settings, user, errors)
    try:
        found = consumer.list_topics(timeout=METADATA_TIMEOUT_SEC).topics
    except KafkaException as error:
        raise error_for(error.args[0], user, "list the topics") from None
    finally:
        consumer.close()
    topics: dict[str, int] = {}
    for kafka, metadata in found.items():
        name = _ours(settings.tenant, kafka)
        if name is not None:
            topics[name] = len(metadata.partitions)
    if KEYED not in topics:
        raise Unavailable(
            f"`{user}` sees no topic of tenant `{settings.tenant}`; start `sluicegate up` once to create them"
        )
    return topics


def check_log_format(settings: Settings, user: str) -> None:
    """Raises BadInput if the tenant has a log that this version cannot read; other errors as `read_log`.

    No signature is checked, since a new run folder lacks the old keys. Kafka lets no agent write the record that tells.
    """
    settings.check_format()
    if settings.embedded:
        return
    place = ("policy.snapshots", 0)
    topic = physical(settings.tenant, place[0])
    with closing(plain_consumer(settings, user, BrokerErrors(user))) as consumer:
        if topic not in patiently(consumer, [topic], user, lambda sec: consumer.list_topics(timeout=sec)).topics:
            return
    with closing(Tail(settings, user, (), start={place: 0}, once=True)) as tail:
        for record in _to_ends(tail, {place: min(1, tail.span(*place)[1])}, int):
            check_tenant_format(settings.tenant, record)


def by_time(record: Record) -> tuple[int, int, int]:
    """A sort key: time, then the order in which topics cause each other."""
    return record.timestamp_ms, list(BY_NAME).index(spec_of(record.topic).name), record.offset


def _ours(tenant: str, kafka: str) -> str | None:
    try:
        name = logical(tenant, kafka)
        spec = spec_of(name)
    except (ValueError, KeyError):
        return None
    return None if spec.per and name in BY_NAME else name


def read_log(
    settings: Settings, progress: Callable[[int], Any] = int, only: Collection[str] | None = None
) -> Log[list[Record]]:
    """Read everything that is committed now, or ``only`` some topics; ``progress`` gets the number of records so far.

    Records that Kafka has deleted come from the archive, if it has them.
    Raises NotPermitted, LoginRefused or Unavailable, also when a writer keeps a transaction open for too long; BadInput
    for an archive that was changed.
    """
    return read_into(list, settings, progress, only)


def read_into(
    keep: Callable[[Iterable[Record]], R_co],
    settings: Settings,
    progress: Callable[[int], Any] = int,
    only: Collection[str] | None = None,
) -> Log[R_co]:
    """As `read_log`, but ``keep`` collects the records, for example in a file."""
    topics = log_topics(settings)
    wanted = {topic: count for topic, count in topics.items() if only is None or topic in only}
    places = [(topic, partition) for topic, count in wanted.items() for partition in range(count)]
    starts, ends = spans(settings, places)
    reached, records = read_joined(settings, {}, starts, ends, progress)
    return Log(settings.tenant, topics[KEYED], reached, ends, keep(records))


def read_joined(
    settings: Settings,
    since: Mapping[Place, int],
    starts: Mapping[Place, int],
    ends: Mapping[Place, int],
    progress: Callable[[int], Any] = int,
) -> tuple[dict[Place, int], Iterator[Record]]:
    """The first offset that archive and log together hold of each place, and the records from ``since`` on.

    ``starts`` is where Kafka's log begins, ``ends`` how far it is read. Reading the records raises as `read_log`.
    """
    reached, archived = dict(starts), list[Iterator[Record]]()
    segments = Segments(settings.archive_path)
    for place, start in starts.items():
        reached[place] = segments.reach(place, start)
        archived.append(segments.records(place, max(reached[place], since.get(place, 0)), start))
    live = {place: max(start, since.get(place, 0)) for place, start in starts.items()}
    return reached, chain(*archived, read_from(settings, live, ends, progress))


def read_from(
    settings: Settings,
    starts: Mapping[Place, int],
    ends: Mapping[Place, int],
    progress: Callable[[int], Any] = int,
    user: str = READER,
) -> Iterator[Record]:
    """The committed records from ``starts`` to before ``ends``; raises as `read_log`."""
    tail = Tail(settings, user, (), start=starts, once=True)
    try:
        yield from _to_ends(tail, ends, progress)
    finally:
        tail.close()


def spans(
    settings: Settings, places: Iterable[Place], user: str = READER, *, committed: bool = False, since_ms: int = 0
) -> tuple[dict[Place, int], dict[Place, int]]:
    """The first offset and the end of each place, in two requests.

    With ``committed`` the end is where the first open transaction begins. With ``since_ms`` the first offset is that of
    the first record from this time on, or the end.
    """
    from confluent_kafka import IsolationLevel, KafkaException, TopicPartition
    from confluent_kafka.admin import AdminClient, OffsetSpec

    from sluicegate.streams.keys.logins import kafka_config

    level = IsolationLevel.READ_COMMITTED if committed else IsolationLevel.READ_UNCOMMITTED
    client = AdminClient(kafka_config(settings, user), logger=LOGGER)
    wanted = {place: TopicPartition(physical(settings.tenant, place[0]), place[1]) for place in places}
    found = []
    try:
        for spec in (OffsetSpec.for_timestamp(since_ms) if since_ms else OffsetSpec.earliest(), OffsetSpec.latest()):
            asked = client.list_offsets(
                dict.fromkeys(wanted.values(), spec), isolation_level=level, request_timeout=METADATA_TIMEOUT_SEC
            )
            answers = {(each.topic, each.partition): future.result().offset for each, future in asked.items()}
            found.append({place: answers[each.topic, each.partition] for place, each in wanted.items()})
    except KafkaException as error:
        raise error_for(error.args[0], user, "ask where the log ends") from None
    return {place: found[1][place] if at < 0 else at for place, at in found[0].items()}, found[1]


def _to_ends(tail: Tail, ends: Mapping[Place, int], progress: Callable[[int], Any]) -> Iterator[Record]:
    count = 0
    for records in tail.read_to(ends):
        for record in records:
            # Newer records are left out: their causes on other topics may not have been read.
            if record.offset < ends[record.topic, record.partition]:
                count += 1
                yield record
        progress(count)
