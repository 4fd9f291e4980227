"""Tie an approval to the later actions that it unlocks. Pure.

An approval directly before an action is a request about that job, so the gate applies all its rules to it. If other
steps come between the two, the gate never sees the approval. So the run remembers what was asked for each action:

    people deny the approval                         the denial stands against the action's call
    a new policy changes its routes or its rates     the action asks again
    the run continues although nobody has answered   the action asks again, unless silence may approve it

Rules need no such care, because the gate applies them to the action itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from sluicegate.policies.documents.definition import Step
from sluicegate.policies.snapshot.workflow_approvers import build_ask, describe_unlocked
from sluicegate.policies.workflows.graph import find_unlocked_actions
from sluicegate.processors.workflows.state import LoadedRun
from sluicegate.schemas.events import Ask, UnlockedAction


class _Unlock(msgspec.Struct):
    """What was asked of one approval about one action. ``routes`` are as in `RequestPolicy.list_routes`."""

    call_hash: str
    routes: list[tuple[str, str]]
    listed_queues: list[str]
    is_unanswered: bool = False


class _Unlocks(msgspec.Struct):
    by_action: dict[str, _Unlock]


def unlocks_name(approval: str) -> str:
    """Return the name of the state entry about the actions that a step unlocks."""
    return f"unlocks/{approval}"


def _load(loaded: LoadedRun, approval: str) -> dict[str, _Unlock]:
    stored = loaded.ctx.get(unlocks_name(approval), _Unlocks)
    return {} if stored is None else stored.by_action


def _list_routes(loaded: LoadedRun, approval: Step, action: str) -> list[tuple[str, str]]:
    policy, topic = loaded.ctx.control.policy, loaded.definition.steps[action].topic
    return [] if approval.route else policy.requests.list_routes(topic, policy.get_action(topic))


def remember_unlocks(loaded: LoadedRun, approval: Step, actions: Iterable[UnlockedAction]) -> None:
    """Remember the actions that an approval's request has named, and the routes that have chosen its people."""
    unlocks = {}
    for action in actions if approval.type == "approval" else ():
        routes = _list_routes(loaded, approval, action.step)
        listed = [queue for _, queue in routes if queue in loaded.ctx.control.policy.desk.queues]
        unlocks[action.step] = _Unlock(action.call_hash, routes, listed)
    if unlocks or _load(loaded, approval.name):  # a run that is retried asks again
        loaded.ctx.put(unlocks_name(approval.name), _Unlocks(unlocks))


def list_call_hashes(loaded: LoadedRun, approval: str) -> list[str]:
    """Return the calls that an approval would have unlocked, as far as their payloads were known."""
    return sorted({unlock.call_hash for unlock in _load(loaded, approval).values()} - {""})


def mark_unanswered(loaded: LoadedRun, timed_out: Step) -> None:
    """Let the actions of an approval ask again, because the run continues without it or without a step around it."""
    steps = loaded.definition.steps
    for name, approval in steps.items():
        is_open = name == timed_out.name or loaded.run.steps[name].outcome != "done"
        if approval.type != "approval" or not is_open or timed_out.name not in _iter_around(loaded, approval):
            continue
        # An approval that was never reached has no entry yet, and one that a job has carried does not list that job.
        unlocks = {action: _Unlock("", [], [], is_unanswered=True) for action in find_unlocked_actions(steps, name)}
        loaded.ctx.put(unlocks_name(name), _Unlocks(unlocks))


def _iter_around(loaded: LoadedRun, step: Step) -> Iterator[str]:
    yield step.name
    if step.parent is not None:
        yield from _iter_around(loaded, loaded.definition.steps[step.parent])


def list_approvals(loaded: LoadedRun, action: str) -> list[Step]:
    """Return the approvals that were asked about an action."""
    approvals = (step for step in loaded.definition.steps.values() if step.type == "approval")
    return [step for step in approvals if action in _load(loaded, step.name)]


def add_void_approvals(loaded: LoadedRun, action: Step, carried: Step | None, ask: Ask | None) -> Ask | None:
    """Return what an action must ask, given the ``ask`` of the approval that it carries anyway, if there is one.

    A job has one request, so that request gets the people of every earlier approval that no longer covers the job.
    """
    earlier = (one for one in list_approvals(loaded, action.name) if one != carried)
    void = [one for one in earlier if not _still_covers(loaded, one, action.name)]
    if not void:
        return ask
    ask = ask or build_ask(loaded.definition, void.pop())
    by_route = {ask.route: ask}
    for approval in void:
        if (same := by_route.get(approval.route)) is None:
            by_route[approval.route] = build_ask(loaded.definition, approval)
        elif _load(loaded, approval.name)[action.name].is_unanswered and not approval.allows_same_person:
            same.approvals += approval.approvals
        else:
            same.approvals = max(same.approvals, approval.approvals)
    for other in by_route.values():
        if other is not ask:
            ask.unlocks = [*ask.unlocks, describe_unlocked(loaded.ctx.control.policy, other, action, None)]
    return ask


def _still_covers(loaded: LoadedRun, approval: Step, action: str) -> bool:
    """Return whether one of `list_approvals` was answered, and the action's routes have at most been renamed since."""
    asked, routes = _load(loaded, approval.name)[action], _list_routes(loaded, approval, action)
    if asked.is_unanswered or len(routes) != len(asked.routes):
        return False
    renamed = set(asked.listed_queues).difference(loaded.ctx.control.policy.desk.queues)
    return all(
        condition == old_condition and old_queue in (queue, *renamed)
        for (condition, queue), (old_condition, old_queue) in zip(routes, asked.routes, strict=True)
    )
