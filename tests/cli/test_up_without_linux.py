"""What a user on a Mac does first, with Linux-only calls removed in every Python process."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from sluicegate.admin.policy_folder import get_built_in_folder
from tests.support.without_linux import environment_without_linux

pytestmark = [pytest.mark.kafka, pytest.mark.system]

WORKER_AND_AGENT = """
import os
from sluicegate import Agent, Reviewer, Settings, Worker

worker = Worker(Settings(), "deploy")

@worker.handles("job.deploy.*")
def deploy(call):
    return {"deployed": call.payload["version"], "has_pidfd": hasattr(os, "pidfd_open")}

worker.start(timeout_sec=300)
with Agent(Settings(), "deployer") as agent, Reviewer(Settings(), "ken") as reviewer:
    job = agent.submit("job.deploy.web", {"service": "web", "version": "1.4.2"})
    request_id = job.decision(300).request_id
    while not reviewer.requests():
        job.question(0.2)
    reviewer.approve(request_id, "tests are green")
    print(job.result(300).value)
worker.stop()
"""


@contextmanager
def running(folder: Path, environment: dict[str, str]) -> Iterator[subprocess.Popen[str]]:
    command = [sys.executable, "-m", "sluicegate.cli.main", "up", "--json", "--policies", str(get_built_in_folder())]
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True) as up:
        try:
            yield up
        finally:
            up.terminate()


@pytest.mark.campaign
def test_up_a_worker_and_a_job_run_without_linux(tmp_path: Path) -> None:
    """With its own Kafka, in a path with a space. No service crashes, and the worker warns that it cannot isolate."""
    folder = tmp_path / "Jane Doe"
    folder.mkdir()
    environment = (
        os.environ | environment_without_linux(tmp_path / "python") | {"SLUICEGATE_CONTROL_AGE_MS_MAX": "2000"}
    )
    with running(folder, environment) as up:
        assert up.stdout is not None
        assert "api.0" in json.loads(up.stdout.readline())["processes"]
        command = [sys.executable, "-c", WORKER_AND_AGENT]
        program = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)
    assert program.stdout == "{'deployed': '1.4.2', 'has_pidfd': False}\n", program.stderr
    assert "does not isolate its handlers (this system is not Linux)" in program.stderr
    assert up.returncode == 0
    logs = {log.name: log.read_text() for log in (folder / ".sluicegate" / "logs").glob("*.0.log")}
    assert "gate.0.log" in logs
    assert {name: text for name, text in logs.items() if "Traceback" in text} == {}
