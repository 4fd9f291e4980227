"""Check that a job which was handed on is bound by the agents before it. Pure.

For example, a dishonest gate leaves the planner out of a decision, so that the planner's owner can approve. The job's
intent, or the recorded answers about its parents, still show the planner. Whether those answers are true depends on the
other agents' histories, which only `verify` has.
"""

from __future__ import annotations

import math

from sluicegate.policies.people.offers import is_barred
from sluicegate.policies.snapshot.compile import MODE_LAYER, CompiledPolicy
from sluicegate.processors.base.chains import find_barred_people, split_parent
from sluicegate.processors.verify.proven_records import ProvenRecords
from sluicegate.schemas import events as ev
from sluicegate.schemas.ids import WORKFLOW


def find_chain_fault(
    records: ProvenRecords, policy: CompiledPolicy, intent: ev.Intent, decision: ev.Decision
) -> str | None:
    """Return how a decision or its request ignores an earlier agent, or None."""
    if decision.decision == "DENY" or any(rule.layer == MODE_LAYER for rule in decision.rules):
        return None
    received = (event.answer for event in records.list_own(ev.Relayed) if event.answer and event.answer.ancestors)
    answers = [answer for answer in received if decision.submission_seq <= answer.seq < decision.seq]
    latest = {answer.agent_id: answer for answer in sorted(answers, key=lambda answer: answer.seq)}
    ancestors = [ancestor for answer in answers for ancestor in answer.ancestors]
    if intent.agent_id.startswith(WORKFLOW):
        ancestors += intent.ancestors
    else:
        ancestors += [ev.Ancestor(agent_id=agent_id) for agent_id, _ in map(split_parent, intent.parents) if agent_id]

    levels = {agent.agent_id: agent.level for agent in decision.earlier_agents}
    if levels.keys() != {ancestor.agent_id for ancestor in ancestors} - {intent.agent_id}:
        return "does not name the agents that have handed the job on"
    if any(agent_id not in latest or latest[agent_id].level != level for agent_id, level in levels.items()):
        return "does not use the levels of the agents that have handed the job on"
    verified = intent.ancestors if intent.agent_id.startswith(WORKFLOW) else []
    grants = (one for one in records.list_own(ev.Granted) if one.submission_seq == decision.submission_seq)
    if any(one.is_verified and one not in verified for granted in grants for one in granted.ancestors):
        return "has led to a grant that shows a parent as verified which the agent has only named"
    if _is_granted_after_demotion(records, decision):
        return "has led to a grant although an earlier agent was demoted while the job waited"
    if ancestors and decision.permit_ids:
        return "uses a permit although the job was handed on"
    was_approved = any(
        one.outcome == "approved" and one.request_id != decision.request_id for one in records.list_own(ev.Resolved)
    )
    if any(answer.denials for answer in latest.values()) and decision.asks != "reviewers" and not was_approved:
        return "ignores the denial of an earlier agent's identical call"
    request = records.find_request(decision.request_id or "")
    if request is not None and not all(is_barred(request, name) for name in find_barred_people(policy, ancestors)):
        return "lets an owner or a user of an earlier agent approve"
    return None


def _is_granted_after_demotion(records: ProvenRecords, decision: ev.Decision) -> bool:
    """Return whether the gate has learnt of a lower level after a decision, and has granted without judging again."""
    later = (one.seq for one in records.list_own(ev.Decision) if one.seq > decision.seq)
    next_seq = min(later, default=math.inf)
    granted_seq = max((one.seq for one in records.list_own(ev.Granted) if one.seq < next_seq), default=0)
    answers = (event.answer for event in records.list_own(ev.Relayed) if event.answer and event.answer.ancestors)
    since = sorted((one for one in answers if decision.seq < one.seq < granted_seq), key=lambda one: one.seq)
    levels = {answer.agent_id: answer.level or 0 for answer in since}
    return any(levels.get(agent.agent_id, math.inf) < (agent.level or 0) for agent in decision.earlier_agents)
