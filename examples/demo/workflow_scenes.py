"""One workflow, two refunds: the small one runs by itself, the large one waits for a person."""

from __future__ import annotations

import json
from typing import Any, Final

from demo.runner import DemoRunner
from sluicegate import Call, Worker
from sluicegate.clients.runs import Runs
from sluicegate.schemas.events import ApprovalRequest, RunEnded, RunStarted, StepChanged

TRIGGER: Final = "support.refund.wanted"


def register_handlers(worker: Worker) -> None:
    """Register the handler that looks an order up."""

    @worker.handles("job.support.assess")
    def assess(call: Call) -> dict[str, Any]:
        order, customer = call.payload["order"], call.payload["customer"]
        return {"total_usd": order["total_usd"], "prior_refunds": customer["prior_refunds"]}


def _start(demo: DemoRunner, runs: Runs, run_id: str, total_usd: float) -> None:
    order = {"id": f"o-{run_id}", "total_usd": total_usd, "age_days": 4}
    runs.begin(TRIGGER, {"order": order, "customer": {"prior_refunds": 0}}, run_id=run_id)
    demo.expect(RunStarted, run_id=run_id)


def _expect_end(demo: DemoRunner, runs: Runs, run_id: str) -> None:
    demo.expect(RunEnded, run_id=run_id, outcome="completed")
    result = runs.result(run_id, demo.expect_sec)
    if result.value is None:
        demo.report_missing(f"the agent that started `{run_id}` gets its result")
    else:
        demo.print_line("read by the agent", f"{run_id}: {json.dumps(result.value)}")


def small_refund(demo: DemoRunner) -> str:
    """Play the run that needs no approval."""
    demo.print_title(
        "A workflow pays a small refund: it looks the order up, decides, and pays; each step passes the gate"
    )
    with Runs(demo.settings, "supporter") as runs:
        _start(demo, runs, "refund-45", 45)
        for step in ("weigh", "pay"):
            demo.expect(StepChanged, run_id="refund-45", step=step, word="completed")
        _expect_end(demo, runs, "refund-45")
    return "refund-45/pay/1"


def large_refund(demo: DemoRunner) -> str:
    """Play the run that waits for a person."""
    demo.print_title(
        "The same workflow with a large refund: one request covers the workflow's step and the gate's rule"
    )
    job_id = "refund-1400/pay/1"
    with Runs(demo.settings, "supporter") as runs:
        _start(demo, runs, "refund-1400", 1400)
        demo.expect(StepChanged, run_id="refund-1400", step="second-opinion", word="requested")
        found = demo.find(ApprovalRequest, job_id=job_id)
        rules = [] if found is None else [f"{rule.layer}/{rule.id}" for rule in found[1].rules]
        demo.print_line("the request lists", ", ".join(rules))
        if len(rules) < 2:
            demo.report_missing("one request for the workflow's approval and the gate's own rule")
        demo.approve("mei", job_id, "the parcel was lost")
        demo.expect(StepChanged, run_id="refund-1400", step="second-opinion", word="approved")
        _expect_end(demo, runs, "refund-1400")
    return job_id
