"""Lookups and scanners together with autonomy, workflows and time, as a user sees them in the test kit."""

from __future__ import annotations

import uuid
from typing import Any

import pytest

from sluicegate import Call, Session
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.testing import Gate
from tests.support.worlds.user_world import sign_user

ALLOW = "rules: [{id: all, match: {topics: ['job.*']}, decision: allow}]"
AMOUNT = "actions: [{topics: [job.pay], lookup: {amount_usd: number, score: number}}]"
SCANNED = "actions: [{topics: [job.read], result_scanners: [health]}]"
FLOW = """
name: report
trigger: report.wanted
steps:
  read: { type: action, topic: job.read }
  copy: { type: action, topic: job.copy, depends_on: [read] }
"""


def make_gate(**files: str) -> Gate:
    texts = {f"{name.replace('_', '-')}.yaml": text for name, text in {"rules": ALLOW, **files}.items()}
    return Gate(texts, agents=["bot"], reviewers=["ken", "mei"])


def find_diagnoses(call: Call) -> list[dict[str, Any]]:
    places = ((field, text.find("HIV")) for field, text in call.texts.items())
    return [{"class": "medical", "field": field, "start": at, "end": at + 3} for field, at in places if at >= 0]


@pytest.mark.parametrize("is_tool", [True, False])
@pytest.mark.parametrize("action", [None, "redact", "quarantine"])
def test_the_scanners_of_a_runs_steps_read_what_it_returns(is_tool: bool, action: str | None) -> None:
    """The next step gets the real text. The agent does not, although the last step has no scanner of its own."""
    policy = f"rules: [{{match: {{audience: [internal]}}}}]\ndefault: {{detect: {{medical: {action}}}}}"
    gate, copied = make_gate(actions=SCANNED, flow=FLOW, **({"output_policy": policy} if action else {})), []
    gate.handles("job.read")(lambda _: {"note": "Bob has HIV"})

    @gate.handles("job.copy")
    def copy(call: Call) -> Any:
        copied.append(call.payload)
        return call.payload

    gate.scanner("health")(find_diagnoses)
    work = gate.submit("job.workflow.report", {}) if is_tool else gate.start("report.wanted")
    assert copied == [{"note": "Bob has HIV"}]
    if action == "quarantine":
        assert work.result is None
        gate.approve(gate.requests()[0], by="ken", choice="release_redacted")
    assert work.result == {"note": "Bob has [REDACTED]"}


def test_an_output_policy_names_an_unknown_class_only_if_there_are_scanners() -> None:
    """Scanners choose their own classes, so the policy cannot tell them from mistakes."""
    policy = "default: {detect: {medical: quarantine}}"
    make_gate(actions=SCANNED, output_policy=policy)
    with pytest.raises(PolicyFaults, match="no class `medical`"):
        make_gate(output_policy=policy)


def test_a_scanner_reads_keys_that_may_be_data() -> None:
    """A handler may print the keys of a table, so an agent could hide its text in them."""
    gate = make_gate(actions="actions: [{topics: [job.mail], outbound: [body], scanners: [health]}]")
    gate.scanner("health")(find_diagnoses)
    assert gate.submit("job.mail", {"body": {"Bob has HIV": 1}}).rules == ("gate/outbound-medical",)


@pytest.mark.parametrize("amount_usd", [600, None])
def test_an_agent_is_not_demoted_for_an_amount_that_it_could_not_know(amount_usd: int | None) -> None:
    """The worker still refuses the job."""
    limit = "{match: {topics: ['job.*']}, decision: allow_with_constraints, constraints: {max_amount_usd: 500}}"
    level = "initial_level: {level: 1, reason: known, signer: ken}"
    autonomy = """
      autonomy_levels:
        level_0: {name: new, rules: [{match: {topics: ['job.*']}, decision: require_approval}]}
        level_1: {name: trusted, rules: [{match: {topics: ['job.*']}, decision: allow}]}
      demotion_triggers: [policy_violation]
    """
    agents = f"agents: [{{id: bot, owner: mei, version: '1', key: {{kind: hmac}}, {level}}}]"
    gate = make_gate(actions=AMOUNT, rules=f"rules: [{limit}]", agents=agents, autonomy=autonomy)
    gate.lookup("job.pay")(lambda _: {"amount_usd": amount_usd, "score": 1})
    gate.handles("job.pay")(lambda _: pytest.fail("the job has run"))
    job = gate.submit("job.pay", {})
    if amount_usd is None:
        gate.approve(job, by="ken")
    assert (job.state, gate.submit("job.other", {}).decision) == ("failed", "ALLOW_WITH_CONSTRAINTS")


def test_an_approval_does_not_cover_a_fact_that_has_become_unknown() -> None:
    """The lookup was incomplete when Ken approved, but he did see an amount."""
    gate, answers = make_gate(actions=AMOUNT), iter([{"amount_usd": 600}, {}, {}])
    gate.lookup("job.pay")(lambda _: next(answers))
    job = gate.submit("job.pay", {})
    gate.approve(job, by="ken")
    assert (job.state, job.facts["amount_usd"]) == ("waiting", None)
    gate.approve(job, by="ken")
    assert job.state == "queued"


@pytest.mark.parametrize(
    "extra",
    [{"details": "x" * 17_000}, {"recipient": ["x" * 17_000]}, {"row": object()}, {"details": [float("nan")]}],
    ids=["details", "recipient", "object", "nan"],
)
@pytest.mark.parametrize(("is_sanctioned", "decision"), [(True, "DENY"), (False, "ALLOW")])
def test_a_bad_extra_value_does_not_discard_the_facts(extra: Any, is_sanctioned: bool, decision: str) -> None:
    """Otherwise an agent could turn a denial into a question, with a long argument that the details repeat."""
    rules = "rules: [{match: {is_sanctioned: true}, decision: deny}, {match: {topics: ['*']}, decision: allow}]"
    gate = make_gate(actions="actions: [{topics: [job.pay], lookup: {is_sanctioned: boolean, id: text}}]", rules=rules)
    gate.lookup("job.pay")(lambda _: {"is_sanctioned": is_sanctioned, "id": uuid.UUID(int=1), **extra})
    assert gate.submit("job.pay", {}).decision == decision


def test_text_facts_that_are_too_long_fail_the_lookup_but_keep_its_numbers() -> None:
    """A rule can still deny the job on a number."""
    gate = make_gate(actions="actions: [{topics: [job.pay], lookup: {score: number, message: text}}]")
    gate.lookup("job.pay")(lambda _: {"score": 7, "message": "x" * 17_000})
    job = gate.submit("job.pay", {})
    assert (job.rules, job.facts["score"]) == (("gate/lookup-failed",), 7)


def test_lookups_and_jobs_run_while_time_advances() -> None:
    """The end of a pause falls into the five minutes, and so does the lookup's deadline."""
    gate = make_gate(actions=AMOUNT)
    gate.lookup("job.pay")(lambda _: {"amount_usd": 1, "score": 1})
    gate.handles("job.pay")(lambda _: {})
    gate.pause()
    job = gate.submit("job.pay", {})
    gate.resume()
    gate.advance(minutes=5)
    assert job.state == "succeeded"


THREAT = "My lawyer will sue you."


@pytest.mark.parametrize("topic", ["job.copy", "job.workflow.report"])
@pytest.mark.parametrize(
    ("message", "state"), [(THREAT, "waiting"), (THREAT + " Really." * 4_000, "waiting"), ("Hello", "sent")]
)
def test_a_rule_about_the_incoming_message_reaches_a_workflows_steps(topic: str, message: str, state: str) -> None:
    """A message that is too long to be recorded in full may have had the threat in its beginning."""
    legal = "{match: {topics: [job.copy], risk_tags: [message_legal_threat]}, decision: require_approval}"
    gate, sent = make_gate(flow=FLOW, rules=f"rules: [{legal}, {{match: {{topics: ['*']}}, decision: allow}}]"), []
    gate.handles("job.read")(lambda _: {})
    gate.handles("job.copy")(lambda _: sent.append("sent"))
    job = gate.submit(topic, {}, correlation_id="chat", session=Session(request=message))
    assert [*sent, *(["waiting"] if job.request else [])] == [state]


LEGAL = "{match: {topics: [job.copy], risk_tags: [message_legal_threat]}, decision: require_approval}"


@pytest.mark.parametrize("topic", ["job.copy", "job.workflow.report"])
@pytest.mark.parametrize("source", ["lookup", "failed lookup", "tag", "large signed request", "nowhere"])
def test_a_message_from_any_source_holds_a_direct_call_and_a_step_alike(topic: str, source: str) -> None:
    """The gate reads the call's message once, and the run hands the resulting tags to its steps."""
    actions = f"actions: [{{topics: [{topic}], lookup: {{message: text}}}}]"
    gate = make_gate(
        flow=FLOW, actions=actions, rules=f"rules: [{LEGAL}, {{match: {{topics: ['*']}}, decision: allow}}]"
    )
    sent: list[str] = []
    gate.handles("job.read")(lambda _: {})
    gate.handles("job.copy")(lambda _: sent.append("sent"))
    gate.lookup(topic)(lambda _: {"message": {"lookup": THREAT, "failed lookup": None}.get(source, "Hello")})
    token = sign_user(None, request=f"{THREAT} {'я' * 9_000}") if source == "large signed request" else ""
    tags = ["message_legal_threat"] if source == "tag" else []
    job = gate.submit(topic, {}, correlation_id="chat", risk_tags=tags, session=Session(signed_request=token))
    if source == "failed lookup" and topic != "job.copy":
        gate.approve(job, by="ken")  # this approves the call, and none of its steps
    assert [*sent, *([job.request.topic] if job.request else [])] == ["sent" if source == "nowhere" else "job.copy"]


@pytest.mark.parametrize("first", ["job.pay", "job.workflow.pay"])
@pytest.mark.parametrize("second", ["job.mail", "job.workflow.mail"])
def test_a_scanner_knows_the_jobs_of_a_conversation_and_of_its_runs(first: str, second: str) -> None:
    """A letter about a refund is true whether the agent or one of its workflows has paid, and only for that user."""
    flow = "{name: %s, trigger: %s, steps: {it: {type: action, topic: job.%s}}}"
    flows = {f"{name}_flow": flow % (name, name, name) for name in ("pay", "mail")}
    mail = "{topics: [job.mail], outbound: [body], scanners: [truth]}"
    actions = f"actions: [{{topics: [job.pay], facts: {{amount_usd: amount}}}}, {mail}]"
    gate, paid = make_gate(**flows, actions=actions), []
    gate.handles("job.*")(lambda _: {})

    @gate.scanner("truth")
    def remember(call: Call) -> list[Any]:
        paid.append([(job["state"], job["amount_usd"]) for job in call.earlier_jobs if job["topic"] == "job.pay"])
        return []

    gate.submit(first, {"amount": 45}, correlation_id="chat", on_behalf_of="ann")
    for user in ("ann", "bob"):
        gate.submit(second, {"body": "I have refunded 45 USD."}, correlation_id="chat", on_behalf_of=user)
    assert paid == [[("succeeded", 45)], []]


def test_a_workflows_step_never_trusts_the_message() -> None:
    """The agent that starts a run cannot make a recipient known to a step by reporting it."""
    action = "actions: [{topics: [job.read], targets: {to: email}, request_from: [adapter]}]"
    held = "{match: {risk_tags: [unknown_target, message_legal_threat]}, decision: require_approval}"
    gate = make_gate(flow=FLOW, actions=action, rules=f"rules: [{held}, {{match: {{topics: ['*']}}, decision: allow}}]")
    job = gate.submit("job.workflow.report", {"to": "eve@example.com"}, session=Session(request="Mail eve@example.com"))
    assert job.request is not None
    assert (job.request.topic, job.request.is_session_trusted) == ("job.read", False)
