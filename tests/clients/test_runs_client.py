"""The result that the `Runs` client builds from the workflow engine's journal."""

from __future__ import annotations

from collections import OrderedDict

import pytest
import typer

from sluicegate.cli import output
from sluicegate.cli.jobs.runs import show_run
from sluicegate.cli.output import Output
from sluicegate.clients.runs import RunEvent, RunResult, Runs
from sluicegate.schemas.events import RunCommand, Trigger
from tests.support.worlds.workflow_world import WorkflowWorld
from tests.support.worlds.world import CODEC, agent_key


def list_run_events(flow: WorkflowWorld, run_id: str) -> list[RunEvent]:
    """The events of a run in the journal."""
    records = [record for record in flow.log.records("workflow.runs") if record.key == run_id.encode()]
    events = (CODEC.decode(record.value) for record in records)
    return [event for event in events if isinstance(event, RunEvent)]


def outcome(flow: WorkflowWorld, run_id: str, user: str | None = None) -> RunResult:
    """The result of a run, as the agent `deployer` sees it after it has begun the run for this user."""
    runs = Runs.__new__(Runs)
    runs.agent_id, runs._keys = "deployer", flow.keys
    runs._users_by_run = OrderedDict({run_id: user})
    return runs._build_result(run_id, list_run_events(flow, run_id))


def test_a_retried_run_reports_its_latest_outcome() -> None:
    """The run fails, an operator retries it, and it completes."""
    flow = WorkflowWorld()
    flow.begin("r1")
    flow.work("r1", "analyze", {}, succeeded=False)
    assert outcome(flow, "r1").outcome == "failed"
    flow.send_run_command("r1", "retry", step="analyze")
    assert outcome(flow, "r1").outcome is None
    flow.work("r1", "analyze", {"amount": 45, "prior_refunds": 0}, attempt=2)
    flow.work("r1", "process", {"ok": True})
    assert (outcome(flow, "r1").outcome, outcome(flow, "r1").value) == ("completed", {"ok": True})
    for_other_user = outcome(flow, "r1", "bob")
    assert (for_other_user.refused, for_other_user.value) == ("id_reused", None)


def test_a_refused_trigger_of_another_agent_does_not_hide_a_run() -> None:
    """Another agent uses the same run id before and during the run. The run's agent still gets the outcome."""
    flow = WorkflowWorld()
    payload = flow.keys.seal(b"{}", bytes(16), "")
    for number in range(2):
        event = Trigger(run_id="r1", trigger="none", agent_id="reader", payload=payload, tenant="default")
        flow.signed(agent_key("reader"), "workflow.triggers", "r1", event)
        flow.run()
        if not number:
            flow.begin("r1")
    assert outcome(flow, "r1") == RunResult("r1", None)
    flow.signed(
        agent_key("deployer"), "workflow.triggers", "r1", RunCommand(run_id="r1", command_id="c", action="cancel")
    )
    flow.run()
    assert outcome(flow, "r1").outcome == "cancelled"


def test_a_retried_run_is_shown_as_running() -> None:
    """`job status` then exits with 4, not with the code of the earlier failure."""
    flow = WorkflowWorld()
    flow.begin("r1")
    flow.work("r1", "analyze", {}, succeeded=False)
    codes = []
    for _ in range(2):
        with pytest.raises(typer.Exit) as ended:
            show_run(Output(as_json=False), "r1", list_run_events(flow, "r1"))
        codes.append(ended.value.exit_code)
        flow.send_run_command("r1", "retry", step="analyze")
    assert codes == [output.NEGATIVE, output.UNDECIDED]
