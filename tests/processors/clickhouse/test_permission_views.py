"""What ran is set against what was permitted, in a log that the real steps wrote and rogue workers wrote into."""

from __future__ import annotations

from typing import Any, Final

import msgspec
from fixtures_clickhouse import project, rows
from world import CODEC, World, ids

from sluicegate.schemas.events import Ended, Grant
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.log.clickhouse import AuditStore

UNPERMITTED: Final = "SELECT job_id, attempt, worker_id, log_topic, why FROM executions_without_grant"


def granted(world: World, job_id: str) -> Grant:
    """The grant of a job that nobody needs to be asked about."""
    world.submit(job_id, "job.crm.read")
    return world.grants(job_id)[-1]


def made_up(grant: Grant, **changes: Any) -> Grant:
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
    """It had started in time, was given up as lost, and spoke when another worker was at it."""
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


def test_who_never_said_that_it_started_is_found(audit_store: AuditStore) -> None:
    """An output, or the word that it is done, says that something ran: one row, under a made-up or another's grant."""
    world = World()
    grant = granted(world, "real")
    world.finish(made_up(grant, job_id="ghost"), worker="rogue")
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


def test_who_ended_on_a_foreign_partition_is_found(audit_store: AuditStore) -> None:
    """What does not belong there is refused before anybody reads which grant it names: its place tells."""
    world = World()
    grant = made_up(granted(world, "j"))
    ended = Ended(**ids(grant), worker_id="rogue", outcome="finished")
    key = grant.agent_id.encode()
    world.log.produce("job.starts", key, CODEC.encode(ended), partition=(choose_partition(key, 3) + 1) % 3)
    world.run()
    assert [row[:3] for row in query_rows(audit_store, world, UNPERMITTED)] == [["j", 1, "rogue"]]


def test_only_the_second_of_two_starts_is_found(audit_store: AuditStore) -> None:
    """A worker that writes its start twice had a grant for the first: the refusal names the place of the other."""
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
    world.start(made_up(world.grants("waits")[0]), worker="rogue")
    assert query_rows(audit_store, world, "SELECT job_id, grants, became FROM approved_never_run") == [
        ["waits", 1, "granted"]
    ]
