"""The refund workflow of policies/bundles/demo/refund.yaml: a small refund is paid at once, a large one waits."""

from __future__ import annotations

import json
from typing import Any, Final

from sluicegate import Call, Worker
from sluicegate.clients.runs import Runs
from sluicegate.demo.runner import DECISIONS, DemoRunner, require
from sluicegate.schemas.events import ApprovalRequest, Decision, RunEnded, RunStarted, StepChanged, Trigger

TRIGGER: Final = "support.refund.wanted"


def register_handlers(worker: Worker) -> None:
    """Register the handler that looks an order up."""

    @worker.handles("job.support.assess")
    def assess(call: Call) -> dict[str, Any]:
        order, customer = call.payload["order"], call.payload["customer"]
        return {"total_usd": order["total_usd"], "prior_refunds": customer["prior_refunds"]}


def _start(demo: DemoRunner, runs: Runs, run_id: str, order_id: str, total_usd: float) -> None:
    """Start a run, and print its first two steps: the assessment, and the choice of a branch."""
    order = {"id": order_id, "total_usd": total_usd, "age_days": 4}
    runs.begin(TRIGGER, {"order": order, "customer": {"prior_refunds": 0}}, run_id=run_id)
    run = demo.expect(RunStarted, run_id=run_id)
    amount = demo.decrypt(demo.expect(Trigger, run_id=run_id).payload)["order"]["total_usd"]
    demo.screen.say("Agent", f'{run.agent_id} starts the workflow "{run.workflow}" for an order of {amount} USD')
    _show_step(demo, run_id, "assess")
    weighed = demo.expect(StepChanged, run_id=run_id, step="weigh", change="completed")
    demo.screen.say("Workflow", f'step "{weighed.step}" takes the branch "{weighed.branch}"')


def _show_step(demo: DemoRunner, run_id: str, step: str) -> None:
    """Print what the gate decided about a step. Each action of a workflow passes the gate like any other job."""
    decision = demo.expect(Decision, job_id=f"{run_id}/{step}/1")
    demo.screen.say("Workflow", f'step "{step}" asks: {demo.read_title(decision.job_id)}')
    demo.screen.say("Gate", f"{DECISIONS[decision.decision]}: {decision.reason}")


def _show_end(demo: DemoRunner, runs: Runs, run_id: str) -> None:
    ended = demo.expect(RunEnded, run_id=run_id, outcome="completed")
    value = runs.result(run_id, demo.expect_sec).value
    require(value is not None, f"the agent that started `{run_id}` gets its result")
    demo.screen.say("Result", f"{ended.outcome}: {json.dumps(value)}")


def small_refund(demo: DemoRunner) -> None:
    """The workflow pays a small refund without asking anybody."""
    with Runs(demo.settings, "supporter") as runs:
        _start(demo, runs, "refund-45", "o-7201", 45)
        _show_step(demo, "refund-45", "pay")
        _show_end(demo, runs, "refund-45")


def large_refund(demo: DemoRunner) -> None:
    """The workflow and the gate's own rule both want an approval. The person is asked once, for both."""
    with Runs(demo.settings, "supporter") as runs:
        _start(demo, runs, "refund-1400", "o-7202", 1400)
        asked = demo.expect(StepChanged, run_id="refund-1400", step="second-opinion", change="requested")
        demo.screen.say("Workflow", f'step "{asked.step}" requires an approval of the payment')
        _show_step(demo, "refund-1400", "pay")
        request = demo.expect(ApprovalRequest, job_id="refund-1400/pay/1")
        require(len(request.rules) >= 2, "one request covers the workflow's approval and the gate's own rule")
        demo.approve("mei", "refund-1400/pay/1", "the parcel was lost")
        demo.expect(StepChanged, run_id="refund-1400", step="second-opinion", change="approved")
        _show_end(demo, runs, "refund-1400")
