"""Pools and agents are published, and a pool loses its topic or its rights, while one `sluicegate up` keeps running."""

from __future__ import annotations

import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest
import yaml
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource

from sluicegate.adapters import Client
from sluicegate.clients.agent import Agent
from sluicegate.clients.jobs.outcomes import Judged
from sluicegate.infra import admin
from sluicegate.infra.acls import Right
from sluicegate.streams.contract.topics import MESSAGE_BYTES_MAX
from sluicegate.streams.log.reading import list_log_topics
from sluicegate.worker.handler.call import Call
from sluicegate.worker.runtime import Worker
from tests.support.cli_runner import Cli
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import Tenant, running_up
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system]


@pytest.fixture(scope="module")
def up(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Tenant]:
    """A tenant whose processes must all survive these tests."""
    with running_up(broker, kafka_dir, tmp_path_factory.mktemp("pools"), "pools") as tenant:
        yield tenant
        assert all(psutil.pid_exists(process["pid"]) for process in tenant.ready["processes"].values())


@pytest.fixture
def cli(up: Tenant, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Cli:
    """The command line of the tenant."""
    for name, value in up.environment.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    return Cli(capsys)


def publish_pool(cli: Cli, up: Tenant, pool: str) -> None:
    """Publish a policy that allows `job.POOL.*`, and runs it in this pool."""
    actions = up.policies / "actions.yaml"
    if f"pool: {pool} " not in actions.read_text():
        actions.write_text(f"{actions.read_text()}\n  - {{ topics: [job.{pool}.*], pool: {pool} }}\n")
    rule = f"rules: [{{ match: {{ topics: [job.{pool}.*] }}, decision: allow }}]"
    (up.policies / f"pool-{pool}.yaml").write_text(rule)
    published = cli("policy", "publish", "--json")
    assert (published.code, published.json()["pools_without_topic"], published.json()["kafka"]) == (0, [], [])


def answer(call: Call) -> str:
    return "found"


@contextmanager
def running_worker(up: Tenant, pool: str) -> Iterator[None]:
    worker = Worker(up.settings(), pool)
    worker.handles(f"job.{pool}.*")(answer)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield
    finally:
        worker.stop()
        thread.join()


def run_job(cli: Cli, pool: str, payload_bytes: int = 0) -> dict[str, Any]:
    """Submit a job, and return its status when it has ended."""
    payload = json.dumps({"text": "x" * payload_bytes})
    job = cli("job", "submit", f"job.{pool}.find", payload, "--as", "deployer", "--wait", "0", "--json").json()
    return cli.await_job("deployer", job["job_id"], "succeeded", "lapsed")


def test_a_published_pool_works_without_a_restart(cli: Cli, up: Tenant, tmp_path: Path) -> None:
    """A new worker gets the job and its key, its report counts, and `verify` and the proof accept all of that."""
    publish_pool(cli, up, "wiki")
    with running_worker(up, "wiki"):
        job = run_job(cli, "wiki")
    assert job["state"] == "succeeded"
    proof = str(tmp_path / "proof.json")
    until(lambda: cli("audit", "job", job["job_id"], "--proof", proof).code == 0)
    (tmp_path / "log.key").write_text(cli("keys", "public").out)
    assert cli("verify", "--proof", proof, "--key", "log.key").code == 0
    verified = cli("verify")
    assert verified.code == 0, verified.out


def test_an_agent_that_is_added_by_hand_works_after_publishing(cli: Cli, up: Tenant) -> None:
    """It can use Kafka and the agent API. A warning about the files is printed with its line."""
    agents = up.policies / "agents.yaml"
    document = yaml.safe_load(agents.read_text())
    document["agents"].append(
        {"id": "by-hand", "owner": "olga", "version": "1", "key": {"kind": "hmac"}, "pools": ["x"]}
    )
    agents.write_text(yaml.safe_dump(document))
    published = cli("policy", "publish", "--json")
    assert (published.code, published.json()["kafka"]) == (0, [])
    assert re.search(r"agents.yaml:\d+:\d+: warning: no action in actions.yaml has the pool `x`", published.err)
    (listed,) = (row for row in cli("agents", "list", "--json").json() if row["agent"] == "by-hand")
    assert (listed["key_file"], listed["login"]) == (True, True)
    with Agent(up.settings(), "by-hand") as agent:
        judged = agent.submit("job.docs.read", {}).decision()
    assert isinstance(judged, Judged)
    assert "not among the agent's `pools`" in judged.reason
    access = cli("agents", "token", "by-hand", "--json").json()
    with Client(url=access["url"], token=access["token"]) as client:
        assert client.submit("job.docs.read", {}).state == "denied"


@pytest.mark.campaign
def test_a_pool_whose_right_is_removed_stops_no_other_job(cli: Cli, up: Tenant) -> None:
    """The gate has used the topic before, so it learns of the change only when a transaction fails."""
    publish_pool(cli, up, "mail")
    client, right = admin.connect_admin(up.settings()), Right("pools.gate", "TOPIC", "LITERAL", "", "WRITE")
    binding = admin._to_binding(right._replace(name="pools.job.grants.mail"))
    with running_worker(up, "mail"):
        assert run_job(cli, "mail")["state"] == "succeeded"
        admin._await_all(client.delete_acls([admin._to_filter(binding)]), "remove the right")
        until(lambda: binding not in admin._fetch_bindings(client, ["pools.gate"]))
        job = run_job(cli, "mail")
        assert (job["state"], "`pools.job.grants.mail`" in str(job)) == ("lapsed", True)
        # A gate that crashes and is restarted would end the job in the same way.
        assert all(psutil.pid_exists(process["pid"]) for process in up.ready["processes"].values())
        publish_pool(cli, up, "mail")
        assert run_job(cli, "mail")["state"] == "succeeded"
    verified = cli("verify")
    assert verified.code == 0, verified.out


def limit_size(up: Tenant, pool: str, bytes_max: int) -> None:
    """Set `max.message.bytes` of a pool's topic, as Kafka's administrator can."""
    entry = ConfigEntry("max.message.bytes", str(bytes_max), incremental_operation=AlterConfigOpType.SET)
    topic = ConfigResource(ConfigResource.Type.TOPIC, f"pools.job.grants.{pool}", incremental_configs=[entry])
    client = admin.connect_admin(up.settings())
    client.incremental_alter_configs([topic])[topic].result(30)
    until(lambda: client.describe_configs([topic])[topic].result(30)[entry.name].value == entry.value)


@pytest.mark.campaign
def test_a_grant_that_is_too_large_for_its_topic_stops_no_other_job(cli: Cli, up: Tenant) -> None:
    """Kafka limits a whole batch, so grants that fit one by one must also arrive if they are written together."""
    publish_pool(cli, up, "tiny")
    with running_worker(up, "tiny"):
        assert run_job(cli, "tiny")["state"] == "succeeded"
        limit_size(up, "tiny", 8_000)
        with Agent(up.settings(), "deployer") as agent:
            gate = psutil.Process(up.ready["processes"]["gate.0"]["pid"])
            gate.suspend()  # so that all these jobs are in one transaction
            try:
                jobs = [agent.submit("job.tiny.find", {"text": "x" * size}) for size in [9_000, *[4_000] * 16]]
            finally:
                gate.resume()
        large, *small = [cli.await_job("deployer", job.job_id, "succeeded", "lapsed") for job in jobs]
        assert (large["state"], "`pools.job.grants.tiny`" in str(large)) == ("lapsed", True)
        assert {job["state"] for job in small} == {"succeeded"}
        limit_size(up, "tiny", MESSAGE_BYTES_MAX)
        assert run_job(cli, "tiny", 9_000)["state"] == "succeeded"
    verified = cli("verify")
    assert verified.code == 0, verified.out


@pytest.mark.campaign
def test_a_size_limit_that_the_gate_may_not_read_stops_no_process(cli: Cli, up: Tenant) -> None:
    """The gate has the rights of 0.3.0. Its pool works until Kafka refuses a grant, and again with the right."""
    publish_pool(cli, up, "blind")
    client = admin.connect_admin(up.settings())
    right = Right("pools.gate", "TOPIC", "LITERAL", "pools.job.grants.blind", "DESCRIBE_CONFIGS")
    admin._await_all(client.delete_acls([admin._to_filter(admin._to_binding(right))]), "remove the right")
    until(lambda: admin._to_binding(right) not in admin._fetch_bindings(client, ["pools.gate"]))
    limit_size(up, "blind", 8_000)
    with running_worker(up, "blind"):
        assert run_job(cli, "blind")["state"] == "succeeded"
        assert run_job(cli, "blind", 9_000)["state"] == "lapsed"
        admin.add_rights(client, {right})
        assert run_job(cli, "blind")["state"] == "succeeded"
    limit_size(up, "blind", MESSAGE_BYTES_MAX)


@pytest.mark.campaign
def test_a_deleted_topic_stops_no_process(cli: Cli, up: Tenant) -> None:
    """Its jobs end as not run until it is created again. It is the last test: `verify` misses the deleted grants."""
    publish_pool(cli, up, "gone")
    with running_worker(up, "gone"):
        assert run_job(cli, "gone")["state"] == "succeeded"
    assert cli("audit", "query", "SELECT count() FROM jobs").code == 0  # starts the copy to ClickHouse
    client = admin.connect_admin(up.settings())
    admin._await_all(client.delete_topics(["pools.job.grants.gone"]), "delete the topic")
    until(lambda: "job.grants.gone" not in list_log_topics(up.settings()))
    assert run_job(cli, "gone")["state"] == "lapsed"
    publish_pool(cli, up, "gone")
    with running_worker(up, "gone"):
        job = run_job(cli, "gone")
    assert job["state"] == "succeeded"
    until(lambda: job["job_id"] in cli("audit", "query", "SELECT job_id FROM jobs").out)
