"""The view `probes`, and how probes and models appear in the other views."""

from __future__ import annotations

from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.processors.clickhouse.views import AUDITOR_VIEWS, DETAIL_VIEWS
from sluicegate.schemas import events as ev
from tests.support.fixtures.clickhouse import project, rows
from tests.support.worlds.model_jobs import build_model_jobs, look
from tests.support.worlds.probe_world import ProbeWorld, get_request, probe_files


def test_only_decided_probes_count(audit_store: AuditStore) -> None:
    """A probe that expired or was skipped is only in the raw table. An upgrade adds the tables and columns."""
    for table in ("probe_planted", "probe_revealed", "model_answered", "sign_off_requested"):
        audit_store._writer.command(f"DROP TABLE `{audit_store.raw_database}`.{table}")
    audit_store._writer.command(f"ALTER TABLE `{audit_store.raw_database}`.request_opened DROP COLUMN is_probe")
    audit_store.prepare(build_ddl(audit_store.database))
    world = ProbeWorld(probe_files({"rate": 1}))
    for word, person in (("deny", "ken"), ("approve", "ken"), ("deny", "mia")):
        world.review(world.next_probe(), word, person)
    world.next_probe()
    world.refund()
    world.wait(30 * 86_400)
    project(audit_store, world.records())
    sql = "SELECT reviewer_id, count(), avg(caught) FROM probes GROUP BY reviewer_id ORDER BY reviewer_id"
    assert rows(audit_store, sql) == [["ken", 2, 0.5], ["mia", 1, 1]]
    assert rows(audit_store, "SELECT count(), count(skipped) FROM probe_revealed") == [[5, 1]]


def test_a_probe_is_in_no_view_of_real_work(audit_store: AuditStore) -> None:
    """It was viewed, and got a forged verdict, a valid one and a late one. Its viewer saw a real job's data."""
    world = ProbeWorld(probe_files({"rate": 1}))
    look(world, probe := world.next_probe())
    job_id = get_request(probe).job_id
    world.decide(job_id, "approve", job_hash="0" * 64)
    world.review(probe)
    world.review(probe, person="mia")
    project(audit_store, world.records())
    texts = {view: str(rows(audit_store, f"SELECT * FROM {view}")) for view in (*AUDITOR_VIEWS, *DETAIL_VIEWS)}
    assert [view for view, text in texts.items() if job_id in text or probe.request_id in text] == [
        "who_looked",
        "probes",
    ]
    (source,) = world.events("job.decisions", ev.Decision)
    assert rows(audit_store, "SELECT job_id, kind FROM who_looked") == [[source.job_id, "probe"]]
    assert rows(audit_store, "SELECT agent_id, kind FROM all_incidents") == [["", "hash_mismatch"]]
    assert AuditQueries(audit_store).get_timeline(job_id).rows == []


def test_a_model_is_never_among_the_approvers(audit_store: AuditStore) -> None:
    """Its answer is in a job's timeline only after the request has ended, because reviewers can read that."""
    world, jobs = build_model_jobs()
    project(audit_store, world.records())
    found = {job_id: rest for job_id, *rest in rows(audit_store, "SELECT job_id, allowed_by, approvers FROM jobs")}
    expected = {
        "approved": ["model", []],
        "shadowed": ["people", ["mia"]],
        "confirmed": ["user", []],
        "asked again": ["people", ["ken"]],
        "allowed": ["policy", []],
    }
    assert {name: found[jobs[name]] for name in expected} == expected
    assert found.keys() == {event.job_id for event in world.events("job.decisions", ev.Decision)}
    sign_offs = "SELECT approver_id, agent_id, request_outcome FROM verdicts WHERE kind = 'level'"
    assert rows(audit_store, sign_offs) == [["ken", "model:screener", "approved"]]
    for name, count in (("approved", 2), ("shadowed", 2), ("open", 0)):
        timeline = AuditQueries(audit_store).get_timeline(jobs[name])
        assert sum(row[timeline.columns.index("type")].startswith("Model") for row in timeline.rows) == count
