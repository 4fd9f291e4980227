"""A pool is published, loses its topic or its rights, and gets them back, while one `sluicegate up` keeps running."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import psutil
import pytest
from cli_runner import Cli
from fixtures_kafka import RunningBroker
from fixtures_up import Tenant, running_up
from waiting import until

from sluicegate.clients.handler.call import Call
from sluicegate.clients.worker import Worker
from sluicegate.infra import admin
from sluicegate.infra.acls import Right
from sluicegate.streams.log.reading import list_log_topics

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


def run_job(cli: Cli, pool: str) -> dict[str, Any]:
    """Submit a job, and return its status when it has ended."""
    job = cli("job", "submit", f"job.{pool}.find", "{}", "--as", "deployer", "--wait", "0", "--json").json()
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
