"""Compile a workflow document: include its subworkflows, parse the expressions, and sort the steps.

    >>> def document(name, steps):
    ...     return WorkflowDocument.model_validate({"name": name, "trigger": f"{name}.wanted", "steps": steps})
    >>> fraud_check = document("fraud-check", {"score": {"type": "action", "topic": "job.fraud.score"}})
    >>> refund = document("refund", {
    ...     "pay": {"type": "action", "topic": "job.support.pay", "depends_on": ["fraud"]},
    ...     "fraud": {"type": "subworkflow", "workflow": "fraud-check"},
    ... })
    >>> list(compile_workflow(refund, {"fraud-check": fraud_check}).steps)
    ['fraud', 'fraud.score', 'pay']

The steps of a subworkflow become steps of the outer workflow, so a run has one state and runs need no messages between
them. Their names start with the name of the step that contains them. Their expressions are not rewritten: `results.py`
resolves `steps` and `trigger` relative to the subworkflow.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec

from sluicegate.files.faults import suggest
from sluicegate.policies.documents.definition import Branch, Definition, Expression, Retry, Step
from sluicegate.policies.documents.workflow import STEPS_MAX, WorkflowDocument, WorkflowStep
from sluicegate.policies.workflows.graph import find_cycle, sort_steps
from sluicegate.policies.workflows.when import parse
from sluicegate.schemas.errors import BadInput

NESTING_DEPTH_MAX: Final = 8
"""How deeply workflows may be nested."""


def compile_workflow(document: WorkflowDocument, others: Mapping[str, WorkflowDocument]) -> Definition:
    """Compile the workflow with all its subworkflows; ``others`` are the available workflows by name.

    Raises BadInput for a workflow that is unknown, contains itself or is too large, and WhenError for a wrong
    expression.
    """
    steps: dict[str, Step] = {}
    for step in _expand_subworkflows(document, others, None, (document.name,)):
        steps[step.name] = step
        if len(steps) > STEPS_MAX:
            raise BadInput(f"`{document.name}` has more than {STEPS_MAX} steps, including its subworkflows; split it")
    cycle = find_cycle(steps)
    if cycle:
        raise BadInput(f"{format_cycle(cycle)}; remove one of these dependencies")
    return Definition(
        name=document.name,
        trigger=document.trigger,
        steps={name: steps[name] for name in sort_steps(steps)},
        timeout_sec=document.timeout_sec,
        on_timeout=document.on_timeout,
    )


def format_cycle(cycle: Iterable[str]) -> str:
    """Return the message for steps that wait for each other in a cycle."""
    return "steps wait for each other: " + " -> ".join(f"`{name}`" for name in cycle)


def build_steps(document: WorkflowDocument, parent: str | None = None) -> dict[str, Step]:
    """Build the steps of one document, with names qualified by ``parent``. Raises WhenError."""
    targets = {target for step in document.steps.values() for target in _iter_targets(step)}
    steps = {}
    for name, entry in document.steps.items():
        implied: frozenset[str] = frozenset()
        if entry.type == "approval" and entry.next is None:
            implied = _find_waiting_conditions(document, name)
        depends_on = [dependency for dependency in dict.fromkeys(entry.depends_on) if dependency not in implied]
        step = _build_step(document, name, entry, parent, depends_on, led_to=name in targets)
        steps[step.name] = step
    return steps


def _iter_targets(entry: WorkflowStep) -> Iterator[str]:
    yield from entry.steps
    yield from (branch.next for branch in entry.branches.values())
    if entry.next is not None:
        yield entry.next


def _find_waiting_conditions(document: WorkflowDocument, approval: str) -> frozenset[str]:
    """Return the conditions that have a branch to this approval.

    If the approval has no `next`, such a condition finishes only after the approval. A `depends_on` from the approval
    to the condition would then be a cycle, so `build_steps` drops it.
    """
    entries = document.steps.items()
    return frozenset(
        name for name, step in entries if any(branch.next == approval for branch in step.branches.values())
    )


def _expand_subworkflows(
    document: WorkflowDocument, others: Mapping[str, WorkflowDocument], parent: str | None, chain: tuple[str, ...]
) -> Iterator[Step]:
    """Yield a document's steps and those of its subworkflows.

    ``chain`` has the names of the workflows that enclose this document, outermost first, and then its own name.
    """
    for step, entry in zip(build_steps(document, parent).values(), document.steps.values(), strict=True):
        if entry.type != "subworkflow":
            yield step
            continue
        subworkflow = others.get(entry.workflow or "")
        if subworkflow is None:
            raise BadInput(f"there is no workflow `{entry.workflow}`; {suggest(entry.workflow or '', others)}")
        if subworkflow.name in chain or len(chain) >= NESTING_DEPTH_MAX:
            chain_text = " -> ".join(f"`{name}`" for name in (*chain, subworkflow.name))
            problem = (
                "a workflow contains itself"
                if subworkflow.name in chain
                else f"workflows are nested deeper than {NESTING_DEPTH_MAX}"
            )
            raise BadInput(f"{problem}: {chain_text}; remove one of these steps")
        yield _inherit_timeout(step, subworkflow)
        yield from _expand_subworkflows(subworkflow, others, step.name, (*chain, subworkflow.name))


def _inherit_timeout(step: Step, subworkflow: WorkflowDocument) -> Step:
    """Give a subworkflow step the time limit of the workflow that it includes, unless the step has its own limit."""
    if step.timeout_sec is not None or subworkflow.timeout_sec is None:
        return step
    return msgspec.structs.replace(
        step, timeout_sec=subworkflow.timeout_sec, on_timeout=step.on_timeout or subworkflow.on_timeout
    )


def _build_step(
    document: WorkflowDocument,
    name: str,
    entry: WorkflowStep,
    parent: str | None,
    depends_on: list[str],
    *,
    led_to: bool,
) -> Step:
    def qualify(local_name: str) -> str:
        return local_name if parent is None else f"{parent}.{local_name}"

    def qualify_all(names: Iterable[str]) -> tuple[str, ...]:
        return tuple(qualify(local_name) for local_name in names)

    retry = entry.retry
    wait_counts = {"all": len(entry.steps), "any": 1}
    return Step(
        name=qualify(name),
        type=entry.type,
        workflow=document.name,
        parent=parent,
        depends_on=qualify_all(depends_on),
        is_successor=led_to,
        next=None if entry.next is None else qualify(entry.next),
        timeout_sec=entry.timeout_sec,
        on_timeout=entry.on_timeout,
        topic=entry.topic or "",
        risk_tags=tuple(entry.risk_tags),
        constraints=entry.constraints,
        input=_parse_all(entry.input),
        output=_parse_all(entry.output),
        confidence=None if entry.confidence is None else parse(entry.confidence),
        retry=Retry() if retry is None else Retry(retry.attempts, retry.backoff_sec, retry.factor),
        reason=entry.reason or "",
        approvals=entry.approvals or 1,
        route=entry.route,
        allows_same_person=entry.allow_same_person,
        allows_direct=entry.allow_direct,
        branches=tuple(
            Branch(label, qualify(branch.next), None if branch.when is None else parse(branch.when))
            for label, branch in entry.branches.items()
        ),
        steps=qualify_all(entry.steps),
        wait_for=wait_counts[entry.wait_for] if isinstance(entry.wait_for, str) else entry.wait_for,
        wait_sec=entry.wait_sec or 0.0,
        undoes=None if entry.undoes is None else qualify(entry.undoes),
    )


def _parse_all(expressions: Mapping[str, str] | None) -> Mapping[str, Expression] | None:
    return None if expressions is None else {name: parse(text) for name, text in expressions.items()}
