"""The status and figures of each reviewer, from the events of the desk. Pure."""

from __future__ import annotations

import statistics
from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.schemas.events import DutyChanged, VerdictAccepted

READING_FLOOR_MS: Final = 5_000
"""A verdict sooner than this after opening the request is too fast to have read it.

A request has about 40 words, which take 10 s at 240 words a minute; half of that allows for familiar ones.
"""
RUN_GAP_MS: Final = 30 * 60 * 1000
"""A pause this long between two approvals ends a series, as at the desk."""
TIMES_KEPT_MAX: Final = 500
"""How many decision times are kept for one person."""


class Acting(msgspec.Struct, frozen=True):
    """A delegation: ``person`` decides for ``absent``, in some queues (empty: all), until a time."""

    absent: str
    person: str
    queues: tuple[str, ...]
    until_ms: int


class ReviewerRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The status and figures of one person. ``timed`` counts the decisions with a known reading time."""

    person: str
    rests_until_ms: int | None = None
    """The end of their break; None if they are available."""
    sent_by_desk: bool = False
    """Whether the desk started the break, after many approvals in a row."""
    deputies: tuple[Acting, ...] = ()
    acts_for: tuple[Acting, ...] = ()
    decisions: int = 0
    approvals: int = 0
    approvals_in_a_row: int = 0
    """Approvals up to now without a break or a pause."""
    longest_run: int = 0
    timed: int = 0
    hurried: int = 0
    """How many of the timed ones took less than `READING_FLOOR_MS`."""
    median_ms: int | None = None
    """The median time from opening or claiming a request to the verdict."""
    second_reviews: int = 0
    disagreements: int = 0
    """How often a second person reviewed their approvals, and how often that person disagreed."""


class _Person(msgspec.Struct):
    """The state of one person."""

    tired_until_ms: int = 0
    away_until_ms: int = 0
    """The end of a break from the desk, and of one that they took."""
    decisions: int = 0
    approvals: int = 0
    run: int = 0
    longest_run: int = 0
    approved_at_ms: int = 0
    second_reviews: int = 0
    disagreements: int = 0
    times: list[int] = []


class People(msgspec.Struct):
    """Everybody's status and decisions."""

    _people: dict[str, _Person] = {}
    _acting: list[Acting] = []

    def duty(self, event: DutyChanged) -> None:
        """Process a break or a delegation."""
        found = self._people.setdefault(event.person, _Person())
        match event.word:
            case "rest" if event.by is None:
                found.tired_until_ms, found.run = event.until_ms or 0, 0
            case "rest":
                found.away_until_ms = event.until_ms or 0
            case "back":
                found.away_until_ms = 0
            case "delegate" | "undelegate":
                self._acting = [
                    acting
                    for acting in self._acting
                    if acting.until_ms > event.at_ms and (acting.absent, acting.person) != (event.person, event.to)
                ]
                if event.word == "delegate":
                    self._people.setdefault(event.to or "", _Person())
                    self._acting.append(Acting(event.person, event.to or "", tuple(event.queues), event.until_ms or 0))

    def rests(self, person: str, now_ms: int) -> bool:
        """Whether a person is on a break at a time: their own, or one from a lead or from the desk."""
        state = self._people.get(person)
        return state is not None and max(state.tired_until_ms, state.away_until_ms) > now_ms

    def acting_for(self, absent: str, queue: str, now_ms: int) -> list[str]:
        """The people to whom a person has delegated a queue."""
        return [
            acting.person
            for acting in self._acting
            if acting.absent == absent and acting.until_ms > now_ms and (not acting.queues or queue in acting.queues)
        ]

    def decided(self, event: VerdictAccepted, reading_ms: int | None) -> None:
        """Process an accepted verdict, with the reading time if it is known."""
        found = self._people.setdefault(event.approver_id, _Person())
        found.decisions += 1
        if reading_ms is not None:
            found.times.append(reading_ms)
            del found.times[:-TIMES_KEPT_MAX]
        if event.verdict != "approve":
            return
        found.approvals += 1
        found.run = 1 if event.at_ms - found.approved_at_ms >= RUN_GAP_MS else found.run + 1
        found.approved_at_ms, found.longest_run = event.at_ms, max(found.longest_run, found.run)

    def judged(self, people: Iterable[str], *, disagreed: bool) -> None:
        """Process the result of a second review of their approvals."""
        for person in people:
            found = self._people.setdefault(person, _Person())
            found.second_reviews += 1
            found.disagreements += disagreed

    def record(self, person: str, now_ms: int) -> ReviewerRecord:
        """The record of one person now; empty if they never did anything."""
        found = self._people.get(person) or _Person()
        rests_until_ms = max(found.tired_until_ms, found.away_until_ms)
        lasting = [each for each in self._acting if each.until_ms > now_ms]
        return ReviewerRecord(
            person=person,
            rests_until_ms=rests_until_ms if rests_until_ms > now_ms else None,
            sent_by_desk=found.tired_until_ms > now_ms,
            deputies=tuple(each for each in lasting if each.absent == person),
            acts_for=tuple(each for each in lasting if each.person == person),
            decisions=found.decisions,
            approvals=found.approvals,
            approvals_in_a_row=found.run if now_ms - found.approved_at_ms < RUN_GAP_MS else 0,
            longest_run=found.longest_run,
            timed=len(found.times),
            hurried=sum(taken_ms < READING_FLOOR_MS for taken_ms in found.times),
            median_ms=round(statistics.median_low(found.times)) if found.times else None,
            second_reviews=found.second_reviews,
            disagreements=found.disagreements,
        )

    def records(self, now_ms: int) -> list[ReviewerRecord]:
        """The records of everybody, by name."""
        return [self.record(person, now_ms) for person in sorted(self._people)]
