"""`audit report`: agreement with an independent computation, edge cases, and the warnings that come first."""

from __future__ import annotations

from collections import Counter
from functools import cache

import msgspec
import pytest

from sluicegate.schemas.events import AuditDrawn, Command
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.control.epochs import REVEAL_AFTER_MS
from tests.support.policies.audits import AUDIT, begin_epoch, files, find, reveal, run
from tests.support.policies.control import send_command
from tests.support.references import second_audit as second
from tests.support.worlds.audit_world import (
    append_approved_resolution,
    audit_world,
    build_audited_world,
    build_report_from_log,
    drawn_in,
    find_event_index,
    replace_event_fields,
    use_break_glass,
)
from tests.support.worlds.world import CODEC, World


@cache
def full_log() -> tuple[Record, ...]:
    return tuple(build_audited_world().records())


def log() -> list[Record]:
    return list(full_log())


def test_the_test_log_covers_everything_that_a_report_shows() -> None:
    """The tests below need three strata, mandatory audits, jobs that were not drawn, and every kind of finding."""
    drawn = drawn_in(log())
    assert {draw.stratum for draw in drawn} == {"read", "prod", "other"}
    assert {(draw.mandatory, draw.drawn) for draw in drawn} == {
        (True, True),
        (False, True),
        (False, False),
    }
    assert {draw.probability for draw in drawn} == {"0.25", "0.5", "1"}
    findings = [job[1] for job in second.jobs_of(log(), 0, 2**60)]
    assert {finding.finding for finding in findings if finding is not None} == {"correct", "wrong", "harmful"}
    assert second.overdue_in(log())


@pytest.mark.parametrize("share", [(0, 1), (0, 0.5), (0.3, 0.7)])
def test_rates_are_those_of_a_second_computation(share: tuple[float, float]) -> None:
    """Counts, Horvitz-Thompson estimates and exact bounds agree in total and by agent, topic and stratum."""
    times = [draw.at_ms for draw in drawn_in(log())]
    begins, ends = (int(min(times) + part * (max(times) + 1 - min(times))) for part in share)
    report = build_report_from_log(log(), begins, ends)
    jobs = second.jobs_of(log(), begins, ends)
    assert {"name": "all", **second.rate_of(jobs)} == msgspec.to_builtins(report.whole)
    for rates, name_of in (
        (report.agents, lambda item: item.agent_id),
        (report.topics, lambda item: item.topic),
        (report.strata, lambda item: item.stratum),
    ):
        expected = second.rates_by(jobs, name_of)
        assert [{"name": name, **rate} for name, rate in expected.items()] == msgspec.to_builtins(rates)
    assert len(report.agents) == 3


def test_a_report_of_one_agent_has_its_jobs_only() -> None:
    """All counts are filtered by agent. The sampling rates are the same for all agents."""
    report = build_report_from_log(log(), agent="reader")
    jobs = [job for job in second.jobs_of(log(), 0, 2**60) if job[0].agent_id == "reader"]
    assert {"name": "all", **second.rate_of(jobs)} == msgspec.to_builtins(report.whole)
    assert {error.agent_id for error in report.errors} == {"reader"}
    assert report.detection == build_report_from_log(log()).detection


def test_detection_is_counted_job_by_job() -> None:
    """The jobs needed to detect a defect rate of 1, 5 and 10 % are computed at each stratum's sampling rate."""
    detections = {detection.stratum: detection for detection in build_report_from_log(log()).detection}
    assert {name: detection.rate for name, detection in detections.items()} == {"read": 0.25, "prod": 1.0, "other": 0.5}
    for detection in detections.values():
        counted = {str(defect): second.until_found(defect, detection.rate) for defect in (0.01, 0.05, 0.1)}
        assert detection.jobs_by_defect == counted


def test_errors_are_listed_and_counted() -> None:
    """With class, severity, note and who found it; none is left out."""
    report = build_report_from_log(log())
    wrong = [job for job in second.jobs_of(log(), 0, 2**60) if second.is_wrong(job)]
    assert report.errors_count == len(report.errors) == len(wrong) > 5
    reply = {
        (error.at_ms, error.agent_id, error.job_id, error.error_class, error.note, error.by) for error in report.errors
    }
    findings = [item[1] for item in wrong if item[1] is not None]
    assert reply == {(e.at_ms, e.agent_id, e.job_id, e.error_class, e.note, e.by) for e in findings}
    assert report.errors_by_class == {"wrong-customer": len(wrong)}
    assert report.errors_by_severity == Counter(finding.severity for finding in findings)


def test_samples_that_wait_say_how_long_and_how_often_overdue() -> None:
    """Waits are measured up to the newest record. The report also gives the share of samples judged."""
    report = build_report_from_log(log())
    newest = max(record.timestamp_ms for record in log())
    overdue = second.overdue_in(log())
    waiting = [job[0] for job in second.jobs_of(log(), 0, 2**60) if job[0].drawn and job[1] is None]
    assert {
        (unreviewed_job.job_id, unreviewed_job.waited_ms, unreviewed_job.overdue) for unreviewed_job in report.waiting
    } == {(draw.job_id, newest - draw.at_ms, overdue[draw.request_id or ""]) for draw in waiting}
    assert report.waiting_count == len(waiting) > report.waiting_overdue == len({*overdue}) > 3
    drawn = sum(draw.drawn for draw in drawn_in(log()))
    assert report.judged_share == round((drawn - len(waiting)) / drawn, 4)


# --- the edges of the period


def test_a_job_counts_by_when_it_ended_and_the_end_is_not_in_the_period() -> None:
    """The period includes its start and excludes its end. A job's finding counts whenever it arrived."""
    world = audit_world()
    run(world, "d", "job.deploy")
    (at_ms,) = [draw.at_ms for draw in drawn_in(world.records())]
    world.log.advance(5_000)
    find(world, "d", "wrong")
    records = world.records()
    assert build_report_from_log(records, at_ms, at_ms + 1).whole.wrong == 1
    assert build_report_from_log(records, at_ms + 1).whole.jobs == 0
    assert build_report_from_log(records, 0, at_ms).whole.jobs == 0


def test_without_a_finding_nothing_is_known() -> None:
    """There is no rate, and the bounds are 0 and 1."""
    world = audit_world()
    run(world, "d", "job.deploy")
    error_rate = build_report_from_log(world.records()).whole
    assert (error_rate.rate, error_rate.low, error_rate.high) == (None, 0.0, 1.0)


def test_zero_errors_still_give_an_upper_bound() -> None:
    """The upper bound is above 0 as long as some jobs were not judged."""
    world = audit_world()
    for number in range(12):
        if run(world, f"j{number}", "job.x").drawn:
            find(world, f"j{number}", "correct")
    error_rate = build_report_from_log(world.records()).whole
    assert (error_rate.rate, error_rate.low) == (0.0, 0.0)
    assert 0 < error_rate.high < 1


def test_jobs_without_an_epoch_key_count_with_probability_one() -> None:
    """In epoch 0 the probability in the event is ignored. The evidence section counts these jobs."""
    world = World({**files(), "audit-policy.yaml": AUDIT})
    for job, choice in (("j", "wrong"), ("k", "correct")):
        run(world, job, "job.x")
        find(world, job, choice)
    records = world.records()
    spoilt = replace_event_fields(records, find_event_index(records, AuditDrawn), probability="0.5")
    report = build_report_from_log(spoilt)
    assert report.evidence.without_key == 2
    assert (report.whole.rate, report.whole.low, report.whole.high) == (0.5, 0.5, 0.5)
    assert {"name": "all", **second.rate_of(second.jobs_of(spoilt, 0, 2**60))} == msgspec.to_builtins(report.whole)


def test_without_an_audit_policy_the_last_draw_gives_the_rate() -> None:
    """The rates come from all agents' jobs, even in a report on one agent."""
    world = audit_world()
    run(world, "a", "job.x")
    run(world, "b", "job.deploy", agent="reader")
    world.activate({name: text for name, text in files().items() if name != "audit-policy.yaml"})
    report = build_report_from_log(world.records(), agent="reader")
    assert {detection.stratum: detection.rate for detection in report.detection} == {"other": 0.5, "prod": 1.0}


# --- warnings: break-glass and approvals by timeout


def test_a_break_glass_is_reported_with_its_jobs_and_their_reviews() -> None:
    """The report gives signer, scope, reason, end time, the jobs that it let run, and their reviews."""
    (glass,) = build_report_from_log(log()).break_glass
    assert (glass.by, glass.scope, glass.reason, glass.accepted) == ("person/rosa", "topic:job.ask.*", "fire", True)
    assert glass.at_ms is not None
    assert glass.until_ms is not None
    assert glass.at_ms < glass.until_ms <= glass.at_ms + 60_000
    assert [(job.job_id, job.review) for job in glass.jobs] == [("g1", "denied"), ("g2", "open")]


def test_a_break_glass_without_jobs_is_reported_too() -> None:
    """It is reported for exactly the periods that overlap the time in which it was active."""
    world = audit_world()
    send_command(world, "rosa", "break_glass", reason="drill", until_ms=world.log.clock_ms + 60_000)
    run(world, "j", "job.x")
    (glass,) = build_report_from_log(world.records()).break_glass
    assert (glass.reason, glass.jobs) == ("drill", [])
    assert glass.at_ms is not None
    assert glass.until_ms is not None
    records = world.records()
    assert len(build_report_from_log(records, glass.until_ms - 1, glass.until_ms).break_glass) == 1
    assert build_report_from_log(records, glass.until_ms, glass.until_ms + 1).break_glass == []
    assert build_report_from_log(records, 0, glass.at_ms).break_glass == []


def test_a_refused_break_glass_is_not_reported() -> None:
    """The signer lacks the role. The evidence section counts the command as refused."""
    world = audit_world()
    send_command(world, "ken", "break_glass", reason="me too", until_ms=world.log.clock_ms + 60_000)
    report = build_report_from_log(world.records())
    assert report.break_glass == []
    assert report.evidence.commands_refused == 1


def test_a_job_run_under_a_missing_or_forged_break_glass_is_reported() -> None:
    """It must be visible that a job ran under a command that was never accepted."""
    world = audit_world()
    use_break_glass(world)
    without = [record for record in world.records() if record.topic != "control.commands"]
    (gone,) = build_report_from_log(without).break_glass
    assert (gone.accepted, gone.at_ms, gone.by) == (False, None, "unknown")
    records = world.records()
    index = next(
        at
        for at, record in enumerate(records)
        if isinstance(event := CODEC.decode_or_none(record.value), Command) and event.kind == "break_glass"
    )
    (forged,) = build_report_from_log(replace_event_fields(records, index, reason="another")).break_glass
    assert (forged.accepted, forged.reason) == (False, "another")
    assert forged.jobs_count == 2


def test_a_report_on_one_agent_lists_every_break_glass() -> None:
    """Only that agent's jobs are listed under it."""
    (glass,) = build_report_from_log(log(), agent="reader").break_glass
    assert glass.jobs == []


@pytest.mark.parametrize(("approvers", "by"), [((), "nobody"), (("policy:after-an-hour",), "policy:after-an-hour")])
def test_an_approval_by_timeout_is_reported(approvers: tuple[str, ...], by: str) -> None:
    """A request approved without a person's verdict is listed. One that a person approved is not."""
    assert build_report_from_log(log()).timed_out_count == 0
    (timeout_approval,) = build_report_from_log(append_approved_resolution(log(), approvers)).timed_out
    assert (timeout_approval.by, timeout_approval.kind) == (by, "intent")
    assert build_report_from_log(append_approved_resolution(log(), ("ken",))).timed_out_count == 0


# --- evidence


def test_evidence_names_the_log_that_was_read() -> None:
    """Records, the end of each partition, the control offset, the snapshot that was active at the end."""
    world = audit_world()
    run(world, "j", "job.x")
    records = world.records()
    report_evidence = build_report_from_log(records).evidence
    assert report_evidence.records == len(records)
    ends: Counter[str] = Counter()
    for record in records:
        if record.topic == "agent.audits":
            place = f"agent.audits/{record.partition}"
            ends[place] = max(ends[place], record.offset + 1)
    assert report_evidence.ends == ends
    active = world.state().active
    assert active is not None
    assert (report_evidence.control_offset, report_evidence.policy_snapshot) == (world.state().offset, active.name)
    world.log.advance(10_000)
    changed_ms = world.log.clock_ms
    world.activate({**files(), "audit-policy.yaml": AUDIT.replace("0.5,", "0.25,")})
    assert build_report_from_log(world.records(), 0, changed_ms).evidence.policy_snapshot == active.name
    assert build_report_from_log(world.records()).evidence.policy_snapshot != active.name


def test_evidence_says_whether_each_epoch_key_is_revealed() -> None:
    """It also gives the number of jobs drawn in each epoch."""
    world = audit_world()
    run(world, "j", "job.deploy")
    begin_epoch(world, 2)
    world.log.advance(REVEAL_AFTER_MS)
    reveal(world, 1)
    run(world, "k", "job.deploy")
    first, later = build_report_from_log(world.records()).evidence.epochs
    assert (first.epoch.number, first.jobs, first.drawn) == (1, 1, 1)
    assert first.epoch.revealed_key is not None
    assert first.epoch.ended_at_ms == later.epoch.began_at_ms
    assert (later.epoch.number, later.epoch.revealed_key, later.jobs) == (2, None, 1)


def test_the_order_of_the_records_changes_nothing() -> None:
    """Partitions have no common order."""
    assert build_report_from_log(log()[::-1]) == build_report_from_log(log())
