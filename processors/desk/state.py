"""The desk's state: one entry per request, one per reviewer, and one for the desk itself.

    state          DeskState      counts of open requests
    request/<id>   RequestEntry   a request's queues, deadline, claims and votes
    open/<n>       a list         the ids of the open requests in one bucket
    person/<id>    ReviewerDuty   a reviewer's claims, breaks and delegations

A reviewer *holds* a request while they have a claim on it. The claim is stored in both entries, so that the desk can
limit both the holders of a request and the claims of a person.
"""

from __future__ import annotations

import zlib
from typing import Final

import msgspec

from sluicegate.processors.base.context import ProcessorState, StepContext
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import (
    ApprovalRequest,
    FindingKind,
    ModelAnswer,
    Permit,
    ProbePlanted,
    ResolutionOutcome,
    VerdictRef,
)
from sluicegate.schemas.ids import BY_PROBE
from sluicegate.streams.contract.topics import DAY_MS

LEASE_MS: Final = 5 * 60 * 1000
"""How long a claim lasts unless it is renewed."""
OPEN_BUCKETS: Final = 256


class Vote(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A verdict that counts. ``member`` is the person it counts for: the approver, or the one they act for."""

    ref: VerdictRef
    member: str
    permit: Permit | None = None
    public_key: str = ""
    """The approver's key in the policy of that time; empty if they had none."""


class StandingFinding(msgspec.Struct, omit_defaults=True):
    """The finding of a resolved audit, after ``revision_number`` corrections."""

    kind: FindingKind
    revision_number: int = 0
    proposed_by: dict[str, list[str]] = {}
    """For each better finding that waits for a second person: who has sent it, and whom that counts for."""


class RequestEntry(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One request. ``request`` is encoded without its payload. Once resolved, only an audit keeps it."""

    request: bytes
    job_id: str
    agent_id: str
    queues: list[str]
    """The queues that the request has been in, the current one last. People of all these queues may decide."""
    has_known_queue: bool = False
    """Whether the request's first queue was in `reviewers.yaml` when the request arrived."""
    renamed: dict[str, str] = {}
    """The current names of its queues that new policies have replaced."""
    unstaffed_queue: str = ""
    """The queue about whose lack of people an alarm was last raised."""
    opened_at_ms: int = 0
    expires_at_ms: int
    asked_on_day: int = 0
    """The day since 1970 on which the request was appended. A second review has the day of the first request."""
    latest_ms: int = 0
    """The latest time to which people may extend the deadline."""
    escalates_at_ms: int = 0
    """When the request escalates if nobody has decided; 0 for never."""
    escalations: int = 0
    claims: dict[str, int] = {}
    """The end of each person's claim. Expired claims may remain here, so use `get_holders`."""
    shown_to: list[str] = []
    """The people who were shown the whole request while it was open."""
    votes: list[Vote] = []
    first_votes: int = 0
    """How many of the votes were given before a second review began."""
    in_second_review: bool = False
    """Whether enough people have approved the request, and a second reviewer must decide now."""
    of_request_id: str | None = None
    """For a second review: the approved request."""
    questions: int = 0
    probe: ProbePlanted | None = None
    """The correct answer, if the request is a probe."""
    asks_model: bool = False
    model_until_ms: int = 0
    """Until when only a model has the request; 0 if people have it."""
    model_answer: ModelAnswer | None = None
    model_version: tuple[str, str] = ("", "")
    """The digest of the model's entry in the policy, and its fingerprint, when it answered."""
    outcome: ResolutionOutcome | None = None
    by: str | None = None
    finding: StandingFinding | None = None
    resolved_at_ms: int = 0
    forget_at_ms: int = 0

    @property
    def queue(self) -> str:
        """The request's current queue."""
        return self.queues[-1]

    @property
    def timer_at_ms(self) -> int:
        """When the request's timer is due: at the deadline or earlier if a model's time ends or it escalates."""
        return min(self.expires_at_ms, self.model_until_ms or self.escalates_at_ms or self.expires_at_ms)

    def enter(self, queue: str) -> str:
        """Make this the current queue, and return the previous one."""
        previous, self.queues = self.queue, [*(name for name in self.queues if name != queue), queue]
        return previous

    def describe_end(self) -> str:
        """Say how a resolved request has ended, for somebody who comes too late."""
        if self.by == BY_PROBE:
            return "this was a probe, and it has already ended"
        if self.outcome == "withdrawn" and self.by is None:
            return "already withdrawn, because its job was erased"
        return f"already {self.outcome} by `{self.by or 'the deadline'}`"

    def get_holders(self, at_ms: int) -> dict[str, int]:
        """Return who has a claim on the request at a time, and until when."""
        return {person: until_ms for person, until_ms in self.claims.items() if until_ms > at_ms}


class Delegation(msgspec.Struct, array_like=True):
    """Whom a person acts for, in which queues (an empty list means all), and until when."""

    person: str
    queues: list[str]
    until_ms: int


class ReviewerDuty(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One reviewer: the requests they hold, their approvals in a row, and their breaks."""

    claims: dict[str, int] = {}
    approvals_in_a_row: int = 0
    """Approvals in a row without a break."""
    approved_at_ms: int = 0
    mandatory_break_until_ms: int = 0
    """The end of a break that `reviewers.yaml` requires. Nobody can end it earlier."""
    away_since_ms: int = 0
    away_until_ms: int = 0
    """The end of a break that the reviewer or a lead has begun."""
    acts_for: list[Delegation] = []
    batch_id: str | None = None
    batch_kind: str = ""
    """The topic and rules of the last batch. All approvals of a batch must have the same."""

    def get_claims(self, at_ms: int) -> dict[str, int]:
        """Return the requests that the person holds at a time, and until when."""
        return {request_id: until_ms for request_id, until_ms in self.claims.items() if until_ms > at_ms}

    def get_rest_end_ms(self, at_ms: int) -> int:
        """Return the end of the person's break; 0 if they have none."""
        until_ms = max(self.mandatory_break_until_ms, self.away_until_ms)
        return until_ms if until_ms > at_ms else 0


class _OpenIds(msgspec.Struct, array_like=True):
    ids: list[str]


class DeskState(ProcessorState, kw_only=True):
    """Per-desk state of bounded size."""

    open: int = 0
    logins_digest: bytes = b""
    """A hash over all accepted logins, so that they need not be read for each input; empty before the first."""
    open_by_day: dict[int, int] = msgspec.field(default_factory=dict)
    """How many open requests have each `RequestEntry.asked_on_day`."""
    duties_by_day: dict[int, int] = msgspec.field(default_factory=dict)
    """For each day on which breaks or delegations began, when the last of them ends."""
    doubted_until_ms: int = 0
    """When the desk last gave up an input of unknown meaning. It may have been the denial of any older request."""
    last_asked_on_day: int = 0
    """The day of the latest request. Requests that the desk has not read yet cannot be older."""
    models_checked_for: str = ""
    """The digest of the last policy with which the models' scores were compared; empty if no model has had a score."""
    late_queues: dict[str, int] = msgspec.field(default_factory=dict)
    """Until when each queue gets no probes, because it misses its service level. The name "" stands for all."""
    changes_seen: str = ""
    """The policy and the loss of records of the last step. This and the next fields belong to `changes.py`."""
    next_leave_ms: int = 0
    awaits_command: bool = False
    bucket: int = 0
    buckets_left: int = 0

    def count_open(self, entry: RequestEntry, change: int) -> None:
        """Count a request that opens (1) or ends (-1)."""
        self.open += change
        count = self.open_by_day.pop(entry.asked_on_day, 0) + change
        if count > 0:
            self.open_by_day[entry.asked_on_day] = count

    def count_duty(self, until_ms: int) -> None:
        """Record a break or delegation that begins now, so that `open_since_ms` reaches back to it while it lasts."""
        day = self.at_ms // DAY_MS
        self.duties_by_day = {began: end_ms for began, end_ms in self.duties_by_day.items() if end_ms > self.at_ms}
        self.duties_by_day[day] = max(self.duties_by_day.get(day, 0), until_ms)

    def open_since_ms(self) -> int:
        """Return the time from which a reader must read the log to see everything that is open now or opens later."""
        duties = [day for day, until_ms in self.duties_by_day.items() if until_ms > self.at_ms]
        return min([self.last_asked_on_day, *self.open_by_day, *duties]) * DAY_MS


DeskContext = StepContext[DeskState]


def entry_name(request_id: str) -> str:
    """Return the name of a request's entry."""
    return f"request/{request_id}"


def timer_name(request_id: str) -> str:
    """Return the id of the timer of an open request."""
    return f"expire/{request_id}"


def list_open_ids(ctx: DeskContext, bucket: int) -> list[str]:
    """Return the ids of the open requests in one of `OPEN_BUCKETS`."""
    stored = ctx.get(f"open/{bucket}", _OpenIds)
    return [] if stored is None else stored.ids


def mark_open(ctx: DeskContext, request_id: str, entry: RequestEntry, *, is_open: bool) -> None:
    """Record that a request has opened or ended."""
    ctx.state.count_open(entry, 1 if is_open else -1)
    bucket = zlib.crc32(request_id.encode()) % OPEN_BUCKETS
    others = [other for other in list_open_ids(ctx, bucket) if other != request_id]
    if ids := [*others, request_id] if is_open else others:
        ctx.put(f"open/{bucket}", _OpenIds(ids))
    else:
        ctx.delete(f"open/{bucket}")


def load_entry(ctx: DeskContext, request_id: str) -> RequestEntry | None:
    """Return the request's entry. An expired entry counts as absent, even if it is not deleted yet."""
    entry = ctx.get(entry_name(request_id), RequestEntry)
    return None if entry is not None and 0 < entry.forget_at_ms <= ctx.at_ms else entry


def decode_request(ctx: DeskContext, entry: RequestEntry) -> ApprovalRequest:
    """Return the request in an open entry. Raises InvariantBroken if it has none."""
    request = ctx.codec.decode(entry.request)
    if not isinstance(request, ApprovalRequest):
        raise InvariantBroken("the state of an open request has no request; stop the desk and run `sluicegate verify`")
    return request


def load_request(ctx: DeskContext, request_id: str) -> tuple[RequestEntry | None, ApprovalRequest | None]:
    """Return the request's entry, and the request itself if it is open."""
    entry = load_entry(ctx, request_id)
    if entry is None or entry.outcome is not None:
        return entry, None
    return entry, decode_request(ctx, entry)


def is_high_risk(request: ApprovalRequest) -> bool:
    """Return whether a request is high-risk. One without a tier counts as high-risk."""
    return request.tier in (None, "high")


def load_duty(ctx: DeskContext, person: str) -> ReviewerDuty:
    """Return the entry of a reviewer."""
    return ctx.get(f"person/{person}", ReviewerDuty) or ReviewerDuty()


def save_duty(ctx: DeskContext, person: str, duty: ReviewerDuty) -> None:
    """Write the entry of a reviewer, without expired claims and delegations."""
    duty.claims = duty.get_claims(ctx.at_ms)
    duty.acts_for = [delegation for delegation in duty.acts_for if delegation.until_ms > ctx.at_ms]
    ctx.put(f"person/{person}", duty)


def release_claim(ctx: DeskContext, request_id: str, entry: RequestEntry, person: str) -> None:
    """End a person's claim. The caller writes the request's entry."""
    if person in entry.claims:
        entry.claims = {other: until_ms for other, until_ms in entry.claims.items() if other != person}
        duty = load_duty(ctx, person)
        duty.claims = {claimed_id: until_ms for claimed_id, until_ms in duty.claims.items() if claimed_id != request_id}
        save_duty(ctx, person, duty)
