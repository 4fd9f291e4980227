"""Checks autonomy levels after a crash: every finished job and every finding counts once in its agent's score.

The history of each agent is read from the log in the order of the gate's journal and counted once more by
`policies.autonomy`, outside of any step. It must give the changes of level that the log has, with what was counted at
each of them, the level of each decision, and the score that the gate has left in its state.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

import msgspec

from sluicegate.policies.documents.models import AutonomyDocument
from sluicegate.policies.trust.autonomy import (
    AutonomyTerms,
    LevelTransition,
    ScoredJob,
    TrustEvent,
    TrustEventKind,
    TrustScore,
    get_counts,
)
from sluicegate.processors.gate.trust import ENTRY, Trust
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import (
    AttemptEnded,
    BreachRecorded,
    Closed,
    Decision,
    Finding,
    LevelChanged,
    Noted,
    Quarantined,
    Resolution,
    Result,
)
from sluicegate.schemas.records import Cause
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry
from tests.support.crashes.crash_findings import ViolationCollector
from tests.support.crashes.crash_load import AUTONOMY, first_levels
from tests.support.crashes.crash_review import Entry, Place

BEYOND: Final = ("overran", "exceeded")
"""Ends of an attempt that break a constraint."""


def _get_position(cause: Cause) -> Place:
    return cause.topic, cause.partition, cause.offset


class _LogIndex:
    """Each agent's journal, and what its events were caused by."""

    def __init__(self, records: Iterable[Record]) -> None:
        codec = Codec(get_registry(""))
        self.journal: dict[str, list[Decision | Closed | Noted | BreachRecorded]] = defaultdict(list)
        self.inputs: dict[Place, Any] = {}
        self.findings: dict[Place, Finding] = {}
        self.changes: dict[str, list[LevelChanged]] = defaultdict(list)
        for record in sorted(records, key=lambda record: (record.topic, record.partition, record.offset)):
            try:
                event: Any = codec.decode(record.value)
            except Undecodable:
                continue
            if record.topic == "job.decisions" and isinstance(event, (Decision, Closed, Noted, BreachRecorded)):
                self.journal[record.key.decode()].append(event)
            elif isinstance(event, (Result, AttemptEnded, Quarantined, Resolution)):
                self.inputs[record.topic, record.partition, record.offset] = event
            elif isinstance(event, Finding):
                self.findings[_get_position(event.cause)] = event
            elif isinstance(event, LevelChanged):
                self.changes[event.agent_id].append(event)


class _Replay:
    """Recomputes one agent's score from its history."""

    def __init__(self, log_index: _LogIndex, agent: str, terms: AutonomyTerms) -> None:
        self._log_index, self._terms = log_index, terms
        self._recorded_changes = log_index.changes[agent]
        self._jobs: dict[str, ScoredJob] = defaultdict(ScoredJob)
        self._violated: set[str] = set()
        self._moves: dict[str, int] = {}
        """The number of level changes when each job ended. A `correct` finding counts only if none came since."""
        self._open: str | None = None
        """The id of the open promotion request."""
        self.score = TrustScore(level=first_levels().get(agent, 0))
        self.changes: list[LevelTransition] = []
        self.found = 0
        self.found_at_level: Counter[str] = Counter()
        self.other_levels: list[tuple[str, int | None, int]] = []
        for event in log_index.journal[agent]:
            if isinstance(event, Decision) and event.level != self.score.level:
                self.other_levels.append((event.job_id, event.level, self.score.level))
            for word, job_id in self._derive_trust_events(event):
                self._apply_trust_event(event.at_ms, word, job_id)
            if isinstance(event, Closed):
                self._moves[event.job_id] = self.score.level_changes

    def _apply_trust_event(self, at_ms: int, word: TrustEventKind, job_id: str | None) -> None:
        job = None if job_id is None else self._jobs[job_id]
        if word in ("found_wrong", "found_harmful"):  # a finding withdraws the request, whose counts are now too good
            self._open = self.score.requested_level = None
        for change in self._terms.apply_event(self.score, TrustEvent(at_ms * 1_000, word), job):
            self.changes.append(change)
            if change.change != "requested":
                self.found_at_level.clear()
            number = len(self.changes)
            asked = change.change == "requested" and number <= len(self._recorded_changes)
            self._open = self._recorded_changes[number - 1].request_id if asked else None
        if word == "failed" and self._terms.find_unmet_criterion(self.score):
            self._open = self.score.requested_level = None

    def _derive_trust_events(
        self, event: Decision | Closed | Noted | BreachRecorded
    ) -> Iterator[tuple[TrustEventKind, str | None]]:
        """Yield the trust events of a journal event, derived from its cause and not from the gate's conclusion."""
        cause = self._log_index.inputs.get(_get_position(event.cause))
        if isinstance(event, Closed) and isinstance(cause, Result):
            yield from self._result(cause)
        elif isinstance(event, Closed) and isinstance(cause, AttemptEnded) and cause.outcome in BEYOND:
            yield "policy_violation", event.job_id
        elif isinstance(event, BreachRecorded) and isinstance(cause, Quarantined):
            self._violated.add(cause.job_id)
            yield "policy_violation", cause.job_id
        elif isinstance(event, Noted) and event.kind == "finding" and isinstance(cause, Resolution):
            if _get_position(event.cause) in self._log_index.findings:
                self.found += 1
                self.found_at_level[cause.choice or ""] += 1
                words: dict[str | None, TrustEventKind] = {"correct": "found_correct", "wrong": "found_wrong"}
                if cause.choice != "correct" or self._moves.get(cause.job_id) == self.score.level_changes:
                    yield words.get(cause.choice, "found_harmful"), cause.job_id
        elif isinstance(event, Noted) and isinstance(cause, Resolution) and cause.kind == "level":
            is_open = cause.request_id == self._open
            self._open = None if is_open else self._open
            if is_open and cause.outcome != "withdrawn":
                yield "signed_off" if cause.outcome == "approved" else "sign_off_refused", None

    def _result(self, result: Result) -> Iterator[tuple[TrustEventKind, str]]:
        if result.job_id in self._violated:
            return
        if not result.succeeded or result.choice == "destroy":
            yield "failed", result.job_id
        elif result.output is not None:  # an output that nobody decided on does not count
            yield "succeeded", result.job_id


def check_level_invariants(
    records: Iterable[Record], gates: Sequence[Entry]
) -> tuple[dict[str, int], dict[str, list[str]]]:
    """Return the counts and all violated invariants. ``gates`` are the entries of the gate's final state."""
    log_index, expect = _LogIndex(records), ViolationCollector()
    terms = AutonomyTerms(AutonomyDocument.model_validate(AUTONOMY))
    left = {key: msgspec.msgpack.decode(value, type=Trust) for key, name, value in gates if name == ENTRY}
    agents = {agent for agent, found in log_index.journal.items() if any(isinstance(item, Decision) for item in found)}
    replays = {agent: _Replay(log_index, agent, terms) for agent in sorted(agents)}
    expect("an agent's level moved otherwise", [
        (agent, *_first_difference(replay, log_index.changes[agent]))
        for agent, replay in replays.items()
        if [_computed_change(change) for change in replay.changes]
        != [_recorded_change(event) for event in log_index.changes[agent]]
    ])  # fmt: skip
    expect("a number of levels has a gap", [
        agent for agent, events in log_index.changes.items()
        if [event.number for event in events] != [*range(1, len(events) + 1)]
    ])  # fmt: skip
    expect("a level moved of nobody's agent", log_index.changes.keys() - agents)
    expect(
        "a decision was taken at another level", [level for replay in replays.values() for level in replay.other_levels]
    )
    found = sum(replay.found for replay in replays.values())
    expect(
        "a finding did not count once", [(len(log_index.findings), found)] if len(log_index.findings) != found else []
    )
    expect("agents have no trust, or nobody has", agents ^ left.keys())
    expect("an agent's score is another", [
        (agent, _score(left[agent]), left[agent].found, _score(replay.score), replay.found_at_level)
        for agent, replay in replays.items()
        if agent in left and (_score(left[agent]), left[agent].found) != (_score(replay.score), replay.found_at_level)
    ])  # fmt: skip
    words = Counter(event.change for events in log_index.changes.values() for event in events)
    refused = [
        event
        for event in log_index.inputs.values()
        if isinstance(event, Resolution) and event.kind == "level" and event.outcome == "denied"
    ]
    ends = {"promotions refused": len(refused)} if refused else {}
    return {**{f"levels {word}": count for word, count in sorted(words.items())}, **ends}, expect.broken


def _computed_change(change: LevelTransition) -> tuple[Any, ...]:
    before = change.before
    return change.change, before.level, change.level, before.successes, before.errors, before.correct, before.wrong


def _recorded_change(event: LevelChanged) -> tuple[Any, ...]:
    counted = (event.successes_count, event.errors_count, event.labelled_correct_count, event.labelled_wrong_count)
    return event.change, event.level_before, event.level, *counted


def _first_difference(replay: _Replay, events: list[LevelChanged]) -> tuple[Any, ...]:
    """Return the number of the first change that differs, with its computed and its recorded value."""
    here, there = (
        [_computed_change(change) for change in replay.changes],
        [_recorded_change(event) for event in events],
    )
    at = next((at for at, (one, other) in enumerate(zip(here, there, strict=False)) if one != other), None)
    at = min(len(here), len(there)) if at is None else at
    return at + 1, here[at : at + 1], there[at : at + 1]


def _score(score: TrustScore) -> tuple[Any, ...]:
    """Return the parts of a score that do not depend on the size of the time steps."""
    return (
        *msgspec.structs.astuple(get_counts(score)),
        score.requested_level,
        score.drift,
        score.period_number,
        score.level_changes,
    )
