"""Read an agent's history and its finished jobs from files, with one JSON object per line."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Annotated, Any, Final

from pydantic import AfterValidator, AwareDatetime, Field, TypeAdapter, model_validator

from sluicegate.files.models import InvalidValue, StrictModel, validate_source
from sluicegate.files.reading import read_lines
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.rules.evaluate import FactValue, Subject
from sluicegate.policies.rules.facts import COMPUTED_FACTS
from sluicegate.policies.rules.intents import BoundedName, IntentDocument, extract_facts
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.policies.snapshot.subject import build_subject_from_file
from sluicegate.policies.trust.autonomy import (
    AutonomyTerms,
    LevelTransition,
    ScoredJob,
    TrustEvent,
    TrustEventKind,
    TrustScore,
)

RFC_3339: Final = re.compile(
    r"[0-9]{4}-[0-9]{2}-[0-9]{2}[Tt][0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]+)?([Zz]|[+-][0-9]{2}:[0-9]{2})"
)
LEVEL_MAX: Final = 3
_TIMES: Final = TypeAdapter(AwareDatetime)
_EPOCH: Final = _TIMES.validate_python("1970-01-01T00:00:00Z")
_FIX: Final = "write it like `2026-11-24T18:00:00Z` (RFC 3339)"


def parse_micros(text: str) -> int:
    """Parse an RFC 3339 time to µs since the epoch, dropping finer digits. Raises ValueError."""
    if not RFC_3339.fullmatch(text):
        raise ValueError("not a time in RFC 3339")
    since = _TIMES.validate_python(text.upper()) - _EPOCH
    return (since.days * 86_400 + since.seconds) * 1_000_000 + since.microseconds


def _check_time(text: str) -> str:
    try:
        parse_micros(text)
    except (ValueError, OverflowError):
        raise InvalidValue(f"`{text[:40]}` is not a valid time", _FIX) from None
    return text


class EventLine(StrictModel):
    """One event of an agent. Only `level_set` has a ``level``."""

    at: Annotated[str, AfterValidator(_check_time)]
    agent_id: BoundedName
    event: TrustEventKind
    level: Annotated[int, Field(ge=0, le=LEVEL_MAX)] | None = None
    job_id: BoundedName | None = None

    @model_validator(mode="after")
    def _check_level(self) -> EventLine:
        if (self.event == "level_set") != (self.level is not None):
            if self.level is None:
                raise InvalidValue("`level_set` needs a `level`", "write the level, 0 to 3")
            raise InvalidValue(f"`{self.event}` has no `level`", "remove it")
        return self


class JobLine(IntentDocument):
    """A finished job: the keys of its intent, and its known facts."""

    facts: dict[str, Any] = Field(default={})


def read_events(file: str, text: str) -> list[EventLine]:
    """Return the events in a file's text. Raises PolicyFaults, also when they are not in time order."""
    events: list[EventLine] = []
    faults = []
    latest = None
    for source in read_lines(file, text):
        event = validate_source(source, EventLine)
        if event is not None:
            at_us = parse_micros(event.at)
            if latest is not None and at_us < latest:
                source.add_fault(
                    ("at",), f"`{event.at}` is earlier than the event before it", "sort the events by time"
                )
            latest = at_us
            events.append(event)
        faults += source.faults
    if faults:
        raise PolicyFaults(faults)
    return events


def read_jobs(file: str, text: str) -> list[tuple[JobLine, dict[str, FactValue]]]:
    """Return the jobs in a file's text, each with its facts. Raises PolicyFaults."""
    jobs: list[tuple[JobLine, dict[str, FactValue]]] = []
    faults = []
    for source in read_lines(file, text):
        job = validate_source(source, JobLine)
        facts = extract_facts(source, ("facts",))
        if job is not None:
            jobs.append((job, facts))
        faults += source.faults
    if faults:
        raise PolicyFaults(faults)
    return jobs


def replay_events(terms: AutonomyTerms, events: list[EventLine]) -> Iterator[tuple[EventLine, LevelTransition]]:
    """Replay events in order and yield each level change with its event. Every agent starts at level 0.

    Each job is one that the agent's next level frees.
    """
    scores: dict[str, TrustScore] = {}
    jobs: dict[tuple[str, str], ScoredJob] = {}
    for event in events:
        score = scores.setdefault(event.agent_id, TrustScore())
        job = ScoredJob()
        if event.job_id is not None:
            job = jobs.setdefault((event.agent_id, event.job_id), job)
        job.freed_by_level = score.level + 1
        trust_event = TrustEvent(parse_micros(event.at), event.event, event.level or 0)
        for change in terms.apply_event(score, trust_event, job):
            yield event, change


def build_audit_subject(policy: CompiledPolicy, job: IntentDocument, overrides: Mapping[str, FactValue]) -> Subject:
    """Return the subject of a finished job, for its audit. Missing computed facts are false or 0."""
    computed: dict[str, FactValue] = dict.fromkeys(COMPUTED_FACTS, 0)
    computed.update({name: False for name, value in COMPUTED_FACTS.items() if value.__class__ is bool})
    computed.update({window.name: 0 for window in policy.windows})
    return build_subject_from_file(policy, job, overrides, computed=computed)
