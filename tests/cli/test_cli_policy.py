"""`policy check`, and the agents' file that `agents add` edits."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest
import yaml

from sluicegate.admin.agents_file import add_agent_entry
from sluicegate.admin.policy_folder import get_built_in_folder
from sluicegate.cli.main import run
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.settings import Settings

BROKEN = """version: v1
rules:
  - id: hold
    match:
      topics: ["job.[x]"]
    decision: requires_approval
    reasn: oops
"""
NEW = {"id": "crawler", "owner": "ken", "version": "1", "key": {"kind": "hmac"}, "class": "default"}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A copy of the shipped policies."""
    place = tmp_path / "policies"
    shutil.copytree(get_built_in_folder(), place)
    return place


def test_check_prints_every_fault_like_a_compiler(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Each fault is printed with file, line, column, message, source text and fix. The exit code is 1."""
    (tmp_path / "rules.yaml").write_text(BROKEN)
    assert run(["policy", "check", str(tmp_path)]) == 1
    output = capsys.readouterr().out
    assert "rules.yaml:5:" in output
    assert "rules.yaml:6:" in output
    assert "rules.yaml:7:" in output
    assert output.count("fix: ") == int(output.splitlines()[-1].split()[0]) >= 3
    assert "requires_approval" in output


def test_check_gives_the_same_faults_as_json(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """--json is one object with `ok` and all faults, each with its fields."""
    (tmp_path / "rules.yaml").write_text(BROKEN)
    assert run(["policy", "check", "--json", str(tmp_path)]) == 1
    document = json.loads(capsys.readouterr().out)
    assert document["ok"] is False
    assert {fault["line"] for fault in document["faults"]} == {5, 6, 7}
    fields = {"file", "line", "column", "text", "message", "fix", "severity", "has_no_effect"}
    assert set(document["faults"][0]) == fields


def test_check_of_the_shipped_policies_is_clean(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """With nothing configured the shipped policies are checked, and they are good."""
    monkeypatch.chdir(tmp_path)
    assert run(["policy", "check", "--json"]) == 0
    document = json.loads(capsys.readouterr().out)
    assert document["ok"] is True
    assert document["faults"] == []
    assert document["snapshot"].startswith("v1:")


def test_enrolling_keeps_comments_and_order(folder: Path) -> None:
    """The agent is added at the end of the list; every line that was there is still there."""
    before = (folder / "agents.yaml").read_text()
    assert add_agent_entry(Settings(), folder, "agents.yaml", NEW) == (True, True)
    after = (folder / "agents.yaml").read_text()
    assert [line for line in before.splitlines() if line not in after.splitlines()] == []
    old, new = yaml.safe_load(before)["agents"], yaml.safe_load(after)["agents"]
    assert new == [*old, NEW]


def test_enrolling_twice_changes_nothing(folder: Path) -> None:
    """An agent that is already listed keeps its entry, byte for byte."""
    add_agent_entry(Settings(), folder, "agents.yaml", NEW)
    before = (folder / "agents.yaml").read_bytes()
    assert add_agent_entry(Settings(), folder, "agents.yaml", {**NEW, "owner": "mei"}) == (False, True)
    assert (folder / "agents.yaml").read_bytes() == before


@pytest.mark.parametrize(
    "text",
    [
        "agents: []\n",
        "version: v1\nagents: []   # none yet\n",
        "agents:\n- {id: a, owner: ken, version: '1', key: {kind: hmac}}",
        "agents:\n  - id: a\n    owner: ken\n    version: '1'\n    key:\n      kind: hmac\n# the end\n",
        "agents:\n  - id: a\n    owner: ken\n    version: '1'\n    key: {kind: hmac}\n\nversion: v1\n",
    ],
)
def test_enrolling_into_lists_of_any_shape(folder: Path, text: str) -> None:
    """Empty lists, flow entries, comments or keys after the list: the agent is the last of the list, the rest stays."""
    (folder / "agents.yaml").write_text(text)
    before = yaml.safe_load(text)
    add_agent_entry(Settings(), folder, "agents.yaml", NEW)
    after = (folder / "agents.yaml").read_text()
    assert yaml.safe_load(after) == {**before, "agents": [*before["agents"], NEW]}
    assert after.count("#") == text.count("#")


def test_enrolling_makes_the_file(folder: Path) -> None:
    """A folder without agents.yaml gets one."""
    (folder / "agents.yaml").unlink()
    add_agent_entry(Settings(), folder, "agents.yaml", NEW)
    assert yaml.safe_load((folder / "agents.yaml").read_text()) == {"agents": [NEW]}


def test_an_agent_needs_an_owner(folder: Path) -> None:
    """Without an owner nobody is kept from approving their own agent's job, so it is refused."""
    with pytest.raises(BadInput, match="--owner"):
        add_agent_entry(Settings(), folder, "agents.yaml", {**NEW, "owner": ""})


def test_what_would_break_the_bundle_is_not_written(folder: Path) -> None:
    """A name that the documents refuse leaves the file as it was."""
    before = (folder / "agents.yaml").read_bytes()
    with pytest.raises(PolicyFaults):
        add_agent_entry(Settings(), folder, "agents.yaml", {**NEW, "id": "no good/\n"})
    assert (folder / "agents.yaml").read_bytes() == before


def test_the_shipped_policies_are_not_edited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """`agents add` without a folder of one's own says how to get one."""
    monkeypatch.chdir(tmp_path)
    assert run(["agents", "add", "crawler", "--owner", "ken"]) == 2
    assert "sluicegate policy new" in capsys.readouterr().err
