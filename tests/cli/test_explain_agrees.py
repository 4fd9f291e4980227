"""`policy explain` gives the answer that the real gate and the real output review give in the test kit."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import msgspec
import pytest
import yaml

from sluicegate.admin.policy_folder import write_texts
from sluicegate.policies.authoring.cases import read_cases
from sluicegate.policies.authoring.explain import explain
from sluicegate.policies.rules.intents import IntentDocument
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.schemas.session import Session
from sluicegate.testing import Gate
from tests.support.cli_runner import Cli
from tests.support.project_sources import ROOT

TOPIC: Final = "job.shop.act"
ALLOW: Final = "{ id: rest, match: { topics: ['*'] }, decision: allow }"
CONTACTS: Final = {"bundle.yaml": "contacts: [help@shop.example]"}
STRICT: Final = {"output-policy.yaml": "default: { remove: [cost], detect: { email: redact } }"}
BY_AUDIENCE: Final = {
    "output-policy.yaml": "rules: [{ match: { audience: [internal] }, remove: [cost] }]\ndefault: { remove: [name] }"
}
OUTPUTS: Final = (
    "We guarantee a full refund.",
    {"name": "Ann", "cost": 3, "internal_notes": "rude", "account": "acme"},
    {"text": "Write to help@shop.example or to ann@example.com."},
    {"ssn": "536-90-4399", "card": "4111 1111 1111 1111"},
    {"setup": "DB_PASSWORD=hunter2xyzzy"},
)


@pytest.fixture
def cli(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Cli:
    monkeypatch.chdir(tmp_path)
    return Cli(capsys)


def write_policy(action: str, more: dict[str, str], rule: str = "") -> dict[str, str]:
    files = {
        "actions.yaml": f"actions: [{{ topics: [{TOPIC}], {action} }}]",
        "agents.yaml": "agents: [{ id: bot, owner: olga, version: '1', key: { kind: hmac } }]",
        "rules.yaml": f"rules: [{rule and rule + ', '}{ALLOW}]",
    } | more
    write_texts(Path("policy"), files)
    return files


def explain_file(cli: Cli, option: str, content: Any, *more: str) -> Any:
    Path("given.json").write_text(json.dumps(content))
    return cli("policy", "explain", "--policies", "policy", option, "given.json", "--json", *more).json()


@pytest.mark.parametrize(
    ("action", "files"),
    [
        ("", {}),
        ("audience: agent", {}),
        ("audience: internal", {}),
        ("audience: internal", BY_AUDIENCE),
        ("audience: customer", BY_AUDIENCE),
        ("", STRICT | CONTACTS),
        ("customer_keys: [account]", {}),
        ("customer_keys: [account], lookup: { customer: text }", {}),
        ("", {"bundle.yaml": "mode: observe"}),
        ("", {"bundle.yaml": "classes: { default: { mode: observe } }"}),
    ],
)
def test_an_output_is_explained_as_it_is_reviewed(cli: Cli, action: str, files: dict[str, str]) -> None:
    """The same outputs are held, and the others are released with the same content."""
    gate = Gate(write_policy(action, files))
    gate.handles(TOPIC)(lambda call: call.payload["output"])
    gate.lookup(TOPIC)(lambda _: {"customer": "acme"})
    customer = ("--customer", "acme") if "lookup" in action else ()
    for output in OUTPUTS:
        job = gate.submit(TOPIC, {"output": output})
        explained = explain_file(cli, "--output", output, "--topic", TOPIC, *customer)
        is_held = explained["output_safety_decision"] == "QUARANTINE"
        assert ("output_held" if is_held else "succeeded", explained["document"]) == (job.state, job.result), output


def test_observe_mode_also_explains_what_review_would_do(cli: Cli) -> None:
    """Even a file that is not JSON is released."""
    write_policy("", {"bundle.yaml": "mode: observe"})
    Path("given.txt").write_text("no JSON")
    result = cli("policy", "explain", "--policies", "policy", "--output", "given.txt")
    assert (result.code, result.out.split()[0]) == (0, "ALLOW")
    assert "only observed: QUARANTINE: Not JSON" in result.out


def judge(gate: Gate, intent: IntentDocument) -> tuple[Any, ...]:
    """Return what the gate decides about an intent from a file."""
    gate.lookup("*")(lambda _: intent.lookup or {})
    session = Session(**intent.session.model_dump() | {"more_folders": tuple(intent.session.more_folders)})
    job = gate.submit(
        intent.topic,
        intent.payload,
        agent=intent.agent_id,
        risk_tags=intent.risk_tags,
        confidence=intent.confidence,
        session=session,
    )
    return job.decision, sorted(job.rules), job.message, job.request and (job.request.queue, job.request.tier)


def summarize(explained: dict[str, Any]) -> tuple[Any, ...]:
    rules, request = sorted(f"{rule['layer']}/{rule['id']}" for rule in explained["rules"]), explained["request"]
    return explained["decision"], rules, explained["message"], request and (request["queue"], request["tier"])


def ask(match: str, decision: str = "require_approval") -> str:
    return f"{{ id: first, match: {{ {match} }}, decision: {decision}, message: Sorry }}"


@pytest.mark.parametrize(
    ("action", "rule", "files", "given"),
    [
        ("outbound: [body]", "", {}, {"payload": {"body": "We guarantee a refund. Card 4111 1111 1111 1111"}}),
        ("outbound: [body]", "", STRICT | CONTACTS, {"payload": {"body": "Write to help@shop.example."}}),
        (
            "outbound: [body], lookup: { age: number }",
            "",
            STRICT,
            {"payload": {"body": "To ann@example.com"}, "lookup": {"age": 1, "recipient": ["ann@example.com"]}},
        ),
        ("lookup: { age: number }", ask("age_above: 30", "deny"), {}, {"lookup": {"age": 31}}),
        ("lookup: { age: number }", ask("age_above: 30", "deny"), {}, {"lookup": {"age": "old"}}),
        ("lookup: { age: number }", ask("age_above: 30", "deny"), {}, {}),
        ("lookup: { plan: text }", ask("plan: { one_of: [free] }"), {}, {"lookup": {"plan": "free"}}),
        ("phrases: true", ask("risk_tags: [promise]"), {}, {"payload": {"body": "We guarantee a full refund."}}),
        ("", ask("risk_tags: [message_legal_threat]"), {}, {"session": {"request": "I will sue you."}}),
        ("facts: { amount_usd: total }", ask("amount_usd_24h_above: 50"), {}, {"payload": {"total": 60}}),
        ("facts: { amount_usd: total }", ask("amount_usd_above: 50"), {}, {}),
        ("payload_schema: { type: object, required: [id] }", "", {}, {}),
        ("", ask("confidence_below: 0.7"), {}, {}),
        ("", ask("first_time_action: true"), {"bundle.yaml": "mode: observe"}, {}),
    ],
)
def test_an_intent_is_explained_as_it_is_judged(
    cli: Cli, action: str, rule: str, files: dict[str, str], given: dict[str, Any]
) -> None:
    """The decision, its rules, the message for the model and the request's queue and tier are the same."""
    gate, intent = Gate(write_policy(action, files, rule)), {"job_id": "j", "agent_id": "bot", "topic": TOPIC} | given
    assert summarize(explain_file(cli, "--intent", intent)) == judge(gate, IntentDocument.model_validate(intent))


@pytest.mark.parametrize("name", ["assistant", "database", "finance", "support"])
def test_the_cases_of_a_shipped_policy_are_explained_as_they_are_judged(name: str) -> None:
    """A case that sets facts or a level describes a history, which the gate does not have here."""
    folder = ROOT / "policies" / "bundles" / name
    texts = read_folder(folder)
    bundle = parse_bundle(texts)
    policy = compile_bundle(bundle)
    cases = [case for case in read_cases(read_folder(folder / "cases")) if not case.facts and case.level is None]
    assert cases
    for case in cases:
        explained = msgspec.to_builtins(explain(bundle, policy, case.intent, {}))
        assert summarize(explained) == judge(Gate(texts, agents=[case.intent.agent_id]), case.intent), case.name


@pytest.mark.parametrize(("tenant", "decision"), [("acme", "ALLOW"), ("globex", "REQUIRE_APPROVAL")])
def test_the_tenants_own_identifier_is_no_finding(
    cli: Cli, monkeypatch: pytest.MonkeyPatch, tenant: str, decision: str
) -> None:
    """The test kit has only the tenant `default`, so this is not compared with it."""
    output_policy = {"tenants": {"identifiers": {"acme": ["ACME-[0-9]+"]}}, "default": {}}
    write_policy("outbound: [body]", {"output-policy.yaml": yaml.safe_dump(output_policy)})
    monkeypatch.setenv("SLUICEGATE_TENANT", tenant)
    intent = {"job_id": "j", "agent_id": "bot", "topic": TOPIC, "payload": {"body": "Your number is ACME-17."}}
    assert explain_file(cli, "--intent", intent)["decision"] == decision


def test_a_fact_about_the_time_gets_a_note(cli: Cli) -> None:
    """The gate knows the time, and the explanation does not."""
    hours = "between: { at_night: { zone: UTC, from: '22:00', until: '06:00' } }"
    write_policy("", {"bundle.yaml": hours}, ask("at_night: true"))
    Path("given.json").write_text(json.dumps({"job_id": "j", "agent_id": "bot", "topic": TOPIC}))
    result = cli("policy", "explain", "--policies", "policy", "--intent", "given.json")
    assert "`at_night` depends on the time" in result.err
