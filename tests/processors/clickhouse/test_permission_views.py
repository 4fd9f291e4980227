"""The views that compare what ran with what was granted, on a log written by the real steps and by rogue workers."""

from __future__ import annotations

from typing import Any, Final

import msgspec

from sluicegate.processors.clickhouse.permission_views import STARTS_THAT_RAN
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.schemas.events import Ended, Grant
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.web.pages.control_pages import _ACTIVE_GRANTS_SQL
from tests.support.fixtures.clickhouse import project, rows
from tests.support.worlds.permit_world import run_under_users_permit
from tests.support.worlds.world import CODEC, World, ids, policy_files

UNPERMITTED: Final = "SELECT job_id, attempt, worker_id, log_topic, why FROM executions_without_grant"


def granted(world: World, job_id: str) -> Grant:
    """The grant of a job that nobody needs to be asked about."""
    world.submit(job_id, "job.crm.read")
    return world.grants(job_id)[-1]


def forge_grant(grant: Grant, **changes: Any) -> Grant:
    """A grant that no gate gave."""
    return msgspec.structs.replace(grant, grant_id="made-up", **changes)


def query_rows(audit_store: AuditStore, world: World, sql: str) -> list[list[Any]]:
    project(audit_store, world.records())
    return rows(audit_store, sql)


def test_a_start_under_a_grant_that_is_over_is_found(audit_store: AuditStore) -> None:
    """Its attempt had lapsed and the next one was granted; what starts under that one is permitted."""
    world = World()
    first = granted(world, "j")
    world.lapse(first)
    world.start(first, worker="late")
    second = world.grants("j")[-1]
    world.start(second)
    world.finish(second)
    why = "attempt 2 is the current one; this one is over"
    assert query_rows(audit_store, world, UNPERMITTED) == [["j", 1, "late", "job.starts", why]]


def test_a_slow_workers_late_output_is_no_unpermitted_start(audit_store: AuditStore) -> None:
    """The worker started in time, was declared lost, and sent its output after another worker had started."""
    world = World()
    first = granted(world, "j")
    world.start(first, worker="slow")
    while len(world.grants("j")) == 1:
        world.advance(10)
    second = world.grants("j")[-1]
    world.start(second)
    world.finish(first, worker="slow")
    world.finish(second)
    assert query_rows(audit_store, world, "SELECT DISTINCT job_id FROM refused WHERE code = 'late'") == [["j"]]
    assert rows(audit_store, UNPERMITTED) == []


def test_an_output_without_a_start_is_found(audit_store: AuditStore) -> None:
    """An output or an `Ended` shows that something ran. A forged grant and another worker's grant each give one row."""
    world = World()
    grant = granted(world, "real")
    world.finish(forge_grant(grant, job_id="ghost"), worker="rogue")
    world.start(grant)
    world.finish(grant, worker="rogue")
    world.finish(grant)
    for _ in range(5):
        world.advance(15)
    why = "the worker never said that it had started"
    assert query_rows(audit_store, world, UNPERMITTED) == [
        ["ghost", 1, "rogue", "job.outputs", why],
        ["real", 1, "rogue", "job.outputs", why],
    ]


def test_an_ended_event_on_the_wrong_partition_is_found(audit_store: AuditStore) -> None:
    """The record is refused before its grant id is read, so the view finds it by its position in the log."""
    world = World()
    grant = forge_grant(granted(world, "j"))
    ended = Ended(**ids(grant), worker_id="rogue", outcome="finished")
    key = grant.agent_id.encode()
    world.log.produce("job.starts", key, CODEC.encode(ended), partition=(choose_partition(key, 3) + 1) % 3)
    world.run()
    assert [row[:3] for row in query_rows(audit_store, world, UNPERMITTED)] == [["j", 1, "rogue"]]


def test_only_the_second_of_two_starts_is_found(audit_store: AuditStore) -> None:
    """The grant covers the first start. The refusal names the offset of the second."""
    world = World()
    grant = granted(world, "j")
    world.start(grant)
    world.start(grant)
    starts = query_rows(audit_store, world, "SELECT log_offset FROM started ORDER BY log_offset")
    assert rows(audit_store, "SELECT log_offset FROM executions_without_grant") == starts[1:]


def test_a_made_up_start_hides_no_approved_job(audit_store: AuditStore) -> None:
    """Only a start under the gate's own grant says that a job ran: anybody with a worker's login can write another."""
    world = World()
    for job_id in ("ran", "waits"):
        world.submit(job_id, "job.deploy.web", confidence=0.5)
        world.decide(job_id, "approve")
    world.start(world.grants("ran")[0])
    world.start(forge_grant(world.grants("waits")[0]), worker="rogue")
    assert query_rows(audit_store, world, "SELECT job_id, grants, became FROM approved_never_run") == [
        ["waits", 1, "granted"]
    ]


def test_a_call_that_starts_with_its_grant_has_run_with_permission(audit_store: AuditStore) -> None:
    """It has no `Started`."""
    world = World(policy_files(**{"actions.yaml": "actions: [{topics: ['*'], run_by: agent, risk_tags: [read]}]"}))
    runner_id = f"{AGENT_POOL}.{'0' * 24}"
    world.submit("j", "job.crm.read", runner_id=runner_id)
    world.finish(world.grants("j", AGENT_POOL)[-1], worker=runner_id)
    assert query_rows(audit_store, world, UNPERMITTED) == []
    assert rows(audit_store, f"SELECT job_id FROM {STARTS_THAT_RAN.format(db=audit_store.raw_database)}") == [["j"]]


def test_a_job_under_a_users_permit_is_allowed_by_the_user(audit_store: AuditStore) -> None:
    """The value `permit` would say that a reviewer has approved an earlier job."""
    sql = "SELECT job_id, allowed_by, approvers FROM jobs ORDER BY job_id"
    assert query_rows(audit_store, run_under_users_permit(), sql) == [["j1", "user", []], ["j2", "user", []]]


def test_the_preview_of_a_pause_keeps_the_jobs_of_two_agents_apart(audit_store: AuditStore) -> None:
    """Each agent chooses its own job ids, so both can have a job `j`. Only one of them has started."""
    world = World()
    world.start(granted(world, "j"))
    world.submit("j", "job.crm.read", agent="reader")
    project(audit_store, world.records())
    # The test's log is old, so the limit to the last day is lifted.
    result = audit_store.read(_ACTIVE_GRANTS_SQL.replace("1 DAY", "50 YEAR"), raw=True)
    assert result.types[0] == "String"
    assert sorted((agent, started) for _, agent, _, _, started in result.rows) == [("deployer", 1), ("reader", 0)]
