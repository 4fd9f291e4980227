"""docs/guides/proofs.md and a renewal of all keys, with `sluicegate up` on a real Kafka."""

from __future__ import annotations

import json
import os
import shutil
import signal
from pathlib import Path
from typing import Any

import httpx2
import pytest
from confluent_kafka import Producer

from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.clients.reviewer import Reviewer
from sluicegate.streams.contract.services import get_ready_path
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, TREE, to_kafka_name
from sluicegate.streams.keys.logins import ADMIN, build_kafka_config
from sluicegate.streams.log.copy import write_copy
from sluicegate.streams.log.notes import find_checkpoints
from sluicegate.streams.log.reading import read_log
from tests.support.fixtures.kafka import RunningBroker, delete_records
from tests.support.fixtures.up import WAIT_SEC, Tenant, run_outside, running_up
from tests.support.servers.witness import running_witness
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system]


def verify_outside(folder: Path, *args: str, config: str = "") -> Any:
    done = run_outside(folder, "verify", *args, "--json", config=config)
    assert done.returncode == 0, done.stdout + done.stderr
    return json.loads(done.stdout)


def submit(tenant: Tenant, job_id: str) -> str:
    """Submit a job that needs approval, and return the id of its request."""
    with Agent(tenant.settings(), "deployer") as agent:
        judged = agent.submit("job.deploy.staging", {"version": job_id}, job_id=job_id).decision(WAIT_SEC)
    assert isinstance(judged, Judged)
    assert judged.request_id is not None
    return judged.request_id


def approve(tenant: Tenant, request_id: str) -> None:
    with Reviewer(tenant.settings(), "ken") as reviewer:
        until(lambda: request_id in [request.request_id for request in reviewer.requests()], str, WAIT_SEC)
        assert reviewer.approve(request_id, "fine", timeout_sec=WAIT_SEC).status == "accepted"


def read_size(text: str) -> int:
    return int(find_checkpoints(text)[0].split("\n")[1])


def kill_projector(tenant: Tenant) -> None:
    path = get_ready_path(tenant.settings().run_dir, "projector", "0")
    pid = json.loads(path.read_text())["pid"]
    os.kill(pid, signal.SIGKILL)
    until(lambda: path.exists() and (now := json.loads(path.read_text()))["pid"] != pid and now["ready"], str, WAIT_SEC)


def test_an_outsider_checks_a_log_across_a_kill_and_a_renewal(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Every checkpoint that the witness got is continued. A request from before the renewal is approved after it."""
    (outside := tmp_path / "outside").mkdir()
    with running_witness() as (url, bodies):
        monkeypatch.setenv("SLUICEGATE_WITNESS_URL", url)
        with running_up(broker, kafka_dir, tmp_path, "proofs") as tenant:
            approve(tenant, submit(tenant, "first"))
            until(lambda: bodies, str, WAIT_SEC)
            waiting = submit(tenant, "second")
            kill_projector(tenant)
            (outside / "old.key").write_text(tenant.run("keys", "public"))
            tenant.run("audit", "job", "first", "--proof", "outside/first.json", "--payload")
            tenant.run("enrol", "auditor", "eva", "--out", "outside/eva.yaml")
            assert "token" not in (outside / "eva.yaml").read_text()
            tenant.run("verify", "--no-clickhouse", "--copy", "before.jsonl")
            report = verify_outside(outside, "--against", "first.json", config="eva.yaml")
            assert (report["erased"], report["without_key"]["Decision"], report["tree"]["earlier_count"]) == ({}, 2, 1)
            assert (
                report["tree"]["checkpoint"].split()[0]
                in run_outside(outside, "audit", "checkpoint", config="eva.yaml").stdout
            )
            (tmp_path / ".sluicegate").symlink_to(tenant.settings().run_dir)
            assert verify_outside(tmp_path, config="outside/eva.yaml")["without_key"]["Decision"] == 2
            assert "ask the operator" in run_outside(outside, "audit", "job", "first", config="eva.yaml").stderr
            assert "goes with --proof" in run_outside(outside, "audit", "job", "first", "--log", "eva.yaml").stderr
            tenant.run("enrol", "auditor", "max", "--out", "outside/max.yaml")
            tenant.run("revoke", "auditor", "max")
            assert "it was revoked" in run_outside(outside, "audit", "checkpoint", config="max.yaml").stderr
            with pytest.raises(AssertionError, match="stop all processes"):
                tenant.run("keys", "renew", "--yes")
        tenant.run("keys", "renew", "--yes")
        with pytest.raises(AssertionError, match="use a newer copy"):
            tenant.run("audit", "job", "first", "--proof", "none.json", "--log", "before.jsonl")
        with running_up(broker, kafka_dir, tmp_path, "proofs") as tenant:
            approve(tenant, waiting)
            submit(tenant, "third")
            (outside / "new.key").write_text(tenant.run("keys", "public"))
            tenant.run("audit", "job", "second", "--proof", "outside/second.json")
            size = read_size(tenant.run("audit", "checkpoint"))
            until(lambda: read_size(bodies[-1]) >= size, str, WAIT_SEC)
            (outside / "witnessed").write_text("".join(sent := list(bodies)))
            own = json.loads(tenant.run("verify", "--no-clickhouse", "--copy", "outside/log.jsonl", "--json"))
            assert (own["assumed"], own["recomputed"]["Decision"]) == ({}, 3)
            assert run_outside(outside, "verify", config="eva.yaml").returncode > 1
    assert verify_outside(outside, "--proof", "first.json", "--key", "old.key")["payloads"] == [
        {"value": {"version": "first"}, "is_edited": False}
    ]
    assert "ken" in " ".join(verify_outside(outside, "--proof", "second.json", "--key", "new.key")["checked"])
    assert run_outside(outside, "verify", "--proof", "second.json", "--key", "old.key").returncode == 1
    report = verify_outside(outside, "--log", "log.jsonl", "--key", "new.key", "--against", "witnessed")
    assert report["tree"]["earlier_count"] == len(sent) > 1
    assert "were renewed" in run_outside(outside, "verify", "--log", "log.jsonl", "--key", "old.key").stderr


def test_no_proof_is_made_while_a_part_of_the_job_cannot_be_read(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path
) -> None:
    """An open transaction hides the desk's journal while the gate goes on. That honest proof was `NOT PROVEN`."""
    with running_up(broker, kafka_dir, tmp_path, "behind") as tenant, Agent(tenant.settings(), "deployer") as agent:
        pending = agent.submit("job.deploy.staging", {"version": "1"}, job_id="late")
        pending.decision(WAIT_SEC)
        producer = Producer(build_kafka_config(tenant.settings(), ADMIN) | {"transactional.id": "behind.killed"})
        producer.init_transactions(WAIT_SEC)
        producer.begin_transaction()
        for partition in range(tenant.settings().partitions):
            producer.produce(to_kafka_name("behind", APPROVAL_EVENTS), b"never committed", partition=partition)
        assert producer.flush(WAIT_SEC) == 0
        pending.withdraw()
        assert pending.result(WAIT_SEC).done
        with pytest.raises(AssertionError, match=r"do not fit together.*try again"):
            tenant.run("audit", "job", "late", "--proof", "proof.json")
        tree_before = read_log(tenant.settings(), only=[TREE]).records
        producer.abort_transaction(WAIT_SEC)
        log = read_log(tenant.settings())  # it waits until no transaction is open
        records = [*(record for record in log.records if record.topic != TREE), *tree_before]
        write_copy(tmp_path / "log.jsonl", log.tenant, log.partitions, log.starts, records)
        with pytest.raises(AssertionError, match=r"do not fit together.*newer copy"):
            tenant.run("audit", "job", "late", "--proof", "proof.json", "--log", "log.jsonl")
        tenant.run("audit", "checkpoint")
        tenant.run("verify", "--no-clickhouse", "--copy", "newer.jsonl")
        tenant.run("audit", "job", "late", "--proof", "copied.json", "--log", "newer.jsonl")
        tenant.run("audit", "job", "late", "--proof", "proof.json")
        (tmp_path / "log.key").write_text(tenant.run("keys", "public"))
    for name in ("proof.json", "copied.json"):
        assert verify_outside(tmp_path, "--proof", name, "--key", "log.key")["state"] == "withdrawn"


def test_what_kafka_has_deleted_comes_from_the_archive_or_is_a_fault(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """ClickHouse lacked it, which failed `verify`. Only with `--key` was it a fault if it went before its time."""
    monkeypatch.setenv("SLUICEGATE_ARCHIVE_EVERY_SEC", "0")
    with running_up(broker, kafka_dir, tmp_path, "early") as tenant:
        approve(tenant, submit(tenant, "first"))
        topics = ["job.grants.deploy"]
        until(lambda: read_log(tenant.settings(), only=topics).records, str, WAIT_SEC)
        tenant.run("audit", "checkpoint")
        tenant.run("archive")
    (grant,) = read_log(tenant.settings(), only=topics).records
    delete_records(tenant.settings(), grant.topic, partition=grant.partition)
    shutil.rmtree(tenant.settings().run_dir / "clickhouse", ignore_errors=True)
    with running_up(broker, kafka_dir, tmp_path, "early") as tenant:
        tenant.run("verify", "--clickhouse")
        shutil.rmtree(tenant.settings().archive_path)
        with pytest.raises(AssertionError, match="too young"):
            tenant.run("verify", "--no-clickhouse")


def test_a_call_at_the_agent_api_can_be_repeated_after_a_renewal(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path
) -> None:
    """The answer was an incident and "use a new id", which would run the job twice."""
    call, successes = {"job_id": "j1", "topic": "job.deploy.staging", "payload": {"version": "1"}, "wait_sec": 1}, []
    for is_renewed in (False, True):
        with running_up(broker, kafka_dir, tmp_path, "repeat") as tenant:
            token = json.loads(tenant.run("agents", "token", "deployer", "--json"))["token"]
            headers = {"Authorization": f"Bearer {token}"}
            with httpx2.Client(
                base_url=tenant.ready["api"], headers=headers, timeout=WAIT_SEC, trust_env=False
            ) as http:
                until(lambda: http.get("/v1/tools").is_success, str, WAIT_SEC)
                successes.append(http.post("/v1/jobs", json=call).is_success)
        if not is_renewed:
            tenant.run("keys", "renew", "--yes")
    assert successes == [True, True]
