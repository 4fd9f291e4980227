"""The command `sluicegate policy impact`, which shows what a policy would have decided before you publish it.

    sluicegate policy impact --since 7d      # judge the intents in the log again
    sluicegate policy impact --traces PATH   # judge recorded runs of agents; see traces.py
    sluicegate policy impact --baseline      # instead, learn the baseline for anomaly scores from the log

`processors/reports/replay.py` judges the intents, and `impact_text.py` prints the report.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
import typer
from typer import Option

from sluicegate.admin.policy_folder import quote_path
from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.log.since import LOOK_BACK_MS, find_newest_ms, parse_since_ms, read_topics
from sluicegate.cli.options import JsonOption, LogOption, PoliciesOption, SinceOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.impact_text import print_impact
from sluicegate.cli.policy.loading import errors_as_json, load_policy
from sluicegate.cli.policy.traces import report_on_traces
from sluicegate.schemas.errors import BadInput
from sluicegate.text.formatting import format_count
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.processors.reports.baseline import LearnedBaseline
    from sluicegate.processors.reports.impact import ImpactReport
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.log.scratch import StoredRecords

BASELINE_FILE: Final = Path("baseline.json")
"""The name of the baseline in a folder of policies."""
TracesOption = Annotated[
    Path | None,
    Option(
        metavar="PATH",
        help="Judge recorded agent runs instead of the log. Give a file, or a folder such as ~/.claude/projects. "
        "Without a path, the histories of all your coding agents are read.",
    ),
]
NameOption = Annotated[str, Option(help="With --traces: the name to use in job topics (job.NAME.TOOL).")]
AgentOption = Annotated[
    str, Option(help="With --traces: the agent to judge the calls as. Default: the first agent in the policy.")
]
HandlingOption = Annotated[
    int | None,
    Option(
        min=1,
        metavar="SEC",
        help="Seconds that a reviewer needs for one request, to estimate the workload. Default: 240.",
    ),
]


def impact(
    *,
    policies: PoliciesOption = None,
    since: SinceOption = "",
    traces: TracesOption = None,
    name: NameOption = "coding",
    agent: AgentOption = "",
    baseline: Annotated[
        bool, Option("--baseline", help="Instead, compute the baseline for anomaly scores from the log.")
    ] = False,
    to: Annotated[Path, Option("--out", metavar="FILE", help="With --baseline: the file to write.")] = BASELINE_FILE,
    handling_sec: HandlingOption = None,
    log: LogOption = None,
    as_json: JsonOption = False,
) -> None:
    """Show what a policy would have allowed, held and denied in the past, without changing anything.

    With --traces, the command needs no Kafka, and judges the calls as if every rule were enforced.

    With --baseline, it writes a summary of what all agents usually do on each job topic. Put that file into the policy
    folder and publish it, so that new agents get an anomaly score too.

    The exit code is 1 if the policy has an error, or if no job topic has enough results for a baseline.

    Example:
        sluicegate policy impact --policies my-policies --since 7d
        sluicegate policy impact --traces ~/.claude/projects
    """
    from sluicegate.processors.reports.impact import ASSUMED_HANDLING_SEC

    out = Output(as_json)
    if traces is not None:
        with errors_as_json(out):
            if log or baseline or since:
                raise BadInput("--traces does not go with --log, --baseline or --since; remove one")
            report_on_traces(out, policies, traces, name, agent)
        return
    if baseline:
        _run_baseline(out, since, to, log)
        return
    with errors_as_json(out):
        _, policy = load_policy(out, policies)
        report = _replay_log(out, log, policy, since)
    request_sec = handling_sec or ASSUMED_HANDLING_SEC
    minutes = round(report.after.held * request_sec / 60, 1)
    out.print_json({"ok": True, **msgspec.to_builtins(report), "handling_sec": request_sec, "people_minutes": minutes})
    print_impact(out, report)
    if report.after.held:
        basis = f"one person and {request_sec:g} s each"
        if not handling_sec:
            basis += " (assumed; see --handling-sec)"
        out.say(f"reviewer minutes: {minutes:g}, for {format_count(report.after.held, 'request')} with {basis}")
    if report.only_observed:
        folder_option = f" --policies {quote_path(policies[0])}" if policies else ""
        out.suggest(f"sluicegate policy enforce{folder_option}")


def _replay_log(out: Output, log: Path | None, policy: CompiledPolicy, since: str) -> ImpactReport:
    from sluicegate.admin.verify_log import open_keyring
    from sluicegate.processors.reports.replay import compute_log_impact

    parse_since_ms(since, 0)  # refuse a bad time before reading the log
    keys = open_keyring(load_settings(), out)
    codec, records = read_for_replay(out, log, policy, since)
    with out.track("judging the log again") as progress:
        since_ms = parse_since_ms(since, find_newest_ms(records)) or 0
        return compute_log_impact(records, codec, policy, since_ms, keys, progress=progress)


def read_for_replay(out: Output, log: Path | None, policy: CompiledPolicy, since: str) -> tuple[Codec, StoredRecords]:
    """Read the jobs since a time, and the earlier jobs on which this policy's decisions about them can depend."""
    from sluicegate.processors.reports.replay import REQUIRED_TOPICS, compute_history_ms

    history_ms = compute_history_ms(policy)
    if history_ms is None:
        return read_topics(out, log, REQUIRED_TOPICS)
    return read_topics(out, log, REQUIRED_TOPICS, since, history_ms + LOOK_BACK_MS)


def _run_baseline(out: Output, since: str, file: Path, log: Path | None) -> None:
    with errors_as_json(out):
        baseline = _compute_baseline(out, log, since)
        written_path = _write_baseline(file, baseline.document) if baseline.topics else None
    fields: dict[str, Any] = msgspec.structs.asdict(baseline)
    del fields["document"]
    out.print_json({"ok": written_path is not None, "file": written_path, **fields})
    _print_baseline(out, baseline, file)
    if written_path is None:
        raise typer.Exit(output.NEGATIVE)
    out.suggest(f"put {file} into the folder of policies, then run `sluicegate policy publish`")


def _compute_baseline(out: Output, log: Path | None, since: str) -> LearnedBaseline:
    from sluicegate.processors.reports.baseline import REQUIRED_TOPICS, learn_baseline

    parse_since_ms(since, 0)
    codec, records = read_topics(out, log, REQUIRED_TOPICS, since)
    with out.track("computing the baseline") as progress:
        return learn_baseline(records, codec, parse_since_ms(since, find_newest_ms(records)) or 0, progress)


def _write_baseline(file: Path, document: dict[str, Any]) -> str:
    """Write canonical JSON (RFC 8785), so that the same log gives the same file. Raises BadInput."""
    import rfc8785

    if file.name != BASELINE_FILE.name:
        raise BadInput(f"--out `{file}`: the file must be named `{BASELINE_FILE}`")
    try:
        file.write_bytes(rfc8785.dumps(document) + b"\n")
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise BadInput(f"`{file}` cannot be written: {reason}; give another folder") from None
    return str(file)


def _print_baseline(out: Output, baseline: LearnedBaseline, file: Path) -> None:
    from sluicegate.policies.rules.anomaly import COLD_START_EVENTS

    for topic, count in baseline.topics.items():
        out.say(f"{escape_line(topic)}: {count} results")
    for topic, count in baseline.too_few.items():
        out.say(f"skipped {escape_line(topic)}: {count} results, at least {COLD_START_EVENTS} are needed")
    if baseline.featureless:
        out.say(f"skipped {baseline.featureless} results: no rule used anomaly_score when they were decided")
    if baseline.unfit:
        out.say(f"skipped {baseline.unfit} results: their features have another format")
    out.say(
        f"wrote {escape_line(str(file))}" if baseline.topics else "no topic has enough results; nothing was written"
    )
