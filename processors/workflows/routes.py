"""Notice that a new policy sends an action to other people than the approval that has unlocked it. Pure.

For example, a clerk approves a step for 9,000 USD, and a new policy sends everything above 5,000 USD to the treasury
before the payment is submitted. The payment then asks again. Rules need no such check, because the gate applies them
to the payment itself.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from sluicegate.policies.documents.definition import Step
from sluicegate.processors.workflows.state import LoadedRun


class _AskedRoutes(msgspec.Struct):
    approval: str
    routes: list[tuple[str, str]]
    listed_queues: list[str]


def routes_name(action: str) -> str:
    """Return the name of the state entry about an action's routes."""
    return f"routes/{action}"


def _list_routes(loaded: LoadedRun, action: str) -> list[tuple[str, str]]:
    policy, topic = loaded.ctx.control.policy, loaded.definition.steps[action].topic
    return policy.requests.list_routes(topic, policy.get_action(topic))


def remember_routes(loaded: LoadedRun, approval: Step, actions: Iterable[str]) -> None:
    """Remember the routes by which the people of an approval were chosen, for each action that it unlocks."""
    for action in actions if approval.type == "approval" and approval.route is None else ():
        routes = _list_routes(loaded, action)
        listed = [queue for _, queue in routes if queue in loaded.ctx.control.policy.desk.queues]
        loaded.ctx.put(routes_name(action), _AskedRoutes(approval.name, routes, listed))


def find_outdated_approval(loaded: LoadedRun, action: str) -> Step | None:
    """Return the approval that has unlocked an action, if the action's routes have changed other than by a renaming."""
    asked = loaded.ctx.get(routes_name(action), _AskedRoutes)
    if asked is None:
        return None
    routes = _list_routes(loaded, action)
    renamed = set(asked.listed_queues).difference(loaded.ctx.control.policy.desk.queues)
    is_same = len(routes) == len(asked.routes) and all(
        condition == old_condition and old_queue in (queue, *renamed)
        for (condition, queue), (old_condition, old_queue) in zip(routes, asked.routes, strict=True)
    )
    return None if is_same else loaded.definition.steps[asked.approval]
