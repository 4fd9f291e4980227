"""The policy of the generated tenant. It changes every week, in a rule that matches no job."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import yaml

AGENTS: Final = tuple(f"agent-{number:02}" for number in range(36))
APPRENTICE: Final = "apprentice"
"""The agent whose autonomy level changes."""
WORKFLOW: Final = "workflow/order"
WORKFLOW_STEPS: Final = {"reserve": "job.stock.reserve", "ship": "job.stock.ship"}
OWNER: Final = "rosa"
APPROVERS: Final = ("ken", "mei")
LEAD: Final = "mei"
"""May open every page of the web UI."""
SAMPLE_REVIEWER: Final = "ada"
"""Reviews the audit samples. Nobody may audit a job that they approved, so this person approves none."""
PEOPLE: Final = (OWNER, *APPROVERS, SAMPLE_REVIEWER)
SMALL_REFUND_USD_MAX: Final = 100
ALWAYS_AUDITED_ABOVE_USD: Final = 1_900
REFUND_RULE: Final = "large-refunds"
REFUND_REASON: Final = "A person checks every large refund"

_FIXED_FILES: Final = {
    "bundle.yaml": "default: allow\nbreak_glass: { role: operator, max_sec: 3600 }",
    "actions.yaml": """
actions:
  - topics: [job.support.refund]
    title: "Refund order {order}"
    risk_tags: [money, write]
    facts: { amount_usd: total_usd }
    references: { order: order }
  - { topics: [job.crm.read], risk_tags: [read], retry: safe }
  - { topics: [job.crm.note], run_by: agent }
""",
    "audit-policy.yaml": f"""
audit:
  sampling: {{ rate: 0.02, strategy: uniform }}
  mandatory: [ {{ match: {{ amount_usd_above: {ALWAYS_AUDITED_ABOVE_USD} }} }} ]
""",
    "output-policy.yaml": """
rules:
  - { id: exports, match: { topics: [job.crm.export] }, detect: { ssn: quarantine } }
  - { id: the-rest, match: { topics: ["*"] }, detect: { ssn: redact } }
""",
    "levels.yaml": """
autonomy_levels:
  level_0: { name: new, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
  level_1: { name: proven, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
promotion_criteria:
  { min_successful_actions: 100000, max_error_rate: 0.2, review_period_days: 7, requires_human_sign_off: true }
demotion_triggers: [safety_incident]
""",
    "order.yaml": """
name: order
trigger: order.placed
steps:
  reserve: { type: action, topic: job.stock.reserve }
  ship: { type: action, topic: job.stock.ship, depends_on: [reserve] }
""",
}


def write_policy(folder: Path, edition: int) -> None:
    """Write the policy files into a folder. Each ``edition`` gives another snapshot."""
    asks = {"decision": "require_approval"}
    large_refund = {"topics": ["job.support.refund"], "amount_usd_above": SMALL_REFUND_USD_MAX}
    permit = {"uses_max": 20, "lasts_sec": 86_400}
    rules = [
        {"id": REFUND_RULE, "match": large_refund, **asks, "reason": REFUND_REASON},
        {"id": "mail", "match": {"topics": ["job.mail.send"]}, **asks, "permit": permit},
        {"id": "confirmed", "match": {"topics": ["job.crm.note"]}, **asks, "permit": permit, "user_confirms": True},
        {"id": "no-purges", "match": {"topics": ["job.db.purge"]}, "decision": "deny"},
        {"id": "weekly", "match": {"topics": [f"job.retired.edition-{edition}"]}, "decision": "deny"},
        {"id": "the-rest", "match": {"topics": ["*"]}, "decision": "allow"},
    ]
    agents = [
        {"id": name, "owner": OWNER, "version": "1", "key": {"kind": "hmac"}}
        for name in (*AGENTS, APPRENTICE, WORKFLOW)
    ]
    people = [
        {"id": name, "name": name.title(), "roles": ["approver", *(["lead", "operator"] if name == LEAD else [])]}
        for name in PEOPLE
    ]
    documents: dict[str, Any] = {"rules": rules, "agents": agents}
    files = {f"{name}.yaml": yaml.safe_dump({name: entries}) for name, entries in documents.items()}
    reviewers = yaml.safe_dump({"people": people, "read_all_roles": ["lead"]})
    folder.mkdir(parents=True, exist_ok=True)
    for name, text in {**_FIXED_FILES, **files, "reviewers.yaml": reviewers}.items():
        (folder / name).write_text(text, "utf-8")
