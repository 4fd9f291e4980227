"""How the agent API handles bad input, bad connections and high load."""

from __future__ import annotations

import json
import resource
import selectors
import socket
import ssl
import subprocess
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import Any, cast

import httpx2
import psutil
import pytest

from sluicegate.admin.tokens import open_api_socket
from sluicegate.api.callers import BODY_BYTES_MAX, BODY_VALUES_MAX
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.settings import Settings
from tests.support import effort
from tests.support.fixtures.api import ApiTenant
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system]

READ = {"topic": "job.order.read", "payload": {"id": "o-1"}}


def connected(api_tenant: ApiTenant, text: str) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", api_tenant.http.base_url.port or 0), timeout=30)
    connection.sendall(text.encode())
    return connection


def head(line: str, token: str, more: str = "") -> str:
    return f"{line} HTTP/1.1\r\nHost: api\r\nAuthorization: Bearer {token}\r\n{more}\r\n"


@pytest.mark.parametrize(
    ("body", "status", "says"),
    [
        ({"topic": "job.ordr.raed"}, 422, "did you mean `job.order.read`"),
        ({"topic": "Job.Order.Read"}, 422, "write `job.order.read`"),
        ({**READ, "payload": {"id": 7}}, 422, "`id` must be a string"),
        ({**READ, "wait_secs": 1}, 422, "did you mean `wait_sec`"),
        ({**READ, "wait_sec": 56}, 422, "55"),
        ({**READ, "confidence": "high"}, 422, "`confidence`"),
        ({**READ, "job_id": "a/b"}, 422, "`job_id`"),
        ({**READ, "payload": {"id": "x" * 300_000}}, 413, "link"),
        ({**READ, "context": "x" * 2_100_000}, 413, "shorter"),
        ({**READ, "context": "x" * BODY_BYTES_MAX}, 413, "link"),
        ({**READ, "payload": [0] * BODY_VALUES_MAX}, 413, "JSON values"),
        ({}, 422, "`topic`"),
        ([], 422, "JSON object"),
        (b"topic=job.order.read", 400, "not JSON"),
        (b'{"topic": "job.order.read", "topic": "job.order.delete"}', 400, "occurs twice"),
        (b'{"topic": "job.worker.list", "payload": {"a": [NaN]}}', 400, "`$.a[0]`"),
        (b'{"topic": "job.worker.list", "payload": "\\ud800"}', 400, "surrogate"),
        (b"[" * 500, 400, "nested"),
    ],
    ids=lambda value: str(value)[:30],
)
def test_a_bad_request_is_told_what_to_do(api_tenant: ApiTenant, body: Any, status: int, says: str) -> None:
    """The error is a problem document (RFC 9457)."""
    answer = api_tenant.http.post("/v1/jobs", content=body if isinstance(body, bytes) else json.dumps(body))
    assert (answer.status_code, answer.headers["content-type"]) == (status, "application/problem+json")
    assert says in answer.json()["detail"]


def test_no_operation_works_without_the_token(api_tenant: ApiTenant) -> None:
    """The test tries every operation in the OpenAPI document."""
    with httpx2.Client(base_url=api_tenant.url) as http:
        for path, methods in http.get("/openapi.json").json()["paths"].items():
            for method in methods:
                for headers in ({}, {"Authorization": "Bearer wrong"}, {"Authorization": f"Basic {api_tenant.token}"}):
                    assert http.request(method, path, headers=headers).json()["code"] == "wrong_token"


def test_a_used_id_with_other_content_is_refused_and_the_job_stays(api_tenant: ApiTenant) -> None:
    """The second payload does not get the permission that was given for the first."""
    first = {**READ, "job_id": "used", "claim": "mine"}
    api_tenant.http.post("/v1/jobs", json=first)
    answer = api_tenant.http.post("/v1/jobs", json={**first, "payload": {"id": "o-2"}})
    assert (answer.status_code, answer.json()["code"]) == (409, "id_reused")
    assert api_tenant.http.post("/v1/jobs", json=first).json()["payload"] == {"id": "o-1"}


def test_bad_connections_get_an_answer_and_hold_nobody_up(api_tenant: ApiTenant) -> None:
    """Huge headers, no HTTP, headers and a body that never end, a body that breaks off, a client that reads nothing."""
    half_a_body = head("POST /v1/jobs", api_tenant.token, "Content-Length: 99\r\n") + "{"
    texts = [(431, head("GET /v1/tools", "x" * size)) for size in (40_000, 1_000_000)]
    texts += [(400, "\x16\x03\x01 hello\r\n\r\n"), (408, "GET /v1/tools HTTP/1.1\r\nHost"), (408, half_a_body)]
    with ExitStack() as stack:
        callers = [(status, stack.enter_context(connected(api_tenant, text))) for status, text in texts]
        stack.enter_context(connected(api_tenant, head("GET /openapi.json", "none") * 500))
        connected(api_tenant, half_a_body).close()
        assert api_tenant.http.post("/v1/jobs", json=READ).json()["state"] == "permitted"
        for status, caller in callers:
            answer = caller.recv(4_096)
            assert answer.startswith(b"HTTP/1.1 %d" % status), answer
            assert b"application/problem+json" in answer


@pytest.mark.campaign
def test_a_thousand_calls_wait_without_a_thread_each(api_tenant: ApiTenant) -> None:
    """All of them get the answer."""
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    token, api = api_tenant.new_token("crowd"), api_tenant.tenant.ready["processes"]["api.0"]
    api_tenant.client(token).post("/v1/jobs", json={"topic": "job.worker.pay", "job_id": "crowded", "wait_sec": 0})
    with ExitStack() as stack:
        text = head("GET /v1/jobs/crowded?wait_sec=55", token)
        callers = [stack.enter_context(connected(api_tenant, text)) for _ in range(1_000)]
        until(
            lambda: (
                api_tenant.http.get(f"http://127.0.0.1:{api['health_port']}/health").json()["waiting_calls"] >= 1_000
            )
        )
        assert psutil.Process(api["pid"]).num_threads() < 100
        api_tenant.approve("crowded")
        assert {caller.recv(12) for caller in callers} == {b"HTTP/1.1 200"}


@pytest.mark.campaign
def test_many_calls_for_one_large_output_take_turns(api_tenant: ApiTenant) -> None:
    """Slow readers hold only a few copies of it in the agent API, and do not block another agent."""
    token, output = api_tenant.new_token("crowd"), ["a line of the report " * 4] * 10_000
    with api_tenant.other_api("large") as (url, process), ExitStack() as stack:
        http = stack.enter_context(api_tenant.client(token, url))
        until(lambda: http.post("/v1/jobs", json={**READ, "job_id": "large", "claim": "c"}).status_code == 200)
        until(lambda: http.post("/v1/jobs/large/output", json={"output": output}).json().get("review") == "passed")
        bytes_before = psutil.Process(process.pid).memory_info().rss
        callers = [stack.enter_context(socket.socket()) for _ in range(200)]
        for caller in callers:
            caller.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
            caller.setsockopt(socket.IPPROTO_TCP, socket.TCP_MAXSEG, 500)  # so that the kernel buffers little
            caller.connect(("127.0.0.1", http.base_url.port or 0))
            caller.sendall(head("GET /v1/jobs/large", token).encode())
        assert stack.enter_context(api_tenant.client(api_tenant.token, url)).post("/v1/jobs", json=READ).is_success
        bytes_max, unanswered = 0, set(callers)
        with selectors.DefaultSelector() as selector:
            for caller in callers:
                selector.register(caller, selectors.EVENT_READ)
            while unanswered:
                (key, _), *_ = selector.select(30)
                caller = cast(socket.socket, key.fileobj)
                bytes_max = max(bytes_max, psutil.Process(process.pid).memory_info().rss)
                assert caller.recv(12) == b"HTTP/1.1 200"
                selector.unregister(caller)
                unanswered.remove(caller)
                caller.close()
        assert bytes_max - bytes_before < 100_000_000
        assert http.get("/v1/jobs/large").json()["output"] == output


def test_over_tls_a_flood_is_slowed_down_and_others_are_not(api_tenant: ApiTenant, tmp_path: Path) -> None:
    """What the flooding agent has run can still be reported."""
    cert, key = str(tmp_path / "cert"), str(tmp_path / "key")
    make = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=api -addext subjectAltName=IP:127.0.0.1"
    subprocess.run([*make.split(), "-out", cert, "-keyout", key], check=True, capture_output=True)
    settings = {"API_TLS_CERT": cert, "API_TLS_KEY": key, "INTENTS_PER_MIN_MAX": "60"}
    flooder = {"Authorization": f"Bearer {api_tenant.new_token('flooder')}"}
    with (
        api_tenant.other_api("tls", **{f"SLUICEGATE_{name}": value for name, value in settings.items()}) as (url, _),
        httpx2.Client(
            base_url=url, headers=flooder, verify=ssl.create_default_context(cafile=cert), timeout=30
        ) as http,
    ):
        assert url.startswith("https://")
        job_id = http.post("/v1/jobs", json=READ).json()["job_id"]
        refused = [response for response in (http.get("/v1/tools") for _ in range(100)) if response.status_code == 429]
        assert len(refused) > 50
        assert refused[0].headers["Retry-After"]
        assert http.post(f"/v1/jobs/{job_id}/output", json={"output": 1}).json()["state"] == "succeeded"
        assert http.post("/v1/jobs", json=READ, headers={"Authorization": f"Bearer {api_tenant.token}"}).is_success


@pytest.mark.parametrize(
    "given",
    [{"api_host": "192.0.2.1"}, {"api_host": ""}, {"api_tls_key": "k"}, {"api_tls_cert": "c", "api_tls_key": "k"}],
)
def test_the_api_does_not_open_without_usable_tls(tmp_path: Path, given: dict[str, str]) -> None:
    """It refuses to listen outside loopback without TLS, or with an incomplete TLS setup."""
    with pytest.raises(BadInput, match="cert"):
        open_api_socket(Settings(run_dir=tmp_path, **given))


@pytest.mark.campaign
def test_generated_requests_get_only_what_the_document_says(api_tenant: ApiTenant, tmp_path: Path) -> None:
    """Schemathesis: no 5xx, no status, header or body outside the OpenAPI document."""
    checks = "not_a_server_error,status_code_conformance,content_type_conformance,response_headers_conformance,"
    checks += "response_schema_conformance,negative_data_rejection,unsupported_method"
    token = api_tenant.new_token("fuzzer")
    api_tenant.client(token).post("/v1/jobs", json={**READ, "job_id": "known"})
    api_tenant.client(token).post("/v1/jobs/known/output", json={"output": 1})
    (tmp_path / "schemathesis.toml").write_text('[parameters]\n"path.job_id" = "known"\n')
    command = [str(Path(sys.executable).with_name("schemathesis")), "run", f"{api_tenant.url}/openapi.json", "--seed=1"]
    command += [f"--checks={checks}", f"--header=Authorization: Bearer {token}", "--request-timeout=60"]
    command += ["--max-examples=100"] if effort.is_campaign else ["--max-examples=6", "--phases=examples,fuzzing"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 0, done.stdout[-6_000:]
