"""Describe past jobs with people's opinions of them, and judge those jobs again under a changed policy. Pure.

Evidence is counted in *occasions* rather than in jobs. An occasion is one conversation of an agent or, for jobs without
a conversation, one day. If an agent repeats a call fifty times in one conversation, that is still only one occasion.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Any, Final, Literal, NamedTuple

import msgspec

from sluicegate.policies.calls.effects import select_serious
from sluicegate.policies.rules.evaluate import Subject
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.reasons import find_reasons
from sluicegate.policies.snapshot.subject import build_subject
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.events import Intent
from sluicegate.schemas.session import Session

Opinion = Literal["approved", "confirmed", "assumed", "denied", "wrong", "permitted", "none"]
"""What people thought of a job.

- `approved`: a reviewer saw the whole request and approved it unchanged.
- `confirmed`: the agent's user said yes.
- `assumed`: the job is part of a recorded run that continued, so it is assumed to be approved.
- `denied`: a person said no.
- `wrong`: an audit, a second review or an incident found the job wrong.
- `permitted`: the job ran under a permit, so nobody was asked.
- `none`: nothing is known.
"""
AGREEING: Final = ("approved", "confirmed", "assumed")
OBJECTING: Final = ("denied", "wrong")
DAY_MS: Final = 86_400_000


@dataclass(slots=True, eq=False)
class PastJob:
    """One job as the present policy sees it. ``occasion`` is its conversation, or without one its day."""

    subject: Subject
    payload: Any
    session: Session
    claimed_tags: tuple[str, ...]
    occasion: str
    at_ms: int
    opinion: Opinion = "none"

    @classmethod
    def from_intent(cls, intent: Intent, payload: Any, session: Session, subject: Subject, at_ms: int) -> PastJob:
        """Return a job without an opinion. A subagent's calls belong to the conversation that started it."""
        conversation = (intent.correlation_id or "").partition("/")[0]
        occasion = f"{intent.agent_id} {conversation or at_ms // DAY_MS}"
        return cls(subject, payload, session, tuple(intent.risk_tags), occasion, at_ms)

    @property
    def serious_effects(self) -> list[Effect]:
        """Its effects beyond the routine of a workspace."""
        return select_serious(self.subject.effects)

    def for_agent(self, policy: CompiledPolicy, agent_id: str) -> PastJob:
        """Return the job as if another agent had made it, at its initial level."""
        level = policy.get_initial_level(agent_id, policy.get_domain(self.subject.topic))
        agent_class = policy.get_agent_class(agent_id)
        return replace(
            self, subject=msgspec.structs.replace(self.subject, agent_id=agent_id, agent_class=agent_class, level=level)
        )

    def rebuild_subject(self, policy: CompiledPolicy) -> Subject:
        """Return the job's subject under a changed policy.

        Tags, effects and conditions on text are computed again. All other facts keep their values, and so does
        everything that comes from the job's lookup or its incoming message, because neither is kept here.
        """
        subject = self.subject
        rebuilt = build_subject(
            policy,
            topic=subject.topic,
            agent_id=subject.agent_id,
            risk_tags=self.claimed_tags,
            payload=self.payload,
            confidence=None,
            session=self.session,
        )
        facts, action = dict(subject.facts), policy.get_action(subject.topic)
        for name in (condition.name for condition in policy.get_conditions(subject.topic)):
            facts[name] = facts.get(name) if action.is_looked_up(name) else rebuilt.facts[name]
        tags = {*rebuilt.risk_tags, *policy.list_message_tags(subject.topic).intersection(subject.risk_tags)}
        return msgspec.structs.replace(subject, risk_tags=tuple(sorted(tags)), effects=rebuilt.effects, facts=facts)


class Outcome(NamedTuple):
    """A decision as if it were enforced. ``grounds`` are all rules and effects that speak against the job."""

    decision: str
    grounds: frozenset[object]

    @property
    def runs(self) -> bool:
        """Whether the job runs unasked."""
        return self.decision not in ("REQUIRE_APPROVAL", "DENY")


def find_outcome(policy: CompiledPolicy, job: PastJob, *, is_changed: bool = True) -> Outcome:
    """Return what a policy decides about a past job. Pass ``is_changed=False`` for the job's present policy.

    `Outcome.grounds` is filled only for a job that people objected to and that requires approval.
    """
    subject = job.rebuild_subject(policy) if is_changed else job.subject
    judgement = policy.judge(subject)
    judgement = judgement.observed or judgement
    if job.opinion not in OBJECTING or judgement.decision != "REQUIRE_APPROVAL":
        return Outcome(judgement.decision, frozenset())
    rules = find_reasons(policy, subject, job.claimed_tags, judgement.rules, as_enforced=True).rules
    effects = ((effect.kind, effect.argument, effect.scope) for effect in select_serious(subject.effects))
    return Outcome(judgement.decision, frozenset([*((rule.layer, rule.id) for rule in rules), *effects]))


def count_occasions(jobs: Iterable[PastJob]) -> int:
    """Return in how many conversations these jobs were made."""
    return len({job.occasion for job in jobs})


def iter_distinct(jobs: Iterable[PastJob]) -> Iterator[PastJob]:
    """Yield the jobs, but a call that a conversation repeats only once."""
    seen = set()
    for job in jobs:
        if (key := (job.occasion, job.subject.topic, repr(job.payload))) not in seen:
            seen.add(key)
            yield job
