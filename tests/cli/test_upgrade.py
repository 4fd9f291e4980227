"""An upgrade by docs/operations/upgrade.md while agents work: to a next version, and from an earlier commit.

For the second, `UPGRADE_SEC` is how long both versions run side by side, and `UPGRADE_FROM` the earlier commit.
"""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import threading
import time
import uuid
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final
from urllib.request import ProxyHandler, build_opener

import psutil
import pytest

from sluicegate.clients.agent import Agent
from sluicegate.clients.operator import list_group_members
from sluicegate.clients.reviewer import Reviewer
from sluicegate.infra.supervisor import build_health_url
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Command, Decision, Grant, Granted, Intent, Result, Started
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.keys.logins import ADMIN, load_logins, save_logins
from sluicegate.streams.log.copy import read_records
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.settings import Settings
from tests.bench.checkout import Checkout
from tests.bench.jobs import USER_COMMAND
from tests.support.crashes.flood_kafka import agent_names
from tests.support.fixtures.kafka import RunningBroker
from tests.support.project_sources import ROOT
from tests.support.releases.next_version import LATER_MS, NEXT_LOGIC, build_next_version
from tests.support.waiting import until

OLD: Final = os.environ.get("UPGRADE_FROM", "HEAD")
"""Give it the commit of the last release."""
SIDE_BY_SIDE_SEC: Final = float(os.environ.get("UPGRADE_SEC", "600"))
WAIT_SEC: Final = 180.0
VERIFY_SEC: Final = 900 + SIDE_BY_SIDE_SEC
"""`verify` repeats all the work of the run, so its time grows with the run's length."""
AGENTS: Final = agent_names()[1:]
"""One for each partition, so that every member of a group has work."""
SHARED: Final = ("gate", "outputs", "desk", "workflows", "timers")
SINGLE: Final = ("oversight", "projector", "web", "api")
INPUTS_MIN: Final = 20
"""More inputs than the open jobs of a gate can cause: among them are new intents."""
LIGHT_LOAD_PAUSE_SEC: Final = 10
POLICY: Final = {
    "agents": {
        "agents": [
            {"id": name, "owner": "rosa", "version": "1", "key": {"kind": "hmac"}} for name in (*AGENTS, "researcher")
        ]
    },
    "reviewers": {"people": [{"id": "rosa", "name": "Rosa"}, {"id": "ken", "name": "Ken"}]},
    "rules": {
        "rules": [
            {"id": "held", "match": {"topics": ["job.report.send"]}, "decision": "require_approval"},
            {"id": "reads", "match": {"topics": ["job.report.read"]}, "decision": "allow"},
        ]
    },
}


@pytest.fixture
def folder(broker: RunningBroker, kafka_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The working folder of both versions. The old one makes the run folder and the tenant."""
    monkeypatch.chdir(tmp_path)
    tenant = f"upgraded{uuid.uuid4().hex[:6]}"
    Path("sluicegate.yaml").write_text(
        f"tenant: {tenant}\nbootstrap: {broker.bootstrap}\npartitions: 3\ncontrol_age_ms_max: 2000\n"
    )
    Path("policies").mkdir()
    for name, document in POLICY.items():
        Path("policies", f"{name}.yaml").write_text(json.dumps(document))
    save_logins(Settings().logins_path, {ADMIN: load_logins(kafka_dir / "logins.json")[ADMIN]})
    return tmp_path


def announced(name: str, instance: str) -> Any:
    path = get_ready_path(Settings().run_dir, name, instance)
    return json.loads(path.read_text()) if path.exists() else {}


@contextmanager
def new_processes(new: Checkout, *names: str) -> Iterator[None]:
    """Processes of the new version, ready. Nobody restarts them, and none may end."""
    with ExitStack() as stack:
        started = {}
        for name in names:
            words = [str(new.bin_dir / "sluicegate"), "run", name, "--instance", "new"]
            log = stack.enter_context(Path(f"{name}.new.log").open("w"))
            started[name] = stack.enter_context(subprocess.Popen(words, stderr=log))
            stack.callback(started[name].kill)
        until(lambda: all(announced(name, "new").get("ready") for name in names), lambda: started, WAIT_SEC)
        yield
        assert [name for name, process in started.items() if process.poll() is not None] == []


def await_work(*instances: str) -> dict[str, int]:
    """Wait until the gate and outputs of each instance have done new work. Return their input counts."""

    def processed() -> dict[str, int]:
        found = {}
        for name, instance in ((name, instance) for name in ("gate", "outputs") for instance in instances):
            url = build_health_url(announced(name, instance)["health_port"])
            with build_opener(ProxyHandler({})).open(url, timeout=WAIT_SEC) as answer:
                found[f"{name}.{instance}"] = json.load(answer)["processed_count"]
        return found

    before = processed()
    until(lambda: all(count >= before[name] + INPUTS_MIN for name, count in processed().items()), processed, WAIT_SEC)
    return processed()


class Load:
    """Work that is repeated as fast as the machine allows. ``ended`` is also set if the work fails."""

    def __init__(self) -> None:
        self.ended, self._is_full = threading.Event(), threading.Event()
        self._is_full.set()

    def repeat(self, work: Callable[[], object]) -> None:
        try:
            while not self.ended.is_set():
                work()
                self._is_full.wait(LIGHT_LOAD_PAUSE_SEC)
        finally:
            self.ended.set()

    @contextmanager
    def lightened(self) -> Iterator[None]:
        """Pause between the repetitions, for steps in which no process hands work over to another.

        Under full load such a step takes minutes on a slow machine, and each of its jobs must be verified later.
        """
        self._is_full.clear()
        try:
            yield
        finally:
            self._is_full.set()


@contextmanager
def repeating(*works: Callable[[], object]) -> Iterator[Load]:
    """Call each function in a loop, in a thread of its own. A failure is raised at the end."""
    load = Load()

    with ThreadPoolExecutor(len(works)) as threads:
        running = [threads.submit(load.repeat, work) for work in works]
        try:
            yield load
        finally:
            load.ended.set()
            for future in running:
                future.result()


def submit(agent: Agent, verb: str) -> Any:
    pending = agent.submit(f"job.report.{verb}", {"report": "weekly"})
    pending.decision(WAIT_SEC)
    return pending


def finish(pending: Any, reviewer: Reviewer) -> None:
    if request := pending.decision().request_id:
        until(lambda: request in [request.request_id for request in reviewer.requests()], str, WAIT_SEC)
        assert reviewer.approve(request, "fine", timeout_sec=WAIT_SEC).status == "accepted"
    ended = pending.result(WAIT_SEC)
    assert ended.done, ended
    assert ended.succeeded, ended


def five_jobs(agent: Agent, reviewer: Reviewer) -> None:
    for verb in ("read", "read", "read", "read", "send"):
        finish(submit(agent, verb), reviewer)


def try_command(version: Checkout, *args: str, timeout_sec: float = WAIT_SEC) -> subprocess.CompletedProcess[str]:
    command = [str(version.bin_dir / "sluicegate"), *args]
    return subprocess.run(command, capture_output=True, text=True, timeout=timeout_sec, check=False)


def upgrade(folder: Path, old: Checkout, new: Checkout, side_by_side_sec: float) -> Any:
    """Upgrade under load, and return the report of the new `verify`.

    Both versions work in the same groups. An old agent keeps working, and requests from before can be approved.
    """
    settings = Settings()
    with ExitStack() as staying, ExitStack() as leaving:
        up = leaving.enter_context(old.running(folder, "sluicegate", "up", "--json"))
        old_worker = leaving.enter_context(old.running(folder, *USER_COMMAND, "worker"))
        old_agent = staying.enter_context(old.running(folder, *USER_COMMAND, "agent"))
        agents = [staying.enter_context(Agent(settings, name)) for name in AGENTS]
        reviewer = staying.enter_context(Reviewer(settings, "ken"))
        waiting = [submit(agent, "send") for agent in agents]
        works = [partial(five_jobs, agent, reviewer) for agent in agents]
        with repeating(lambda: old_agent.ask("calls 1"), *works) as load:
            await_work("0")
            with load.lightened():
                old.run_command(folder, "audit", "query", "SELECT count() FROM jobs")  # so that it writes rows
                new.run_command(folder, "init")
                staying.enter_context(new_processes(new, "keys"))
            staying.enter_context(new_processes(new, *SHARED))
            staying.enter_context(new.running(folder, *USER_COMMAND, "worker", "new"))
            first = await_work("0", "new")
            with load.lightened():
                early = try_command(new, "control", "upgrade")
                assert "run another version" in early.stderr or "already" in early.stdout, early
                if "already" not in early.stdout:
                    assert "projector" in early.stderr, early
                    assert "ClickHouse was not compared" in try_command(new, "verify").stderr
            assert not load.ended.wait(side_by_side_sec)
            beside = {name: count - first[name] for name, count in await_work("0", "new").items()}
            assert all(psutil.pid_exists(process["pid"]) for process in up.first_output["processes"].values())
            left_ms = time.time() * 1000
            old_worker.finish()
            leaving.close()
            with load.lightened():
                staying.enter_context(new_processes(new, *SINGLE))
            await_work("new")
            until(lambda: not try_command(new, "control", "upgrade").returncode, str, WAIT_SEC)
            await_work("new")
            for pending in waiting:
                finish(pending, reviewer)
        verified = try_command(new, "verify", "--clickhouse", "--copy", "log.jsonl", "--json", timeout_sec=VERIFY_SEC)
    assert verified.stdout, verified.stderr
    assert (verified.returncode, json.loads(verified.stdout)["faults"]) == (0, []), verified
    sys.stdout.write(f"inputs side by side: {beside}; {each_job_once(settings, left_ms)}\n")
    return json.loads(verified.stdout)


@pytest.mark.campaign
def test_an_upgrade_loses_nothing_and_does_nothing_twice(folder: Path) -> None:
    """From an earlier commit to this one."""
    upgrade(folder, Checkout(OLD), Checkout(str(ROOT)), SIDE_BY_SIDE_SEC)


@pytest.mark.system
@pytest.mark.campaign
def test_one_verify_covers_the_log_of_this_version_and_the_next(folder: Path) -> None:
    """The next one adds a field, changes a step and a detector, and rewords. This one refuses the log afterwards."""
    this, following = Checkout(str(ROOT)), build_next_version(folder / "next")
    report = upgrade(folder, this, following, 0)
    assert {"older_detectors", "wording"} <= {*report["assumed"]}
    codec, records = Codec(get_registry("")), list(read_records(folder / "log.jsonl"))
    events = [(record, codec.decode_or_none(record.value)) for record in records]
    upgrades = [record.offset for record, one in events if isinstance(one, Command) and one.kind == "upgrade"]
    upgraded_at = upgrades[-1]
    intents = {one.job_id: record.timestamp_ms for record, one in events if isinstance(one, Intent)}
    later = {
        (grant.control_offset >= upgraded_at, (grant.start_by_ms - intents[grant.job_id]) % 1000)
        for _, grant in events
        if isinstance(grant, Grant) and grant.request_id is None
    }
    assert sum(event is None for _, event in events) > INPUTS_MIN, "no event has the new field"
    assert later == {(False, 0), (True, LATER_MS % 1000)}
    refused = try_command(this, "verify", "--log", "log.jsonl")
    assert (refused.returncode, f"needs logic {NEXT_LOGIC}" in refused.stderr) == (3, True), refused


def each_job_once(settings: Settings, left_ms: float) -> str:
    """Check in the log, without `verify`, that each job ran once. Return latency figures, which are not asserted."""
    codec = Codec(get_registry(""))
    events: list[tuple[Any, int]] = [
        (codec.decode_known_fields(record.value, record.headers), record.timestamp_ms)
        for record in read_log(settings).records
    ]
    submitted = {event.job_id: at_ms for event, at_ms in events if isinstance(event, Intent)}
    for kind in (Decision, Granted, Started, Result):
        assert Counter(event.job_id for event, _ in events if type(event) is kind) == dict.fromkeys(submitted, 1), kind
    assert len({event.worker_id for event, at_ms in events if isinstance(event, Started) and at_ms < left_ms}) == 2
    waits = [
        (at_ms - submitted[event.job_id], at_ms >= left_ms) for event, at_ms in events if isinstance(event, Decision)
    ]
    joining, leaving = (max(wait for wait, late in waits if late == after) for after in (False, True))
    return f"{len(submitted)} jobs; longest wait for a decision {joining} ms, and {leaving} ms once the old ones leave"


@pytest.mark.system
def test_the_upgrade_is_accepted_after_a_restart_under_the_same_names(folder: Path) -> None:
    """Kafka went on reporting the client ids of the old processes, so `control upgrade` refused for good."""
    this, following = Checkout(str(ROOT)), build_next_version(folder / "next")
    first, run_dir = str(folder / "first"), str(Settings().run_dir)
    this.run_command(folder, "init")
    shutil.copytree(run_dir, first)  # a run folder lets only one process have a name
    with ExitStack() as stack:
        for version, own_dir in ((this, first), (following, run_dir)):
            environment = os.environ | {"SLUICEGATE_RUN_DIR": own_dir}
            for name in ("keys", "gate"):
                words = [str(version.bin_dir / "sluicegate"), "run", name, "--instance", "0"]
                stack.callback((process := stack.enter_context(subprocess.Popen(words, env=environment))).kill)
            until(lambda: list_group_members(Settings()) == ["0"], str, WAIT_SEC)
            if version is this:
                old_gate = process
        until(lambda: announced("gate", "0").get("ready"), str, WAIT_SEC)
        old_gate.kill()
        until(lambda: "is at logic" in try_command(following, "control", "upgrade").stdout, str, WAIT_SEC)
