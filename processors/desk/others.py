"""What the jobs of all agents have in common: equal actions, and sums over time. Pure.

The gate knows one agent at a time. All its questions about other agents come here in one order, so of two equal jobs
the second always learns of the first, even if both are submitted at the same moment.
"""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.policies.rules.windows import Slices, add, oldest_of, sum_of, window_of
from sluicegate.processors.desk.state import DeskTurn
from sluicegate.schemas.events import ActionEnded, Comparison, ComparisonAnswered, SameAction, Share, Total
from sluicegate.schemas.ids import derived_id

ACTION_REMEMBERED_MS: Final = 90 * 86_400_000
"""How long an action counts as done before."""
RUNNING_MAX: Final = 100
"""How many equal jobs are remembered at once. All further ones learn of the first."""
_DONE: Final = ("succeeded", "unknown")


class Same(msgspec.Struct, omit_defaults=True):
    """The jobs with one action: those that are not over, and the last one that took effect, or may have."""

    forget_at_ms: int
    running: list[SameAction] = []
    done: SameAction | None = None


class Summed(msgspec.Struct):
    """One sum over the jobs of many agents."""

    forget_at_ms: int
    slices: Slices


def on_comparison(turn: DeskTurn, event: Comparison) -> None:
    """Say what other agents did, and remember this job."""
    same = None if event.action is None else _same(turn, event, event.action)
    totals = [total for share in event.shares if (total := _total(turn, share)) is not None]
    turn.note("compared", None if same is None else f"the same as job {same.job_id}", event.job_id, event.agent_id)
    answer = ComparisonAnswered(
        job_id=event.job_id,
        agent_id=event.agent_id,
        origin="gate",
        compared_seq=event.compared_seq,
        same=same,
        totals=totals,
    )
    answer_id = derived_id("compared", event.agent_id, event.compared_seq)
    turn.send("approval.resolutions", event.agent_id, answer, answer_id)


def on_ended(turn: DeskTurn, event: ActionEnded) -> None:
    """A job is over. If it took effect, or may have, its action counts as done from now on."""
    entry = _entry(turn, event.action)
    entry.running = [each for each in entry.running if not _is(each, event)]
    if event.outcome in _DONE:
        entry.done = SameAction(
            job_id=event.job_id,
            agent_id=event.agent_id,
            word="done" if event.outcome == "succeeded" else "unknown",
            at_ms=turn.at_ms,
        )
    _keep(turn, event.action, entry)
    turn.note("action", event.outcome, event.job_id, event.agent_id)


def _same(turn: DeskTurn, event: Comparison, action: str) -> SameAction | None:
    """Another job with this action: one that took effect before one that runs."""
    entry = _entry(turn, action)
    others = [each for each in (entry.done, *entry.running) if each is not None and not _is(each, event)]
    if len(entry.running) < RUNNING_MAX and not any(_is(each, event) for each in entry.running):
        own = SameAction(job_id=event.job_id, agent_id=event.agent_id, word="running", at_ms=turn.at_ms)
        entry.running = [*entry.running, own]
    _keep(turn, action, entry)
    return others[0] if others else None


def _is(job: SameAction, event: Comparison | ActionEnded) -> bool:
    return (job.agent_id, job.job_id) == (event.agent_id, event.job_id)


def _entry(turn: DeskTurn, action: str) -> Same:
    found = turn.get(f"action/{action}", Same)
    return Same(0) if found is None or found.forget_at_ms <= turn.at_ms else found


def _keep(turn: DeskTurn, action: str, entry: Same) -> None:
    name = f"action/{action}"
    new = turn.get(name, Same) is None
    entry.forget_at_ms = turn.at_ms + ACTION_REMEMBERED_MS
    turn.keep(name, entry, queue="actions", new=new)


def _total(turn: DeskTurn, share: Share) -> Total | None:
    """The sum with this job, which counts once. None for a window that this version does not know."""
    window = window_of(share.window)
    if window is None:
        return None
    name = f"sum/{share.group}/{share.window}"
    known = turn.get(name, Summed)
    slices = {} if known is None else known.slices
    counted = share.slice
    if counted < oldest_of(window, turn.at_ms):
        counted = turn.at_ms // window.slice_ms
        slices = add(slices, window, turn.at_ms, share.amount)
        forget_at_ms = turn.at_ms + window.length_ms + window.slice_ms
        turn.keep(name, Summed(forget_at_ms, slices), queue=f"sums/{window.length_ms}", new=known is None)
    return Total(window=share.window, amount=sum_of(slices, window, turn.at_ms), slice=counted)
