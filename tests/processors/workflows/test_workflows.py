"""The workflow engine with gate, outputs and desk in memory: the article's refund, and the ways a run can end."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from sluicegate.schemas.events import (
    ApprovalRequest,
    Decision,
    Event,
    Granted,
    Intent,
    Refused,
    RunCommand,
    RunEnded,
    RunStarted,
    Trigger,
)
from tests.support.worlds.workflow_world import REFUND, SUPPORT, WorkflowWorld, erasing_flow
from tests.support.worlds.world import ARTICLE, TENANT, agent_key, policy_files


@pytest.fixture
def flow() -> WorkflowWorld:
    return WorkflowWorld()


def test_a_small_refund_runs_by_itself(flow: WorkflowWorld) -> None:
    """The article's workflow as it is: analysed, decided, processed; the constraint of the step binds the grant."""
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 45, "prior_refunds": 0})
    granted = flow.grants("r1/process/1")[-1]
    assert json.loads(granted.constraints)["max_amount_usd"] == 10000
    assert json.loads(flow.keys.open(granted.payload)[0]) == {"amount": 45, "order": "A-17", "prior_refunds": 0}
    flow.work("r1", "process", {"ok": True})
    assert flow.step_events("r1") == [
        "analyze started",
        "analyze completed",
        "decide started",
        "decide completed",
        "process started",
        "process completed",
    ]
    ended = flow.ended("r1")
    assert ended is not None
    assert ended.outcome == "completed"
    assert ended.output is not None
    assert json.loads(flow.keys.open(ended.output)[0]) == {"ok": True}
    assert flow.verify().clean


def test_a_large_refund_waits_for_one_request_and_then_runs(flow: WorkflowWorld) -> None:
    """The approval before an action is asked for with its intent: one request, shown with the whole chain."""
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 1400, "prior_refunds": 0})
    requests = flow.events("approval.requests", ApprovalRequest)
    assert [(request.job_id, request.on_timeout) for request in requests] == [("r1/process/1", "escalate")]
    assert requests[0].expires_at_ms - requests[0].created_at_ms == 14_400_000
    assert requests[0].context is not None
    chain = json.loads(flow.keys.open(requests[0].context)[0])
    assert chain["began_by"] == "deployer"
    assert chain["steps_before"][0]["result"]["amount"] == 1400
    assert "process started" not in flow.step_events("r1")
    flow.decide("r1/process/1", "approve")
    assert flow.step_events("r1")[-2:] == ["human-review approved", "process started"]
    flow.work("r1", "process", {"ok": True})
    assert flow.ended("r1").outcome == "completed"  # type: ignore[union-attr]
    assert flow.verify().clean


def test_a_denied_refund_never_runs(flow: WorkflowWorld) -> None:
    """Denied: the run ends denied and the action after it has no grant."""
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 1400, "prior_refunds": 0})
    flow.decide("r1/process/1", "deny")
    assert flow.step_events("r1")[-1] == "human-review denied"
    assert flow.ended("r1").outcome == "denied"  # type: ignore[union-attr]
    assert flow.grants("r1/process/1") == []
    assert flow.verify().clean


def test_an_approval_that_times_out_escalates(flow: WorkflowWorld) -> None:
    """With `on_timeout: escalate`, the desk is told to escalate. If it has no queue for that, the run expires."""
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 1400, "prior_refunds": 0})
    (request,) = flow.events("approval.requests", ApprovalRequest)
    assert (request.on_timeout, flow.ended("r1")) == ("escalate", None)
    flow.advance(14_401)
    assert getattr(flow.ended("r1"), "outcome", None) == "expired"


def test_a_missing_field_is_never_false(flow: WorkflowWorld) -> None:
    """A result without the field that a condition asks for goes to a person."""
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 45})
    assert flow.step_events("r1")[-1] == "human-review requested"


def test_people_are_asked_though_the_action_cannot_be_given_its_input() -> None:
    """No intent can carry the request, so the run opens its own. The action fails after the approval."""
    workflow = """
name: pay
trigger: pay.begun
steps:
  look: { type: action, topic: job.support.look }
  agree: { type: approval, reason: much, depends_on: [look] }
  pay: { type: action, topic: job.support.pay, depends_on: [agree], input: { n: steps.look.result.n } }
"""
    flow = WorkflowWorld({"pay.yaml": workflow})
    flow.begin("r1", "pay.begun")
    flow.work("r1", "look", {})
    (request,) = flow.events("approval.requests", ApprovalRequest)
    assert (request.kind, request.run_id, flow.ended("r1")) == ("step", "r1", None)
    flow.decide(request.job_id, "approve")
    assert flow.ended("r1").reason.startswith("its input cannot be made")  # type: ignore[union-attr]
    assert flow.verify().clean


def test_an_action_that_takes_too_long_ends_the_run(flow: WorkflowWorld) -> None:
    """The time limit of a step counts from its grant; what comes later changes nothing."""
    flow.begin("r1")
    grant = flow.grants("r1/analyze/1")[-1]
    flow.start(grant)
    flow.advance(31)
    assert flow.ended("r1").outcome == "failed"  # type: ignore[union-attr]
    flow.finish(grant, b'{"amount": 1, "prior_refunds": 0}')
    assert flow.step_events("r1") == ["analyze started", "analyze timed_out"]
    assert flow.verify().clean


def test_a_run_begins_once(flow: WorkflowWorld) -> None:
    """The same trigger again is noted; another one under its id is refused."""
    flow.begin("r1")
    flow.begin("r1")
    flow.begin("r1", payload={"order": "B-1"})
    assert len(flow.events("workflow.runs", RunStarted)) == 1
    assert flow.last("workflow.runs", Refused).code == "id_reused"
    assert len(flow.events("job.intents", Intent)) == 1


def test_a_run_stays_on_the_definition_it_began_with(flow: WorkflowWorld) -> None:
    """Another workflow is published while a run waits: the run goes on as it began."""
    flow.begin("r1")
    changed = yaml.safe_load((ARTICLE / "refund-workflow.yaml").read_text())
    changed["steps"]["process"]["topic"] = "job.support.other"
    flow.activate(policy_files(**{"refund-workflow.yaml": yaml.safe_dump(changed), "support.yaml": SUPPORT}))
    flow.work("r1", "analyze", {"amount": 45, "prior_refunds": 0})
    assert flow.grants("r1/process/1")[-1].topic == "job.support.process-refund"
    flow.begin("r2")
    flow.work("r2", "analyze", {"amount": 45, "prior_refunds": 0})
    assert flow.grants("r2/process/1")[-1].topic == "job.support.other"
    assert flow.verify().clean


def test_an_operator_pauses_resumes_and_cancels(flow: WorkflowWorld) -> None:
    """A paused run begins nothing; a cancelled one withdraws what is open."""
    flow.begin("r1")
    flow.send_run_command("r1", "pause")
    flow.work("r1", "analyze", {"amount": 1400, "prior_refunds": 0})
    assert flow.step_events("r1") == ["analyze started", "analyze completed"]
    flow.send_run_command("r1", "resume")
    assert flow.step_events("r1")[-1] == "human-review requested"
    flow.send_run_command("r1", "cancel", reason="a test order")
    assert flow.ended("r1").outcome == "cancelled"  # type: ignore[union-attr]
    flow.decide("r1/process/1", "approve")
    assert flow.grants("r1/process/1") == []
    assert flow.verify().clean


def test_a_failed_run_goes_on_from_a_step(flow: WorkflowWorld) -> None:
    """Retry begins the step again as its next attempt, and what comes after it."""
    flow.begin("r1")
    flow.work("r1", "analyze", {}, succeeded=False)
    assert flow.ended("r1").outcome == "failed"  # type: ignore[union-attr]
    flow.send_run_command("r1", "retry", step="analyze")
    flow.work("r1", "analyze", {"amount": 45, "prior_refunds": 0}, attempt=2)
    flow.work("r1", "process", {"ok": True})
    assert [event.outcome for event in flow.events("workflow.runs", RunEnded)] == ["failed", "completed"]
    assert flow.verify().clean


def test_what_a_worker_has_begun_is_not_retried_before_it_ends(flow: WorkflowWorld) -> None:
    """The run is cancelled while a worker pays. A retry is refused with the reason, so nothing is paid twice."""
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 45, "prior_refunds": 0})
    grant = flow.grants("r1/process/1")[-1]
    flow.start(grant)
    flow.send_run_command("r1", "cancel", reason="a mistake")
    flow.send_run_command("r1", "retry", step="process")
    refused = flow.last("workflow.runs", Refused)
    assert (refused.code, "`process` was submitted before" in refused.message) == ("not_now", True)
    flow.finish(grant, b'{"ok": true}')
    flow.send_run_command("r1", "retry", step="process")
    assert len(flow.grants("r1/process/2")) == 1
    assert flow.verify().clean


def test_only_an_operator_or_its_own_agent_steers_a_run(flow: WorkflowWorld) -> None:
    """Another agent's command is refused."""
    flow.begin("r1")
    event = RunCommand(run_id="r1", command_id="c", action="cancel")
    flow.signed(agent_key("reader"), "workflow.triggers", "r1", event)
    flow.run()
    assert flow.last("workflow.runs", Refused).code == "wrong_signer"
    flow.signed(agent_key("deployer"), "workflow.triggers", "r1", event)
    flow.run()
    assert flow.ended("r1").outcome == "cancelled"  # type: ignore[union-attr]


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"trigger": "support.refund.request"}, "unknown_trigger"),
        ({"agent_id": "reader"}, "agent_mismatch"),
        ({"tenant": "other"}, "malformed"),
        ({"run_id": "r" * 65}, "malformed"),
    ],
)
def test_a_bad_trigger_is_refused_by_name(flow: WorkflowWorld, change: dict[str, str], code: str) -> None:
    """Nothing begins, and the refusal says why."""
    key, fields = agent_key("deployer"), {"run_id": "r1", "trigger": REFUND, "agent_id": "deployer", "tenant": TENANT}
    changed: dict[str, Any] = fields | change
    event: Event = Trigger(payload=flow.keys.seal(b"{}", bytes(16), ""), **changed)
    flow.signed(key, "workflow.triggers", change.get("run_id", "r1"), event)
    flow.run()
    assert flow.last("workflow.runs", Refused).code == code
    assert flow.events("job.intents", Intent) == []


def test_every_action_of_a_run_is_judged_like_any_other(flow: WorkflowWorld) -> None:
    """A workflow's intent gets a decision under the workflow's own agent id."""
    flow.begin("r1")
    decision = flow.last("job.decisions", Decision)
    assert (decision.agent_id, decision.run_id) == ("workflow/customer-refund", "r1")
    assert flow.last("job.decisions", Granted).agent_id == "workflow/customer-refund"


@pytest.mark.parametrize("erased", ["r1/analyze/1", "r1/process/1", "r1", ""])
@pytest.mark.parametrize("amount", [45, 1400])
def test_a_run_is_verified_after_an_erasure(tmp_path: Path, erased: str, amount: int) -> None:
    """The run's events are recomputed, or accepted as recorded where they depend on erased content."""
    flow = erasing_flow(tmp_path)
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": amount, "prior_refunds": 0})
    if amount == 1400:
        flow.decide("r1/process/1", "approve")
    flow.work("r1", "process", {"ok": True})
    assert flow.verify().clean
    flow.erase(erased) if erased else flow.erase(agent="workflow/customer-refund")
    assert flow.verify().faults == []
