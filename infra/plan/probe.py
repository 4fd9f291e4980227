"""Finds out without an admin whether a login has the rights of a plan: it logs in and asks Kafka what it may do.

Kafka answers for topics and groups (KIP-430), whatever rules lead to the answer. So this also finds a rule for
`User:*`, and a cluster without an authorizer. A transactional id can only be tried.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from confluent_kafka import KafkaError, KafkaException, Producer, TopicCollection
from confluent_kafka.admin import AdminClient

from sluicegate.infra.acls import Right
from sluicegate.schemas.errors import LoginRefused, Unavailable
from sluicegate.streams.kafka.connection import LOGGER, await_broker

ANSWER_SEC_MAX: Final = 30.0
_PROBE: Final = "check+rights"
"""Ends the group and the transactional id that are tried. No instance has this name, so none is fenced."""
_MOVING: Final = (
    KafkaError.COORDINATOR_LOAD_IN_PROGRESS,
    KafkaError.COORDINATOR_NOT_AVAILABLE,
    KafkaError.NOT_COORDINATOR,
)
"""What a new or restarted broker answers for a moment; librdkafka does not ask again."""
_AGAIN_SEC: Final = 0.1
_HARMLESS: Final = frozenset({"DESCRIBE", "DESCRIBE_CONFIGS"})


class Gap(NamedTuple):
    """One thing that differs from the plan. ``fatal`` is False if only one agent, pool or person cannot work."""

    text: str
    fatal: bool


def login_gaps(
    connection: Mapping[str, str], rights: Sequence[Right], topics: Collection[str], *, needed: bool
) -> list[Gap]:
    """What this login lacks of its ``rights``, and what else it may do with the tenant's existing ``topics``.

    A right too many is always fatal; a missing one only if the login is ``needed``. Raises Unavailable.
    """
    login = connection["sasl.username"]
    try:
        await_broker(connection)
        client = AdminClient(dict(connection), logger=LOGGER)
        allowed = _on_topics(client, topics)
        lacks = list(_lacks_elsewhere(client, connection, rights))
    except LoginRefused:
        return [Gap(f"login `{login}` does not exist, or has another password", needed)]
    except (KafkaException, TimeoutError) as error:
        raise Unavailable(f"Kafka did not say what the login `{login}` may do: {error}; try again") from None
    found = []
    for topic in topics:
        wanted = {right.operation for right in rights if _covers(right, topic)}
        there = allowed.get(topic, set())
        if missing := sorted(wanted - there):
            lacks.append(f"{', '.join(missing)} on topic `{topic}`")
        if surplus := sorted(there - wanted - _HARMLESS):
            found.append(Gap(f"login `{login}` must not have {', '.join(surplus)} on topic `{topic}`", fatal=True))
    return found + [Gap(f"login `{login}` lacks {what}", needed) for what in lacks]


def _covers(right: Right, topic: str) -> bool:
    named = topic.startswith(right.name) if right.pattern == "PREFIXED" else topic == right.name
    return right.resource == "TOPIC" and named


def _on_topics(client: AdminClient, topics: Collection[str]) -> dict[str, set[str]]:
    """Only topics that the login can see are asked for: the others would fill the broker's log with denials."""
    seen = [name for name in client.list_topics(timeout=ANSWER_SEC_MAX).topics if name in topics]
    if not seen:
        return {}
    answers = client.describe_topics(
        TopicCollection(seen), include_authorized_operations=True, request_timeout=ANSWER_SEC_MAX
    )
    return {name: _operations(answer) for name, answer in answers.items()}


def _operations(answer: Any) -> set[str]:
    return {each.name for each in answer.result(ANSWER_SEC_MAX).authorized_operations or ()}


def _lacks_elsewhere(client: AdminClient, connection: Mapping[str, str], rights: Sequence[Right]) -> Iterator[str]:
    for right in rights:
        prefixed = right.pattern == "PREFIXED"
        name, shown = right.name + _PROBE * prefixed, right.name + "*" * prefixed
        if right.resource == "GROUP" and right.operation not in _on_group(client, name):
            yield f"{right.operation} on group `{shown}`"
        if right.resource == "TRANSACTIONAL_ID" and not _may_transact(connection, name):
            yield f"{right.operation} on transactional id `{shown}`"


def _on_group(client: AdminClient, name: str) -> set[str]:
    deadline = time.monotonic() + ANSWER_SEC_MAX
    while True:
        asked = client.describe_consumer_groups(
            [name], include_authorized_operations=True, request_timeout=ANSWER_SEC_MAX
        )
        try:
            return _operations(asked[name])
        except KafkaException as error:
            if error.args[0].code() == KafkaError.GROUP_AUTHORIZATION_FAILED:
                return set()
            if error.args[0].code() not in _MOVING or time.monotonic() > deadline:
                raise
        time.sleep(_AGAIN_SEC)


def _may_transact(connection: Mapping[str, str], name: str) -> bool:
    producer = Producer({**connection, "transactional.id": name, "transaction.timeout.ms": 10_000}, logger=LOGGER)
    try:
        producer.init_transactions(ANSWER_SEC_MAX)
    except KafkaException as error:
        if error.args[0].code() == KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED:
            return False
        raise
    return True
