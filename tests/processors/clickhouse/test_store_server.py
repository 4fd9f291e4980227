"""What a ClickHouse server adds: the plan for its administrator, and a retention. `--clickhouse` chooses the server."""

from __future__ import annotations

import hashlib
import re
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.admin.verify_log import verify_audit_store
from sluicegate.cli.main import run
from sluicegate.clients.auditor import Auditor
from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.server_plan import plan_server
from sluicegate.processors.clickhouse.service import AuditService
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.processors.clickhouse.views import AUDITOR_VIEWS
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.log.reading import Log
from sluicegate.streams.settings import Settings
from tests.support.auditors_page import PAGE, QUESTION, QUESTION_COUNT
from tests.support.fixtures.clickhouse import CODEC, project, record, rows, sample


def test_a_server_is_written_and_read_like_the_embedded_store(audit_store: AuditStore) -> None:
    """Tables, views, rows, formats, limits, refusals and the queries of audit-queries.md are the same by DSN."""
    project(audit_store, [record("job.decisions", at, sample("Decision", job_id=f"j{at}")) for at in range(3)])
    audit = AuditQueries(audit_store)
    assert audit.query("SELECT count() AS n FROM decisions", raw=True).rows == [[3]]
    assert [row[0] for row in audit.query("SHOW TABLES").rows] == sorted(AUDITOR_VIEWS)
    assert [view for view in AUDITOR_VIEWS if not audit.query(f"SELECT * FROM {view}").columns] == []
    assert len([audit.query(match["sql"]) for match in QUESTION.finditer(PAGE.read_text())]) == QUESTION_COUNT
    assert audit.query("SELECT number FROM numbers(20000)").truncated
    for sql in ("SELECT * FROM file('/etc/passwd')", "SELECT hostName()"):
        with pytest.raises(BadInput):
            audit.query(sql)
    assert audit_store.find_resume_point() == {("job.decisions", 0): 3}


@pytest.mark.parametrize("cluster", ["", "eu-1"])
def test_clickhouse_can_parse_the_plan(
    cluster: str, audit_store: AuditStore, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Each statement goes to all servers of the cluster, and the password appears only as its hash."""
    given = {"TENANT": "acme-eu", "CLICKHOUSE_CLUSTER": cluster, "CLICKHOUSE_DSN": "https://acme:top%27secret@host"}
    for name, value in given.items():
        monkeypatch.setenv(f"SLUICEGATE_{name}", value)
    assert run(["clickhouse", "plan"]) == 0
    printed = capsys.readouterr().out
    for statement in printed.splitlines():
        ((understood,),) = audit_store.read("SELECT formatQuery({sql:String})", {"sql": statement}).rows
        assert ("ON CLUSTER `eu-1`" in understood) == bool(cluster)
        assert "sluicegate_acme-eu" in understood or understood.startswith("CREATE USER")
    ((digest, salt),) = re.findall(r"BY '(\w+)' SALT '(\w+)'", printed)
    assert digest == hashlib.sha256(f"top'secret{salt}".encode()).hexdigest()
    assert "secret" not in printed


@pytest.mark.parametrize("dsn", ["", "http://a@host", "http://default:x@host", "http://a%60b:x@host", "http://a:x@["])
def test_the_plan_needs_a_user_of_its_own(dsn: str) -> None:
    """A user without a password, or `default`, does not get the tenant's rights. A user name cannot inject SQL."""
    with pytest.raises(BadInput, match="must name a user"):
        plan_server(Settings(clickhouse_dsn=dsn), "00")


def test_tables_on_one_server_are_not_taken_for_replicated(audit_store: AuditStore) -> None:
    """Setting `clickhouse_cluster` later does not copy them, and the projector says so."""
    with (
        closing(AuditStore(audit_store.dsn, audit_store.database)) as again,
        pytest.raises(Unavailable, match="not replicated"),
    ):
        again.prepare(build_ddl(audit_store.database, replicated=True))


def aged(days: float, topic: str, offset: int, name: str, **fields: str) -> Record:
    at_ms = int(time.time() - days * 86_400) * 1000
    return Record(topic, 0, offset, b"key", CODEC.encode(sample(name, **fields)), (), at_ms)


LOG = [
    aged(400, "control.commands", 1, "Command"),
    aged(40, "job.intents", 0, "Intent"),
    aged(33, "job.decisions", 0, "Granted", job_id="old"),
    aged(30.2, "job.decisions", 1, "Granted", job_id="at the edge"),
    aged(30.5, "job.starts", 0, "Started", job_id="old"),
    aged(29.5, "job.starts", 1, "Started", job_id="at the edge"),
    aged(1, "job.starts", 2, "Started", job_id="forged"),
]
ENDS = {(record.topic, 0): record.offset + 1 for record in LOG}


@pytest.fixture(scope="module")
def month(clickhouse_dsn: str) -> Iterator[AuditStore]:
    """`LOG` in tables with a retention of 30 days."""
    with closing(AuditStore(clickhouse_dsn, "sluicegate_month")) as audit_store:
        audit_store.prepare(build_ddl(audit_store.database, retention_days=30))
        project(audit_store, LOG)
        covered = [(*position, end) for position, end in ENDS.items()]
        audit_store.insert("log_ends", ["topic", "partition", "projected_to"], list(zip(*covered, strict=True)))
        audit_store.set_retention(30)
        for table in audit_store.list_nonempty_tables():  # what ClickHouse does by itself within hours
            audit_store._writer.command(f"OPTIMIZE TABLE {audit_store.raw_database}.{table} FINAL")
        yield audit_store


def test_old_rows_except_commands_expire_and_are_not_copied_again(month: AuditStore) -> None:
    """This also holds for a partition that has no row left."""
    left = rows(month, "SELECT type, count() FROM events GROUP BY type ORDER BY type")
    assert left == [["Command", 1], ["Granted", 1], ["Started", 3]]
    assert rows(month, "SELECT (SELECT count() FROM commands), (SELECT count() FROM intents)") == [[1, 0]]
    assert rows(month, "SELECT sum(events) FROM coverage") == [[5]]
    assert month.find_resume_point() == ENDS


def test_a_job_is_deleted_with_its_last_event(month: AuditStore) -> None:
    """Otherwise the table of jobs would keep what the retention should remove."""
    assert rows(month, "SELECT job_id FROM jobs") == [["at the edge"]]


def test_a_start_whose_grant_row_expired_is_not_reported(month: AuditStore) -> None:
    """A start that never had a grant is still shown."""
    assert rows(month, "SELECT job_id FROM executions_without_grant") == [["forged"]]


@pytest.mark.parametrize(
    ("days", "expired", "missing"), [(30, 2, []), (35, 1, ["job.decisions"]), (0, 0, ["job.decisions", "job.intents"])]
)
def test_verify_excuses_only_what_its_own_retention_explains(
    days: int, expired: int, missing: list[str], month: AuditStore, tmp_path: Path
) -> None:
    """`verify` ignores the tables' own retention. A missing command is a fault at any age."""
    report = VerifyReport(recomputed={}, records=0, pending=0, faults=[], faults_count=0)
    log = Log("default", 1, {}, ENDS, [*LOG, aged(401, "control.commands", 0, "Command")])
    with AuditService(AuditQueries(month), Settings(run_dir=tmp_path)) as service:
        service.start()
        row_report = verify_audit_store(Auditor(Settings(run_dir=tmp_path)), CODEC, log, lambda: ENDS, report, days)
    assert row_report.expired == expired
    faults = {(fault.kind, fault.topic) for fault in report.faults}
    assert faults == {("row_missing", topic) for topic in ["control.commands", *missing]}


def test_a_retention_is_set_once_and_can_be_ended(month: AuditStore) -> None:
    """A restart rewrites no table."""
    mutations = "SELECT count() FROM system.mutations WHERE database = currentDatabase()"
    before = rows(month, mutations)
    month.set_retention(30)
    assert rows(month, mutations) == before
    month.set_retention(0)
    assert [table for table, engine in month._read_engines().items() if "TTL" in engine] == []
    month.set_retention(30)
