"""The roles of `sluicegate clickhouse plan`, enforced by ClickHouse's own server. See `clickhouse_server` for how."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import clickhouse_connect
import pytest
from clickhouse_connect.driver.exceptions import DatabaseError

from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.server_plan import plan_server
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.settings import Settings
from tests.support.auditors_page import PAGE, QUESTION, QUESTION_COUNT
from tests.support.fixtures.clickhouse import project, record, sample
from tests.support.servers.clickhouse_server import PASSWORD, running_server

QUERIES_MAX = 50
PLAN = "\n".join(plan_server(Settings(clickhouse_dsn=f"http://sluicegate:{PASSWORD}@host"), ""))
NEVER = (
    "SELECT * FROM sluicegate_other_raw.events",
    "SELECT * FROM file('/etc/passwd', LineAsString)",
    "SELECT * FROM url('http://127.0.0.1:1', CSV, 'a String')",
    "ALTER TABLE sluicegate_raw.events UPDATE body = '' WHERE 1",
    "ALTER TABLE sluicegate_raw.events DELETE WHERE 1",
    "TRUNCATE TABLE sluicegate_raw.events",
    "DROP TABLE sluicegate_raw.events",
)


@pytest.fixture(scope="module")
def dsn(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """A server with two tenants, `{}` for the user. The projector wrote one of them using only its own role."""
    plan = PLAN.replace("queries = 10000", f"queries = {QUERIES_MAX}")
    with running_server(tmp_path_factory.mktemp("server"), plan) as dsn:
        with closing(AuditStore(dsn.format("admin"), "sluicegate_other")) as other:
            other.prepare(build_ddl(other.database)[:3])
        with closing(AuditStore(dsn.format("sluicegate"), "sluicegate")) as audit_store:
            audit_store.prepare(build_ddl(audit_store.database))
            audit_store.set_retention(10_000)
            project(audit_store, [record("job.decisions", 0, sample("Decision"))])
        yield dsn


def test_the_projector_can_start_again_and_cannot_change_a_row(dsn: str) -> None:
    """Nor can it read another tenant, a file or the network. A wrong password is refused."""
    with closing(AuditStore(dsn.format("sluicegate"), "sluicegate")) as audit_store:
        audit_store.check_rights()
        audit_store.prepare(build_ddl(audit_store.database))
        audit_store.set_retention(0)
        assert audit_store.find_resume_point() == {("job.decisions", 0): 1}
        assert AuditQueries(audit_store).query("SELECT count() FROM job_timeline").rows == [[1]]
        for sql in NEVER:
            with pytest.raises(DatabaseError, match="ACCESS_DENIED"):
                audit_store._writer.command(sql)
    with pytest.raises(Unavailable, match="Authentication failed"):
        AuditStore(dsn.format("sluicegate").replace(PASSWORD, "guess"), "sluicegate")


def test_an_auditor_reads_one_tenant_within_limits(dsn: str) -> None:
    """Every query of audit-queries.md works, nothing can be written, no limit can be raised, and the quota ends."""
    refused = {
        **dict.fromkeys([*NEVER, "INSERT INTO sluicegate_raw.events SELECT * FROM sluicegate_raw.events"], "DENIED"),
        "SELECT 1 SETTINGS max_execution_time = 0": "SETTING_CONSTRAINT_VIOLATION",
        "SELECT 1 FROM numbers(1000001)": "TOO_MANY_ROWS",
    }
    with clickhouse_connect.get_client(dsn=f"{dsn.format('ada')}/sluicegate") as client:
        assert len([client.query(match["sql"]) for match in QUESTION.finditer(PAGE.read_text())]) == QUESTION_COUNT
        assert client.command("SELECT count() FROM jobs") == 1
        for sql, why in refused.items():
            with pytest.raises(DatabaseError, match=why):
                client.command(sql, settings={"wait_end_of_query": 1})  # else a late error only breaks the stream
        with pytest.raises(DatabaseError, match="QUOTA_EXCEEDED"):
            [client.command("SELECT count() FROM samples") for _ in range(QUERIES_MAX)]


def test_a_user_without_a_role_of_the_tenant_sees_no_row(dsn: str) -> None:
    """Not even through a view, and although it may read every database."""
    with clickhouse_connect.get_client(dsn=dsn.format("outsider")) as client:
        tables = ("sluicegate.jobs", "sluicegate.job_timeline", "sluicegate_raw.decisions")
        assert [client.command(f"SELECT count() FROM {table}") for table in tables] == [0, 0, 0]


def test_the_projector_does_not_resume_from_a_disconnected_replica(tmp_path: Path) -> None:
    """The rows that the replica lacks would be written twice."""
    with running_server(tmp_path) as dsn, closing(AuditStore(dsn.format("admin"), "sluicegate")) as audit_store:
        audit_store.prepare([*build_ddl("sluicegate")[:2], *build_ddl("sluicegate", replicated=True)[2:]])
        kinds = {engine.partition("(")[0] for engine in audit_store._read_engines().values() if engine}
        assert kinds == {"ReplicatedMergeTree", "ReplicatedReplacingMergeTree", "ReplicatedAggregatingMergeTree"}
        with pytest.raises(Unavailable, match="cannot tell that it has all rows"):
            audit_store.find_resume_point()
