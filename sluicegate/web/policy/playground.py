"""The playground, where people try a rule on an intent."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Final

from starlette.responses import Response

from sluicegate.policies.authoring.explain import Explanation, explain, notes_on
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.intents import read_facts, read_intent
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_bundle
from sluicegate.schemas.files.faults import Fault
from sluicegate.web.site.visits import Visit

PLAYED: Final = "playground.yaml"
"""The name of the layer that a pasted rule becomes, next to the active ones."""
RULE: Final = """version: v1
rules:
  - id: hold-refunds
    match:
      topics: ["job.support.refund"]
      amount_usd_above: 50
    decision: require_approval
    reason: "Refunds of more than 50 USD need approval"
"""
INTENT: Final = """job_id: try-it
agent_id: supporter
topic: job.support.refund
payload: { order: { id: "o-1", total_usd: 80 } }
confidence: 0.9
"""


def tried(bundle: Bundle, rules: str, intent: str, facts: str) -> tuple[Explanation, Iterable[str]]:
    """What the active policy and one more layer decide about an intent. Raises PolicyFaults."""
    if rules.strip():  # as text, so that an error in the pasted rule has its line; JSON is YAML
        texts = {name: json.dumps(document) for name, document in bundle.documents.items()}
        bundle = parse_bundle({**texts, PLAYED: rules})
    policy = compile_bundle(bundle)
    asked = read_intent("intent.yaml", intent)
    given = read_facts("facts.yaml", facts) if facts.strip() else {}
    return explain(bundle, policy, asked, given), notes_on(bundle, policy, asked, given)


def show(visit: Visit) -> Response:
    """Paste a rule and an intent; see the decision, which layer made it, and why."""
    posted = visit.request.method == "POST"
    rules = visit.field("rules") if posted else RULE
    intent = visit.field("intent") if posted else INTENT
    facts = visit.field("facts")
    said: Explanation | None = None
    notes: Iterable[str] = ()
    faults: Iterable[Fault] = ()
    if posted:
        try:
            said, notes = tried(visit.policy.bundle, rules, intent, facts)
        except PolicyFaults as found:
            faults = found.faults
    return visit.page(
        "playground.html",
        status=400 if faults else 200,
        rules=rules,
        intent=intent,
        facts=facts,
        said=said,
        notes=notes,
        faults=faults,
    )
