"""Each way to decide tells the reviewer the result of a probe, on a running tenant with encrypted texts."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from itertools import count
from pathlib import Path
from typing import NamedTuple

import pytest
import yaml

from sluicegate.admin.policy_folder import write_texts
from sluicegate.clients.agent import Agent
from sluicegate.clients.desk.request import Request
from sluicegate.clients.reviewer import Reviewer
from sluicegate.schemas.session import Session
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import Tenant, running_up
from tests.support.servers.notify_world import CHANNEL, FakeSlack, world
from tests.support.servers.slack_socket import build_click, build_submission
from tests.support.waiting import until

pytestmark = pytest.mark.system

REFUND = "job.support.refund"
POLICIES = {
    "bundle.yaml": {"chat_tier_max": "medium", "default": "allow"},
    "rules.yaml": {"rules": [{"id": "refunds", "match": {"topics": [REFUND]}, "decision": "require_approval"}]},
    "actions.yaml": {"actions": [{"topics": [REFUND], "reversible": True, "facts": {"amount_usd": "total_usd"}}]},
    "agents.yaml": {"agents": [{"id": "helper", "owner": "rosa", "version": "1", "key": {"kind": "hmac"}}]},
    "reviewers.yaml": {
        "people": [{"id": name, "name": name, "slack_id": f"U{name.upper()}"} for name in ("ken", "rosa")]
    },
    "probes.yaml": {"probes": {"rate": 1}},
}
ORDERS = count(100)


class Probed(NamedTuple):
    """A tenant in which a probe follows each decided request."""

    up: Tenant
    agent: Agent
    ken: Reviewer
    slack: FakeSlack

    def wait_for_request(self) -> Request:
        until(lambda: bool(self.ken.requests(texts=False)))
        return self.ken.requests(texts=False)[0]

    def next_probe(self) -> Request:
        payload = {"order": f"o-{next(ORDERS)}", "total_usd": 14}
        self.agent.submit(REFUND, payload, session=Session(request="Refund 14 USD"))
        answer = self.ken.approve(self.wait_for_request().request_id)
        assert (answer.status, answer.probe) == ("accepted", None)
        return self.wait_for_request()


@pytest.fixture(scope="module")
def probed(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Probed]:
    folder = tmp_path_factory.mktemp("probes")

    def replace_policies(policies: Path) -> None:
        shutil.rmtree(policies)
        write_texts(policies, {name: yaml.safe_dump(document) for name, document in POLICIES.items()})

    with world(folder) as receivers, pytest.MonkeyPatch.context() as patch:
        channel = {"slack": CHANNEL, "tell": [{"kinds": ["opened"]}]}
        patch.setenv("SLUICEGATE_NOTIFY_FILE", str(receivers.write(ops=channel)))
        with (
            running_up(broker, kafka_dir, folder, "probed", replace_policies) as up,
            Agent(up.settings(), "helper") as agent,
            Reviewer(up.settings(), "ken") as ken,
        ):
            yield Probed(up, agent, ken, receivers.slack)
        assert receivers.slack.faults == []


def test_a_batch_reveals_its_probes(probed: Probed) -> None:
    """A later verdict is refused without naming anybody."""
    request_id = probed.next_probe().request_id
    (answer,) = probed.ken.deny_many([request_id], "too much")
    assert answer.probe is not None
    assert (answer.probe.caught, answer.probe.is_flagged, "total_usd" in answer.probe.why) == (True, False, True)
    late = probed.ken.approve(request_id)
    assert (late.status, late.winner, late.probe) == ("refused", None, None)


def test_the_cli_hides_the_job_and_tells_the_result(probed: Probed) -> None:
    """A colleague does not get that result."""
    probe, run = probed.next_probe(), probed.up.run
    listing = run("approvals", "list", "--as", "ken")
    assert ("Probes are on" in listing, probe.job_id in listing) == (True, False)
    assert "you missed it. Nothing has run.\nWhat was" in run("approvals", "approve", probe.request_id, "--as", "ken")
    people = json.loads(run("reviewers", "list", "--as", "rosa", "--json"))
    assert [person["name"] for person in people if person["probes"]] == ["rosa"]


def test_slack_tells_the_result_only_in_the_dialog(probed: Probed) -> None:
    """The channel's message is closed without a name."""
    request_id, slack = probed.next_probe().request_id, probed.slack
    slack.wait(lambda _: request_id in json.dumps(slack.posted))
    slack.socket.send(build_click("UKEN", slack.posted[-1]["blocks"][-2]["elements"][0]))
    slack.wait(lambda _: "Probes are on" in json.dumps(slack.views))
    slack.socket.send(build_submission("UKEN", slack.views[-1], "deny", "too much"))
    slack.wait(lambda _: "you caught it" in json.dumps(slack.views) and request_id in json.dumps(slack.updated))
    assert slack.updated[-1]["text"] == f"This was a probe: {REFUND}"
    assert "Decided by" not in json.dumps(slack.updated[-1])
