"""The desk's state: an entry per request, an entry per reviewer, and one card."""

from __future__ import annotations

from typing import Final

import msgspec

from sluicegate.processors.turn.turn import Card, Turn
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import ApprovalRequest, Permit, ResolutionOutcome, VerdictRef
from sluicegate.streams.contract.topics import DAY_MS

LEASE_MS: Final = 5 * 60 * 1000
"""How long a claim lasts unless it is renewed."""


class Vote(msgspec.Struct, kw_only=True, omit_defaults=True):
    """A verdict that counts. ``member`` is the person it counts for: the approver, or the one they act for."""

    ref: VerdictRef
    member: str
    permit: Permit | None = None


class Open(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One request. ``request`` is the encoded request without its payload, and empty once it is resolved."""

    request: bytes
    job_id: str
    agent_id: str
    queues: list[str]
    """The queues it has been in; the last one is the current one. People of all of them may decide."""
    described: bool = False
    """Whether `reviewers.yaml` had its first queue when it came."""
    expires_at_ms: int
    asked_on_day: int = 0
    """The day since the epoch on which the request was appended; for a second review, the first request."""
    latest_ms: int = 0
    """How far people may extend its deadline."""
    escalates_at_ms: int = 0
    """When it escalates because nobody decided; 0 for never."""
    escalations: int = 0
    claims: dict[str, int] = {}
    """Who holds it, and until when."""
    shown_to: list[str] = []
    """Who was given all its texts while it was open."""
    votes: list[Vote] = []
    second_look: bool = False
    """Whether enough people have approved it, and a second reviewer must decide now."""
    of_request_id: str | None = None
    """For a second review: the approved request."""
    questions: int = 0
    outcome: ResolutionOutcome | None = None
    by: str | None = None
    resolved_at_ms: int = 0
    forget_at_ms: int = 0

    @property
    def queue(self) -> str:
        """The queue it is in."""
        return self.queues[-1]

    @property
    def wakes_at_ms(self) -> int:
        """When its timer fires: at its deadline or its escalation."""
        return min(self.expires_at_ms, self.escalates_at_ms or self.expires_at_ms)

    def held_by(self, at_ms: int) -> dict[str, int]:
        """Who holds it at a time, and until when."""
        return {person: until_ms for person, until_ms in self.claims.items() if until_ms > at_ms}


class Acting(msgspec.Struct, array_like=True):
    """Whom a person acts for, in which queues (an empty list means all), and until when."""

    person: str
    queues: list[str]
    until_ms: int


class OnDuty(msgspec.Struct, kw_only=True, omit_defaults=True):
    """One reviewer: the requests they hold, their approvals in a row, and their rests."""

    claims: dict[str, int] = {}
    run: int = 0
    """Approvals in a row without a break."""
    approved_at_ms: int = 0
    tired_until_ms: int = 0
    """The end of a rest that `reviewers.yaml` requires. Nobody can end it earlier."""
    away_until_ms: int = 0
    """The end of a rest that they took themselves."""
    acts_for: list[Acting] = []
    batch_id: str | None = None
    batch_kind: str = ""
    """The topic and rules of the last batch. All approvals of a batch must have the same."""

    def holds(self, at_ms: int) -> dict[str, int]:
        """The requests that the person holds at a time, and until when."""
        return {request: until_ms for request, until_ms in self.claims.items() if until_ms > at_ms}

    def rests_until_ms(self, at_ms: int) -> int:
        """The end of the person's rest; 0 if they have none."""
        until_ms = max(self.tired_until_ms, self.away_until_ms)
        return until_ms if until_ms > at_ms else 0


class DeskCard(Card, kw_only=True):
    """One per desk, of bounded size."""

    open: int = 0
    logins_digest: bytes = b""
    """A hash over all accepted logins, so that they need not be read in each turn; empty before the first."""
    open_by_day: dict[int, int] = msgspec.field(default_factory=dict)
    """How many open requests have each `Open.asked_on_day`."""
    duties_by_day: dict[int, int] = msgspec.field(default_factory=dict)
    """For each day on which breaks or delegations began, when the last of them ends."""
    last_asked_on_day: int = 0
    """The day of the latest request. Those that the desk has not read yet are not older."""

    def count_open(self, entry: Open, change: int) -> None:
        """Count a request that opens (1) or ends (-1)."""
        self.open += change
        count = self.open_by_day.pop(entry.asked_on_day, 0) + change
        if count > 0:
            self.open_by_day[entry.asked_on_day] = count

    def count_duty(self, until_ms: int) -> None:
        """Note a break or delegation that begins now."""
        day = self.at_ms // DAY_MS
        self.duties_by_day = {began: end_ms for began, end_ms in self.duties_by_day.items() if end_ms > self.at_ms}
        self.duties_by_day[day] = max(self.duties_by_day.get(day, 0), until_ms)

    def open_since_ms(self) -> int:
        """From when on a reader needs the log to know all that is open now, or opens later."""
        duties = [day for day, until_ms in self.duties_by_day.items() if until_ms > self.at_ms]
        return min([self.last_asked_on_day, *self.open_by_day, *duties]) * DAY_MS


DeskTurn = Turn[DeskCard]


def entry_name(request_id: str) -> str:
    """The name of a request's entry."""
    return f"request/{request_id}"


def timer_name(request_id: str) -> str:
    """The id of the timer of an open request."""
    return f"expire/{request_id}"


def entry_of(turn: DeskTurn, request_id: str) -> Open | None:
    """The request's entry. An expired entry counts as absent, even if it is not deleted yet."""
    entry = turn.get(entry_name(request_id), Open)
    return None if entry is not None and 0 < entry.forget_at_ms <= turn.at_ms else entry


def request_of(turn: DeskTurn, entry: Open) -> ApprovalRequest:
    """The request in an open entry. Raises InvariantBroken if it has none."""
    request = turn.codec.decode(entry.request)
    if not isinstance(request, ApprovalRequest):
        raise InvariantBroken("the state of an open request has no request; stop the desk and run `sluicegate verify`")
    return request


def asked(turn: DeskTurn, request_id: str) -> tuple[Open | None, ApprovalRequest | None]:
    """The request's entry, and the request itself if it is open."""
    entry = entry_of(turn, request_id)
    return entry, None if entry is None or entry.outcome is not None else request_of(turn, entry)


def depends_much(request: ApprovalRequest) -> bool:
    """Whether a request is high-risk. One without a tier counts as high-risk."""
    return request.tier in (None, "high")


def duty_of(turn: DeskTurn, person: str) -> OnDuty:
    """The entry of a reviewer."""
    return turn.get(f"person/{person}", OnDuty) or OnDuty()


def save_duty(turn: DeskTurn, person: str, duty: OnDuty) -> None:
    """Write the entry of a reviewer, without expired claims and delegations."""
    duty.claims = duty.holds(turn.at_ms)
    duty.acts_for = [each for each in duty.acts_for if each.until_ms > turn.at_ms]
    turn.put(f"person/{person}", duty)


def let_go(turn: DeskTurn, request_id: str, entry: Open, person: str) -> None:
    """End a person's claim. The caller writes the request's entry."""
    if person in entry.claims:
        entry.claims = {other: until_ms for other, until_ms in entry.claims.items() if other != person}
        duty = duty_of(turn, person)
        duty.claims = {held: until_ms for held, until_ms in duty.claims.items() if held != request_id}
        save_duty(turn, person, duty)
