"""Edge cases of levels and audits: duplicate findings, reused job ids, removed agents and oversized results."""

from __future__ import annotations

import json
from typing import Any

import msgspec
import pytest
import yaml

from sluicegate.schemas.events import ApprovalRequest, AuditDrawn, Closed, Finding, LevelChanged, Result
from tests.support.policies.audits import ALL, LEVELS, begin_epoch, files, find, refusal, run
from tests.support.policies.control import BREAK_GLASS_SETTINGS, send_command
from tests.support.policies.control import files as with_roles
from tests.support.worlds.world import PEOPLE, World


def asked(world: World, job_id: str, kind: str) -> ApprovalRequest:
    approval_requests = [
        event for event in world.events("approval.requests", ApprovalRequest) if event.job_id == job_id
    ]
    return next(approval_request for approval_request in approval_requests if approval_request.kind == kind)


def counted(world: World) -> tuple[int, int]:
    """Successes and errors of the agent so far, as the next change of its level says."""
    world.command("set_level", "agent:deployer", level=1, reason="to read what was counted")
    world.submit(f"look-{world.numbers}", "job.x")
    last = world.last("agent.autonomy", LevelChanged)
    return last.successes_count, last.errors_count


def resolve(world: World, request: ApprovalRequest, word: Any, **overrides: Any) -> None:
    verdict = world.verdict(request.job_id, word, "mia", request_id=request.request_id, **overrides)
    found = {"policy_snapshot": request.policy_snapshot, "job_hash": request.job_hash}
    world.signed(PEOPLE["mia"], "approval.verdicts", verdict.desk, msgspec.structs.replace(verdict, **found))
    world.run()


@pytest.mark.parametrize("first", ["review", "finding"])
def test_a_job_that_a_review_and_an_audit_find_wrong_is_one_error(first: str) -> None:
    """In either order, the job's success is subtracted only once."""
    roles = {name: with_roles(**BREAK_GLASS_SETTINGS)[name] for name in ("bundle.yaml", "reviewers.yaml")}
    world = World(files(**{"audit-policy.yaml": ALL, "autonomy.yaml": LEVELS, **roles}))
    begin_epoch(world)
    run(world, "good", "job.x")
    send_command(world, "rosa", "break_glass", "agent:deployer", reason="fire", until_ms=world.log.clock_ms + 3_600_000)
    world.submit("j", "job.ask.now")
    (grant,) = world.grants("j")
    world.start(grant)
    world.finish(grant)
    review, sample = asked(world, "j", "break_glass"), asked(world, "j", "audit")
    assert sample.approved_by == ["rosa"]
    for approval_request in (review, sample) if first == "review" else (sample, review):
        finding = {"choice": "wrong", "error_class": "c", "severity": "low"} if approval_request is sample else {}
        resolve(world, approval_request, "deny", **finding)
    assert world.last("agent.audits", Finding).job_id == "j"
    assert counted(world) == (1, 1)
    assert world.verify().clean


def test_a_reused_job_id_is_a_separate_job() -> None:
    """The first job's finding arrives after the second job has ended. Each job gets its own finding."""
    world = World(files(**{"audit-policy.yaml": ALL, "autonomy.yaml": LEVELS}))
    begin_epoch(world)
    run(world, "same", "job.x")
    old = asked(world, "same", "audit")
    world.advance(world.state().settings.idempotency_window_sec + 60)
    run(world, "other", "job.x")  # later inputs evict finished jobs from the state
    run(world, "other-2", "job.x")
    world.submit("same", "job.x", b'{"n":2}')
    (grant,) = [grant for grant in world.grants("same") if grant.grant_id != old.request_id][-1:]
    world.start(grant)
    world.finish(grant)
    drawn = [event for event in world.events("agent.audits", AuditDrawn) if event.job_id == "same"]
    assert len({draw.request_id for draw in drawn}) == 2
    resolve(world, old, "deny", choice="harmful", error_class="c", severity="high")
    newer = world.request("same")
    assert newer.request_id != old.request_id
    resolve(world, newer, "approve", choice="correct")
    assert [event.finding for event in world.events("agent.audits", Finding)] == ["harmful", "correct"]
    assert world.verify().clean


def test_a_finding_on_a_removed_agent_is_logged() -> None:
    """The finding is recorded although the agent is no longer enrolled."""
    first = files(**{"audit-policy.yaml": ALL, "autonomy.yaml": LEVELS})
    world = World(first)
    begin_epoch(world)
    run(world, "j", "job.x")
    agents = [agent for agent in yaml.safe_load(first["agents.yaml"])["agents"] if agent["id"] != "deployer"]
    world.activate({**first, "agents.yaml": yaml.safe_dump({"agents": agents})})
    find(world, "j", "wrong", "mia")
    assert world.last("agent.audits", Finding).finding == "wrong"
    assert world.verify().clean


def test_an_oversized_result_is_still_audited() -> None:
    """The job ends normally. The request omits the output and points to `job.results`."""
    world = World(files(**{"audit-policy.yaml": ALL}))
    begin_epoch(world)
    payload = json.dumps({"text": "x" * 200_000}).encode()
    run(world, "big", "job.x", json.dumps({"text": "y" * 800_000}).encode(), payload=payload)
    assert world.last("job.results", Result).output is not None
    assert world.last("job.decisions", Closed).outcome == "succeeded"
    request = asked(world, "big", "audit")
    assert request.output is None
    assert "see job.results" in request.reason
    assert world.verify().clean


def test_approving_a_retry_counts_as_approving_the_job() -> None:
    """The reviewer who approved the retry of a lost attempt cannot audit that job."""
    world = World(files(**{"audit-policy.yaml": ALL}))
    begin_epoch(world)
    world.submit("l", "job.x")
    (grant,) = world.grants("l")
    world.start(grant)
    world.advance(31)
    assert world.request("l").kind == "lost_attempt"
    world.decide("l", "approve", "ken")
    again = world.grants("l")[-1]
    world.start(again)
    world.finish(again)
    assert world.request("l").approved_by == ["ken"]
    find(world, "l", "correct", "ken")
    assert refusal(world) == "own_approval"
    assert world.verify().clean


def test_the_policy_that_last_judged_a_job_decides_whether_it_is_sampled() -> None:
    """A job judged before the audit policy was activated is sampled only if it is judged again."""
    without, audited = files(**{"audit-policy.yaml": ""}), files(**{"audit-policy.yaml": ALL})
    world = World(without)
    begin_epoch(world)
    world.submit("before", "job.x")
    world.submit("asked", "job.ask.x")
    world.activate(audited)
    world.decide("asked", "approve")
    for job in ("before", "asked"):
        (grant,) = world.grants(job)
        world.start(grant)
        world.finish(grant)
    assert [event.job_id for event in world.events("agent.audits", AuditDrawn)] == ["asked"]
    assert world.verify().clean
