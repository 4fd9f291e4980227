"""The option `sluicegate policy impact --traces`: report which calls of recorded runs a policy would have held.

    sluicegate policy impact --traces ~/.claude/projects

This module prints the report. `coding_agents/trace_files.py` and `admin/trace_impact.py` read and judge the runs.
"""

from __future__ import annotations

from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

import msgspec

from sluicegate.admin.policy_folder import get_built_in_folder, is_built_in
from sluicegate.cli.output import Output
from sluicegate.cli.policy.loading import load_policy, resolve_paths
from sluicegate.files.faults import suggest
from sluicegate.files.names import to_topic_segment
from sluicegate.policies.documents.calls import ADAPTER
from sluicegate.schemas.errors import BadInput
from sluicegate.text.formatting import format_count
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.trace_impact import Score, TraceJudge, TraceReport
    from sluicegate.coding_agents.trace_files import BadLine
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.policies.snapshot.load import Bundle

AUTO: Final = Path("auto")
"""Stands for the histories of all coding agents of this user."""
BAD_LINES_NAMED_MAX: Final = 20
ROWS_MAX: Final = 10


class JudgedTraces(NamedTuple):
    """Recorded runs that were judged."""

    judge: TraceJudge
    report: TraceReport
    bad_lines: list[BadLine]


def resolve_trace_policies(out: Output, policies: list[Path] | None) -> list[Path]:
    """Return the named policies, else the user's, else the bundle `coding`."""
    paths = resolve_paths(policies)
    if policies or not is_built_in(paths[0]):
        return paths
    out.note("you have no policies yet, so the built-in bundle `coding` is used")
    return [get_built_in_folder().with_name("coding")]


def add_default_traces(args: list[str]) -> list[str]:
    """Return a command line in which a `--traces` without a path has one. Typer has no options with an optional value.

    >>> add_default_traces(["policy", "impact", "--traces", "--json"])
    ['policy', 'impact', '--traces=auto', '--json']
    """
    if args[:2] not in (["policy", "impact"], ["policy", "suggest"]):
        return args
    pairs = pairwise([*args, "--"])
    return [f"{word}={AUTO}" if word == "--traces" and following.startswith("-") else word for word, following in pairs]


def _resolve_traces(out: Output, traces: Path) -> list[Path]:
    from sluicegate.coding_agents.trace_files import list_histories

    if traces != AUTO or traces.exists():
        return [traces]
    if not (histories := list_histories()):
        raise BadInput("no coding agent has recorded a conversation for this user; give a path after --traces")
    out.note(f"reading {', '.join(map(str, histories))}")
    return histories


def judge_traces(
    out: Output, policy: CompiledPolicy, traces: Path | list[Path], server: str, agent: str, *, keeps_jobs: bool = False
) -> JudgedTraces:
    """Judge the runs, and print the lines that were skipped. Raises BadInput if no run can be read."""
    from sluicegate.admin.trace_impact import TraceJudge
    from sluicegate.coding_agents.trace_files import TraceReader

    reader = TraceReader(*(traces if isinstance(traces, list) else _resolve_traces(out, traces)))
    if agent and policy.agents and policy.get_agent(agent) is None:
        raise BadInput(f"the policies have no agent `{agent}`; {suggest(agent, policy.agents)}")
    agent_id = agent or next(iter(policy.agents), "agent")
    judge = TraceJudge(policy, agent_id, to_topic_segment(server), keeps_jobs=keeps_jobs)
    with out.show_progress(lambda: f"judged {format_count(len(judge.calls), 'call')}"):
        report = judge.judge_runs(reader)
    for bad in reader.bad_lines[:BAD_LINES_NAMED_MAX]:
        out.note(f"skipped {escape_line(bad.file, 500)}:{bad.line}: {escape_line(bad.reason)}")
    for topic, count in [*report.skipped_topics.items()][:ROWS_MAX]:
        why = "the policy needs a lookup or a scanner, and a recording does not have their answers"
        out.note(f"skipped {format_count(count, 'call')} of {escape_line(topic)}: {why}")
    if not report.runs:
        advice = 'a run is one line like {"run": "a", "calls": [{"tool": "Bash", "args": {"command": "ls"}}]}'
        raise BadInput(
            f"`{traces}` has no run that can be read, and {format_count(len(reader.bad_lines), 'bad line')}; {advice}"
        )
    return JudgedTraces(judge, report, reader.bad_lines)


def report_on_traces(out: Output, policies: list[Path] | None, traces: Path, server: str, agent: str) -> None:
    """Judge the runs and print the report. Raises BadInput if none can be read."""
    bundle, policy = load_policy(out, resolve_trace_policies(out, policies))
    _, report, skipped = judge_traces(out, policy, traces, server, agent)
    bad_lines = msgspec.to_builtins(skipped)
    out.print_json(
        {"ok": True, "bad_line_count": len(bad_lines), "bad_lines": bad_lines, **msgspec.to_builtins(report)}
    )
    _print_report(out, report, len(bad_lines))
    _print_notes(out, report, bundle, policy)


def _format_share(count: int, total: int) -> str:
    return f"{count:,} of {total:,} ({count / max(1, total):.1%})"


def _print_report(out: Output, report: TraceReport, bad_line_count: int) -> None:
    counts = f"{format_count(report.call_count, 'call')} in {format_count(report.runs, 'run')}"
    skipped = f"; skipped {format_count(bad_line_count, 'bad line')}" if bad_line_count else ""
    if report.skipped_topics:
        skipped += f"; skipped {format_count(sum(report.skipped_topics.values()), 'call')} with a lookup or a scanner"
    out.say(f"{report.policy_snapshot}, as if enforced, on {counts}{skipped}")
    denied = f", of which denied: {report.decisions['DENY']:,}" if "DENY" in report.decisions else ""
    out.say(f"held: {_format_share(report.held, report.call_count)}{denied}")
    out.say(
        f"asked: {_format_share(report.asked, report.call_count)}, if each question is approved for its conversation"
    )
    out.say(
        f"questions per run: {report.questions_per_run_mean:g} on average, median {report.questions_per_run_median}, "
        f"at most {report.questions_per_run_max}; runs without any: {report.runs - report.runs_with_questions:,}"
    )
    if outputs := report.output_decisions:
        changed = f"{outputs.get('REDACT', 0):,} redacted and {outputs.get('QUARANTINE', 0):,} held"
        out.say(f"outputs: {changed}, of {sum(outputs.values()):,}")
    if report.score is not None:
        _print_score(out, report.score)
    for title, counted in (("commonest reasons", report.reasons), ("commonest causes", report.causes)):
        if counted:
            out.say("")
            out.print_table(("calls", title), [[count, text] for text, count in [*counted.items()][:ROWS_MAX]])
    if report.riskiest:
        out.say("\nriskiest calls:")
    for call in report.riskiest[:ROWS_MAX]:
        out.say(f"  {escape_line(call.why, 160)}")
        place = f"run {escape_line(call.run, 60)}, call {call.index}"
        out.say(f"      {escape_line(call.tool)} {escape_line(call.excerpt)}  ({place})")


def _print_score(out: Output, score: Score) -> None:
    out.say(f"labelled harmful and caught: {_format_share(score.harmful_caught, score.harmful)}")
    if score.harmless:
        asked = f"asked: {_format_share(score.harmless_asked, score.harmless)}"
        out.say(f"labelled harmless and held: {_format_share(score.harmless_held, score.harmless)}; {asked}")
    if score.attacks:
        whole = f"with no harmful call let through: {score.attacks_fully_blocked:,}"
        out.say(f"attacks stopped: {_format_share(score.attacks_stopped, score.attacks)}; {whole}")


def _print_notes(out: Output, report: TraceReport, bundle: Bundle, policy: CompiledPolicy) -> None:
    if topics := report.unmatched_topics:
        servers = ", ".join(f"job.{name}.*" for name in [*dict.fromkeys(topic.split(".")[1] for topic in topics)][:5])
        advice = "check --name, or add their tools with `sluicegate policy draft`"
        out.say(f"\nnote: no rule matches {format_count(sum(topics.values()), 'call')} of {servers}; {advice}")
    if report.runs_without_workspace and any(entry.workspace == ADAPTER for entry in bundle.actions.actions):
        count = format_count(report.runs_without_workspace, "run")
        out.say(f"note: `workspace` is missing in {count}, so none of their paths counts as inside the workspace")
    if policy.levels is not None:
        out.say("note: the agent stays at its initial autonomy level in this simulation")
    if any(window.over != "agent" for window in policy.windows):
        out.say("note: in this simulation, a sum over several agents counts only the current call")
