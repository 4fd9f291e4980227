"""Facts about the jobs of other agents. Pure.

The gate knows one agent at a time, so it asks the desk, which hears of all. It asks only if a rule of the topic needs
such a fact. The job waits for the answer, about as long as a record needs to the desk and back. The desk answers in one
order, so of two equal jobs the second learns of the first.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from sluicegate.policies.parsing.hours import written
from sluicegate.policies.rules.evaluate import FactValue
from sluicegate.policies.rules.facts import DONE_BEFORE
from sluicegate.policies.rules.windows import COUNT
from sluicegate.policies.snapshot.subject import declared_facts, in_window, own_share
from sluicegate.processors.gate.state import Counted, GateTurn, Job, OfOthers, count, end_action, save
from sluicegate.processors.turn.turn import DEFAULT_DESK
from sluicegate.schemas.events import Compared, Comparison, ComparisonAnswered, Intent, SameAction, Share
from sluicegate.schemas.ids import derived_id

if TYPE_CHECKING:
    from sluicegate.policies.rules.windows import Window
    from sluicegate.policies.snapshot.compile import CompiledPolicy

_WORDS: Final = {"running": "submitted", "done": "done", "unknown": "perhaps done: its worker was lost,"}


def compare(turn: GateTurn, intent: Intent, job: Job, payload: Any, again_after: str | None) -> bool:
    """Ask the desk about other jobs, if a rule needs that and there is no answer yet. True if the job now waits."""
    if job.others is not None or not turn.control.policy.facts_of_others(intent.topic):
        return False
    action, shares = turn.control.read(compared_by, turn, intent, job, payload)
    said: dict[str, Any] = {
        "job_id": intent.job_id,
        "agent_id": intent.agent_id,
        "action": action,
        "shares": shares,
    }
    if action != job.action:
        end_action(turn, intent, job, "withdrawn")  # a person has edited the job, so it does something else now
    job.compared_seq = turn.journal(Compared, **said, submission_seq=job.submission_seq, title=job.title).seq
    job.action, job.again_after = action or "", again_after
    job.phase, job.hold_until_ms = "held", 0
    count(turn, job)
    question = Comparison(desk=DEFAULT_DESK, compared_seq=job.compared_seq, **said)
    turn.send("approval.requests", DEFAULT_DESK, question, derived_id("comparison", intent.agent_id, job.compared_seq))
    save(turn, intent, job)
    return True


def compared_by(turn: GateTurn, intent: Intent, job: Counted, payload: Any) -> tuple[str | None, list[Share]]:
    """What the desk must know of a job: a keyed hash of its action, and what it adds to each common sum."""
    policy = turn.control.policy
    needed, action = policy.facts_of_others(intent.topic), policy.action(intent.topic)
    declared = declared_facts(action, payload)
    same = turn.control.keyed_hash(action.identity(intent.topic, payload)) if DONE_BEFORE in needed else None
    shares = []
    for window in common_windows(policy):
        amount = own_share(window.fact, declared)
        if window.name in needed and amount is not None:
            owner = f"{turn.control.owner(intent.agent_id) or intent.agent_id}/" if window.over == "owner" else ""
            group = f"{owner}{action.groups.get(window.fact, '')}"
            counted = job.windowed.get(window.name, -1)
            shares.append(Share(window=window.name, group=group, amount=amount, slice=counted))
    return same, shares


def answered(job: Job, event: ComparisonAnswered) -> None:
    """Keep the desk's answer for the next judgement."""
    job.compared_seq = 0
    job.others = OfOthers(event.same, {total.window: total.amount for total in event.totals})
    job.windowed.update({total.window: total.slice for total in event.totals})


def facts_of_others(
    policy: CompiledPolicy, topic: str, job: Counted, declared: Mapping[str, FactValue]
) -> tuple[dict[str, FactValue], dict[str, str]]:
    """The facts of a topic from the desk's answer, and where each comes from. Empty if nobody asked.

    A sum is unknown if the amount of this job is.
    """
    if job.others is None:
        return {}, {}
    needed, action = policy.facts_of_others(topic), policy.action(topic)
    found: dict[str, FactValue] = {DONE_BEFORE: job.others.same is not None} if DONE_BEFORE in needed else {}
    for window in common_windows(policy):
        if window.name not in needed or (window.fact != COUNT and window.fact not in action.facts):
            continue
        total = job.others.totals.get(window.name)
        found[window.name] = None if total is None else in_window(window.fact, declared, total)
    return found, {} if job.others.same is None else {DONE_BEFORE: _told(job.others.same)}


def common_windows(policy: CompiledPolicy) -> list[Window]:
    """The time windows that count the jobs of more than one agent."""
    return [window for window in policy.windows if window.over != "agent"]


def _told(same: SameAction) -> str:
    """Which job did the same, and when."""
    return f"job {same.job_id} of {same.agent_id}, {_WORDS[same.word]} {written(same.at_ms)}"
