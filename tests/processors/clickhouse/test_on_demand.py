"""The embedded ClickHouse runs only while it is needed."""

from __future__ import annotations

import os
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Any, cast

import psutil
import pytest

from sluicegate.clients.auditor import RESPONSE_TIMEOUT_SEC, Auditor
from sluicegate.processors.clickhouse import embedded as clickhouse_embedded
from sluicegate.processors.clickhouse import on_demand, process
from sluicegate.processors.clickhouse import store as clickhouse
from sluicegate.processors.clickhouse.on_demand import CATCH_UP_SEC_MAX, START_SEC_MAX, OnDemandStore, serve_on_demand
from sluicegate.processors.clickhouse.service import AuditService
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.kafka.client import Publisher
from tests.support.crashes.damage import garbage
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import WAIT_SEC, until

pytestmark = [pytest.mark.kafka, pytest.mark.system]


def test_it_stops_when_unused_and_comes_back(tenant: TenantFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also after it was killed. A request with a wrong token starts nothing."""
    settings = tenant(services=("projector",))
    with closing(OnDemandStore(settings)) as store, AuditService(store, settings) as service:
        service.start()
        token_file, auditor = settings.run_dir / "audit-token", Auditor(settings)
        token = token_file.read_text()
        token_file.write_text("wrong")
        with pytest.raises(Unavailable, match="wrong token"):
            auditor.health()
        assert not store.is_running
        token_file.write_text(token)
        with pytest.raises(BadInput):
            auditor.query("DROP TABLE events")
        store.stop_if_unused()
        first = store._process
        assert first is not None
        first.kill()
        first.wait()
        monkeypatch.setattr(on_demand, "UNUSED_SEC_MAX", 0.0)
        store._needed_until = 0.0
        assert auditor.query("SELECT 1").rows == [[1]]
        store.stop_if_unused()
        assert not store.is_running


def test_it_copies_the_log_unasked(tenant: TenantFactory, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise Kafka could delete records that ClickHouse never got."""
    settings = tenant(services=("projector",))
    monkeypatch.setattr(on_demand, "FIRST_COPY_SEC", 0.0)
    monkeypatch.setattr(on_demand, "CHECK_SEC", 0.2)
    stop, reports = threading.Event(), list[Any]()
    thread = threading.Thread(target=serve_on_demand, args=(settings, stop, reports.append))
    thread.start()
    try:
        for state in ("running", "stopped"):
            until(lambda: reports and reports[0]()["clickhouse"] == state)  # noqa: B023  # it is called at once
    finally:
        stop.set()
        thread.join()
    assert list((settings.run_dir / "clickhouse").rglob("events*"))


def test_why_it_cannot_start_is_told_to_whoever_asks(tenant: TenantFactory) -> None:
    """The service itself goes on."""
    settings = tenant(services=("projector",))
    settings.run_dir.mkdir(exist_ok=True)
    wrong = settings.model_copy(update={"logins_file": settings.run_dir / "missing.json"})
    with closing(OnDemandStore(wrong)) as store, AuditService(store, wrong) as service:
        service.start()
        with pytest.raises(Unavailable, match=r"ClickHouse did not start: .*missing\.json"):
            Auditor(wrong).health()


def list_clickhouse_processes(folder: Path) -> list[psutil.Process]:
    found = []
    for child in psutil.Process().children():
        with suppress(psutil.Error):
            if Path(child.cwd()) == folder.resolve():
                found.append(child)
    return found


@pytest.mark.campaign
def test_a_query_that_never_ends_gets_clickhouse_restarted(
    tenant: TenantFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    """ClickHouse cannot interrupt the reading of a time zone from a pipe, and all other queries would wait for it."""
    settings, starts, stop = tenant(services=("projector",)), list[Any](), threading.Event()
    folder, no_tree = settings.run_dir / "clickhouse", cast(Any, None)
    monkeypatch.setattr(process, "RETRY_SEC", 0.0)
    thread = threading.Thread(
        target=process.serve_through_outages, args=(settings, stop, starts.append, list, no_tree), daemon=True
    )
    thread.start()
    try:
        until(lambda: starts)
        os.mkfifo(folder / "pipe")
        with monkeypatch.context() as patch:
            patch.setattr(clickhouse, "RESPONSE_SEC_MAX", 2.0)
            with pytest.raises(BadInput, match="did not end"):
                Auditor(settings).query(f"SELECT toDateTime(1, 'fi' || 'le:{folder}/pipe')")
        until(lambda: len(starts) == 2)
        assert Auditor(settings).query("SELECT toHour(toDateTime(1, 'Asia/Tokyo'))").rows == [[9]]
    finally:
        stop.set()
        thread.join(WAIT_SEC)


def test_a_clickhouse_that_takes_too_much_memory_is_stopped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Time zones that it has loaded count against no query's limit, and are never freed."""
    with clickhouse_embedded.run_embedded(tmp_path, "sluicegate"):
        assert len(list_clickhouse_processes(tmp_path)) == 1
        monkeypatch.setattr(clickhouse_embedded, "MEMORY_BYTES_MAX", 1_000_000)
        until(lambda: not list_clickhouse_processes(tmp_path))


@pytest.mark.timeout(600)
@pytest.mark.campaign
def test_damaged_data_is_rebuilt_and_no_answer_lacks_rows(tenant: TenantFactory) -> None:
    """The damage shows only when a query reads the rows."""
    settings = tenant(services=("projector", "gate"))
    Publisher(settings, "gate").publish("job.decisions", b"key", b"no event", ())
    folder, auditor = settings.run_dir / "clickhouse", Auditor(settings)

    def read_topics() -> object:
        with suppress(Unavailable):
            table = auditor.query("SELECT topic, key FROM events", raw=True)
            if table.projected_to:  # on a slow machine, the first answer may say that the copy is not complete yet
                return [table.rows]
        return None

    with closing(OnDemandStore(settings)) as store, AuditService(store, settings) as service:
        service.start()
        expected = until(read_topics, wait_sec=300)
        assert expected == [[["job.decisions", "key"]]]
        store._stop()
        (folder / "mark").touch()
        for path in list(folder.rglob("data.bin")):
            garbage(path)
        assert until(read_topics, wait_sec=300) == expected
        assert [path.parent.name for path in settings.run_dir.glob("*/mark")] == ["clickhouse.damaged"]


@pytest.mark.timeout(600)
@pytest.mark.parametrize("is_on_demand", [True, False])
@pytest.mark.campaign
def test_queries_during_a_rebuild_wait_or_say_so(tenant: TenantFactory, *, is_on_demand: bool) -> None:
    """The files are damaged while ClickHouse runs. Until the new one has started, no error may say anything else."""
    settings, stop, errors = tenant(services=("projector", "gate")), threading.Event(), set[str]()
    Publisher(settings, "gate").publish("job.decisions", b"key", b"no event", ())

    def read_keys() -> object:
        try:
            return [row[:1] for row in Auditor(settings).query("SELECT key, * FROM events", raw=True).rows]
        except Unavailable as error:
            errors.add(str(error))
        return None

    with ExitStack() as stack:
        if is_on_demand:
            stack.enter_context(AuditService(stack.enter_context(closing(OnDemandStore(settings))), settings)).start()
        else:
            stack.enter_context(ThreadPoolExecutor()).submit(process.serve, settings, stop)
            stack.callback(stop.set)
        until(read_keys, wait_sec=300)
        errors.clear()
        (settings.run_dir / "clickhouse" / settings.tenant).touch()
        for path in list((settings.run_dir / "clickhouse").rglob("data.bin")):
            garbage(path)
        assert until(read_keys, wait_sec=300) == [["key"]]
    assert (settings.run_dir / "clickhouse.damaged" / settings.tenant).exists()
    assert [error for error in errors if "is being rebuilt" not in error] == []


def test_a_client_waits_as_long_as_clickhouse_may_take_to_start() -> None:
    """On a busy machine, the first query gave up after 45 s although the start was going well."""
    assert RESPONSE_TIMEOUT_SEC > START_SEC_MAX + CATCH_UP_SEC_MAX
