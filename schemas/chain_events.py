"""The events with which the gate learns what binds a job that was handed on.

The gate keeps one state per agent, and a step can read only one state. So the desk passes on a question to the state of
another agent, and then the answer:

    Relay      to the desk, with the key for which the message is meant
    Relayed    the same message under that key

Agents can read neither of these Kafka topics.
"""

from typing import Annotated

import msgspec

from sluicegate.schemas.approval_events import IdenticalCall
from sluicegate.schemas.lookup_events import EarlierJob, Lookup
from sluicegate.schemas.records import AgentId, Ancestor, Event, FreedOutcome, JobId, Level, Parents

CallHash = Annotated[str, "the `call_hash` that the job would have if the earlier agent had submitted it"]
QuestionSeq = Annotated[int, "seq of the journal event with which the question was asked"]


class ChainQuestion(msgspec.Struct, kw_only=True):
    """What a job or a new run needs to know about an earlier agent."""

    seq: QuestionSeq
    reply_to: Annotated[str, "the application that asks"]
    reply_key: Annotated[str, "key under which the answer is written"]
    parents: Annotated[Parents, "the parents that may be jobs of this agent"] = []
    ancestors: Annotated[list[Ancestor], "the ancestors of this agent that are known already"] = []
    topic: Annotated[str, "the job topic for which the level is needed; empty for a run"] = ""
    call_hash: CallHash = ""


class InheritedDenial(msgspec.Struct, kw_only=True, frozen=True):
    """A person's denial that stands against the identical call of an ancestor."""

    call: IdenticalCall
    has_conversation: Annotated[bool, "whether it was given in the ancestor's conversation"]


class ChainAnswer(msgspec.Struct, kw_only=True):
    """What the gate knows about an earlier agent."""

    seq: QuestionSeq
    agent_id: AgentId
    found: Annotated[Parents, "the parents that are jobs of this agent"] = []
    ancestors: Annotated[list[Ancestor], "those of the question, the parents that were found, and their ancestors"] = []
    open_parents: Annotated[Parents, "parents of those parents, which were not looked up yet"] = []
    level: Level | None = None
    denials: Annotated[list[InheritedDenial], "the denials that stand for this agent's ancestors"] = []
    is_paused: Annotated[bool, "whether the gate itself has paused the agent"] = False
    earlier_jobs: Annotated[list[EarlierJob], "for the scanners of a step: the jobs of its starter's conversation"] = []


class DenialChange(msgspec.Struct, kw_only=True):
    """People have decided a workflow's job, which also counts for the agent that started the run."""

    starter: Ancestor
    call_hash: CallHash
    denied: Annotated[IdenticalCall | None, "the denial that stands from now on"] = None
    lifted: Annotated[list[str], "ids of the denied requests that an approval has overruled"] = []


class FreedJob(msgspec.Struct, kw_only=True):
    """What has become of a workflow's job that a promotion of an earlier agent would free."""

    domain: Annotated[str, "the job's autonomy domain; empty for the default one"]
    level: Annotated[int, "the level of that agent at which the job would not have waited"]
    outcome: FreedOutcome


class StepProgress(msgspec.Struct, kw_only=True):
    """A workflow's job has been granted or has ended, which scanners must know in the conversation of its starter."""

    starter: Ancestor
    job: EarlierJob


class RelayEvent(Event, kw_only=True):
    """A message about a job or a run for the state of another key. It has one of its last six fields."""

    job_id: Annotated[JobId, "id of the job that was handed on; empty for a run"]
    agent_id: AgentId
    origin: Annotated[str, "the application that gets the message"]
    to_key: Annotated[str, "the agent or the run that gets the message"]
    question: ChainQuestion | None = None
    answer: ChainAnswer | None = None
    denial: DenialChange | None = None
    freed: FreedJob | None = None
    progress: StepProgress | None = None
    scan: Annotated[Lookup | None, "from output review: a question that the gate passes on to a scanner"] = None


class Relay(RelayEvent, kw_only=True):
    """The desk is asked to pass on a message about work that was handed on, or a question for a scanner."""


class Relayed(RelayEvent, kw_only=True):
    """The desk passes on a message about work that was handed on, or a question for a scanner."""
