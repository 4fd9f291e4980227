"""The commands of reviewers against a real desk on a real log; requests are written as the gate would."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

import msgspec
import pytest
import yaml

from sluicegate.cli.main import run
from sluicegate.clients.reviewer import Reviewer
from sluicegate.infra.supervisor import Supervisor
from sluicegate.schemas.events import Event, RequestOpened
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.settings import Settings, settings_to_env
from tests.support.fixtures.kafka import TenantFactory
from tests.support.worlds.clients_events import approval_request
from tests.support.worlds.clients_world import RawClient, now_ms

pytestmark = pytest.mark.kafka

PEOPLE = ("ken", "mei", "rosa")
HOUR_MS = 3_600_000
START_SEC_MAX = 180.0
POLICY = {
    "rules.yaml": {"rules": [{"id": "all", "match": {"topics": ["*"]}, "decision": "require_approval", "reason": "x"}]},
    "reviewers.yaml": {
        "people": [{"id": name, "name": name.title(), "roles": ["lead"] if name == "rosa" else []} for name in PEOPLE],
        "queues": {"ops": {"members": ["ken", "mei"], "escalates_to": "leads"}, "leads": {"members": ["rosa"]}},
    },
}


class CliResult(NamedTuple):
    """The exit code and output of a command."""

    code: int
    out: str
    err: str


Cli = Callable[..., CliResult]


@pytest.fixture(scope="module")
def settings(module_tenant: TenantFactory, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Settings]:
    """A tenant with a policy and a desk, and nothing else that runs."""
    settings = module_tenant()
    for person in PEOPLE:
        keys.create_person_key(settings, person)
    keys.create_operator_key(settings, "operator")
    keys.make_master(settings)
    keys.make_audit_master(settings)
    folder = tmp_path_factory.mktemp("policies")
    for name, document in POLICY.items():
        (folder / name).write_text(yaml.safe_dump(document))
    environment = {**os.environ, **settings_to_env(settings)}
    publish = [sys.executable, "-m", "sluicegate.cli.main", "policy", "publish", str(folder)]
    subprocess.run(publish, env=environment, check=True, timeout=START_SEC_MAX)
    with Supervisor(settings, ("desk",)) as desk:
        desk.start()
        desk.wait_ready(START_SEC_MAX)
        yield settings


@pytest.fixture
def cli(settings: Settings, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> Cli:
    """Runs a command in this process, as this tenant."""
    for name, value in settings_to_env(settings).items():
        monkeypatch.setenv(name, value)

    def call(*args: str) -> CliResult:
        capsys.readouterr()
        return CliResult(run(args), *capsys.readouterr())

    return call


@pytest.fixture
def ask(settings: Settings) -> Callable[..., str]:
    """A function that writes a request, waits until the desk has opened it, and returns its id."""
    gate, reviewer = RawClient(settings, "gate"), RawClient(settings, "reviewer")

    def write(**overrides: Any) -> str:
        at_ms = now_ms()
        values = {
            "created_at_ms": at_ms,
            "expires_at_ms": at_ms + HOUR_MS,
            "tier": "low",
            "extension_sec": 600,
            **overrides,
        }
        request = msgspec.structs.replace(approval_request(f"request-{time.time_ns()}"), **values)
        gate.write("approval.requests", "desk", request)
        request_id = request.request_id

        def opened(events: list[Event]) -> bool:
            return any(isinstance(event, RequestOpened) and event.request_id == request_id for event in events)

        reviewer.read_until(("approval.events",), opened)
        return request_id

    return write


def refused(cli_result: CliResult) -> str:
    """The code of a refusal, which is exit 1."""
    assert cli_result.code == 1, cli_result
    return cli_result.out.partition("[")[2].partition("]")[0]


def test_the_next_request_is_claimed_and_decided(cli: Cli, ask: Callable[..., str]) -> None:
    """`list --next` claims the most urgent request; with nothing left it is exit 1."""
    request = ask()
    taken = cli("approvals", "list", "--next", "--as", "ken", "--json")
    assert (taken.code, json.loads(taken.out)["request_id"]) == (0, request)
    mine = json.loads(cli("approvals", "list", "--mine", "--as", "ken", "--json").out)
    assert [item["request_id"] for item in mine] == [request]
    assert "claimed by   ken" in cli("approvals", "show", request, "--as", "mei").out
    assert cli("approvals", "deny", request, "--reason", "no window", "--as", "ken").code == 0
    none = cli("approvals", "list", "--next", "--as", "ken")
    assert (none.code, none.out) == (1, "no request is open that you may decide\n")


def test_several_are_decided_at_once(cli: Cli, ask: Callable[..., str]) -> None:
    """Each request gets its own answer. A high-tier request cannot be approved in a batch."""
    low, other, high = ask(), ask(), ask(tier="high")
    assert cli("approvals", "approve", low, high, "--reason", "fine", "--as", "ken").code == 2
    result = cli("approvals", "approve", low, other, "--reason", "fine", "--as", "ken")
    assert (result.code, result.out) == (0, f"approved {low}\napproved {other}\n")
    result = cli("approvals", "deny", high, low, "--reason", "no", "--as", "mei")
    assert result.code == 1
    assert f"denied {high}" in result.out
    assert f"{low}: refused [already_resolved]" in result.out


def test_the_list_of_reviewers_shows_who_rests_and_who_acts(
    cli: Cli, ask: Callable[..., str], settings: Settings
) -> None:
    """What people do in the web UI or with `Reviewer` shows in the list. A resting reviewer cannot claim."""
    ask()
    with Reviewer(settings, "rosa") as rosa, Reviewer(settings, "ken") as ken:
        assert rosa.start_break(now_ms() + HOUR_MS, person="mei").status == "accepted"
        assert ken.delegate("rosa", now_ms() + HOUR_MS).status == "accepted"
    assert refused(cli("approvals", "list", "--next", "--as", "mei")) == "resting"
    people = {load["record"]["person"]: load for load in json.loads(cli("reviewers", "list", "--json").out)}
    assert people["mei"]["record"]["rests_until_ms"] is not None
    assert (people["ken"]["deputies"], people["ken"]["queues"], people["rosa"]["lead"]) == (["rosa"], ["ops"], True)
    assert "rests for" in cli("reviewers", "list").out
