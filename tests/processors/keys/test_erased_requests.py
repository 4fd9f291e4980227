"""The approval request of an erased job leaves the queue, and whoever waits for it is told."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.processors.base.context import ERASED_REASON, PAYLOAD_ERASED
from sluicegate.processors.keys.erased_requests import RECHECK_MS, ErasedRequestFinder
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import ApprovalRequest, Closed, Refused, RequestErased, Resolved, Result
from sluicegate.schemas.sealing import AES_256_GCM
from tests.support.worlds.erasure_world import (
    ErasureWorld,
    incidents,
    make_erasure_world,
    make_granted_job,
    make_quarantined_job,
    make_waiting_job,
    pay,
    report_erased_requests,
)
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.workflow_world import erasing_flow
from tests.support.worlds.world import policy_files


@pytest.fixture
def world(tmp_path: Path) -> ErasureWorld:
    return make_erasure_world(tmp_path)


def erase(world: ErasureWorld, job_id: str = "j1") -> None:
    world.erase(job_id)
    report_erased_requests(world)


def assert_verifies(world: ErasureWorld) -> None:
    with closing(SignedLog(world)) as log:
        assert (world.verify().faults, log.check("j1").faults, incidents(world)) == ([], [], [])


def test_a_waiting_job_ends_as_withdrawn(world: ErasureWorld) -> None:
    """Nobody is named as having withdrawn it, and the request of another job stays."""
    make_waiting_job(world)
    pay(world, "j2")
    erase(world)
    assert [(one.job_id, one.outcome, one.by) for one in world.events("approval.events", Resolved)] == [
        ("j1", "withdrawn", None)
    ]
    closed = world.last("job.decisions", Closed)
    assert (closed.outcome, closed.by, closed.reason) == ("withdrawn", "gate", f"{PAYLOAD_ERASED}: {ERASED_REASON}")
    world.decide("j1", "approve")
    assert world.last("approval.events", Refused).message == "already withdrawn, because its job was erased"
    assert_verifies(world)


def test_a_job_whose_worker_was_lost_ends_as_unknown(world: ErasureWorld) -> None:
    """It may have run, so it must not be reported as withdrawn."""
    make_granted_job(world)
    world.start(world.grants("j1")[0])
    world.advance_ms(60_000)
    assert world.request("j1").kind == "lost_attempt"
    erase(world)
    assert world.last("job.decisions", Closed).outcome == "unknown"
    assert_verifies(world)


def test_a_held_output_is_withheld(world: ErasureWorld) -> None:
    """The job has run, and keeps its outcome."""
    make_quarantined_job(world)
    erase(world)
    result = world.last("job.results", Result)
    assert (result.rule, result.reason, result.output) == (PAYLOAD_ERASED, ERASED_REASON, None)
    assert world.last("job.decisions", Closed).outcome == "succeeded"
    assert_verifies(world)


def test_an_approval_step_of_a_workflow_fails(tmp_path: Path) -> None:
    """The run ends and says why."""
    world = erasing_flow(tmp_path)
    steps = "{ sign: { type: approval, reason: sign it } }"
    files = policy_files() | {"sign.yaml": f"{{ name: sign, trigger: sign, steps: {steps} }}"}
    world.activate(files, sealing=AES_256_GCM)
    world.begin("r1", "sign")
    world.erase(agent="workflow/sign")
    report_erased_requests(world)
    assert (world.ended("r1").outcome, ERASED_REASON in world.ended("r1").reason) == ("failed", True)
    assert world.verify().faults == []


def test_the_desk_ignores_a_report_about_another_key(world: ErasureWorld) -> None:
    """The erasure of one job cannot be used to end the request of another."""
    make_waiting_job(world)
    pay(world, "j2")
    world.erase("j2")
    request_id, key_id = world.request("j1").request_id, world.request("j2").payload.key_id
    world.write_unsigned("approval.requests", "desk", RequestErased(request_id=request_id, desk="desk", key_id=key_id))
    world.run()
    assert world.events("approval.events", Resolved) == []


def test_verify_reports_a_request_that_was_removed_without_an_erasure(world: ErasureWorld) -> None:
    """Whoever has the key service's Kafka login could otherwise remove an audit unnoticed."""
    make_waiting_job(world)
    request = world.request("j1")
    event = RequestErased(request_id=request.request_id, desk="desk", key_id=request.payload.key_id)
    world.write_unsigned("approval.requests", "desk", event)
    world.run()
    assert [(fault.kind, fault.topic) for fault in world.verify().faults] == [("erased", "approval.requests")]


def test_the_desk_is_told_until_it_has_worked_and_then_only_rarely(world: ErasureWorld) -> None:
    """A failed write is repeated at the next check, a successful one only if the request stays open for long."""
    make_waiting_job(world)
    told: list[RequestErased] = []

    def tell(event: RequestErased) -> None:
        told.append(event)
        if len(told) == 1:
            raise Unavailable("Kafka does not answer")

    finder, requests = ErasedRequestFinder(world.keys.leaf, tell), world.events("approval.requests", ApprovalRequest)
    finder.check(requests, "nothing erased", 0)
    world.erase("j1")
    with pytest.raises(Unavailable):
        finder.check(requests, "one erased", 0)
    counts = []
    for at_ms in (1_000, 2_000, RECHECK_MS):
        finder.check(requests, "one erased", at_ms)
        counts.append(len(told))
    assert counts == [2, 2, 3]
