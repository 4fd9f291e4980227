"""Compute each reviewer's availability and statistics from the desk's events. Pure.

Availability means breaks and delegations. The statistics help to notice approvals that were given without reading: long
streaks of approvals, verdicts faster than `READING_FLOOR_MS`, and disagreements in second reviews. `RequestsView`
passes the events to `ReviewerStats`.
"""

from __future__ import annotations

import statistics
from collections.abc import Iterable
from typing import Final

import msgspec

from sluicegate.schemas.events import DutyChanged, Score, ScoresRecorded, VerdictAccepted

READING_FLOOR_MS: Final = 5_000
"""A verdict sooner than this after opening the request is too fast to have read it.

A request has about 40 words, which take 10 s at 240 words a minute; half of that allows for familiar ones.

A fixed time, because a reading speed would need the length of encrypted texts.
"""
STREAK_GAP_MS: Final = 30 * 60 * 1000
"""A pause this long between two approvals ends a streak, as at the desk."""
READING_TIMES_MAX: Final = 500
"""How many decision times are kept for one person."""


class Delegation(msgspec.Struct, frozen=True):
    """A delegation: ``person`` decides for ``absent``, in some queues (empty: all), until a time."""

    absent: str
    person: str
    queues: tuple[str, ...]
    until_ms: int


class ReviewerRecord(msgspec.Struct, frozen=True, kw_only=True):
    """The status and statistics of one person. ``timed`` counts the decisions with a known reading time."""

    person: str
    rests_until_ms: int | None = None
    """The end of their break; None if they are available."""
    sent_by_desk: bool = False
    """Whether the desk started the break, after many approvals in a row."""
    deputies: tuple[Delegation, ...] = ()
    acts_for: tuple[Delegation, ...] = ()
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


class _ReviewerState(msgspec.Struct):
    """The state of one person."""

    mandatory_break_until_ms: int = 0
    """The end of a break that the desk imposed."""
    away_until_ms: int = 0
    """The end of a break that the person or a lead started."""
    decisions: int = 0
    approvals: int = 0
    approvals_in_a_row: int = 0
    longest_run: int = 0
    approved_at_ms: int = 0
    second_reviews: int = 0
    disagreements: int = 0
    reading_times_ms: list[int] = []


class ReviewerStats(msgspec.Struct):
    """Tracks the availability and the decision statistics of all reviewers."""

    _people: dict[str, _ReviewerState] = {}
    _delegations: list[Delegation] = []
    scores: dict[str, Score] = {}
    """The results of probes. Personal ones are only for the readers that `DeskTerms.may_see_results` allows."""

    def on_scores(self, event: ScoresRecorded) -> None:
        """Process the desk's new scores."""
        if event.replaces_all:
            self.scores.clear()
        self.scores.update({f"{score.kind}/{score.name}/{score.rule}": score for score in event.scores})

    def is_flagged(self, person: str) -> bool:
        """Whether a person is shown to miss too many probes. A flag has an effect only while probes are on."""
        score = self.scores.get(f"person/{person}/")
        return score is not None and score.status == "flagged"

    def on_duty_changed(self, event: DutyChanged) -> None:
        """Process a break or a delegation."""
        state = self._people.setdefault(event.person, _ReviewerState())
        match event.action:
            case "rest" if event.by is None:
                state.mandatory_break_until_ms, state.approvals_in_a_row = event.until_ms or 0, 0
            case "rest":
                state.away_until_ms = event.until_ms or 0
            case "back":
                state.away_until_ms = 0
            case "delegate" | "undelegate":
                self._delegations = [
                    delegation
                    for delegation in self._delegations
                    if delegation.until_ms > event.at_ms
                    and (delegation.absent, delegation.person) != (event.person, event.to)
                ]
                if event.action == "delegate":
                    self._people.setdefault(event.to or "", _ReviewerState())
                    self._delegations.append(
                        Delegation(event.person, event.to or "", tuple(event.queues), event.until_ms or 0)
                    )

    def is_on_break(self, person: str, now_ms: int) -> bool:
        """Whether a person is on a break at a time: their own, or one from a lead or from the desk."""
        state = self._people.get(person)
        return state is not None and max(state.mandatory_break_until_ms, state.away_until_ms) > now_ms

    def acting_for(self, absent: str, queue: str, now_ms: int) -> list[str]:
        """The people to whom a person has delegated a queue."""
        return [
            delegation.person
            for delegation in self._delegations
            if delegation.absent == absent
            and delegation.until_ms > now_ms
            and (not delegation.queues or queue in delegation.queues)
        ]

    def list_delegations_to(self, person: str, now_ms: int) -> tuple[Delegation, ...]:
        """The delegations by which a person acts for others at a time."""
        return tuple(one for one in self._delegations if one.person == person and one.until_ms > now_ms)

    def on_verdict(self, event: VerdictAccepted, reading_ms: int | None) -> None:
        """Process an accepted verdict, with the reading time if it is known."""
        state = self._people.setdefault(event.approver_id, _ReviewerState())
        state.decisions += 1
        if reading_ms is not None:
            state.reading_times_ms.append(reading_ms)
            del state.reading_times_ms[:-READING_TIMES_MAX]
        if event.verdict != "approve":
            return
        state.approvals += 1
        if event.at_ms - state.approved_at_ms >= STREAK_GAP_MS:
            state.approvals_in_a_row = 1
        else:
            state.approvals_in_a_row += 1
        state.approved_at_ms = event.at_ms
        state.longest_run = max(state.longest_run, state.approvals_in_a_row)

    def on_second_review(self, people: Iterable[str], *, disagreed: bool) -> None:
        """Process the result of a second review of their approvals."""
        for person in people:
            state = self._people.setdefault(person, _ReviewerState())
            state.second_reviews += 1
            state.disagreements += disagreed

    def build_record(self, person: str, now_ms: int) -> ReviewerRecord:
        """Build the current record of one person; it is empty if they never did anything."""
        state = self._people.get(person) or _ReviewerState()
        rests_until_ms = max(state.mandatory_break_until_ms, state.away_until_ms)
        active = [delegation for delegation in self._delegations if delegation.until_ms > now_ms]
        return ReviewerRecord(
            person=person,
            rests_until_ms=rests_until_ms if rests_until_ms > now_ms else None,
            sent_by_desk=state.mandatory_break_until_ms > now_ms,
            deputies=tuple(delegation for delegation in active if delegation.absent == person),
            acts_for=self.list_delegations_to(person, now_ms),
            decisions=state.decisions,
            approvals=state.approvals,
            approvals_in_a_row=state.approvals_in_a_row if now_ms - state.approved_at_ms < STREAK_GAP_MS else 0,
            longest_run=state.longest_run,
            timed=len(state.reading_times_ms),
            hurried=sum(taken_ms < READING_FLOOR_MS for taken_ms in state.reading_times_ms),
            median_ms=round(statistics.median_low(state.reading_times_ms)) if state.reading_times_ms else None,
            second_reviews=state.second_reviews,
            disagreements=state.disagreements,
        )

    def build_records(self, now_ms: int) -> list[ReviewerRecord]:
        """Build the records of all reviewers, sorted by name."""
        return [self.build_record(person, now_ms) for person in sorted(self._people)]
