"""A policy folder with many agents: adding one, the size of a policy, and which agents get a Kafka login."""

from __future__ import annotations

import json
import textwrap
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from sluicegate.admin import agents_file, folder_cache
from sluicegate.admin.agents_file import add_agent_entry
from sluicegate.admin.policy_folder import write_texts
from sluicegate.admin.prepare import plan_for_bundle
from sluicegate.policies.authoring.edits import format_item
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, parse_documents, read_folder
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys.logins import save_logins
from sluicegate.streams.settings import Settings
from tests.support.cli_runner import Cli
from tests.support.many_agents import build_agents

MANY: Final = build_agents(150)
ITEMS: Final = "".join(map(format_item, MANY))
NEW: Final = {"id": "newcomer", "owner": "ken", "version": "1", "key": {"kind": "hmac"}}


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    (tmp_path / "run").mkdir()
    return Settings(run_dir=tmp_path / "run")


@pytest.mark.parametrize(
    ("text", "is_usual"),
    [
        (f"agents:\n{ITEMS}", True),
        (f"# ours\nagents:\n{textwrap.indent(ITEMS, '  ')}  # the end\nversion: v2\n", True),
        (yaml.safe_dump({"agents": MANY}), True),
        (f"agents:\n{ITEMS}".replace('owner: "rosa"', "owner: *r").replace("*r", "&r rosa", 1), False),
    ],
    ids=["plain", "indented", "blocks", "aliases"],
)
def test_adding_an_agent_does_not_parse_the_others(
    settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, text: str, is_usual: bool
) -> None:
    """The file keeps all its lines, and the cache equals the file. An unusual layout is parsed as a whole."""
    folder, parsed_chars = tmp_path / "policies", []
    write_texts(folder, {"agents.yaml": text})
    add_agent_entry(settings, folder, "agents.yaml", NEW)

    def record(texts: dict[str, str]) -> Bundle:
        parsed_chars.append(len(texts["agents.yaml"]))
        return parse_bundle(texts)

    for module in (agents_file, folder_cache):
        monkeypatch.setattr(module, "parse_bundle", record)
    add_agent_entry(settings, folder, "agents.yaml", {**NEW, "id": "second"})
    texts = read_folder(folder)
    assert folder_cache.parse_folder(settings, texts).snapshot_digest == parse_bundle(texts).snapshot_digest
    assert (max(parsed_chars) < 1_000) == is_usual
    assert yaml.safe_load(texts["agents.yaml"])["agents"] == [*MANY, NEW, {**NEW, "id": "second"}]
    assert texts["agents.yaml"].count("#") == text.count("#")


def test_an_edit_by_hand_is_seen(settings: Settings, tmp_path: Path) -> None:
    """The cache is for one exact text."""
    write_texts(tmp_path / "policies", {"agents.yaml": f"agents:\n{ITEMS}"})
    add_agent_entry(settings, tmp_path / "policies", "agents.yaml", NEW)
    write_texts(tmp_path / "policies", {"agents.yaml": f"agents:\n{ITEMS}"})
    assert add_agent_entry(settings, tmp_path / "policies", "agents.yaml", NEW) == (True, True)


@pytest.mark.parametrize("change", [{"id": f"{MANY[0]['id']}.sub"}, {"owner": "no good"}, {"key": {"kind": "ed25519"}}])
def test_a_wrong_entry_is_reported_at_its_line(settings: Settings, tmp_path: Path, change: dict[str, Any]) -> None:
    """Nothing is written."""
    write_texts(tmp_path / "policies", {"agents.yaml": f"agents:\n{ITEMS}"})
    with pytest.raises(PolicyFaults) as raised:
        add_agent_entry(settings, tmp_path / "policies", "agents.yaml", {**NEW, **change})
    assert raised.value.faults[0].line > ITEMS.count("\n")
    assert read_folder(tmp_path / "policies") == {"agents.yaml": f"agents:\n{ITEMS}"}


def test_check_refuses_a_policy_that_kafka_would_refuse(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The message names the largest file."""
    rules = [{"match": {"topics": [f"job.n{n}"]}, "decision": "deny", "reason": "ü" * 1_000} for n in range(500)]
    write_texts(tmp_path, {"agents.yaml": f"agents:\n{ITEMS}", "long.json": json.dumps({"rules": rules})})
    result = Cli(capsys)("policy", "check", str(tmp_path))
    assert result.code == 1
    assert "long.json:1:1: error: without its agents, the policy has 1,0" in result.out + result.err


def test_the_plan_has_logins_only_for_agents_that_may_need_them(settings: Settings) -> None:
    """An agent keeps a login that it has. A few new agents get one, unless they have a token for the agent API."""
    ids = [agent["id"] for agent in MANY]

    def list_planned(count: int, with_token: list[str], *named: str) -> list[str]:
        state = ControlState(tokens={agent: agent for agent in with_token})
        plan = plan_for_bundle(settings, parse_documents({"agents.yaml": {"agents": MANY[:count]}}), state, named)[1]
        return sorted(login.removeprefix("agent.") for login in plan.logins if login.startswith("agent."))

    assert list_planned(100, ids) == ids[:100]
    assert list_planned(150, []) == []
    assert list_planned(150, [], ids[7], "stranger") == [ids[7]]
    save_logins(settings.logins_path, {f"agent.{ids[0]}": "password"})
    assert list_planned(150, ids[:-2]) == [ids[0], *ids[-2:]]
