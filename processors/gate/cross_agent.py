"""Get facts about the jobs of other agents from the desk. Pure.

The gate keeps one state per agent, so it cannot see that another agent has already refunded the same order, or what all
agents have spent together. The desk sees all agents. If a rule of the job's topic needs such a fact, for example
`amount_usd_24h_over_tenant`, the job waits for one round trip:

    gate -> desk   Comparison           a keyed hash of the action, and the job's share of each sum
    desk -> gate   ComparisonAnswered   another job with the same action, if any, and the totals

The desk answers one comparison at a time, so the second of two equal jobs is always detected as a duplicate. Its side
is in `processors/desk/cross_agent.py`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from sluicegate.policies.parsing.hours import format_utc_time
from sluicegate.policies.rules.evaluate import FactValue
from sluicegate.policies.rules.facts import DONE_BEFORE
from sluicegate.policies.rules.windows import COUNT
from sluicegate.policies.snapshot.subject import compute_window_share, compute_window_value, extract_declared_facts
from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.gate.state import (
    CrossAgentAnswer,
    FactFields,
    GateContext,
    JobEntry,
    end_action,
    mark_in_flight,
    save_job,
)
from sluicegate.schemas.events import Compared, Comparison, ComparisonAnswered, Intent, SameAction, Share
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import REQUESTS

if TYPE_CHECKING:
    from sluicegate.policies.rules.windows import Window
    from sluicegate.policies.snapshot.compile import CompiledPolicy

_STATUS_TEXTS: Final = {"running": "submitted", "done": "done", "unknown": "perhaps done: its worker was lost,"}


def request_comparison(ctx: GateContext, intent: Intent, job: JobEntry, payload: Any, again_after: str | None) -> bool:
    """Ask the desk about other jobs, if a rule needs that and there is no answer yet. True if the job now waits."""
    if job.cross_agent_answer is not None or not ctx.control.policy.get_cross_agent_facts(intent.topic):
        return False
    action, shares = ctx.control.read_sealed(build_comparison, ctx, intent, job, payload)
    fields: dict[str, Any] = {
        "job_id": intent.job_id,
        "agent_id": intent.agent_id,
        "action": action,
        "shares": shares,
    }
    if action != job.action:
        end_action(ctx, intent, job, "withdrawn")  # a person has edited the job, so it does something else now
    job.compared_seq = ctx.journal(Compared, **fields, submission_seq=job.submission_seq, title=job.title).seq
    job.action, job.again_after = action or "", again_after
    job.phase, job.hold_until_ms = "held", 0
    mark_in_flight(ctx, job)
    question = Comparison(desk=DEFAULT_DESK, compared_seq=job.compared_seq, **fields)
    ctx.send(REQUESTS, DEFAULT_DESK, question, derive_id("comparison", intent.agent_id, job.compared_seq))
    save_job(ctx, intent, job)
    return True


def build_comparison(ctx: GateContext, intent: Intent, job: FactFields, payload: Any) -> tuple[str | None, list[Share]]:
    """Return what the desk needs to compare a job: a keyed hash of its action, and its share of each shared sum."""
    policy = ctx.control.policy
    needed = policy.get_cross_agent_facts(intent.topic)
    action = policy.get_action(intent.topic)
    declared = extract_declared_facts(action, payload)
    action_hash: str | None = None
    if DONE_BEFORE in needed:
        action_hash = ctx.control.keyed_hash(action.hash_retry_identity(intent.topic, payload))
    shares = []
    for window in get_shared_windows(policy):
        amount = compute_window_share(window.fact, declared)
        if window.name in needed and amount is not None:
            owner_prefix = ""
            if window.over == "owner":
                owner_prefix = f"{ctx.control.get_agent_owner(intent.agent_id) or intent.agent_id}/"
            group = f"{owner_prefix}{action.window_groups.get(window.fact, '')}"
            counted_slice = job.window_slices.get(window.name, -1)
            shares.append(Share(window=window.name, group=group, amount=amount, slice=counted_slice))
    return action_hash, shares


def store_answer(job: JobEntry, event: ComparisonAnswered) -> None:
    """Store the desk's answer for the next judgement."""
    job.compared_seq = 0
    job.cross_agent_answer = CrossAgentAnswer(event.same, {total.window: total.amount for total in event.totals})
    job.window_slices.update({total.window: total.slice for total in event.totals})


def collect_cross_agent_facts(
    policy: CompiledPolicy, topic: str, job: FactFields, declared: Mapping[str, FactValue]
) -> tuple[dict[str, FactValue], dict[str, str]]:
    """Return a topic's facts from the desk's answer, and a description of the duplicate as its fact's source.

    Both mappings are empty without an answer. If this job's own amount is unknown, the sum is unknown too.
    """
    answer = job.cross_agent_answer
    if answer is None:
        return {}, {}
    needed = policy.get_cross_agent_facts(topic)
    action = policy.get_action(topic)
    facts: dict[str, FactValue] = {}
    if DONE_BEFORE in needed:
        facts[DONE_BEFORE] = answer.same is not None
    for window in get_shared_windows(policy):
        if window.name not in needed or (window.fact != COUNT and window.fact not in action.facts):
            continue
        total = answer.totals.get(window.name)
        facts[window.name] = None if total is None else compute_window_value(window.fact, declared, total)
    if answer.same is None:
        return facts, {}
    return facts, {DONE_BEFORE: _describe_duplicate(answer.same)}


def get_shared_windows(policy: CompiledPolicy) -> list[Window]:
    """Return the time windows that count the jobs of more than one agent."""
    return [window for window in policy.windows if window.over != "agent"]


def _describe_duplicate(same: SameAction) -> str:
    """Describe the job that had the same action, and when."""
    return f"job {same.job_id} of {same.agent_id}, {_STATUS_TEXTS[same.state]} {format_utc_time(same.at_ms)}"
