"""Print the report of `sluicegate policy impact`: emergency access, the share of held jobs, and changed decisions."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from sluicegate.cli.output import JOB_COLUMNS, Columns, Output
from sluicegate.text.formatting import format_count, format_time
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.processors.reports.impact import ImpactReport, PolicySummary, WidenedDecision

DECISIONS: Final = ("ALLOW", "ALLOW_WITH_CONSTRAINTS", "REQUIRE_APPROVAL", "DENY", "REFUSED")
EMERGENCY_COLUMNS: Final = {**JOB_COLUMNS, "by": "by", "reason": "reason", "review": "review", "new decision": "after"}
WIDENED_COLUMNS: Final[Columns] = {
    **JOB_COLUMNS,
    "decision": lambda change: change.before if change.before == change.after else f"{change.before} -> {change.after}",
    "looser limits": lambda change: ", ".join(change.loosened),
    "rules": lambda change: f"{', '.join(change.rules_before)} -> {', '.join(change.rules_after)}",
    "people said": lambda change: change.asked.replace("_", " "),
}


def print_impact(out: Output, report: ImpactReport) -> None:
    """Print the whole report."""
    if report.break_glass_count:
        out.print_list("EMERGENCY ACCESS", report.break_glass_count, report.break_glass, EMERGENCY_COLUMNS)
    span = "" if report.from_ms is None else f", {format_time(report.from_ms)} to {format_time(report.to_ms)}"
    counts = f"{format_count(report.intents, 'intent')} of {format_count(report.agents, 'agent')}"
    out.say(f"{report.policy_snapshot} on {counts}{span}")
    for reason, count in report.skipped.items():
        out.say(f"skipped {count}: {escape_line(reason)}")
    if report.skipped and not report.intents:
        out.say("no job could be judged again, so the impact is unknown")
        return
    for note in _collect_notes(report):
        out.say(f"note: {note}")
    before, title = (None, "if enforced") if _observes_same_rules(report) else (report.before, "after")
    _print_summaries(out, {"before": before, title: report.after})
    held_columns: dict[str, Any] = {"rule": "rule"}
    if before is not None:
        held_columns["before"] = lambda rule: f"{rule.share_before:.1%}"
    held_columns[title] = lambda rule: _format_share(rule.share_after, rule.place)
    out.print_list("rules that hold jobs", len(report.held_rules), report.held_rules, held_columns)
    if topics := list(report.held_topics.items()):
        out.print_list(
            "held topics", len(topics), topics, {"topic": lambda pair: pair[0], "intents": lambda pair: pair[1]}
        )
    if report.refused:
        refused_columns = {"agent": "agent_id", "intents": "intents", "reason": "why"}
        out.print_list("refused agents", len(report.refused), report.refused, refused_columns)
    if before is not None:
        print_widened(out, report.widened_count, report.widened)
        tightened = list(report.tightened.items())
        rule_columns: dict[str, Any] = {"rule": lambda pair: pair[0], "intents": lambda pair: pair[1]}
        out.print_list("allowed less", report.tightened_count, tightened, rule_columns)
        out.say(f"no longer wait for approval: {format_counts(report.newly_spared)}")
        out.say(f"now wait for approval: {format_counts(report.newly_asked)}")


def _observes_same_rules(report: ImpactReport) -> bool:
    """Check whether the policy only observes, and decides as the earlier policy did, so there is nothing to compare."""
    has_changes = report.widened_count or report.tightened_count
    return bool(report.only_observed) and report.before == report.after and not has_changes


def _collect_notes(report: ImpactReport) -> list[str]:
    notes = []
    if report.enrols_nobody and report.intents:
        notes.append("the policies name no agent, so the gate would refuse everything; judged as if it accepted all")
    if report.only_observed:
        notes.append(
            f"{format_count(report.only_observed, 'intent')} would be held or denied if every rule was enforced"
        )
        if report.before is not None and not _observes_same_rules(report):
            notes.append("an intent that was only observed counts, before and after, as if the rules were enforced")
    return notes


def _print_summaries(out: Output, summaries: Mapping[str, PolicySummary | None]) -> None:
    sides = {name: side for name, side in summaries.items() if side is not None}
    rows: list[list[object]] = [
        ["held", *[_format_share(side.held_share, side.held_rating) for side in sides.values()]],
        ["requests an hour", *[side.requests_per_hour_mean for side in sides.values()]],
        ["busiest hour", *[_format_busiest_hour(side) for side in sides.values()]],
    ]
    for decision in DECISIONS:
        counts = [side.decisions.get(decision, 0) for side in sides.values()]
        if any(counts):
            rows.append([decision, *counts])
    out.print_table(["", *sides], rows)


def print_widened(out: Output, count: int, widened: list[WidenedDecision]) -> None:
    """Print the decisions that would allow more than before."""
    out.print_list("allowed more", count, widened, WIDENED_COLUMNS)


def _format_share(share: float, rating: str) -> str:
    return f"{share:.1%} ({rating} 5 to 10 %)"


def _format_busiest_hour(side: PolicySummary) -> str | None:
    if side.requests_busiest_hour is None:
        return None
    if side.busiest_hour_ms is None:
        return str(side.requests_busiest_hour)
    return f"{side.requests_busiest_hour} at {format_time(side.busiest_hour_ms)}"


def format_counts(counts: Mapping[str, int]) -> str:
    """Format the total in ``counts["intents"]``, followed by the other counts that are not zero.

    >>> format_counts({"intents": 5, "approved": 4, "denied": 1, "expired": 0})
    '5 (4 approved, 1 denied)'
    """
    parts = [f"{count} {name.replace('_', ' ')}" for name, count in counts.items() if name != "intents" and count]
    return f"{counts['intents']}" + (f" ({', '.join(parts)})" if parts else "")
