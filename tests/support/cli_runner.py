"""The command line, called in this process as a user calls it."""

from __future__ import annotations

import json
import time
from typing import Any, Final, NamedTuple

import pytest

from sluicegate.cli.configuration import load_settings
from sluicegate.cli.main import run
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged

JUDGED_SEC_MAX: Final = 60.0
STATUS_WAIT_SEC_MAX: Final = 3.0
"""Each `job status` logs in to Kafka several times, so asking more often would keep a core busy."""


class CliResult(NamedTuple):
    """The exit code and output of a command."""

    code: int
    out: str
    err: str

    def json(self) -> Any:
        """Stdout as the one JSON document it must be."""
        return json.loads(self.out)


class Cli:
    """Runs commands in this process, as this tenant."""

    def __init__(self, capsys: pytest.CaptureFixture[str]) -> None:
        self._capsys = capsys

    def __call__(self, *args: str) -> CliResult:
        self._capsys.readouterr()
        code = run(args)
        return CliResult(code, *self._capsys.readouterr())

    def await_job(self, agent: str, job: str, *states: str) -> dict[str, Any]:
        """The job as `job status` shows it, as soon as it has one of the states."""
        deadline = time.monotonic() + JUDGED_SEC_MAX
        wait_sec = 0.3
        while True:
            found: dict[str, Any] = self("job", "status", job, "--as", agent, f"--wait={wait_sec}", "--json").json()
            if found["state"] in states:
                return found
            assert time.monotonic() < deadline, f"`{job}` is still {found['state']}"
            wait_sec = min(2 * wait_sec, STATUS_WAIT_SEC_MAX)

    def submit_job(self, agent: str, *args: str) -> dict[str, Any]:
        """Submit a job that no worker runs, and return its status once the gate has decided."""
        cli_result = self("job", "submit", *args, "--as", agent, "--wait", "0.1", "--json")
        assert cli_result.code == 4, cli_result
        return self.await_job(agent, cli_result.json()["job_id"], "queued", "running", "waiting", "paused")

    def submit_held_job(self) -> tuple[str, str]:
        """Submit a job that needs approval. Return the job id and the request id."""
        with Agent(load_settings(), "deployer") as agent:
            judged = agent.submit("job.deploy.staging", {}).decision(JUDGED_SEC_MAX)
        assert isinstance(judged, Judged)
        assert judged.decision == "REQUIRE_APPROVAL"
        return judged.job_id, judged.request_id or ""
