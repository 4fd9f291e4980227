"""Find the mistakes in a workflow document that the types of its fields do not reveal.

For example, these steps are well-formed, but `pay` could start before the result that it needs exists:

    look-up: { type: action, topic: job.support.look-up }
    pay: { type: action, topic: job.support.pay, input: { amount: steps.look-up.result.amount } }

`check_workflow` reports "`look-up` may not have finished when `pay` starts", and suggests a `depends_on`.

The checks have two stages. The first stage looks at each step of the raw document, so it also works when other steps
have wrong types. The second stage looks at the graph of all steps, and runs only if no error was found before. Checks
that need other documents are in `references.py`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from sluicegate.files.faults import suggest
from sluicegate.files.source import Source, as_mapping, iter_strings
from sluicegate.policies.documents.definition import Step
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.workflows.branch_coverage import find_coverage_gaps
from sluicegate.policies.workflows.compile import build_steps, format_cycle
from sluicegate.policies.workflows.graph import (
    find_approval_chain,
    find_cycle,
    find_earlier_steps,
    find_return_targets,
    find_unreachable,
    iter_successors,
)
from sluicegate.policies.workflows.results import PASS_THROUGH_TYPES
from sluicegate.policies.workflows.when import When, WhenError, format_path, parse

Path = tuple[str | int, ...]

_COMMON_KEYS: Final = ("type", "depends_on", "next", "timeout_sec", "on_timeout")
_ACTION_KEYS: Final = ("topic", "risk_tags", "constraints", "input", "confidence", "retry")
KEYS: Final[Mapping[str, tuple[str, ...]]] = {
    "action": (*_COMMON_KEYS, *_ACTION_KEYS, "output", "allow_direct"),
    "condition": ("type", "depends_on", "timeout_sec", "on_timeout", "reason", "branches"),
    "approval": (*_COMMON_KEYS, "reason", "approvals", "route", "allow_same_person"),
    "parallel": (*_COMMON_KEYS, "steps", "wait_for"),
    "wait": ("type", "depends_on", "next", "wait_sec"),
    "subworkflow": (*_COMMON_KEYS, "workflow", "input", "output"),
    "compensate": ("type", "timeout_sec", *_ACTION_KEYS, "undoes"),
}
"""The allowed keys for each type of step."""
REQUIRED_KEYS: Final[Mapping[str, tuple[str, ...]]] = {
    "action": ("topic",),
    "condition": ("branches",),
    "parallel": ("steps",),
    "wait": ("wait_sec",),
    "subworkflow": ("workflow",),
    "compensate": ("topic", "undoes"),
}


def check_workflow(source: Source, document: Mapping[str, Any]) -> None:
    """Record in ``source`` what is wrong with a workflow."""
    steps = {str(name): as_mapping(body) for name, body in as_mapping(document.get("steps")).items()}
    _check_timeout(source, (), document)
    expressions: dict[Path, When | None] = {}
    for name, step in steps.items():
        step_path: Path = ("steps", name)
        _check_keys(source, step_path, step)
        for path, target in _iter_step_references(step_path, step):
            _check_step_reference(source, path, target, steps)
        expressions |= {path: _parse_or_report(source, path, text) for path, text in iter_expressions(step_path, step)}
        if step.get("type") == "parallel":
            _check_parallel(source, step_path, step, steps)
    _check_compensations(source, steps)
    is_valid = not any(fault.severity == "error" for fault in source.faults)
    for name, step in steps.items():
        _check_branches(source, ("steps", name), step, expressions)
    if not is_valid:
        return
    model = WorkflowDocument.model_validate(document)
    _check_graph(source, model, build_steps(model))


def iter_expressions(step_path: Path, step: Mapping[str, Any]) -> Iterator[tuple[Path, str]]:
    """Yield the expressions of a step, each with its path."""
    for key in ("input", "output"):
        for name, text in as_mapping(step.get(key)).items():
            if isinstance(text, str):
                yield (*step_path, key, name), text
    if isinstance(step.get("confidence"), str):
        yield (*step_path, "confidence"), step["confidence"]
    for label, branch in as_mapping(step.get("branches")).items():
        if isinstance(as_mapping(branch).get("when"), str):
            yield (*step_path, "branches", label, "when"), branch["when"]


# --- each step by itself


def _check_keys(source: Source, step_path: Path, step: Mapping[str, Any]) -> None:
    kind = step.get("type")
    if not isinstance(kind, str) or kind not in KEYS:
        return
    for key in step:
        if key not in KEYS[kind] and any(key in keys for keys in KEYS.values()):
            fix = f"remove it; {_with_article(kind)} has {', '.join(f'`{allowed}`' for allowed in KEYS[kind][1:])}"
            source.add_fault((*step_path, key), f"{_with_article(kind)} has no key `{key}`", fix, at_key=True)
    for key in REQUIRED_KEYS.get(kind, ()):
        if not step.get(key):
            source.add_fault(step_path, f"{_with_article(kind)} needs `{key}`", f"add `{key}`")
    if kind == "approval" and not step.get("reason"):
        message = "the reviewers are not told what they decide"
        source.add_fault(step_path, message, "add a `reason`", at_key=True, severity="warning")
    if kind in ("action", "parallel", "subworkflow"):
        _check_timeout(source, step_path, step)
    retry = as_mapping(step.get("retry"))
    if "factor" in retry and retry.get("attempts") == 2:
        message = "`factor` has no effect with two attempts, because there is only one wait"
        source.add_ineffective_key((*step_path, "retry", "factor"), message, "remove it")


def _with_article(kind: str) -> str:
    return f"an {kind}" if kind[0] == "a" else f"a {kind}"


def _check_timeout(source: Source, step_path: Path, body: Mapping[str, Any]) -> None:
    if body.get("on_timeout") is not None and body.get("timeout_sec") is None:
        message = "`on_timeout` has no effect without `timeout_sec`"
        source.add_ineffective_key((*step_path, "on_timeout"), message, "add `timeout_sec`")


def _iter_step_references(step_path: Path, step: Mapping[str, Any]) -> Iterator[tuple[Path, str]]:
    """Yield the names of the steps that a step refers to, each with its path. `undoes` is checked separately."""
    for key in ("depends_on", "steps"):
        for index, name in iter_strings(step.get(key)):
            yield (*step_path, key, index), name
    if isinstance(step.get("next"), str):
        yield (*step_path, "next"), step["next"]
    for label, branch in as_mapping(step.get("branches")).items():
        if isinstance(as_mapping(branch).get("next"), str):
            yield (*step_path, "branches", label, "next"), branch["next"]


def _check_step_reference(source: Source, path: Path, name: str, steps: Mapping[str, Mapping[str, Any]]) -> None:
    if name not in steps:
        source.add_fault(path, f"there is no step `{name}`", suggest(name, steps))
    elif steps[name].get("type") == "compensate":
        message = f"`{name}` starts only after the run has failed or was denied"
        source.add_fault(path, message, "name another step: no step can wait for a `compensate` step or lead to it")


def _check_compensations(source: Source, steps: Mapping[str, Mapping[str, Any]]) -> None:
    """Check that each `compensate` step undoes one action, and that no two undo the same."""
    undone_by: dict[str, str] = {}
    actions = [name for name, step in steps.items() if step.get("type") == "action"]
    for name, step in steps.items():
        target = step.get("undoes")
        if step.get("type") != "compensate" or not isinstance(target, str):
            continue
        path: Path = ("steps", name, "undoes")
        if target not in steps:
            source.add_fault(path, f"there is no step `{target}`", suggest(target, actions))
        elif target not in actions:
            source.add_fault(path, f"`{target}` is not an action, so it cannot be undone", suggest("", actions))
        elif undone_by.setdefault(target, name) != name:
            source.add_fault(path, f"`{undone_by[target]}` already undoes `{target}`", "remove one of them")


def _check_parallel(
    source: Source, step_path: Path, step: Mapping[str, Any], steps: Mapping[str, Mapping[str, Any]]
) -> None:
    """Check that the steps in a parallel step are listed once, and that there are enough for `wait_for`."""
    names = [name for _, name in iter_strings(step.get("steps"))]
    parallel_of: dict[str, str] = {}
    for other, body in steps.items():
        if body is step:
            break
        if body.get("type") == "parallel":
            parallel_of |= {name: other for _, name in iter_strings(body.get("steps"))}
    for index, name in iter_strings(step.get("steps")):
        if name in names[:index]:
            source.add_fault((*step_path, "steps", index), f"`{name}` is listed twice", "remove one of them")
        elif name in parallel_of:
            source.add_fault(
                (*step_path, "steps", index), f"`{name}` is already part of `{parallel_of[name]}`", "remove one of them"
            )
    count = step.get("wait_for")
    if type(count) is int and count > len(names):
        source.add_fault(
            (*step_path, "wait_for"), f"there are only {len(names)} steps to wait for", "write `all`, or fewer"
        )


def _parse_or_report(source: Source, path: Path, text: str) -> When | None:
    try:
        return parse(text)
    except WhenError as problem:
        message = f"{problem.message}, in column {problem.column} of the expression"
        source.add_fault(path, message, problem.fix)
        return None


def _check_branches(
    source: Source, step_path: Path, step: Mapping[str, Any], expressions: Mapping[Path, When | None]
) -> None:
    """Check that at most one branch has no `when` and, where decidable, that the rest have no gap or overlap."""
    branches = {label: as_mapping(body) for label, body in as_mapping(step.get("branches")).items()}
    defaults = [label for label, branch in branches.items() if branch.get("when") is None]
    for label in defaults[1:]:
        message = f"`{defaults[0]}` has no `when` either, and only one branch can be the default"
        source.add_fault((*step_path, "branches", label), message, "add a `when`", at_key=True)
    conditions = {
        label: expressions.get((*step_path, "branches", label, "when")) for label in branches if label not in defaults
    }
    if len(defaults) > 1 or not branches or not all(conditions.values()):
        return
    for gap in find_coverage_gaps({**conditions, **dict.fromkeys(defaults)}):
        if len(gap.branches) == 1:
            path: Path = (*step_path, "branches", gap.branches[0], "when")
            source.add_fault(path, f"`{gap.branches[0]}` can never be taken", "change its `when`, or remove the branch")
        elif gap.branches:
            names_text = " and ".join(f"`{label}`" for label in gap.branches)
            path = (*step_path, "branches", gap.branches[1], "when")
            source.add_fault(
                path, f"{names_text} both match when {gap.example}", "change one `when` so that only one branch matches"
            )
        else:
            fix = "change a `when`, or add a branch without `when` as the default"
            source.add_fault((*step_path, "branches"), f"no branch matches when {gap.example}", fix, at_key=True)


# --- the graph of all steps


def _check_graph(source: Source, document: WorkflowDocument, steps: Mapping[str, Step]) -> None:
    cycle = find_cycle(steps)
    if cycle:
        source.add_fault(("steps", cycle[0]), format_cycle(cycle), "remove one of these dependencies", at_key=True)
        return
    for name in find_unreachable(steps):
        message = f"`{name}` can never be reached"
        fix = "lead a branch or `next` to it, or change its `depends_on`"
        source.add_fault(("steps", name), message, fix, at_key=True)
    before = find_earlier_steps(steps)
    for name, step in steps.items():
        _check_return(source, steps, step)
        if source.has_text:  # newer checks apply only to files, because published documents are still in use
            _check_shared_approval(source, steps, step)
        step_path: Path = ("steps", name)
        body = document.steps[name].model_dump(exclude_none=True)
        for path, text in iter_expressions(step_path, body):
            if step.type == "subworkflow" and path[2] == "output":
                continue  # it uses the steps of the subworkflow
            # In `output`, `result` is the step's own result.
            self_reference = {name} if path[2] == "output" else set()
            for reference in parse(text).paths:
                if reference[0] == "steps":
                    _check_reference(source, path, reference, steps, step, before[name] | self_reference)
                elif reference[0] == "result" and not self_reference:
                    _check_result(source, path, steps, step)


def _check_return(source: Source, steps: Mapping[str, Step], step: Step) -> None:
    """Check that exactly one step can follow an approval that returns control to a condition."""
    chains = [find_approval_chain(steps, branch.next) for branch in step.branches]
    last_approvals = dict.fromkeys(chain[-1] for chain in chains if chain)
    for approval in last_approvals:
        _check_after_approval(source, steps, step, approval)


def _check_after_approval(source: Source, steps: Mapping[str, Step], step: Step, approval: str) -> None:
    """Check what follows when ``approval`` is given and the run continues at the condition ``step``."""
    targets = find_return_targets(steps, step.name)
    step_path: Path = ("steps", approval)
    if len(targets) > 1:
        target_names = " and ".join(f"`{name}`" for name in targets)
        message = f"after `{approval}` is approved, {target_names} could follow, but only one step may"
        source.add_fault(step_path, message, f"give `{approval}` a `next`", at_key=True)
    elif not any(step.name in other.depends_on for other in steps.values()):
        message = f"no step follows after `{approval}` is approved"
        fix = f"give it a `next`, or add a step that depends on `{step.name}`"
        rest = [name for name in iter_successors(step) if steps[name].type != "approval"]
        if rest:
            source.add_fault(step_path, message, fix, at_key=True, severity="warning")
    for other in steps.values():
        not_waiting = [name for name in targets if other.name not in steps[name].depends_on]
        if other.type == "approval" and approval in other.depends_on and not_waiting:
            message = (
                f"`{not_waiting[0]}` does not wait for `{other.name}`: it starts as soon as `{approval}` is approved"
            )
            fix = f"write `next: {other.name}` in `{approval}` instead of this `depends_on`"
            source.add_fault(("steps", other.name), message, fix, at_key=True, severity="warning")


def _check_shared_approval(source: Source, steps: Mapping[str, Step], step: Step) -> None:
    """Check that an approval returns control to one condition only."""
    leaders = _find_leading_steps(steps, step.name) if step.type == "approval" and step.next is None else []
    if len(leaders) > 1 and any(steps[name].branches for name in leaders):
        names_text = " and ".join(f"`{name}`" for name in leaders[:2])
        message = f"{names_text} both lead to `{step.name}`, so one answer would count for both"
        fix = "give each its own approval, or give this one a `next`"
        source.add_fault(("steps", step.name), message, fix, at_key=True)


def _find_leading_steps(steps: Mapping[str, Step], name: str) -> list[str]:
    """Return the steps that lead to an approval, directly or through other approvals."""
    leaders: dict[str, None] = {}
    for step in steps.values():
        if name in iter_successors(step):
            indirect_leaders = _find_leading_steps(steps, step.name) if step.type == "approval" else []
            leaders |= dict.fromkeys(indirect_leaders or [step.name])
    return list(leaders)


def _check_reference(
    source: Source, location: Path, path: Sequence[str | int], steps: Mapping[str, Step], step: Step, before: set[str]
) -> None:
    """Check that `steps.NAME.result` names a step that can have finished."""
    name = str(path[1]) if len(path) > 1 else ""
    if name not in steps:
        source.add_fault(location, f"there is no step `{name}`", suggest(name, steps))
    elif path[2:3] != ("result",):
        fix = f"write `{format_path(('steps', name, 'result', *path[2:]))}`"
        source.add_fault(location, f"only the `result` of a step can be used, not `{format_path(tuple(path))}`", fix)
    elif name not in before and step.type != "compensate":
        message = f"`{name}` may not have finished when `{step.name}` starts"
        source.add_fault(location, message, f"add `{name}` to `depends_on` of `{step.name}`, or use another step")


def _check_result(source: Source, location: Path, steps: Mapping[str, Step], step: Step) -> None:
    """Check that `result` in an expression refers to exactly one preceding step.

    Conditions, approvals and waits pass on the result of the step before them, so the check continues through them.
    """
    current = step
    while True:
        before = current.depends_on or ((current.undoes,) if current.undoes else ())
        parallel = next((other for other in steps.values() if current.name in other.steps), None)
        if not before and parallel is not None and source.has_text:
            current = parallel  # a step inside a parallel step comes after whatever the parallel step comes after
            continue
        if len(before) > 1:
            names = " or ".join(f"`steps.{name}.result`" for name in before)
            source.add_fault(location, f"`result` could mean the result of {len(before)} steps", f"write {names}")
        elif not before and not current.is_successor:
            message = f"there is no `result`: no step comes before `{current.name}`"
            source.add_fault(location, message, "use `trigger` for the data that started the run, or add `depends_on`")
        if len(before) != 1 or steps[before[0]].type not in PASS_THROUGH_TYPES:
            return
        current = steps[before[0]]
