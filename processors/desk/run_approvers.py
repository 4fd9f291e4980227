"""Remember who has approved the steps of a workflow run, so that separate steps get different people. Pure.

The desk must keep this itself, because the requests of parallel steps are open at the same time.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

import msgspec

from sluicegate.policies.people.thresholds import list_asked_groups
from sluicegate.processors.desk.state import DeskContext
from sluicegate.schemas.events import ApprovalRequest
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.streams.contract.topics import DAY_MS

RETENTION_MS: Final = 2 * 366 * DAY_MS
"""How long after its latest approval a run is remembered: the longest `wait` step, and then the longest deadline."""


class _RunApprovers(msgspec.Struct):
    step_by_person: dict[str, str]
    groups_by_step: dict[str, list[str]]
    forget_at_ms: int


class _Unlockers(msgspec.Struct):
    step_by_person: dict[str, str]
    forget_at_ms: int


def load_other_steps(ctx: DeskContext, request: ApprovalRequest) -> dict[str, str]:
    """Return the people who may not decide a request, each with the other step of its run that they have approved."""
    if request.kind == "audit" and request.agent_id.startswith(WORKFLOW):  # nobody audits what they have unlocked
        unlockers = ctx.get(f"unlocked/{request.run_id}", _Unlockers)
        return {} if unlockers is None else unlockers.step_by_person
    step, groups = request.separate_step, {*request.separate_groups}
    is_separate = (step or groups) and request.kind != "second_review"
    if not is_separate or (stored := ctx.get(f"run/{request.run_id}", _RunApprovers)) is None:
        return {}
    # A job that its own rules hold may be approved by somebody who has approved a step for the same group.
    barring = {other for other, asked in stored.groups_by_step.items() if other != step and groups.isdisjoint(asked)}
    return {person: other for person, other in stored.step_by_person.items() if other in barring}


def find_other_step(ctx: DeskContext, request: ApprovalRequest, person: str) -> str | None:
    """Return the step of the same run whose approval keeps a person from approving this request, or None."""
    steps = load_other_steps(ctx, request)
    return next((steps[name] for name in ctx.control.desk.list_ids(person) if name in steps), None)


def record_approval(ctx: DeskContext, request: ApprovalRequest, people: Collection[str]) -> None:
    """Remember that an approval of a request was given by, or for, these people."""
    if request.unlocks and request.kind != "second_review":
        name = f"unlocked/{request.run_id}"
        earlier = ctx.get(name, _Unlockers)
        steps = (earlier.step_by_person if earlier else {}) | dict.fromkeys(people, request.unlocks[0].step)
        ctx.put_expiring(name, _Unlockers(steps, ctx.at_ms + RETENTION_MS), queue="runs", new=earlier is None)
    if (step := request.separate_step) is not None and request.kind != "second_review":
        name = f"run/{request.run_id}"
        stored = ctx.get(name, _RunApprovers)
        steps = (stored.step_by_person if stored else {}) | dict.fromkeys(people, step)
        groups = (stored.groups_by_step if stored else {}) | {step: sorted(list_asked_groups(request))}
        ctx.put_expiring(name, _RunApprovers(steps, groups, ctx.at_ms + RETENTION_MS), queue="runs", new=stored is None)
