"""`sluicegate audit report`: how often finished jobs were wrong, from the samples that people have judged."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Final

import msgspec
import typer

from sluicegate.admin.reporter import LINES_MAX
from sluicegate.cli import output
from sluicegate.cli.configuration import settings
from sluicegate.cli.log.since import newest_of, period_of, read_back, tenant_of
from sluicegate.cli.output import JOB, Columns, Output
from sluicegate.cli.policy.loading import whole_answer
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import at_least, at_most, counted, percent, when

if TYPE_CHECKING:
    from sluicegate.processors.reports.audit import AuditReport, Rate
    from sluicegate.processors.reports.confidence import Calibration, ConfidenceReport
    from sluicegate.streams.keys.identity import Ed25519Verifier


def report_errors(out: Output, since: str, agent: str, log: Path | None, html: Path | None) -> None:
    """Print the report, and write its page. Exits 1 when no job finished in that time."""
    with whole_answer(out):
        found = _report(out, since, agent, log)
        page = _page(html, found, log) if html is not None and found.whole.jobs else None
    out.result({"ok": found.whole.jobs > 0, "page": page, **msgspec.to_builtins(found)})
    say_report(out, found)
    if not found.whole.jobs:
        out.note(_remedy(found, html))
        raise typer.Exit(output.NEGATIVE)
    if page is not None:
        out.say(f"wrote {escape_line(page)}")
    else:
        out.next(f"sluicegate audit report --since {since} --html report.html")


def _report(out: Output, since: str, agent: str, log: Path | None) -> AuditReport:
    from sluicegate.processors.reports.audit import report_of_log
    from sluicegate.processors.reports.samples import NEEDED

    period_of(since, 0)  # refuse a bad period before reading the log
    operators, tenant = _operators(), tenant_of(log)
    codec, records = read_back(out, log, NEEDED)
    with out.working("counting"):
        whole = period_of(since, newest_of(records))
        return report_of_log(records, codec, tenant, operators, whole, agent or None)


def _operators() -> dict[str, Ed25519Verifier]:
    """The trusted operators. Raises BadInput without any: the report would then miss all emergency access."""
    from sluicegate.streams.keys.folder import keys_dir, trusted_operators

    found = settings()
    operators = trusted_operators(found)
    if not operators:
        raise BadInput(f"`{keys_dir(found)}` trusts no operator; copy `operators.json` of the gate there")
    return operators


def _page(file: Path, found: AuditReport, log: Path | None) -> str:
    from sluicegate.cli.audit.page import page_of

    text = page_of(found, source="the log" if log is None else f"the copy {log.name}", tenant=tenant_of(log))
    try:
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise BadInput(f"`{file}` cannot be written: {reason}; give another file") from None
    return str(file)


def _remedy(found: AuditReport, html: Path | None) -> str:
    whose = "" if found.agent_id is None else f" of agent `{escape_line(found.agent_id)}`"
    unwritten = "" if html is None else "; no page was written"
    return f"no audited job{whose} finished in this time{unwritten}; try a longer --since, or publish an `audit` policy"


_UNITS: Final = ((86_400_000, "day"), (3_600_000, "hour"), (60_000, "minute"))
RATES: Final[Columns] = {
    **{name: name for name in ("name", "jobs", "drawn", "judged", "waiting", "wrong", "harmful")},
    "error rate": lambda each: "none found" if each.rate == 0 else percent(each.rate),
    "at 95 % confidence": lambda each: f"{at_least(each.low)} to {at_most(each.high)}",
}
ERROR: Final = {**JOB, "finding": "finding", "class": "error_class", "severity": "severity", "note": "note", "by": "by"}
WAITING: Final = {**JOB, "time": "ended_at_ms", "queue": "queue", "times overdue": "overdue"}


def say_report(out: Output, found: AuditReport) -> None:
    """What ran without a person first, then error rates, errors and open samples. The page and --json have more."""
    timed_out = {**JOB, "approved by": "by"}
    out.listed("approved by time-out, without a person", found.timed_out_count, found.timed_out, timed_out)
    out.say(f"emergency access: {found.break_glass_count}")
    for glass in found.break_glass:
        whose = f"{escape_line(glass.scope)} by {escape_line(glass.by)}, {when(glass.at_ms)} to {when(glass.until_ms)}"
        void = "" if glass.counted else " (NOT accepted by the gates; run `sluicegate verify`)"
        reviewed: Columns = {**JOB, "review": lambda each: REVIEWED[each.review]}
        title = f"EMERGENCY ACCESS to {whose}: {escape_line(glass.reason)}{void}; jobs"
        out.listed(title, glass.jobs_count, glass.jobs, reviewed)
    whose = "" if found.agent_id is None else f" of agent {escape_line(found.agent_id)}"
    out.say(f"\nfrom {when(found.evidence.from_ms)} to before {when(found.evidence.to_ms)}:")
    out.say(f"{counted(found.whole.jobs, 'finished job')}{whose}: {meaning(found.whole)}")
    if not found.whole.jobs:
        return
    if caution(found.whole):
        out.say(f"note: {caution(found.whole)}")
    for noun, rates in (("agents", found.agents), ("topics", found.topics), ("strata", found.strata)):
        out.listed(noun, len(rates), rates, RATES)
    out.listed("errors", found.errors_count, found.errors, ERROR)
    out.listed("open samples", found.waiting_count, found.waiting, WAITING)


def lasted(span_ms: int) -> str:
    """A span in its largest whole unit: `3 days`."""
    for unit_ms, noun in _UNITS:
        if span_ms >= unit_ms:
            return counted(span_ms // unit_ms, noun)
    return "less than a minute"


def meaning(rate: Rate) -> str:
    """What a rate means. No error in a sample is an upper bound, not a proof."""
    if rate.jobs == 0:
        return "no job finished"
    if rate.rate is None:
        why = f"{counted(rate.waiting, 'sample')} still open" if rate.waiting else "none was drawn"
        return f"unknown: no sample has been judged ({why})"
    reach = f"at least {at_least(rate.low)} and at most {at_most(rate.high)} at 95 %"
    if rate.wrong == 0:
        return f"none found; at most {at_most(rate.high)} at 95 %"
    return f"an estimated {percent(rate.rate)} were wrong or harmful; {reach}"


def caution(rate: Rate) -> str:
    """How open samples affect the numbers; empty if there are none."""
    if not rate.waiting or rate.rate is None:
        return ""
    return (
        f"{counted(rate.waiting, 'sample')} still open: the lower bound counts them as correct, the upper bound as "
        "wrong, and the estimate leaves them out"
    )


REVIEWED: Final = {
    "approved": "right to run",
    "denied": "WRONG to run",
    "expired": "review EXPIRED",
    "withdrawn": "review withdrawn",
    "open": "review OPEN",
    "nobody_asked": "no review",
}
"""The review of a job that ran during emergency access."""


def report_confidence(out: Output, since: str, agent: str, log: Path | None) -> None:
    """Print stated confidence against outcomes, by agent and topic. Exits 1 when no finished job stated one."""
    with whole_answer(out):
        found = _confidence(out, since, agent, log)
    out.result({"ok": found.whole.jobs > 0, **msgspec.to_builtins(found)})
    if not found.whole.jobs:
        out.say(f"no finished job stated a confidence; {counted(found.silent, 'job')} stated none")
        out.note("try a longer --since, or let agents state `confidence` with their intents")
        raise typer.Exit(output.NEGATIVE)
    say_confidence(out, found)


def _confidence(out: Output, since: str, agent: str, log: Path | None) -> ConfidenceReport:
    from sluicegate.processors.reports.confidence import report_of_log
    from sluicegate.streams.contract.topics import AUDITS

    period_of(since, 0)  # refuse a bad period before reading the log
    codec, records = read_back(out, log, (AUDITS,))
    with out.working("counting"):
        return report_of_log(records, codec, period_of(since, newest_of(records)), agent or None)


def say_confidence(out: Output, found: ConfidenceReport) -> None:
    """Each agent and topic, then what rules with `confidence_below` would have done."""
    whole = found.whole
    begins = when(found.from_ms) if found.from_ms else "the beginning of the log"
    out.say(
        f"{counted(whole.jobs, 'finished job')} with a stated confidence, from {begins} to before {when(found.to_ms)}; "
        f"{whole.labelled} labelled, {counted(whole.errors, 'error')}; {found.silent} stated none"
    )
    out.say("labelled: the job failed, its audit was answered, or a person approved it and no error was found")
    for group in found.groups[:LINES_MAX]:
        _say_group(out, group, found.labels_min)
    out.more(len(found.groups), LINES_MAX)
    _say_too_few(out, whole, found.labels_min)
    title = "\nwhat a rule `confidence_below: t` would have held, and the errors it would have missed"
    out.listed(title, len(whole.thresholds), whole.thresholds, THRESHOLDS)
    out.say("errors found by sampling are weighted by 1 / sampling rate; unlabelled jobs count only as held")
    out.say("confidence is only the agent's claim: use it to hold more jobs, never fewer")


def _say_group(out: Output, group: Calibration, labels_min: int) -> None:
    brier = "no Brier score" if group.brier is None else f"Brier score {group.brier:.4f} (0 is best)"
    counts = f"{group.labelled} of {counted(group.jobs, 'job')} labelled, {counted(group.errors, 'error')}"
    out.say(f"\n{escape_line(group.agent_id or '')} on {escape_line(group.topic or '')}: {counts}, {brier}")
    _say_too_few(out, group, labels_min)
    out.listed("by stated confidence", len(group.bins), group.bins, BINS)


def _say_too_few(out: Output, group: Calibration, labels_min: int) -> None:
    if group.too_few:
        out.say(f"too few labels: {group.labelled}, at least {labels_min} are needed")


BINS: Final[Columns] = {
    "confidence": lambda each: f"{each.from_confidence:g} to {each.to_confidence:g}",
    "jobs": "jobs",
    "labelled": "labelled",
    "errors": "errors",
    "error rate": lambda each: percent(each.error_rate, 1),
    "at 95 % confidence": lambda each: f"{at_least(each.low, 1)} to {at_most(each.high, 1)}",
    "mean confidence": lambda each: None if each.confidence_mean is None else f"{each.confidence_mean:.3f}",
    "gap": lambda each: None if each.gap is None else f"{each.gap:+.3f}",
}
THRESHOLDS: Final[Columns] = {
    "t": lambda each: f"{each.below:g}",
    "held": "held",
    "share held": lambda each: percent(each.held_share, 1),
    "errors missed": "missed",
    "share of errors missed": lambda each: percent(each.missed_share, 1),
}
