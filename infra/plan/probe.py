"""Check a login's rights against the plan without admin access, by logging in and asking Kafka what it may do.

A missing right and a surplus right each become a `Gap`:

    login `gate` lacks WRITE on topic `job.decisions`
    login `agent.support` must not have WRITE on topic `job.decisions`

For topics and groups, Kafka reports the effective rights (KIP-430), whichever rules grant them. The check therefore
also detects a rule for `User:*`, and a cluster without an authorizer. A transactional id can be checked only by using
it.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from confluent_kafka import KafkaError, KafkaException, Producer, TopicCollection
from confluent_kafka.admin import AdminClient

from sluicegate.infra.acls import Right
from sluicegate.schemas.errors import LoginRefused, Unavailable
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.topics import GRANTS_PREFIX, TAKEN_PREFIX
from sluicegate.streams.kafka.connection import LOGGER, await_broker
from sluicegate.streams.kafka.group import GROUP_REQUEST_TIMEOUT_SEC
from sluicegate.streams.process.deadline import Deadline

REQUEST_TIMEOUT_SEC: Final = 30.0
_PROBE_SUFFIX: Final = "check+rights"
"""Suffix of the group and transactional id used for probing. No instance has this name, so none is fenced."""
_COORDINATOR_ERRORS: Final = (
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.NOT_COORDINATOR,
)
"""Transient errors of a new or restarted broker, which librdkafka does not retry."""
_RETRY_SEC: Final = 0.1
_HARMLESS_OPERATIONS: Final = frozenset({"DESCRIBE", "DESCRIBE_CONFIGS"})


class Gap(NamedTuple):
    """One thing that differs from the plan. ``fatal`` is False if only one agent, pool or person cannot work."""

    text: str
    fatal: bool


def find_login_gaps(
    connection: Mapping[str, str], rights: Sequence[Right], topics: Collection[str], *, needed: bool
) -> list[Gap]:
    """List the ``rights`` that this login lacks, and any extra rights it has on the tenant's existing ``topics``.

    An extra right is always fatal. A missing right is fatal only if the login is ``needed``, and never on the topic of
    a single worker pool. Raises Unavailable.
    """
    login = connection["sasl.username"]
    try:
        await_broker(connection)
        client = AdminClient(dict(connection), logger=LOGGER)
        allowed = _fetch_topic_operations(client, topics)
        missing_rights = list(_find_missing_non_topic_rights(client, connection, rights))
    except LoginRefused:
        return [Gap(f"login `{login}` does not exist, or has another password", needed)]
    except (KafkaException, TimeoutError) as error:
        raise Unavailable(f"Kafka did not say what the login `{login}` may do: {error}; try again") from None
    surplus_gaps, pool_gaps = [], []
    for topic in topics:
        desired = {right.operation for right in rights if _is_for_topic(right, topic)}
        granted = allowed.get(topic, set())
        missing = sorted(desired - granted)
        if missing and is_worker_topic(topic):
            pool_gaps.append(Gap(f"login `{login}` lacks {', '.join(missing)} on topic `{topic}`", fatal=False))
        elif missing:
            missing_rights.append(f"{', '.join(missing)} on topic `{topic}`")
        if surplus := sorted(granted - desired - _HARMLESS_OPERATIONS):
            surplus_gaps.append(
                Gap(f"login `{login}` must not have {', '.join(surplus)} on topic `{topic}`", fatal=True)
            )
    missing_gaps = [Gap(f"login `{login}` lacks {description}", needed) for description in missing_rights]
    return surplus_gaps + missing_gaps + pool_gaps


def is_worker_topic(topic: str) -> bool:
    """Return whether a topic (Kafka name) belongs to one worker pool. Without it, only that pool cannot work."""
    return TAKEN_PREFIX in topic or (GRANTS_PREFIX in topic and not topic.endswith(GRANTS_PREFIX + AGENT_POOL))


def _is_for_topic(right: Right, topic: str) -> bool:
    name_matches = topic.startswith(right.name) if right.pattern == "PREFIXED" else topic == right.name
    return right.resource == "TOPIC" and name_matches


def _fetch_topic_operations(client: AdminClient, topics: Collection[str]) -> dict[str, set[str]]:
    """Fetch the authorized operations per topic. Skips hidden topics, which would fill Kafka's log with denials."""
    visible = [name for name in client.list_topics(timeout=REQUEST_TIMEOUT_SEC).topics if name in topics]
    if not visible:
        return {}
    futures = client.describe_topics(
        TopicCollection(visible), include_authorized_operations=True, request_timeout=REQUEST_TIMEOUT_SEC
    )
    return {name: _await_operations(future) for name, future in futures.items()}


def _await_operations(future: Any) -> set[str]:
    return {operation.name for operation in future.result(REQUEST_TIMEOUT_SEC).authorized_operations or ()}


def _find_missing_non_topic_rights(
    client: AdminClient, connection: Mapping[str, str], rights: Sequence[Right]
) -> Iterator[str]:
    for right in rights:
        if right.pattern == "PREFIXED":
            name = right.name + _PROBE_SUFFIX
            label = f"{right.name}*"
        else:
            name = label = right.name
        if right.resource == "GROUP" and right.operation not in _fetch_group_operations(client, name):
            yield f"{right.operation} on group `{label}`"
        if right.resource == "TRANSACTIONAL_ID" and not _can_transact(connection, name):
            yield f"{right.operation} on transactional id `{label}`"


def _fetch_group_operations(client: AdminClient, name: str) -> set[str]:
    deadline = Deadline(REQUEST_TIMEOUT_SEC)
    while True:
        futures = client.describe_consumer_groups(
            [name], include_authorized_operations=True, request_timeout=GROUP_REQUEST_TIMEOUT_SEC
        )
        try:
            return _await_operations(futures[name])
        except KafkaException as error:
            if error.args[0].code() == KafkaError.GROUP_AUTHORIZATION_FAILED:
                return set()
            if error.args[0].code() not in _COORDINATOR_ERRORS or deadline.has_passed:
                raise
        time.sleep(_RETRY_SEC)


def _can_transact(connection: Mapping[str, str], name: str) -> bool:
    producer = Producer({**connection, "transactional.id": name, "transaction.timeout.ms": 10_000}, logger=LOGGER)
    try:
        producer.init_transactions(REQUEST_TIMEOUT_SEC)
    except KafkaException as error:
        if error.args[0].code() == KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
            return False
        raise
    return True
