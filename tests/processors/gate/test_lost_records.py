"""After the command `records_lost`, no earlier job starts, and none is reported as not run."""

from __future__ import annotations

import pytest

from sluicegate.cli.audit.verify import _print_report
from sluicegate.cli.output import Output
from sluicegate.clients.jobs.outcomes import Handle, JobFold, Outcome
from sluicegate.processors.verify.report import TreeReport, VerifyReport
from sluicegate.schemas.events import Closed, Refused
from sluicegate.streams.contract.step_settings import StepSettings
from tests.support.policies.control import files
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import World, agent_key


def test_every_open_job_ends_as_unknown_and_new_jobs_wait_for_the_resume() -> None:
    """The lost records may have run a job that the log shows as unread, held, waiting or granted."""
    world = World(files())
    world.submit("granted", "job.crm.list")
    world.submit("approved", "job.deploy.prod")
    world.submit("denied", "job.deploy.test")
    world.command("pause", "job:deployer/held")
    world.submit("held", "job.crm.list")
    world.signed(agent_key("deployer", world.master), "job.intents", "deployer", world.intent("unread", "job.crm.list"))
    world.log.advance(1)
    world.command("records_lost", "everything")
    world.submit("new", "job.crm.list")
    world.command("records_lost", "everything")  # a second process reports the same loss
    assert world.grants("new") == []
    assert [fault.kind for fault in world.verify().faults] == ["shortened"]

    world.command("resume", "everything")
    world.lapse(world.grants("granted")[0])
    world.decide("approved", "approve")
    world.decide("denied", "deny", reason="no")
    world.advance(60)
    earlier = ("granted", "approved", "denied", "held", "unread")
    outcomes = {closed.job_id: closed.outcome for closed in world.events("job.decisions", Closed)}
    assert outcomes == dict.fromkeys(earlier, "unknown")
    assert ["may have run" in one.message for one in world.events("approval.events", Refused)] == [True, True]
    assert [len(world.grants(job_id)) for job_id in (*earlier, "new")] == [1, 0, 0, 0, 0, 1]
    report, signed = world.verify(), SignedLog(world)
    assert (report.faults, report.lost_at_ms > 0) == ([], True)
    assert [fault for job_id in earlier for fault in signed.check(job_id).faults] == []


def test_a_listed_job_does_not_run_when_it_is_submitted_again() -> None:
    """Its intent was lost, so only the list from a gate's old state knows its id. The list expires like other ids."""
    world, window_sec = World(files()), StepSettings().idempotency_window_sec
    world.command("records_lost", "everything")
    world.submit("early", "job.crm.list")
    world.command("records_lost", "everything", jobs=["job:deployer/early", "job:deployer/old", "job:other/new"])
    world.command("resume", "everything")
    world.command("records_lost", "everything", jobs=["job:deployer/late"])  # a gate that starts late pauses nothing
    world.submit("new", "job.crm.list")
    world.submit("late", "job.crm.list")
    retry = world.log.records("job.intents")[-1]
    world.advance(60)
    ends = {closed.job_id: closed for closed in world.events("job.decisions", Closed)}
    assert {job_id: closed.outcome for job_id, closed in ends.items()} == {"early": "unknown", "late": "unknown"}
    assert [len(world.grants(job_id)) for job_id in ("early", "late", "new")] == [0, 0, 1]
    assert [fault for job_id in ends for fault in SignedLog(world).check(job_id).faults] == []

    client = JobFold(Handle.of_job("deployer", "late").at(retry.partition, retry.offset))
    client.apply(ends["late"])
    assert isinstance(client.outcome, Outcome)
    assert client.submission.job_hash, "the agent API would wait for the gate to accept the job"

    world.advance(window_sec)
    world.submit("old", "job.crm.list")
    assert len(world.grants("old")) == 1
    assert world.verify().faults == []


@pytest.mark.parametrize(
    "report",
    [
        VerifyReport(),
        VerifyReport(lost_at_ms=1),
        VerifyReport(skipped=["ClickHouse was not compared"]),
        VerifyReport(tree=TreeReport(unsigned=1)),
        VerifyReport(assumed={"content_key": 1}),
    ],
)
def test_everything_matches_only_if_all_was_compared(report: VerifyReport, capsys: pytest.CaptureFixture[str]) -> None:
    """Otherwise the last line of `verify` names what is left out."""
    _print_report(Output(as_json=False), report)
    assert ("everything matches" in capsys.readouterr().out) == (report == VerifyReport())
