"""The events of permits: how a permit is offered, given, used and ended.

A *permit* lets later jobs of a certain kind run without asking a reviewer again, for a limited time and number of uses.
See docs/guides/permits.md.
"""

from typing import Annotated

from sluicegate.schemas.records import (
    AgentId,
    Cause,
    ControlOffset,
    DeskName,
    Event,
    JobId,
    JobTopic,
    Journal,
    JudgedTags,
    Permit,
    PermitAction,
    PermitEnd,
    Queue,
    Reason,
    Scope,
    UserSource,
)

PermitId = Annotated[str, "id of the permit: that of the approval request, or of the offer"]
Conversation = Annotated[str, "correlation id of the conversation"]
Excluded = Annotated[list[str], "people who may not give the permit, sorted"]


class PermitEvent(Event, kw_only=True):
    """What the gate's events about one permit begin with."""

    cause: Cause
    at_ms: Annotated[int, "time used: the later of the key's last time and the input's append time, ms since the epoch"]
    number: Annotated[int, "number among the agent's events about permits, from 1, without gaps"]
    control_offset: ControlOffset
    logic_version: Annotated[int, "version of the logic that decided"]
    agent_id: AgentId
    permit_id: PermitId


class PermitTerms(PermitEvent, kw_only=True):
    """What an offer and a permit say about the job that they come from."""

    job_id: JobId
    topic: JobTopic
    risk_tags: JudgedTags = []
    agent_version: Annotated[str, "version of the agent in the policy; another one ends the permit"]
    since_control_offset: Annotated[int, "control offset when the job arrived; a later revocation ends the permit"]
    conversation: Conversation | None = None
    on_behalf_of: Annotated[str | None, "the job's end user, if it has one; the permit then covers only that user"] = (
        None
    )
    user_source: UserSource = "agent"
    permit: Annotated[Permit, "for an offer: the most that may be permitted; else what is permitted"]
    offered_scopes: Annotated[list[Scope], "all that was offered; `permit.scopes` has the numbers that count"]
    constraints: Annotated[str, "constraints of every job under the permit, as canonical JSON"] = "{}"
    until_ms: Annotated[int, "when it ends, ms since the epoch"]

    @property
    def chosen_scopes(self) -> list[Scope]:
        """The offered scopes that the permit names."""
        return [scope for number, scope in enumerate(self.offered_scopes, 1) if number in self.permit.scopes]

    @property
    def covers_conversation(self) -> bool:
        """Whether it names scopes that are so wide that they must never outlive their conversation."""
        return any(scope.lasts == "conversation" for scope in self.chosen_scopes)

    @property
    def is_for_one_conversation(self) -> bool:
        """Whether it holds only in its conversation, because of its scopes or because its givers chose that."""
        return self.permit.conversation_only or self.covers_conversation


class PermitOffered(PermitTerms, kw_only=True):
    """A user has confirmed a job. Until a time, a reviewer may turn that into a permit."""

    queue: Queue
    has_known_queue: Annotated[bool, "whether `reviewers.yaml` lists the queue; if so, the offer ends with it"] = False
    excluded: Excluded = []


class PermitGiven(PermitTerms, kw_only=True):
    """Reviewers, or the agent's user within one conversation, let later jobs run without a question."""

    given_by: Annotated[list[str], "ids of these people"]
    listed_givers: Annotated[list[str], "those of them in `reviewers.yaml`; removing one ends the permit"] = []
    is_from_user: Annotated[bool, "whether the confirmation of the agent's user gave it, and no reviewer"] = False


class PermitUsed(PermitEvent, kw_only=True):
    """A job runs under a permit."""

    job_id: JobId
    topic: JobTopic
    uses: Annotated[int, "how often the permit was used, with this job"]
    spent_usd: Annotated[float, "how much of its budget is used, with this job"] = 0.0


class PermitEnded(PermitEvent, kw_only=True):
    """A permit ends before its time."""

    end: PermitEnd
    by: Annotated[str | None, "key id of the person or the agent who ended it, if one did"] = None
    job_id: JobId | None = None
    reason: Reason | None = None


class PermitCommand(Event, kw_only=True):
    """A reviewer revokes a permit, or gives one that the gate has offered; signed."""

    command_id: Annotated[str, "id, chosen by the writer"]
    desk: DeskName
    action: PermitAction
    agent_id: AgentId
    permit_id: PermitId
    reason: Reason | None = None
    permit: Annotated[Permit | None, "for give: what is permitted, within the offer's limits"] = None
    queue: Annotated[str, "for give: the offer's queue, which the reviewer must serve"] = ""
    excluded: Annotated[list[str], "for give: the offer's people who may not give it"] = []


class PermitCommandAccepted(Journal, kw_only=True):
    """The desk has checked who sent a command about a permit, and passes it on to the gate."""

    command_id: Annotated[str, "id of the `PermitCommand`"]
    action: PermitAction
    agent_id: AgentId
    permit_id: PermitId
    by: Annotated[str, "the reviewer, from the verified signature"]


class PermitCommandForwarded(Event, kw_only=True):
    """A reviewer's command about a permit, for the gate; signed by the desk."""

    origin: Annotated[str, "the application that gets it"] = "gate"
    action: PermitAction
    agent_id: AgentId
    permit_id: PermitId
    by: Annotated[str, "the reviewer, from the verified signature"]
    reason: Reason | None = None
    permit: Annotated[Permit | None, "for give: what is permitted"] = None
    queue: Annotated[str, "for give: a queue that the reviewer serves"] = ""
    excluded: Annotated[list[str], "for give: people of whom the reviewer is none"] = []


class PermitsRecalled(Event, kw_only=True):
    """The desk tells the gate to end an agent's permits from a reviewer who is now flagged; signed by the desk."""

    agent_id: AgentId
    person: Annotated[str, "the reviewer"]
