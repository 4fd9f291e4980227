"""Only the projector that has the lease of a database writes to it."""

from __future__ import annotations

import threading
from contextlib import closing

import pytest

from sluicegate.processors.clickhouse.lease import Lease
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.settings import Settings
from tests.support.fixtures.clickhouse import CODEC, rows, sample
from tests.support.fixtures.kafka import TenantFactory
from tests.support.servers.projector_input import Writer
from tests.support.waiting import until

pytestmark = pytest.mark.kafka


def lease_of(settings: Settings, store_id: str = "one") -> closing[Lease]:
    return closing(Lease(build_kafka_config(settings, "projector"), settings.tenant, store_id))


def test_a_projector_without_the_lease_writes_nothing(tenant: TenantFactory, audit_store: AuditStore) -> None:
    """For example, one that was frozen for a long time.

    Neither a new projector nor another database takes the lease.
    """
    settings, stop = tenant(services=("projector",)), threading.Event()
    writer = Writer(settings)
    writer.write("job.intents", CODEC.encode(sample("Intent")))
    writer.flush()
    with lease_of(settings) as first, lease_of(settings, "two") as elsewhere:
        assert (first.acquire(stop), elsewhere.acquire(stop)) == (True, True)
        with lease_of(settings) as second:
            until(lambda: (first.poll(), second.poll(), second._consumer.memberid())[2])
            first.renew()
            second._renew_sec_max = 0.5
            with pytest.raises(Unavailable, match="another projector has the lease"):
                Projector(build_kafka_config(settings, "projector"), settings.tenant, audit_store, CODEC, second).run(
                    stop
                )
    assert rows(audit_store, "SELECT count() FROM intents") == rows(audit_store, "SELECT count() FROM events") == [[0]]
