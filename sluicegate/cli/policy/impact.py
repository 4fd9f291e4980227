"""`sluicegate policy impact`: what policies would have changed in the past, and the baseline of anomaly scores."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
import typer
from typer import Option

from sluicegate.admin.policy_folder import quote_path
from sluicegate.cli import output
from sluicegate.cli.configuration import settings
from sluicegate.cli.log.since import newest_of, read_back, since_ms
from sluicegate.cli.options import JsonOption, LogOption, PoliciesOption, SinceOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.impact_words import say_report
from sluicegate.cli.policy.loading import ready_bundle, text_of, whole_answer
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import counted

if TYPE_CHECKING:
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.processors.reports.baseline import Learned
    from sluicegate.processors.reports.impact import Report

BASELINE: Final = Path("baseline.json")
"""The name of the baseline in a folder of policies."""


def impact(
    policies: PoliciesOption = None,
    since: SinceOption = "",
    intents: Annotated[Path | None, Option(metavar="FILE", help="Judge these intents instead of the log.")] = None,
    against: Annotated[list[Path] | None, Option(metavar="OLD", help="With --intents: compare with these.")] = None,
    baseline: Annotated[
        bool, Option("--baseline", help="Instead learn from the log what is usual, and write it to a file.")
    ] = False,
    to: Annotated[Path, Option("--out", metavar="FILE", help="With --baseline: the file to write.")] = BASELINE,
    handling_sec: Annotated[
        int | None, Option(min=1, metavar="SEC", help="How long a person needs for one request. Default: 240.")
    ] = None,
    log: LogOption = None,
    as_json: JsonOption = False,
) -> None:
    """Show what policies would have allowed, held and denied in the past. Nothing is changed.

    With --baseline: write what all agents together usually do on each topic, which gives new agents an anomaly score.
    Put that file into the folder of policies and publish it. Exit code 1: the policies have an error, or no topic has
    enough results for a baseline.
    """
    from sluicegate.processors.reports.staffing import ASSUMED_SEC

    out = Output(as_json)
    if baseline:
        _learn(out, since, to, log)
        return
    with whole_answer(out):
        if intents is not None and log is not None:
            raise BadInput("give either --intents or --log")
        if against and intents is None:
            raise BadInput("--against needs --intents; without it the log already holds the earlier decisions")
        _, policy = ready_bundle(out, policies)
        if intents is None:
            report = _of_log(out, log, policy, since)
        else:
            report = _of_file(intents, policy, ready_bundle(out, against)[1] if against else None, since)
    each_sec = handling_sec or ASSUMED_SEC
    minutes = round(report.after.held * each_sec / 60, 1)
    out.result({"ok": True, **msgspec.to_builtins(report), "handling_sec": each_sec, "people_minutes": minutes})
    say_report(out, report, recorded=intents is not None)
    if report.after.held:
        basis = f"one person and {each_sec:g} s each{'' if handling_sec else ' (assumed; see --handling-sec)'}"
        out.say(f"minutes of people: {minutes:g}, for {counted(report.after.held, 'request')} with {basis}")
    if report.only_observed:
        out.next(f"sluicegate policy enforce{f' --policies {quote_path(policies[0])}' if policies else ''}")


def _of_log(out: Output, log: Path | None, policy: CompiledPolicy, since: str) -> Report:
    from sluicegate.admin.verify_log import open_keyring
    from sluicegate.processors.reports.replay import NEEDED, impact_of_log

    since_ms(since, 0)  # refuse a bad time before reading the log
    keys = open_keyring(settings(), out)
    codec, records = read_back(out, log, NEEDED)
    with out.working("judging the log again"):
        return impact_of_log(records, codec, policy, since_ms(since, newest_of(records)) or 0, keys)


def _of_file(file: Path, policy: CompiledPolicy, against: CompiledPolicy | None, since: str) -> Report:
    from sluicegate.policies.authoring.recorded import read_recorded
    from sluicegate.processors.reports.replay import impact_of_intents

    recorded = read_recorded(str(file), text_of(file))
    newest_ms = max((each.at_ms or 0 for each in recorded), default=0)
    return impact_of_intents(recorded, policy, against, since_ms(since, newest_ms))


def _learn(out: Output, since: str, to: Path, log: Path | None) -> None:
    with whole_answer(out):
        learned = _learned(out, log, since)
        written = _written(to, learned.document) if learned.topics else None
    answer: dict[str, Any] = msgspec.structs.asdict(learned)
    del answer["document"]
    out.result({"ok": written is not None, "file": written, **answer})
    _say_learned(out, learned, to)
    if written is None:
        raise typer.Exit(output.NEGATIVE)
    out.next(f"put {to} into the folder of policies, then run `sluicegate policy publish`")


def _learned(out: Output, log: Path | None, since: str) -> Learned:
    from sluicegate.processors.reports.baseline import NEEDED, baseline_of

    since_ms(since, 0)
    codec, records = read_back(out, log, NEEDED)
    with out.working("learning what is usual"):
        return baseline_of(records, codec, since_ms(since, newest_of(records)) or 0)


def _written(file: Path, document: dict[str, Any]) -> str:
    """Write canonical JSON (RFC 8785), so that the same log gives the same file. Raises BadInput."""
    import rfc8785

    if file.name != BASELINE.name:
        raise BadInput(f"--out `{file}`: the file must be named `{BASELINE}`")
    try:
        file.write_bytes(rfc8785.dumps(document) + b"\n")
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise BadInput(f"`{file}` cannot be written: {reason}; give another folder") from None
    return str(file)


def _say_learned(out: Output, learned: Learned, file: Path) -> None:
    from sluicegate.policies.rules.anomaly import COLD_START_EVENTS

    for topic, count in learned.topics.items():
        out.say(f"{escape_line(topic)}: {count} results")
    for topic, count in learned.too_few.items():
        out.say(f"skipped {escape_line(topic)}: {count} results, at least {COLD_START_EVENTS} are needed")
    if learned.featureless:
        out.say(f"skipped {learned.featureless} results: no rule used anomaly_score when they were decided")
    if learned.unfit:
        out.say(f"skipped {learned.unfit} results: their features have another format")
    out.say(f"wrote {escape_line(str(file))}" if learned.topics else "no topic has enough results; nothing was written")
