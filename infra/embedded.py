"""Sets up a tenant in Kafka, and starts the embedded Kafka if none is configured."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from sluicegate.infra import acls
from sluicegate.infra.admin import (
    admin_client,
    check_drift,
    ensure_acls,
    ensure_topics,
    ensure_users,
    known_pools,
)
from sluicegate.infra.broker import EmbeddedBroker
from sluicegate.infra.quotas import ensure_quotas
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.keys.logins import ADMIN, BROKER, load_logins, new_password, save_logins

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def ensure_embedded(settings: Settings, agents: Iterable[str] = ()) -> EmbeddedBroker:
    """Start the embedded Kafka of the run folder and set up the tenant; the caller stops it.

    Passwords of an earlier start are kept. Afterwards the address is in the run folder, so `kafka_config` works. Raises
    BadInput, Unavailable, Drift; then nothing is left running.
    """
    if not settings.embedded:
        raise BadInput(
            f"`bootstrap` names `{settings.bootstrap}`, so no embedded Kafka is started; remove that setting to use it"
        )
    known = load_logins(settings.logins_path)
    fresh = {user: new_password() for user in (ADMIN, BROKER) if user not in known}
    if fresh:
        save_logins(settings.logins_path, {**known, **fresh})
    broker = EmbeddedBroker(settings.run_dir, {**known, **fresh}, partitions=settings.partitions)
    broker.start()
    try:
        ensure_tenant(settings, agents)
    except BaseException:
        broker.stop()
        raise
    return broker


def ensure_tenant(settings: Settings, agents: Iterable[str] = ()) -> None:
    """Create topics, logins, rights and quotas of the tenant in a running Kafka, and check the topic settings.

    Existing pools are kept, because the active policy may use them and their grants are evidence.
    """
    agents = tuple(agents)
    client = admin_client(settings)
    found = dict.fromkeys((*settings.pools, *known_pools(settings, client)))
    ready = settings.model_copy(update={"pools": tuple(found)})
    ensure_topics(ready, client)
    check_drift(ready, client)
    logins = acls.logins(agents, ready.pools)
    ensure_quotas(ready, logins)  # before the logins, so that none is ever without a quota
    ensure_users(ready, logins, client)
    ensure_acls(ready, agents, client)
