"""Analyse the order of a workflow's steps without running it: sort them, and find cycles and unreachable steps.

    >>> pay = Step(name="pay", type="action", workflow="refund", depends_on=("check",))
    >>> check = Step(name="check", type="action", workflow="refund")
    >>> sort_steps({"pay": pay, "check": check})
    ['check', 'pay']
    >>> check = Step(name="check", type="action", workflow="refund", depends_on=("pay",))
    >>> find_cycle({"pay": pay, "check": check})
    ['pay', 'check', 'pay']

The graph has two nodes for each step, its start and its end, which the code calls *moments*. One node would not be
enough, because steps can be nested: a parallel step starts before the steps inside it, but ends after them.

A condition that branches to an approval without `next` is nested in the same way. The condition stays open while people
decide, and the run then continues with the steps that depend on the condition. In this package's words, the condition
*gives control* to the approval, and the approval *returns control* to the condition.
"""

from __future__ import annotations

import heapq
import math
from collections.abc import Iterator, Mapping
from graphlib import CycleError, TopologicalSorter
from itertools import permutations, product
from typing import Final

from sluicegate.policies.documents.definition import Branch, Step

COMBINATIONS_MAX: Final = 4_096
"""How many combinations of branches are tried; larger workflows are not searched for unreachable steps."""

_Moment = tuple[str, bool]
"""A step's name, with False for the step's start or True for its end."""


def iter_successors(step: Step) -> Iterator[str]:
    """Yield the steps to which a step may lead: its parallel steps, its branches and its `next`."""
    yield from step.steps
    yield from (branch.next for branch in step.branches)
    if step.next is not None:
        yield step.next


def find_approval_chain(steps: Mapping[str, Step], name: str) -> list[str]:
    """Return the approvals that a condition waits for if it branches to the step ``name``, in the order of asking.

    The chain follows `next` from approval to approval, up to an approval without `next`. If it reaches any other type
    of step, the condition does not wait, and the list is empty.
    """
    approvals: list[str] = []
    while steps[name].type == "approval" and name not in approvals:
        approvals.append(name)
        following = steps[name].next
        if following is None:
            return approvals
        name = following
    return []


def find_return_targets(steps: Mapping[str, Step], condition: str) -> list[str]:
    """Return the steps that can follow when an approval returns control to a condition.

    These steps depend on the condition, and start only when something leads to them. `checks.py` allows at most one.
    """
    return [name for name, step in steps.items() if condition in step.depends_on and step.is_successor]


def find_cycle(steps: Mapping[str, Step]) -> list[str]:
    """Return steps that wait for each other, with the first repeated at the end; empty if there is no cycle."""
    try:
        TopologicalSorter(_build_precedence(steps)).prepare()
    except CycleError as error:
        names = [name for name, _ in reversed(error.args[1][1:])]
        # The start and the end of one step can be neighbours in the cycle. Name such a step only once.
        cycle = [name for position, name in enumerate(names) if name != names[position - 1]] or names[:1]
        first = min(range(len(cycle)), key=lambda position: list(steps).index(cycle[position]))
        return [*cycle[first:], *cycle[:first], cycle[first]]
    before = find_earlier_steps(steps)
    for name, step in steps.items():
        chains = {branch.next: find_approval_chain(steps, branch.next) for branch in step.branches}
        for one, other in permutations((first for first, chain in chains.items() if chain), 2):
            # If the condition branches to `one`, then `other` is skipped only after the condition has ended, and the
            # condition waits for `one`. So `one` must not wait for `other`, unless it merely follows `other` by `next`.
            waits = _collect_dependencies(steps, one) if one in chains[other] else before[one]
            if other in waits:
                return [name, one, other, name]
    return []


def _collect_dependencies(steps: Mapping[str, Step], name: str) -> set[str]:
    """Return all steps that a step depends on, directly or indirectly."""
    dependencies: set[str] = set()
    stack = [name]
    while stack:
        before = {*steps[stack.pop()].depends_on} - dependencies
        dependencies |= before
        stack += before
    return dependencies


def sort_steps(steps: Mapping[str, Step]) -> list[str]:
    """Return the names of the steps in an order in which they can start, otherwise in document order.

    There must be no cycle.
    """
    return [name for name, is_end in _sort_moments(_build_precedence(steps)) if not is_end]


def find_earlier_steps(steps: Mapping[str, Step]) -> dict[str, set[str]]:
    """Return, for each step, all steps that may have finished when it starts. There must be no cycle."""
    before = _build_precedence(steps)
    finished_by: dict[_Moment, set[str]] = {}
    for moment in _sort_moments(before):
        finished: set[str] = set()
        for previous in before[moment]:
            previous_name, is_end = previous
            finished |= finished_by[previous]
            if is_end:
                finished.add(previous_name)
        finished_by[moment] = finished
    return {name: finished_by[name, False] for name in steps}


def _sort_moments(before: Mapping[_Moment, list[_Moment]]) -> list[_Moment]:
    """Sort all starts and ends topologically. Where there is a choice, ends come first, and then document order."""
    sorter = TopologicalSorter(before)
    sorter.prepare()
    priorities = {moment: (not moment[1], index) for index, moment in enumerate(before)}
    ready: list[tuple[tuple[bool, int], _Moment]] = []
    moments: list[_Moment] = []
    while sorter.is_active():
        for moment in sorter.get_ready():
            heapq.heappush(ready, (priorities[moment], moment))
        moments.append(heapq.heappop(ready)[1])
        sorter.done(moments[-1])
    return moments


def _build_precedence(steps: Mapping[str, Step]) -> dict[_Moment, list[_Moment]]:
    """Return what must happen before each step starts, and before it ends."""
    before: dict[_Moment, set[_Moment]] = {(name, False): set() for name in steps}
    before |= {(name, True): {(name, False)} for name in steps}
    for name, step in steps.items():
        before[name, False] |= {
            (dependency, True) for dependency in (*step.depends_on, step.undoes) if dependency is not None
        }
        if step.next is not None:
            before[step.next, False].add((name, True))
        # Steps inside a step run between its start and its end. So do approvals that get control from a condition.
        within = [
            *step.steps,
            *(child.name for child in steps.values() if child.parent == name and child.undoes is None),
        ]
        within += [approval for branch in step.branches for approval in find_approval_chain(steps, branch.next)]
        for inner in within:
            before[inner, False].add((name, False))
            before[name, True].add((inner, True))
        # The targets of the other branches start, or are skipped, only after the condition has ended.
        others = {branch.next for branch in step.branches} - {*within}
        for target in others:
            before[target, False].add((name, True))
    return {moment: sorted(moments) for moment, moments in before.items()}


def find_unlocked_actions(steps: Mapping[str, Step], name: str) -> list[str]:
    """Return the actions that can start after a step without a further approval. There must be no cycle.

    If only other approvals follow, the step shares the actions that those unlock.
    """
    after: dict[_Moment, list[_Moment]] = {}
    for moment, earlier in _build_precedence(steps).items():
        for previous in earlier:
            after.setdefault(previous, []).append(moment)
    reached: set[_Moment] = set()
    stack = [(name, True)]
    actions: list[str] = []
    while stack and not actions:
        approvals = []
        while stack:
            if (moment := stack.pop()) in reached:
                continue
            reached.add(moment)
            step, is_end = steps[moment[0]], moment[1]
            if step.type == "approval" and step.on_timeout != "continue" and not is_end:
                approvals.append((step.name, True))
            else:
                not_taken = _list_other_branches(steps, step, name)
                stack += [later for later in after.get(moment, ()) if later[0] not in not_taken]
        actions = [step.name for step in steps.values() if step.type == "action" and (step.name, False) in reached]
        stack = approvals
    return actions


def _list_other_branches(steps: Mapping[str, Step], condition: Step, approval: str) -> set[str]:
    """Return the steps to which a condition cannot lead any more once it waits for this approval."""
    targets = {branch.next for branch in condition.branches}
    if not any(approval in find_approval_chain(steps, target) for target in targets):
        return set()
    return targets.difference(find_return_targets(steps, condition.name))


def iter_possible_runs(steps: Mapping[str, Step]) -> Iterator[set[str]]:
    """Yield the steps that start under each combination of branches, or all steps if there are too many of those."""
    conditions = [step for step in steps.values() if step.type == "condition" and step.branches]
    if math.prod(len(step.branches) for step in conditions) > COMBINATIONS_MAX:
        yield {*steps}
        return
    order = sort_steps(steps)
    for taken in product(*(step.branches for step in conditions)):
        yield _find_started(steps, order, {step.name: branch for step, branch in zip(conditions, taken, strict=True)})


def find_unreachable(steps: Mapping[str, Step]) -> list[str]:
    """Return the steps that start under no combination of branches. There must be no cycle."""
    unreachable = {name for name, step in steps.items() if step.type != "compensate"}
    for started in iter_possible_runs(steps):
        unreachable -= started
        if not unreachable:
            break
    return [name for name in steps if name in unreachable]


def _find_started(steps: Mapping[str, Step], order: list[str], taken: Mapping[str, Branch]) -> set[str]:
    """Return the steps that start if each condition takes the branch that ``taken`` gives for it."""
    started: set[str] = set()
    successors: set[str] = set()
    for name in order:
        step = steps[name]
        dependencies_met = not step.depends_on or any(dependency in started for dependency in step.depends_on)
        is_parent_started = step.parent is None or step.parent in started
        if not dependencies_met or not is_parent_started or (step.is_successor and name not in successors):
            continue
        started.add(name)
        if name not in taken:
            successors.update(iter_successors(step))
            continue
        successors.add(taken[name].next)
        if find_approval_chain(steps, taken[name].next):
            successors.update(find_return_targets(steps, name)[:1])
    return started
