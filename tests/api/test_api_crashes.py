"""Two instances of the agent API are killed at every point between intent and report. `make campaign` tries all."""

from __future__ import annotations

import json
import os
import signal
import threading
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import cycle, product
from typing import Any

import httpx2
import pytest

from sluicegate.clients.operator import Operator
from sluicegate.clients.reviewer import Reviewer
from sluicegate.infra.forks import ForkedProcess
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from tests.support import effort
from tests.support.crashes.crash_api import POINTS
from tests.support.fixtures.api import ApiTenant, own_policies
from tests.support.fixtures.up import running_up
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system, pytest.mark.timeout(1_200)]

ALLOWED, HELD = "job.order.read", "job.refund.pay"
"""The first has its claim in the intent; the second waits for a person, and then needs a `Started`."""
CASES = [(point, ALLOWED) for point in POINTS if "job.starts" not in point] + [(point, HELD) for point in POINTS]


class Instance:
    """An agent API that can be told where to die."""

    def __init__(self, tenant: ApiTenant, name: str) -> None:
        self._tenant, self._name, run_dir = tenant, name, tenant.settings.run_dir
        self.crash_file, self._ready_file = run_dir / f"crash-{name}", get_ready_path(run_dir, "api", name)
        self._log = run_dir / "logs" / f"api.{name}.log"
        self.crash_file.write_text("")
        self.kills = 0
        self._lock = threading.Lock()  # both callers notice a kill, and only one may start the next process
        self._start()

    def _start(self) -> None:
        self._ready_file.unlink(missing_ok=True)
        environment = {**os.environ, **self._tenant.tenant.environment, "CRASH_FILE": str(self.crash_file)}
        self._process = ForkedProcess(
            "tests.support.crashes.crash_api", ("run", "api", "--instance", self._name), environment, self._log
        )

    def wait_until_ready(self) -> None:
        def is_ready() -> bool:
            with self._lock:
                if self._process.exit_code is not None:
                    assert self._process.exit_code == -signal.SIGKILL, self._log.read_text()[-2_000:]
                    self.kills += 1
                    self._start()
                return self._ready_file.exists() and '"ready": true' in self._ready_file.read_text()

        until(is_ready)

    def post(self, path: str, body: dict[str, Any]) -> dict[str, Any] | None:
        """Return the answer; None if there is none."""
        url = (self._tenant.settings.run_dir / f"api-{self._name}-endpoint").read_text().strip()
        try:
            with self._tenant.client(self._tenant.token, url) as http:
                response = http.post(path, json=body)
        except httpx2.TransportError:
            return None
        return None if response.status_code == 503 else dict(response.json())

    def close(self) -> None:
        self._process.kill()
        self._process.wait(10)


@pytest.fixture(scope="module")
def tenant(broker: Any, kafka_dir: Any, tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiTenant]:
    with running_up(broker, kafka_dir, tmp_path_factory.mktemp("crashes"), "apicrash", own_policies) as up:
        settings = up.settings()
        with Operator(settings) as operator, Reviewer(settings, "ken") as ken:
            yield ApiTenant(up, operator, ken)


def repeat_until_answered(instances: list[Instance], path: str, body: dict[str, Any]) -> dict[str, Any]:
    """Do what a client does: send the same request again, to one instance after the other."""
    for _, instance in zip(range(20), cycle(instances)):
        instance.wait_until_ready()
        if (answer := instance.post(path, body)) is not None:
            return answer
    raise AssertionError(f"no instance answers {path}")


def run_call(instances: list[Instance], job_id: str, topic: str, claim: str) -> bool:
    """Ask for a permission, and if it is given, report. Returns whether the job ran."""
    body = {"job_id": job_id, "topic": topic, "payload": {"id": job_id}, "claim": claim, "wait_sec": 2}
    waiting = ("waiting", "queued", "ready")
    answers = (repeat_until_answered(instances, "/v1/jobs", body) for _ in range(30))
    state = next(answer for answer in answers if answer.get("state") not in waiting).get("state")
    assert state in ("permitted", "running", "succeeded")
    if state == "permitted":
        answer = repeat_until_answered(instances, f"/v1/jobs/{job_id}/output", {"output": claim})
        assert (answer["state"], answer["output"]) == ("succeeded", claim)
    return bool(state == "permitted")


def count_events(tenant: ApiTenant) -> Counter[tuple[str, str]]:
    codec = Codec(get_registry(""))
    with closing(Tail(tenant.settings, AUDITOR_LOGIN, ("job.decisions", "job.results"), start="beginning")) as tail:
        events = [codec.decode(record.value) for record in tail.read_before(tail.ends())]
    return Counter((type(event).__name__, getattr(event, "job_id", "")) for event in events)


def assert_each_ran_once(tenant: ApiTenant, job_ids: list[str]) -> None:
    until(lambda: all(count_events(tenant)["Closed", job_id] for job_id in job_ids))
    counts = count_events(tenant)
    assert {counts[key] for key in product(("Granted", "AttemptStarted", "Result", "Closed"), job_ids)} == {1}
    assert json.loads(tenant.tenant.run("verify", "--json"))["clean"]


def test_nothing_runs_twice_and_nothing_is_lost(tenant: ApiTenant) -> None:
    """Two callers with different claims want each job, and begin at different instances. Exactly one runs it."""
    job_ids, reached = [], set()
    with closing(Instance(tenant, "a")) as a, closing(Instance(tenant, "b")) as b, ThreadPoolExecutor(1) as thread:
        for number, (point, topic) in enumerate(effort.sample_cases(CASES)):
            job_ids.append(job_id := f"killed-{number:02}")
            for instance in (a, b):
                instance.wait_until_ready()
                instance.crash_file.write_text(point)
            rival = thread.submit(run_call, [b, a], job_id, topic, "rival")
            approval = ThreadPoolExecutor(1).submit(tenant.approve, job_id) if topic == HELD else None
            assert [run_call([a, b], job_id, topic, "first"), rival.result()].count(True) == 1, (point, topic)
            if approval is not None:
                approval.result()
            until(lambda: "" in (a.crash_file.read_text(), b.crash_file.read_text()))
            reached.add(point)
            for instance in (a, b):
                instance.crash_file.write_text("")
    assert a.kills + b.kills >= len(reached)
    assert_each_ran_once(tenant, job_ids)


@pytest.mark.parametrize("name", ["outputs", "gate"])
def test_a_step_is_killed_before_it_commits_what_nobody_waits_for(tenant: ApiTenant, name: str) -> None:
    """`outputs` right after the permission, the gate right after the result. The next process does it again."""
    job_id, ready_file = f"deferred-{name}", get_ready_path(tenant.settings.run_dir, name, "0")
    pid = json.loads(ready_file.read_text())["pid"]
    body = {"job_id": job_id, "topic": ALLOWED, "payload": {"id": job_id}, "claim": "mine"}
    assert tenant.http.post("/v1/jobs", json=body).json()["state"] == "permitted"
    if name == "outputs":
        os.kill(pid, signal.SIGKILL)
    assert tenant.http.post("/v1/jobs", json=body | {"claim": "rival", "wait_sec": 0}).json()["state"] == "running"
    until(lambda: tenant.http.post(f"/v1/jobs/{job_id}/output", json={"output": 1}).json().get("state") == "succeeded")
    if name == "gate":
        os.kill(pid, signal.SIGKILL)
    assert_each_ran_once(tenant, [job_id])
