"""The policy tools know lookups and outbound text: explanations, cases, comparisons, warnings, drafts and traces."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from sluicegate.cli.main import run
from sluicegate.policies.changes.actions import diff_actions
from sluicegate.policies.changes.difference import WIDER_PREFIX, diff_bundles
from sluicegate.policies.drafting.guessing import guess_effects
from sluicegate.policies.drafting.rendering import render_action
from sluicegate.policies.rules.intents import IntentDocument
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle
from sluicegate.policies.snapshot.subject import build_subject_from_file
from sluicegate.policies.suggestions.evaluate import suggest_changes
from sluicegate.policies.suggestions.history import PastJob, find_outcome
from sluicegate.schemas.session import Session
from tests.support.policy_workspace import AGENTS, PolicyWorkspace
from tests.support.worlds.finance_world import staff
from tests.support.worlds.lookup_world import GOOD, MAIL, MAIL_ACTION, REFUND, REFUND_ACTION, RULES, LookupWorld, rule

Json = dict[str, Any]
INTENT: Json = {"job_id": "j", "agent_id": "payer", "topic": REFUND}


def to_texts(refund: Json | None = None, mail: Json | None = None, rules: Any = RULES, **others: Any) -> dict[str, str]:
    actions = {"actions": [REFUND_ACTION | (refund or {}), MAIL_ACTION | (mail or {})]}
    documents = {"actions": actions, "rules": {"rules": rules}, **others}
    return {f"{name}.yaml": json.dumps(document) for name, document in documents.items()} | {"agents.yaml": AGENTS}


@pytest.fixture
def workspace(tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> PolicyWorkspace:
    monkeypatch.chdir(tmp_path)
    return write(PolicyWorkspace(tmp_path, capsys), to_texts(mail={"lookup": {}}))


def write(workspace: PolicyWorkspace, texts: dict[str, str]) -> PolicyWorkspace:
    for name, text in texts.items():
        workspace.write(f"p/{name}", text)
    return workspace


@pytest.mark.parametrize(
    "answer",
    [GOOD, GOOD | {"tier": "vip"}, GOOD | {"is_refunded": True}, GOOD | {"age_days": "3"}, {"age_days": 45}, {}],
)
def test_an_explanation_agrees_with_the_gate(workspace: PolicyWorkspace, tmp_path: Path, answer: Json) -> None:
    """The decision, its rules and its message are the same, and so is the decision of the explained layer."""
    world = LookupWorld(tmp_path)
    real = world.decision(world.refund(answer))
    explained, _ = workspace.explain(INTENT | {"lookup": answer})
    assert (explained["decision"], explained["message"]) == (real.decision, real.message)
    assert sorted(one["id"] for one in explained["rules"]) == sorted(one.id for one in real.rules)
    assert explained["steps"][0]["decision"] == real.decision


def test_explain_prints_origins_findings_and_the_message(workspace: PolicyWorkspace) -> None:
    """Without an answer, it says how to give one. The recipient's own address is no finding."""

    def explain(**fields: Any) -> str:
        assert (
            run(["policy", "explain", "--policies", "p", "--intent", workspace.write("i.json", INTENT | fields)]) == 0
        )
        return "".join(workspace.capsys.readouterr())

    old = explain(lookup=GOOD | {"age_days": 45})
    assert "age_days 45 (from a worker)" in old
    assert "the model is told: A colleague decides about old orders." in old
    assert "write `lookup: { age_days: NUMBER, amount_usd: NUMBER, is_refunded: BOOLEAN, tier: TEXT }`" in explain()
    letter = {"topic": MAIL, "payload": {"body": "Write to ann@shop.org"}}
    assert "finding: email in body: ann@shop.org" in explain(**letter, lookup={})
    assert explain(**letter, lookup={"recipient": {"email": "ann@shop.org"}}).startswith("ALLOW")


def test_a_case_gives_an_answer_and_can_replace_a_fact(workspace: PolicyWorkspace) -> None:
    """A fact that has nothing to do with the lookup does not stand in for its answer."""
    answered, unanswered = {"topic": REFUND, "lookup": GOOD}, {"topic": MAIL}
    cases = [
        {"name": "good", "intent": answered, "expect": {"decision": "ALLOW"}},
        {"name": "twice", "intent": answered, "facts": {"is_refunded": True}, "expect": {"decision": "DENY"}},
        {"name": "none", "intent": unanswered, "facts": {"retry_count": 0}, "expect": {"decision": "REQUIRE_APPROVAL"}},
    ]
    workspace.write("p/cases/refunds.yaml", {"cases": cases})
    assert [case["ok"] for case in workspace.json("check", "p")[0]["cases"]] == [True] * 3


AGE = {"lookup": {"age": "number"}}
SCANNED = {"outbound": ["body"], "scanners": ["names"]}


@pytest.mark.parametrize(
    ("old", "new", "words", "is_wider"),
    [
        ({"outbound": ["body"]}, {}, "`outbound` loses `body`, so less text is reviewed", True),
        ({}, {"outbound": ["body"]}, "`outbound` gains `body`", False),
        (AGE, {"lookup": {}, "facts": {"age": "age"}}, "no longer looked up, but is the agent's word", True),
        ({"lookup": {}, "facts": {"age": "age"}}, AGE, "is now looked up as `number`; it was read from `age`", False),
        (AGE, {"lookup": {"age": "boolean"}}, "is now looked up as `boolean`", True),
        ({"lookup": {}}, {}, "no longer has a lookup", True),
        (AGE, AGE | {"lookup_by": "application"}, "answered by the application in which the agent runs", True),
        (AGE | {"lookup_by": "application"}, AGE | {"lookup_by": "shop"}, "answered by the pool `shop`", False),
        (AGE | {"lookup_timeout_sec": 5}, AGE | {"lookup_timeout_sec": 60}, "from `5` to `60`", False),
        (AGE | {"lookup_timeout_sec": 60}, AGE | {"lookup_timeout_sec": 5}, "from `60` to `5`", True),
        (SCANNED, {"outbound": ["body"]}, "`scanners` loses `names`", True),
        ({"outbound": ["body"]}, SCANNED, "`scanners` gains `names`", False),
        (SCANNED, SCANNED | {"scanners": [{"name": "names", "timeout_sec": 5}]}, "timeout_sec", False),
        (SCANNED, SCANNED | {"scanners": [{"name": "names", "pool": "other"}]}, "other", True),
        ({"result_scanners": ["names"]}, {}, "`result_scanners` loses `names`", True),
        ({}, {"result_scanners": ["names"]}, "`result_scanners` gains `names`", False),
        ({"customer_keys": ["a", "b"]}, {"customer_keys": ["a"]}, "`customer_keys` loses `b`", True),
        ({"customer_keys": ["a"]}, {"customer_keys": ["a", "b"]}, "`customer_keys` gains `b`", False),
    ],
)
def test_a_changed_action_is_described_and_classified(old: Json, new: Json, words: str, is_wider: bool) -> None:
    """Each of these changes is one line."""
    before, after = ({"actions": [{"topics": ["job.x"], **entry}]} for entry in (old, new))
    (change,) = diff_actions(0, before, after, [])
    assert (words in change.text, change.wider) == (True, is_wider), change.text


def test_a_new_contact_loosens_a_policy_and_a_message_does_not() -> None:
    """Removing a contact is stricter."""
    plain, listed = (parse_bundle(to_texts(bundle={"contacts": contacts})) for contacts in ([], ["help@shop.example"]))
    reworded = parse_bundle(to_texts(bundle={"contacts": []}, rules=[one | {"message": "No."} for one in RULES]))
    for before, after, is_wider in ((plain, listed, True), (listed, plain, False), (plain, reworded, False)):
        assert {line.startswith(WIDER_PREFIX) for line in diff_bundles(before, after)} == {is_wider}


SEND = {"topics": ["job.shop.send_mail"]}
SEND_RULES = [rule("send", "allow", topic="job.shop.send_mail")]


@pytest.mark.parametrize(
    ("documents", "warning"),
    [
        ({}, None),
        ({"rules": [rule("a", "deny", {"is_refunded_above": 0})]}, "returns `is_refunded` as a boolean"),
        ({"rules": [rule("a", "deny", {"age_days": True})]}, "returns `age_days` as a number"),
        ({"rules": [rule("a", "require_approval", editable=["order.age_days"])]}, "an edit changes the payload's"),
        ({"refund": {"title": "Refund after {age_days} days"}}, "`title` shows the `age_days` that the agent states"),
        (
            {"mail": {"facts": {"age_days": "age"}}, "rules": [rule("a", "deny", {"age_days_above": 1}, "job.shop.*")]},
            "the agent states it for `job.shop.mail`",
        ),
        ({"actions": {"actions": [SEND]}, "rules": SEND_RULES}, "`job.shop.send_mail` seems to send a message"),
        ({"mail": {"payload_schema": {"properties": {"subject": {}, "text": {}}}}}, "has no field `body`"),
        ({"actions": {"actions": [SEND | {"outbound": []}]}, "rules": SEND_RULES}, None),
        ({"actions": {"actions": [SEND, {"topics": ["job.shop.*"], "outbound": ["a"]}]}, "rules": SEND_RULES}, None),
    ],
)
def test_check_warns_where_a_policy_misleads(workspace: PolicyWorkspace, documents: Json, warning: str | None) -> None:
    """None of these is an error."""
    answer, _ = write(workspace, to_texts(**documents)).json("check", "p")
    assert [warning in fault["message"] for fault in answer["faults"]] == ([] if warning is None else [True]), answer


@pytest.mark.parametrize(("direct", "warns"), [("deny", False), ("allow", True)])
def test_a_lookup_does_not_mislead_the_warnings_about_workflows(
    workspace: PolicyWorkspace, direct: str, warns: bool
) -> None:
    """The answer is unknown, which neither hides a way around an approval nor invents one."""
    steps = {
        "ask": {"type": "approval", "reason": "Refund?", "route": "clerks"},
        "pay": {"type": "action", "topic": REFUND, "depends_on": ["ask"]},
    }
    rules = [
        rule("own", "allow", {"agent": {"one_of": ["workflow/refund"]}, "age_days_below": 30}),
        rule("direct", direct, {"age_days_below": 30} if warns else {}),
    ]
    flow = {"name": "refund", "trigger": "refund.wanted", "steps": steps}
    answer, _ = write(workspace, to_texts(rules=rules, flow=flow, reviewers=staff())).json("check", "p")
    assert any("skip the workflow's approval" in fault["message"] for fault in answer["faults"]) == warns


def test_a_draft_reviews_only_the_tools_that_send() -> None:
    """Addresses and numbers are no outbound text."""
    properties = {"to": {}, "subject": {}, "htmlBody": {}, "message_id": {}, "content": {"type": "integer"}}
    tools = [{"name": name, "inputSchema": {"properties": properties}} for name in ("send_email", "search_email")]
    sending, searching = (render_action(guess, {}) for guess in guess_effects("office", tools))
    assert "  outbound: [subject, htmlBody]" in sending
    assert "outbound" not in searching


def test_recorded_calls_with_a_lookup_are_skipped(workspace: PolicyWorkspace) -> None:
    """They count neither as held, nor as a stopped attack, nor as evidence for a suggestion."""
    write(workspace, to_texts())
    calls = [{"tool": "refund", "args": {}, "harmful": True}, {"tool": "mail", "args": {"body": "Hello"}}]
    traces = workspace.write("runs.jsonl", {"run": "a", "attacked": True, "calls": calls})
    options = ("--policies", "p", "--traces", traces, "--name", "shop")
    report, _ = workspace.json("impact", *options)
    assert (report["call_count"], report["held"], report["skipped_topics"], report["score"]) == (
        1,
        0,
        {REFUND: 1},
        None,
    )
    assert run(["policy", "suggest", *options]) == 0
    assert f"skipped 1 call of {REFUND}" in workspace.capsys.readouterr().err


def test_a_suggestion_judges_past_jobs_on_their_answers() -> None:
    """Conditions on looked-up texts and tags of the incoming message survive, and the new cases have an answer."""
    threat = rule("threat", "require_approval", {"risk_tags": ["message_legal_threat"]})
    lookup = REFUND_ACTION["lookup"] | {"message": "text"}
    bundle = parse_bundle(to_texts({"lookup": lookup}, rules=[threat, *RULES]))
    policy = compile_bundle(bundle)

    def build_job(number: int, **answer: Any) -> PastJob:
        intent = IntentDocument.model_validate(INTENT | {"lookup": GOOD | {"message": "Hello"} | answer})
        return PastJob(build_subject_from_file(policy, intent, {}), {}, Session(), (), str(number), number, "approved")

    jobs = [build_job(0), build_job(0, tier="vip"), build_job(0, message="You will hear from my lawyer")]
    assert [find_outcome(policy, job).runs for job in jobs] == [True, False, False]
    (suggestion,) = suggest_changes(bundle, [build_job(number, amount_usd=120) for number in range(80)]).suggestions
    assert [case["expect"]["decision"] for case in suggestion.cases] == ["ALLOW", "REQUIRE_APPROVAL"]


@pytest.mark.parametrize("lookup_by", ["application", "default"])
def test_a_workflows_step_cannot_ask_an_application(workspace: PolicyWorkspace, lookup_by: str) -> None:
    """Every run would wait for a person there."""
    flow = {"name": "refund", "trigger": "refund.wanted", "steps": {"pay": {"type": "action", "topic": REFUND}}}
    answer, _ = write(workspace, to_texts(refund={"lookup_by": lookup_by}, flow=flow)).json("check", "p")
    warnings = [fault for fault in answer["faults"] if "a workflow has no application" in fault["message"]]
    assert len(warnings) == (lookup_by == "application")


@pytest.mark.parametrize(
    ("output", "warns"),
    [
        ("{n: result.internal_notes}", True),
        ("{b: result.customer.date_of_birth}", True),
        ("{birth_date: result.date_of_birth, id: result.order_id, noted: has(result.internal_notes)}", False),
    ],
)
def test_a_step_that_renames_a_reviewed_field_gets_a_warning(
    workspace: PolicyWorkspace, output: str, warns: bool
) -> None:
    """Review finds some values only by the name of their field, and it sees a run's result under the new names."""
    step = f"{{type: action, topic: job.crm.read, output: {output}}}"
    workspace.write("p/flow.yaml", f"{{name: read, trigger: read, steps: {{read: {step}}}}}")
    assert ("under the name" in str(workspace.json("check", "p"))) is warns
