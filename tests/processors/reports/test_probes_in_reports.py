"""Probes correct the audit report and count nowhere else. Approvals by a model or a flagged person are no evidence."""

from __future__ import annotations

from prometheus_client import CollectorRegistry

from sluicegate.admin.report_html import render_report
from sluicegate.admin.report_wording import describe_correction
from sluicegate.cli.log.tail import EventFilter
from sluicegate.processors.reports.audit import build_audit_report
from sluicegate.processors.reports.confidence import build_confidence_report
from sluicegate.processors.reports.opinions import _Opinions
from sluicegate.processors.reports.replay import compute_log_impact
from sluicegate.processors.telemetry.jobs import Jobs
from sluicegate.processors.telemetry.meters import JobMetrics
from sluicegate.processors.telemetry.order import JOURNALS, JournalEntry
from sluicegate.schemas import events as ev
from tests.support.policies.audits import find
from tests.support.worlds.model_jobs import build_flagged_world, build_model_jobs, look
from tests.support.worlds.probe_world import ProbeWorld, build_measured_world, get_request, probe_files
from tests.support.worlds.world import CODEC, OPERATORS, TENANT

ALLOWING = probe_files(rule={"decision": "allow"})


def test_the_audit_report_is_corrected_by_audit_probes() -> None:
    """Mia finds one of four jobs wrong, and catches half of her probes. Those among the approvals do not count."""
    world = ProbeWorld(
        probe_files({"rate": 1}) | {"audit-policy.yaml": "audit: {sampling: {rate: 1.0, strategy: uniform}}"}
    )
    world.numbers = 1_000  # a wrong job's amount is never changed, so its probe needs a longer order number
    for number in range(4):
        world.review(world.next_probe("ken"), "deny")
        world.start(grant := world.last("job.grants.default", ev.Grant))
        world.finish(grant)
        find(world, grant.job_id, "correct" if number else "wrong", "mia")
        (probe,) = world.wait(1)
        find(world, get_request(probe).job_id, "correct" if number % 2 else "wrong", "mia")
    report = build_audit_report(world.records(), CODEC, TENANT, OPERATORS, (0, 2**62))
    assert (report.whole.jobs, report.whole.judged, report.whole.rate) == (4, 4, 0.25)
    assert "(they caught 2 of 4 probes): an estimated 50.00 %" in describe_correction(report.corrected)
    assert "they caught 2 of 4 probes" in render_report(report, source="the log", tenant=TENANT)
    later = build_audit_report(world.records(), CODEC, TENANT, OPERATORS, (world.log.clock_ms + 1_000, 2**62))
    assert "nobody decided an audit probe" in describe_correction(later.corrected)


def test_a_flagged_persons_approval_is_no_evidence() -> None:
    """Ken and Mia have each seen the whole request."""
    world = build_flagged_world()
    for person in ("ken", "mia"):
        look(world, state := world.refund(), person)
        world.review(state, person=person, shown_whole=True)
    opinions = _Opinions(CODEC.decode(record.value) for record in world.records())
    assert [*map(opinions.find, world.events("job.decisions", ev.Decision)[-2:])] == ["none", "approved"]
    impact = compute_log_impact(world.records(), CODEC, ProbeWorld(ALLOWING).policy)
    assert impact.newly_spared == {"intents": 8, "approved": 7, "not_counted": 1}


def test_a_flagged_persons_approval_does_not_show_that_a_job_was_correct() -> None:
    """In the confidence report, only Mia's job has a label."""
    world = build_flagged_world()
    world.activate(
        probe_files({"rate": 1}) | {"audit-policy.yaml": "audit: {sampling: {rate: 0.1, strategy: uniform}}"}
    )
    for person in ("ken", "mia"):
        world.review(state := world.refund(confidence=0.9), person=person)
        world.count_successes(state)
    whole = build_confidence_report(world.records(), CODEC, (0, 2**62)).whole
    assert (whole.jobs, whole.labelled) == (2, 1)


def test_a_models_approval_is_no_evidence() -> None:
    """A request that it has left to the user was not withdrawn by anybody."""
    world, jobs = build_model_jobs()
    asked = {job.job_id: job.asked for job in compute_log_impact(world.records(), CODEC, world.policy).widened}
    endings = [asked[jobs[name]] for name in ("approved", "confirmed", "passed on")]
    assert endings == ["not_counted", "nobody_asked", "approved"]


def test_telemetry_has_no_probes_and_takes_no_model_for_a_person() -> None:
    """Every probe ends as withdrawn, and no real request of this log does."""
    world, registry, jobs = build_measured_world(), CollectorRegistry(), Jobs()
    metrics = JobMetrics(registry)
    for record in world.records():
        if record.topic in JOURNALS:
            entry = JournalEntry(record, CODEC.decode(record.value), record.timestamp_ms, True)
            metrics.count(entry, jobs.apply(entry))
    assert registry.get_sample_value("sluicegate_requests_total", {"outcome": "withdrawn"}) == 0
    (job,) = (job for job in jobs.open.values() if not job.waited_for_person)
    assert [stage.name for stage in job.stages] == ["gate", "wait for a model", "gate"]


def test_tail_gives_away_neither_a_probe_nor_a_shadow_answer() -> None:
    """A reviewer may have it open beside the queue."""
    world = ProbeWorld(probe_files({"rate": 1}, {}))
    world.answer(world.next_probe())
    shown = filter(EventFilter().accepts, (CODEC.decode(record.value) for record in world.records()))
    assert not any(type(event).__name__.startswith(("Probe", "Model", "Scores")) for event in shown)
