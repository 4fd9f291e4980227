"""Auditors get the looked-up facts, which the gate keeps out of its decisions, and `verify` checks those rows."""

from __future__ import annotations

from pathlib import Path

import pytest

from sluicegate.cli.audit.audit import _print_events
from sluicegate.cli.output import Output
from sluicegate.clients.auditor import Table
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.processors.verify.job_rows import verify_job_table
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.streams.contract.topics import FACTS
from tests.support import reference_views
from tests.support.fixtures.clickhouse import project, rows
from tests.support.worlds.lookup_world import GOOD, MAIL, REFUND, LookupWorld


@pytest.mark.parametrize("are_facts_first", [True, False])
def test_the_view_of_jobs_has_the_looked_up_facts(
    audit_store: AuditStore, tmp_path: Path, capsys: pytest.CaptureFixture[str], are_facts_first: bool
) -> None:
    """One job is looked up twice, one fails, one still waits for its answer, and one states its own amount."""
    world = LookupWorld(tmp_path, mail={"facts": {"amount_usd": "postage"}})
    twice = world.refund(GOOD | {"amount_usd": 500})
    world.approve(twice, "carl")
    world.answer(twice, GOOD | {"amount_usd": 300.5})
    failed, waiting, stated = world.refund({}), world.refund(None), world.send(MAIL, {"postage": 2})
    records = world.records()
    for is_facts in (are_facts_first, not are_facts_first):
        project(audit_store, [record for record in records if (record.topic == FACTS) == is_facts])

    columns = "job_id, topic, toFloat64(amount_usd), amount_from, looked_up['age_days'], looked_up_from"
    assert rows(audit_store, f"SELECT {columns} FROM jobs ORDER BY submitted_at") == [
        [twice, REFUND, 300.5, "worker", 3, "worker"],
        [failed, REFUND, None, "worker", None, "worker"],
        [waiting, REFUND, None, "", None, ""],
        [stated, MAIL, 2, "agent", None, ""],
    ]
    reference = reference_views.JOBS.format(db=audit_store.raw_database)
    assert rows(audit_store, "SELECT * FROM jobs ORDER BY ALL") == rows(
        audit_store, f"SELECT * FROM ({reference}) ORDER BY ALL"
    )
    assert rows(audit_store, "SELECT sum(jobs), sum(unanswered) FROM reconciliation") == [[4, 0]]
    assert rows(audit_store, "SELECT * FROM executions_without_grant") == []

    timeline = audit_store.read(f"SELECT * FROM job_timeline WHERE job_id = '{twice}'")
    _print_events(Output(False), Table(timeline.columns, timeline.types, timeline.rows), "")
    assert "is_refunded false (from a worker)" in capsys.readouterr().out

    def list_faults() -> list[str]:
        report, covered = VerifyReport(), {(record.topic, record.partition): record.offset + 1 for record in records}
        verify_job_table(lambda sql: audit_store.read(sql, raw=True).rows, covered, 0, report)
        return [fault.message.split("`")[-2] for fault in report.faults]

    assert list_faults() == []
    table, key = f"{audit_store.raw_database}.job_states", "escaped_job_id, agent_id, submission_seq"
    audit_store._writer.command(
        f"INSERT INTO {table} ({key}, last_lookup) SELECT {key}, '9\\t1' FROM {table} WHERE job_id = '{failed}'"
    )
    assert list_faults() == ["last_lookup"]
