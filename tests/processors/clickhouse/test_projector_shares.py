"""Projectors that share a database copy their own partitions, and a former owner cannot write."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from typing import Any
from urllib.parse import urlsplit

import pytest

from sluicegate.processors.clickhouse import process
from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.fence import become_writer
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.processors.clickhouse.share import Share
from sluicegate.processors.clickhouse.store import RESUME_OFFSETS, AuditStore, Fenced
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.settings import Settings
from tests.support.fixtures.clickhouse import CODEC, rows, sample
from tests.support.fixtures.kafka import TenantFactory
from tests.support.servers.projector_input import DRAIN_SEC, Writer
from tests.support.servers.tcp_link import TcpLink
from tests.support.waiting import until

POSITION = ("topic", "partition", "offset")
COUNTS = "SELECT (SELECT count() FROM events), (SELECT count() FROM intents), uniqExact(partition, offset) FROM events"


class FreezingStore(AuditStore):
    """Stops just before it inserts into ``freezes_at``, as a process does that gets SIGSTOP, until ``wakes`` is set."""

    def __init__(self, other: AuditStore, freezes_at: str = "") -> None:
        super().__init__(other.dsn, other.database)
        self.freezes_at, self.is_frozen, self.wakes = freezes_at, threading.Event(), threading.Event()

    def insert(self, table: str, names: Sequence[str], columns: Sequence[Sequence[Any]]) -> None:
        if table == self.freezes_at:
            self.is_frozen.set()
            self.wakes.wait(DRAIN_SEC)
        super().insert(table, names, columns)


@contextmanager
def running(settings: Settings, store: AuditStore, *owned: int) -> Iterator[tuple[Projector, Share]]:
    """A projector whose share the test sets, in place of Kafka."""
    share = Share(settings.model_copy(update={"clickhouse_dsn": store.dsn}))
    share.copied, share.has_joined = frozenset(owned), True
    projector = Projector(build_kafka_config(settings, "projector"), settings.tenant, store, CODEC, share)
    stop = threading.Event()
    with closing(store), ThreadPoolExecutor() as pool:
        run = pool.submit(projector.run, stop)
        try:
            yield projector, share
        finally:
            stop.set()
            run.result(DRAIN_SEC)


def write_intents(settings: Settings, *partitions: int) -> None:
    writer = Writer(settings)
    for partition in partitions:
        writer.write("job.intents", CODEC.encode(sample("Intent")), partition=partition)
    writer.flush()


@pytest.mark.kafka
@pytest.mark.parametrize("table", ["intents", "events"])
def test_a_frozen_owner_that_wakes_up_writes_nothing(
    tenant: TenantFactory, audit_store: AuditStore, table: str
) -> None:
    """It froze after it had found that the rows were missing, and it still has its other partition afterwards."""
    settings, frozen = tenant(services=("projector",)), FreezingStore(audit_store, table)
    write_intents(settings, 1, 1)
    with running(settings, frozen, 0, 1) as (former, former_share):
        assert frozen.is_frozen.wait(DRAIN_SEC)
        with running(settings, FreezingStore(audit_store), 1) as (successor, _):
            until(lambda: successor.status().events == 2)
            former_share.copied = frozenset({0})
            frozen.wakes.set()
            write_intents(settings, 0, 1)
            assert former.drain(DRAIN_SEC)
            assert (former.status().events, successor.status().events) == (1, 3)
    assert rows(audit_store, COUNTS) == [[4, 4, 4]]


@pytest.mark.kafka
def test_every_projector_knows_how_complete_the_whole_copy_is(tenant: TenantFactory, audit_store: AuditStore) -> None:
    """A partition whose owner has died holds back `drain`, "complete up to" and `coverage` of the other projector."""
    settings = tenant(services=("projector",))
    with running(settings, FreezingStore(audit_store), 0) as (survivor, share):
        queries = AuditQueries(audit_store, survivor)
        with running(settings, FreezingStore(audit_store), 1):
            write_intents(settings, 0, 1)
            assert survivor.drain(DRAIN_SEC)
            assert rows(audit_store, COUNTS) == [[2, 2, 2]]
        write_intents(settings, 1, 1)
        until(lambda: survivor.status().behind_elsewhere == 2)
        complete_at_ms = survivor.status().complete_at_ms
        assert not survivor.drain(2)
        assert (survivor.status().complete_at_ms, survivor.status().behind) == (complete_at_ms, 0)
        coverage = queries.get_coverage()
        lags = [(*row[:2], row[coverage.columns.index("behind")]) for row in coverage.rows]
        assert (coverage.behind, [lag for lag in lags if lag[2]]) == (2, [("job.intents", 1, 2)])
        share.copied = frozenset({0, 1})
        assert survivor.drain(DRAIN_SEC)
        assert (queries.get_coverage().behind, rows(audit_store, COUNTS)) == (0, [[4, 4, 4]])


@pytest.mark.kafka
def test_a_projector_that_loses_clickhouse_hands_over_only_its_part_of_the_copy(
    tenant: TenantFactory, audit_store: AuditStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Kafka assigns the shares. The partitions for the tree and the other work stay where they are."""
    monkeypatch.setattr(process, "get_database_name", lambda _: audit_store.database)
    for name in ("check_rights", "prepare"):  # the fixture has made the tables, and its user is an administrator
        monkeypatch.setattr(AuditStore, name, lambda *_: None)
    settings, port = tenant(services=("projector",)), urlsplit(audit_store.dsn).port or 0
    shares, projectors, stop = list[Share](), dict[int, Projector](), threading.Event()
    with ExitStack() as stack:
        links = [stack.enter_context(closing(TcpLink(port))) for _ in range(2)]
        pool = ThreadPoolExecutor()
        for number, link in enumerate(links):
            dsn = audit_store.dsn.replace(f":{port}", f":{link.port}")
            own = settings.model_copy(update={"clickhouse_dsn": dsn})
            shares.append(share := Share(own))
            stack.enter_context(share.join(str(number), ""))
            on_start = partial(projectors.__setitem__, number)
            pool.submit(process.serve_through_outages, own, stop, on_start, list, None, share)
        stack.callback(pool.shutdown)
        stack.callback(stop.set)
        until(lambda: [(len(share.owned), len(share.copied or ())) for share in shares] == [(1, 1)] * 2)
        owned_before = [share.owned for share in shares]
        links[0].is_cut = True
        write_intents(settings, 0, 1)
        assert projectors[1].drain(DRAIN_SEC)
        assert [share.owned for share in shares] == owned_before
    assert rows(audit_store, COUNTS) == [[2, 2, 2]]


def test_a_new_owner_waits_for_an_insert_that_is_running(audit_store: AuditStore) -> None:
    """Otherwise it would miss the rows of that insert, and write them again. Other partitions are not affected."""
    with ThreadPoolExecutor() as pool:
        former, successor, unrelated = (FreezingStore(audit_store) for _ in range(3))
        become_writer(unrelated, {2})
        become_writer(former, {0, 1})
        slow = f"INSERT INTO `{former.raw_database}`.events (topic, partition, offset) SELECT 'slow', 1, sleep(1)"
        insert = pool.submit(former._writer.command, slow, settings=former._session)
        running_sql = "SELECT count() FROM system.processes WHERE startsWith(query, 'INSERT')"
        until(lambda: insert.done() or audit_store._writer.command(running_sql))
        become_writer(successor, {1})
        assert successor.find_resume_point([("slow", 1)]) == {("slow", 1): 1}
    with pytest.raises(Fenced):
        former.insert("events", POSITION, [["late"], [1], [0]])
    unrelated.insert("events", POSITION, [["other"], [2], [0]])
    assert len(successor.list_sessions({0, 1, 2})) == 2


def test_resuming_finds_the_last_row_however_far_the_recorded_progress_is(audit_store: AuditStore) -> None:
    """The progress only says where to look first. A partition can end in many aborted records."""
    audit_store.insert("events", POSITION, [["near", "far", "none"], [0, 0, 0], [RESUME_OFFSETS * 2, 4, 7]])
    progress: list[list[object]] = [["near", "far"], [0, 0], [RESUME_OFFSETS * 2 - 1, RESUME_OFFSETS * 2]]
    audit_store.insert("log_ends", ("topic", "partition", "projected_to"), progress)
    expected = {("near", 0): RESUME_OFFSETS * 2 + 1, ("far", 0): 5, ("none", 0): 8}
    assert audit_store.find_resume_point([*expected, ("empty", 0)]) == expected
