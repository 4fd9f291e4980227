"""Attempts to bypass a reviewer or to leave a run stuck, each shown by one run."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from sluicegate.processors.gate import step as gate
from sluicegate.processors.workflows.step import HANDLERS
from sluicegate.schemas.events import (
    ApprovalRequest,
    Intent,
    Refused,
    Result,
    RunCommand,
    RunEnded,
    RunStarted,
    StepChanged,
)
from sluicegate.schemas.sealing import AES_256_GCM
from tests.support.worlds.workflow_world import SUPPORT, WorkflowWorld, erasing_flow
from tests.support.worlds.world import OPERATOR, agent_key, policy_files


def chain(steps: str, **overrides: Any) -> dict[str, str]:
    """A workflow `chain` with these steps, as a file of the policy."""
    document = {"name": "chain", "trigger": "chain.begun", **overrides, "steps": yaml.safe_load(steps)}
    return {"chain.yaml": yaml.safe_dump(document)}


def test_an_operators_retry_needs_a_new_approval() -> None:
    """An operator retries the action that failed after its approval: the approval was for that one attempt."""
    flow = WorkflowWorld()
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 1400, "prior_refunds": 0})
    flow.decide("r1/process/1", "approve")
    flow.work("r1", "process", {}, succeeded=False)
    flow.send_run_command("r1", "retry", step="process")
    assert flow.step_events("r1")[-1] == "human-review requested"
    assert flow.last("workflow.runs", StepChanged).request_id is None  # the gate asks, with the intent
    assert flow.grants("r1/process/2") == []
    flow.decide("r1/process/2", "approve")
    flow.work("r1", "process", {}, attempt=2)
    assert flow.step_events("r1")[-1] == "process completed"
    assert flow.verify().clean


SECRET = "-----BEGIN RSA PRIVATE KEY-----"


@pytest.mark.parametrize("when", ["has(result.alarm)", "has(steps.look.result.alarm)"])
def test_a_destroyed_result_makes_a_condition_unclear(when: str) -> None:
    """Nobody knows whether the result had the field, so a reviewer decides."""
    steps = f"""
    look: {{ type: action, topic: job.support.look }}
    which:
      type: condition
      depends_on: [look]
      branches: {{ bad: {{ when: {when}, next: ask }}, good: {{ next: pay }} }}
    ask: {{ type: approval, reason: there was an alarm }}
    pay: {{ type: action, topic: job.support.pay, depends_on: [which] }}
    """
    flow = WorkflowWorld(chain(steps))
    flow.begin("r1", "chain.begun")
    flow.work("r1", "look", {"alarm": 1, "key": SECRET})
    flow.decide("r1/look/1", "deny", choice="destroy")
    assert "pay started" not in flow.step_events("r1")
    assert flow.verify().clean


def test_an_action_gets_no_stale_input_after_a_destroyed_result() -> None:
    """A step lowered the trigger's amount, but its result was destroyed. The next step must not use the old amount."""
    steps = """
    cap: { type: action, topic: job.support.cap }
    pay: { type: action, topic: job.support.pay, depends_on: [cap] }
    """
    flow = WorkflowWorld(chain(steps))
    flow.begin("r1", "chain.begun", {"amount": 90000})
    flow.work("r1", "cap", {"amount": 10, "key": SECRET})
    flow.decide("r1/cap/1", "deny", choice="destroy")
    assert flow.grants("r1/pay/1") == []
    ended = flow.last("workflow.runs", RunEnded)
    assert ended.reason == "its input cannot be made: the result of `cap` was not released"
    assert flow.verify().clean


def test_a_late_result_changes_nothing_that_people_have_seen() -> None:
    """The run continued without a step.

    Its result arrives during the review and does not change the approved payload.
    """
    steps = """
    look: { type: action, topic: job.support.look, timeout_sec: 5, on_timeout: continue }
    ask: { type: approval, reason: pays, depends_on: [look] }
    pay: { type: action, topic: job.support.pay, depends_on: [ask] }
    note: { type: action, topic: job.support.note, depends_on: [ask] }
    """
    flow = WorkflowWorld(chain(steps))
    flow.begin("r1", "chain.begun", {"amount": 1})
    grant = flow.grants("r1/look/1")[-1]
    flow.start(grant)
    flow.advance(6)
    asked = flow.last("approval.requests", ApprovalRequest).job_id
    flow.finish(grant, b'{"amount": 1000000}')
    flow.decide(asked, "approve")
    assert json.loads(flow.keys.open(flow.grants("r1/pay/1")[-1].payload)[0]) == {"amount": 1}
    assert flow.verify().clean


@pytest.mark.parametrize("erased", ["r1/look/1", "r1"])
def test_why_an_action_had_no_input_is_verified_after_an_erasure(tmp_path: Path, erased: str) -> None:
    """The reason depends on erased content, so it is accepted as recorded and is no fault."""
    steps = """
    look: { type: action, topic: job.support.look }
    pay: { type: action, topic: job.support.pay, depends_on: [look], input: { amount: result.amount } }
    """
    flow = erasing_flow(tmp_path)
    flow.activate(policy_files(**{"support.yaml": SUPPORT}, **chain(steps)), sealing=AES_256_GCM)
    flow.begin("r1", "chain.begun")
    flow.work("r1", "look", {"total": 10})
    assert flow.last("workflow.runs", RunEnded).reason == "its input cannot be made: `result.amount` is missing"
    flow.erase(erased)
    assert flow.verify().faults == []


def test_a_run_goes_on_when_its_engine_was_away_for_days() -> None:
    """Its intents carry the trigger's time, so the gate refuses them as stale. The run then resubmits them."""
    flow = WorkflowWorld()
    engine = flow.engines.pop()
    flow.begin("r1")
    flow.log.advance(49 * 3600 * 1000)
    flow.engines.append(engine)
    flow.run()
    flow.advance(10)
    flow.work("r1", "analyze", {"amount": 45, "prior_refunds": 0}, attempt=2)
    assert flow.step_events("r1")[-1] == "process started"
    assert flow.verify().clean


def test_results_that_are_too_large_together_fail_the_action_that_would_get_them() -> None:
    """Four results of 250 KB exceed the payload limit, so the run ends with a reason that says so."""
    steps = """
    a: { type: action, topic: job.support.a }
    b: { type: action, topic: job.support.b }
    c: { type: action, topic: job.support.c }
    d: { type: action, topic: job.support.d }
    last: { type: action, topic: job.support.last, depends_on: [a, b, c, d] }
    """
    flow = WorkflowWorld(chain(steps))
    flow.begin("r1", "chain.begun")
    for name in "abcd":
        flow.work("r1", name, {name: "x" * 250_000})
    reason = flow.last("workflow.runs", RunEnded).reason or ""
    assert reason.endswith("bytes, limit 262128; use `input` to pass only what the step needs")
    assert flow.verify().clean


def test_a_run_ends_whose_output_is_too_large() -> None:
    """An `output` repeats one long text five times. The run still completes, without an output."""
    names = ", ".join(f"{name}: result.x" for name in "abcde")
    flow = WorkflowWorld(chain(f"{{ a: {{ type: action, topic: job.support.a, output: {{ {names} }} }} }}"))
    flow.begin("r1", "chain.begun")
    flow.work("r1", "a", {"x": "x" * 250_000})
    ended = flow.last("workflow.runs", RunEnded)
    assert (ended.outcome, ended.output) == ("completed", None)
    assert flow.verify().clean


def test_a_run_goes_on_when_its_workflow_is_published_no_more() -> None:
    """The run keeps its original definition, and the gate still knows its agent. No new run can start."""
    flow = WorkflowWorld()
    flow.begin("r1")
    flow.activate(policy_files(**{"support.yaml": SUPPORT}))
    flow.work("r1", "analyze", {"amount": 45, "prior_refunds": 0})
    flow.work("r1", "process", {"ok": True})
    assert flow.last("workflow.runs", RunEnded).outcome == "completed"
    flow.begin("r2")
    assert flow.last("workflow.runs", Refused).code == "unknown_trigger"
    assert flow.verify().clean


def test_the_owner_of_the_starting_agent_approves_nothing_in_the_run() -> None:
    """An agent's owner may not approve its jobs, even if a workflow submits them."""
    flow = WorkflowWorld(chain("{ ask: { type: approval, reason: pays } }"))
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 1400, "prior_refunds": 0})
    flow.decide("r1/process/1", "approve", "rosa")
    assert flow.grants("r1/process/1") == []
    flow.begin("r2", "chain.begun")
    asked = flow.last("approval.requests", ApprovalRequest).job_id
    flow.decide(asked, "approve", "rosa")
    assert flow.ended("r2") is None
    flow.decide(asked, "approve", "ken")
    assert flow.last("workflow.runs", RunEnded).outcome == "completed"
    assert flow.verify().clean


def test_the_owner_of_the_starting_agent_releases_no_output_of_the_run() -> None:
    """The owner could otherwise release a held output that their own agent asked for."""
    flow = WorkflowWorld()
    flow.begin("r1")
    flow.work("r1", "analyze", {"amount": 45, "key": SECRET})
    flow.decide("r1/analyze/1", "approve", "rosa", choice="release")
    assert flow.step_events("r1") == ["analyze started"]
    flow.decide("r1/analyze/1", "approve", "ken", choice="release")
    assert flow.step_events("r1")[1] == "analyze completed"
    assert flow.verify().clean


def test_an_agent_that_is_paused_begins_no_run() -> None:
    """It could otherwise bypass the pause through a workflow. After the resume, the same run id can be used."""
    flow = WorkflowWorld()
    flow.command("pause", "agent:deployer")
    flow.begin("r1")
    assert flow.last("workflow.runs", Refused).code == "paused"
    assert flow.events("job.intents", Intent) == []
    flow.command("resume", "agent:deployer")
    flow.begin("r1")
    assert flow.step_events("r1") == ["analyze started"]
    assert flow.verify().clean


def test_nobody_uses_up_the_run_ids_of_others() -> None:
    """A refused record does not reserve its run id. Ids are often order numbers, which anybody can guess."""
    flow = WorkflowWorld()
    flow.signed(
        agent_key("reader"), "workflow.triggers", "r1", RunCommand(run_id="r1", command_id="c", action="cancel")
    )
    flow.run()
    flow.begin("r1")
    assert flow.step_events("r1") == ["analyze started"]
    assert flow.verify().clean


def test_a_replayed_command_is_refused() -> None:
    """A copy of an operator's signed `retry` does not retry the step again."""
    flow = WorkflowWorld()
    flow.begin("r1")
    flow.work("r1", "analyze", {}, succeeded=False)
    event = RunCommand(run_id="r1", command_id="c1", action="retry", step="analyze")
    record = flow.signed(OPERATOR, "workflow.triggers", "r1", event)
    flow.run()
    flow.work("r1", "analyze", {}, succeeded=False, attempt=2)
    flow.log.produce("workflow.triggers", record.key, record.value, record.headers)
    flow.run()
    assert flow.last("workflow.runs", Refused).code == "repeated"
    assert flow.grants("r1/analyze/3") == []
    assert flow.verify().clean


def test_a_large_integer_reaches_the_next_step_unrounded() -> None:
    """An account number of 19 digits keeps its exact value through `input`."""
    steps = """
    look: { type: action, topic: job.support.look }
    pay: { type: action, topic: job.support.pay, depends_on: [look], input: { account: result.account } }
    """
    flow = WorkflowWorld(chain(steps))
    flow.begin("r1", "chain.begun")
    flow.work("r1", "look", {"account": 1234567890123456789})
    assert json.loads(flow.keys.open(flow.grants("r1/pay/1")[-1].payload)[0]) == {"account": 1234567890123456789}


def test_an_error_in_the_gate_fails_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """A step of the gate that raises grants nothing; the run that asked fails and does not wait forever."""
    flow = WorkflowWorld()

    def broken(*_: object, **__: object) -> None:
        raise ZeroDivisionError("in a test")

    monkeypatch.setattr(gate, "decide", broken)
    flow.begin("r1")
    ended = flow.ended("r1")
    assert ended is not None
    assert (ended.outcome, "step_failed" in (ended.reason or "")) == ("failed", True)


@pytest.mark.parametrize("kind", [("workflow.triggers", RunCommand), ("workflow.replies", Result)])
def test_a_run_is_cancelled_if_its_input_cannot_be_processed(monkeypatch: pytest.MonkeyPatch, kind: Any) -> None:
    """The run used to go on without its pause, or to wait forever for its result."""
    flow = WorkflowWorld()
    flow.begin("r1")
    monkeypatch.setitem(HANDLERS, kind, lambda *_: 1 / 0)
    flow.send_run_command("r1", "pause")
    flow.work("r1", "analyze", {"amount": 14, "prior_refunds": 0})
    ended = flow.ended("r1")
    assert (ended and ended.outcome, flow.grants("r1/process/1")) == ("cancelled", [])


def test_a_workflow_says_which_agents_may_begin_it() -> None:
    """Another agent is refused by name, and nothing begins."""
    flow = WorkflowWorld(chain("{ read: { type: action, topic: job.crm.read } }", agents=["deploy*"]))
    flow.begin("r1", "chain.begun", agent="reader")
    refused = flow.last("workflow.runs", Refused)
    assert (refused.code, "`reader` may not start workflow `chain`" in refused.message) == ("not_permitted", True)
    flow.begin("r2", "chain.begun", agent="deployer")
    assert [event.run_id for event in flow.events("workflow.runs", RunStarted)] == ["r2"]
    assert flow.verify().clean


def test_a_step_is_withdrawn_although_its_engine_was_away_for_days() -> None:
    """The withdrawal has the time of its cause, so the gate refused it as stale and granted the job again."""
    flow = WorkflowWorld()
    flow.begin("r1")
    engine = flow.engines.pop()
    flow.send_run_command("r1", "cancel")
    flow.log.advance(49 * 3600 * 1000)
    flow.engines.append(engine)
    flow.run()
    flow.lapse(flow.grants("r1/analyze/1")[0])
    assert len(flow.grants("r1/analyze/1")) == 1
    assert flow.verify().clean
