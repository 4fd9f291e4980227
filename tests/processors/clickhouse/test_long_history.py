"""The views and the documented queries keep working when there are many jobs."""

from __future__ import annotations

from contextlib import closing
from typing import Final

import pytest

from sluicegate.processors.clickhouse import store as store_module
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.store import AuditStore, QueryFailed
from sluicegate.processors.clickhouse.tables import JOB_STATES_ENDS
from sluicegate.processors.clickhouse.views import AUDITOR_VIEWS, DETAIL_VIEWS
from tests.support import reference_views
from tests.support.auditors_page import PAGE, QUESTION
from tests.support.fixtures.clickhouse import rows
from tests.support.multiplied_log import JOBS_PER_COPY, get_copied_id, multiply_log

YEAR_JOBS: Final = 730_000
SMALL_MEMORY_BYTES: Final = 96 * 1024 * 1024


def fill(store: AuditStore, jobs: int) -> None:
    multiply_log(store, jobs)
    store._writer.command(f"TRUNCATE TABLE {store.raw_database}.{JOB_STATES_ENDS}")
    store.find_resume_point()


def check_all_queries(store: AuditStore, jobs: int) -> None:
    """Every view and documented query answers, and the answers that the short log determines are right."""
    for sql in [match["sql"] for match in QUESTION.finditer(PAGE.read_text())]:
        store.read(sql)
    for view in (AUDITOR_VIEWS | DETAIL_VIEWS).keys() - {"job_timeline", "attempts"}:  # these need a job id
        store.read(f"SELECT * FROM {view} LIMIT 10", raw=view in DETAIL_VIEWS)
    copies = jobs // JOBS_PER_COPY
    assert rows(store, "SELECT outcome, approvers, count() FROM jobs GROUP BY ALL ORDER BY ALL") == [
        ["denied", [], 2 * copies],
        ["failed", [], copies],
        ["succeeded", [], 34 * copies],
        ["succeeded", ["ken"], 3 * copies],
    ]
    assert rows(store, "SELECT sum(jobs), sum(unanswered) FROM reconciliation") == [[jobs, 0]]
    assert rows(store, "SELECT count() FROM executions_without_grant") == [[0]]
    job_id = get_copied_id(store, "j1", 7)
    assert rows(store, "SELECT job_id FROM jobs WHERE has(references, 'order:o-1-7')") == [[job_id]]
    assert rows(store, f"SELECT became FROM attempts WHERE job_id = '{job_id}'") == [["succeeded"]]
    assert ["Verdict"] in rows(store, f"SELECT type FROM job_timeline WHERE job_id = '{job_id}'")


def test_no_view_needs_much_memory_for_each_job(audit_store: AuditStore, monkeypatch: pytest.MonkeyPatch) -> None:
    """With a tenth of the memory, the query of version 0.3.0 fails already at this size."""
    jobs = 24_000
    fill(audit_store, jobs)
    monkeypatch.setitem(store_module.READ_SETTINGS, "max_memory_usage", SMALL_MEMORY_BYTES)
    monkeypatch.setitem(store_module.READ_SETTINGS, "max_execution_time", 0)
    check_all_queries(audit_store, jobs)
    reference = reference_views.JOBS.format(db=audit_store.raw_database)
    with pytest.raises(QueryFailed, match="memory limit"):
        audit_store.read(f"SELECT * FROM ({reference})", raw=True)


@pytest.mark.campaign
def test_a_year_of_jobs_is_queried_within_the_default_limits(clickhouse_dsn: str) -> None:
    """The table of jobs is filled as in an upgrade, which leaves the most rows unmerged."""
    with closing(AuditStore(clickhouse_dsn, "sluicegate_year")) as store:
        store.prepare(build_ddl(store.database))
        fill(store, YEAR_JOBS)
        check_all_queries(store, YEAR_JOBS)
