"""Checks the invariants of a log after a crash. It reads committed records and uses no code of the steps."""

from __future__ import annotations

import operator
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import Undecodable
from sluicegate.schemas.events import (
    AttemptEnded,
    Closed,
    Decision,
    Grant,
    Granted,
    Held,
    Intent,
    Refused,
    Repeated,
    Result,
    Started,
)
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.registry import get_registry

JOURNALS: Final = ("job.decisions", "job.results")
PERMITS: Final = ("ALLOW", "ALLOW_WITH_CONSTRAINTS")
SHOWN: Final = 5
Key = tuple[str, int]


class InvariantReport(msgspec.Struct):
    """The counts, and each violated invariant with some examples."""

    counts: dict[str, int]
    broken: dict[str, list[str]]

    def names(self) -> set[str]:
        """Return the names of the violated invariants."""
        return set(self.broken)


class ViolationCollector:
    """Collects the violated invariants, with some examples."""

    def __init__(self) -> None:
        self.broken: dict[str, list[str]] = {}

    def __call__(self, name: str, faulty: Iterable[Any]) -> None:
        shown = [str(item) for item in faulty]
        if shown:
            self.broken[name] = [f"{len(shown)} in all", *shown[:SHOWN]]


class _LogIndex:
    """The events of one log, indexed for the invariant checks."""

    def __init__(self, records: Iterable[Record]) -> None:
        codec = Codec(get_registry(""))
        self.intents: dict[tuple[int, int], Intent] = {}
        self.answers: Counter[tuple[int, int]] = Counter()
        self.decisions: dict[str, list[Decision]] = defaultdict(list)
        self._levels: dict[str, list[int]] = {}
        self.granted: Counter[Key] = Counter()
        self.grants: Counter[Key] = Counter()
        self.starts: Counter[Key] = Counter()
        self.results: Counter[str] = Counter()
        self.closed: dict[str, list[Closed]] = defaultdict(list)
        self.lost: Counter[Key] = Counter()
        self.seqs: dict[tuple[str, bytes], list[int]] = defaultdict(list)
        self.counts: Counter[str] = Counter()
        for record in sorted(records, key=lambda record: (record.topic, record.partition, record.offset)):
            try:
                event = codec.decode(record.value)
            except Undecodable:
                continue
            self._put(record, event)

    def _put(self, record: Record, event: Any) -> None:
        self.counts[type(event).__name__] += 1
        if record.topic in JOURNALS and hasattr(event, "seq"):
            self.seqs[record.topic, record.key].append(event.seq)
        if record.topic == "job.intents":
            self.intents[record.partition, record.offset] = event
        elif record.topic == "job.decisions":
            self._put_decision(event)
        elif record.topic.startswith("job.grants.") and isinstance(event, Grant):
            self.grants[event.job_id, event.attempt] += 1
        elif isinstance(event, Started):
            self.starts[event.job_id, event.attempt] += 1
        elif isinstance(event, Result):
            self.results[event.job_id] += 1
        elif isinstance(event, AttemptEnded):
            self.lost[event.job_id, event.attempt] += 1

    def _follows_demotion(self, decision: Decision) -> bool:
        """Return whether a job is judged again, before a further attempt, because one of its levels has fallen."""
        levels = [one or 0 for one in (decision.level, *(agent.level for agent in decision.earlier_agents))]
        before, self._levels[decision.job_id] = self._levels.get(decision.job_id, levels), levels
        return bool(self.granted[decision.job_id, 1]) and any(map(operator.lt, levels, before))

    def _put_decision(self, event: Any) -> None:
        first = isinstance(event, Decision) and event.again_after is None and not self._follows_demotion(event)
        if first:
            self.decisions[event.job_id].append(event)
        if isinstance(event, (Repeated, Refused, Held)) or first:
            if event.cause.topic == "job.intents":
                self.answers[event.cause.partition, event.cause.offset] += 1
        elif isinstance(event, Granted):
            self.granted[event.job_id, event.attempt] += 1
        elif isinstance(event, Closed):
            self.closed[event.job_id].append(event)


def effects_of(folder: Path) -> Counter[Key]:
    """How often each attempt of each job took effect in the world."""
    effects: Counter[Key] = Counter()
    for file in sorted(folder.glob("*")) if folder.exists() else ():
        for line in file.read_text().splitlines():
            job_id, attempt = line.split(" ")
            effects[job_id, int(attempt)] += 1
    return effects


def check_invariants(
    records: Iterable[Record], submitted: Mapping[str, bool], effects: Counter[Key], *, to_the_end: bool = True
) -> InvariantReport:
    """Check a log against the invariants.

    ``submitted`` says of each job whether policy permits it; without ``to_the_end`` nobody worked on the grants.
    """
    log_index, expect = _LogIndex(records), ViolationCollector()
    permitted = {job for job, allowed in submitted.items() if allowed}
    expect("an intent is not in the log", submitted.keys() - {intent.job_id for intent in log_index.intents.values()})
    expect("an intent has no decision", submitted.keys() - log_index.decisions.keys())
    expect("an intent has two decisions", [job for job, decisions in log_index.decisions.items() if len(decisions) > 1])
    expect("an intent has no answer", log_index.intents.keys() - log_index.answers.keys())
    expect("an intent was answered twice", [at for at, count in log_index.answers.items() if count > 1])
    reply = {job for job, decisions in log_index.decisions.items() if decisions[0].decision in PERMITS}
    expect("a decision is wrong", reply ^ (permitted & log_index.decisions.keys()))
    expect(
        "a grant is missing", [job for job in reply if not log_index.granted[job, 1] or not log_index.grants[job, 1]]
    )
    expect("a grant is doubled", [key for key, count in (log_index.granted + log_index.grants).items() if count > 2])
    expect("a grant was not journalled so", log_index.granted.keys() ^ log_index.grants.keys())
    expect("a denied job was granted", [key for key in log_index.granted if key[0] not in permitted])
    expect("a seq has a gap", [at for at, seqs in log_index.seqs.items() if seqs != list(range(1, len(seqs) + 1))])
    expect("an attempt started twice", [key for key, count in log_index.starts.items() if count > 1])
    expect("an attempt started without a grant", log_index.starts.keys() - log_index.grants.keys())
    expect("an attempt took effect twice", [key for key, count in effects.items() if count > 1])
    expect("an effect without a start", effects.keys() - log_index.starts.keys())
    expect("a job has two results", [job for job, count in log_index.results.items() if count > 1])
    if to_the_end:
        expect("a job has no result", permitted - log_index.results.keys())
        expect("a result without an effect", log_index.results.keys() - {job for job, _ in effects})
        ends = {job: [closed.outcome for closed in closed_events] for job, closed_events in log_index.closed.items()}
        expect("a job was not closed once, succeeded", [job for job in permitted if ends.get(job) != ["succeeded"]])
    counts = {**log_index.counts, "lost attempts": len(log_index.lost), "effects": sum(effects.values())}
    return InvariantReport(dict(sorted(counts.items())), expect.broken)
