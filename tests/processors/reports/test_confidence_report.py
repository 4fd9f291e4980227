"""`confidence report`: stated confidence against outcome, compared with an independent computation."""

from __future__ import annotations

import math
from collections.abc import Sequence
from fractions import Fraction
from functools import cache

import msgspec
import pytest

from sluicegate.processors.reports.confidence import Calibration, ConfidenceReport, build_confidence_report
from sluicegate.streams.contract.engine import Record
from tests.support.policies.audits import find, run
from tests.support.references import second_audit as second
from tests.support.worlds.audit_world import audit_world, build_audited_world
from tests.support.worlds.world import CODEC

EVER = (0, 2**60)


@cache
def full_log() -> tuple[Record, ...]:
    return tuple(build_audited_world(150).records())


def reported(records: Sequence[Record] | None = None, agent: str | None = None) -> ConfidenceReport:
    return build_confidence_report(list(full_log()) if records is None else records, CODEC, EVER, agent)


def get_label(job: second.Job) -> tuple[bool | None, Fraction]:
    """Return whether the job was an error (None if unknown) and the weight of that error."""
    event, finding = job
    if event.outcome == "failed":
        return True, Fraction(1)
    if finding is not None:
        return finding.finding != "correct", 1 / second.chance_of(job)
    return (False if event.approved_by else None), Fraction(1)


def exact(number: float | None) -> Fraction:
    """The number as it is written."""
    return Fraction(str(number))


def expected(jobs: Sequence[second.Job]) -> dict[str, object]:
    """A calibration, straight from the events."""
    stated = [(exact(job[0].confidence), *get_label(job)) for job in jobs if job[0].confidence is not None]
    labelled = [item for item in stated if item[1] is not None]
    bins = []
    for low, high in ((0.0, 0.5), (0.5, 0.7), (0.7, 0.9), (0.9, 1.0)):
        mine = [item for item in stated if exact(low) <= item[0] and (item[0] < exact(high) or high == 1.0)]
        known = [item for item in mine if item[1] is not None]
        errors = sum(bool(item[1]) for item in known)
        bounds = second.binomial_bounds(errors, len(known)) if known else (0.0, 1.0)
        mean = sum((item[0] for item in known), Fraction(0)) / len(known) if known else Fraction(0)
        bins.append(
            {
                "from_confidence": low,
                "to_confidence": high,
                "jobs": len(mine),
                "labelled": len(known),
                "errors": errors,
                "error_rate": round(errors / len(known), 6) if known else None,
                "low": bounds[0],
                "high": bounds[1],
                "confidence_mean": float(round(mean, 6)) if known else None,
                "gap": pytest.approx(float(mean) - 1 + errors / len(known), abs=2e-6) if known else None,
            }
        )
    squares = [(item[0] - (0 if item[1] else 1)) ** 2 for item in labelled]
    return {
        "jobs": len(stated),
        "labelled": len(labelled),
        "errors": sum(bool(item[1]) for item in labelled),
        "too_few": len(labelled) < 20,
        "brier": float(round(sum(squares, Fraction(0)) / len(squares), 6)) if squares else None,
        "bins": bins,
        "thresholds": [_threshold(stated, below) for below in (0.5, 0.6, 0.7, 0.8, 0.9, 0.95)],
    }


def _threshold(stated: Sequence[tuple[Fraction, bool | None, Fraction]], below: float) -> dict[str, object]:
    held = [item for item in stated if item[0] < exact(below)]
    missed = [item for item in stated if item[0] >= exact(below) and item[1]]
    every = sum((item[2] for item in stated if item[1]), Fraction(0))
    return {
        "below": below,
        "held": len(held),
        "held_share": round(len(held) / len(stated), 6),
        "missed": len(missed),
        "missed_share": float(round(sum((item[2] for item in missed), Fraction(0)) / every, 6)) if every else None,
    }


def plain(calibration: Calibration) -> dict[str, object]:
    fields: dict[str, object] = msgspec.to_builtins(calibration)
    del fields["agent_id"], fields["topic"]
    return fields


def test_the_world_has_all_kinds_of_labels() -> None:
    """Otherwise the tests below would check nothing."""
    stated = [job for job in second.jobs_of(full_log(), *EVER) if job[0].confidence is not None]
    kinds = {(get_label(item)[0], item[0].outcome, item[1] is None, bool(item[0].approved_by)) for item in stated}
    assert {kind[0] for kind in kinds} == {True, False, None}
    assert (False, "succeeded", True, True) in kinds  # approved, and nobody looked
    assert any(get_label(item)[1] > 1 and get_label(item)[0] for item in stated)  # an error that stands for several


def test_all_jobs_are_those_of_a_second_computation() -> None:
    """Bins, exact bounds, means, gaps, Brier score, thresholds with weights."""
    jobs = second.jobs_of(full_log(), *EVER)
    assert plain(reported().whole) == expected(jobs)
    assert reported().without_confidence == sum(job[0].confidence is None for job in jobs) > 0


def test_each_agent_and_topic_is_that_of_a_second_computation() -> None:
    """None is left out."""
    jobs = [job for job in second.jobs_of(full_log(), *EVER) if job[0].confidence is not None]
    names = sorted({(job[0].agent_id, job[0].topic) for job in jobs})
    assert [(group.agent_id, group.topic) for group in reported().groups] == names
    assert len(names) > 10
    for calibration, name in zip(reported().groups, names, strict=True):
        assert plain(calibration) == expected([job for job in jobs if (job[0].agent_id, job[0].topic) == name])


def test_a_report_of_one_agent_has_its_jobs_only() -> None:
    """In every count."""
    jobs = [job for job in second.jobs_of(full_log(), *EVER) if job[0].agent_id == "reader"]
    assert plain(reported(agent="reader").whole) == expected(jobs)


def test_a_job_that_failed_is_an_error_of_weight_one_whatever_a_sample_says() -> None:
    """All failures are observed, not sampled, so a failed job represents only itself."""
    world = audit_world()
    for number in range(40):
        drawn = run(world, f"j{number}", "job.x", confidence=0.9, succeeded=number > 2)
        if drawn.drawn:
            find(world, drawn.job_id, "wrong" if number == 39 else "correct", "mia")
    calibration = reported(world.records()).whole
    assert calibration.errors >= 3
    jobs = second.jobs_of(world.records(), *EVER)
    assert plain(calibration) == expected(jobs)


def test_what_is_not_labelled_counts_in_the_share_held_only() -> None:
    """A job that was not audited, not approved and did not fail says nothing about the agent's calibration."""
    world = audit_world()
    for number in range(10):
        run(world, f"j{number}", "job.x", confidence=0.4)
    calibration = reported(world.records()).whole
    assert (calibration.jobs, calibration.labelled, calibration.brier, calibration.too_few) == (10, 0, None, True)
    assert (calibration.thresholds[0].held_share, calibration.thresholds[0].missed_share) == (1.0, None)
    assert {item.error_rate for item in calibration.bins} == {None}


def test_a_bin_includes_its_lower_edge() -> None:
    """A confidence of 0.5 is not below 0.5; 1 is in the last bin."""
    world = audit_world()
    for number, confidence in enumerate((0.0, 0.5, 0.7, 0.9, 1.0)):
        run(world, f"j{number}", "job.deploy", confidence=confidence)
    calibration = reported(world.records()).whole
    assert [item.jobs for item in calibration.bins] == [1, 1, 1, 2]
    assert [threshold.held for threshold in calibration.thresholds] == [1, 2, 2, 3, 3, 4]
    assert math.isclose(calibration.thresholds[0].held_share, 0.2)


def test_twenty_labels_are_enough() -> None:
    """Fewer set `too_few`."""
    world = audit_world()
    for number in range(20):
        run(world, f"j{number}", "job.ask.x", confidence=0.8)
        assert reported(world.records()).whole.too_few == (number < 19)
