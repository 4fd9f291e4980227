"""Bind a job that was handed on by the levels and standing denials of the agents before it. Pure.

Those are in the states of the other agents, so the job waits between its reading and its judgement:

    key       input                  what the gate writes
    payer     Intent with a parent   Compared, and a question for `planner`
    planner   the question           Noted, and the answer: ancestors, level and denials
    payer     the answer             Decision

The job asks again whenever it is judged again, and also before its grant if it has waited. A job whose chain has no
other agent asks nobody. Answering changes nothing in the earlier agent's state, because anybody can name its jobs as
parents.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from sluicegate.processors.base.chains import (
    NO_CHAIN,
    Chain,
    Inquiry,
    build_chain,
    get_starter,
    send_relay,
    split_parent,
)
from sluicegate.processors.gate import identical_calls, trust
from sluicegate.processors.gate.conversation_jobs import list_jobs
from sluicegate.processors.gate.cross_agent import wait_for_input
from sluicegate.processors.gate.read import Content, hash_call_as
from sluicegate.processors.gate.state import GateContext, JobEntry, is_paused_by_gate, load_job, save_job, timer_name
from sluicegate.schemas.end_users import NO_USER, get_user
from sluicegate.schemas.events import Ancestor, ChainAnswer, ChainQuestion, Intent, Reading, Relay, Relayed
from sluicegate.schemas.ids import WORKFLOW, is_in_conversation


def start_chain(ctx: GateContext, intent: Intent) -> Chain:
    """Return what the gate knows about the chain of a new job without asking about other agents."""
    if intent.agent_id.startswith(WORKFLOW):  # its parents are the earlier steps of its run, with the same ancestors
        return build_chain(intent.ancestors, ())
    if not intent.parents:
        return NO_CHAIN
    own = _look_up_parents(ctx, intent.parents)
    found = {*own.found}
    ancestors = (ancestor for ancestor in own.ancestors if not _adds_nothing(ancestor, intent))
    return build_chain(ancestors, [*own.open_parents, *(parent for parent in intent.parents if parent not in found)])


def _adds_nothing(ancestor: Ancestor, intent: Intent) -> bool:
    conversation = ancestor.correlation_id
    is_inside = conversation == intent.correlation_id or is_in_conversation(intent.correlation_id, conversation)
    return is_inside and (ancestor.agent_id, get_user(ancestor)) == (intent.agent_id, get_user(intent))


def _look_up_parents(ctx: GateContext, parents: Iterable[str]) -> ChainAnswer:
    """Return those of these parents that are jobs of the current agent, with their ancestors."""
    answer = ChainAnswer(seq=0, agent_id=ctx.key)
    for parent in dict.fromkeys(parents):
        agent_id, job_id = split_parent(parent)
        job = load_job(ctx, job_id) if agent_id in (None, ctx.key) else None
        if job is None:
            continue
        user = job.user or NO_USER
        own = Ancestor(agent_id=ctx.key, on_behalf_of=user.id, user_source=user.source, correlation_id=job.conversation)
        answer.found.append(parent)
        answer.ancestors += [own, *(replace(ancestor, is_verified=False) for ancestor in job.chain.ancestors)]
        answer.open_parents += job.chain.open_parents
    return answer


def answer_question(ctx: GateContext, event: Relayed, question: ChainQuestion) -> None:
    """Say what binds the work that the current agent has handed on."""
    answer = _look_up_parents(ctx, question.parents)
    chain = build_chain([*question.ancestors, *answer.ancestors], answer.open_parents)
    answer.seq, answer.ancestors, answer.open_parents = question.seq, [*chain.ancestors], [*chain.open_parents]
    if chain.ancestors and question.topic:
        scratch = ctx.build_scratch()  # loading a level can apply a command, which is left to the agent's own next job
        answer.level, answer.is_paused = trust.get_level(scratch, question.topic), is_paused_by_gate(scratch)
        answer.denials = identical_calls.list_inherited(ctx, question.call_hash, chain.ancestors)
        starter = next((ancestor for ancestor in question.ancestors if ancestor.is_verified), None)
        if starter is not None and ctx.control.policy.get_action(question.topic).scanners:
            answer.earlier_jobs = list_jobs(ctx, get_user(starter), starter.correlation_id)
    ctx.note("chain", f"asked about for `{event.agent_id}`", None, ctx.key)
    reply = Relay(job_id=event.job_id, agent_id=event.agent_id, origin=question.reply_to, to_key=question.reply_key)
    send_relay(ctx, replace(reply, answer=answer))


def ask_next_round(
    ctx: GateContext, content: Content, job: JobEntry, reading: Reading | None, inquiry: Inquiry
) -> bool:
    """Ask about all of a job's chain that is still unknown, and return True. Otherwise store what binds the job."""
    chain, intent = job.chain, content.intent
    if not chain.ancestors and not chain.open_parents:
        return False
    parents_by_agent = inquiry.plan_round(ctx.control.policy, chain)
    if isinstance(parents_by_agent, str):
        job.chain = replace(chain, fault=parents_by_agent)
        return False
    checked = {one for answer in inquiry.answers for one in answer.ancestors if one.agent_id == answer.agent_id}
    unchecked = {ancestor.agent_id for ancestor in chain.ancestors if ancestor not in checked} - {ctx.key}
    inquiry.awaited = sorted({*parents_by_agent, *unchecked})
    if not inquiry.awaited:
        denials = identical_calls.list_inherited(ctx, job.call_hash, chain.ancestors)
        denials += [denial for answer in inquiry.answers for denial in answer.denials]
        levels = {answer.agent_id: answer.level for answer in inquiry.answers}
        unique = (denial for index, denial in enumerate(denials) if denial not in denials[:index])
        job.chain = Chain(chain.ancestors, (), levels, tuple(unique))
        job.starters_jobs = [one for answer in inquiry.answers for one in answer.earlier_jobs]
        return False

    pending = wait_for_input(ctx, intent, job, reading)
    pending.inquiry, inquiry.seq = inquiry, pending.seq
    for agent_id in inquiry.awaited:
        question = ChainQuestion(
            seq=pending.seq,
            reply_to=ctx.processor.name,
            reply_key=ctx.key,
            parents=parents_by_agent.get(agent_id, []),
            ancestors=[ancestor for ancestor in chain.ancestors if ancestor.agent_id == agent_id],
            topic=intent.topic,
            call_hash=_hash_for(ctx, content, job, agent_id),
        )
        send_relay(
            ctx, Relay(job_id=intent.job_id, agent_id=ctx.key, origin="gate", to_key=agent_id, question=question)
        )
    job.hold_until_ms = ctx.at_ms + ctx.control.settings.request_timeout_sec * 1000
    ctx.set_timer(timer_name(intent.job_id), job.hold_until_ms)
    save_job(ctx, intent.job_id, job)
    return True


def _hash_for(ctx: GateContext, content: Content, job: JobEntry, agent_id: str) -> str:
    """Return a job's `call_hash` for an earlier agent. In the journal, it would let agents test guessed payloads."""
    if agent_id.startswith(WORKFLOW):  # the denials of a workflow's jobs are kept for the agents that started them
        return ""
    starter = get_starter(content.intent)
    if agent_id == (ctx.key if starter is None else starter.agent_id):
        return job.call_hash
    return ctx.control.read_sealed(hash_call_as, ctx, content, agent_id)
