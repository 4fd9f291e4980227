"""The report of `sluicegate policy impact` as text: emergency access first, then shares, then each wider decision."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from sluicegate.cli.output import JOB, Columns, Output
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import counted, when

if TYPE_CHECKING:
    from sluicegate.processors.reports.impact import Change, Report, Side

DECISIONS: Final = ("ALLOW", "ALLOW_WITH_CONSTRAINTS", "REQUIRE_APPROVAL", "DENY", "REFUSED")
EMERGENCY: Final = {**JOB, "by": "by", "reason": "reason", "review": "review", "new decision": "after"}
WIDENED: Final[Columns] = {
    **JOB,
    "decision": lambda each: each.before if each.before == each.after else f"{each.before} -> {each.after}",
    "looser limits": lambda each: ", ".join(each.loosened),
    "rules": lambda each: f"{', '.join(each.rules_before)} -> {', '.join(each.rules_after)}",
    "people said": lambda each: each.asked.replace("_", " "),
}


def say_report(out: Output, report: Report, *, recorded: bool) -> None:
    """The whole report. ``recorded`` says that the intents came from a file, which holds no results."""
    if report.break_glass_count:
        out.listed("EMERGENCY ACCESS", report.break_glass_count, report.break_glass, EMERGENCY)
    span = "" if report.from_ms is None else f", {when(report.from_ms)} to {when(report.to_ms)}"
    counts = f"{counted(report.intents, 'intent')} of {counted(report.agents, 'agent')}"
    out.say(f"{report.policy_snapshot} on {counts}{span}")
    for why, count in report.skipped.items():
        out.say(f"skipped {count}: {escape_line(why)}")
    for note in _notes(report, recorded):
        out.say(f"note: {note}")
    _say_sides(out, report)
    held: dict[str, Any] = {"rule": "rule", "after": lambda each: _share(each.share_after, each.place)}
    if report.before is not None:
        held["before"] = lambda each: f"{each.share_before:.1%}"
    out.listed("rules that hold jobs", len(report.held_rules), report.held_rules, held)
    if topics := list(report.held_topics.items()):
        out.listed("held topics", len(topics), topics, {"topic": lambda each: each[0], "intents": lambda each: each[1]})
    if report.refused:
        refused = {"agent": "agent_id", "intents": "intents", "reason": "why"}
        out.listed("refused agents", len(report.refused), report.refused, refused)
    if report.before is not None:
        if report.new:
            out.say(f"without an earlier decision: {report.new}")
        say_widened(out, report.widened_count, report.widened)
        tightened = list(report.tightened.items())
        rules: dict[str, Any] = {"rule": lambda each: each[0], "intents": lambda each: each[1]}
        out.listed("allowed less", report.tightened_count, tightened, rules)
        out.say(f"no longer wait for approval: {counts_text(report.newly_spared)}")
        out.say(f"now wait for approval: {counts_text(report.newly_asked)}")


def _notes(report: Report, recorded: bool) -> list[str]:
    notes = []
    if report.enrols_nobody and report.intents:
        notes.append("the policies name no agent, so the gate would refuse everything; judged as if it accepted all")
    if recorded:
        notes.append("a file holds no results, so every action counts as a first time and no anomaly is known")
    if report.without_time:
        notes.append(f"{counted(report.without_time, 'intent')} without a time, each judged as the agent's first")
    if report.only_observed:
        notes.append(f"{counted(report.only_observed, 'intent')} would be held or denied if every rule was enforced")
    return notes


def _say_sides(out: Output, report: Report) -> None:
    sides = {name: side for name, side in (("before", report.before), ("after", report.after)) if side is not None}
    rows: list[list[object]] = [
        ["held", *[_share(each.held_share, each.held_place) for each in sides.values()]],
        ["requests an hour", *[each.requests_per_hour_mean for each in sides.values()]],
        ["busiest hour", *[_busiest(each) for each in sides.values()]],
    ]
    for word in DECISIONS:
        counts = [each.decisions.get(word, 0) for each in sides.values()]
        if any(counts):
            rows.append([word, *counts])
    out.table(["", *sides], rows)


def say_widened(out: Output, count: int, widened: list[Change]) -> None:
    """The decisions that would allow more than before."""
    out.listed("allowed more", count, widened, WIDENED)


def _share(share: float, place: str) -> str:
    return f"{share:.1%} ({place} 5 to 10 %)"


def _busiest(side: Side) -> str | None:
    if side.requests_busiest_hour is None or side.busiest_hour_ms is None:
        return None if side.requests_busiest_hour is None else str(side.requests_busiest_hour)
    return f"{side.requests_busiest_hour} at {when(side.busiest_hour_ms)}"


def counts_text(counts: Mapping[str, int]) -> str:
    """How many intents, and of which kinds."""
    parts = [f"{count} {name.replace('_', ' ')}" for name, count in counts.items() if name != "intents" and count]
    return f"{counts['intents']}" + (f" ({', '.join(parts)})" if parts else "")
