from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing
from typing import Any, Final

import pytest
from confluent_kafka import Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import (
    AclBinding,
    AclOperation,
    AclPermissionType,
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    NewPartitions,
    NewTopic,
    ResourcePatternType,
    ResourceType,
)

from sluicegate.infra import acls, admin
from sluicegate.infra.admin import TopicDrift, add_agent_login, check_drift, ensure_acls, find_drift
from sluicegate.infra.embedded import ensure_tenant
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.changelog import list_changelogs
from sluicegate.streams.contract.topics import DERIVED_TOPICS, list_topic_names, to_kafka_name
from sluicegate.streams.keys.logins import build_kafka_config, load_logins, resolve_login
from sluicegate.streams.settings import Settings
from tests.support.fixtures.kafka import TenantFactory, extra_login
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.smoke]

AGENTS: Final = ("deployer", "cleaner")
POOLS: Final = ("deploy", "default")
WAIT_SEC: Final = 30
LOGINS: Final = acls.list_logins(AGENTS, POOLS)
REFUSALS: Final = {
    KafkaError.TOPIC_AUTHORIZATION_FAILED,
    KafkaError.GROUP_AUTHORIZATION_FAILED,
    KafkaError.CLUSTER_AUTHORIZATION_FAILED,
    KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
}


@pytest.fixture(scope="module")
def settings(module_tenant: TenantFactory) -> Settings:
    """A tenant with two agents and two pools, and a decision that somebody might want to delete."""
    settings = module_tenant(AGENTS, POOLS)
    producer = Producer(_quiet(settings, "gate"))
    producer.produce(to_kafka_name(settings.tenant, "job.decisions"), b"x", b"k", partition=0)
    assert producer.flush(WAIT_SEC) == 0
    return settings


def _quiet(settings: Settings, user: str, **extra: str) -> dict[str, Any]:
    """A connection that does not write every refusal to standard error."""
    return {**build_kafka_config(settings, user, **extra), "log_level": 0}


def _all_topics(settings: Settings) -> list[str]:
    return [
        *(to_kafka_name(settings.tenant, name) for name in list_topic_names(settings.pools)),
        *(to_kafka_name(settings.tenant, spec.name) for spec in DERIVED_TOPICS),
        *list_changelogs(settings.tenant, settings.pools),
    ]


def _allowed(settings: Settings, login: str, operation: str) -> set[str]:
    """The topics that the rights of a login name for an operation."""
    own = [
        right
        for right in acls.iter_login_rights(settings.tenant, login, settings.pools)
        if right.resource == "TOPIC" and right.operation == operation
    ]
    return {
        topic
        for topic in _all_topics(settings)
        for right in own
        if (topic.startswith(right.name) if right.pattern == "PREFIXED" else topic == right.name)
    }


def _writable(settings: Settings, user: str) -> set[str]:
    """The topics to which the broker lets a login write."""
    producer = Producer(_quiet(settings, user))
    outcomes: dict[str, KafkaError | None] = {}
    for topic in _all_topics(settings):
        producer.produce(
            topic, b"x", b"k", on_delivery=lambda error, message: outcomes.update({message.topic(): error})
        )
    assert producer.flush(WAIT_SEC) == 0
    refused = {error.code() for error in outcomes.values() if error is not None}
    assert refused <= REFUSALS
    return {topic for topic, error in outcomes.items() if error is None}


def _readable(settings: Settings, user: str) -> set[str]:
    """The topics that a login can fetch from. The broker must explicitly refuse all others."""
    topics = _all_topics(settings)
    consumer = Consumer(
        _quiet(
            settings,
            user,
            group_id=resolve_login(settings, user),
            enable_partition_eof="true",
            auto_offset_reset="earliest",
        )
    )
    known = consumer.list_topics(timeout=WAIT_SEC).topics
    refused = {topic for topic in topics if topic not in known or known[topic].error is not None}
    open_topics = [topic for topic in topics if topic not in refused]
    consumer.assign([TopicPartition(topic, 0, 0) for topic in open_topics])
    read: set[str] = set()
    deadline = time.monotonic() + WAIT_SEC
    while read | refused != set(topics) and time.monotonic() < deadline:
        message = consumer.poll(0.2)
        if message is None:
            continue
        error = message.error()
        if error is None or error.code() == KafkaError._PARTITION_EOF:
            read.add(message.topic() or "")
        elif error.code() in REFUSALS:
            refused.add(message.topic() or "")
    consumer.close()
    assert read | refused == set(topics)
    return read


@pytest.mark.parametrize("login", LOGINS)
def test_the_broker_enforces_the_tables_write_rights(settings: Settings, login: str) -> None:
    """A record of each login to each topic arrives where the table says so, and is refused everywhere else."""
    assert _writable(settings, login) == _allowed(settings, login, "WRITE")


@pytest.mark.parametrize("login", LOGINS)
def test_the_broker_enforces_the_tables_read_rights(settings: Settings, login: str) -> None:
    """Each login fetches from the topics it reads, and is refused at every other."""
    assert _readable(settings, login) == _allowed(settings, login, "READ")


def _refusal(action: Callable[[], Any]) -> int:
    """The code with which the broker refuses; an action that succeeds fails the test."""
    with pytest.raises(KafkaException) as caught:
        action()
    code: int = caught.value.args[0].code()
    return code


@pytest.mark.parametrize("login", LOGINS)
def test_nobody_alters_or_deletes(settings: Settings, login: str) -> None:
    """No login of a tenant deletes records or topics, changes settings or partitions, makes topics, or gives rights."""
    client = AdminClient(_quiet(settings, login))
    topic = to_kafka_name(settings.tenant, "job.decisions")
    shorter = ConfigResource(
        ConfigResource.Type.TOPIC,
        topic,
        incremental_configs=[ConfigEntry("retention.ms", "1", incremental_operation=AlterConfigOpType.SET)],
    )
    itself = AclBinding(
        ResourceType.TOPIC,
        topic,
        ResourcePatternType.LITERAL,
        f"User:{resolve_login(settings, login)}",
        "*",
        AclOperation.ALL,
        AclPermissionType.ALLOW,
    )
    new_topic = NewTopic(to_kafka_name(settings.tenant, "job.grants.mine"), 1)
    # A login that cannot see the topic is not even told where its records are.
    no_topic = {KafkaError.TOPIC_AUTHORIZATION_FAILED, KafkaError._NOENT}
    attempts: list[tuple[dict[Any, Any], set[int]]] = [
        (client.delete_records([TopicPartition(topic, 0, 1)]), no_topic),
        (client.delete_topics([topic]), {KafkaError.TOPIC_AUTHORIZATION_FAILED}),
        (client.incremental_alter_configs([shorter]), {KafkaError.TOPIC_AUTHORIZATION_FAILED}),
        (client.create_partitions([NewPartitions(topic, 9)]), {KafkaError.TOPIC_AUTHORIZATION_FAILED}),
        (client.create_topics([new_topic]), {KafkaError.TOPIC_AUTHORIZATION_FAILED}),
        (client.create_acls([itself]), {KafkaError.CLUSTER_AUTHORIZATION_FAILED}),
        (
            client.delete_consumer_groups([to_kafka_name(settings.tenant, "gate")]),
            {KafkaError.GROUP_AUTHORIZATION_FAILED},
        ),
    ]
    for answers, codes in attempts:
        for future in answers.values():
            assert _refusal(future.result) in codes
    check_drift(settings)
    with closing(Consumer(_quiet(settings, "auditor", group_id=resolve_login(settings, "auditor")))) as reader:
        assert reader.get_watermark_offsets(TopicPartition(topic, 0), timeout=WAIT_SEC)[0] == 0


def test_an_agent_cannot_take_anothers_place(settings: Settings) -> None:
    """An agent joins no group of another login and takes no transactional id, so it can neither steal nor fence."""
    group = to_kafka_name(settings.tenant, "gate")
    consumer = Consumer(_quiet(settings, "agent.cleaner", group_id=group))
    consumer.subscribe([to_kafka_name(settings.tenant, "job.decisions")])
    message = consumer.poll(WAIT_SEC)
    assert message is not None
    error = message.error()
    assert error is not None
    assert error.code() == KafkaError.GROUP_AUTHORIZATION_FAILED
    consumer.close()
    gate = to_kafka_name(settings.tenant, "gate.0")
    producer = Producer(_quiet(settings, "agent.cleaner", transactional_id=gate))
    assert _refusal(lambda: producer.init_transactions(WAIT_SEC)) == KafkaError.TRANSACTIONAL_ID_AUTHORIZATION_FAILED


def test_a_login_without_rights_does_nothing(settings: Settings) -> None:
    """The broker denies by default, even for a resource without any ACL, such as the login's own group."""
    extra_login(settings, "stranger")
    assert _writable(settings, "stranger") == set()
    assert _readable(settings, "stranger") == set()
    with closing(Consumer(_quiet(settings, "stranger", group_id="stranger.group"))) as consumer:
        consumer.subscribe([to_kafka_name(settings.tenant, "job.decisions")])
        message = consumer.poll(WAIT_SEC)
    assert message is not None
    error = message.error()
    assert error is not None
    assert error.code() in REFUSALS


def test_tenants_do_not_reach_each_other(settings: Settings, tenant: TenantFactory) -> None:
    """A gate of one tenant neither writes nor reads another's topics."""
    other = tenant()
    producer = Producer(_quiet(settings, "gate"))
    outcomes: list[KafkaError | None] = []
    producer.produce(
        to_kafka_name(other.tenant, "job.decisions"), b"x", b"k", on_delivery=lambda error, _: outcomes.append(error)
    )
    assert producer.flush(WAIT_SEC) == 0
    assert [error is not None and error.code() in REFUSALS for error in outcomes] == [True]


def test_an_agent_is_added_while_the_broker_runs(tenant: TenantFactory) -> None:
    """The login and its rights work when the call returns. A name that extends another's with a dot is refused."""
    settings = tenant(["deployer"])
    add_agent_login(settings, "latecomer")
    assert _writable(settings, "agent.latecomer") == _allowed(settings, "agent.latecomer", "WRITE")
    before = load_logins(settings.logins_path)
    add_agent_login(settings, "latecomer")
    assert load_logins(settings.logins_path) == before
    with pytest.raises(BadInput, match=r"agent\.deployer"):
        add_agent_login(settings, "deployer.two")


def _fetch_rights(client: AdminClient, like: set[acls.Right]) -> set[acls.Right]:
    """The rights on the broker of the logins that appear in `like`."""
    return {admin._to_right(binding) for binding in admin._fetch_bindings(client, {right.login for right in like})}


def test_a_right_that_the_table_does_not_give_is_taken_away(tenant: TenantFactory) -> None:
    """Rights are the table's after each start, whatever was added by hand to a login of ours."""
    settings = tenant(["deployer"])
    client = admin.connect_admin(settings)
    right = acls.Right(
        resolve_login(settings, "agent.deployer"),
        "TOPIC",
        "LITERAL",
        to_kafka_name(settings.tenant, "job.outputs"),
        "READ",
    )
    for future in client.create_acls([admin._to_binding(right)]).values():
        future.result(WAIT_SEC)
    ensure_acls(settings, ["deployer"], client)
    assert right not in _fetch_rights(client, {right})
    assert _readable(settings, "agent.deployer") == _allowed(settings, "agent.deployer", "READ")


def test_a_pool_that_was_made_keeps_its_rights(tenant: TenantFactory) -> None:
    """The next start may use another policy folder, but the active policy still sends jobs to the pool."""
    settings = tenant((), ["billing"])
    ensure_tenant(settings.model_copy(update={"pools": ("default",)}))
    rights = set(acls.list_rights(settings.tenant, (), settings.pools))
    assert rights <= _fetch_rights(admin.connect_admin(settings), rights)


@pytest.mark.parametrize(
    ("setting", "value"),
    [
        ("retention.ms", "60000"),
        ("cleanup.policy", "compact"),
        ("message.timestamp.type", "CreateTime"),
    ],
)
def test_a_dangerous_difference_refuses_to_start(tenant: TenantFactory, setting: str, value: str) -> None:
    """If retention, cleanup or timestamp type differ from the table, the error names the setting and its value."""
    settings = tenant()
    check_drift(settings)
    topic = to_kafka_name(settings.tenant, "job.decisions")
    changed = ConfigResource(
        ConfigResource.Type.TOPIC,
        topic,
        incremental_configs=[ConfigEntry(setting, value, incremental_operation=AlterConfigOpType.SET)],
    )
    client = admin.connect_admin(settings)
    for future in client.incremental_alter_configs([changed]).values():
        future.result(WAIT_SEC)
    until(lambda: find_drift(settings, client))
    with pytest.raises(TopicDrift, match=rf"`{topic}` {setting}: expected .*, found {value}"):
        check_drift(settings)


def test_another_count_of_partitions_refuses_to_start(tenant: TenantFactory) -> None:
    """A key's records would move to other partitions: the topics stay as they are and the start is refused."""
    settings = tenant(partitions=2)
    with pytest.raises(TopicDrift, match="partitions: expected 5, found 2"):
        check_drift(settings.model_copy(update={"partitions": 5}))
    assert {difference.setting for difference in find_drift(settings.model_copy(update={"partitions": 5}))} == {
        "partitions"
    }


def test_a_missing_topic_is_a_difference(tenant: TenantFactory) -> None:
    """A pool without its topic of grants is found before its worker waits forever."""
    settings = tenant()
    with pytest.raises(TopicDrift, match=r"job\.grants\.mail` topic: expected to exist, found none"):
        check_drift(settings.model_copy(update={"pools": ("default", "mail")}))
