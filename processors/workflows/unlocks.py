"""Tie a run's approvals to the later actions that they unlock. Pure.

An approval directly before an action is a request about that job. If other steps come between the two, the run has to
predict whom the action will need. That prediction only saves questions, and nothing relies on it. The action's intent
says what has really happened, and the gate compares that with the real job each time that it judges the job:

    Intent.ask                the approvals that the run has gone past without an answer (`guards.py`)
    Intent.earlier_approval   the queues that have approved; the gate asks again if the job is routed to another

Rules need no such care, because the gate applies them to the action itself.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from sluicegate.policies.documents.definition import Step
from sluicegate.policies.people.thresholds import list_named_groups
from sluicegate.policies.snapshot.workflow_approvers import build_ask, describe_unlocked
from sluicegate.processors.workflows.state import LoadedRun
from sluicegate.schemas.events import Ask, EarlierApproval, UnlockedAction
from sluicegate.schemas.queue_renames import rename_queues


class _Asked(msgspec.Struct):
    """The queues that an approval has asked, and the calls that it unlocks, as far as their payloads were known."""

    queues: list[str] = []
    call_hashes: list[str] = []


def unlocks_name(approval: str) -> str:
    """Return the name of the state entry about the actions that a step unlocks."""
    return f"unlocks/{approval}"


def _load(loaded: LoadedRun, approval: str) -> _Asked:
    return loaded.ctx.get(unlocks_name(approval), _Asked) or _Asked()


def remember_unlocks(loaded: LoadedRun, approval: Step, actions: list[UnlockedAction]) -> None:
    """Remember whom an approval's request has asked, and about which calls."""
    if approval.type == "approval":
        queues = {queue for one in actions for queue in (one.queue, *list_named_groups(one.thresholds))}
        call_hashes = {one.call_hash for one in actions} - {""}
        loaded.ctx.put(unlocks_name(approval.name), _Asked(sorted(queues), sorted(call_hashes)))


def update_queues(loaded: LoadedRun, approval: str, added: Iterable[str], renamed: Mapping[str, str]) -> None:
    """Add the queue of the job that has carried an approval, or follow the queues that were renamed meanwhile."""
    if (asked := loaded.ctx.get(unlocks_name(approval), _Asked)) is not None:
        asked.queues = sorted({*rename_queues(asked.queues, renamed), *added})
        loaded.ctx.put(unlocks_name(approval), asked)


def list_queues(loaded: LoadedRun, approval: str) -> list[str]:
    """Return the queues that an approval has asked for the actions that it unlocks."""
    return _load(loaded, approval).queues


def list_call_hashes(loaded: LoadedRun, approval: str) -> list[str]:
    """Return the calls that an approval would have unlocked, as far as their payloads were known."""
    return _load(loaded, approval).call_hashes


def describe_earlier_approval(loaded: LoadedRun, action: Step, ask: Ask | None) -> EarlierApproval | None:
    """Return the queues that have approved an action, or that its ``ask`` names.

    Return None if the action needs no approval, or asks its own queues anyway. A `compensate` step has the approvals of
    the action that it undoes.
    """
    guarded = action if action.undoes is None else loaded.definition.steps[action.undoes]
    given = loaded.guards.list_given(guarded)
    queues = {queue for one in given for queue in _load(loaded, one.name).queues}
    if ask is not None and ask.route is not None:
        queues.add(ask.route)
    elif ask is not None or not (given or loaded.guards.list_owed(guarded)):
        return None
    approvals = max((one.approvals for one in given if not one.route), default=1)
    return EarlierApproval(queues=sorted(queues), approvals=approvals)


def add_owed_approvals(loaded: LoadedRun, action: Step, ask: Ask | None) -> Ask | None:
    """Return what an action must ask, given the ``ask`` of the approval that it carries anyway, if there is one.

    A job has one request, so that request gets the people of every approval that the action owes.
    """
    if action.undoes is not None or not (owed := loaded.guards.list_owed(action)):
        return ask
    ask = ask or build_ask(loaded.definition, owed.pop())
    ask.reason = ask.reason or "no branch clearly matches"
    by_route = {ask.route: ask}
    for approval in owed:
        if (same := by_route.get(approval.route)) is None:
            by_route[approval.route] = build_ask(loaded.definition, approval)
        elif loaded.run.steps[approval.name].outcome in (None, "skipped") or approval.allows_same_person:
            same.approvals = max(same.approvals, approval.approvals)  # only one branch would have been taken
        else:
            same.approvals += approval.approvals
    for other in by_route.values():
        if other is not ask:
            ask.unlocks = [*ask.unlocks, describe_unlocked(loaded.ctx.control.policy, other, action, None)]
    return ask
