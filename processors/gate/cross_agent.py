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

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from sluicegate.policies.parsing.hours import format_utc_time
from sluicegate.policies.rules.evaluate import FactValue
from sluicegate.policies.rules.facts import DONE_BEFORE
from sluicegate.policies.rules.windows import COUNT
from sluicegate.policies.snapshot.subject import compute_window_share, compute_window_value
from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.gate.facts import get_history, get_read_facts, to_recorded_facts
from sluicegate.processors.gate.state import (
    CrossAgentAnswer,
    GateContext,
    JobEntry,
    PendingJudgement,
    end_action,
    get_submission_ids,
    mark_in_flight,
    save_job,
)
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.events import Compared, Comparison, ComparisonAnswered, Fact, Intent, Reading, SameAction, Share
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import REQUESTS

if TYPE_CHECKING:
    from sluicegate.policies.rules.windows import Window
    from sluicegate.policies.snapshot.compile import CompiledPolicy

_STATUS_TEXTS: Final = {"running": "submitted", "done": "done", "unknown": "perhaps done: its worker was lost,"}


def wait_for_input(
    ctx: GateContext, intent: Intent, job: JobEntry, reading: Reading | None, shares: Sequence[Share] = ()
) -> PendingJudgement:
    """Let a job wait for an answer about other agents. The caller asks, and saves the job.

    ``reading`` is None if the job is about to be granted, and not about to be judged.
    """
    seq = ctx.journal(
        Compared,
        **get_submission_ids(intent, job),
        **copy_user(intent),
        shares=[*shares],
        reading=reading,
        terms_hash=intent.terms_hash,
    ).seq
    kept = None if reading is None else replace(reading, edited=None)  # the job's entry has the edited payload
    job.pending = PendingJudgement(reading=kept, policy_digest=ctx.control.policy.snapshot_digest, seq=seq)
    job.phase, job.hold_until_ms = "held", 0
    mark_in_flight(ctx, job)
    if reading is not None:
        # The next job may be read before this one is judged, and must know that this one writes a script.
        get_history(ctx).remember_files(intent, job.counted, reading.file_marks)
    return job.pending


def request_comparison(ctx: GateContext, intent: Intent, job: JobEntry, reading: Reading) -> None:
    """Ask the desk about other jobs. The job waits for the answer."""
    shares = list_shares(ctx, intent, reading)
    if reading.action_hash != job.judged.action_hash:
        end_action(ctx, intent, job, "withdrawn")  # a person has edited the job, so it does something else now
    job.judged.action_hash = reading.action_hash or ""
    _ask_desk(ctx, intent, job, reading, shares)


def renew_shared_amounts(ctx: GateContext, intent: Intent, job: JobEntry) -> None:
    """Let a job's amounts stay in the desk's sums for a whole window from now. The job waits for the answer."""
    _ask_desk(ctx, intent, job, None, [replace(share, slice=-1) for share in job.counted.desk_shares])


def _ask_desk(ctx: GateContext, intent: Intent, job: JobEntry, reading: Reading | None, shares: list[Share]) -> None:
    seq = wait_for_input(ctx, intent, job, reading, shares).seq
    question = Comparison(
        job_id=intent.job_id,
        agent_id=intent.agent_id,
        desk=DEFAULT_DESK,
        compared_seq=seq,
        action=None if reading is None else reading.action_hash,
        shares=shares,
    )
    question.counted, job.counted.desk_shares = job.counted.desk_shares, []
    ctx.send(REQUESTS, DEFAULT_DESK, question, derive_id("comparison", intent.agent_id, seq))
    save_job(ctx, intent.job_id, job)


def list_shares(ctx: GateContext, intent: Intent, reading: Reading) -> list[Share]:
    """Return what a job adds to each sum that agents share."""
    policy = ctx.control.policy
    needed = policy.get_cross_agent_facts(intent.topic)
    action = policy.get_action(intent.topic)
    declared = get_read_facts(policy, intent.topic, reading)
    shares = []
    for window in get_shared_windows(policy):
        amount = compute_window_share(window.fact, declared)
        if window.name in needed and amount is not None:
            owner_prefix = ""
            if window.over == "owner":
                owner_prefix = f"{ctx.control.get_agent_owner(intent.agent_id) or intent.agent_id}/"
            group = f"{owner_prefix}{action.window_groups.get(window.fact, '')}"
            shares.append(Share(window=window.name, group=group, amount=amount))
    return shares


def store_answer(job: JobEntry, event: ComparisonAnswered) -> bool:
    """Store the desk's answer for the job's judgement. Return False if the job does not wait for this answer."""
    if job.pending is None or job.pending.seq != event.compared_seq:
        return False
    totals = {total.window: total.amount for total in event.totals}
    job.pending.cross_agent_answer = CrossAgentAnswer(event.same, totals)
    job.counted.desk_shares = event.counted
    return True


def list_cross_agent_facts(
    policy: CompiledPolicy, topic: str, reading: Reading, answer: CrossAgentAnswer
) -> list[Fact]:
    """Return a job's facts from the desk's answer. If the job's own amount is unknown, a sum is unknown too."""
    declared = get_read_facts(policy, topic, reading)
    needed = policy.get_cross_agent_facts(topic)
    action = policy.get_action(topic)
    facts: dict[str, FactValue] = {}
    if DONE_BEFORE in needed:
        facts[DONE_BEFORE] = None if reading.is_unread else answer.same is not None
    for window in get_shared_windows(policy):
        if window.name not in needed or (window.fact != COUNT and window.fact not in action.fact_names):
            continue
        total = answer.totals.get(window.name)
        facts[window.name] = None if total is None else compute_window_value(window.fact, declared, total)
    sources = dict.fromkeys(facts, "computed")
    if answer.same is not None:
        sources[DONE_BEFORE] = _describe_duplicate(answer.same)
    return to_recorded_facts(facts, action, sources)


def assume_no_other_jobs(ctx: GateContext, intent: Intent, reading: Reading) -> list[Fact]:
    """Return the facts that the desk would supply if this were the only job, to try a judgement before asking it."""
    own_shares = {share.window: share.amount for share in list_shares(ctx, intent, reading)}
    return list_cross_agent_facts(ctx.control.policy, intent.topic, reading, CrossAgentAnswer(None, own_shares))


def get_shared_windows(policy: CompiledPolicy) -> list[Window]:
    """Return the time windows that count the jobs of more than one agent."""
    return [window for window in policy.windows if window.over != "agent"]


def _describe_duplicate(same: SameAction) -> str:
    """Describe the job that had the same action, and when."""
    return f"job {same.job_id} of {same.agent_id}, {_STATUS_TEXTS[same.state]} {format_utc_time(same.at_ms)}"
