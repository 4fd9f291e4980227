"""The roles of `sluicegate clickhouse plan`, enforced by ClickHouse's engine. See `fake_clickhouse_server` for how."""

from __future__ import annotations

import select
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import clickhouse_connect
import pytest
from auditors_page import PAGE, QUESTION
from clickhouse_connect.driver.exceptions import DatabaseError
from fixtures_clickhouse import CODEC, project, record, rows, sample
from fixtures_kafka import TenantFactory
from project_sources import ROOT
from test_projector_kafka import DRAIN_SEC, Writer
from waiting import until

from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.process import serve
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.log.clickhouse import AuditStore, get_database_name
from sluicegate.streams.log.clickhouse_plan import plan_server
from sluicegate.streams.settings import Settings

NEVER = (
    "SELECT * FROM sluicegate_other.events",
    "SELECT * FROM file('/etc/passwd', LineAsString)",
    "SELECT * FROM url('http://127.0.0.1:1', CSV, 'a String')",
    "ALTER TABLE sluicegate.events UPDATE body = '' WHERE 1",
    "ALTER TABLE sluicegate.events DELETE WHERE 1",
    "TRUNCATE TABLE sluicegate.events",
    "DROP TABLE sluicegate.events",
)


@contextmanager
def server(folder: Path, role: str = "") -> Iterator[str]:
    """Start an engine on this folder and yield its DSN. Every user has `role`, or all rights if that is empty."""
    plan = folder / "plan.sql"
    plan.write_text("\n".join(plan_server(Settings(clickhouse_dsn="http://a:b@host"), "00")))
    words = [ROOT / "tests/support/fake_clickhouse_server.py", folder, "127.0.0.1:0", plan if role else "", role]
    with subprocess.Popen([sys.executable, *map(str, words)], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout
            assert select.select([process.stdout], [], [], 120)[0]
            yield f"http://a:b@127.0.0.1:{int(process.stdout.readline())}"
        finally:
            process.kill()


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data folder of a server with two tenants. The projector wrote one of them using only its own role."""
    folder = tmp_path_factory.mktemp("server")
    with server(folder) as dsn, closing(AuditStore(dsn, "sluicegate_other")) as other:
        other.prepare(build_ddl(other.database)[:2])
    with server(folder, "sluicegate_projectors") as dsn, closing(AuditStore(dsn, "sluicegate")) as audit_store:
        audit_store.prepare(build_ddl(audit_store.database))
        audit_store.set_retention(10_000)
        project(audit_store, [record("job.decisions", 0, sample("Decision"))])
    return folder


def test_the_projector_can_start_again_and_cannot_change_a_row(folder: Path) -> None:
    """Nor can it read another tenant, a file or the network."""
    with server(folder, "sluicegate_projectors") as dsn, closing(AuditStore(dsn, "sluicegate")) as audit_store:
        audit_store.prepare(build_ddl(audit_store.database))
        audit_store.set_retention(0)
        assert audit_store.find_resume_point() == {("job.decisions", 0): 1}
        assert AuditQueries(audit_store).query("SELECT count() FROM job_timeline").rows == [[1]]
        for sql in NEVER:
            with pytest.raises(DatabaseError, match="ACCESS_DENIED"):
                audit_store._writer.command(sql)


def test_an_auditor_reads_one_tenant_within_limits(folder: Path) -> None:
    """Every query of docs/audit.md works, nothing can be written, and no limit can be raised."""
    refused = {
        **dict.fromkeys([*NEVER, "INSERT INTO events SELECT * FROM events"], "ACCESS_DENIED"),
        "SELECT 1 SETTINGS max_execution_time = 0": "SETTING_CONSTRAINT_VIOLATION",
        "SELECT 1 FROM numbers(1000001)": "TOO_MANY_ROWS",
    }
    with server(folder, "sluicegate_auditors") as dsn, clickhouse_connect.get_client(dsn=f"{dsn}/sluicegate") as client:
        assert len([client.query(match["sql"]) for match in QUESTION.finditer(PAGE.read_text())]) == 15
        assert client.command("SELECT count() FROM decisions") == 1
        for sql, why in refused.items():
            with pytest.raises(DatabaseError, match=why):
                client.command(sql)


def test_the_projector_does_not_resume_from_a_disconnected_replica(tmp_path: Path) -> None:
    """The rows that the replica lacks would be written twice."""
    with server(tmp_path) as dsn, closing(AuditStore(dsn, "sluicegate")) as audit_store:
        audit_store.prepare([build_ddl(audit_store.database)[0], *build_ddl(audit_store.database, replicated=True)[1:]])
        kinds = {engine.partition("(")[0] for engine in audit_store._read_engines().values() if engine}
        assert kinds == {"ReplicatedMergeTree", "ReplicatedReplacingMergeTree"}
        with pytest.raises(Unavailable, match="cannot tell that it has all rows"):
            audit_store.find_resume_point()


@pytest.mark.kafka
def test_a_second_projector_waits_and_takes_over(
    tenant: TenantFactory, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """It starts only when the first has ended, and each record is in the server once."""
    caplog.set_level("INFO", "sluicegate.processors.clickhouse.lease")
    with server(tmp_path) as dsn:
        settings = tenant(services=("projector",), clickhouse_dsn=dsn)
        writer, database = Writer(settings), get_database_name(settings.tenant)
        stops, started = [threading.Event(), threading.Event()], list[Projector]()
        first, second = (
            threading.Thread(target=serve, args=(settings, stop, started.append), daemon=True) for stop in stops
        )
        first.start()
        until(lambda: started, wait_sec=DRAIN_SEC)
        second.start()
        until(lambda: caplog.text.count("waiting for the lease") == 2)
        for count, thread in enumerate((first, second), 1):
            writer.write("job.intents", CODEC.encode(sample("Intent")))
            writer.flush()
            assert started[-1].drain(DRAIN_SEC)
            assert len(started) == count
            stops[count - 1].set()
            thread.join(DRAIN_SEC)
            until(lambda: len(started) == 2, wait_sec=DRAIN_SEC)
        with closing(AuditStore(dsn, database)) as audit_store:
            audit_store.prepare([])
            assert (
                rows(audit_store, "SELECT count() FROM intents")
                == rows(audit_store, "SELECT count() FROM events")
                == [[2]]
            )
