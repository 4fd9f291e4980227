"""`sluicegate up` after an old snapshot of Kafka's disk was restored, as docs/operations/lost-records.md describes."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from sluicegate.admin.policy_folder import write_texts
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Outcome
from sluicegate.clients.reviewer import Reviewer
from sluicegate.streams.settings import Settings
from sluicegate.worker.runtime import Worker
from tests.support.crashes.power_load import note
from tests.support.crashes.power_rounds import POLICY
from tests.support.forked_command import run_forked
from tests.support.waiting import WAIT_SEC, until

pytestmark = pytest.mark.campaign


def run(folder: Path, *words: str, code: int = 0) -> str:
    done = run_forked(words, folder, os.environ)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


@contextmanager
def running(folder: Path) -> Iterator[tuple[str, Agent]]:
    """Run the tenant with a worker, and yield what `up` has printed."""
    settings = Settings(run_dir=folder / ".sluicegate")
    try:
        said = run(folder, "up", "--detach", "--policies", "policies")
        worker = Worker(settings, "default", {"*": lambda call: note(folder / "ledger", call.job_id)})
        worker.start(WAIT_SEC)
        try:
            with Agent(settings, "bot") as agent:
                yield said, agent
        finally:
            worker.stop()
    finally:
        run(folder, "down")


def approve(folder: Path) -> None:
    with Reviewer(Settings(run_dir=folder / ".sluicegate"), "ken") as reviewer:
        reviewer.approve(until(reviewer.requests)[0].request_id, "once")


@pytest.mark.parametrize("gone", [(), ("state", "archive")], ids=["only Kafka", "without state"])
def test_nothing_runs_twice_after_an_old_snapshot_was_restored(tmp_path: Path, gone: tuple[str, ...]) -> None:
    """The tenant starts paused, names the jobs that may have run, and works and verifies after the resume."""
    write_texts(tmp_path / "policies", POLICY)
    kafka = tmp_path / ".sluicegate" / "kafka"
    with running(tmp_path) as (_, agent):
        agent.submit("job.bank.read", {}, job_id="before").result(WAIT_SEC)
        payment = agent.submit("job.bank.pay", {}, job_id="pay")
        payment.decision(WAIT_SEC)
    shutil.copytree(kafka, tmp_path / "snapshot")
    with running(tmp_path) as (said, agent):
        assert "lost records" not in said
        approve(tmp_path)
        agent.resume(payment.handle).result(WAIT_SEC)
        agent.submit("job.bank.read", {}, job_id="forgotten").result(WAIT_SEC)
        run(tmp_path, "verify", "--clickhouse", "--checkpoint", "verified")
        run(tmp_path, "archive")
    shutil.rmtree(kafka)
    shutil.move(tmp_path / "snapshot", kafka)
    for name in gone:
        shutil.rmtree(kafka.parent / name)

    with running(tmp_path) as (said, agent):
        assert [name for name in ("before", "pay", "forgotten") if f"bot/{name} " in said] == ["pay", "forgotten"]
        assert "sluicegate control resume everything" in said
        assert "shortened" in run(tmp_path, "verify", "--no-clickhouse", code=1)
        assert "may have run" in run(tmp_path, "job", "status", "forgotten", "--as", "bot", code=4)
        after = agent.submit("job.bank.read", {}, job_id="after")
        run(tmp_path, "control", "resume", "everything")
        outcome = agent.resume(payment.handle).result(WAIT_SEC)
        assert isinstance(outcome, Outcome)
        assert outcome.outcome == "unknown"
        agent.submit("job.bank.read", {}, job_id="forgotten").result(WAIT_SEC)  # a retry, which must not run
        after.result(WAIT_SEC)
        run(tmp_path, "archive", "--check")
        assert "the log lost records before" in run(tmp_path, "verify", "--clickhouse")
        run(tmp_path, "verify", "--no-clickhouse", "--checkpoint", "verified", code=1)
    assert (tmp_path / "ledger").read_text().split() == ["before", "pay", "forgotten", "after"]


def test_an_operators_own_report_lists_the_open_jobs(tmp_path: Path) -> None:
    """A job that is submitted after the report is not listed, even if the gate restarts."""
    write_texts(tmp_path / "policies", POLICY)
    with running(tmp_path) as (_, agent):
        agent.submit("job.bank.read", {}, job_id="before").result(WAIT_SEC)
        agent.submit("job.bank.pay", {}, job_id="pay").decision(WAIT_SEC)
        said = run(tmp_path, "control", "pause", "everything", "--lost-records")
        assert [name for name in ("before", "pay") if f"bot/{name} " in said] == ["pay"]
        after = agent.submit("job.bank.read", {}, job_id="after")
    shutil.rmtree(tmp_path / ".sluicegate" / "lost-records")
    with running(tmp_path) as (said, agent):
        assert [name for name in ("pay", "after") if f"bot/{name} " in said] == ["pay"]
        run(tmp_path, "control", "resume", "everything")
        agent.resume(after.handle).result(WAIT_SEC)
    assert (tmp_path / "ledger").read_text().split() == ["before", "after"]
