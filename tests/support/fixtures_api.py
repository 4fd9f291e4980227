"""One `sluicegate up` with its API, a worker and a reviewer, which all tests of the API and its adapters share.

Its policy is `tests/corpus/api`. Tests use their own job ids and leave agent `bot`, its token and the processes alone.
"""

from __future__ import annotations

import hashlib
import secrets
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from os import environ
from pathlib import Path
from typing import Any, Final

import httpx2
import pytest
from fixtures_kafka import RunningBroker
from fixtures_up import Tenant, running_up
from waiting import until

from sluicegate.clients.desk.request import Request
from sluicegate.clients.operator import Operator
from sluicegate.clients.reviewer import Reviewer
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.worker.runtime import Worker

POLICIES: Final = Path(__file__).parents[1] / "corpus" / "api"
REDACTED: Final = "4111 1111 1111 1111"
"""Review removes this from an output."""
HELD: Final = "AKIA" + "Q3EGUNXKZ7T5WB2M"
"""Review holds an output with this for a person."""


class ApiTenant:
    """The running tenant. ``token`` and ``http`` are those of agent `bot`; ``ken`` decides."""

    def __init__(self, tenant: Tenant, operator: Operator, ken: Reviewer) -> None:
        self.tenant, self.settings, self.operator, self.ken = tenant, tenant.settings(), operator, ken
        self.url: str = tenant.ready["api"]
        self.token = self.new_token("bot")
        self.http = self.client(self.token)
        self.environment = {"SLUICEGATE_URL": self.url, "SLUICEGATE_TOKEN": self.token}

    def client(self, token: str, url: str = "") -> httpx2.Client:
        return httpx2.Client(base_url=url or self.url, headers={"Authorization": f"Bearer {token}"}, timeout=60)

    def new_token(self, agent: str) -> str:
        """A token that works now."""
        token = secrets.token_hex(16)
        self.operator.set_token(agent, hashlib.sha256(token.encode()).hexdigest())
        with self.client(token) as http:
            until(lambda: http.get("/v1/tools").is_success)
        return token

    def request(self, mark: str) -> Request:
        """The open request with this text in its job id or payload, as soon as there is one."""
        requests = until(
            lambda: [request for request in self.ken.requests() if mark in f"{request.job_id} {request.payload}"],
            str,
            15,
        )
        return requests[0]

    def approve(self, mark: str, **overrides: Any) -> None:
        """As `Reviewer.approve`, for example with ``edits={"amount": 5}``."""
        answer = self.ken.approve(self.request(mark).request_id, "looks right", **overrides)
        assert answer.status == "accepted", answer

    def deny(self, mark: str, reason: str = "not today") -> None:
        answer = self.ken.deny(self.request(mark).request_id, reason)
        assert answer.status == "accepted", answer

    @contextmanager
    def other_api(self, instance: str, **variables: str) -> Iterator[tuple[str, subprocess.Popen[bytes]]]:
        """Start another agent API that a test may kill. Yield its URL (stable per instance) and its process."""
        ready = get_ready_path(self.settings.run_dir, "api", instance)
        ready.unlink(missing_ok=True)
        command = [sys.executable, "-m", "sluicegate.cli.main", "run", "api", "--instance", instance]
        with subprocess.Popen(command, env={**environ, **self.tenant.environment, **variables}) as process:
            try:
                until(lambda: ready.exists() and '"ready": true' in ready.read_text())
                yield (self.settings.run_dir / f"api-{instance}-endpoint").read_text().strip(), process
            finally:
                process.kill()


def own_policies(folder: Path) -> None:
    shutil.rmtree(folder)
    shutil.copytree(POLICIES, folder)


@pytest.fixture(scope="session")
def api_tenant(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiTenant]:
    name = f"entry{environ.get('PYTEST_XDIST_WORKER', '')}"
    with running_up(broker, kafka_dir, tmp_path_factory.mktemp("api"), name, own_policies) as tenant:
        settings = tenant.settings()
        worker = Worker(settings, handlers={"*": lambda call: {"worker_got": call.payload}})
        worker.start()
        try:
            with Operator(settings) as operator, Reviewer(settings, "ken") as ken:
                yield ApiTenant(tenant, operator, ken)
        finally:
            worker.stop()
