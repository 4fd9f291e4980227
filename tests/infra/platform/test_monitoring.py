"""A real `sluicegate up` and a worker, watched by a real Prometheus and a receiver of OTLP."""

from __future__ import annotations

import json
import os
import re
import secrets
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import httpx2
import psutil
import pytest
import yaml
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest
from opentelemetry.proto.trace.v1.trace_pb2 import Span
from opentelemetry.sdk.trace import TracerProvider

from sluicegate.adapters.client import Client
from sluicegate.clients import Agent, Reviewer
from sluicegate.clients.operator import Operator
from sluicegate.processors.telemetry.meters import ALARMS
from sluicegate.schemas.traceparent import current_traceparent
from sluicegate.streams.process.loopback import Handler, LoopbackServer
from tests.support.fixtures.api import HELD, ApiTenant, own_policies
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import running_up
from tests.support.project_sources import ROOT
from tests.support.waiting import until

TOOLS = Path(sys.prefix) / "tools"
FILES = ROOT / "infra/deploy" / "monitoring"
RULES = yaml.safe_load((FILES / "alerts.yaml").read_text())["groups"][0]["rules"]
HOST = f"127.94.{os.getpid() // 250 % 250}.{os.getpid() % 250 + 1}"
"""A loopback address for this test process alone, so that fixed ports are free."""
PORT, SPARE_PORT, PROMETHEUS_PORT = 19_400, 19_498, 19_499
HTTP = httpx2.Client(trust_env=False, timeout=30)
TRACER = TracerProvider().get_tracer("agent")
SPANS: list[Span] = []
WORKER = """
import os, time
from sluicegate.clients import Worker
from sluicegate.streams.process.logs import set_up_logs
from sluicegate.streams.settings import Settings

def handle(call):
    while not os.path.exists(call.payload.get("until", "/")):
        time.sleep(0.05)
    return call.payload

set_up_logs("worker", "1")
Worker(Settings(), handlers={"*": handle}).run()
"""
MCP_SERVER = """
import json, sys
for line in sys.stdin:
    print(json.dumps({"jsonrpc": "2.0", "id": json.loads(line)["id"], "result": {"content": []}}), flush=True)
"""
PATIENT_API = """
import runpy, sluicegate.api.jobs.backend as api, sluicegate.streams.process.watchdog as watchdog
api.DRAIN_SEC_MAX = watchdog.STOP_SEC_MAX = 60  # so that the test does not depend on the machine's speed
runpy.run_module("sluicegate.cli.main", run_name="__main__")
"""


class Receiver(Handler):
    """Receives spans like an OTLP collector."""

    def do_POST(self) -> None:  # noqa: N802  # the base class names it so
        sent = ExportTraceServiceRequest.FromString(self.rfile.read(int(self.headers["Content-Length"])))
        SPANS.extend(
            [
                span
                for resource_span in sent.resource_spans
                for scope in resource_span.scope_spans
                for span in scope.spans
            ]
        )
        self.answer(200, b"", {})


@pytest.fixture(scope="module")
def monitored_tenant(
    broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ApiTenant]:
    with LoopbackServer(Receiver, 0, "") as receiver, pytest.MonkeyPatch.context() as patch:
        receiver.start()
        patch.setenv("SLUICEGATE_METRICS_HOST", HOST)
        patch.setenv("SLUICEGATE_METRICS_PORT", str(PORT))
        patch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", receiver.endpoint)
        patch.setenv("OTEL_BSP_SCHEDULE_DELAY", "100")
        with (
            running_up(broker, kafka_dir, tmp_path_factory.mktemp("watched"), "watched", own_policies) as tenant,
            Operator(tenant.settings()) as operator,
            Reviewer(tenant.settings(), "ken") as ken,
        ):
            yield ApiTenant(tenant, operator, ken)


def status(port: int, page: str) -> int:
    try:
        return HTTP.get(f"http://{HOST}:{port}/{page}").status_code
    except httpx2.TransportError:
        return 0


def metrics(port: int) -> str:
    return HTTP.get(f"http://{HOST}:{port}/metrics").raise_for_status().text


@contextmanager
def running(*command: str | Path, **options: Any) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def python(
    monitored_tenant: ApiTenant, port: int, *arguments: str, **variables: str
) -> Iterator[subprocess.Popen[str]]:
    """One more process of the tenant, which logs to `logs/PORT.log`."""
    env = {**os.environ, **monitored_tenant.tenant.environment, "SLUICEGATE_METRICS_PORT": str(port), **variables}
    path = monitored_tenant.settings.run_dir / "logs" / f"{port}.log"
    with path.open("w") as log, running(sys.executable, *arguments, env=env, stderr=log) as process:
        until(lambda: status(port, "live") == 200, path.read_text)
        yield process


def logged(monitored_tenant: ApiTenant, name: object, job_id: str) -> list[dict[str, Any]]:
    lines = (monitored_tenant.settings.run_dir / "logs" / f"{name}.log").read_text().splitlines()
    return [json.loads(line) for line in lines if f'"job_id": "{job_id}"' in line]


def stages_below(traceparent: str) -> list[str]:
    """Wait for the job span below this parent to end, and return the names of its child spans."""
    trace_id, span_id = map(bytes.fromhex, traceparent.split("-")[1:3])
    (job,) = until(lambda: [span for span in SPANS if (span.trace_id, span.parent_span_id) == (trace_id, span_id)])
    return [span.name for span in SPANS if (span.trace_id, span.parent_span_id) == (trace_id, job.span_id)]


def test_each_alert_fires_when_it_should_and_has_a_runbook() -> None:
    """The guide also says what to do about each alarm of the desk."""
    subprocess.run([TOOLS / "promtool", "test", "rules", FILES / "alerts.test.yaml"], check=True)
    guide, cases = (ROOT / "docs/operations/monitoring.md").read_text(), (FILES / "alerts.test.yaml").read_text()
    assert len(RULES) == 12
    for rule in RULES:
        assert rule["annotations"]["runbook"] == f"docs/operations/monitoring.md#{rule['alert'].lower()}"
        assert f"### {rule['alert']}\n" in guide
        assert f"alertname: {rule['alert']}\n" in cases
    assert [code for code in ALARMS if f"`{code}`" not in guide] == []


def test_a_job_is_one_trace_below_the_span_of_its_agent(monitored_tenant: ApiTenant) -> None:
    """This holds across a projector restart, which counts nothing twice.

    No span contains the payload, the output or a reviewer's reason.
    """
    with (
        python(monitored_tenant, PORT, "-c", WORKER),
        Agent(monitored_tenant.settings, "bot") as agent,
        TRACER.start_as_current_span("call") as span,
    ):
        agent.submit("job.worker.pay", {"note": "private", "key": HELD}, job_id="traced")
        monitored_tenant.request("traced")
        projector = psutil.Process(monitored_tenant.tenant.ready["processes"]["projector.0"]["pid"])
        projector.terminate()
        until(lambda: not projector.is_running() and status(PORT + 8, "ready") == 200)
        monitored_tenant.approve("traced")
        (held,) = until(lambda: [request for request in monitored_tenant.ken.requests() if request.kind == "output"])
        monitored_tenant.ken.destroy(held.request_id, "private")
        person = "wait for a person"
        assert stages_below(current_traceparent()) == [
            "gate",
            person,
            "gate",
            "wait for a worker",
            "worker",
            "review",
            person,
            "review",
        ]
    assert not re.search(f"private|looks right|{HELD}", str(SPANS))
    (line,) = until(lambda: logged(monitored_tenant, "projector.0", "traced"))
    assert int(line["trace_id"], 16) == span.get_span_context().trace_id
    assert re.search(r'decisions_total\{.*"REQUIRE_APPROVAL".*\} 0.0', metrics(PORT + 8))
    assert re.search(r'outputs_total\{.*"QUARANTINE".*\} 1.0', metrics(PORT + 8))


@pytest.mark.parametrize("client", ["python", "javascript", "mcp"])
def test_the_parent_goes_through_the_api(monitored_tenant: ApiTenant, client: str) -> None:
    """From the current span, from the option `traceparent`, and from the `_meta` of a tool call."""
    env, stages = {**os.environ, **monitored_tenant.environment}, ["gate", "wait for a worker", "worker", "review"]
    with TRACER.start_as_current_span("call"):
        parent = current_traceparent()
        if client == "python":
            Client(monitored_tenant.url, monitored_tenant.token).call("job.order.read", {"id": "o-1"}, str)
    if client == "javascript":
        script = f"""import {{ Client }} from "{ROOT}/sluicegate/adapters/typescript/index.js";
            await new Client({{ traceparent: () => "{parent}" }}).call("job.order.read", {{ id: "o-1" }}, () => 1);"""
        subprocess.run(["node", "--input-type=module", "-e", script], env=env, check=True, timeout=60)
    if client == "mcp":
        params = {"name": "read", "arguments": {"id": "o-1"}, "_meta": {"traceparent": parent}}
        proxy = Path(sys.executable).with_name("sluicegate"), "mcp", "--name", "order", "--"
        with running(*proxy, sys.executable, "-c", MCP_SERVER, env=env, stdin=subprocess.PIPE) as process:
            call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
            print(json.dumps(call), file=process.stdin, flush=True)
            stages_below(parent)
    assert stages_below(parent) == stages


def test_a_worker_finishes_its_job_after_sigterm(monitored_tenant: ApiTenant, tmp_path: Path) -> None:
    """Meanwhile it is live but not ready. Its log names job and trace."""
    trace_id = secrets.token_hex(16)
    with python(monitored_tenant, PORT, "-c", WORKER) as worker, Agent(monitored_tenant.settings, "bot") as agent:
        agent.submit(
            "job.worker.read",
            {"until": str(tmp_path / "go")},
            job_id="slow",
            traceparent=f"00-{trace_id}-{'1' * 16}-01",
        )
        assert until(lambda: logged(monitored_tenant, PORT, "slow"))[0]["trace_id"] == trace_id
        until(lambda: status(PORT, "ready") == 200)
        worker.terminate()
        until(lambda: status(PORT, "ready") == 503)
        assert status(PORT, "live") == 200
        (tmp_path / "go").touch()
        assert worker.wait(60) == 0
    assert until(lambda: logged(monitored_tenant, "projector.0", "slow"))[0]["outcome"] == "succeeded"


def test_the_agent_api_finishes_its_calls_after_sigterm(monitored_tenant: ApiTenant) -> None:
    """A call that is under way still gets its decision."""
    with (
        python(monitored_tenant, SPARE_PORT, "-c", PATIENT_API, "run", "api", "--instance", "b") as api,
        ThreadPoolExecutor() as pool,
    ):
        until(lambda: status(SPARE_PORT, "ready") == 200)
        http = monitored_tenant.client(
            monitored_tenant.token, (monitored_tenant.settings.run_dir / "api-b-endpoint").read_text().strip()
        )
        call = pool.submit(http.post, "/v1/jobs", json={"topic": "job.worker.pay", "job_id": "drained", "wait_sec": 55})
        monitored_tenant.request("drained")
        api.terminate()
        until(lambda: status(SPARE_PORT, "ready") == 503)
        monitored_tenant.deny("drained")
        assert call.result().json()["state"] == "denied"
        assert api.wait(60) == 0


def test_a_process_without_kafka_is_live_but_not_ready(monitored_tenant: ApiTenant) -> None:
    """It answers probes while it waits."""
    with python(
        monitored_tenant,
        SPARE_PORT,
        "-m",
        "sluicegate.cli.main",
        "run",
        "gate",
        "--instance",
        "b",
        SLUICEGATE_BOOTSTRAP="127.0.0.1:1",
    ):
        assert (status(SPARE_PORT, "ready"), status(SPARE_PORT, "metrics")) == (503, 200)


def unanswered(queries: set[str]) -> set[str]:
    """Remove the queries for which Prometheus has a number; returns the rest."""
    for query in list(queries):
        answer = HTTP.get(f"http://{HOST}:{PROMETHEUS_PORT}/api/v1/query", params={"query": query}).json()
        assert answer["status"] == "success", (query, answer)
        if any(item["value"][1] != "NaN" for item in answer["data"]["result"]):
            queries.remove(query)
    return queries


def test_prometheus_answers_every_query_of_the_dashboard_and_alerts(
    monitored_tenant: ApiTenant, tmp_path: Path
) -> None:
    """It uses the shipped configuration.

    Alert queries run without their thresholds. Every metrics endpoint passes promtool.
    """
    panels = json.loads((FILES / "grafana.json").read_text())["panels"]
    queries = {target["expr"] for panel in panels for target in panel.get("targets", ())}
    queries = {query.replace("$tenant", "watched").replace("$__rate_interval", "5m") for query in queries}
    queries |= {re.sub(r" [<>] [\d.]+$", "", rule["expr"]) for rule in RULES}
    config = (FILES / "prometheus.yaml").read_text().replace("127.0.0.1:9", f"{HOST}:19").replace("15s", "1s")
    (tmp_path / "prometheus.yml").write_text(config)
    paths = "--config.file=prometheus.yml", "--storage.tsdb.path=data"
    shutil.copy(FILES / "alerts.yaml", tmp_path)
    with (
        running(TOOLS / "prometheus", *paths, f"--web.listen-address={HOST}:{PROMETHEUS_PORT}", cwd=tmp_path),
        Agent(monitored_tenant.settings, "bot") as agent,
    ):
        agent.submit("job.worker.pay", {}, job_id="stays-open")
        agent.submit("job.worker.read", {})  # no worker runs yet
        until(lambda: status(PROMETHEUS_PORT, "-/ready") == 200)
        until(lambda: not [item for item in unanswered(queries) if "oldest_grant" in item], lambda: queries)

        def work_and_ask() -> bool:
            pending = agent.submit("job.worker.pay", {}, job_id=(job_id := secrets.token_hex(8)))
            monitored_tenant.approve(job_id)
            pending.result()
            return not unanswered(queries)

        with python(monitored_tenant, PORT, "-c", WORKER):
            until(work_and_ask, lambda: queries)
            for port in range(PORT, PORT + 11):
                subprocess.run([TOOLS / "promtool", "check", "metrics"], input=metrics(port), text=True, check=True)
