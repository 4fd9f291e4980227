"""The playground, where people try out a rule on an intent. Nothing is published or submitted.

The pasted rules are added to a copy of the active policy as one more layer. The page then explains the decision, as
`sluicegate policy explain` does. `EXAMPLE_RULE` and `EXAMPLE_INTENT` show the two inputs.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Final

from starlette.responses import Response

from sluicegate.files.faults import Fault
from sluicegate.policies.authoring.explain import Explanation, collect_notes, explain
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.intents import read_facts, read_intent
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_bundle
from sluicegate.web.site.request_context import RequestContext

PLAYGROUND_FILE: Final = "playground.yaml"
"""The name of the layer that a pasted rule becomes, next to the active ones."""
EXAMPLE_RULE: Final = """version: v1
rules:
  - id: hold-refunds
    match:
      topics: ["job.support.refund"]
      amount_usd_above: 50
    decision: require_approval
    reason: "Refunds of more than 50 USD need approval"
"""
EXAMPLE_INTENT: Final = """job_id: try-it
agent_id: supporter
topic: job.support.refund
payload: { order: { id: "o-1", total_usd: 80 } }
confidence: 0.9
"""


def explain_trial(
    bundle: Bundle, rules: str, intent: str, facts: str, tenant: str | None = None
) -> tuple[Explanation, Iterable[str]]:
    """Explain what the active policy, plus the pasted rules, decides about an intent. Raises PolicyFaults."""
    if rules.strip():
        # Parse the policy from text, so that an error in the pasted rules has a line number. The active documents can
        # be passed as JSON, because JSON is valid YAML.
        texts = {name: json.dumps(document) for name, document in bundle.documents.items()}
        bundle = parse_bundle({**texts, PLAYGROUND_FILE: rules})
    policy = compile_bundle(bundle)
    parsed_intent = read_intent("intent.yaml", intent)
    parsed_facts = read_facts("facts.yaml", facts) if facts.strip() else {}
    explanation = explain(bundle, policy, parsed_intent, parsed_facts, tenant=tenant)
    notes = collect_notes(bundle, policy, parsed_intent, parsed_facts)
    return explanation, notes


def show_playground(ctx: RequestContext) -> Response:
    """Show the playground; for a posted rule and intent, also the decision, its layer and its reason."""
    posted = ctx.request.method == "POST"
    rules = ctx.form_field("rules") if posted else EXAMPLE_RULE
    intent = ctx.form_field("intent") if posted else EXAMPLE_INTENT
    facts = ctx.form_field("facts")
    explanation: Explanation | None = None
    notes: Iterable[str] = ()
    faults: Iterable[Fault] = ()
    if posted:
        try:
            explanation, notes = explain_trial(ctx.policy.bundle, rules, intent, facts, ctx.app_state.tenant or None)
        except PolicyFaults as error:
            faults = error.faults
    return ctx.render(
        "playground.html",
        status=400 if faults else 200,
        rules=rules,
        intent=intent,
        facts=facts,
        explanation=explanation,
        notes=notes,
        faults=faults,
    )
