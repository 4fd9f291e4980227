"""The state of a desk for oversight: waiting times, open and claimed requests, and breaks, from the desk's journal.

Everything has a limit, so memory does not grow with the history. Times are those of the journal.
"""

from __future__ import annotations

import math
import statistics
from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator
from typing import Any, Final

import msgspec

from sluicegate.schemas.events import (
    Alarmed,
    DutyChanged,
    Event,
    Handled,
    Refused,
    RequestEscalated,
    RequestOpened,
    Resolved,
    VerdictAccepted,
)
from sluicegate.schemas.records import RequestKind, TierWord

VERDICTS: Final = "approval.verdicts"
QUEUED_FOR: Final[tuple[RequestKind, ...]] = ("intent", "lost_attempt", "output", "step")
"""The kinds of requests that block something. Reviews of finished jobs, levels and second reviews do not."""
HOUR_MS: Final = 3_600_000
DAY_MS: Final = 24 * HOUR_MS
LAST_COUNT: Final = 50
"""Waits are measured over this many decisions, and over the last hour."""
HOUR_COUNT_MAX: Final = 5_000
"""How many waits of the last hour are kept for a queue."""
OPEN_MAX: Final = 50_000
"""How many open requests are kept; beyond that the oldest is dropped here."""
QUEUES_MAX: Final = 1_000
"""How many queues have their own figures; further ones only count in the total."""
REMEMBERED_MAX: Final = 10_000
"""How many alarms, refused moves and disagreements are kept of each."""
ALL: Final = ""
"""The key for all queues together."""
DISAGREEMENT: Final = "disagreement"


class Spread(msgspec.Struct, frozen=True):
    """The number of waits, their median and 95th percentile (nearest rank)."""

    count: int
    median_ms: int
    p95_ms: int


def spread_of(waits: Iterable[int]) -> Spread | None:
    """The spread of some waits; None if there are none."""
    ranked = sorted(waits)
    if not ranked:
        return None
    count = len(ranked)
    return Spread(count, statistics.median_low(ranked), ranked[math.ceil(count * 0.95) - 1])


class Waits:
    """How long requests of one queue waited for people."""

    __slots__ = ("_hour", "_last")

    def __init__(self) -> None:
        self._last: deque[int] = deque(maxlen=LAST_COUNT)
        self._hour: deque[tuple[int, int]] = deque(maxlen=HOUR_COUNT_MAX)

    def add(self, at_ms: int, waited_ms: int) -> None:
        """Add the wait of a decided request."""
        self._last.append(waited_ms)
        self._hour.append((at_ms, waited_ms))

    def last(self) -> Spread | None:
        """Over the last decisions."""
        return spread_of(self._last)

    def last_hour(self, now_ms: int) -> Spread | None:
        """Over the decisions of the last hour."""
        while self._hour and self._hour[0][0] <= now_ms - HOUR_MS:
            self._hour.popleft()
        return spread_of(waited_ms for _, waited_ms in self._hour)


class OpenRequest(msgspec.Struct, kw_only=True):
    """An open request. ``home`` is its first queue, whose skills it needs."""

    request_id: str
    kind: RequestKind
    agent_id: str
    queue: str
    home: str
    tier: TierWord | None
    opened_at_ms: int
    expires_at_ms: int
    claims: dict[str, int] = {}
    """Who has claimed it, until when."""
    heard: tuple[str, ...] = ()
    """Who has already decided."""
    moved_at_ms: int = 0

    def held_by(self, now_ms: int) -> list[str]:
        """Who has a claim on it at a time."""
        return [person for person, until_ms in self.claims.items() if until_ms > now_ms]


class Disagreement(msgspec.Struct, frozen=True):
    """A second reviewer has denied an approved job."""

    request_id: str
    job_id: str
    agent_id: str
    queue: str
    at_ms: int


class Delegation(msgspec.Struct, frozen=True):
    """``to`` decides for ``person`` in some queues, or in all if there are none."""

    person: str
    to: str
    queues: tuple[str, ...]
    until_ms: int


class ServiceLevels:
    """The state of one desk, from its journal."""

    def __init__(self) -> None:
        self.waits: dict[str, Waits] = {ALL: Waits()}
        """By queue; `ALL` for all of them."""
        self.open: OrderedDict[str, OpenRequest] = OrderedDict()
        """By request id, the oldest first."""
        self.disagreements: OrderedDict[str, Disagreement] = OrderedDict()
        """Those of the last day, by request id."""
        self.alarmed: OrderedDict[tuple[str, str], int] = OrderedDict()
        """When each alarm was last raised, by `alarm_subject`."""
        self.refused_moves: OrderedDict[str, int] = OrderedDict()
        """When the desk refused a move, by the id of the move."""
        self._rests: dict[tuple[str, bool], int] = {}
        self._delegations: dict[tuple[str, str], Delegation] = {}

    def see(self, event: Event) -> None:
        """Process one event of the desk's journal."""
        match event:
            case RequestOpened():
                self._opened(event)
            case RequestEscalated():
                self._escalated(event)
            case Handled():
                self._handled(event)
            case VerdictAccepted(request_id=found) if found in self.open:
                request = self.open[found]
                request.heard = (*request.heard, event.approver_id)
                self._let_go(request, event.approver_id)
            case Resolved():
                self._resolved(event)
            case DutyChanged():
                self._duty(event)
            case Alarmed():
                subject = alarm_subject(event.code, event.queue, event.message)
                _remember(self.alarmed, subject, event.at_ms)
            case Refused(subject="move", ref=str(ref)):
                _remember(self.refused_moves, ref, event.at_ms)
            case _:
                pass

    def rests(self, person: str, now_ms: int) -> bool:
        """Whether a person is on a break at a time: their own, or one from a lead or from the desk."""
        return any(self._rests.get((person, by_contract), 0) > now_ms for by_contract in (False, True))

    def acting_for(self, person: str, queue: str, now_ms: int) -> Iterator[str]:
        """The people to whom a person has delegated a queue."""
        for each in self._delegations.values():
            if each.person == person and each.until_ms > now_ms and (not each.queues or queue in each.queues):
                yield each.to

    def _opened(self, event: RequestOpened) -> None:
        self.open[event.request_id] = OpenRequest(
            request_id=event.request_id,
            kind=event.kind,
            agent_id=event.agent_id,
            queue=event.queue,
            home=event.queue,
            tier=event.tier,
            opened_at_ms=event.at_ms,
            expires_at_ms=event.expires_at_ms,
        )
        if len(self.open) > OPEN_MAX:
            self.open.popitem(last=False)

    def _escalated(self, event: RequestEscalated) -> None:
        request = self.open.get(event.request_id)
        if request is not None:
            request.queue, request.expires_at_ms = event.queue, event.expires_at_ms

    def _handled(self, event: Handled) -> None:
        request = self.open.get(event.request_id)
        if request is None:
            return
        who = person_of(event.by)
        if event.word == "claim":
            request.claims = {**request.claims, who: event.until_ms or 0}
        elif event.word == "hand_over" and event.to is not None:
            held = request.held_by(event.at_ms)
            self._let_go(
                request, who if who in held else next(iter(held), "")
            )  # a lead hands over somebody else's claim
            request.claims = {**request.claims, event.to: event.until_ms or 0}
        elif event.word in ("release", "snooze", "escalate"):
            self._let_go(request, event.to if event.word == "release" and event.to else who)
        elif event.word == "extend" and event.until_ms is not None:
            request.expires_at_ms = event.until_ms
        elif event.word == "move":
            request.queue, request.moved_at_ms = event.queue, event.at_ms

    def _let_go(self, request: OpenRequest, person: str) -> None:
        request.claims = {other: until_ms for other, until_ms in request.claims.items() if other != person}

    def _resolved(self, event: Resolved) -> None:
        self.open.pop(event.request_id, None)
        if not ended_by_person(event):
            return
        queue = event.queue or ALL
        if event.kind in QUEUED_FOR:
            self.waits[ALL].add(event.at_ms, event.waited_ms)
            if queue != ALL and (queue in self.waits or len(self.waits) <= QUEUES_MAX):
                self.waits.setdefault(queue, Waits()).add(event.at_ms, event.waited_ms)
        elif event.kind == "second_review" and event.outcome == "denied":
            found = Disagreement(event.request_id, event.job_id, event.agent_id, queue, event.at_ms)
            _remember(self.disagreements, event.request_id, found)
        while self.disagreements and next(iter(self.disagreements.values())).at_ms <= event.at_ms - DAY_MS:
            self.disagreements.popitem(last=False)

    def _duty(self, event: DutyChanged) -> None:
        until_ms = event.until_ms or 0
        if event.word == "rest":
            self._rests[event.person, event.by is None] = until_ms
        elif event.word == "back":
            self._rests.pop((event.person, False), None)  # a break from the desk cannot be ended
        elif event.to is not None:
            self._delegations.pop((event.person, event.to), None)
            if event.word == "delegate":
                delegation = Delegation(event.person, event.to, tuple(event.queues), until_ms)
                self._delegations[event.person, event.to] = delegation
        self._rests = {who: rests_ms for who, rests_ms in self._rests.items() if rests_ms > event.at_ms}
        self._delegations = {
            name: delegation for name, delegation in self._delegations.items() if delegation.until_ms > event.at_ms
        }


def ended_by_person(event: Resolved) -> bool:
    """Whether a person decided, and not a deadline, a rule or a withdrawal."""
    return event.outcome in ("approved", "denied") and event.by is not None and not event.by.startswith("policy:")


def alarm_subject(code: str, queue: str | None, message: str) -> tuple[str, str]:
    """The subject of an alarm: a queue, or a single case for disagreements."""
    return code, message if code == DISAGREEMENT else queue or ALL


def person_of(key_id: str) -> str:
    """The person of a key id."""
    return key_id.removeprefix("person/")


def _remember(known: OrderedDict[Any, Any], name: Any, value: Any) -> None:
    known[name] = value
    known.move_to_end(name)
    if len(known) > REMEMBERED_MAX:
        known.popitem(last=False)
