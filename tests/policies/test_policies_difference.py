"""The bundle diff that a signer reads: complete, limited in size, and marked wherever it may permit more."""

from __future__ import annotations

import copy
from pathlib import Path
from typing import Any

import pytest

from sluicegate.policies.changes.difference import LINE_CHARS_MAX, LINES_MAX, WIDER_PREFIX, diff_bundles
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.snapshot.load import parse_bundle, parse_documents, read_folder
from tests.support.project_sources import CORPUS, ROOT

BUNDLES = ROOT / "policies" / "bundles"
ARTICLE = CORPUS / "article"
FOLDERS = [*sorted(path for path in BUNDLES.iterdir() if path.is_dir()), ARTICLE]


def _lines(old: dict[str, Any], new: dict[str, Any]) -> list[str]:
    return list(diff_bundles(parse_documents(old), parse_documents(new)))


def _rule(identity: str, match: dict[str, Any], decision: str, **overrides: Any) -> dict[str, Any]:
    return {"id": identity, "match": match, "decision": decision, **overrides}


SMALL = _rule("small", {"topics": ["job.refund"], "amount_usd_below": 50}, "allow")
RISKY = _rule("risky", {"topics": ["job.*"], "risk_tags": ["prod"]}, "deny")
REST = _rule("rest", {"topics": ["job.*"]}, "require_approval", constraints={"max_amount_usd": 500})


def _rules(*rules: dict[str, Any], **overrides: Any) -> dict[str, Any]:
    return {"rules": list(rules), **overrides}


@pytest.mark.parametrize("folder", FOLDERS, ids=lambda path: path.name)
def test_equal_bundles_differ_in_nothing(folder: Path) -> None:
    """The same documents give no line, however they were read."""
    bundle = parse_bundle(read_folder(folder))
    assert diff_bundles(bundle, bundle) == ()
    assert diff_bundles(bundle, parse_documents(dict(bundle.documents))) == ()


def test_an_entry_that_gains_or_loses_all_but_its_title_may_be_counted_differently() -> None:
    """The line says why. It quotes no further name or number, which `verify` would compare with older logs."""
    entry = {"topics": ["job.pay"], "title": "Pay"}
    titled, tagged = ({"actions.yaml": {"actions": [item]}} for item in (entry, entry | {"risk_tags": ["money"]}))
    line = (
        "wider: action `job.pay`: the entry now sets {} a title, so limits on the number of jobs may count its jobs {} "
        "those of other topics"
    )
    assert line.format("more than", "separately from") in _lines(titled, tagged)
    assert line.format("only", "together with") in _lines(tagged, titled)


RULE_EDITS: list[tuple[str, list[dict[str, Any]], list[dict[str, Any]], list[str]]] = [
    (
        "a decision",
        [RISKY],
        [{**RISKY, "decision": "require_approval"}],
        ["wider: layer `a`: rule `risky`: the decision from `deny` to `ask a person`"],
    ),
    (
        "a threshold of what is allowed",
        [SMALL],
        [{**SMALL, "match": {"topics": ["job.refund"], "amount_usd_below": 80}}],
        ["rule `small`: `amount_usd_below` from `50` to `80`, so it matches more, maybe some decided by the default"],
    ),
    (
        "a threshold above which another queue is asked",
        [
            {**RISKY, "decision": "require_approval", "route": "leads"},
            {**RISKY, "match": {"topics": ["*"]}, "id": "later", "decision": "require_approval", "route": "finance"},
        ],
        [
            {**RISKY, "decision": "require_approval", "route": "leads", "match": {"topics": ["job.*"]}},
            {**RISKY, "match": {"topics": ["*"]}, "id": "later", "decision": "require_approval", "route": "finance"},
        ],
        [
            "so it matches more, maybe some decided by `later`, which has other settings",
        ],
    ),
    (
        "a lower threshold of what is allowed",
        [SMALL],
        [{**SMALL, "match": {"topics": ["job.refund"], "amount_usd_below": 8.5}}],
        ["layer `a`: rule `small`: `amount_usd_below` from `50` to `8.5`, so it matches less"],
    ),
    (
        "a tag of what is denied",
        [RISKY],
        [{**RISKY, "match": {"topics": ["job.*"], "risk_tags": ["prod", "money"]}}],
        ["layer `a`: rule `risky`: `risk_tags` gains `money`, so it matches more"],
    ),
    (
        "a condition of what is denied",
        [RISKY],
        [{**RISKY, "match": {**RISKY["match"], "first_time_action": True}}],
        ["wider: layer `a`: rule `risky`: now also requires `first_time_action` `true`, so it matches less"],
    ),
    (
        "a constraint",
        [REST],
        [{**REST, "constraints": {"max_amount_usd": 900, "read_only": True}, "reason": "x"}],
        [
            "wider: layer `a`: rule `rest`: the constraint `max_amount_usd` from `500` to `900`",
            "layer `a`: rule `rest`: the constraint `read_only` is new: `true`",
            "layer `a`: rule `rest`: `reason` is new: `x`",
        ],
    ),
    (
        "what is asked of people",
        [{**REST, "approvals": 2, "on_timeout": "deny", "timeout_sec": 60}],
        [{**REST, "approvals": 1, "on_timeout": "approve", "timeout_sec": 60}],
        [
            "wider: layer `a`: rule `rest`: `approvals` from `2` to `1`",
            "wider: layer `a`: rule `rest`: `on_timeout` from `deny` to `approve`",
        ],
    ),
    (
        "a new rule that denies",
        [REST],
        [RISKY, REST],
        ["layer `a`: new rule `risky`: deny on `job.*` tagged `prod`"],
    ),
    (
        "a new rule that allows",
        [REST],
        [SMALL, REST],
        ["wider: layer `a`: new rule `small`: allow on `job.refund` when `amount_usd` below `50`"],
    ),
    (
        "a rule that goes",
        [SMALL, RISKY, REST],
        [REST],
        [
            "wider: layer `a`: rule `risky` was removed: deny on `job.*` tagged `prod`",
            "layer `a`: rule `small` was removed: allow on `job.refund` when `amount_usd` below `50`",
        ],
    ),
    ("a milder rule moved up", [RISKY, SMALL, REST], [SMALL, RISKY, REST], ["past 1 other"]),
    ("a name", [SMALL], [{**SMALL, "id": "little"}], ["layer `a`: rule `little`: `id` from `small` to `little`"]),
]


@pytest.mark.parametrize(("old", "new", "expected"), [pytest.param(*edit[1:], id=edit[0]) for edit in RULE_EDITS])
def test_the_diff_describes_each_edit_of_a_rule(
    old: list[dict[str, Any]], new: list[dict[str, Any]], expected: list[str]
) -> None:
    """Rules are matched by id, then by content. Each changed field is one line."""
    lines = _lines({"a.yaml": _rules(*old)}, {"a.yaml": _rules(*new)})
    assert len(lines) == len(expected)
    assert all(line == wanted or line.endswith(wanted) for line, wanted in zip(lines, expected, strict=True)), lines


def test_a_moved_rule_is_compared_only_with_the_rules_it_passes() -> None:
    """Moving a milder rule before a stricter one may permit more. The reverse does not."""
    other = _rule("other", {"topics": ["job.other"]}, "deny")
    mild_up = _lines({"a.yaml": _rules(other, RISKY, SMALL)}, {"a.yaml": _rules(SMALL, other, RISKY)})
    mild_down = _lines({"a.yaml": _rules(SMALL, other, RISKY)}, {"a.yaml": _rules(other, RISKY, SMALL)})
    asks = {**REST, "match": {"topics": ["job.letter"]}}
    strict_up = _lines({"a.yaml": _rules(asks, SMALL, RISKY)}, {"a.yaml": _rules(RISKY, asks, SMALL)})
    strict_down = _lines({"a.yaml": _rules(RISKY, SMALL, asks)}, {"a.yaml": _rules(SMALL, asks, RISKY)})
    assert mild_up == ["wider: layer `a`: rule `small` moved up, past 2 others"]
    assert mild_down == ["layer `a`: rule `small` moved down, past 2 others"]
    assert strict_up == ["layer `a`: rule `risky` moved up, past 2 others"]
    assert strict_down == ["wider: layer `a`: rule `risky` moved down, past 2 others"]


def test_one_stricter_rule_among_those_after_it_marks_a_new_rule() -> None:
    """A new rule is compared with every later rule that it may shadow."""
    asks = _rule("asks", {"topics": ["job.refund"]}, "require_approval")
    rules = (_rule("x", {"topics": ["job.x"]}, "allow"), RISKY, _rule("y", {"topics": ["job.y"]}, "allow"))
    (line,) = _lines({"a.yaml": _rules(*rules)}, {"a.yaml": _rules(asks, *rules)})
    assert line.startswith(WIDER_PREFIX)
    (line,) = _lines({"a.yaml": _rules(*rules)}, {"a.yaml": _rules(*rules[:2], asks, rules[2])})
    assert not line.startswith(WIDER_PREFIX)


ANN = {"id": "ann", "name": "Ann"}
ASK = {"decision": "require_approval"}
GRANT = {"decision": "allow_with_constraints"}


@pytest.mark.parametrize(
    ("default", "new", "later", "wider"),
    [
        ("allow", {"decision": "allow"}, {"decision": "allow"}, False),
        ("allow", {"decision": "allow"}, GRANT, True),
        ("allow_with_constraints", GRANT, GRANT, False),
        (
            "allow",
            {**GRANT, "constraints": {"max_runtime_sec": 5}},
            {**GRANT, "constraints": {"max_runtime_sec": 5}},
            False,
        ),
        (
            "allow",
            {**GRANT, "constraints": {"max_runtime_sec": 6}},
            {**GRANT, "constraints": {"max_runtime_sec": 5}},
            True,
        ),
        (
            "allow",
            {**GRANT, "constraints": {"read_only": True}},
            {**GRANT, "constraints": {"max_runtime_sec": 5}},
            True,
        ),
        ("allow", {**GRANT, "constraints": {"max_runtime_sec": 20}}, GRANT, True),
        ("require_approval", ASK, ASK, False),
        ("require_approval", GRANT, GRANT, True),
        ("deny", ASK, ASK, True),
        ("deny", {"decision": "deny"}, ASK, False),
        ("allow", ASK, {"decision": "deny"}, True),
        ("allow", ASK, {**ASK, "constraints": {"max_runtime_sec": 5}}, True),
        ("allow", ASK, {**ASK, "approvals": 2}, True),
        ("allow", {**ASK, "approvals": 2}, {**ASK, "approvals": 2}, False),
        ("require_approval", {**ASK, "route": "desk"}, ASK, False),
        ("require_approval", {**ASK, "route": "desk"}, {**ASK, "route": "desk"}, False),
        ("require_approval", ASK, {**ASK, "route": "desk"}, True),
        ("require_approval", {**ASK, "tier": "high"}, {**ASK, "tier": "low"}, False),
        ("require_approval", {**ASK, "tier": "low"}, {**ASK, "tier": "high"}, True),
        ("require_approval", {**ASK, "editable": ["a"]}, ASK, True),
        ("require_approval", {**ASK, "editable": ["a"]}, {**ASK, "editable": ["a", "b"]}, True),
        ("require_approval", {**ASK, "on_timeout": "approve", "timeout_sec": 9}, ASK, True),
        ("require_approval", {**ASK, "on_timeout": "deny", "timeout_sec": 9}, ASK, False),
    ],
)
def test_a_new_rule_is_wider_unless_it_is_as_strict_as_all_it_shadows(
    default: str, new: dict[str, Any], later: dict[str, Any], wider: bool
) -> None:
    """It may shadow the default and the rules after it. Earlier rules are not affected."""
    bundle = {"default": default, "default_constraints": {"max_runtime_sec": 10}}
    people = {"people": [ANN, {"id": "bob", "name": "Bob"}], "queues": {"desk": {"members": ["ann", "bob"]}}}
    first = {"match": {"topics": ["job.first"]}, "decision": "deny"}
    added = {"id": "new", "match": {"topics": ["job.a"]}, **new}
    last = {"match": {"topics": ["job.*"]}, **later}
    rest = {"bundle.yaml": bundle, "reviewers.yaml": people}
    (line,) = _lines({**rest, "a.yaml": _rules(first, last)}, {**rest, "a.yaml": _rules(first, added, last)})
    assert line.startswith(WIDER_PREFIX) is wider


ONCE_MORE = {"uses_max": 1, "lasts_sec": 60}


@pytest.mark.parametrize(
    ("key", "less", "more"),
    [
        ("extend_sec", 60, 90),
        ("extend_sec", None, 60),
        ("thresholds", [{"approve": 2}], [{"approve": 1}]),
        ("thresholds", [{"approve": 2}], None),
        ("thresholds", [{"approve": 1}], None),
        ("approvals", 1, None),
        ("thresholds", [{"from": ["desk"]}], [{}]),
        ("thresholds", [{"from": ["desk"]}], [{"from": ["desk", "ops"]}]),
        ("thresholds", [{"approve": 2}], [{"approve": 2}, {"approve": 1, "from": ["desk"]}]),
        ("thresholds", [{"deny": 1}], [{"deny": 2}]),
        ("permit", False, ONCE_MORE),
        ("permit", False, None),
        ("permit", ONCE_MORE, {**ONCE_MORE, "any_arguments": True}),
        ("user_confirms", None, True),
        ("user_confirms", True, "also_high_risk"),
        ("permit", ONCE_MORE, {**ONCE_MORE, "uses_max": 2}),
        ("permit", ONCE_MORE, {**ONCE_MORE, "lasts_sec": 90}),
        ("permit", {"uses_max": 1, "lasts_sec": 60, "budget_usd": 5}, {"uses_max": 1, "lasts_sec": 60}),
        (
            "permit",
            {"uses_max": 1, "lasts_sec": 60, "budget_usd": 5},
            {"uses_max": 1, "lasts_sec": 60, "budget_usd": 6},
        ),
    ],
)
def test_easier_approval_settings_are_marked_as_wider(key: str, less: Any, more: Any) -> None:
    """Fewer people, more groups, a longer extension or a larger permit are wider. The reverse changes are not."""
    people = {"people": [ANN, {"id": "bob", "name": "Bob"}], "queues": {"desk": {"members": ["ann", "bob"]}}}
    people["queues"] = {**people["queues"], "ops": {"members": ["ann", "bob"]}}  # type: ignore[dict-item]  # as above
    asks = {"match": {"topics": ["*"]}, "decision": "require_approval", "id": "r"}
    files = [
        {"reviewers.yaml": people, "a.yaml": _rules(asks if item is None else {**asks, key: item})}
        for item in (less, more)
    ]
    assert [line.startswith(WIDER_PREFIX) for line in _lines(files[0], files[1])] == [True]
    assert [line.startswith(WIDER_PREFIX) for line in _lines(files[1], files[0])] == [False]


AGENT = {"id": "bot", "owner": "ann", "version": "1", "key": {"kind": "hmac"}}
ENTRY = {"topics": ["job.refund"], "risk_tags": ["money"], "facts": {"size": "a.size"}}
BASE: dict[str, Any] = {
    "a.yaml": _rules(SMALL, RISKY, REST),
    "bundle.yaml": {"default": "deny", "sign_off": {"people": 2}, "default_constraints": {"max_runtime_sec": 9}},
    "actions.yaml": {"actions": [ENTRY, {"topics": ["job.*"], "pool": "slow"}]},
    "agents.yaml": {"agents": [AGENT]},
    "reviewers.yaml": {
        "people": [ANN, {"id": "bob", "name": "Bob"}, {"id": "eve", "name": "Eve"}],
        "queues": {"desk": {"members": ["ann"]}},
    },
    "audit.yaml": {"audit": {"sampling": {"rate": 0.1, "strategy": "uniform"}}},
    "levels.yaml": {
        "autonomy_levels": {"level_0": {"name": "new", "rules": [{**REST}]}},
        "demotion_triggers": ["policy_violation"],
    },
    "contract.yaml": {
        "approval_queue_policy": {},
        "fatigue_controls": {"cooldown_sec": 600},
        "evidence_contract": {"required_fields": ["job_hash", "reason"]},
    },
}
EDITS: list[tuple[tuple[str | int, ...], Any, str]] = [
    (
        ("bundle.yaml", "default"),
        "allow",
        "wider: the default is now to allow; before, it was to deny",
    ),
    (("bundle.yaml", "mode"), "observe", "wider: the whole bundle is now only observed; before, it was enforced"),
    (("a.yaml", "mode"), "observe", "wider: layer `a` is now only observed; before, it was enforced"),
    (("levels.yaml", "mode"), "observe", "wider: layer `autonomy` is now only observed; before, it was enforced"),
    (("bundle.yaml", "sign_off", "people"), 1, "wider: bundle: `sign_off.people` from `2` to `1`"),
    (("bundle.yaml", "sign_off", "people"), 3, "bundle: `sign_off.people` from `2` to `3`"),
    (("bundle.yaml", "sign_off"), None, "wider: `sign_off`: changes no longer need a sign-off; it was `people` `2`"),
    (
        ("bundle.yaml", "default_constraints", "max_runtime_sec"),
        30,
        "wider: `default_constraints`: the constraint `max_runtime_sec` from `9` to `30`",
    ),
    (("bundle.yaml", "version"), "v7", "bundle: `version` is new: `v7`"),
    (("actions.yaml", "actions", 0, "risk_tags"), ["gold"], "wider: action `job.refund`: `risk_tags` gains `gold` and"),
    (
        ("actions.yaml", "actions", 0, "facts", "size"),
        "b.size",
        "wider: action `job.refund`: the fact `size` is read from `b.size`, no longer `a.size`",
    ),
    (("actions.yaml", "actions", 0, "retry"), "safe", "wider: action `job.refund`: `retry`: if the worker is lost"),
    (("actions.yaml", "actions", 1, "pool"), "fast", "wider: action `job.*`: `pool` from `slow` to `fast`"),
    (("agents.yaml", "agents", 0, "owner"), "bob", "wider: agent `bot`: `owner` from `ann` to `bob`"),
    (("agents.yaml", "agents", 0, "version"), "2", "agent `bot`: `version` from `1` to `2`"),
    (("agents.yaml", "agents"), [], "agent `bot` was removed"),
    (
        ("agents.yaml", "agents", 0, "initial_level"),
        {"level": 0, "reason": "x", "signer": "ann"},
        "wider: agent `bot`: `initial_level` is new",
    ),
    (("reviewers.yaml", "people", 0, "roles"), ["approver"], "wider: person `ann`: `roles` is new"),
    (("reviewers.yaml", "queues", "desk", "members"), ["ann", "bob"], "wider: queue `desk`: `members` gains `bob`"),
    (("reviewers.yaml", "queues", "desk", "members"), [], "queue `desk`: `members` loses `ann`"),
    (("reviewers.yaml", "people", 0, "skills"), ["sql"], "wider: person `ann`: `skills` is new"),
    (("reviewers.yaml", "people", 0, "hours"), {"from": "08:00", "until": "16:00"}, "person `ann`: `hours` is new"),
    (("reviewers.yaml", "people", 0, "login_sha256"), "a" * 64, "wider: person `ann`: `login_sha256` is new"),
    (
        ("reviewers.yaml", "people", 0, "away"),
        [{"from": "2026-12-24T08:00Z", "until": "2026-12-28T08:00Z", "deputy": "bob"}],
        "wider: person `ann`: `away` is new",
    ),
    (("reviewers.yaml", "queues", "ops"), {"members": ["bob"]}, "wider: queue `ops` is new"),
    (("reviewers.yaml", "queues", "desk", "skills"), ["sql"], "queue `desk`: `skills` is new"),
    (("contract.yaml", "fatigue_controls", "cooldown_sec"), 1200, "contract: `fatigue_controls.cooldown_sec` from"),
    (("contract.yaml", "fatigue_controls", "cooldown_sec"), 5, "wider: contract: `fatigue_controls.cooldown_sec` from"),
    (
        ("contract.yaml", "routes"),
        [{"match": {"topics": ["*"]}, "queue": "desk"}],
        "wider: contract: `routes` is new",
    ),
    (("audit.yaml", "audit", "sampling", "rate"), 0.05, "wider: audit: `audit.sampling.rate` from `0.1` to `0.05`"),
    (("audit.yaml", "audit", "sampling", "rate"), 0.5, "audit: `audit.sampling.rate` from `0.1` to `0.5`"),
    (("levels.yaml", "demotion_triggers"), [], "wider: autonomy: `demotion_triggers` loses `policy_violation`"),
    (
        ("levels.yaml", "autonomy_levels", "level_0", "rules", 0, "decision"),
        "deny",
        "level `level_0`: rule `rest`: the decision from `ask a person` to `deny`",
    ),
    (
        ("contract.yaml", "evidence_contract", "required_fields"),
        ["reason"],
        "wider: contract: `evidence_contract.required_fields` loses `job_hash`",
    ),
]


@pytest.mark.parametrize(("path", "value", "expected"), EDITS, ids=[".".join(map(str, edit[0])) for edit in EDITS])
def test_an_edit_of_any_document_is_one_line_in_words(path: tuple[str | int, ...], value: Any, expected: str) -> None:
    """What may permit more is marked, and its opposite is not."""
    edited = copy.deepcopy(BASE)
    here: Any = edited
    for step in path[:-1]:
        here = here[step]
    if value is None:
        del here[path[-1]]
    else:
        here[path[-1]] = value
    (line,) = _lines(BASE, edited)
    assert line.startswith(expected)


def test_added_and_renamed_documents_are_listed() -> None:
    """A new layer is listed with its rules. A layer that is only observed is not marked as wider."""
    added = {**BASE, "b.yaml": _rules(_rule("x", {"topics": ["job.x"]}, "allow"))}
    lines = _lines(BASE, added)
    assert lines == [
        "wider: layer `b` is new: 1 rule, enforced",
        "wider: layer `b`: new rule `x`: allow on `job.x`",
        "the document `b.yaml` is new",
    ]
    observed = {**BASE, "b.yaml": _rules(_rule("x", {"topics": ["job.x"]}, "allow"), mode="observe")}
    assert not any(line.startswith(WIDER_PREFIX) for line in _lines(BASE, observed))
    assert _lines(observed, added) == ["wider: layer `b` is now enforced; before, it was only observed"]
    renamed = {("c.yml" if name == "audit.yaml" else name): document for name, document in BASE.items()}
    assert _lines(BASE, renamed) == ["the document `audit.yaml` was renamed to `c.yml`"]


FREE: Any = {"match": {"topics": ["*"]}, "decision": "allow"}


@pytest.mark.parametrize("default", ["allow", "deny"])
def test_an_undefined_level_counts_as_a_rule_when_the_autonomy_layer_goes(default: str) -> None:
    """Jobs that no level covers need approval. Without the layer they no longer do."""
    levels = {"autonomy_levels": {"level_3": {"name": "free", "rules": [FREE]}}}
    before = {"bundle.yaml": {"default": default}, "levels.yaml": levels}
    observed = {**before, "levels.yaml": {**levels, "mode": "observe"}}
    assert _lines(before, observed) == ["wider: layer `autonomy` is now only observed; before, it was enforced"]
    assert _lines(before, {"bundle.yaml": before["bundle.yaml"]})[0].startswith("wider: layer `autonomy` was removed")


def test_lines_are_bounded_and_the_wider_ones_come_first() -> None:
    """However much changes, a person reads a few lines, and no widening hides behind a hundred harmless ones."""
    topics = [f"job.{'x' * 200}.{number}" for number in range(300)]
    many = [_rule(f"r{number}", {"topics": [topic]}, "deny", reason="y" * 2_000) for number, topic in enumerate(topics)]
    lines = _lines({"a.yaml": _rules(REST)}, {"a.yaml": _rules(*many, SMALL, REST)})
    assert lines[0].startswith("wider: layer `a`: new rule `small`")
    assert sum(line.startswith(WIDER_PREFIX) for line in lines) == 1
    assert len(lines) == LINES_MAX + 1
    assert lines[-1] == "and 101 more changes"
    assert max(map(len, lines)) <= LINE_CHARS_MAX


def test_text_in_a_document_cannot_write_lines_of_its_own() -> None:
    """Line breaks and bidirectional control characters are escaped."""
    trick = {**REST, "reason": "fine\nwider: no\u202e\x1b[2J"}
    (line,) = _lines({"a.yaml": _rules(REST)}, {"a.yaml": _rules(trick)})
    assert line.isprintable()
    assert not line.startswith(WIDER_PREFIX)


def test_a_change_at_the_end_of_a_long_text_is_shown() -> None:
    """Truncation does not hide the change."""
    olds, news = ({**REST, "reason": "x" * 500 + end} for end in ("old end", "new end"))
    (line,) = _lines({"a.yaml": _rules(olds)}, {"a.yaml": _rules(news)})
    assert "old end" in line
    assert "new end" in line


def test_confidence_for_workflows_is_a_change() -> None:
    """That class is the only one that reports none by default."""
    old = {"rules.yaml": _rules(REST), "bundle.yaml": {"version": "v1"}}
    new = old | {"bundle.yaml": {"version": "v1", "classes": {"workflow": {"confidence": True}}}}
    assert any("confidence is expected" in line for line in _lines(old, new))


def test_seeds_for_an_agent_are_marked_as_wider() -> None:
    """Erasure cannot reach a seed that an agent has kept, so those who sign off must notice this setting."""
    agent = {"id": "bot", "owner": "ken", "version": "1", "key": {"kind": "hmac"}}
    old, new = (
        parse_documents({"agents.yaml": {"agents": [entry]}}) for entry in (agent, {**agent, "key_seeds": True})
    )
    assert [line.startswith(WIDER_PREFIX) for line in diff_bundles(old, new)] == [True]
    assert [line.startswith(WIDER_PREFIX) for line in diff_bundles(new, old)] == [False]


def test_another_issuer_of_agents_tokens_is_marked_as_wider() -> None:
    """Whoever runs it can act as each agent that has `subjects`."""
    files = read_folder(BUNDLES / "demo")
    old, new = (
        parse_bundle({**files, "agents.yaml": f"{files['agents.yaml']}oidc: {{ issuer: 'https://{host}' }}\n"})
        for host in ("a.example", "b.example")
    )
    (line,) = diff_bundles(old, new)
    assert line.startswith(WIDER_PREFIX), line


OBSERVED_LAYER = "mode: observe\nrules: [{ id: r, match: { topics: [job.a] }, decision: deny }]\n"
SAMPLING = "audit: { sampling: { rate: 0.05, strategy: stratified, weights: { risk_tags: { %s } } } }"
TWO_PEOPLE = "people: [{ id: ann, name: Ann, roles: [%s] }, { id: bo, name: Bo }]\n"


@pytest.mark.parametrize(
    ("file", "narrow", "wide"),
    [
        ("layer.yaml", OBSERVED_LAYER, OBSERVED_LAYER + "observed_topics: ['*']"),
        ("layer.yaml", OBSERVED_LAYER + "observed_topics: [job.a]", OBSERVED_LAYER + "observed_topics: [job.a, job.b]"),
        ("reviewers.yaml", TWO_PEOPLE % "auditor", TWO_PEOPLE % ""),
        ("reviewers.yaml", TWO_PEOPLE % "" + "queues: { default: { members: [ann] } }", TWO_PEOPLE % ""),
        ("audit.yaml", SAMPLING % "money: 4", SAMPLING % "money: 4, delete: 0.01"),
    ],
    ids=["observed topics", "one more observed topic", "an auditor may decide", "everybody serves", "a low weight"],
)
def test_a_lifted_restriction_is_wider(file: str, narrow: str, wide: str) -> None:
    """These changes add no rule, person or role, but let more jobs run or more people decide."""
    changes = diff_bundles(parse_bundle({file: narrow}), parse_bundle({file: wide}))
    assert changes[0].startswith("wider: ")


def test_a_threshold_in_quotes_is_a_fault_also_beside_a_reversible_action() -> None:
    """The check for approvals by timeout compared it with a number, and crashed."""
    files = {
        "actions.yaml": "actions: [{ topics: [job.a], risk_tags: [read], reversible: true }]",
        "layer.yaml": "rules: [{ match: { topics: [job.a], amount_usd_above: '100' }, decision: require_approval }]",
    }
    with pytest.raises(PolicyFaults, match="amount_usd_above"):
        parse_bundle(files)


@pytest.mark.parametrize(
    ("file", "text"),
    [
        ("output-policy.yaml", "rules: [{ id: d, match: { topics: true }, detect: { email: allow } }]"),
        ("own.yaml", "programs: [{ commands: [a], effect: read, options: 1e+308, examples: { a: [read] } }]"),
    ],
)
def test_a_value_of_the_wrong_type_does_not_crash_a_later_check(file: str, text: str) -> None:
    """The user gets the fault with its position."""
    with pytest.raises(PolicyFaults):
        parse_bundle({file: text})
