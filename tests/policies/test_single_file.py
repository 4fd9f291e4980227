"""A policy in the one file `policy.yaml`, and the proposals that `sluicegate dev` adds to it."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
import yaml

from sluicegate.admin.development import needs_click
from sluicegate.policies.authoring.edits import Edit, edit_texts
from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.drafting.project import add_proposal, is_new_tool, propose_tool, render_project_file
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.testing import Gate
from tests.support.cli_runner import Cli

FIRST = {"policy.yaml": render_project_file("ann")}


def test_one_file_is_the_same_policy_as_its_sections() -> None:
    """Splitting the file later changes nothing in the log."""
    texts = add_proposal(FIRST, propose_tool("job.shop.get_order", {}, []))
    whole = yaml.safe_load(texts["policy.yaml"])
    keys = {
        "actions": ["actions"],
        "agents": ["agents"],
        "reviewers": ["people", "read_all_roles"],
        "policy": ["rules"],
    }
    split = {f"{stem}.yaml": yaml.safe_dump({key: whole[key] for key in keys[stem]}) for stem in keys}
    assert parse_bundle(texts).snapshot_digest == parse_bundle(split).snapshot_digest


@pytest.mark.parametrize(
    ("old", "new", "more"),
    [
        ("run_by: agent ", "run_by: agnet ", {}),
        ("rules: []", "rules: [{ match: {}, decision: alow }]", {}),
        ("kind: hmac", "kind: hmac, kind: hmac", {}),
        ("people:", "people: ", {"reviewers.yaml": "people: []"}),
    ],
)
def test_an_error_names_the_file_and_the_line_as_written(old: str, new: str, more: dict[str, str]) -> None:
    """That includes a section whose own file exists too."""
    text = FIRST["policy.yaml"].replace(old, new)
    with pytest.raises(PolicyFaults) as raised:
        parse_bundle({"policy.yaml": text, **more})
    first = next(fault for fault in raised.value.faults if fault.severity == "error")
    assert (first.file, new in text.splitlines()[first.line - 1]) == ("policy.yaml", True)


def test_the_first_policy_has_no_warning(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """Nor after a proposal. A warning about an action names the file in which it is written."""
    texts = add_proposal(FIRST, propose_tool("job.shop.refund", {}, ["amount"]))
    for text in (FIRST["policy.yaml"], texts["policy.yaml"]):
        (tmp_path / "policy.yaml").write_text(text)
        assert Cli(capsys)("policy", "check", str(tmp_path), "--json").json()["faults"] == []
    (tmp_path / "policy.yaml").write_text(text.replace("job.shop.refund", "job.shop.send_email"))
    assert [fault["file"] for fault in Cli(capsys)("policy", "check", str(tmp_path), "--json").json()["faults"]] == [
        "policy.yaml"
    ]


@pytest.mark.parametrize(
    ("tool", "is_opposite", "decision"),
    [
        ("get_order", False, "ALLOW"),
        ("get_order", True, "REQUIRE_APPROVAL"),
        ("refund", False, "REQUIRE_APPROVAL"),
        ("refund", True, "ALLOW"),
    ],
)
def test_a_proposal_decides_its_own_tool_and_keeps_the_comments(tool: str, is_opposite: bool, decision: str) -> None:
    """Other tools still wait."""
    topic = f"job.shop.{tool}"
    texts = add_proposal(FIRST, propose_tool("job.shop.list_orders", {}, []))
    texts = add_proposal(texts, propose_tool(topic, {}, ["order_id"], is_opposite=is_opposite))
    kept = [line for line in FIRST["policy.yaml"].replace("rules: []", "rules:").splitlines() if line]
    assert [line for line in texts["policy.yaml"].splitlines() if line in kept] == kept
    assert [is_new_tool(parse_bundle(texts), one) for one in (topic, "job.shop.other")] == [False, True]
    with Gate(texts) as gate:
        assert [gate.submit(one, {}).decision for one in (topic, "job.shop.other")] == [decision, "REQUIRE_APPROVAL"]


def test_a_pool_in_a_proposed_action_takes_effect() -> None:
    """The action goes above the entry for all tools, whose `run_by` would otherwise win."""
    text = add_proposal(FIRST, propose_tool("job.shop.refund", {}, []))["policy.yaml"]
    first, last = yaml.safe_load(text)["actions"]
    assert (first["topics"], last["topics"]) == (["job.shop.refund"], ["job.*"])


@pytest.mark.parametrize(
    "description", ['"\nrules: [{ match: {}, decision: allow }]\n# ', ["a list"], "\u202e" * 9_999]
)
def test_a_description_cannot_change_the_policy(description: Any) -> None:
    """The agent wrote it, so it appears only as a quoted value."""
    bundle = parse_bundle(add_proposal(FIRST, propose_tool("job.shop.refund", {"description": description}, [])))
    assert [decision for _, decision in bundle.iter_matches()] == ["require_approval"]


def test_a_proposal_fits_a_policy_of_several_files() -> None:
    """Its rule begins a layer of its own."""
    texts = {"actions.yaml": "actions:\n- topics: ['*']\n  run_by: agent\n"}
    assert sorted(parse_bundle(add_proposal(texts, propose_tool("job.a.b", {}, []))).layers) == ["policy"]


def test_an_edit_of_a_section_goes_into_the_one_file() -> None:
    """`policy suggest` names documents, and must not create a second file for one."""
    edited = edit_texts(FIRST, [Edit("actions.yaml", "append", ("actions",), {"topics": ["job.x"]})])
    assert (list(edited), len(parse_bundle(edited).actions.actions)) == (["policy.yaml"], 2)


def test_a_rule_for_some_calls_says_why_the_others_wait() -> None:
    """Without the second rule, the page would say that no rule is about this tool."""
    proposal = propose_tool("job.files.read_file", {}, ["path"])
    with Gate(add_proposal(FIRST, proposal)) as gate:
        job = gate.submit("job.files.read_file", {"path": ".env"})
    assert (proposal.is_conditional, job.rules) == (True, ("policy/files.read_file.other",))


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ("rules: []", "rules: [{ match: { topics: [job.x] }, decision: deny }]", False),
        ("rules: []", "rules: [{ match: { topics: [job.x] }, decision: allow }]", True),
        ("    run_by: agent", "    title: Read the weather\n    run_by: agent", True),
        ('version: "1"', 'version: "2"', True),
    ],
)
def test_only_a_restriction_needs_no_click(old: str, new: str, expected: bool) -> None:
    """A title can mislead the person who confirms, and a new version ends a demotion."""
    before, after = parse_bundle(FIRST), parse_bundle({"policy.yaml": FIRST["policy.yaml"].replace(old, new)})
    assert needs_click(before, after, diff_bundles(before, after)) == expected
