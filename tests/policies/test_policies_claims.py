"""An agent's claims, a missing fact, a further layer and an earlier agent's level can only add rules to a judgement."""

from __future__ import annotations

import base64
import json
from typing import Any, Final

import pytest

from sluicegate.policies.rules.evaluate import Judgement, Subject
from sluicegate.policies.rules.windows import remove_from_window
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.policies.snapshot.subject import find_claimed_tags
from sluicegate.schemas.records import EarlierAgent

Json = dict[str, Any]
PAY: Final = "job.pay"
FACTS: Final = {"amount_usd": "amount", "is_new": "new"}
TO_TREASURY: Final = {
    "approval_queue_policy": {},
    "routes": [{"match": {"amount_usd_above": 500}, "queue": "treasury"}],
}


def rule(name: str, decision: str = "require_approval", route: str | None = None, **match: Any) -> Json:
    return {"id": name, "match": {"topics": [PAY], **match}, "decision": decision} | ({"route": route} if route else {})


def compile_policy(**documents: Any) -> CompiledPolicy:
    """A list is a layer of rules."""
    whole = {"actions": {"actions": [{"topics": [PAY], "facts": FACTS}]}} | documents
    files = {
        f"{name}.yaml": json.dumps({"rules": one} if isinstance(one, list) else one) for name, one in whole.items()
    }
    return compile_bundle(parse_bundle(files))


def judge(policy: CompiledPolicy, tags: tuple[str, ...] = (), **facts: Any) -> Judgement:
    """The tag `urgent` rests on the agent's word."""
    return policy.judge(Subject(PAY, tags, "bot", facts=facts, claimed_tags=frozenset(tags) & {"urgent"}))


def list_rules(judgement: Judgement | None) -> list[str]:
    assert judgement is not None
    return sorted(one.layer if one.layer == "default" else one.id for one in judgement.rules)


SMALL: Final = rule("small", "allow", amount_usd_below=101)
LARGE: Final = rule("large", route="treasury", amount_usd_above=100)
NEW: Final = rule("new", route="clerks", is_new=True)
REST: Final = rule("rest")
ANY: Final = rule("any", "allow")


@pytest.mark.parametrize(
    ("layers", "expected"),
    [
        ({"a": [LARGE]}, ["default"]),
        ({"a": [LARGE, SMALL]}, ["large"]),
        ({"a": [LARGE], "b": [ANY]}, ["large"]),
        ({"a": [NEW]}, ["default"]),
        ({"a": [NEW, rule("known", "allow", is_new=False)]}, ["new"]),
        ({"a": [LARGE, SMALL], "b": [NEW]}, ["large", "new"]),
    ],
)
def test_a_missing_fact_gets_the_default_only_if_some_value_would(layers: Json, expected: list[str]) -> None:
    """The default denies, so it hides every other rule where it applies."""
    policy = compile_policy(bundle={"default": "deny"}, **layers)
    assert list_rules(judge(policy, amount_usd=None, is_new=None)) == expected


def test_a_rule_that_may_apply_is_named_unless_the_match_asks_for_the_same() -> None:
    """Otherwise a request would list two rules for one requirement, or lose the treasury."""
    alike = compile_policy(a=[rule("large", amount_usd_above=100), REST])
    assert list_rules(judge(alike, amount_usd=None)) == ["rest"]
    assert list_rules(judge(compile_policy(a=[LARGE, REST]), amount_usd=None)) == ["large", "rest"]


@pytest.mark.parametrize(
    ("tags", "later", "other", "expected"),
    [
        (("urgent",), REST, ANY, ["any", "tagged"]),
        (("money", "urgent"), REST, ANY, ["rest"]),
        (("urgent",), LARGE, ANY, ["large"]),
        (("urgent",), rule("routed", route="clerks"), ANY, ["routed"]),
        (("urgent",), rule("limit", amount_usd_above=100), ANY, ["limit"]),
        (("urgent",), rule("two") | {"approvals": 2}, ANY, ["two"]),
        (("urgent",), LARGE, REST, ["large", "rest"]),
    ],
)
def test_a_claimed_tag_replaces_only_the_fallback_of_an_action_without_tags(
    tags: tuple[str, ...], later: Json, other: Json, expected: list[str]
) -> None:
    """A rule that compares facts or names people is no fallback."""
    policy = compile_policy(a=[rule("tagged", "allow", risk_tags=["urgent"]), later], b=[other])
    assert list_rules(judge(policy, tags, amount_usd=900)) == expected


SURE: Final = rule("sure", "allow", confidence_above=0.9)


@pytest.mark.parametrize(
    ("later", "other", "expected"),
    [(REST, ANY, ["any", "sure"]), (LARGE, ANY, ["large"]), (LARGE, REST, ["large", "rest"])],
)
def test_a_high_confidence_replaces_only_a_fallback(later: Json, other: Json, expected: list[str]) -> None:
    """That also holds for what rules in observe mode would have decided."""
    facts: Json = {"amount_usd": 900, "confidence": 1.0}
    assert list_rules(judge(compile_policy(a=[SURE, later], b=[other]), **facts)) == expected
    observing = compile_policy(a={"mode": "observe", "rules": [SURE, later]}, b=[other])
    assert list_rules(judge(observing, **facts).observed) == expected


def test_a_low_confidence_is_judged_once_by_a_rule_about_high_confidence() -> None:
    """There is no claim to take away."""
    assert list_rules(judge(compile_policy(a=[SURE, LARGE]), amount_usd=900, confidence=0.5)) == ["large"]


CLERKS: Final = rule("clerks", route="clerks")


@pytest.mark.parametrize(
    ("documents", "expected"),
    [
        ({"a": [SMALL], "b": [CLERKS]}, ["clerks", "default"]),
        ({"a": [SMALL, rule("new", is_new=True)], "b": [CLERKS]}, ["clerks", "default"]),
        ({"a": [rule("new", is_new=True)], "b": [CLERKS]}, ["clerks"]),
        ({"a": [SMALL, ANY], "b": [CLERKS]}, ["clerks"]),
        ({"a": [SMALL], "b": [CLERKS], "c": [REST]}, ["clerks", "rest"]),
        ({"a": [SMALL], "b": [CLERKS], "bundle": {"default": "deny"}}, ["clerks"]),
    ],
)
def test_a_rule_with_its_own_people_does_not_replace_the_routes_of_the_default(
    documents: Json, expected: list[str]
) -> None:
    """The default is kept only if another layer relies on it, and no other rule asks the contract's queue."""
    policy = compile_policy(contract=TO_TREASURY, **documents)
    assert list_rules(judge(policy, amount_usd=900, is_new=False)) == expected


def test_a_job_is_also_judged_at_the_level_of_an_earlier_agent() -> None:
    """The rules of both levels then hold the job, each with its own people."""
    by_level = [[ANY], [CLERKS], [rule("treasury", route="treasury")]]
    levels = {f"level_{number}": {"name": f"n{number}", "rules": rules} for number, rules in enumerate(by_level)}
    policy = compile_policy(levels={"autonomy_levels": levels})
    earlier = [EarlierAgent(agent_id="planner", level=1, is_verified=True)]
    subject = policy.bind_to_earlier(Subject(PAY, (), "bot", level=2), earlier)
    assert list_rules(policy.judge(subject)) == ["clerks", "treasury"]


def test_only_the_windows_that_a_topics_rules_use_are_watched() -> None:
    """A job is judged again when one of these opens or closes."""
    between = {"office": {"zone": "UTC", "from": "09:00", "until": "17:00"}}
    policy = compile_policy(bundle={"between": between}, a=[rule("closed", "deny", office=False), LARGE])
    assert [[*policy.get_time_windows(topic)] for topic in (PAY, "job.other")] == [["office"], []]


@pytest.mark.parametrize(("run_by", "claimed"), [("agent", set()), ("worker", {"confined"})])
def test_only_a_hook_is_believed_about_the_sandbox(run_by: str, claimed: set[str]) -> None:
    """A worker's job does not run in the agent's sandbox."""
    action = compile_policy(actions={"actions": [{"topics": [PAY], "run_by": run_by}]}).get_action(PAY)
    assert find_claimed_tags(action, "bot", ["confined"], []) == claimed


def test_an_amount_leaves_only_a_slice_that_still_exists() -> None:
    """An older slice has already left the window."""
    assert [remove_from_window({7: 500}, number, 200) for number in (7, 6)] == [{7: 300}, {7: 500}]


@pytest.mark.parametrize(("sources", "trusts"), [(["adapter"], False), (["adapter", "chat"], True)])
def test_the_adapter_is_no_front_end(sources: list[str], trusts: bool) -> None:
    """Only a front end signs the user's request."""
    actions = {"actions": [{"topics": [PAY], "run_by": "agent", "request_from": sources}]}
    policy = compile_policy(actions=actions, bundle={"front_ends": {"chat": base64.b64encode(bytes(32)).decode()}})
    assert policy.get_action(PAY).trusts_front_end == trusts
