"""All hosts are lost. Kafka's data and a backup bring everything back, also if an old backup is tried first."""

from __future__ import annotations

import json
import shutil
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.admin.prepare import prepare
from sluicegate.cli.main import run
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Outcome
from sluicegate.infra.supervisor import Supervisor, build_health_url
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import KeyErased, Unavailable
from sluicegate.schemas.events import Intent, Refused, Result
from sluicegate.schemas.key_ids import job_key, to_month
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.seeds import create_auditor_keyring
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.settings import Settings
from sluicegate.worker.runtime import Worker
from tests.support.waiting import WAIT_SEC, until

TOPIC = "job.report.read"
EARLY, LATE = "deployer", "researcher"
"""Agents on different partitions. The second one submits its first job after the old backup."""
HELD = [f"held-{number}" for number in range(5)]


@contextmanager
def kafka() -> Iterator[Settings]:
    prepared = prepare(Settings(), get_built_in_folder())
    assert prepared.broker is not None
    try:
        yield prepared.settings
    finally:
        prepared.broker.stop()


@contextmanager
def running(settings: Settings, *names: str) -> Iterator[Supervisor]:
    with Supervisor(settings, names) as supervisor:
        supervisor.start()
        yield supervisor


@contextmanager
def working(settings: Settings) -> Iterator[None]:
    worker = Worker(settings, "default", {"*": lambda call: {"got": call.payload}})
    worker.start(WAIT_SEC)
    try:
        yield
    finally:
        worker.stop()


def assert_runs(settings: Settings, agent_id: str, job_id: str) -> None:
    with Agent(settings, agent_id) as agent:
        outcome = agent.submit(TOPIC, {"id": job_id}, job_id=job_id, confidence=0.99).result(WAIT_SEC)
    assert isinstance(outcome, Outcome)
    assert outcome.value == {"got": {"id": job_id}}


def gate_health(steps: Supervisor) -> dict[str, Any]:
    with suppress(OSError):
        try:
            answer = urllib.request.urlopen(build_health_url(steps.status()[0].health_port or 1), timeout=5)  # noqa: S310  # loopback
        except urllib.error.HTTPError as not_ready:
            answer = not_ready
        with answer:
            return dict(json.load(answer))
    return {}


def before_the_loss(settings: Settings) -> None:
    """Take two backups of a running system, submit jobs that no gate sees, and erase a job after both backups."""
    with running(settings, "gate", "outputs", "keys") as steps, working(settings):
        steps.wait_ready()
        assert_runs(settings, EARLY, "erased")
        assert run(["backup", "old.zip"]) == 0
        with Agent(settings, EARLY) as agent:
            agent.keys.leaf(job_key(settings.tenant, EARLY, now_ms(), "too-late").text)
            not_in_log = ["--job", "too-late", "--agent", EARLY, "--month", to_month(now_ms())]
            assert run(["erase", *not_in_log, "--reason", "asked to", "--yes"]) == 0
            assert run(["control", "pause", "agent:cleaner", "--reason", "waits until the gate has read on"]) == 0
            agent.submit(TOPIC, {}, job_id="too-late").decision(WAIT_SEC)
        steps.remove("gate")
        with Agent(settings, LATE) as agent:
            for job_id in HELD:
                agent.submit(TOPIC, {"id": job_id}, job_id=job_id, confidence=0.99)
        assert run(["backup", "new.zip"]) == 0
        assert run(["erase", "--job", "erased", "--reason", "asked to", "--yes"]) == 0


def test_jobs_continue_after_all_hosts_were_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A job whose key is missing waits and is not denied. The gate stays up, and erased jobs stay erased."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SLUICEGATE_CONTROL_AGE_MS_MAX", "2000")
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(tmp_path / "lost"))
    with kafka() as settings:
        before_the_loss(settings)
    monkeypatch.setenv("SLUICEGATE_RUN_DIR", str(tmp_path / "new"))
    assert run(["restore", "old.zip"]) == 0
    assert "restore the archive before" in capsys.readouterr().err
    shutil.move("lost/kafka", "new/kafka")
    shutil.rmtree("lost")
    store = Path("new/keystore.db")
    store.unlink()

    with (
        kafka() as settings,
        running(settings, "gate", "outputs") as steps,
        Supervisor(settings, ("gate",), instances={"gate": 2}) as second_gate,
        working(settings),
    ):
        with running(settings, "keys") as keys, pytest.raises(Unavailable, match="but the log has used one"):
            keys.wait_ready()
        until(lambda: gate_health(steps).get("held_partitions"))
        assert not gate_health(steps)["ready"]
        assert not store.exists()
        second_gate.remove("gate", "0")
        second_gate.start()  # a rebalance while jobs are held

        assert run(["restore", "old.zip", "--key-store-only"]) == 0
        with running(settings, "keys") as keys:
            keys.wait_ready()
            second_gate.wait_ready()
            assert run(["keys", "check"]) == 1
            assert_runs(settings, EARLY, "beside-the-held")
            until(lambda: gate_health(steps).get("held_partitions") == 1)

        store.unlink()
        assert run(["restore", "new.zip", "--key-store-only"]) == 0
        with running(settings, "keys") as keys:
            keys.wait_ready()
            assert run(["keys", "check"]) == 0
            assert_runs(settings, LATE, "after")
            until(lambda: {event.job_id for event in events(settings, Result)} >= set(HELD))
            assert [(event.job_id, event.code) for event in events(settings, Refused)] == [
                ("too-late", "payload_erased")
            ]
            (erased,) = [event for event in events(settings, Intent) if event.job_id == "erased"]
            with pytest.raises(KeyErased):
                create_auditor_keyring(settings).open(erased.payload)
            assert run(["verify", "--copy", "log.jsonl"]) == 0
        assert [process_state.restarts for process_state in steps.status()] == [0, 0]
    assert run(["verify", "--log", "log.jsonl", "--key-store", str(store)]) == 0


def events(settings: Settings, cls: type) -> list[Any]:
    codec = Codec(get_registry(""))
    return [event for record in read_log(settings).records if isinstance(event := codec.decode(record.value), cls)]
