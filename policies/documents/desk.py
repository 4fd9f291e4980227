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
    """One way to meet a rule: this many different people from these queues or roles."""

    approve: Annotated[int, Field(ge=1, le=APPROVALS_MAX)] = 1
    deny: Annotated[int, Field(ge=1, le=APPROVALS_MAX)] = 1
    groups: list[Name] | None = Field(alias="from", default=None, min_length=1)


class PermitEntry(StrictModel):
    """The most that an approval may permit for later: how many uses, for how long and for how much money."""

    uses_max: Annotated[int, Field(ge=1, le=PERMIT_USES_MAX)]
    lasts_sec: Seconds
    budget_usd: Annotated[float, Field(gt=0)] | None = None
    any_arguments: bool = False
    """Whether a permit may cover all calls of the tool. Otherwise it covers the same arguments, or the same targets."""


class PermitDefaults(StrictModel):
    """What people may choose to be no longer asked about, where a rule has no `permit` of its own."""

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
    """The derived tags that a permit can lift. Of `unknown`, only a program that the table lacks."""
    uses_max: Annotated[int, Field(ge=1, le=PERMIT_USES_MAX)] = 500
    lasts_sec: Annotated[Seconds, Field(le=PERMIT_SEC_MAX)] = 30 * 86_400
    budget_usd: Annotated[float, Field(gt=0)] = 1_000
    """For topics with an amount."""
    audit_rate: Rate = 0.05
    """At least this share of the jobs under a permit is audited."""


class QueuePolicy(StrictModel):
    """Service levels of the approval queue."""

    target_median_wait_sec: Seconds | None = None
    target_p95_wait_sec: Seconds | None = None
    max_open_requests_per_reviewer: Positive | None = None
    escalate_after_sec: Seconds | None = None


class FatigueControls(StrictModel):
    """Limits against hurried approvals."""

    auto_rebalance: bool = False
    cooldown_after_approvals: Positive | None = None
    cooldown_sec: Seconds = 900
    sampled_second_review_rate: Rate = 0.0


class EvidenceContract(StrictModel):
    """What a verdict must contain."""

    required_fields: list[Name]
    reject_if_incomplete: bool = True


class RouteEntry(StrictModel):
    """The queue for requests that match. The first matching route applies, and comes before the category."""

    match: Match
    agents: Patterns | None = None
    queue: Name


class ContractDocument(StrictModel):
    """The reviewers' operations contract."""

    version: Version | None = None
    approval_queue_policy: QueuePolicy
    routes: Annotated[list[RouteEntry], Field(max_length=ROUTES_MAX)] = []
    routing: dict[Name, Name] = {}
    fatigue_controls: FatigueControls = FatigueControls()
    evidence_contract: EvidenceContract | None = None


class AwayEntry(StrictModel):
    """When a person is away, and who acts for them."""

    begin: Annotated[UtcTime, Field(alias="from")]
    end: Annotated[UtcTime, Field(alias="until")]
    deputy: PersonId | None = None


class ReviewerEntry(StrictModel):
    """One person. Without a public key a person cannot sign, so their verdicts do not count."""

    id: PersonId
    name: Text
    public_key: PublicKey | None = None
    roles: list[Name] = []
    skills: list[Name] = []
    hours: Hours | None = None
    away: Annotated[list[AwayEntry], Field(max_length=AWAY_MAX)] = []
    login_sha256: Annotated[str, Field(pattern=SHA256)] | None = None
    """SHA-256 in hex of the token with which the person logs in to the web UI."""
    slack_id: Name | None = None
    email: Annotated[str, Field(pattern=r"^[^@\s]{1,64}@[^@\s]{1,255}$")] | None = None
    subject: ProviderString | None = None
    """Their id at the OIDC provider, or `none`."""

    @property
    def has_account(self) -> bool:
        """Whether they log in at the OIDC provider."""
        return self.subject not in (None, NO_ACCOUNT)


class QueueEntry(StrictModel):
    """The members of a queue, the skills they need, and the queue to which late requests escalate."""

    members: list[PersonId] = []
    skills: list[Name] = []
    escalates_to: Name | None = None


class ReviewersDocument(StrictModel):
    """The people, their queues, and how they log in."""

    version: Version | None = None
    people: list[ReviewerEntry]
    queues: dict[Name, QueueEntry] = {}
    pages: dict[PersonId, WebHostEntry] = {}
    ticket_systems: dict[PersonId, TicketSystemEntry] = {}
    oidc: OidcEntry | None = None
