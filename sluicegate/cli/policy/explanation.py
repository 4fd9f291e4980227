"""An explanation, rule by rule, and the outcome of a case, as text."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from sluicegate.cli.output import Output, json_text
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import duration

if TYPE_CHECKING:
    from sluicegate.policies.authoring.explain import Explanation, LayerSteps, Reason
    from sluicegate.policies.authoring.request import RequestShown
    from sluicegate.policies.rules.intents import IntentDocument


def say_explanation(out: Output, intent: IntentDocument, said: Explanation) -> None:
    """The decision, what it is based on, and how each layer decided."""
    from sluicegate.policies.authoring.explain import shown

    out.say(f"{said.decision}: {escape_line(said.reason)}")
    out.say(f"  by {_rules(said.rules)} of {said.policy_snapshot}")
    if said.constraints:
        what = "at most" if said.decision == "REQUIRE_APPROVAL" else "within"
        out.say(f"  {what} {escape_line(json_text(said.constraints))}")
    if said.missing:
        out.say(f"  missing facts: {escape_line(', '.join(said.missing))}")
    for error in said.errors:
        out.say(f"  error in {escape_line(f'{error.layer}/{error.id}: {error.error}')}")
    if said.observed is not None:
        seen = said.observed
        out.say(f"  only observed: {seen.decision} by {_rules(seen.rules)}: {escape_line(seen.reason)}")
    if said.request is not None:
        _say_request(out, said.request)
    tags = ", ".join(said.risk_tags) or "no tags"
    agent = f"agent {intent.agent_id} of class {said.agent_class} at level {said.level}"
    out.say(f"{escape_line(intent.topic)}, {escape_line(tags)}, {escape_line(agent)}")
    if said.title is not None:
        out.say(f"title: {escape_line(said.title, 2_000)}")
    facts = [f"{fact.name} {shown(fact.value)} ({fact.source})" for fact in said.facts]
    out.say(f"facts: {escape_line(', '.join(facts), 2_000)}")
    for layer in said.steps:
        _say_layer(out, layer)


def _say_request(out: Output, request: RequestShown) -> None:
    """Where the request goes, its deadline, who must approve, and what an approval may add."""
    out.say(f"  asked in queue {escape_line(request.queue)}, tier {request.tier}, for {duration(request.timeout_sec)}")
    out.say(f"  silence {escape_line(request.silence)}")
    for people in request.people:
        out.say(f"  it takes {escape_line(people)}")
    if request.extension_sec:
        out.say(f"  the deadline can be extended by {duration(request.extension_sec)}")
    if request.editable:
        out.say(f"  editable: {escape_line(', '.join(request.editable))}")
    if request.permit is not None:
        most = request.permit
        budget = "" if most.budget_usd is None else f" and for {most.budget_usd:g} USD"
        again = f"{most.uses_max} more times within {duration(most.lasts_sec)}{budget}"
        out.say(f"  an approval can also permit the same again, at most {again}")


def _rules(rules: tuple[Reason, ...]) -> str:
    return escape_line(", ".join(f"{rule.layer}/{rule.id}" for rule in rules))


def _say_layer(out: Output, layer: LayerSteps) -> None:
    mode = ", only observed" if layer.mode == "observe" else ""
    out.say(f"layer {escape_line(layer.layer)}{mode}: {layer.decision or 'no rule matches'}")
    for step in layer.rules:
        effect = f"; {step.effect}" if step.effect else ""
        out.say(f"  {step.outcome:<7} {escape_line(step.id)} ({step.decision}): {escape_line(step.why)}{effect}")
    if layer.unasked:
        out.say(f"  skipped: {layer.unasked} more rules")


def say_case(out: Output, answer: Mapping[str, Any]) -> None:
    """PASS or FAIL, the case, its time, and why it failed."""
    word = "PASS" if answer["ok"] else "FAIL"
    out.say(f"{word} {escape_line(answer['file'])}: {escape_line(answer['name'])} ({answer['duration_ms']:.2f} ms)")
    if answer["reason"]:
        out.say(f"     {escape_line(answer['reason'], 2_000)}")
