"""A record that kills or hangs a real gate is given up. `test_deadly_records.py` has the other cases, in memory."""

from __future__ import annotations

import os
from contextlib import ExitStack
from pathlib import Path

import pytest

from sluicegate.admin.policy_folder import write_texts
from sluicegate.admin.prepare import prepare
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.infra.supervisor import Supervisor
from sluicegate.streams.settings import Settings
from tests.support.crashes import deadly_gate
from tests.support.crashes.power_rounds import POLICY
from tests.support.forked_command import run_forked

pytestmark = pytest.mark.campaign


def test_the_gate_names_a_deadly_record_and_judges_the_next(tmp_path: Path) -> None:
    """It takes three restarts for each record, with the real time limits."""
    write_texts(tmp_path / "policies", POLICY)
    prepared = prepare(Settings(run_dir=tmp_path / ".sluicegate"), tmp_path / "policies")
    assert prepared.broker is not None
    with ExitStack() as stack:
        stack.callback(prepared.broker.stop)
        supervisor = stack.enter_context(Supervisor(prepared.settings, module=deadly_gate.__name__))
        supervisor.start()
        supervisor.wait_ready()
        agent = stack.enter_context(Agent(prepared.settings, "bot"))
        *_, last = [agent.submit("job.bank.read", {}, job_id=job_id) for job_id in ("crash", "hang", "harmless")]
        judged = last.decision(600)
        assert isinstance(judged, Judged)
        assert judged.decision == "ALLOW"
        assert {state.name: state.restarts for state in supervisor.status() if state.restarts} == {"gate": 6}
        assert run_forked(["dead-letters"], tmp_path, os.environ).stdout.count("step_killed") == 2
        verified = run_forked(["verify", "--no-clickhouse"], tmp_path, os.environ)
        assert verified.returncode == 0, verified.stdout
