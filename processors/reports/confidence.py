"""Report how well the confidence that agents state matches the outcomes of their jobs. Pure.

A rule such as `confidence_below: 0.7` only helps if wrong jobs tend to have a low confidence. Suppose that an agent
states 0.95 for 100 reviewed jobs, and 20 of them were wrong. The report's bin from 0.9 to 1 then shows an error rate of
0.2 and a *gap* of 0.15: the agent is overconfident, and the rule would have missed all 20 errors.

A job is *labelled* if its outcome is known: it failed, people reviewed it, or a person approved it and nobody found an
error. The approval of a person who misses too many probes is no label. Other jobs count only towards the number of jobs
that a rule would have held.

Error rates have exact bounds (Clopper and Pearson, 1934). The Brier score is the mean squared difference between the
stated confidence and the outcome (Brier, Verification of forecasts expressed in terms of probability, 1950).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from fractions import Fraction
from itertools import pairwise
from typing import Final

import msgspec

from sluicegate.policies.trust.statistics import compute_interval
from sluicegate.processors.reports.samples import FinishedJob, read_audits
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.engine import Record

CONFIDENCE: Final = Fraction(95, 100)
BINS: Final = tuple(Fraction(edge) for edge in ("0", "0.5", "0.7", "0.9", "1"))
"""The edges of the bins. Each includes its lower edge, the last also its upper one."""
THRESHOLDS: Final = tuple(Fraction(edge) for edge in ("0.5", "0.6", "0.7", "0.8", "0.9", "0.95"))
LABELS_MIN: Final = 20
"""With fewer labelled jobs, a result is marked as `too_few` to be meaningful."""
DIGITS: Final = 6


class Bin(msgspec.Struct, frozen=True, kw_only=True):
    """Jobs in a range of stated confidence. Mean and gap are those of labelled jobs; None if there are none.

    ``gap`` is the mean confidence minus the share of correct jobs: above 0 the agent is overconfident.
    """

    from_confidence: float
    to_confidence: float
    jobs: int
    labelled: int
    errors: int
    error_rate: float | None
    low: float
    high: float
    confidence_mean: float | None
    gap: float | None


class Threshold(msgspec.Struct, frozen=True, kw_only=True):
    """How many jobs a rule `confidence_below: below` would have held, and how many errors it would have missed.

    ``missed_share`` is the missed share of all labelled errors, or None if there are no errors. In that share, an error
    that was sampled with probability p counts as 1/p errors.
    """

    below: float
    held: int
    held_share: float
    missed: int
    missed_share: float | None


class Calibration(msgspec.Struct, frozen=True, kw_only=True):
    """The results for the jobs of one agent on one topic. For the total, ``agent_id`` and ``topic`` are None."""

    agent_id: str | None
    topic: str | None
    jobs: int
    labelled: int
    errors: int
    too_few: bool
    """Whether there are fewer than `LABELS_MIN` labels."""
    brier: float | None
    bins: list[Bin]
    thresholds: list[Threshold]


class ConfidenceReport(msgspec.Struct, frozen=True, kw_only=True):
    """The whole report. ``without_confidence`` counts finished jobs without a stated confidence."""

    from_ms: int
    to_ms: int
    agent_id: str | None
    without_confidence: int
    labels_min: int
    whole: Calibration
    groups: list[Calibration]


class _JobConfidence(msgspec.Struct, frozen=True):
    """A job with its confidence; ``error`` is None if it is not labelled, ``weight`` is the weight of an error."""

    confidence: Fraction
    """Exact, so that sums are the same on every machine."""
    error: bool | None
    weight: Fraction


def build_confidence_report(
    records: Iterable[Record], codec: Codec, period: tuple[int, int], agent_id: str | None = None
) -> ConfidenceReport:
    """Return the report on the jobs that ended in ``period`` (start inclusive, end exclusive)."""
    from_ms, to_ms = period
    finished = [job for job in read_audits(records, codec, period).drawn if agent_id in (None, job.event.agent_id)]
    groups: defaultdict[tuple[str, str], list[_JobConfidence]] = defaultdict(list)
    without_confidence = 0
    for job in finished:
        confidence = job.event.confidence
        if confidence is None:
            without_confidence += 1
        else:
            groups[job.event.agent_id, job.event.topic].append(_label_job(job, Fraction(repr(confidence))))
    return ConfidenceReport(
        from_ms=from_ms,
        to_ms=to_ms,
        agent_id=agent_id,
        without_confidence=without_confidence,
        labels_min=LABELS_MIN,
        whole=_compute_calibration(None, None, [job for jobs in groups.values() for job in jobs]),
        groups=[_compute_calibration(agent, topic, jobs) for (agent, topic), jobs in sorted(groups.items())],
    )


def _label_job(job: FinishedJob, confidence: Fraction) -> _JobConfidence:
    """Label a job. Failures are known for all jobs; a reviewed sample represents 1/p jobs."""
    event = job.event
    if event.outcome == "failed":
        return _JobConfidence(confidence, True, Fraction(1))
    if job.judged:
        return _JobConfidence(confidence, job.wrong, 1 / Fraction(job.probability))
    if event.approved_by and not event.is_unreliable:
        return _JobConfidence(confidence, False, Fraction(1))
    return _JobConfidence(confidence, None, Fraction(1))


def _compute_calibration(agent_id: str | None, topic: str | None, jobs: Sequence[_JobConfidence]) -> Calibration:
    labelled = [job for job in jobs if job.error is not None]
    # The outcome is 1 for a correct job and 0 for an error.
    squares = [(job.confidence - (not job.error)) ** 2 for job in labelled]
    return Calibration(
        agent_id=agent_id,
        topic=topic,
        jobs=len(jobs),
        labelled=len(labelled),
        errors=sum(job.error is True for job in labelled),
        too_few=len(labelled) < LABELS_MIN,
        brier=_round(_mean(squares)),
        bins=[_compute_bin(low, high, jobs) for low, high in pairwise(BINS)],
        thresholds=[_evaluate_threshold(below, jobs) for below in THRESHOLDS],
    )


def _compute_bin(low: Fraction, high: Fraction, jobs: Sequence[_JobConfidence]) -> Bin:
    # A confidence outside 0 to 1 goes into the first or last bin.
    in_bin = [
        job for job in jobs if (low == BINS[0] or job.confidence >= low) and (high == BINS[-1] or job.confidence < high)
    ]
    labelled = [job for job in in_bin if job.error is not None]
    errors = sum(job.error is True for job in labelled)
    bounds = compute_interval(errors, len(labelled), CONFIDENCE) if labelled else (0, 1)
    mean = _mean([job.confidence for job in labelled])
    error_rate = Fraction(errors, len(labelled)) if labelled else None
    return Bin(
        from_confidence=float(low),
        to_confidence=float(high),
        jobs=len(in_bin),
        labelled=len(labelled),
        errors=errors,
        error_rate=_round(error_rate),
        low=float(bounds[0]),
        high=float(bounds[1]),
        confidence_mean=_round(mean),
        gap=None if mean is None or error_rate is None else _round(mean - 1 + error_rate),
    )


def _evaluate_threshold(below: Fraction, jobs: Sequence[_JobConfidence]) -> Threshold:
    errors = [job for job in jobs if job.error]
    missed = [job for job in errors if job.confidence >= below]
    held = sum(job.confidence < below for job in jobs)
    weight = sum((job.weight for job in errors), Fraction(0))
    share = sum((job.weight for job in missed), Fraction(0)) / weight if weight else None
    return Threshold(
        below=float(below),
        held=held,
        held_share=float(round(Fraction(held, len(jobs)), DIGITS)) if jobs else 0.0,
        missed=len(missed),
        missed_share=_round(share),
    )


def _mean(numbers: Sequence[Fraction]) -> Fraction | None:
    return sum(numbers, Fraction(0)) / len(numbers) if numbers else None


def _round(number: Fraction | None) -> float | None:
    return None if number is None else float(round(number, DIGITS))
