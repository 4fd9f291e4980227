"""Follow the parents of a job or a run to all the agents before it, and tell whom that bars from approving. Pure.

An *ancestor* is an agent, with the user and the conversation for which it has handed work on. A job keeps all its
ancestors, so one question about a parent usually finds the whole chain. A parent names its agent, or is a bare job id:

    >>> split_parent("job:planner/j-1"), split_parent("job:workflow/refund/run-7/pay/1"), split_parent("j-1")
    (('planner', 'j-1'), ('workflow/refund', 'run-7/pay/1'), (None, 'j-1'))

An `Inquiry` asks in rounds, with one question for each agent. `processors/gate/earlier_agents.py` gives the answers.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final

import msgspec

from sluicegate.policies.snapshot.compile import WORKFLOWS_OWNER, CompiledPolicy
from sluicegate.processors.base.context import DEFAULT_DESK, StepContext
from sluicegate.schemas.call_identity import describe_call
from sluicegate.schemas.end_users import get_user
from sluicegate.schemas.events import Ancestor, ChainAnswer, DenialChange, EarlierAgent, InheritedDenial, Intent, Relay
from sluicegate.schemas.ids import WORKFLOW, derive_id
from sluicegate.streams.contract.topics import REQUESTS

CHAIN_MAX: Final = 32
"""How many ancestors a job may have, and how many parents are looked up for it among other agents' jobs."""
SEARCHED_AGENTS_MAX: Final = 20
"""A bare job id is searched for among the jobs of other agents only if the policy has at most this many."""
NO_ANSWER_REASON: Final = (
    "the earlier agents could not be checked in time; check that the gate and the desk are running"
)


class Chain(msgspec.Struct, frozen=True, omit_defaults=True):
    """What is known about the agents before a job. The last three fields are from its latest judgement."""

    ancestors: tuple[Ancestor, ...] = ()
    open_parents: tuple[str, ...] = ()
    """The parents whose ancestors are not in ``ancestors`` yet."""
    levels: dict[str, int | None] = {}
    denials: tuple[InheritedDenial, ...] = ()
    fault: str | None = None
    """Why the chain cannot be followed."""

    def list_agent_ids(self, own_id: str) -> list[str]:
        """Return the ids of the earlier agents, without the job's own agent."""
        return sorted({ancestor.agent_id for ancestor in self.ancestors} - {own_id})

    def list_agents(self, own_id: str) -> list[EarlierAgent]:
        """Return the earlier agents as events record them."""
        verified = {ancestor.agent_id for ancestor in self.ancestors if ancestor.is_verified}
        return [
            EarlierAgent(agent_id=agent_id, is_verified=agent_id in verified, level=self.levels.get(agent_id))
            for agent_id in self.list_agent_ids(own_id)
        ]


NO_CHAIN: Final = Chain()


def build_chain(ancestors: Iterable[Ancestor], open_parents: Iterable[str]) -> Chain:
    """Return a chain without repetitions. One entry beyond `CHAIN_MAX` is kept, which shows that it is too long."""
    return Chain(tuple(dict.fromkeys(ancestors))[: CHAIN_MAX + 1], tuple(dict.fromkeys(open_parents))[: CHAIN_MAX + 1])


def split_parent(parent: str) -> tuple[str | None, str]:
    """Return the agent that a parent names, if it names one, and the job's id."""
    match = re.fullmatch(rf"job:((?:{WORKFLOW})?[^/]+)/(.+)", parent)
    return (match[1], match[2]) if match else (None, parent)


def get_starter(intent: Intent) -> Ancestor | None:
    """Return the agent that has started a job's run. Only the workflow engine is believed about that."""
    return intent.ancestors[0] if intent.ancestors and intent.agent_id.startswith(WORKFLOW) else None


def qualify_name(intent: Intent, name: str) -> str:
    """Return a name that only the job's end user has. The agents that start one workflow also get different names."""
    starter, for_user = get_starter(intent), get_user(intent).qualify(name)
    return for_user if starter is None else f"{for_user} {starter.agent_id}"


def compute_call_hash(ctx: StepContext[Any], agent_id: str, topic: str, payload: Any, folder: str | None = None) -> str:
    """Return the `call_hash` of an agent's call. Another spelling of the same amount does not change it."""
    for fact in ctx.control.policy.get_action(topic).facts.values():
        if fact.money is not None and fact.of_many is None:
            payload = fact.money.respell(payload, fact.steps)
    # With the agent in the hash, no agent can test a guess about the payload of another one.
    return ctx.control.keyed_hash(f"call {agent_id} {describe_call(topic, payload, folder)}")


def find_barred_people(policy: CompiledPolicy, ancestors: Iterable[Ancestor]) -> Mapping[str, bool]:
    """Return the owners and users of these ancestors, each with whether that rests on more than an agent's word."""
    people: dict[str, bool] = {}
    for ancestor in ancestors:
        agent, user = policy.get_agent(ancestor.agent_id), get_user(ancestor)
        if agent is not None and agent.owner != WORKFLOWS_OWNER:
            people[agent.owner] = people.get(agent.owner) or ancestor.is_verified
        if user.id is not None:
            people[user.id] = people.get(user.id) or (ancestor.is_verified and user.is_authenticated)
    return people


class Inquiry(msgspec.Struct, omit_defaults=True):
    """The questions about one chain. ``seq`` identifies the current round, which still waits for some agents."""

    seq: int = 0
    awaited: list[str] = []
    asked_parents: list[str] = []
    answers: list[ChainAnswer] = []

    def plan_round(self, policy: CompiledPolicy, chain: Chain) -> dict[str, list[str]] | str:
        """Return the parents to ask each agent about, or a message that says why the chain cannot be followed."""
        if max(len(chain.ancestors), len({*self.asked_parents, *chain.open_parents})) > CHAIN_MAX:
            return f"it follows from more than {CHAIN_MAX} parents or conversations; name fewer `parents`"
        by_agent: dict[str, list[str]] = {}
        for parent in chain.open_parents:
            candidates = [] if parent in self.asked_parents else _list_candidates(policy, parent)
            if not candidates:
                return "one of its `parents` was not found; name a job that the gate has answered, as `job:AGENT/ID`"
            for agent_id in candidates:
                by_agent.setdefault(agent_id, []).append(parent)
        self.asked_parents = [*self.asked_parents, *chain.open_parents]
        return by_agent

    def accept(self, answer: ChainAnswer) -> bool:
        """Keep an answer. Return False if the current round does not wait for it."""
        if answer.seq != self.seq or answer.agent_id not in self.awaited:
            return False
        self.awaited.remove(answer.agent_id)
        if answer.ancestors:
            self.answers.append(answer)
        return True

    def extend(self, chain: Chain) -> Chain:
        """Return a chain with what the answers have added to it."""
        found = {parent for answer in self.answers for parent in answer.found}
        parents = [*chain.open_parents, *(parent for answer in self.answers for parent in answer.open_parents)]
        ancestors = [*chain.ancestors, *(ancestor for answer in self.answers for ancestor in answer.ancestors)]
        return build_chain(ancestors, (parent for parent in parents if parent not in found))


def _list_candidates(policy: CompiledPolicy, parent: str) -> list[str]:
    """Return the agents whose job a parent can be. An invented name gets no question, which would create a state."""
    workflows = {WORKFLOW + name for name in policy.workflows.names}
    if (agent_id := split_parent(parent)[0]) is not None:
        return [agent_id] if agent_id in policy.agents or agent_id in workflows else []
    count = len(policy.agents) + sum(name not in policy.agents for name in workflows)
    return sorted({*policy.agents, *workflows}) if count <= SEARCHED_AGENTS_MAX else []


def send_relay(ctx: StepContext[Any], message: Relay) -> None:
    """Send a message to another key, by way of the desk."""
    relay_id = derive_id("relay", ctx.processor.name, ctx.key, ctx.state.seq, len(ctx.outputs))
    ctx.send(REQUESTS, DEFAULT_DESK, message, relay_id)


def relay_denial(
    ctx: StepContext[Any], agent_id: str, job_id: str, ancestors: Iterable[Ancestor], change: DenialChange
) -> None:
    """Tell the agent that has started a run what people have decided about a job or a step of ``agent_id``.

    If the run names that agent's own jobs as parents, the change also applies to their conversations.
    """
    for starter in ancestors:
        if starter.agent_id == change.starter.agent_id:
            denial = msgspec.structs.replace(change, starter=starter)
            send_relay(
                ctx, Relay(job_id=job_id, agent_id=agent_id, origin="gate", to_key=starter.agent_id, denial=denial)
            )
