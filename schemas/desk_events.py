"""The desk's events other than requests and verdicts, which are in `approval_events.py`.

They cover claims and other handling of requests, duty and logins, alarms, second reviews, questions to agents,
comparisons with the jobs of other agents, and notifications.
"""

from typing import Annotated

from sluicegate.schemas.records import (
    WORDING,
    AgentId,
    Attempt,
    Cause,
    DeskName,
    DutyAction,
    Event,
    HandlingAction,
    JobId,
    JobOutcome,
    JobTitle,
    Journal,
    NoticeStatus,
    Probability,
    QuestionId,
    Queue,
    ReadingEvent,
    Reason,
    RequestId,
    RiskTier,
    SameAction,
    Sealed,
    Share,
    SubmissionEvent,
    Total,
)

Action = Annotated[str, "keyed hash of what the job does; equal for equal actions"]
AlarmCode = Annotated[str, "kind of alarm, a machine-readable code"]
AlarmText = Annotated[str, WORDING, "the alarm, for people"]
ComparedSeq = Annotated[int, "seq of the gate's `Compared` event"]
DutyQueues = Annotated[list[str], "queues that it applies to; empty: all of the person's"]
DutyUntil = Annotated[int, "until when, ms since the epoch"]
MeasuredSec = Annotated[int, "measured time, in seconds"]
Person = Annotated[str, "the person concerned"]
Shares = Annotated[list[Share], "what the job adds to sums over the jobs of many agents"]
StandIn = Annotated[str, "the person who stands in"]
Target = Annotated[int, "longest acceptable time, in seconds"]
Text = Annotated[str, "the question"]


class Handling(Event, kw_only=True):
    """What somebody does with a request without deciding it; signed."""

    handling_id: Annotated[str, "id, chosen by the writer"]
    request_id: RequestId
    desk: DeskName
    action: HandlingAction
    to: Annotated[str | None, "for hand_over: a person; for move: a queue"] = None
    note: Annotated[str | None, "a note for the next reader, the question, or the recommendation"] = None
    until_ms: Annotated[int | None, "for snooze and extend: until when, ms since the epoch"] = None
    shown_ms: Annotated[int | None, "for look: how long it lasted, in milliseconds; null when it begins"] = None
    whole: Annotated[bool, "for look: whether all texts of the request were given to the person"] = False


class Handled(Journal, kw_only=True):
    """The desk accepted what somebody did with a request."""

    request_id: RequestId
    job_id: JobId
    handling_id: Annotated[str, "id of the `Handling` event"]
    action: HandlingAction
    by: Annotated[str, "verified key id of the person"]
    to: Annotated[str | None, "the person or the queue that has it now"] = None
    note: Annotated[str | None, "their words"] = None
    until_ms: Annotated[int | None, "end of the claim or snooze, or the new deadline, ms since the epoch"] = None
    shown_ms: Annotated[int | None, "for look: how long it lasted, in milliseconds"] = None
    whole: Annotated[bool, "for look: whether all texts of the request were given to the person"] = False
    queue: Queue


class Duty(Event, kw_only=True):
    """A person goes off duty, returns, or lets another one stand in; signed by that person or by a lead."""

    duty_id: Annotated[str, "id, chosen by the writer"]
    desk: DeskName
    action: DutyAction
    person: Person
    to: StandIn | None = None
    queues: DutyQueues = []
    until_ms: DutyUntil | None = None
    reason: Reason | None = None


class DutyChanged(Journal, kw_only=True):
    """The desk accepted a change of duty."""

    duty_id: Annotated[str, "id of the `Duty` event; empty if the desk itself took the person off duty"]
    action: DutyAction
    person: Person
    by: Annotated[str | None, "key id of the person who asked; null if the desk did it"] = None
    to: StandIn | None = None
    queues: DutyQueues = []
    until_ms: DutyUntil | None = None
    reason: Reason | None = None


LoginId = Annotated[str, "id of this report of a login"]
Issuer = Annotated[str, "the OIDC provider"]
LoginSubject = Annotated[str, "the person's id at the provider, which they cannot change"]
LoginNames = Annotated[
    Sealed, "their name, user name and e-mail address, encrypted; they cannot approve jobs for these"
]
LoginGroups = Annotated[list[str], "those of their groups that `reviewers.yaml` maps, sorted"]
CheckedAt = Annotated[int, "when the web UI asked the provider, ms since the epoch"]


# The ID token stays out of the log: it is a credential, and a pure step cannot fetch the provider's keys to check it.
class LoginChecked(Event, kw_only=True):
    """An enrolled web UI says what the OIDC provider has told it about a person; signed by the web UI."""

    login_id: LoginId
    issuer: Issuer
    subject: LoginSubject
    names: LoginNames
    groups: LoginGroups = []
    checked_at_ms: CheckedAt


class LoginAccepted(Journal, kw_only=True):
    """The desk accepted a login. It replaces the earlier one of this person."""

    login_id: LoginId
    issuer: Issuer
    subject: LoginSubject
    names: LoginNames
    groups: LoginGroups = []
    checked_at_ms: CheckedAt
    member_id: Annotated[str, "the enrolled web UI that reported it"]
    valid_from_ms: Annotated[int, "when it was checked, at latest when it was appended, ms since the epoch"]


class AliasMatched(Journal, kw_only=True):
    """A person is barred under their user name or e-mail address. These are encrypted, so a replay needs this."""

    person: Person


class Alarm(Event, kw_only=True):
    """Oversight measured something that people should know; signed by oversight."""

    alarm_id: Annotated[str, "id, chosen by the writer"]
    desk: DeskName
    code: AlarmCode
    message: AlarmText
    queue: Queue | None = None
    person: Person | None = None
    measured_sec: MeasuredSec | None = None
    target_sec: Target | None = None


class Alarmed(Journal, kw_only=True):
    """Something at the desk needs the attention of a lead."""

    code: AlarmCode
    message: AlarmText
    request_id: RequestId | None = None
    job_id: JobId | None = None
    queue: Queue | None = None
    person: Person | None = None
    measured_sec: MeasuredSec | None = None
    target_sec: Target | None = None


class SecondReviewDrawn(Journal, kw_only=True):
    """Whether a second person reviews an approval without knowing about the first."""

    request_id: Annotated[str, "id of the approved request"]
    job_id: JobId
    agent_id: AgentId
    probability: Probability
    drawn: Annotated[bool, "whether it was drawn"]
    epoch: Annotated[int, "sampling period whose key was used; 0 if there was none, then all are drawn"]
    before_grant: Annotated[bool, "whether the second person decides before anything runs"]
    second_request_id: Annotated[str | None, "the second request; null if there is none or it is the same"] = None
    queue: Queue | None = None
    tier: RiskTier | None = None
    expires_at_ms: Annotated[int | None, "until when the second review counts, ms since the epoch"] = None


class Question(Event, kw_only=True):
    """A reviewer asks the agent about a request; sent to the application that asked for the approval."""

    question_id: QuestionId
    request_id: RequestId
    origin: Annotated[str, "the application that asked for the approval"]
    job_id: JobId
    agent_id: AgentId
    text: Text


class Questioned(SubmissionEvent, kw_only=True):
    """The gate passes a question on to the agent."""

    request_id: RequestId
    question_id: QuestionId
    text: Text


class Answer(Event, kw_only=True):
    """The agent answers a question about its job; signed, and only a claim."""

    job_id: JobId
    agent_id: AgentId
    request_id: RequestId
    question_id: QuestionId
    answer: Annotated[Sealed, "the answer as JSON text, encrypted"]


class RequestAnswered(Event, kw_only=True):
    """The gate passes an answer on to the desk."""

    request_id: RequestId
    desk: DeskName
    origin: Annotated[str, "the application that asked for the approval"]
    question_id: QuestionId
    job_id: JobId
    agent_id: AgentId
    answer: Annotated[Sealed, "the answer as JSON text, encrypted; only a claim"]


class RequestTitle(Event, kw_only=True):
    """The gate tells the desk the title of a job after the edit that was approved in a request."""

    request_id: RequestId
    title: JobTitle


class RequestTitled(Journal, kw_only=True):
    """The title of a job after the edit that was approved in a request."""

    request_id: RequestId
    title: JobTitle


class Compared(ReadingEvent, kw_only=True):
    """The job waits while the gate asks about other agents, because a rule needs that or they have handed it on."""

    shares: Shares = []


class Comparison(Event, kw_only=True):
    """The gate's question to the desk about the jobs of all agents."""

    job_id: JobId
    agent_id: AgentId
    desk: DeskName
    compared_seq: ComparedSeq
    action: Action | None = None
    shares: Shares = []
    counted: Annotated[list[Share], "what the sums have of the job already; `shares` replaces it"] = []


class ComparisonAnswered(Event, kw_only=True):
    """The desk's answer about the jobs of all agents."""

    job_id: JobId
    agent_id: AgentId
    origin: Annotated[str, "the application that asked"]
    compared_seq: ComparedSeq
    same: Annotated[SameAction | None, "another job that does or did the same, if there is one"] = None
    totals: Annotated[list[Total], "the sums over the jobs of many agents"] = []
    counted: Annotated[list[Share], "what the sums now have of the job"] = []


class ActionEnded(Event, kw_only=True):
    """The gate tells the desk that a job is over that was compared with others."""

    job_id: JobId
    agent_id: AgentId
    desk: DeskName
    action: Action | None = None
    outcome: JobOutcome
    released: Annotated[list[Share], "what leaves the sums, because the job has certainly not run"] = []


class Notice(Event, kw_only=True):
    """One stage of a notification to somebody outside; the first one is written before anything is sent."""

    notice_id: Annotated[str, "id, the same for all stages of one notification"]
    channel: Annotated[str, "name of the channel"]
    subject: Annotated[str, "what it is about, one word"]
    status: NoticeStatus
    attempt: Attempt
    cause: Annotated[Cause, "the event that it is about"]
    request_id: RequestId | None = None
    detail: Annotated[str | None, "what the other side answered"] = None
    ref: Annotated[str | None, "the other side's id of the message, needed to change it"] = None
