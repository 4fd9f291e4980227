"""Build the report of `sluicegate audit report`: how often jobs were wrong, and which ran without approval. Pure.

Reviewers check only a sample of the finished jobs, and some jobs are sampled more often than others. Simply dividing
errors by reviews would give those jobs too much weight. For example:

    group       jobs    reviewed    wrong
    payments     100         100       10
    searches     900          90        0

10 of the 190 reviewed jobs were wrong, which is 5 %, but the estimate for all 1,000 jobs is 1 %. The report computes
such Horvitz-Thompson estimates with exact bounds, over groups with equal sampling probability (see
`policies/trust/statistics.py`).

A job belongs to the period in which it ended, even if it was reviewed later. The report also lists the requests that a
timeout approved, and the jobs that ran under emergency access ("break glass").
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from decimal import Decimal
from fractions import Fraction
from typing import Final

import msgspec

from sluicegate.policies.trust.sampling import OTHER_STRATUM, UNIFORM_STRATUM, AuditTerms
from sluicegate.policies.trust.statistics import (
    StratumCounts,
    correct_for_misses,
    count_actions_to_detect,
    estimate_error_rate,
)
from sluicegate.processors.reports.control import BreakGlassCommand, ControlSummary, EpochSummary, summarize_control
from sluicegate.processors.reports.impact import LISTED_MAX, rank_counts
from sluicegate.processors.reports.samples import AuditLog, BreakGlassJob, FinishedJob, TimeoutApproval, read_audits
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.events import FindingKind, ProbeRevealed
from sluicegate.schemas.records import Severity
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.identity import Ed25519Verifier

CONFIDENCE: Final = Fraction(95, 100)
DEFECTS: Final = (Fraction(1, 100), Fraction(5, 100), Fraction(10, 100))
"""The error rates for which the report says how many jobs it takes to detect them."""
UNNAMED: Final = "unnamed"
"""The name for errors without a class or a severity."""
UNKNOWN: Final = "unknown"


class BreakGlassUse(BreakGlassCommand, frozen=True, kw_only=True):
    """One use of emergency access, and the jobs that ran under it."""

    jobs_count: int
    jobs: list[BreakGlassJob]


class ErrorRate(msgspec.Struct, frozen=True, kw_only=True):
    """How often finished jobs are wrong or harmful; ``rate`` is None if none was reviewed.

    ``drawn`` are the sampled jobs, ``mandatory`` those of them that must always be reviewed. ``wrong`` includes
    ``harmful``.
    """

    name: str
    jobs: int
    mandatory: int
    drawn: int
    judged: int
    waiting: int
    wrong: int
    harmful: int
    rate: float | None
    low: float
    high: float


class CorrectedRate(msgspec.Struct, frozen=True, kw_only=True):
    """The error rate of all jobs, corrected by the share of ``probes`` that auditors have ``caught``.

    ``rate`` is None if no sample was reviewed, or no probe was caught.
    """

    probes: int
    caught: int
    rate: float | None
    low: float
    high: float


class Detection(msgspec.Struct, frozen=True, kw_only=True):
    """How many jobs must finish until an error is sampled with 95 % confidence, for each error rate in `DEFECTS`.

    None means that no number of jobs is enough.
    """

    stratum: str
    rate: float
    jobs_by_defect: dict[str, int | None]


class WrongJob(msgspec.Struct, frozen=True, kw_only=True):
    """A job that a reviewer marked as wrong or harmful."""

    at_ms: int
    ended_at_ms: int
    job_id: str
    agent_id: str
    topic: str
    stratum: str
    finding: FindingKind
    error_class: str | None
    severity: Severity | None
    note: str | None
    by: str


class UnreviewedJob(msgspec.Struct, frozen=True, kw_only=True):
    """A sampled job that nobody has reviewed yet; ``waited_ms`` is up to the newest record."""

    request_id: str | None
    job_id: str
    agent_id: str
    topic: str
    queue: str | None
    ended_at_ms: int
    waited_ms: int
    overdue: int


class EpochUse(msgspec.Struct, frozen=True, kw_only=True):
    """A sampling epoch that started in the period, or with jobs in it."""

    epoch: EpochSummary
    jobs: int
    drawn: int


class ReportEvidence(msgspec.Struct, frozen=True, kw_only=True):
    """The data behind the report, so that anybody can reproduce it."""

    from_ms: int
    to_ms: int
    """The end of the period, exclusive."""
    newest_ms: int
    records: int
    ends: dict[str, int]
    control_offset: int
    commands: int
    commands_refused: int
    policy_snapshot: str | None
    policy_digest: str | None
    epochs: list[EpochUse]
    without_key: int
    """How many jobs ended while there was no sampling key. All such jobs are sampled."""


class AuditReport(msgspec.Struct, frozen=True, kw_only=True):
    """The whole report, most important first. Lists have at most ``listed_max`` entries; counts include everything."""

    timed_out_count: int
    timed_out: list[TimeoutApproval]
    break_glass_count: int
    break_glass: list[BreakGlassUse]
    agent_id: str | None
    whole: ErrorRate
    corrected: CorrectedRate | None
    """None if people decided no audit probe in the period."""
    agents: list[ErrorRate]
    topics: list[ErrorRate]
    strata: list[ErrorRate]
    judged_share: float | None
    """The reviewed share of the samples; None without samples."""
    detection: list[Detection]
    errors_count: int
    errors: list[WrongJob]
    errors_by_class: dict[str, int]
    errors_by_severity: dict[str, int]
    waiting_count: int
    waiting_overdue: int
    waiting: list[UnreviewedJob]
    evidence: ReportEvidence
    listed_max: int = LISTED_MAX


def build_audit_report(
    records: Iterable[Record],
    codec: Codec,
    tenant: str,
    operators: Mapping[str, Ed25519Verifier],
    period: tuple[int, int],
    agent_id: str | None = None,
) -> AuditReport:
    """Return the report on the jobs that ended in ``period`` (start inclusive, end exclusive), optionally of one agent.

    ``operators`` are the keys whose control commands count. With ``agent_id``, every use of emergency access is still
    reported, but lists only that agent's jobs.
    """
    log = read_audits(records, codec, period)
    from_ms, to_ms = period
    control = summarize_control(log.control_records, codec, tenant, operators, to_ms)

    def is_selected(at_ms: int, agent: str) -> bool:
        return from_ms <= at_ms < to_ms and agent_id in (None, agent)

    finished = [job for job in log.drawn if is_selected(job.event.at_ms, job.event.agent_id)]
    timed_out = [job for job in log.timed_out if is_selected(job.at_ms, job.agent_id)]
    break_glass_uses = _collect_break_glass(log, control, period, agent_id)
    wrong = sorted([_to_wrong_job(job) for job in finished if job.wrong], key=lambda job: (job.at_ms, job.job_id))
    waiting = [_to_unreviewed_job(job, log.newest_ms) for job in finished if job.waiting]
    samples = sum(job.event.drawn for job in finished)
    # The current rates depend on all agents.
    rates = _compute_current_rates(control.terms, Decimal(control.rate_scale), log.drawn)
    return AuditReport(
        timed_out_count=len(timed_out),
        timed_out=timed_out[:LISTED_MAX],
        break_glass_count=len(break_glass_uses),
        break_glass=break_glass_uses[:LISTED_MAX],
        agent_id=agent_id,
        whole=_estimate_rate("all", finished),
        corrected=_correct_rate(finished, [probe for probe in log.probes if agent_id in (None, probe.agent_id)]),
        agents=_estimate_rates_by(finished, lambda job: job.event.agent_id),
        topics=_estimate_rates_by(finished, lambda job: job.event.topic),
        strata=_estimate_rates_by(finished, lambda job: job.event.stratum),
        judged_share=round(sum(job.judged for job in finished) / samples, 4) if samples else None,
        detection=[_compute_detection(stratum, rate) for stratum, rate in rates.items()],
        errors_count=len(wrong),
        errors=wrong[:LISTED_MAX],
        errors_by_class=rank_counts(Counter(job.error_class or UNNAMED for job in wrong)),
        errors_by_severity=rank_counts(Counter(job.severity or UNNAMED for job in wrong)),
        waiting_count=len(waiting),
        waiting_overdue=sum(job.overdue > 0 for job in waiting),
        waiting=waiting[:LISTED_MAX],
        evidence=_build_evidence(log, control, period, finished),
    )


# --- rates


def _estimate_rates_by(finished: Sequence[FinishedJob], group_by: Callable[[FinishedJob], str]) -> list[ErrorRate]:
    groups: defaultdict[str, list[FinishedJob]] = defaultdict(list)
    for job in finished:
        groups[group_by(job)].append(job)
    return [_estimate_rate(name, jobs) for name, jobs in sorted(groups.items())]


def _count_strata(finished: Sequence[FinishedJob]) -> list[tuple[Decimal, StratumCounts]]:
    by_probability: defaultdict[Decimal, list[FinishedJob]] = defaultdict(list)
    for job in finished:
        by_probability[job.probability].append(job)
    return [(probability, _count_sample(group)) for probability, group in sorted(by_probability.items())]


def _correct_rate(finished: Sequence[FinishedJob], probes: Sequence[ProbeRevealed]) -> CorrectedRate | None:
    if not probes:
        return None
    caught = sum(bool(probe.caught) for probe in probes)
    found = correct_for_misses(_count_strata(finished), caught, len(probes), CONFIDENCE)
    rate = None if found.rate is None else float(found.rate)
    return CorrectedRate(probes=len(probes), caught=caught, rate=rate, low=float(found.low), high=float(found.high))


def _estimate_rate(name: str, finished: Sequence[FinishedJob]) -> ErrorRate:
    estimated = estimate_error_rate(_count_strata(finished), CONFIDENCE)
    return ErrorRate(
        name=name,
        jobs=estimated.population,
        mandatory=sum(job.event.mandatory for job in finished),
        drawn=sum(job.event.drawn for job in finished),
        judged=estimated.judged,
        waiting=estimated.waiting,
        wrong=estimated.wrong,
        harmful=sum(job.harmful for job in finished),
        rate=None if estimated.rate is None else float(estimated.rate),
        low=float(estimated.low),
        high=float(estimated.high),
    )


def _count_sample(finished: Sequence[FinishedJob]) -> StratumCounts:
    return StratumCounts(
        population=len(finished),
        judged=sum(job.judged for job in finished),
        wrong=sum(job.wrong for job in finished),
        waiting=sum(job.waiting for job in finished),
    )


def _compute_current_rates(
    terms: AuditTerms | None, scale: Decimal, finished: Sequence[FinishedJob]
) -> dict[str, Decimal]:
    """Return the current sampling rate of each stratum.

    The active policy gives the rate. A stratum that the policy does not name gets the rate of its last job.
    """
    rates: dict[str, Decimal] = {}
    for job in finished:
        if job.event.mandatory:
            continue
        # In epoch 0 there is no sampling key, so every job is sampled. That rate of 1 must not replace a real rate.
        had_sampling_key = job.event.epoch != 0
        if had_sampling_key or job.event.stratum not in rates:
            rates[job.event.stratum] = job.probability
    if terms is None:
        return dict(sorted(rates.items()))
    if not terms.stratified:
        rates[UNIFORM_STRATUM] = terms.compute_probability(Decimal(1), scale)
    else:
        rates.update({tag: terms.compute_probability(weight, scale) for tag, weight in terms.weights.items()})
        rates[OTHER_STRATUM] = terms.compute_probability(Decimal(1), scale)
    return dict(sorted(rates.items()))


def _compute_detection(stratum: str, rate: Decimal) -> Detection:
    jobs_by_defect = {
        str(float(defect)): count_actions_to_detect(defect, Fraction(rate), CONFIDENCE) for defect in DEFECTS
    }
    return Detection(stratum=stratum, rate=float(rate), jobs_by_defect=jobs_by_defect)


# --- single jobs


def _to_wrong_job(job: FinishedJob) -> WrongJob:
    finding, event = job.finding, job.event
    assert finding is not None
    return WrongJob(
        at_ms=finding.at_ms,
        ended_at_ms=event.at_ms,
        job_id=event.job_id,
        agent_id=event.agent_id,
        topic=event.topic,
        stratum=event.stratum,
        finding=finding.finding,
        error_class=finding.error_class,
        severity=finding.severity,
        note=finding.note,
        by=finding.by,
    )


def _to_unreviewed_job(job: FinishedJob, newest_ms: int) -> UnreviewedJob:
    event = job.event
    return UnreviewedJob(
        request_id=event.request_id,
        job_id=event.job_id,
        agent_id=event.agent_id,
        topic=event.topic,
        queue=event.queue,
        ended_at_ms=event.at_ms,
        waited_ms=max(0, newest_ms - event.at_ms),
        overdue=job.overdue,
    )


def _collect_break_glass(
    log: AuditLog, control: ControlSummary, period: tuple[int, int], agent_id: str | None
) -> list[BreakGlassUse]:
    """Collect emergency access that was active in the period, or allowed a job in it, with all its jobs.

    A command that the gates did not accept is only included if a decision refers to it.
    """
    from_ms, to_ms = period
    uses = []
    for command_id in sorted({*control.break_glass_commands, *log.break_glass_jobs}):
        access = control.break_glass_commands.get(command_id)
        jobs = log.break_glass_jobs.get(command_id, [])
        in_period = (
            access is not None and access.accepted and (access.at_ms or 0) < to_ms and (access.until_ms or 0) > from_ms
        )
        if in_period or any(from_ms <= job.at_ms < to_ms for job in jobs):
            selected_jobs = [job for job in jobs if agent_id in (None, job.agent_id)]
            uses.append(_build_break_glass_use(command_id, access, selected_jobs))
    return sorted(uses, key=lambda use: (use.at_ms or 0, use.command_id))


def _build_break_glass_use(
    command_id: str, access: BreakGlassCommand | None, jobs: list[BreakGlassJob]
) -> BreakGlassUse:
    placeholder = BreakGlassCommand(
        command_id=command_id, by=UNKNOWN, scope=UNKNOWN, reason="the command is not in the log any more"
    )
    return BreakGlassUse(**msgspec.structs.asdict(access or placeholder), jobs_count=len(jobs), jobs=jobs[:LISTED_MAX])


def _build_evidence(
    log: AuditLog, control: ControlSummary, period: tuple[int, int], finished: Sequence[FinishedJob]
) -> ReportEvidence:
    jobs = Counter(job.event.epoch for job in finished)
    samples = Counter(job.event.epoch for job in finished if job.event.drawn)
    from_ms, to_ms = period
    epochs = [
        EpochUse(epoch=epoch, jobs=jobs[number], drawn=samples[number])
        for number, epoch in sorted(control.epochs.items())
        if jobs[number] or from_ms <= epoch.began_at_ms < to_ms
    ]
    return ReportEvidence(
        from_ms=from_ms,
        to_ms=to_ms,
        newest_ms=log.newest_ms,
        records=log.records,
        ends=log.ends,
        control_offset=control.offset,
        commands=control.commands,
        commands_refused=control.refused,
        policy_snapshot=control.snapshot,
        policy_digest=control.digest,
        epochs=epochs,
        without_key=jobs[0],
    )
