"""Rules on text, paths, URLs and addresses: what they decide, and what the commands for authors say about them."""

from __future__ import annotations

import json
from typing import Any, Final

import jsonschema
import pytest
import yaml

from sluicegate.files.descriptions import collect_descriptions
from sluicegate.policies.authoring.editor_schema import KINDS, build_editor_schema
from sluicegate.policies.authoring.explain import explain
from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.intents import IntentDocument
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_bundle
from tests.support.project_sources import ROOT

FACTS: Final = {
    "name": {"path": "name", "kind": "text"},
    "file": {"path": "file", "kind": "path"},
    "link": {"path": "link", "kind": "url"},
    "to": {"path": "to", "kind": "email"},
    "cc": {"path": "cc", "kind": "email", "optional": True},
    "files": {"path": "edits[*].file", "kind": "path"},
    "size": "size",
}
AGENT: Final = {"id": "helper", "owner": "rosa", "version": "1", "key": {"kind": "hmac"}, "class": "coding"}


def build(*rules: tuple[dict[str, Any], str], staff: Any = ("example.com",)) -> Bundle:
    documents = {
        "actions.yaml": {"actions": [{"topics": ["job.*"], "facts": FACTS, "workspace": "/home/dev/shop"}]},
        "agents.yaml": {"agents": [AGENT]},
        "names.yaml": {"lists": {"staff": staff}},
        "rules.yaml": {"rules": [{"match": match, "decision": decision} for match, decision in rules]},
    }
    return parse_bundle({name: json.dumps(document) for name, document in documents.items()})


def decide(bundle: Bundle, payload: dict[str, Any]) -> Any:
    intent = IntentDocument(job_id="j", agent_id="helper", topic="job.a", payload=payload)
    return explain(bundle, compile_bundle(bundle), intent, {})


IN_SHOP: Final = {"file": {"under": ["~/shop"]}}
IN_DOCS: Final = {"link": {"in_domain": ["example.com"]}}
IN_API: Final = {"link": {"under": ["https://example.com/api"]}}
ALL_STAFF: Final = {"to": {"every": {"in_domain": "staff"}}}
CC_STAFF: Final = {"cc": {"every": {"in_domain": "staff"}}}
CASES: Final[list[tuple[dict[str, Any], Any, bool | None]]] = [
    *[({"name": {"one_of": ["prod"]}}, value, holds) for value, holds in (
        ("prod", True), ("dev", False), ("PROD", None), (" pro\u200bd", None), (7, None), (None, None),
        (["prod", "a"], None),
    )],
    ({"name": {"none_of": ["prod"]}}, "Prod", None),
    ({"name": {"pattern": "fix/.*", "not_pattern": ".*main"}}, "fix/a", True),
    ({"name": {"pattern": "ls .*"}}, "ls a\nrm b", None),
    ({"name": {"pattern": "fix"}}, "fix/a", False),
    *[(IN_SHOP, value, holds) for value, holds in (
        ("/home/dev/shop/a", True), ("src//./a", True), ("~/shop/a/../b", True), ("../shop-live/a", False),
        ("/home/dev/shop/../.ssh", False), ("/home/dev/SHOP/a", None), ("/Users/ann/shop", None),
        ("a\\..\\..\\b", None), ("a\0", None), ("$HOME/a", None), ("~root/a", None), ("", None),
        ("/proc/self/root/etc", None), ("/home/dev/sh*/a", None), ("{..,a}/b", None), ("app/[id].tsx", True),
    )],
    *[(IN_DOCS, value, holds) for value, holds in (
        ("HTTPS://Docs.Example.com.:443/a", True), ("https://ann:x@example.com", True), ("example.com/a", True),
        ("https://example.com@evil.net/", False), ("https://example.com.evil.net", False),
        ("https://notexample.com", False), ("https://ex\u0430mple.com", False),
        ("https://evil.net#@example.com", False), ("https://evil.net\\@example.com", None),
        ("https://a@b@example.com", None), ("https://exa mple.com", None), ("http://0x7f.1", None),
        ("https://ex%61mple.com", None), ("javascript://example.com/%0aalert(1)", None),
    )],
    *[(IN_API, value, holds) for value, holds in (
        ("https://example.com/api/a?b", True), ("https://example.com/api/%2e%2e/admin", False),
        ("https://example.com/apis", False), ("https://example.com:8443/api", False), ("http://example.com/api", None),
        ("https://example.com/api/..%2Fadmin", None), ("https://example.com/;/api;a", None),
        ("https://example.com/api%2Fa", None),
    )],
    ({"link": {"one_of": ["https://example.com/a"]}}, "https://example.com/a?#b", None),
    *[(ALL_STAFF, value, holds) for value, holds in (
        ('"Doe, Ann" <Ann@Example.com>; bo@mail.example.com', True), (["ann@example.com"], True),
        ("ann@example.com, eve@evil.net", False), ("Example.com <eve@evil.net>", False),
        ("ann@example.com <eve@evil.net>", None), ("ann@example.com\nBcc: eve@evil.net", None),
        ("eve%evil.net@example.com", None), ([], None), (None, None), (["ann@example.com", 1], None),
        (["eve@evil.net", 1], False),
    )],
    ({"to": {"any": {"one_of": ["ceo@example.com"]}}}, ["a@b.net", "CEO@example.com"], True),
    ({"to": {"any": {"one_of": ["ceo@example.com"]}}}, "ceo+x@example.com", None),
    (CC_STAFF, None, True), (CC_STAFF, [], True), (CC_STAFF, {}, None),
    ({"cc": {"any": {"in_domain": "staff"}}}, None, False),
    *[({"cc": {"absent": True}}, value, holds) for value, holds in ((None, True), ("a@b.net", False), ("a@", None))],
    ({"agent": {"one_of": ["helper"]}}, "other", True),
    ({"agent_class": {"none_of": ["coding"]}}, None, False),
    ({"agent_owner": {"pattern": "r.*"}}, None, True),
]  # fmt: skip


@pytest.mark.parametrize(("match", "value", "holds"), CASES)
def test_a_condition_holds_or_not_or_is_missing(match: dict[str, Any], value: Any, holds: bool | None) -> None:
    """What is missing neither allows nor escapes a denial."""
    payload = {next(iter(match)): value}
    allowing = decide(build((match, "allow")), payload)
    denying = decide(build((match, "deny"), ({"topics": ["*"]}, "allow")), payload)
    assert [fact.value for fact in allowing.facts if fact.source == "condition"] == [holds]
    assert (allowing.decision == "ALLOW", denying.decision == "DENY") == (holds is True, holds is not False)
    assert allowing.steps[0].rules[0].outcome == {True: "matched", False: "failed", None: "open"}[holds]


def test_entries_inside_a_list_of_objects_count() -> None:
    """A list of another shape is unreadable."""
    bundle = build(({"files": {"every": {"under": ["~/shop/src"]}}}, "allow"))
    edits: list[Any] = [
        [{"file": "src/a"}, {"file": "src/b"}],
        [{"file": "src/a"}, {"file": "b"}],
        [{"file": "src/a"}, "b"],
    ]
    assert [decide(bundle, {"edits": entries}).decision == "ALLOW" for entries in edits] == [True, False, False]


@pytest.mark.parametrize(
    ("match", "message"),
    [
        ({"to": {"in_domain": "staff"}}, "can have several entries"),
        ({"link": {"in_domain": "example.com"}}, "there is no list `example.com`"),
        ({"link": {"in_domain": ["https://example.com"]}}, "is not a valid domain"),
        ({"file": {"under": ["src"]}}, "is not a valid path"),
        ({"file": {"under": ["/etc/*"]}}, "is not a wildcard"),
        ({"name": {"under": ["/a"]}}, "does not apply to `name`"),
        ({"name": {"oneof": ["a"]}}, "unknown key `oneof`"),
        ({"name": {"pattern": "(?=a)"}}, "RE2"),
        ({"name": {"one_of": []}}, "takes a list"),
        ({"name": {}}, "is empty"),
        ({"name": "prod"}, "is a text fact"),
        ({"name_above": 1}, "is a text fact"),
        ({"agent": ["helper"]}, "is a text fact"),
        ({"size": {"one_of": ["1"]}}, "is not a text fact"),
    ],
)
def test_a_wrong_condition_is_an_error(match: dict[str, Any], message: str) -> None:
    """It says what is wrong."""
    with pytest.raises(PolicyFaults) as raised:
        build((match, "deny"))
    assert [message in fault.message for fault in raised.value.faults] == [True], raised.value.faults


@pytest.mark.parametrize(
    ("fact", "wide", "narrow"),
    [
        ("file", {"under": ["/srv"]}, {"under": ["/srv/shop"]}),
        ("name", {"none_of": ["a"]}, {"none_of": ["a", "b"]}),
        ("link", {"in_domain": ["example.com"]}, {"in_domain": ["a.example.com"], "pattern": ".*x"}),
    ],
)
def test_a_rule_behind_a_wider_condition_is_never_used(fact: str, wide: Any, narrow: Any) -> None:
    """In the other order both are used."""
    build(({fact: narrow}, "deny"), ({fact: wide}, "allow"))
    with pytest.raises(PolicyFaults, match="never used"):
        build(({fact: wide}, "allow"), ({fact: narrow}, "deny"))


def test_likely_mistakes_are_warned_of() -> None:
    """One colleague among strangers, a mistyped owner, and targets that no rule looks at."""
    bundle = build(({"to": {"any": {"in_domain": "staff"}}}, "allow"), ({"agent_owner": {"one_of": ["rossa"]}}, "deny"))
    assert [fault.fix for fault in bundle.warnings] == ["write `every`", "did you mean `rosa`?"]
    texts = {
        "actions.yaml": "actions: [{ topics: [job.a], targets: { to: email } }]",
        "a.yaml": "rules: [{ match: { topics: [job.a] }, decision: allow }]",
    }
    assert ["`unknown_target`" in fault.message for fault in parse_bundle(texts).warnings] == [True]


def test_differences_say_which_change_allows_more() -> None:
    """For values in a rule, and for a named list."""
    few, more = (build(({"name": {"one_of": names}}, "allow")) for names in (["a"], ["a", "b"]))
    assert diff_bundles(few, more)[0].startswith(
        "wider: layer `rules`: rule `rules/0`: `name`: `one_of` gains `b`, so it matches more"
    )
    assert not diff_bundles(more, few)[0].startswith("wider")
    for decision, gain_widens in (("allow", True), ("deny", False)):
        few, more = (build((ALL_STAFF, decision), staff=names) for names in (["a.com"], ["a.com", "b.com"]))
        assert diff_bundles(few, more) == ("wider: " * gain_widens + "list `staff` gains `b.com`",)
        assert diff_bundles(more, few) == ("wider: " * (not gain_widens) + "list `staff` loses `b.com`",)


def test_the_published_schema_is_current_and_fits_every_shipped_file() -> None:
    """`make reference` writes it. It refuses a mistyped key."""
    schema = build_editor_schema(collect_descriptions(*KINDS))
    assert json.loads((ROOT / "docs/policy.schema.json").read_text()) == schema
    validator = jsonschema.Draft202012Validator(schema)
    patterns = ("policies/bundles/*/*.yaml", "policies/bundles/*/cases/*.yaml", "policies/programs/*.yaml")
    files = [file for pattern in patterns for file in ROOT.glob(pattern)]
    assert [str(file) for file in files if not validator.is_valid(yaml.safe_load(file.read_text()))] == []
    assert not validator.is_valid({"rules": [{"match": {"to": {"every": {"in_domian": []}}}, "decision": "allow"}]})
