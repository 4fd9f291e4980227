"""A job's timeline, read from ClickHouse, and the playground, where people try a rule on an intent."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any, Final
from urllib.parse import quote

from starlette.responses import Response

from sluicegate.policies.authoring.explain import Explanation, explain, notes_on
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.intents import read_facts, read_intent
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_bundle
from sluicegate.schemas.files.faults import Fault
from sluicegate.schemas.ids import AGENT_POOL, NOT_ENFORCED
from sluicegate.web.site.visits import Visit

PLAYED: Final = "playground.yaml"
"""The name of the layer that a pasted rule becomes, next to the active ones."""
TELLING: Final = frozenset(
    "Verdict VerdictAccepted Resolved Resolution SecondReviewDrawn Handled Handling Granted Closed".split()
)
"""Events that would tell a second reviewer how the first one decided."""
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


def timeline(visit: Visit, job_id: str) -> list[dict[str, Any]]:
    """Every event about a job that this person may see, oldest first."""
    rows = visit.world.auditor.timeline(job_id).dicts()
    me = visit.me.id
    blind = any(
        request.blind or (request.kind == "second_review" and me not in request.excluded)
        for request in visit.world.desk.requests(reader=me)
        if request.job_id == job_id
    )
    return [row for row in rows if not (blind and row["type"] in TELLING)]


def search(visit: Visit) -> Response:
    """Find a job by its id."""
    job_id = visit.asked("job")
    return (
        visit.go(f"/jobs/{quote(job_id, safe='')}")
        if job_id
        else visit.page("job.html", job_id="", rows=[], warning="")
    )


def job(visit: Visit) -> Response:
    """The timeline of one job."""
    job_id = visit.place("job_id")
    rows = timeline(visit, job_id)
    pools = [json.loads(row["body"])["pool"] for row in rows if row["type"] == "Decision"]
    return visit.page("job.html", job_id=job_id, rows=rows, warning=NOT_ENFORCED if AGENT_POOL in pools else "")


def tried(bundle: Bundle, rules: str, intent: str, facts: str) -> tuple[Explanation, Iterable[str]]:
    """What the active policy and one more layer decide about an intent. Raises PolicyFaults."""
    if rules.strip():  # as text, so that an error in the pasted rule has its line; JSON is YAML
        texts = {name: json.dumps(document) for name, document in bundle.documents.items()}
        bundle = parse_bundle({**texts, PLAYED: rules})
    policy = compile_bundle(bundle)
    asked = read_intent("intent.yaml", intent)
    given = read_facts("facts.yaml", facts) if facts.strip() else {}
    return explain(bundle, policy, asked, given), notes_on(bundle, policy, asked, given)


def playground(visit: Visit) -> Response:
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
