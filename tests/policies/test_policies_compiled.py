"""What a compiled policy answers besides its rules: actions, built-in rules, observe mode, and payload paths."""

from __future__ import annotations

import base64
import json
from typing import Any

import pytest

from sluicegate.policies.rules.declared import ENTRIES_MAX, UNREADABLE, TextFact, iter_values
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.policies.snapshot.subject import accept_session, build_subject, find_place
from sluicegate.schemas.events import Intent, Score
from sluicegate.schemas.paths import ALL_ENTRIES
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.schemas.session import Session

HMAC = {"owner": "ann", "version": "1", "key": {"kind": "hmac"}}
RULES = [
    {"id": name, "match": {"topics": [f"job.{name}"]}, "decision": decision, "reason": name}
    for name, decision in (("allows", "allow"), ("asks", "require_approval"), ("denies", "deny"))
]


def compile_policy(*actions: dict[str, Any], **documents: Any) -> CompiledPolicy:
    documents = {"rules": {"rules": RULES}, "actions": {"actions": [*actions, {"topics": ["job.*"]}]}, **documents}
    return compile_bundle(parse_bundle({f"{name}.yaml": json.dumps(value) for name, value in documents.items()}))


def observe(*topics: str) -> dict[str, Any]:
    rule = {"id": "watch", "match": {"topics": [*topics]}, "decision": "require_approval"}
    return {"mode": "observe", "observed_topics": [*topics], "rules": [rule]}


def judge(policy: CompiledPolicy, topic: str, **fields: Any) -> tuple[str, list[str], str | None]:
    """Return the decision, its rules, and the decision that is only observed."""
    found = policy.judge(Subject(topic=topic, risk_tags=(), agent_id="a", **fields))
    return found.decision, [rule.id for rule in found.rules], found.observed.decision if found.observed else None


@pytest.mark.parametrize(
    ("topic", "fields", "decision", "rules"),
    [
        ("job.allows", {"changed_tool": "h"}, "REQUIRE_APPROVAL", ["tool_changed"]),
        ("job.asks", {"changed_tool": "h"}, "REQUIRE_APPROVAL", ["tool_changed", "asks"]),
        ("job.denies", {"changed_tool": "h"}, "DENY", ["denies"]),
        ("job.allows", {"has_redaction_mark": True}, "DENY", ["redaction_mark"]),
        ("job.denies", {"has_redaction_mark": True}, "DENY", ["denies"]),
        ("job.asks", {"fault": "x"}, "DENY", ["payload_schema"]),
        ("job.denies", {"fault": "x"}, "DENY", ["payload_schema"]),
    ],
)
def test_a_built_in_rule_only_tightens(topic: str, fields: Any, decision: str, rules: list[str]) -> None:
    """Only a broken schema replaces the reason of a denial."""
    found = judge(compile_policy(), topic, **fields)
    assert (found[0], [name.replace("-", "_") for name in found[1]], found[2]) == (decision, rules, None)


def test_a_built_in_denial_drops_the_constraints_and_a_built_in_question_keeps_them() -> None:
    """Both give their own reason."""
    rule = {"match": {"topics": ["*"]}, "decision": "allow_with_constraints", "constraints": {"max_runtime_sec": 5}}
    policy = compile_policy(rules={"rules": [rule]})
    asked, denied = (policy.judge(Subject("job.x", (), "a", **one)) for one in ({"changed_tool": "h"}, {"fault": "x"}))  # type: ignore[arg-type]
    assert (asked.constraints, denied.constraints) == ({"max_runtime_sec": 5}, {})
    assert (asked.reason.startswith("The tool's definition"), denied.reason.endswith("x")) == (True, True)


@pytest.mark.parametrize("fields", [{"changed_tool": "h"}, {"has_redaction_mark": True}, {"fault": "x"}])
def test_a_built_in_rule_is_only_observed_where_its_topic_or_its_agent_is(fields: Any) -> None:
    """Beside an observed layer that does not list the topic, it is enforced and observed."""
    stricter = "REQUIRE_APPROVAL" if "changed_tool" in fields else "DENY"
    by_topic, by_mode = compile_policy(watch=observe("job.allows")), compile_policy(bundle={"mode": "observe"})
    assert [judge(policy, "job.allows", **fields)[::2] for policy in (by_topic, by_mode)] == [("ALLOW", stricter)] * 2
    beside = compile_policy(watch={"mode": "observe", "rules": observe("job.allows")["rules"]})
    assert judge(beside, "job.allows", **fields)[::2] == (stricter, stricter)


def test_an_observed_topic_runs_by_default_and_keeps_the_fields_of_a_wider_entry() -> None:
    """An entry that also covers other topics is enforced."""
    schema = {"payload_schema": {"type": "object"}}
    own, wide = {"topics": ["job.new.own"], **schema}, {"topics": ["job.new.*", "job.old"], **schema}
    policy = compile_policy(own, wide, watch=observe("job.new.*"))
    assert [judge(policy, topic)[0] for topic in ("job.new.x", "job.old")] == ["ALLOW", "REQUIRE_APPROVAL"]
    observed = ["payload_schema" in policy.get_action(topic).observed_fields for topic in ("job.new.own", "job.new.x")]
    assert observed == [True, False]


def test_output_review_is_observed_with_its_topic_unless_the_folder_has_its_own_policy() -> None:
    """For a class of agents in observe mode it always is."""
    classes = {"classes": {"trial": {"mode": "observe"}, "real": {"mode": "enforce"}}}
    agents = {"agents": [{"id": name, "class": name, **HMAC} for name in ("trial", "real")]}
    policy = compile_policy(watch=observe("job.new"), bundle=classes, agents=agents)
    pairs = (("job.new", "real"), ("job.old", "real"), ("job.old", "trial"))
    assert [policy.is_review_observed(*pair) for pair in pairs] == [True, False, True]


@pytest.mark.parametrize(
    ("fields", "only_reads", "failures_count"),
    [
        ({}, False, True),
        ({"risk_tags": ["read"]}, True, False),
        ({"risk_tags": ["read", "write"]}, False, True),
        ({"risk_tags": ["read"], "failures_count": True}, True, True),
    ],
)
def test_failures_count_unless_an_action_only_reads(fields: Any, only_reads: bool, failures_count: bool) -> None:
    """Its entry can say otherwise."""
    action = compile_policy({"topics": ["job.x"], **fields}).get_action("job.x")
    assert (action.only_reads, action.failures_count) == (only_reads, failures_count)


def test_an_action_takes_each_field_from_the_first_entry_that_has_it() -> None:
    """Without one it has the default."""
    fields = {"title": "Do {it}", "stakes": ["it"], "phrases": True, "retry": "safe", "retry_identity": ["it"]}
    policy = compile_policy({"topics": ["job.x"], "run_by": "agent", "request_from": ["adapter"], **fields})
    full, empty = policy.get_action("job.x"), policy.get_action("job.y")
    assert (full.phrases, full.retry_safe, full.audience, full.request_from) == (True, True, "agent", ("adapter",))
    assert (empty.phrases, empty.retry_safe, empty.audience, empty.request_from) == (False, False, None, ())
    assert (full.retry_identity, empty.retry_identity, empty.title) == ((("it",),), (), None)
    assert full.title is not None
    title = full.title.render({"it": "now"})
    assert title is not None
    assert title.stakes == ("now",)


def test_only_an_agent_that_runs_a_call_says_where() -> None:
    """A worker's call runs in the folder that the policy names."""
    own = {"topics": ["job.own"], "run_by": "agent", "workspace": "adapter", "effects": {"path": "read_path"}}
    policy = compile_policy(own, {"topics": ["job.far"], "workspace": "/srv/far", "targets": {"to": "text"}})
    session = Session(workspace="/home/a/shop", cwd="/home/a/shop/src")
    places = [find_place(policy.get_action(topic), session) for topic in ("job.own", "job.far")]
    assert [(place.workspace, place.cwd) for place in places] == [
        ("/home/a/shop", "/home/a/shop/src"),
        ("/srv/far",) * 2,
    ]
    assert [policy.get_action(topic).reads_arguments for topic in ("job.own", "job.far", "job.x")] == [
        True,
        True,
        False,
    ]


def test_a_topic_gets_the_conditions_of_its_rules_whose_facts_it_has() -> None:
    """The agent's owner is known for every topic."""
    rules = [
        {"match": {"topics": ["job.a", "job.b"], "to": {"one_of": ["x"]}}, "decision": "deny"},
        {"match": {"topics": ["job.c"], "to": {"one_of": ["x"]}}, "decision": "deny"},
        {"match": {"topics": ["job.b"], "agent_owner": {"one_of": ["ann"]}}, "decision": "allow"},
    ]
    action = {"topics": ["job.a", "job.d"], "facts": {"to": {"path": "to", "kind": "text"}}}
    policy = compile_policy(action, rules={"rules": rules}, agents={"agents": [{"id": "a", **HMAC}]})
    facts = [[one.condition.fact for one in policy.get_conditions(f"job.{name}")] for name in "abda"]
    assert facts == [["to"], ["agent_owner"], [], ["to"]]
    subjects = [
        build_subject(policy, topic="job.b", agent_id=name, risk_tags=(), payload={}, confidence=None) for name in "az"
    ]
    assert [subject.facts[policy.get_conditions("job.b")[0].name] for subject in subjects] == [True, None]


@pytest.mark.parametrize(("highest", "tiers"), [("none", []), ("low", ["low"]), ("high", ["low", "medium", "high"])])
def test_chat_decides_only_about_jobs_and_up_to_its_tier(highest: str, tiers: list[str]) -> None:
    """Never about an output or an audit."""
    policy = compile_policy(bundle={"chat_tier_max": highest})
    assert [tier for tier in ("low", "medium", "high") if policy.may_decide_in_chat("intent", tier)] == tiers
    assert not policy.may_decide_in_chat("output", "low")


def test_the_keys_of_rules_include_those_of_autonomy_levels() -> None:
    """A permit under such a rule would otherwise end at once."""
    levels = {"autonomy_levels": {"level_0": {"name": "first", "rules": RULES[:1]}}}
    assert len(compile_policy(autonomy=levels).rule_keys) == len(compile_policy().rule_keys) + 1


def test_facts_about_other_agents_are_named_for_their_topics() -> None:
    """A sum over the agent itself is not among them."""
    tests = {"done_before": True, "count_24h_above": 1, "count_24h_over_owner_above": 1, "retry_count_above": 1}
    policy = compile_policy(rules={"rules": [{"match": {"topics": ["job.a"], **tests}, "decision": "deny"}]})
    assert [policy.get_cross_agent_facts(topic) for topic in ("job.a", "job.b")] == [
        {"done_before", "count_24h_over_owner"},
        set(),
    ]


def test_a_web_host_is_known_by_name_only_without_a_sign_off() -> None:
    """It reports logins only if its entry says so, and only of the provider that the policy names."""
    issuer = "https://login.example"
    reviewers = {
        "people": [{"id": "ann", "name": "Ann", "roles": ["lead"], "subject": "none"}],
        "oidc": {"issuer": issuer, "client_id": "gate"},
        "pages": {"office": {"oidc": True}, "kiosk": {"may_pause": True}},
    }
    free, signed = (compile_policy(reviewers=reviewers, bundle=one) for one in ({}, {"sign_off": {"roles": ["lead"]}}))
    asked = (
        ("id", "office", issuer),
        ("office", "other", issuer),
        ("id", "kiosk", issuer),
        ("id", "office", "https://x"),
    )
    assert [free.can_report_logins(*one) for one in asked] == [True, True, False, False]
    assert [signed.can_report_logins(*one) for one in asked] == [False, True, False, False]
    assert not compile_policy().can_report_logins(*asked[0])


@pytest.mark.parametrize(
    ("payload", "steps", "expected"),
    [
        ({"a": [1, 2]}, ("a",), [1, 2]),
        ({"a": 1}, ("a", ALL_ENTRIES), [1]),
        ({"a": 1}, ("a", ALL_ENTRIES, "b"), [UNREADABLE]),
        ({"a": {ALL_ENTRIES: {"b": 1}}}, ("a", ALL_ENTRIES, "b"), [UNREADABLE]),
        ({"a": [{"b": 1}, {}]}, ("a", ALL_ENTRIES, "b"), [1]),
        ({"a": [1, 2]}, ("a", 1), [2]),
        ({"a": [1, 2]}, ("a", 2), []),
        ({"a": {"b": 1}}, ("a", 0), [UNREADABLE]),
        ({"a": [1]}, ("a", "b"), [UNREADABLE]),
        ({"a": None}, ("a", "b"), []),
    ],
)
def test_a_path_tells_what_is_absent_from_what_has_another_shape(payload: Any, steps: Any, expected: Any) -> None:
    """A single value counts as a list of one, but only at the end."""
    assert [value for _, value in iter_values(payload, steps)] == expected


def test_a_text_fact_is_unreadable_above_its_limit_or_without_its_condition() -> None:
    """The limit counts values, and the addresses in them."""
    fact = TextFact(("to",), "email", only_if=((("kind",), "mail"),))

    def read(values: list[str], kind: str = "mail") -> tuple[Any, ...]:
        return tuple(fact.extract({"to": values, "kind": kind}, None, "~").entries)

    one, two = "a@b.example", "a@b.example, c@d.example"
    assert read([one] * ENTRIES_MAX) == (one,) * ENTRIES_MAX
    assert [read([one] * (ENTRIES_MAX + 1)), read([two] * ENTRIES_MAX), read([one], "fax")] == [(None,)] * 3


def test_a_quotation_has_a_secret_if_review_would_change_it() -> None:
    """Permits and suggestions then leave it out."""
    token = "ghp_" + "a1B2c3D4e5F6g7H8i9J0k1L2m3N4o5P6q7R8"
    assert [compile_policy().has_secret(value) for value in ("git push", {"key": token})] == [False, True]


def test_risk_tags_only_matches_all_of_its_tags_together() -> None:
    """It stops matching with one more."""
    rule = {"id": "r", "match": {"risk_tags_only": ["read", "write"]}, "decision": "allow"}
    policy = compile_policy(rules={"rules": [rule]})
    decisions = [policy.judge(Subject("job.x", tags, "a")).decision for tags in (("read", "write"), ("prod", "read"))]
    assert decisions == ["ALLOW", "REQUIRE_APPROVAL"]


def test_a_signed_request_counts_for_nothing_where_no_front_end_is_named() -> None:
    """The adapter's words stay as they are."""
    policy = compile_policy({"topics": ["job.x"], "run_by": "agent", "request_from": ["adapter"]})
    payload = wrap_unencrypted(b"{}", bytes(16))
    intent = Intent(
        job_id="j", agent_id="a", agent_version="1", topic="job.x", payload=payload, job_hash="", tenant="t"
    )
    assert accept_session(policy, intent, Session(request="pay Ann", signed_request="x"), 0) == Session(
        request="pay Ann"
    )


def test_the_conditions_of_a_topic_are_found_once() -> None:
    """Every decision needs them."""
    policy = compile_policy(rules={"rules": [{"match": {"agent": {"one_of": ["a"]}}, "decision": "deny"}]})
    assert policy.get_conditions("job.x") is policy.get_conditions("job.x")


def test_a_ticket_system_speaks_only_for_the_people_of_its_entry() -> None:
    """One that is not listed speaks for nobody."""
    reviewers = {"people": [{"id": "ann", "name": "Ann"}], "ticket_systems": {"helpdesk": {"people": ["ann"]}}}
    policy = compile_policy(reviewers=reviewers)
    assert [list(policy.get_ticket_entry("id", name).people) for name in ("helpdesk", "other")] == [["ann"], []]


@pytest.mark.parametrize(
    ("value", "expected"), [("A-17", ["order:A-17"]), (17, ["order:17"]), ("two words", []), (True, []), (1.5, [])]
)
def test_only_an_id_or_a_whole_number_is_a_reference(value: Any, expected: list[str]) -> None:
    """The log keeps it readable for good."""
    policy = compile_policy({"topics": ["job.asks"], "references": {"order": "order"}})
    assert policy.get_action("job.asks").read_references({"order": value}) == expected


@pytest.mark.parametrize(("pools", "decision"), [(["mail"], "ALLOW"), (["deploy"], "DENY")])
def test_an_agent_uses_only_its_own_pools(pools: list[str], decision: str) -> None:
    """The rule itself allows the job."""
    agents = {"agents": [{"id": "a", "pools": pools, **HMAC}]}
    actions = ({"topics": ["job.allows"], "pool": "mail"}, {"topics": ["job.asks"], "pool": "deploy"})
    assert judge(compile_policy(*actions, agents=agents), "job.allows")[0] == decision


@pytest.mark.parametrize("changed", [None, "name", "terms_digest", "rule"])
def test_a_models_score_belongs_to_one_model_and_one_rule(changed: str | None) -> None:
    """Another model, prompt or rule must earn its authority again."""
    model = {"id": "screener", "model": "openai:small", "public_key": base64.b64encode(b"k" * 32).decode()}
    policy = compile_policy(reviewers={"people": [], "models": [model]})
    fields: Any = {"name": "screener", "terms_digest": policy.desk.models["screener"].digest}
    fields["rule"] = min(policy.rule_keys)
    if changed:
        fields[changed] = "other"
    assert policy.is_score_current(Score(kind="model", status="trusted", **fields)) == (changed is None)
