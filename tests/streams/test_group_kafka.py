"""Instances share partitions through a real consumer group."""

from __future__ import annotations

from contextlib import ExitStack, closing, suppress

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient

from sluicegate.infra.plan import probe
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.contract.topics import DECISIONS, to_kafka_name
from sluicegate.streams.kafka.group import Directory, Group
from sluicegate.streams.keys.logins import build_kafka_config
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until

pytestmark = pytest.mark.kafka


def test_members_share_the_partitions_and_find_each_other(tenant: TenantFactory) -> None:
    """Each partition has one owner, whose current address Kafka lists."""
    settings = tenant(partitions=4)
    connection = build_kafka_config(settings, "api")
    name, topic = to_kafka_name(settings.tenant, "api.test"), to_kafka_name(settings.tenant, DECISIONS)
    directory, everything = Directory(connection, name, user="api"), frozenset(range(4))
    changes: list[frozenset[int]] = []

    def join(member: str, address: str) -> Group:
        on_change = changes.append if address == "http://a:2" else lambda _: None
        return Group(connection, name, topic, member=member, user="api", address=address, on_change=on_change)

    with ExitStack() as stack:
        replaced = stack.enter_context(closing(join("a", "http://a:1")))
        until(lambda: replaced.poll() == everything)

        # If librdkafka itself gave up on this request, it would abort the process when the next request has connected.
        with pytest.MonkeyPatch.context() as slow_broker, suppress(Unavailable):
            slow_broker.setattr("sluicegate.streams.kafka.group.DESCRIBE_SEC_MAX", 0.001)
            directory.fetch_members()

        # As after `kill -9`: the old member has not left, and Kafka would go on listing its address.
        first = stack.enter_context(closing(join("a", "http://a:2")))
        until(lambda: first.poll() == everything)
        assert directory.fetch_addresses() == dict.fromkeys(everything, "http://a:2")
        with pytest.raises(Unavailable, match="different name"):
            until(lambda: replaced.poll() is None)

        with closing(join("b", "http://b:1")) as second:
            until(lambda: (len(first.poll()), len(second.poll())) == (2, 2))
            kept = first.owned
            assert kept | second.owned == everything
            expected = dict.fromkeys(kept, "http://a:2") | dict.fromkeys(second.owned, "http://b:1")
            assert directory.fetch_addresses() == expected
        until(lambda: first.poll() == everything)
        assert changes == [everything, kept, everything], "a member keeps the partitions that need not move"


def test_a_slow_answer_does_not_abort_the_check_of_rights(tenant: TenantFactory) -> None:
    """One of these timeouts ends while the client connects to the coordinator, which used to abort the process."""
    settings = tenant()
    name = to_kafka_name(settings.tenant, "api.test")
    for timeout_ms in (1, 2, 4, 8, 16, 32):
        client = AdminClient(build_kafka_config(settings, "api"))
        with pytest.MonkeyPatch.context() as slow_broker, suppress(KafkaException, TimeoutError):
            slow_broker.setattr(probe, "REQUEST_TIMEOUT_SEC", timeout_ms / 1000)
            probe._fetch_group_operations(client, name)
        assert "READ" in probe._fetch_group_operations(client, name)
