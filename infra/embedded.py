"""Set up a tenant in Kafka, and start the embedded Kafka if the settings name no other.

`ensure_tenant` creates the topics, logins, rights and quotas in a running Kafka. `ensure_embedded` starts the broker
first:

    broker = ensure_embedded(settings, agents=["support"])    # the agent `support` can now log in
    ...
    broker.stop()
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import TYPE_CHECKING

from confluent_kafka import KafkaException, Producer

from sluicegate.files.atomic import sync_path
from sluicegate.infra import acls
from sluicegate.infra.admin import (
    check_drift,
    connect_admin,
    ensure_acls,
    ensure_content_retention,
    ensure_topics,
    ensure_users,
    list_pools,
)
from sluicegate.infra.broker import EmbeddedBroker
from sluicegate.infra.quotas import ensure_quotas
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.kafka.connection import LOGGER
from sluicegate.streams.keys.logins import ADMIN, BROKER, build_kafka_config, ensure_passwords, load_logins

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def ensure_embedded(settings: Settings, agents: Iterable[str] = ()) -> EmbeddedBroker:
    """Start the embedded Kafka of the run folder and set up the tenant; the caller stops it.

    Passwords of an earlier start are kept. Afterwards the address is in the run folder, so `build_kafka_config` works.
    Raises BadInput, Unavailable, TopicDrift; then nothing is left running.
    """
    if not settings.embedded:
        raise BadInput(
            f"`bootstrap` names `{settings.bootstrap}`, so no embedded Kafka is started; remove that setting to use it"
        )
    ensure_passwords(settings, (ADMIN, BROKER))
    broker = EmbeddedBroker(settings.run_dir, load_logins(settings.logins_path), partitions=settings.partitions)
    broker.start()
    try:
        producers = _start_coordinators(build_kafka_config(settings, ADMIN))
        ensure_tenant(settings, agents)
        sync_path(broker.folder / "data")  # Kafka syncs the names of new partitions only every few seconds
        del producers
    except BaseException:
        broker.stop()
        raise
    return broker


def _start_coordinators(connection: Mapping[str, str]) -> list[Producer]:
    """Make Kafka set up producer ids and transactions. Otherwise the first producer is told to retry, and waits.

    The setup continues in the background for as long as the caller keeps the returned producers.
    """
    kinds: list[dict[str, str]] = [{"enable.idempotence": "true"}, {"transactional.id": "admin.warm-up"}]
    producers = [Producer({**connection, **kind}, logger=LOGGER) for kind in kinds]
    with suppress(KafkaException):  # a timeout is expected: the requests only have to be sent
        producers[0].list_topics(timeout=1.0)
        producers[1].init_transactions(0.01)
    return producers


def ensure_tenant(settings: Settings, agents: Iterable[str] = ()) -> None:
    """Create topics, logins, rights and quotas of the tenant in a running Kafka, and check the topic settings.

    Existing pools are kept, because the active policy may use them and their grants are evidence.
    """
    agents = tuple(agents)
    client = connect_admin(settings)
    pools = dict.fromkeys((*settings.pools, *list_pools(settings, client)))
    with_pools = settings.model_copy(update={"pools": tuple(pools)})
    logins = acls.list_logins(agents, with_pools.pools)

    def ensure_logins() -> None:
        ensure_quotas(with_pools, logins)  # before the logins, so that none is ever without a quota
        ensure_users(with_pools, logins, client)
        ensure_acls(with_pools, agents, client)  # last, because once the rights take effect, so have the logins

    with ThreadPoolExecutor(1, "logins") as thread:
        logins_done = thread.submit(ensure_logins)
        ensure_topics(with_pools, client)
        ensure_content_retention(with_pools, client)
        check_drift(with_pools, client)
        logins_done.result()
