"""Track the jobs of all agents together, to find duplicate actions and to keep sums over time windows. Pure.

The gate keeps one state per agent, so it asks the desk about other agents (`processors/gate/cross_agent.py`). Suppose
that two agents submit the same refund:

    Comparison for job-1 of agent A   answer: no other job has this action
    Comparison for job-2 of agent B   answer: job-1 is running
    ActionEnded: job-1 succeeded      the action now counts as done

The desk handles comparisons one at a time, so it detects the second job even if both are submitted at the same moment.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.policies.rules.windows import (
    Slices,
    parse_window,
    remove_from_window,
    sum_window,
)
from sluicegate.processors.base.shares import count_share
from sluicegate.processors.desk.state import DeskContext
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import (
    ActionEnded,
    Comparison,
    ComparisonAnswered,
    Relay,
    Relayed,
    SameAction,
    Share,
    Total,
)
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import RESOLUTIONS

ACTION_RETENTION_MS: Final = 90 * 86_400_000
"""How long an action is remembered after the last input about it."""
RUNNING_MAX: Final = 100
"""How many running jobs with the same action are stored. Further ones are still reported as duplicates of the first."""
_DONE_OUTCOMES: Final = ("succeeded", "unknown")


class ActionEntry(msgspec.Struct, omit_defaults=True):
    """The jobs with the same action: those that have not ended, and the last one that took effect or may have."""

    forget_at_ms: int
    running: list[SameAction] = []
    done: SameAction | None = None


class WindowSum(msgspec.Struct):
    """One sum over the jobs of many agents."""

    forget_at_ms: int
    slices: Slices


def on_comparison(ctx: DeskContext, event: Comparison) -> None:
    """Answer the gate's query about other agents' jobs, and record this job."""
    same = None if event.action is None else _register_action(ctx, event, event.action)
    counted = [_count_share(ctx, share, event.counted) for share in event.shares]
    ctx.note("compared", None if same is None else f"the same as job {same.job_id}", event.job_id, event.agent_id)
    answer = ComparisonAnswered(
        job_id=event.job_id,
        agent_id=event.agent_id,
        origin="gate",
        compared_seq=event.compared_seq,
        same=same,
        totals=[total for _, total in counted],
        counted=[share for share, _ in counted],
    )
    answer_id = derive_id("compared", event.agent_id, event.compared_seq)
    ctx.send(RESOLUTIONS, event.agent_id, answer, answer_id)


def on_relay(ctx: DeskContext, event: Relay) -> None:
    """Pass a message on to another agent's state at the gate, or to a run."""
    ctx.note("relay", f"to `{event.to_key}`", None, event.agent_id)
    ctx.send(
        RESOLUTIONS,
        event.to_key,
        Relayed(**msgspec.structs.asdict(event)),
        derive_id("relayed", ctx.key, ctx.state.seq),
    )


def on_ended(ctx: DeskContext, event: ActionEnded) -> None:
    """Record that a job is over. If it took effect, or may have, its action counts as done from now on."""
    ctx.note("action", event.outcome, event.job_id, event.agent_id)
    for share in event.released:
        if (stored := ctx.get(_sum_name(share), WindowSum)) is not None:
            stored.slices = remove_from_window(stored.slices, share.slice, share.amount)
            ctx.put(_sum_name(share), stored)
    if event.action is None:
        return
    entry = _load_action(ctx, event.action)
    entry.running = [job for job in entry.running if not _is_same_job(job, event)]
    if event.outcome in _DONE_OUTCOMES:
        entry.done = SameAction(
            job_id=event.job_id,
            agent_id=event.agent_id,
            state="done" if event.outcome == "succeeded" else "unknown",
            at_ms=ctx.at_ms,
        )
    _save_action(ctx, event.action, entry)


def _register_action(ctx: DeskContext, event: Comparison, action: str) -> SameAction | None:
    """Record the job as running and return another with this action, if any; one that took effect is preferred."""
    entry = _load_action(ctx, action)
    others = [job for job in (entry.done, *entry.running) if job is not None and not _is_same_job(job, event)]
    if len(entry.running) < RUNNING_MAX and not any(_is_same_job(job, event) for job in entry.running):
        this_job = SameAction(job_id=event.job_id, agent_id=event.agent_id, state="running", at_ms=ctx.at_ms)
        entry.running = [*entry.running, this_job]
    _save_action(ctx, action, entry)
    return others[0] if others else None


def _is_same_job(job: SameAction, event: Comparison | ActionEnded) -> bool:
    return (job.agent_id, job.job_id) == (event.agent_id, event.job_id)


def _load_action(ctx: DeskContext, action: str) -> ActionEntry:
    entry = ctx.get(f"action/{action}", ActionEntry)
    return ActionEntry(0) if entry is None or entry.forget_at_ms <= ctx.at_ms else entry


def _save_action(ctx: DeskContext, action: str, entry: ActionEntry) -> None:
    name = f"action/{action}"
    is_new = ctx.get(name, ActionEntry) is None
    entry.forget_at_ms = ctx.at_ms + ACTION_RETENTION_MS
    ctx.put_expiring(name, entry, queue="actions", new=is_new)


def _sum_name(share: Share) -> str:
    return f"sum/{share.group}/{share.window}"


def _count_share(ctx: DeskContext, share: Share, earlier: list[Share]) -> tuple[Share, Total]:
    """Count a job's share in its sum, and return the counted share and the total. Raises InvariantBroken."""
    window = parse_window(share.window)
    if window is None:
        raise InvariantBroken(f"the gate has asked for `{share.window}`, which is not a time window")
    stored = ctx.get(_sum_name(share), WindowSum)
    slices, counted = count_share({} if stored is None else stored.slices, window, ctx.at_ms, share, earlier)
    entry = WindowSum(ctx.at_ms + window.length_ms + window.slice_ms, slices)
    ctx.put_expiring(_sum_name(share), entry, queue=f"sums/{window.length_ms}", new=stored is None)
    return counted, Total(window=share.window, amount=sum_window(slices, window, ctx.at_ms))
