"""Many agents on a real Kafka: publishing in parts, rollback, and logins in batches and at first use."""

from __future__ import annotations

import asyncio
import json
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.admin.active_policy import load_control_state, to_documents
from sluicegate.admin.agent_logins import create_requested_logins
from sluicegate.admin.policy_folder import write_texts
from sluicegate.clients.agent import Agent
from sluicegate.clients.agent_login import get_requests_folder
from sluicegate.clients.operator import read_control_state
from sluicegate.infra import acls
from sluicegate.infra.admin import list_agents
from sluicegate.infra.embedded import ensure_embedded
from sluicegate.infra.quotas import ensure_quotas, fetch_quotas
from sluicegate.schemas.snapshot_parts import DOCUMENTS_BYTES_MAX
from sluicegate.streams.contract.topics import INTENTS
from sluicegate.streams.kafka.client import Publisher
from sluicegate.streams.keys.logins import ADMIN, load_logins, save_logins
from sluicegate.streams.settings import Settings
from tests.support.cli_runner import Cli
from tests.support.fixtures.kafka import RunningBroker
from tests.support.many_agents import build_agents, with_agents
from tests.support.waiting import until

pytestmark = [pytest.mark.kafka, pytest.mark.system]


def test_a_tenant_with_many_agents_is_set_up_changed_and_rolled_back(
    broker: RunningBroker,
    kafka_dir: Path,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """The rules are as large as `policy check` allows. Only the agents that use Kafka get a login."""
    monkeypatch.chdir(tmp_path)
    for name, value in {"tenant": "crowd", "bootstrap": broker.bootstrap, "partitions": "3", "sealing": "none"}.items():
        monkeypatch.setenv(f"SLUICEGATE_{name.upper()}", value)
    settings, cli, agents = Settings(), Cli(capsys), build_agents(300)
    save_logins(settings.logins_path, {ADMIN: load_logins(kafka_dir / "logins.json")[ADMIN]})
    rules = [{"match": {"topics": [f"job.n{n:03d}"]}, "decision": "deny", "reason": "x" * 1_932} for n in range(500)]
    rules[0]["reason"] = "x" * 900
    texts = {"agents.yaml": "agents: []", "long.json": json.dumps({"rules": rules})}
    write_texts(Path("policies"), with_agents(texts, agents))
    assert cli("policy", "check").code == cli("init").code == 0
    first = load_control_state(settings)
    assert first.active is not None
    assert len(first.active.rules_documents) > DOCUMENTS_BYTES_MAX - 3_000
    assert list_agents(settings) == []

    assert cli("agents", "add", "by-http", "--owner", "ken").code == 0
    assert cli("agents", "add", "by-kafka", "--owner", "ken", "--kafka").code == 0
    assert len(read_control_state(settings).snapshots) == len(first.snapshots) + 4

    async def submit() -> None:  # an agent may be created inside an event loop
        with Agent(settings, agents[0]["id"]) as agent:
            agent.submit("job.logs.read", {})

    def serve_requests() -> None:  # as `sluicegate up` does once a second
        for _ in range(2):
            until(lambda: list(get_requests_folder(settings).glob("[!.]*")))
            create_requested_logins(settings)

    with ThreadPoolExecutor(1) as thread:
        served = thread.submit(serve_requests)
        asyncio.run(submit())
        cli("job", "status", "j1", "--as", agents[2]["id"])
        served.result()
    cli("job", "status", "j1", "--as", "mistyped")
    assert list_agents(settings) == ["by-kafka", agents[0]["id"], agents[2]["id"]]

    # Each of these commands starts from a checkpoint that has released the first policy's last part.
    assert cli("policy", "publish", "--rollback", first.active.name).code == 0
    assert cli("init").code == 0
    for _ in ("from the checkpoint", "from the beginning"):
        active = load_control_state(settings).active
        assert active is not None
        assert to_documents(active)["agents.yaml"]["agents"] == agents
        shutil.rmtree(settings.run_dir / "control")


@pytest.mark.campaign
def test_more_rights_and_quotas_than_one_request_holds_are_created(tmp_path: Path) -> None:
    """Kafka's controller takes 10,000 records at once. So many rights would slow down the shared broker."""
    settings, agents = Settings(run_dir=tmp_path), [f"bot-{number}" for number in range(3_400)]
    users = [acls.AGENT + agent for agent in agents]
    with ensure_embedded(settings, agents[:1_200]):
        assert len(list_agents(settings)) == 1_200
        with closing(Publisher(settings, users[1_199])) as publisher:
            publisher.publish(INTENTS, b"key", b"value", ())
        ensure_quotas(settings, users[1_200:] + [f"{user}-b" for user in users[:1_200]])
        assert set(users) <= fetch_quotas(settings).keys()
