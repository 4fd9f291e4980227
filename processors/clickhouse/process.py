"""Runs the projector and the audit service together."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING

from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.lease import Lease
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.processors.clickhouse.service import (
    AuditService,
)
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.log.clickhouse import (
    EMBEDDED,
    AuditStore,
    get_database_name,
    get_store_dsn,
)

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


def serve(
    settings: Settings,
    stop: threading.Event,
    on_start: Callable[[Projector], object] = lambda _projector: None,
    service_settings: Settings | None = None,
) -> None:
    """Project and answer until ``stop`` is set; what `sluicegate run projector` does.

    ``on_start`` is called once with the projector, before it reads. On a server that is only once it has the lease.
    ``service_settings`` say where to listen, if not ``settings``. Raises what opening the store, the broker or the
    projection raises; starting again is always safe.
    """
    ddl = build_ddl(
        get_database_name(settings.tenant),
        replicated=bool(settings.clickhouse_cluster),
        retention_days=settings.clickhouse_retention_days,
    )
    with contextlib.ExitStack() as stack:
        store = stack.enter_context(
            contextlib.closing(AuditStore(get_store_dsn(settings), get_database_name(settings.tenant)))
        )
        store.prepare(ddl)
        connection, lease = build_kafka_config(settings, "projector"), None
        if not store.dsn.startswith(EMBEDDED):
            lease = stack.enter_context(contextlib.closing(Lease(connection, settings.tenant, store.store_id())))
            if not lease.acquire(stop):
                return
        store.set_retention(settings.clickhouse_retention_days)
        codec = Codec(get_registry(settings.registry_url))
        projector = Projector(connection, settings.tenant, store, codec, lease)
        with AuditService(AuditQueries(store, projector), service_settings or settings) as service:
            service.start()
            on_start(projector)
            projector.run(stop)
