"""`policy check` warns where a timeout approves, and `policy explain` shows the settings of a request."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.cli.main import run
from sluicegate.policies.snapshot.load import parse_bundle
from tests.support.policy_workspace import ACTIONS, INTENT, PolicyWorkspace, make_workspace
from tests.support.worlds.world import policy_files

LOOK = """
actions:
  - { topics: ["job.look.*"], risk_tags: [read], reversible: true, facts: { amount_usd: amount } }
  - { topics: ["job.write"], risk_tags: [write], reversible: true }
"""


@pytest.fixture
def workspace(tmp_path: Any, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> PolicyWorkspace:
    return make_workspace(tmp_path, capsys, monkeypatch)


@pytest.mark.parametrize(
    ("rule", "expected"),
    [
        ('match: { topics: ["job.write"] }, on_timeout: approve', "if nobody answers in time, the action runs"),
        ('match: { topics: ["job.*"] }', "if nobody answers in time, `job.look.*` runs"),
        ('match: { topics: ["job.look.up"] }, tier: low', "if nobody answers in time, `job.look.*` runs"),
        ('match: { topics: ["job.look.up"] }, tier: medium', None),
        ('match: { topics: ["job.*"] }, on_timeout: deny', None),
        ('match: { topics: ["job.*"] }, approvals: 2', None),
        ('match: { topics: ["job.write"] }', None),
        ('match: { topics: ["job.*"], risk_tags: [write] }', None),
        ('match: { topics: ["job.*"], amount_usd_above: 100 }', None),
    ],
)
def test_a_rule_whose_timeout_approves_gets_a_warning(rule: str, expected: str | None) -> None:
    """The rule either has `on_timeout: approve`, or has no `on_timeout` and matches an action of tier low."""
    text = f"rules: [ {{ id: r, decision: require_approval, {rule} }} ]\n"
    files = {**policy_files(**{"rules.yaml": text}), "actions.yaml": LOOK}
    del files["safety-policy.yaml"]
    faults = parse_bundle(files).warnings
    assert [fault.file for fault in faults] == (["rules.yaml"] if expected else [])
    assert expected is None or faults[0].message.startswith(expected)


def test_explain_says_what_becomes_of_a_request(workspace: PolicyWorkspace) -> None:
    """Queue, tier, timeout and its outcome, approvers and permit, as the gate will write them."""
    rule = {
        "id": "r",
        "match": {"topics": ["pay.*"]},
        "decision": "require_approval",
        "approvals": 2,
        "timeout_sec": 7200,
        "permit": {"uses_max": 3, "lasts_sec": 600, "budget_usd": 50},
    }
    workspace.write("p/money.yaml", {"rules": [rule]})
    workspace.write("p/actions.yaml", ACTIONS.replace("risk_tags: [money]", "risk_tags: [money], reversible: false"))
    answer, _ = workspace.explain({**INTENT, "payload": {"order": {"total": 5}}})
    assert answer["request"] == {
        "queue": "default",
        "tier": "high",
        "on_timeout": "deny",
        "timeout_sec": 7200,
        "people": ["`money/r`: 2 of the members of `default`"],
        "escalates_to": None,
        "extension_sec": 0,
        "permit": {"uses_max": 3, "lasts_sec": 600, "budget_usd": 50.0, "scopes": [], "conversation_only": False},
        "editable": [],
        "user_confirms": False,
        "first_reviewer": None,
    }
    assert run(["policy", "explain", "--policies", "p", "--intent", "intent.json"]) == 0
    out = workspace.capsys.readouterr().out
    for words in (
        "asked in queue default, tier high, for 2 h",
        "silence expires it, and nothing runs",
        "it takes `money/r`: 2 of the members of `default`",
        "at most 3 more times within 10 min and for 50 USD",
    ):
        assert words in out


def test_what_asks_nobody_has_no_request(workspace: PolicyWorkspace) -> None:
    """If no approval is required, the explanation's `request` is null."""
    assert workspace.explain({**INTENT, "topic": "drop.it"})[0]["request"] is None
