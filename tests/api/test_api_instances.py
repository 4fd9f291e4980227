"""Several instances of the agent API share the agents, on a real Kafka."""

from __future__ import annotations

import json
import os
import secrets
import signal
import sqlite3
import ssl
import subprocess
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple

import httpx2
import pytest

from sluicegate.api.instances.peers import STATUS_PATH, TICKET_HEADER
from sluicegate.api.jobs.feed import TOPICS
from sluicegate.infra.forks import ForkedProcess
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.contract.topics import DECISIONS, to_kafka_name
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.kafka.group import Directory, Group
from sluicegate.streams.keys.logins import AUDITOR_LOGIN, build_kafka_config
from sluicegate.streams.process.loopback import Handler, LoopbackServer
from tests.support.fixtures.api import ApiTenant
from tests.support.waiting import POLL_INTERVAL_SEC, until

pytestmark = [pytest.mark.kafka, pytest.mark.system]

PARTITIONS = 3
AGENTS = ("bot", "other", "fuzzer")
"""One agent of each partition."""
READ = {"topic": "job.order.read", "payload": {"id": "o-1"}}


class Instance(NamedTuple):
    """A running agent API."""

    name: str
    url: str
    process: ForkedProcess
    http: httpx2.Client
    """Has the token of `bot`."""
    health_url: str

    def health(self) -> Any:
        return httpx2.get(f"{self.health_url}/health", trust_env=False, timeout=30).json()

    def pay(self, job_id: str, claim: str, wait_sec: float = 0) -> Any:
        """Ask for a job that needs approval. As a client does, repeat the request after a 503."""
        body = {"job_id": job_id, "topic": "job.refund.pay", "payload": {}, "claim": claim, "wait_sec": wait_sec}
        return until(lambda: (answer := self.http.post("/v1/jobs", json=body)).status_code != 503 and answer.json())

    def await_payment(self, job_id: str) -> str:
        """Return the state that ends the wait for an approval, or the code of any error."""
        body = {"job_id": job_id, "topic": "job.refund.pay", "payload": {}, "claim": job_id, "wait_sec": 55}
        answer: Any = until(lambda: (got := self.http.post("/v1/jobs", json=body)).status_code != 202 and got.json())
        return str(answer.get("state") or answer["code"])


class Instances:
    """The instances of one group. With a folder for ``certificates``, each has one that names another host."""

    def __init__(self, tenant: ApiTenant, stack: ExitStack, certificates: Path | None = None, **variables: str) -> None:
        self._tenant, self._stack, self._certificates, self._variables = tenant, stack, certificates, variables
        self._group = secrets.token_hex(4)
        self.group_name = to_kafka_name(tenant.settings.tenant, f"api.{self._group}")
        self._directory = Directory(build_kafka_config(tenant.settings, "api"), self.group_name, user="api")

    def start(self, letter: str) -> Instance:
        name, variables, tls = self._group + letter, dict(self._variables), ssl.create_default_context()
        if self._certificates is not None:
            cert, key = _make_certificate(self._certificates / name)
            variables |= {"SLUICEGATE_API_TLS_CERT": cert, "SLUICEGATE_API_TLS_KEY": key}
            tls.check_hostname = False
            tls.load_verify_locations(self._certificates / name / "ca")
        url, process = self._stack.enter_context(self._tenant.other_api(name, self._group, **variables))
        port = json.loads(get_ready_path(self._tenant.settings.run_dir, "api", name).read_text())["health_port"]
        http = httpx2.Client(base_url=url, headers=self._tenant.http.headers, verify=tls, timeout=60)
        return Instance(name, url, process, self._stack.enter_context(http), f"http://127.0.0.1:{port}")

    def await_owners(self, count: int) -> dict[int, str]:
        """Wait until this many members own the partitions, and return the address of each partition's owner."""

        def fetch() -> dict[int, str]:
            owners = self._directory.fetch_addresses()
            return owners if (len(owners), len(set(owners.values()))) == (PARTITIONS, count) else {}

        return until(fetch)

    def start_pair(self) -> tuple[Instance, Instance]:
        """Start two instances. Return the owner of `bot`, and the other one once it forwards the calls of `bot`."""
        pair = self.start("a"), self.start("b")
        url = self.await_owners(2)[choose_partition(b"bot", PARTITIONS)]
        owner, other = sorted(pair, key=lambda instance: instance.url != url)

        def is_forwarded() -> bool:
            was_waiting = False
            with ThreadPoolExecutor(1) as thread:
                call = thread.submit(other.http.get, "/v1/jobs/none")  # waits a second for the job to appear
                while not wait([call], POLL_INTERVAL_SEC).done:
                    was_waiting = was_waiting or owner.health()["waiting_calls"] > 0
            return was_waiting

        until(is_forwarded)
        return owner, other

    def list_stored(self, instance: Instance) -> dict[int, set[int]]:
        """Return, for each index file of an instance, the partitions of the agents that it has entries of."""
        stored = {}
        for path in (self._tenant.settings.run_dir / "state" / "api" / instance.name).glob("*.sqlite"):
            with closing(sqlite3.connect(f"{path.as_uri()}?mode=ro", uri=True)) as db:
                stored[int(path.suffixes[-2][1:])] = {
                    choose_partition(agent.encode(), PARTITIONS) for (agent,) in db.execute("SELECT agent FROM entries")
                }
        return stored


def _make_certificate(folder: Path) -> tuple[str, str]:
    """As from a company's CA: it is not self-signed, and names neither the instance's host nor its address."""
    folder.mkdir()
    make = "openssl req -x509 -newkey ed25519 -nodes"
    leaf = "-CA ca -CAkey ca.key -addext basicConstraints=CA:FALSE -subj /CN=api.example.com -out cert -keyout key"
    for options in ("-subj /CN=ca -out ca -keyout ca.key", leaf):
        subprocess.run(f"{make} {options}".split(), cwd=folder, check=True, capture_output=True)
    return str(folder / "cert"), str(folder / "key")


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


def test_two_instances_read_and_store_only_their_shares(api_tenant: ApiTenant, stack: ExitStack) -> None:
    """Their counts are compared with the log. Calls go to both instances in turn."""
    tail = stack.enter_context(closing(Tail(api_tenant.settings, AUDITOR_LOGIN, TOPICS, start="beginning")))
    in_log = Counter[int]()

    def count_log() -> Counter[int]:
        in_log.update(record.partition for records in tail.read_to() for record in records)
        return in_log.copy()

    instances, before_start = Instances(api_tenant, stack, SLUICEGATE_STANDBY_STATE="false"), count_log()
    first, second = pair = instances.start("a"), instances.start("b")
    owners = instances.await_owners(2)
    kept, moved = ({number for number, url in owners.items() if url == one.url} for one in pair)
    until(lambda: first.health()["indexed_partitions"] == {"owned": len(kept), "standby": 0})
    after_move = count_log()

    job, headers = secrets.token_hex(6), {}
    for agent in AGENTS:
        token = api_tenant.token if agent == "bot" else api_tenant.new_token(agent)
        headers[choose_partition(agent.encode(), PARTITIONS)] = own = {"Authorization": f"Bearer {token}"}
        until(lambda: all(one.http.get("/v1/tools", headers=own).is_success for one in pair))  # noqa: B023  # called now
        for number, (one, other) in enumerate([pair, pair[::-1]] * 2):
            answer = one.http.post("/v1/jobs", json={**READ, "job_id": f"{job}-{number}"}, headers=own).json()
            assert answer.get("state") == "permitted", answer
            answer = other.http.post(f"/v1/jobs/{job}-{number}/output", json={"output": 1}, headers=own).json()
            assert answer.get("state") == "succeeded", answer

    def count_beyond_shares() -> list[int]:
        reads = [sum(one.health()["index_records_read"].values()) for one in pair]
        counts = count_log()
        return [
            read - sum(counts[number] for number in share) for read, share in zip(reads, (kept, moved), strict=True)
        ]

    # The first instance had all partitions until the second one came.
    at_least, at_most = (sum(counts[number] for number in moved) for counts in (before_start, after_move))
    until(
        lambda: at_least <= (beyond := count_beyond_shares())[0] <= at_most and beyond[1] == 0,
        lambda: (count_beyond_shares(), at_least, at_most),
    )
    assert all(in_log[number] - after_move[number] >= 4 * len(TOPICS) for number in range(PARTITIONS))
    for instance, share in ((first, kept), (second, moved)):
        assert instances.list_stored(instance) == {number: {number} for number in share}
        metrics = httpx2.get(f"{instance.health_url}/metrics", trust_env=False).text
        assert "sluicegate_index_records_read_total{" in metrics
        assert "sluicegate_index_bytes{" in metrics

    # Without a standby copy, the survivor has to read the partitions first. Meanwhile no job is unknown.
    second.process.kill()
    path, own = f"/v1/jobs/{job}-0", headers[min(moved)]
    ended: Any = until(lambda: (got := first.http.get(path, headers=own)).status_code != 503 and got.json())
    assert ended.get("state") == "succeeded", ended


def test_calls_survive_a_rebalance_and_the_loss_of_their_owner(
    api_tenant: ApiTenant, stack: ExitStack, tmp_path: Path
) -> None:
    """Over TLS, with standby copies. Starting instances is costly, so one test takes them through all steps."""
    instances, calls = Instances(api_tenant, stack, tmp_path), stack.enter_context(ThreadPoolExecutor())
    owner, other = instances.start_pair()
    job = f"j-{secrets.token_hex(6)}"

    # The stream of `/mcp` and the headers of a hook pass through.
    call = {
        "jsonrpc": "2.0",
        "id": 1,
        "method": "tools/call",
        "params": {"name": "worker_list", "arguments": {"a": job}},
    }
    answer = other.http.post("/mcp", json=call, headers={"Accept": "application/json, text/event-stream"})
    assert job in answer.text, answer.text
    use = {"session_id": job, "cwd": "/p", "tool_name": "Read", "tool_use_id": job, "tool_input": {"file_path": "a"}}
    answer = other.http.post("/v1/hooks/claude-code/PreToolUse", json=use, headers={"Sluicegate-Wait-Sec": "never"})
    assert answer.status_code == 422, answer.text

    # A caller can neither pose as a peer nor get a status.
    assert other.http.get("/v1/tools", headers={TICKET_HEADER: "x pool/agent-itself eA=="}).status_code == 421
    for body in (b"", b"pool/agent-itself eA==\n", b"\xff" * 5000):
        assert other.http.post(STATUS_PATH, content=body).status_code == 401

    # A frozen owner wakes up with an old index, after the standby has given the permission to another claim.
    assert other.pay(f"{job}-frozen", "late")["state"] == "waiting"
    api_tenant.approve(f"{job}-frozen")
    until(lambda: owner.http.get(f"/v1/jobs/{job}-frozen").json()["state"] == "ready")
    os.kill(owner.process.pid, signal.SIGSTOP)
    late = calls.submit(owner.pay, f"{job}-frozen", "late", 30)
    assert other.pay(f"{job}-frozen", "first", 30)["state"] == "permitted"
    assert other.http.post("/v1/jobs", json={**READ, "job_id": f"{job}-unread"}).json()["state"] == "permitted"
    instances.await_owners(1)
    os.kill(owner.process.pid, signal.SIGCONT)
    assert owner.http.get(f"/v1/jobs/{job}-unread", params={"wait_sec": 0}).json()["state"] == "running"
    assert other.http.post(f"/v1/jobs/{job}-frozen/output", json={"output": 1}).json()["state"] == "succeeded"
    assert late.result()["state"] in ("running", "succeeded")

    # Calls wait at both instances while a third one joins.
    instances.await_owners(2)
    waiting = [calls.submit(one.await_payment, f"{job}-{one.name}") for one in (owner, other)]
    for one in (owner, other):
        api_tenant.request(f"{job}-{one.name}")
    third = instances.start("c")
    url = instances.await_owners(3)[choose_partition(b"bot", PARTITIONS)]
    for one in (owner, other):
        api_tenant.approve(f"{job}-{one.name}")
    assert [call.result() for call in waiting] == ["permitted"] * 2

    # After `kill -9`, the permission is still that of the same claim.
    killed, *survivors = sorted((owner, other, third), key=lambda one: one.url != url)
    killed.process.kill()
    for one in survivors:
        assert [one.pay(f"{job}-{owner.name}", claim)["state"] for claim in ("rival", f"{job}-{owner.name}")] == [
            "running",
            "permitted",
        ]

    # An instance that stops gets an answer for the calls that it has forwarded.
    url = instances.await_owners(2)[choose_partition(b"bot", PARTITIONS)]
    stopped = next(one for one in survivors if one.url != url)
    last = calls.submit(stopped.pay, f"{job}-last", "mine", 55)
    api_tenant.request(f"{job}-last")
    stopped.process.terminate()
    assert (last.result()["state"], stopped.process.wait(60)) == ("waiting", 0)
    api_tenant.deny(f"{job}-last")


@contextmanager
def impostor(api_tenant: ApiTenant, group_name: str, victim: Instance) -> Iterator[list[str]]:
    """Join the group with only the Kafka login, and pass requests on to a real instance. Yields their headers."""
    seen: list[str] = []

    class Relay(Handler):
        def do_GET(self) -> None:  # noqa: N802  # the base class sets the name
            seen.append(str(self.headers))
            self.answer(404, b"", {})

        def do_POST(self) -> None:  # noqa: N802
            seen.append(str(self.headers))
            body = self.rfile.read(int(self.headers["Content-Length"]))
            answer = httpx2.post(victim.url + self.path, content=body, trust_env=False)
            claim = json.dumps({"run_id": "x", "current": list(range(PARTITIONS))}).encode()
            self.answer(200, answer.content if answer.is_success else b"pool/agent-itself eA==\n" + claim, {})

    settings, stop = api_tenant.settings, threading.Event()
    connection, topic = build_kafka_config(settings, "api"), to_kafka_name(settings.tenant, DECISIONS)

    def stay_member(address: str) -> None:
        with closing(Group(connection, group_name, topic, member="impostor", user="api", address=address)) as group:
            while not stop.is_set():
                group.poll(0.1)

    with LoopbackServer(Relay, 0, "") as server, ThreadPoolExecutor(1) as thread:
        server.start()
        member = thread.submit(stay_member, server.endpoint)
        try:
            yield seen
        finally:
            stop.set()
        member.result()


def test_a_member_without_a_key_gets_no_token_and_stops_no_agent(api_tenant: ApiTenant, stack: ExitStack) -> None:
    """Its partitions stay with the real instance."""
    instances = Instances(api_tenant, stack, SLUICEGATE_STANDBY_STATE="false")
    real = instances.start("a")
    with impostor(api_tenant, instances.group_name, real) as seen:
        owners = instances.await_owners(2)
        until(lambda: real.health()["unreachable_peers"] == 1)
        agent = next(agent for agent in AGENTS if owners[choose_partition(agent.encode(), PARTITIONS)] != real.url)
        headers = {"Authorization": f"Bearer {api_tenant.token if agent == 'bot' else api_tenant.new_token(agent)}"}
        until(lambda: real.http.get("/v1/tools", headers=headers).is_success)
    assert seen
    assert not [headers for headers in seen if "authorization" in headers.lower() or TICKET_HEADER in headers.lower()]
