"""What a projector reads from Kafka when it restarts, or takes over the tree from another one."""

from __future__ import annotations

import logging
from contextlib import closing

import pytest

from sluicegate.processors.clickhouse.share import Share, get_meters
from sluicegate.processors.tree import access, process
from sluicegate.processors.tree.process import TreeService
from sluicegate.processors.tree.store import Lookup
from sluicegate.streams.contract.topics import DECISIONS
from sluicegate.streams.keys.folder import create_log_key
from tests.support.fixtures.clickhouse import CODEC, sample
from tests.support.fixtures.kafka import TenantFactory
from tests.support.servers.projector_input import Writer

pytestmark = pytest.mark.kafka


def count_reads() -> float:
    """Return how many records of the log and of `log.tree` this process has read for trees."""
    (metric,) = get_meters().records_read.collect()
    totals = {one.labels["reader"]: one.value for one in metric.samples if one.name.endswith("_total")}
    return totals.get("tree", 0) + totals.get("appender", 0)


def test_only_a_new_projector_reads_the_history(
    tenant: TenantFactory, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    """It does so while it is a standby, and logs its progress. A takeover and a restart then read nothing."""
    monkeypatch.setattr(access, "PROGRESS_AFTER_SEC", 0)
    monkeypatch.setattr(process, "LOAD_SEC_MIN", 600)
    settings = tenant(services=("projector",), clickhouse_dsn="http://unused")
    create_log_key(settings)
    writer, share = Writer(settings), Share(settings)
    for partition in range(settings.partitions):
        writer.write(DECISIONS, CODEC.encode(sample("Decision", job_id="old")), partition=partition)
    writer.flush()

    def assert_ready_at_once(service: TreeService) -> None:
        reads_before = count_reads()
        with service.use_current() as tree:
            assert service.checkpoint == appender.checkpoint
            assert len(tree.find(Lookup("job/old", 10))) == settings.partitions
        assert count_reads() == reads_before

    with closing(TreeService(settings, lambda *_: [])) as appender:
        appender.work()
        with closing(TreeService(settings, lambda *_: [], share)) as standby, caplog.at_level(logging.INFO):
            standby.work()
            share.owned, share.is_appender = frozenset(range(settings.partitions)), True
            assert_ready_at_once(standby)
        with closing(TreeService(settings, lambda *_: [], share)) as restarted:
            assert_ready_at_once(restarted)
    assert "reading the hashes of the tree: " in caplog.text
