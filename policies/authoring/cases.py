"""Read and run the test cases of a policy, which `policy check` finds in the folder `cases`. Pure.

Each case has an intent and the judgement that its author expects:

    cases:
      - name: a large refund waits
        intent: { topic: job.support.refund, payload: { amount_usd: 1400 } }
        expect: { decision: REQUIRE_APPROVAL, rules: [escalation-policy/0] }

The decision is always compared. Other fields are compared only if ``expect`` has them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Annotated, Any, Final

import msgspec
import rfc8785
from pydantic import Field

from sluicegate.files.faults import Fault
from sluicegate.files.models import StrictModel, validate_source
from sluicegate.files.reading import read_source
from sluicegate.policies.authoring.explain import Explanation, explain
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.parsing.fields import Text
from sluicegate.policies.rules.evaluate import FactValue
from sluicegate.policies.rules.intents import BoundedName, IntentDocument, extract_facts
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.schemas.records import DecisionKind

DEFAULT_AGENT_ID: Final = "someone"
"""The agent of a case that names none. It is not in agents.yaml, so it has the class `default` and level 0."""


class CaseIntent(IntentDocument):
    """The intent of a case. Only the topic is required."""

    agent_id: BoundedName = DEFAULT_AGENT_ID
    """The agent that submits the job. An agent that is not in `agents.yaml` has the class `default` and level 0."""
    job_id: BoundedName = "case"
    """The job's id."""


class Expected(StrictModel):
    """What the gate should decide. Only the keys that you set are compared."""

    decision: DecisionKind
    """The expected decision."""
    rules: list[Text] | None = None
    """The rules that should decide, each written as `LAYER/ID`."""
    constraints: dict[str, Any] | None = None
    """The expected constraints."""
    missing: list[Text] | None = None
    """The names of the facts that should be missing."""
    observed: DecisionKind | None = None
    """The decision that observe mode should record, or `null` if it should record none."""


class CaseDocument(StrictModel):
    """One test case: an intent and the decision that it should get."""

    name: Text
    """The name under which a failure is reported."""
    intent: CaseIntent
    """The job to judge."""
    facts: dict[str, Any] = Field(default={})
    """Values that replace the computed facts. `null` makes a fact missing."""
    level: Annotated[int, Field(ge=0, le=99)] | None = None
    """The autonomy level to use in place of the agent's own level."""
    expect: Expected
    """The expected result."""


class CasesDocument(StrictModel):
    """Test cases for the policy, which `sluicegate policy check` runs."""

    cases: Annotated[list[CaseDocument], Field(min_length=1)]
    """The test cases."""


class Case(msgspec.Struct, frozen=True):
    """A case and its file."""

    file: str
    name: str
    intent: IntentDocument
    facts: dict[str, FactValue]
    level: int | None
    expect: Expected


def read_cases(files: dict[str, str]) -> tuple[Case, ...]:
    """Return the cases in these texts by file name, in order. Raises PolicyFaults with all faults of all files."""
    cases: list[Case] = []
    faults: list[Fault] = []
    for file in sorted(files):
        source = read_source(file, files[file])
        document = validate_source(source, CasesDocument)
        names: set[str] = set()
        for index, case in enumerate(document.cases if document is not None else ()):
            if case.name in names:
                source.add_fault(("cases", index, "name"), "two cases have this name", "give each case its own name")
            names.add(case.name)
            facts = extract_facts(source, ("cases", index, "facts"))
            cases.append(Case(file, case.name, case.intent, facts, case.level, case.expect))
        faults += source.faults
    if faults:
        raise PolicyFaults(faults)
    return tuple(cases)


def run_case(bundle: Bundle, policy: CompiledPolicy, case: Case) -> str | None:
    """Return why a case fails, or None when the judgement is as expected. ``policy`` is the compiled ``bundle``."""
    if case.level is not None and policy.levels is not None and case.level not in policy.levels:
        return f"there is no level {case.level}; the levels are {', '.join(map(str, policy.levels))}"
    explanation = explain(bundle, policy, case.intent, case.facts, case.level)
    differences = list(_find_mismatches(case.expect, explanation))
    if not differences:
        return None
    return "; ".join([*differences, _describe_causes(explanation)])


def _find_mismatches(expect: Expected, explanation: Explanation) -> Iterator[str]:
    if explanation.decision != expect.decision:
        yield f"expected {expect.decision}, got {explanation.decision}"
    rules = [f"{rule.layer}/{rule.id}" for rule in explanation.rules]
    if expect.rules is not None and sorted(expect.rules) != sorted(rules):
        yield f"expected the rules {_format_names(expect.rules)}, got {_format_names(rules)}"
    if expect.constraints is not None and _canonicalize(expect.constraints) != _canonicalize(explanation.constraints):
        yield f"expected the constraints {_to_json(expect.constraints)}, got {_to_json(explanation.constraints)}"
    if expect.missing is not None and sorted(set(expect.missing)) != list(explanation.missing):
        yield f"expected to miss {_format_names(sorted(expect.missing))}, missed {_format_names(explanation.missing)}"
    if "observed" in expect.model_fields_set:
        observed = explanation.observed.decision if explanation.observed is not None else None
        if observed != expect.observed:
            yield f"expected to observe {expect.observed or 'nothing'}, observed {observed or 'nothing'}"


def _describe_causes(explanation: Explanation) -> str:
    """Return which rules decided and why, and what was missing or wrong."""
    rule_texts = [
        f"`{rule.layer}/{rule.id}`" + (f" ({rule.reason})" if rule.reason else "") for rule in explanation.rules
    ]
    parts = [f"{explanation.decision} is by {', '.join(rule_texts)}"]
    for layer in explanation.steps:
        parts += [f"`{layer.layer}/{step.id}` is open: {step.why}" for step in layer.rules if step.outcome == "open"]
    parts += [f"`{error.layer}/{error.id}` failed: {error.error}" for error in explanation.errors]
    return "; ".join(parts)


def _format_names(names: Any) -> str:
    return ", ".join(f"`{name}`" for name in names) or "none"


def _to_json(value: Any) -> str:
    return rfc8785.dumps(value).decode()


def _canonicalize(constraints: dict[str, Any]) -> bytes:
    """Encode constraints for comparison: `1` differs from `true`, and the order of lists is ignored."""
    unordered = {
        name: sorted(value, key=str) if isinstance(value, list) else value for name, value in constraints.items()
    }
    return rfc8785.dumps(unordered)
