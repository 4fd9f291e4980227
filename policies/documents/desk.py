"""Models for the documents about reviewers, which the desk uses to handle approval requests.

- `ReviewersDocument` is `reviewers.yaml`, with the people and their queues.
- `ContractDocument` is the reviewer contract, with limits, targets for waiting times, and routing.
- `ThresholdEntry`, `PermitEntry` and `PermitDefaults` are parts of rules and of `bundle.yaml`. They say how many people
  must approve, and what an approval may permit for later jobs.
"""

from __future__ import annotations

import calendar
import re
from typing import Annotated, Final, Literal

from pydantic import AfterValidator, Field

from sluicegate.files.models import InvalidValue, StrictModel
from sluicegate.policies.documents.login import NO_ACCOUNT, OidcEntry, ProviderString, TicketSystemEntry, WebHostEntry
from sluicegate.policies.documents.probes import ModelEntry
from sluicegate.policies.parsing.fields import (
    Match,
    Name,
    Patterns,
    PersonId,
    Positive,
    PublicKey,
    Rate,
    Seconds,
    Text,
    Version,
)
from sluicegate.policies.parsing.hours import Hours

APPROVALS_MAX: Final = 20
"""How many people one rule may ask for."""
PERMIT_USES_MAX: Final = 10_000
PERMIT_SEC_MAX: Final = 90 * 86_400
"""No permit lasts longer, whatever a rule allows."""
ROUTES_MAX: Final = 200
AWAY_MAX: Final = 20
"""How many absences of a person the document may list; past ones can be removed."""
_UTC_TIME: Final = re.compile(r"(\d{4})-(\d{2})-(\d{2})T(\d{2}):(\d{2})Z")
SHA256: Final = r"^[0-9a-f]{64}$"


def parse_utc_ms(text: str) -> int | None:
    """Parse a time like `2026-12-24T08:00Z` to milliseconds since the epoch; return None for anything else."""
    match = _UTC_TIME.fullmatch(text)
    if match is None:
        return None
    year, month, day, hour, minute = map(int, match.groups())
    is_in_range = year >= 1970 and 1 <= month <= 12 and hour < 24 and minute < 60
    if not is_in_range or not 1 <= day <= calendar.monthrange(year, month)[1]:
        return None
    return calendar.timegm((year, month, day, hour, minute, 0)) * 1000


def _check_utc_time(text: str) -> str:
    if parse_utc_ms(text) is None:
        raise InvalidValue(
            f"`{text}` is not a valid time", 'write it in UTC and in quotes, such as "2026-12-24T08:00Z"'
        )
    return text


PermitTag = Literal[
    "unknown_target", "send", "publish", "install", "write_outside", "unknown", "run_code", "write",
    "clean_up", "operate", "database_write", "protected", "delete", "secrets",
]  # fmt: skip
"""The derived tags that a policy can let permits lift. A change of the gate's own settings always asks."""
UtcTime = Annotated[str, AfterValidator(_check_utc_time)]


class ThresholdEntry(StrictModel):
    """One group of people who can decide a request, and how many of them must agree."""

    approve: Annotated[int, Field(ge=1, le=APPROVALS_MAX)] = 1
    """How many different people of the group must approve."""
    deny: Annotated[int, Field(ge=1, le=APPROVALS_MAX)] = 1
    """How many different people of the group must deny for the request to be denied."""
    groups: list[Name] | None = Field(alias="from", default=None, min_length=1)
    """The queues or roles whose members form the group. The default is the request's queue."""


class PermitEntry(StrictModel):
    """The limits of a permit, which lets similar jobs run later without a new approval."""

    uses_max: Annotated[int, Field(ge=1, le=PERMIT_USES_MAX)]
    """The largest number of jobs that one permit may cover."""
    lasts_sec: Seconds
    """The longest time that a permit may last, in seconds. No permit lasts longer than 90 days."""
    budget_usd: Annotated[float, Field(gt=0)] | None = None
    """The largest total amount that the jobs under one permit may have, in USD."""
    any_arguments: bool = False
    """Whether a permit may cover every call of the tool.

    Otherwise a permit covers only calls with the same arguments or the same targets.
    """


class PermitDefaults(StrictModel):
    """The permits that reviewers may give under rules that have no `permit` key."""

    tags: list[PermitTag] = [
        "unknown_target",
        "send",
        "publish",
        "install",
        "write_outside",
        "unknown",
        "run_code",
        "write",
    ]
    """The risk tags, derived from a call's arguments, that a permit may cover.

    For `unknown`, a permit can cover an unrecognised program, but not a command that the gate could not parse.
    """
    uses_max: Annotated[int, Field(ge=1, le=PERMIT_USES_MAX)] = 500
    """The largest number of jobs that one permit may cover."""
    lasts_sec: Annotated[Seconds, Field(le=PERMIT_SEC_MAX)] = 30 * 86_400
    """The longest time that a permit may last, in seconds."""
    budget_usd: Annotated[float, Field(gt=0)] = 1_000
    """For job topics with an amount: the largest total of the jobs under one permit, in USD."""
    audit_rate: Rate = 0.05
    """The minimum share of the jobs under a permit that is sampled for audit."""
    ask_once: bool | None = None
    """Whether an approval can cover the same program, tool, folder or host for the rest of its conversation.

    It is on for a job topic if this key or the topic's entry of `actions.yaml` is `true`, and neither is `false`.
    """
    conversation_sec: Annotated[Seconds, Field(le=PERMIT_SEC_MAX)] = 12 * 3_600
    """With `ask_once`: the longest time that such an approval covers, in seconds. `uses_max` limits it too."""


class QueuePolicy(StrictModel):
    """Service levels of the approval queue."""

    target_median_wait_sec: Seconds | None = None
    """The target for the median waiting time, in seconds. Missing the target raises an alarm."""
    target_p95_wait_sec: Seconds | None = None
    """The time within which 95 % of requests should be decided, in seconds. Missing the target raises an alarm."""
    max_open_requests_per_reviewer: Positive | None = None
    """How many requests one person may have claimed at the same time."""
    escalate_after_sec: Seconds | None = None
    """Seconds after which an undecided request moves to the queue named in `escalates_to`."""


class FatigueControls(StrictModel):
    """Limits against hurried approvals."""

    auto_rebalance: bool = False
    """Whether unclaimed requests move to queues whose reviewers have capacity."""
    cooldown_after_approvals: Positive | None = None
    """A reviewer who has given this many approvals without a 30-minute break gets no new work for `cooldown_sec`."""
    cooldown_sec: Seconds = 900
    """The length of that cooldown, in seconds."""
    sampled_second_review_rate: Rate = 0.0
    """The share of approvals that a second person checks."""


class EvidenceContract(StrictModel):
    """What a verdict must contain."""

    required_fields: list[Name]
    """The fields that every verdict must have.

    Choose from `policy_snapshot`, `job_hash`, `approver_id`, `decision_ts`, `reason` and `shown_whole`.
    """
    reject_if_incomplete: bool = True
    """Whether a verdict that lacks a required field is refused. Otherwise the verdict counts, with a note."""


class RouteEntry(StrictModel):
    """Sends the matching approval requests to a queue."""

    match: Match
    """The conditions that the job must meet, written as in a rule."""
    agents: Patterns | None = None
    """Patterns of the agents that the route applies to; by default all agents."""
    queue: Name
    """The queue that receives the request."""


class ContractDocument(StrictModel):
    """The reviewer contract: targets for waiting times, limits for reviewers, and routing."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    approval_queue_policy: QueuePolicy
    """The targets and limits of the approval queues."""
    routes: Annotated[list[RouteEntry], Field(max_length=ROUTES_MAX)] = []
    """Chooses the queue for a request whose rule has no `route`. The first matching route applies."""
    routing: dict[Name, Name] = {}
    """Maps an action's `category` to a queue, for requests that match no route. The entry `default` covers the rest."""
    fatigue_controls: FatigueControls = FatigueControls()
    """Measures against hurried approvals."""
    evidence_contract: EvidenceContract | None = None
    """What every verdict must contain."""


class AwayEntry(StrictModel):
    """When a person is away, and who acts for them."""

    begin: Annotated[UtcTime, Field(alias="from")]
    """The start of the absence in UTC and in quotes, such as `"2026-12-24T08:00Z"`."""
    end: Annotated[UtcTime, Field(alias="until")]
    """The end of the absence, in the same format."""
    deputy: PersonId | None = None
    """The person who may decide in the absent person's place. The two never count as two approvers."""


class ReviewerEntry(StrictModel):
    """One person who reviews requests."""

    id: PersonId
    """The person's id, which commands take in `--as`."""
    name: Text
    """The person's full name."""
    public_key: PublicKey | None = None
    """The Ed25519 public key, in base64, that verifies the verdicts which the person signs."""
    roles: list[Name] = []
    """The person's roles, such as `lead`, `operator` or `auditor`.

    `thresholds`, `sign_off` and `break_glass` can also name roles of your own.
    """
    skills: list[Name] = []
    """The person's skills, which a queue can require."""
    hours: Hours | None = None
    """The person's working hours. They show who is available, and never block a verdict."""
    away: Annotated[list[AwayEntry], Field(max_length=AWAY_MAX)] = []
    """The person's absences."""
    login_sha256: Annotated[str, Field(pattern=SHA256)] | None = None
    """The SHA-256, in hex, of the person's token for the web UI.

    `sluicegate reviewers login NAME --token` prints it.
    """
    slack_id: Name | None = None
    """The person's Slack member id, which they need to decide in Slack."""
    email: Annotated[str, Field(pattern=r"^[^@\s]{1,64}@[^@\s]{1,255}$")] | None = None
    """Has no effect, so `policy check` rejects it. Mail recipients are set in `notify.yaml`."""
    subject: ProviderString | None = None
    """The person's id at the OIDC provider, or `none` if they have no account there."""

    @property
    def has_account(self) -> bool:
        """Whether they log in at the OIDC provider."""
        return self.subject not in (None, NO_ACCOUNT)


class QueueEntry(StrictModel):
    """A group of reviewers who share approval requests."""

    members: list[PersonId] = []
    """The ids of the people who serve the queue."""
    skills: list[Name] = []
    """Only members who have all of these skills serve the queue."""
    escalates_to: Name | None = None
    """The queue that receives requests which are not decided in time."""


class ReviewersDocument(StrictModel):
    """The people, their queues, and how they log in."""

    version: Version | None = None
    """A label for this version of the file. If all files share it, it names the published snapshot."""
    people: list[ReviewerEntry]
    """One entry for each reviewer."""
    models: Annotated[list[ModelEntry], Field(max_length=20)] = []
    """The language models that review first, under the rules that name them."""
    queues: dict[Name, QueueEntry] = {}
    """The queues by name. Every reviewer serves a queue that is not listed here."""
    read_all_roles: list[Name] = []
    """The roles that read the content of all jobs, as `auditor` does. Other people read only what they may decide."""
    pages: dict[PersonId, WebHostEntry] = {}
    """What each enrolled web UI host may do, by its enrolled name."""
    ticket_systems: dict[PersonId, TicketSystemEntry] = {}
    """What each enrolled ticket system may do, by its enrolled name."""
    oidc: OidcEntry | None = None
    """The OpenID Connect provider with which people log in to the web UI."""
