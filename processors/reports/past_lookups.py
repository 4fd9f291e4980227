"""Give a past job the answers that its lookup and its scanners gave at the time, to judge it under another policy.

The user's functions are never called. If the tried policy needs a fact that nobody looked up then, the job is skipped,
because counting it as a failed lookup would claim that the new policy asks people about every such job.
"""

from __future__ import annotations

from typing import Final

from sluicegate.policies.rules.facts import LOOKUP_FAILED
from sluicegate.processors.gate.lookups import read_answer
from sluicegate.processors.gate.read import Content
from sluicegate.processors.gate.state import GateContext
from sluicegate.schemas.events import LookupAnswer, Reading
from sluicegate.schemas.lookup_answers import open_texts

NOT_LOOKED_UP: Final = "the policy needs a fact that was not looked up at the time"


def add_recorded_answers(
    gate: GateContext, content: Content, answer: LookupAnswer | None, recorded: Reading
) -> Content | None:
    """Return a job's content with its recorded answers; None if they lack a fact. Raises as `open_texts`."""
    action = gate.control.policy.get_action(content.intent.topic)
    if not action.needs_answers:
        return content
    looked_up = read_answer(answer, open_texts(gate.control.keys, None if answer is None else answer.texts))
    had_failed = any(fact.name == LOOKUP_FAILED and fact.typed_value for fact in recorded.facts)
    if action.lookup is not None and not had_failed and action.lookup.read_facts(looked_up)[LOOKUP_FAILED]:
        return None
    scanners = {scanner.name for scanner in action.scanners}
    findings = tuple(finding for finding in recorded.findings if finding.scanner in scanners)
    return content._replace(looked_up=looked_up._replace(findings=findings))
