"""Print the result of `sluicegate policy explain` rule by rule, and the result of a test case of `policy check`."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from sluicegate.cli.output import Output, to_json
from sluicegate.text.fact_sources import describe_source
from sluicegate.text.formatting import format_duration
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.policies.authoring.explain import DecidingRule, Explanation, LayerSteps
    from sluicegate.policies.authoring.request import RequestPreview
    from sluicegate.policies.rules.intents import IntentDocument


def print_explanation(out: Output, intent: IntentDocument, explanation: Explanation) -> None:
    """Print the decision, the facts that it is based on, and how each layer decided."""
    from sluicegate.policies.authoring.explain import format_fact

    out.say(f"{explanation.decision}: {escape_line(explanation.reason)}")
    out.say(f"  by {_format_rules(explanation.rules)} of {explanation.policy_snapshot}")
    if explanation.message:
        out.say(f"  the model is told: {escape_line(explanation.message, 2_000)}")
    if explanation.constraints:
        label = "at most" if explanation.decision == "REQUIRE_APPROVAL" else "within"
        out.say(f"  {label} {escape_line(to_json(explanation.constraints))}")
    if explanation.missing:
        out.say(f"  missing facts: {escape_line(', '.join(explanation.missing))}")
    for error in explanation.errors:
        out.say(f"  error in {escape_line(f'{error.layer}/{error.id}: {error.error}')}")
    if explanation.observed is not None:
        observed = explanation.observed
        out.say(
            f"  only observed: {observed.decision} by {_format_rules(observed.rules)}: {escape_line(observed.reason)}"
        )
    if explanation.request is not None:
        _print_request(out, explanation.request)
    tags = ", ".join(explanation.risk_tags) or "no tags"
    agent = f"agent {intent.agent_id} of class {explanation.agent_class} at level {explanation.level}"
    out.say(f"{escape_line(intent.topic)}, {escape_line(tags)}, {escape_line(agent)}")
    if explanation.title is not None:
        out.say(f"title: {escape_line(explanation.title, 2_000)}")
    for effect in explanation.effects:
        out.say(f"it {escape_line(effect, 400)}")
    for finding in explanation.findings:
        place, words = f" in {finding.field}" if finding.field else "", f": {finding.text}" if finding.text else ""
        out.say(f"finding: {escape_line(finding.kind + place + words)}")
    facts = [f"{fact.name} {format_fact(fact.value)} ({describe_source(fact.source)})" for fact in explanation.facts]
    out.say(f"facts: {escape_line(', '.join(facts), 2_000)}")
    for layer in explanation.steps:
        _print_layer(out, layer)


def _print_request(out: Output, request: RequestPreview) -> None:
    """Where the request goes, its deadline, who must approve, and what an approval may add."""
    out.say(
        f"  asked in queue {escape_line(request.queue)}, tier {request.tier}, for "
        f"{format_duration(request.timeout_sec)}"
    )
    out.say(f"  silence {escape_line(request.timeout_text)}")
    for people in request.people:
        out.say(f"  it takes {escape_line(people)}")
    if request.extension_sec:
        out.say(f"  the deadline can be extended by {format_duration(request.extension_sec)}")
    if request.editable:
        out.say(f"  editable: {escape_line(', '.join(request.editable))}")
    if request.permit is not None:
        permit = request.permit
        budget = "" if permit.budget_usd is None else f" and for {permit.budget_usd:g} USD"
        repeats = f"{permit.uses_max} more times within {format_duration(permit.lasts_sec)}{budget}"
        out.say(f"  an approval can also permit the same again, at most {repeats}")
    if request.first_reviewer:
        out.say(f"  the model `{request.first_reviewer}` reviews it first, and may approve once it has earned the rule")
    if request.user_confirms:
        out.say("  the agent's own user confirms instead, if the adapter can ask them")


def _format_rules(rules: tuple[DecidingRule, ...]) -> str:
    return escape_line(", ".join(f"{rule.layer}/{rule.id}" for rule in rules))


def _print_layer(out: Output, layer: LayerSteps) -> None:
    mode = ", only observed" if layer.mode == "observe" else ""
    out.say(f"layer {escape_line(layer.layer)}{mode}: {layer.decision or 'no rule matches'}")
    for step in layer.rules:
        effect = f"; {step.effect}" if step.effect else ""
        out.say(f"  {step.outcome:<7} {escape_line(step.id)} ({step.decision}): {escape_line(step.why)}{effect}")
    if layer.unasked:
        out.say(f"  skipped: {layer.unasked} more rules")


def print_case(out: Output, result: Mapping[str, Any]) -> None:
    """Print PASS or FAIL with the case's name and duration, and the reason if it failed."""
    label = "PASS" if result["ok"] else "FAIL"
    out.say(f"{label} {escape_line(result['file'])}: {escape_line(result['name'])} ({result['duration_ms']:.2f} ms)")
    if result["reason"]:
        out.say(f"     {escape_line(result['reason'], 2_000)}")
