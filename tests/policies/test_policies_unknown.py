"""The policy check reports unknown names, and requests that nobody can approve."""

from __future__ import annotations

import re

import pytest

from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.parsing.patterns import Glob, can_overlap
from sluicegate.policies.snapshot.load import parse_bundle, parse_documents

ACTIONS = 'actions: [{ topics: ["job.pay.*"], risk_tags: [finance] }]\n'
PEOPLE = """\
people:
  - { id: ken, name: Ken }
  - { id: mei, name: Mei }
queues: { releases: { members: [ken] }, all: { members: [ken, mei] } }
"""
AGENTS = 'agents: [{ id: deployer, owner: ken, version: "1", key: { kind: hmac } }]\n'


def rule(match: str, more: str = "") -> str:
    return f"rules:\n  - {{ id: r, match: {{ {match} }}, decision: require_approval{more} }}\n"


def warnings(**files: str) -> list[str]:
    """The warnings about a bundle, each with its place."""
    return [str(fault) for fault in parse_bundle({f"{name}.yaml": text for name, text in files.items()}).warnings]


@pytest.mark.parametrize(
    ("match", "says"),
    [
        (
            'topics: ["job.pya.out"]',
            "rules.yaml:2:32: warning: no action in actions.yaml has a topic like `job.pya.out`",
        ),
        ("risk_tags: [finanse]", "has the tag `finanse`, so only an agent can add it; did you mean `finance`?"),
        ("risk_tags_all: [finance, x-ray]", "has the tag `x-ray`, so only an agent can add it; add an action"),
    ],
)
def test_a_name_that_nobody_knows_is_warned_of(match: str, says: str) -> None:
    """With its line and column, and the nearest name."""
    (actual,) = warnings(rules=rule(match), actions=ACTIONS)
    assert says in actual


@pytest.mark.parametrize("match", ['topics: ["job.pay.out", "job.*", "*"]', "risk_tags: [finance, prod]"])
def test_known_or_common_names_get_no_warning(match: str) -> None:
    """A pattern that may fit an action, and tags that agents usually add."""
    assert warnings(rules=rule(match), actions=ACTIONS) == []


def test_without_actions_nothing_is_unknown() -> None:
    """The article's files name no actions."""
    assert warnings(rules=rule('topics: ["job.pya.out"], risk_tags: [mony]')) == []


@pytest.mark.parametrize("one", ["a.*", "*.b", "a.*.b", "a.b", "*", "b.*"])
@pytest.mark.parametrize("topic", ["a.b", "a.x.b", "b.a"])
def test_patterns_that_match_a_common_topic_overlap(one: str, topic: str) -> None:
    """No warning about a rule that can apply."""
    if Glob(one).matches(topic):
        assert can_overlap(one, topic)
        assert can_overlap(one, topic[:2] + "*")


def test_a_request_that_only_the_owner_could_approve_is_warned_of() -> None:
    """Nobody approves a job of their own agent."""
    (actual,) = warnings(rules=rule('topics: ["*"]', ", route: releases"), reviewers=PEOPLE, agents=AGENTS)
    assert "only `ken` can decide in `releases`, and owns `deployer`" in actual
    assert warnings(rules=rule('topics: ["*"]', ", route: all"), reviewers=PEOPLE, agents=AGENTS) == []


@pytest.mark.parametrize(
    ("files", "says"),
    [
        (
            {"rules": rule('topics: ["*"]', ", route: all, approvals: 3"), "reviewers": PEOPLE},
            "3 people must approve, but only 2 can decide in `all`",
        ),
        (
            {
                "rules": rule('topics: ["*"]'),
                "reviewers": 'people: [{ id: ken, name: K, hours: { zone: CEST, from: "08:00", until: "16:00" } }]\n',
            },
            "there is no time zone `CEST`",
        ),
    ],
)
def test_an_impossible_setting_is_an_error_only_in_policy_files(files: dict[str, str], says: str) -> None:
    """A policy that is already active keeps working: only texts are checked, not documents from the log."""
    with pytest.raises(PolicyFaults) as caught:
        warnings(**files)
    assert says in str(caught.value)
    import yaml

    parse_documents({f"{name}.yaml": yaml.safe_load(text) for name, text in files.items()})


MARKED = {
    "actions": """actions:
- { topics: [job.pay.out], risk_tags: [finance, <prod>], category: billing, pool: bank, facts: { <amount_usd>: a } }
- { topics: ["job.pay.*"], risk_tags: [<finance>], category: <billing>, pool: <bank> }
- { topics: [<job.pay.out>], title: Pay }""",
    "agents": """agents:
- { id: helpdesk, owner: <rosa>, version: "1", key: { kind: hmac }, class: trial, pools: [<bank>] }
- { id: <workflow/refund>, owner: rosa, version: "1", key: { kind: hmac }, class: <trial>,
    initial_level: { level: 0, reason: new, signer: <rosa>, domains: { <pay>: 0 } } }""",
    "bundle": "classes: { <trial>: {} }\nsign_off: { roles: [<security>] }\nbreak_glass: { role: <lead>, max_sec: 60 }",
    "reviewers": """people:
- { id: rosa, name: R, roles: [security, lead, <operator>], skills: [german] }
- { id: mei, name: M, roles: [<security>], skills: [<german>] }
queues: { fin: { members: [<rosa>, mei] }, abroad: { skills: [<german>], escalates_to: <fin> } }""",
    "rules": """rules:
- { match: { topics: [<job.pay.out>], risk_tags_only: [<finance>] }, decision: deny }
- { match: { risk_tags: [<finance>] }, decision: require_approval, route: <fin>, thresholds: [{ from: [<lead>] }] }""",
    "levels": """autonomy_levels:
  { level_0: { name: N, rules: [{ match: { topics: [<job.pay.out>] }, decision: deny }] } }
domains: { pay: [<job.pay.out>] }
demotion_triggers: [{ trigger: safety_incident, to_level: 0 }]
promotion_criteria: { min_successful_actions: 9, max_error_rate: 0.1, review_period_days: 1,
  requires_human_sign_off: true, topics: [<job.pay.out>] }""",
    "audit": """audit:
  sampling: { rate: 0.1, strategy: stratified, weights: { risk_tags: { <finance>: 2 } } }
  mandatory: [{ match: { topics: [<job.pay.out>], risk_tags_all: [<finance>] } }]
  routing: { <billing>: <fin>, <default>: fin }
  escalation: <fin>""",
    "contract": """approval_queue_policy: {}
routes: [{ match: { topics: [<job.pay.out>] }, agents: [<helpdesk>, "help*"], queue: <fin> }]
routing: { <billing>: <fin> }""",
    "output-policy": "rules: [{ match: { topics: [<job.pay.out>] }, detect: { <email>: allow } }]\ndefault: {}",
    "refund": """name: refund
trigger: refund.asked
agents: [<helpdesk>]
steps: { pay: { type: action, topic: <job.pay.out>, risk_tags: [<finance>] } }""",
}
"""A sound policy. Each name that has to agree with another place is in angle brackets."""
SOUND = {stem: re.sub("[<>]", "", text) for stem, text in MARKED.items()}


@pytest.mark.parametrize(
    ("stem", "mark"), [(stem, mark) for stem, text in MARKED.items() for mark in re.finditer("<(.+?)>", text)]
)
def test_every_mistyped_name_is_reported(stem: str, mark: re.Match[str]) -> None:
    """In its own line, with the name that was meant."""
    before, name, after = MARKED[stem][: mark.start()], mark[1], MARKED[stem][mark.end() :]
    try:
        faults = warnings(**SOUND | {stem: re.sub("[<>]", "", before + name[:-2] + name[-1] + name[-2] + after)})
    except PolicyFaults as error:
        faults = str(error).splitlines()
    place = f"{stem}.yaml:{len(before.splitlines())}:"
    assert any(place in fault and f"did you mean `{name}`" in fault for fault in faults), faults


def test_a_sound_policy_has_no_warning_and_an_undefined_level_has_one() -> None:
    """Levels are numbers, so they have no typing error of the kind above."""
    assert warnings(**SOUND) == []
    (warning,) = warnings(**SOUND | {"levels": SOUND["levels"].replace("to_level: 0", "to_level: 7")})
    assert "defines no `level_7`" in warning


@pytest.mark.parametrize(("one", "other"), [("job.pya.*", "job.pay.*"), ("*.raed", "*.read")])
def test_different_patterns_of_equal_length_do_not_overlap(one: str, other: str) -> None:
    """Two swapped letters keep the length."""
    assert not can_overlap(one, other)


PAY = "actions: [{ topics: [job.pay] }, { topics: [job.buy], facts: { amount_usd: total } }]"
ASK = rule("topics: [job.pay]")


def people(ken: str = "", more: str = "") -> str:
    return f"people: [{{ id: ken, name: Ken, {ken} }}, {{ id: mei, name: Mei }}]\n{more}"


@pytest.mark.parametrize(
    ("files", "says"),
    [
        ({"reviewers": people("roles: [admin]")}, "nothing asks for the role `admin`, so it has no effect"),
        ({"reviewers": people("skills: [sql]")}, "nothing asks for the skill `sql`, so it has no effect"),
        ({"reviewers": people(more="read_all_roles: [legal]")}, "nobody in reviewers.yaml has the role `legal`"),
        ({"probes": "probes: { results_shown_to: [lead] }"}, "nobody in reviewers.yaml has the role `lead`"),
        (
            {"reviewers": people(more="queues: { desk: { members: [mei], escalates_to: top }, top: {} }")},
            "nobody serves the queue `top`",
        ),
        ({"contract": "approval_queue_policy: { escalate_after_sec: 60 }"}, "no queue has `escalates_to`"),
        (
            {
                "reviewers": people("roles: [lead]"),
                "rules": rule("topics: [job.pay]", ", thresholds: [{ from: [lead], deny: 2 }]"),
            },
            "2 people must deny, but only 1 of these can",
        ),
        ({"rules": rule("agent_class: { one_of: [trial] }")}, "no agent has the class `trial`"),
        ({"bundle": "classes: { trial: {} }"}, "no agent has the class `trial`"),
        ({"rules": rule("topics: [job.pay], amount_usd_above: 5")}, "declares the fact `amount_usd`"),
        ({"rules": rule("topics: [job.pay], amount_usd_24h_above: 5")}, "declares the fact `amount_usd`"),
        ({"rules": rule("risk_tags: [promise]")}, "write `phrases: true`"),
    ],
)
def test_a_setting_without_an_effect_is_warned_of(files: dict[str, str], says: str) -> None:
    """The policy still loads, and has no other warning."""
    (actual,) = warnings(**{"actions": PAY, "agents": AGENTS, "reviewers": people(), "rules": ASK} | files)
    assert says in actual


@pytest.mark.parametrize("tag", ["promise", "discount"])
def test_a_tag_that_phrases_add_is_known(tag: str) -> None:
    """The class may be a built-in one, or one of the output policy."""
    files = {"output-policy": "phrases: { discount: [half price] }\ndefault: {}", "rules": rule(f"risk_tags: [{tag}]")}
    assert warnings(actions="actions: [{ topics: [job.mail], phrases: true }]", **files) == []


@pytest.mark.parametrize(
    ("text", "missing"), [("steps: { pay: { type: action, topic: job.pay } }", "trigger"), ("trigger: go", "steps")]
)
def test_half_a_workflow_is_told_what_it_lacks(text: str, missing: str) -> None:
    """It is not called a document of an unknown kind."""
    with pytest.raises(PolicyFaults, match=f"`{missing}` is missing"):
        warnings(flow=f"name: pay\n{text}")
