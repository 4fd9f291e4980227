"""Learn from the log what all agents together usually do on each topic, as a baseline for the anomaly score. Pure.

The gate keeps its state per agent, so it cannot learn this itself. Instead, `sluicegate policy impact --baseline`
computes the baseline, and an operator publishes it with the policy.

The baseline learns from the same data as the gate: the features of jobs whose output was allowed or redacted, in the
order in which the jobs ended. Three events of a job are needed for that:

    Decision on job.decisions    has the job's features
    Closed on job.decisions      says when the job ended, and points to its result
    Result on job.results        says what output review decided
"""

from __future__ import annotations

import sys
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
from sluicegate.streams.log.scratch import store_records
from sluicegate.text.progress import Progress

REQUIRED_TOPICS: Final = (DECISIONS, RESULTS)
"""The topics whose records `learn_baseline` needs."""


class LearnedBaseline(msgspec.Struct, frozen=True, kw_only=True):
    """A baseline, and for each topic the number of jobs that it was learned from."""

    document: dict[str, Any]
    topics: dict[str, int]
    too_few: dict[str, int]
    """The topics that have too few jobs for a baseline, with their numbers of jobs."""
    featureless: int
    """Jobs without features, because no rule used the anomaly score."""
    unfit: int
    """Jobs whose features do not have the format that this version uses."""


class _FinishedJob(msgspec.Struct, frozen=True, order=True):
    at_ms: int
    agent_id: str
    seq: int
    topic: str
    features: tuple[int, ...]


def learn_baseline(
    records: Iterable[Record], codec: Codec, since_ms: int = 0, progress: Progress | None = None
) -> LearnedBaseline:
    """Learn the baseline from jobs that ended since a time. The order of the records does not matter."""
    stored, progress = store_records(records), progress or Progress()
    progress.begin("computing the baseline", stored.count_topics(DECISIONS))
    finished: list[_FinishedJob] = []
    features: dict[tuple[bytes, str], list[int]] = {}
    for record in progress.count(stored.iter_records(DECISIONS)):
        event = codec.decode_or_none(record.value)
        if isinstance(event, Decision):
            features[record.key, event.job_id] = event.features
        elif isinstance(event, Closed):
            bins = features.pop((record.key, event.job_id), [])
            if event.cause.topic != RESULTS or event.at_ms < since_ms:
                continue
            source = stored.get_record((RESULTS, event.cause.partition, event.cause.offset))
            result = None if source is None else codec.decode_or_none(source.value)
            if isinstance(result, Result) and result.output_safety_decision in CLEAN_DECISIONS:
                agent_id, topic = sys.intern(event.agent_id), sys.intern(result.topic)
                finished.append(_FinishedJob(event.at_ms, agent_id, event.seq, topic, tuple(bins)))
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
            blank.compute_strangeness(job.features)  # only to check the format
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
