"""A tenant with a company's servers: ClickHouse in a container, and Apicurio behind TLS and a login."""

from __future__ import annotations

import base64
import json
import os
import ssl
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Final

import httpx2
import pytest
from testcontainers.core.config import testcontainers_config

from sluicegate.clients.agent import Agent
from sluicegate.clients.auditor import Auditor
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.infra.supervisor import build_health_url
from sluicegate.processors.clickhouse.server_plan import plan_server
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.settings import Settings
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import SLUICEGATE, WAIT_SEC, Tenant, running_up
from tests.support.project_sources import ROOT
from tests.support.servers.keycloak import certificate, free_port_on
from tests.support.servers.podman import build_python_container, running_podman
from tests.support.servers.witness import running_witness
from tests.support.waiting import until

HOST: Final = "127.0.7.3"  # of its own, so that no other test takes a port meanwhile
LOGIN: Final = "acme:open-sesame"


def is_answering(url: str) -> bool:
    with suppress(httpx2.TransportError):
        return httpx2.get(url, trust_env=False, timeout=60).is_success
    return False


@contextmanager
def serving_with_login(target: str, cert: Path, key: Path) -> Iterator[int]:
    """A reverse proxy, because Apicurio has no logins of its own. Yields its port."""

    class Proxy(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body, status, content = self.rfile.read(int(self.headers["Content-Length"])), 401, b"{}"
            if self.headers["Authorization"] == f"Basic {base64.b64encode(LOGIN.encode()).decode()}":
                answer = http.post(self.path, content=body, headers={"Content-Type": self.headers["Content-Type"]})
                status, content = answer.status_code, answer.content
            self.send_response(status)
            self.end_headers()
            self.wfile.write(content)

        def log_message(self, *_: object) -> None:
            pass

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(cert, key)
    with (
        httpx2.Client(base_url=target, trust_env=False, timeout=60) as http,
        ThreadingHTTPServer(("127.0.0.1", 0), Proxy) as server,
    ):
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_port
        finally:
            server.shutdown()


@pytest.fixture
def apicurio() -> Iterator[str]:
    """The URL of a registry that is still starting."""
    (jar,), port = Path(sys.prefix, "tools", "apicurio").glob("*-runner.jar"), free_port_on(HOST)
    options = ["-XX:TieredStopAtLevel=1", f"-Dquarkus.http.host={HOST}", f"-Dquarkus.http.port={port}"]
    with subprocess.Popen(["timeout", "900", "java", *options, "-jar", jar], stdout=subprocess.DEVNULL) as process:
        yield f"http://{HOST}:{port}"
        process.terminate()


@pytest.fixture
def dsn(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    """A ClickHouse from testcontainers, on which the plan's user has only the plan's rights."""
    address = f"{HOST}:{free_port_on(HOST)}"
    dsn = f"http://projector:secret@{address}"
    with tempfile.TemporaryDirectory() as name, running_podman(Path(name)) as docker_host:
        Path(name, "plan.sql").write_text("\n".join(plan_server(Settings(tenant="company", clickhouse_dsn=dsn), "")))
        monkeypatch.setenv("DOCKER_HOST", docker_host)
        monkeypatch.setattr(testcontainers_config, "ryuk_disabled", True)  # it is an image that cannot be pulled
        container = build_python_container(
            f"{ROOT}/tests/support/servers/clickhouse_server.py", "/data", address, "/plan.sql"
        )
        with container.with_volume_mapping(f"{name}/plan.sql", "/plan.sql"):
            until(lambda: is_answering(f"http://{address}/ping"), lambda: str(container.get_logs()), WAIT_SEC)
            yield dsn


def submit(tenant: Tenant, job_id: str) -> str:
    with Agent(tenant.settings(), "deployer") as agent:
        judged = agent.submit("job.deploy.web", {"service": job_id, "version": "2"}, job_id=job_id).decision()
    assert isinstance(judged, Judged)
    return str(judged.request_id)


def test_a_clickhouse_server_is_verified_and_a_registry_is_turned_on_later(
    apicurio: str, dsn: str, broker: RunningBroker, kafka_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A request from before the registry is decided after it. With a wrong login nothing is submitted."""
    monkeypatch.setenv("SLUICEGATE_CLICKHOUSE_DSN", dsn)
    with running_up(broker, kafka_dir, tmp_path, "company") as tenant:
        request_id = submit(tenant, "before")
    until(lambda: is_answering(f"{apicurio}/apis/ccompat/v6/subjects"), wait_sec=400)
    cert, key = certificate(tmp_path)
    with serving_with_login(apicurio, cert, key) as port:
        url = f"https://{LOGIN}@localhost:{port}/apis/ccompat/v6"
        monkeypatch.setenv("SLUICEGATE_REGISTRY_URL", url)
        monkeypatch.setenv("SSL_CERT_FILE", str(cert))
        with running_up(broker, kafka_dir, tmp_path, "company") as tenant:
            submit(tenant, "after")
            tenant.run("approvals", "deny", request_id, "--as=ken", "--reason=not today")
            wrong = os.environ | tenant.environment | {"SLUICEGATE_REGISTRY_URL": url.replace("open-", "shut-")}
            command = [*SLUICEGATE, "job", "submit", "job.deploy.web", "--as=deployer"]
            failed = subprocess.run(command, env=wrong, capture_output=True, text=True, timeout=WAIT_SEC, check=False)
            assert ("answered 401" in failed.stderr, "sesame" in failed.stderr) == (True, False), failed.stderr
            auditor, sql = Auditor(tenant.settings()), "SELECT job_id, outcome FROM jobs ORDER BY job_id"
            until(lambda: auditor.query(sql).rows == [["after", "open"], ["before", "denied"]], wait_sec=WAIT_SEC)
            assert "before" in tenant.run("audit", "query", sql)
            tenant.run("verify")
    assert "sluicegate.Intent" in httpx2.get(f"{apicurio}/apis/ccompat/v6/subjects", trust_env=False).json()


@pytest.mark.campaign
def test_jobs_go_on_while_clickhouse_is_away(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`up` gets ready, and `verify` says what it could not compare."""
    monkeypatch.setenv("SLUICEGATE_CLICKHOUSE_DSN", f"http://projector:secret@{HOST}:9")
    with running_up(broker, kafka_dir, tmp_path, "away") as tenant:
        assert (tenant.ready["clickhouse"], submit(tenant, "j1")[:8]) == (None, "request-")
        command, environment = [*SLUICEGATE, "verify"], os.environ | tenant.environment
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=WAIT_SEC, check=True)
        assert "ClickHouse was not compared" in done.stderr


@contextmanager
def running_clickhouse(folder: Path, address: str) -> Iterator[None]:
    """A server that has the same address and data at each start."""
    command = [
        sys.executable,
        f"{ROOT}/tests/support/servers/clickhouse_server.py",
        f"{folder}/data",
        address,
        "plan.sql",
    ]
    with subprocess.Popen(command, cwd=folder) as server:
        try:
            until(lambda: is_answering(f"http://{address}/ping"), wait_sec=WAIT_SEC)
            yield
        finally:
            server.terminate()


@pytest.mark.campaign
def test_checkpoints_go_on_when_clickhouse_stops(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The projector, which signs them, ended with each failed write. It stays, and catches up afterwards."""
    address = f"{HOST}:{free_port_on(HOST)}"
    dsn = f"http://projector:secret@{address}"
    (tmp_path / "plan.sql").write_text("\n".join(plan_server(Settings(tenant="outage", clickhouse_dsn=dsn), "")))
    monkeypatch.setenv("SLUICEGATE_CLICKHOUSE_DSN", dsn)
    with running_witness() as (url, checkpoints), ExitStack() as stack:
        monkeypatch.setenv("SLUICEGATE_WITNESS_URL", url)
        with running_clickhouse(tmp_path, address):
            tenant = stack.enter_context(running_up(broker, kafka_dir, tmp_path, "outage"))
            ready_path = get_ready_path(tenant.settings().run_dir, "projector", "0")
            health_url = build_health_url(json.loads(ready_path.read_text())["health_port"])
        submit(tenant, "first")
        log = tenant.settings().run_dir / "logs" / "projector.0.log"
        until(lambda: "ClickHouse does not answer" in httpx2.get(health_url, trust_env=False).text, wait_sec=WAIT_SEC)
        count = len(checkpoints)
        submit(tenant, "second")
        until(lambda: len(checkpoints) > count, log.read_text, WAIT_SEC)
        with running_clickhouse(tmp_path, address):
            until(lambda: httpx2.get(health_url, trust_env=False).is_success, log.read_text, WAIT_SEC)
            auditor, sql = Auditor(tenant.settings()), "SELECT job_id FROM jobs ORDER BY job_id"
            until(lambda: auditor.query(sql).rows == [["first"], ["second"]], wait_sec=WAIT_SEC)
