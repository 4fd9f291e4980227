"""Load and print the two reports of `sluicegate audit report`.

The *error report* estimates how often finished jobs were wrong, from the sampled jobs that people have judged. It also
lists what ran without a person's approval. The *confidence report* (--confidence) compares the confidence that agents
stated with the outcomes of their jobs.

`processors/reports/audit.py` and `processors/reports/confidence.py` compute the numbers.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import typer

from sluicegate.admin.report_wording import REVIEW_TEXTS, describe_correction, describe_open_samples, describe_rate
from sluicegate.admin.reporter import LINES_MAX
from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.log.since import find_newest_ms, parse_period, read_tenant, read_topics
from sluicegate.cli.output import JOB_COLUMNS, Columns, Output
from sluicegate.cli.policy.loading import errors_as_json
from sluicegate.schemas.errors import BadInput
from sluicegate.text.formatting import (
    format_count,
    format_lower_bound,
    format_percent,
    format_time,
    format_upper_bound,
)
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.processors.reports.audit import AuditReport
    from sluicegate.processors.reports.confidence import Calibration, ConfidenceReport
    from sluicegate.streams.keys.identity import Ed25519Verifier


def report_errors(out: Output, since: str, agent: str, log: Path | None, html: Path | None) -> None:
    """Print the error report, and write it to ``html`` if given. Exits 1 if no job finished in the period."""
    with errors_as_json(out):
        report = _load_error_report(out, since, agent, log)
        html_path = _write_html(html, report, log) if html is not None and report.whole.jobs else None
    out.print_json({"ok": report.whole.jobs > 0, "page": html_path, **msgspec.to_builtins(report)})
    print_error_report(out, report)
    if not report.whole.jobs:
        out.note(_explain_empty_report(report, html))
        raise typer.Exit(output.NEGATIVE)
    if html_path is not None:
        out.say(f"wrote {escape_line(html_path)}")
    else:
        out.suggest(f"sluicegate audit report --since {since} --html report.html")


def _load_error_report(out: Output, since: str, agent: str, log: Path | None) -> AuditReport:
    from sluicegate.processors.reports.audit import build_audit_report
    from sluicegate.processors.reports.samples import REQUIRED_TOPICS

    parse_period(since, 0)  # refuse a bad period before reading the log
    operators, tenant = _load_operators(), read_tenant(log)
    codec, records = read_topics(out, log, REQUIRED_TOPICS, since)
    with out.track("counting", records.count_all()) as progress:
        period = parse_period(since, find_newest_ms(records))
        return build_audit_report(progress.count(records), codec, tenant, operators, period, agent or None)


def _load_operators() -> dict[str, Ed25519Verifier]:
    """Return the trusted operators. Raises BadInput if there are none: the report would miss all emergency access."""
    from sluicegate.streams.keys.folder import get_keys_dir, load_trusted_operators

    settings = load_settings()
    operators = load_trusted_operators(settings)
    if not operators:
        raise BadInput(
            f"`{get_keys_dir(settings)}` lists no trusted operator; copy `operators.json` from the gate's host into "
            "that folder"
        )
    return operators


def _write_html(file: Path, report: AuditReport, log: Path | None) -> str:
    from sluicegate.admin.report_html import render_report

    text = render_report(report, source="the log" if log is None else f"the copy {log.name}", tenant=read_tenant(log))
    try:
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise BadInput(f"`{file}` cannot be written: {reason}; give another file") from None
    return str(file)


def _explain_empty_report(report: AuditReport, html: Path | None) -> str:
    agent = "" if report.agent_id is None else f" of agent `{escape_line(report.agent_id)}`"
    unwritten = "" if html is None else "; no page was written"
    return (
        f"no audited job{agent} finished in this period{unwritten}; try a longer --since, or publish an `audit` policy"
    )


RATE_COLUMNS: Final[Columns] = {
    **{name: name for name in ("name", "jobs", "drawn", "judged", "waiting", "wrong", "harmful")},
    "error rate": lambda row: "none found" if row.rate == 0 else format_percent(row.rate),
    "at 95 % confidence": lambda row: f"{format_lower_bound(row.low)} to {format_upper_bound(row.high)}",
}
ERROR_COLUMNS: Final = {
    **JOB_COLUMNS,
    "finding": "finding",
    "class": "error_class",
    "severity": "severity",
    "note": "note",
    "by": "by",
}
OPEN_SAMPLE_COLUMNS: Final = {**JOB_COLUMNS, "time": "ended_at_ms", "queue": "queue", "times overdue": "overdue"}


def print_error_report(out: Output, report: AuditReport) -> None:
    """Print what ran without approval, then error rates, errors and open samples.

    The HTML page and --json have more.
    """
    timed_out = {**JOB_COLUMNS, "approved by": "by"}
    out.print_list("approved by time-out, without a person", report.timed_out_count, report.timed_out, timed_out)
    out.say(f"emergency access: {report.break_glass_count}")
    for access in report.break_glass:
        subject = (
            f"{escape_line(access.scope)} by {escape_line(access.by)}, {format_time(access.at_ms)} to "
            f"{format_time(access.until_ms)}"
        )
        not_accepted = "" if access.accepted else " (NOT accepted by the gates; run `sluicegate verify`)"
        columns: Columns = {**JOB_COLUMNS, "review": lambda job: REVIEW_TEXTS[job.review]}
        title = f"EMERGENCY ACCESS to {subject}: {escape_line(access.reason)}{not_accepted}; jobs"
        out.print_list(title, access.jobs_count, access.jobs, columns)
    subject = "" if report.agent_id is None else f" of agent {escape_line(report.agent_id)}"
    out.say(f"\nfrom {format_time(report.evidence.from_ms)} to before {format_time(report.evidence.to_ms)}:")
    out.say(f"{format_count(report.whole.jobs, 'finished job')}{subject}: {describe_rate(report.whole)}")
    if not report.whole.jobs:
        return
    if describe_open_samples(report.whole):
        out.say(f"note: {describe_open_samples(report.whole)}")
    out.say(describe_correction(report.corrected))
    for noun, rates in (("agents", report.agents), ("topics", report.topics), ("strata", report.strata)):
        out.print_list(noun, len(rates), rates, RATE_COLUMNS)
    out.print_list("errors", report.errors_count, report.errors, ERROR_COLUMNS)
    out.print_list("open samples", report.waiting_count, report.waiting, OPEN_SAMPLE_COLUMNS)


def report_confidence(out: Output, since: str, agent: str, log: Path | None) -> None:
    """Print stated confidence against outcomes, by agent and topic. Exits 1 when no finished job stated one."""
    with errors_as_json(out):
        report = _load_confidence_report(out, since, agent, log)
    out.print_json({"ok": report.whole.jobs > 0, **msgspec.to_builtins(report)})
    if not report.whole.jobs and not report.without_confidence:
        out.say("no audited job finished in this period")
        out.note("the report covers only jobs whose policy has an `audit` section; add one, or try a longer --since")
        raise typer.Exit(output.NEGATIVE)
    if not report.whole.jobs:
        out.say(f"no finished job stated a confidence; {format_count(report.without_confidence, 'job')} stated none")
        out.note("try a longer --since, or let agents state `confidence` with their intents")
        raise typer.Exit(output.NEGATIVE)
    print_confidence(out, report)


def _load_confidence_report(out: Output, since: str, agent: str, log: Path | None) -> ConfidenceReport:
    from sluicegate.processors.reports.confidence import build_confidence_report
    from sluicegate.streams.contract.topics import AUDITS

    parse_period(since, 0)  # refuse a bad period before reading the log
    codec, records = read_topics(out, log, (AUDITS,), since)
    with out.track("counting", records.count_all()) as progress:
        period = parse_period(since, find_newest_ms(records))
        return build_confidence_report(progress.count(records), codec, period, agent or None)


def print_confidence(out: Output, report: ConfidenceReport) -> None:
    """Print each agent and topic, then what rules with `confidence_below` would have done."""
    total = report.whole
    begins = format_time(report.from_ms) if report.from_ms else "the beginning of the log"
    out.say(
        f"{format_count(total.jobs, 'finished job')} with a stated confidence, from {begins} to before "
        f"{format_time(report.to_ms)}; "
        f"{total.labelled} labelled, {format_count(total.errors, 'error')}; {report.without_confidence} stated none"
    )
    out.say("labelled: the job failed, its audit was answered, or a person approved it and no error was found")
    for group in report.groups[:LINES_MAX]:
        _print_group(out, group, report.labels_min)
    out.print_omitted(len(report.groups), LINES_MAX)
    _print_too_few_labels(out, total, report.labels_min)
    title = "\nwhat a rule `confidence_below: t` would have held, and the errors it would have missed"
    out.print_list(title, len(total.thresholds), total.thresholds, THRESHOLD_COLUMNS)
    out.say("errors found by sampling are weighted by 1 / sampling rate; unlabelled jobs count only as held")
    out.say("confidence is only the agent's claim: use it to hold more jobs, never fewer")


def _print_group(out: Output, group: Calibration, labels_min: int) -> None:
    brier = "no Brier score" if group.brier is None else f"Brier score {group.brier:.4f} (0 is best)"
    counts = f"{group.labelled} of {format_count(group.jobs, 'job')} labelled, {format_count(group.errors, 'error')}"
    out.say(f"\n{escape_line(group.agent_id or '')} on {escape_line(group.topic or '')}: {counts}, {brier}")
    _print_too_few_labels(out, group, labels_min)
    out.print_list("by stated confidence", len(group.bins), group.bins, BIN_COLUMNS)


def _print_too_few_labels(out: Output, group: Calibration, labels_min: int) -> None:
    if group.too_few:
        out.say(f"too few labels: {group.labelled}, at least {labels_min} are needed")


BIN_COLUMNS: Final[Columns] = {
    "confidence": lambda row: f"{row.from_confidence:g} to {row.to_confidence:g}",
    "jobs": "jobs",
    "labelled": "labelled",
    "errors": "errors",
    "error rate": lambda row: format_percent(row.error_rate, 1),
    "at 95 % confidence": lambda row: f"{format_lower_bound(row.low, 1)} to {format_upper_bound(row.high, 1)}",
    "mean confidence": lambda row: None if row.confidence_mean is None else f"{row.confidence_mean:.3f}",
    "gap": lambda row: None if row.gap is None else f"{row.gap:+.3f}",
}
THRESHOLD_COLUMNS: Final[Columns] = {
    "t": lambda row: f"{row.below:g}",
    "held": "held",
    "share held": lambda row: format_percent(row.held_share, 1),
    "errors missed": "missed",
    "share of errors missed": lambda row: format_percent(row.missed_share, 1),
}
