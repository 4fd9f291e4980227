"""The baseline of the anomaly score: what all agents together usually do on a topic, learned from the log. Pure.

The gate has state per agent only, so this baseline is computed by a command and published with the policy. It learns
from the same data as the gate: the features of jobs whose result was ALLOW or REDACT, in the order of results.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable
from typing import Any, Final

import msgspec

from sluicegate.policies.rules.anomaly import COLD_START_EVENTS, Sketch, build_baseline_document, build_pooled_sketch
from sluicegate.policies.rules.features import Bins
from sluicegate.processors.gate.step import CLEAN_DECISIONS
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import Closed, Decision, Result
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DECISIONS, RESULTS

REQUIRED_TOPICS: Final = (DECISIONS, RESULTS)
"""The topics that this needs."""


class LearnedBaseline(msgspec.Struct, frozen=True, kw_only=True):
    """A baseline, and the number of events behind it by topic."""

    document: dict[str, Any]
    topics: dict[str, int]
    too_few: dict[str, int]
    """Topics with too few events for a baseline."""
    featureless: int
    """Jobs without features, because no rule used the anomaly score."""
    unfit: int
    """Jobs with features in another format."""


class _FinishedJob(msgspec.Struct, frozen=True, order=True):
    at_ms: int
    agent_id: str
    seq: int
    topic: str
    features: tuple[int, ...]


def learn_baseline(records: Iterable[Record], codec: Codec, since_ms: int = 0) -> LearnedBaseline:
    """Learn the baseline from jobs that ended since a time. The order of the records does not matter."""
    journals: defaultdict[bytes, list[Any]] = defaultdict(list)
    results: dict[tuple[int, int], Record] = {}
    for record in records:
        if record.topic == RESULTS:
            results[record.partition, record.offset] = record
        elif record.topic == DECISIONS:
            event = codec.decode_or_none(record.value)
            if isinstance(event, (Decision, Closed)):
                journals[record.key].append(event)
    finished: list[_FinishedJob] = []
    for events in journals.values():
        features: dict[str, list[int]] = {}
        for event in sorted(events, key=lambda item: item.seq):
            if isinstance(event, Decision):
                features[event.job_id] = event.features
                continue
            bins = features.pop(event.job_id, [])
            if event.cause.topic != RESULTS or event.at_ms < since_ms:
                continue
            source = results.get((event.cause.partition, event.cause.offset))
            result = None if source is None else codec.decode_or_none(source.value)
            if isinstance(result, Result) and result.output_safety_decision in CLEAN_DECISIONS:
                finished.append(_FinishedJob(event.at_ms, event.agent_id, event.seq, result.topic, tuple(bins)))
    return _build_baseline(sorted(finished))


def _build_baseline(finished: list[_FinishedJob]) -> LearnedBaseline:
    by_topic: defaultdict[str, list[Bins]] = defaultdict(list)
    left_out: Counter[str] = Counter()
    blank = Sketch()
    for job in finished:
        if not job.features:
            left_out["featureless"] += 1
            continue
        try:
            blank.compute_strangeness(job.features)
        except ValueError:
            left_out["unfit"] += 1
            continue
        by_topic[job.topic].append(job.features)
    enough = {topic: events for topic, events in sorted(by_topic.items()) if len(events) >= COLD_START_EVENTS}
    return LearnedBaseline(
        document=build_baseline_document({topic: build_pooled_sketch(events) for topic, events in enough.items()}),
        topics={topic: len(events) for topic, events in enough.items()},
        too_few={topic: len(events) for topic, events in sorted(by_topic.items()) if topic not in enough},
        featureless=left_out["featureless"],
        unfit=left_out["unfit"],
    )
