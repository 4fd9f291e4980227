"""The command `sluicegate policy suggest`, which proposes policy changes based on past verdicts or recorded runs.

    sluicegate policy suggest --since 30d             # print each suggestion with its diff
    sluicegate policy suggest --only ID --write new   # write a copy of the policies with that change

`policies/suggestions` finds the changes. This module also runs the user's test cases against each change, and reports
the cases that it would break. Nothing is published.
"""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import msgspec
from typer import Option

from sluicegate.admin.policy_folder import quote_path, write_texts
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.log.since import find_newest_ms, parse_since_ms, read_topics
from sluicegate.cli.options import JsonOption, LogOption, PoliciesOption, SinceOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.impact import AgentOption, HandlingOption, NameOption, TracesOption
from sluicegate.cli.policy.loading import errors_as_json, load_policy, read_policy_files, read_text_file, resolve_paths
from sluicegate.cli.policy.offline import CASES_FOLDER, run_case_files
from sluicegate.cli.policy.traces import judge_traces, resolve_trace_policies
from sluicegate.schemas.errors import BadInput
from sluicegate.text.formatting import format_count
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.policies.authoring.edits import Edit
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.policies.suggestions.evaluate import Suggestion, SuggestionReport

DEFAULT_SINCE: Final = "30d"
NOBODY_DECIDED: Final = (
    "no person has decided on these runs: a call counts as approved unless its user rejected it or it is labelled "
    "harmful, so read each change yourself"
)
WriteOption = Annotated[
    Path | None,
    Option(
        metavar="NEW_FOLDER",
        help="Write a copy of the policy, with the changes and their test cases, to this folder.",
    ),
]


def suggest(
    *,
    policies: PoliciesOption = None,
    since: SinceOption = "",
    traces: TracesOption = None,
    name: NameOption = "coding",
    agent: AgentOption = "",
    write: WriteOption = None,
    only: Annotated[
        list[str] | None,
        Option(metavar="ID", help="Use only the suggestion with this id. Repeat the option for several."),
    ] = None,
    handling_sec: HandlingOption = None,
    log: LogOption = None,
    as_json: JsonOption = False,
) -> None:
    """Suggest policy changes from what reviewers have approved, denied and found wrong.

    The command looks for the narrowest changes that would have avoided the most approval requests, and for places where
    the policy should be stricter. Each suggestion is a diff of your files. No suggestion allows a job that a person
    denied or that an audit found wrong.

    Without --since, the approvals of the last 30 days count. Denials and audit findings count whatever their age, so
    the command reads the whole log.

    Your folder is not changed, and nothing is published. With --traces, the command needs no Kafka.

    Example:
        sluicegate policy suggest --since 30d --write suggested-policies
    """
    from sluicegate.policies.suggestions.evaluate import suggest_changes
    from sluicegate.policies.suggestions.wording import apply_suggestions
    from sluicegate.processors.reports.impact import ASSUMED_HANDLING_SEC

    out = Output(as_json)
    with errors_as_json(out):
        if traces is not None and (log or since):
            raise BadInput("--traces does not go with --log or --since; remove one")
        if write is not None and write.exists() and (not write.is_dir() or any(write.iterdir())):
            raise BadInput(f"`{write}` exists already; give a new folder to --write")
        paths = resolve_paths(policies) if traces is None else resolve_trace_policies(out, policies)
        bundle, policy = load_policy(out, paths)
        if traces is None:
            report = _suggest_from_log(out, log, bundle, since or DEFAULT_SINCE)
        else:
            jobs = judge_traces(out, policy, traces, name, agent, keeps_jobs=True).judge.jobs
            with out.track("trying changes"):
                report = suggest_changes(bundle, jobs)
        if unknown := {*(only or ())} - {one.id for one in report.suggestions}:
            raise BadInput(f"there is no suggestion `{escape_line(min(unknown))}`; leave out --only to see the ids")
        chosen = [one for one in report.suggestions if not only or one.id in only]
        texts = _read_texts(paths)
        passing = _list_passing_cases(paths, bundle, ())
        entries = [_build_entry(one, texts, handling_sec or ASSUMED_HANDLING_SEC) for one in chosen]
        for one, entry in zip(chosen, entries, strict=True):
            still_passing = _list_passing_cases(paths, bundle, one.edits) if passing else []
            entry["breaks"] = [case for case in passing if case not in still_passing]
        if write is not None:
            editable = [one for one, entry in zip(chosen, entries, strict=True) if not entry["error"]]
            _write_folder(write, paths, apply_suggestions(texts, editable))
    fields = {"suggestions": entries, "written": write and str(write), "note": traces and NOBODY_DECIDED}
    out.print_json({"ok": True, **msgspec.to_builtins(report), **fields})
    _print_report(out, report, entries, is_recorded=traces is not None, is_whole=not only)
    if write is not None:
        out.say(f"wrote {escape_line(str(write))}; nothing is published")
        again = f" --traces {quote_path(traces)} --name {name}" if traces else ""
        out.suggest(f"sluicegate policy impact --policies {quote_path(write)}{again}")
    elif entries:
        out.suggest("add `--write NEW_FOLDER`, and `--only ID` to choose")


def _suggest_from_log(out: Output, log: Path | None, bundle: Bundle, since: str) -> SuggestionReport:
    from sluicegate.admin.verify_log import open_keyring
    from sluicegate.processors.reports.opinions import REQUIRED_TOPICS, suggest_from_log

    parse_since_ms(since, 0)  # refuse a bad time before reading the log
    keys = open_keyring(load_settings(), out)
    codec, records = read_topics(out, log, REQUIRED_TOPICS)
    with out.track("reading verdicts") as progress:
        since_ms = parse_since_ms(since, find_newest_ms(records)) or 0
        return suggest_from_log(records, codec, bundle, since_ms, keys, progress)


def _read_texts(paths: Sequence[Path]) -> dict[str, str]:
    """Return the policy files, and the cases of earlier suggestions."""
    from sluicegate.policies.suggestions.wording import CASES_FILE

    earlier = next((path / CASES_FILE for path in paths if (path / CASES_FILE).is_file()), None)
    return read_policy_files(paths) | ({} if earlier is None else {CASES_FILE: read_text_file(earlier)})


def _build_entry(suggestion: Suggestion, texts: Mapping[str, str], handling_sec: float) -> dict[str, Any]:
    from sluicegate.policies.suggestions.wording import apply_suggestions, describe_suggestion, format_diff

    title, sentences = describe_suggestion(suggestion, handling_sec)
    try:
        diff, error = format_diff(texts, apply_suggestions(texts, [suggestion])), None
    except BadInput as fault:
        diff, error = "", str(fault)
    minutes = round(suggestion.questions_saved * handling_sec / 60, 1)
    fields = {"title": title, "text": " ".join(sentences), "minutes_saved": minutes, "diff": diff, "error": error}
    return {**msgspec.to_builtins(suggestion), **fields}


def _list_passing_cases(paths: Sequence[Path], bundle: Bundle, edits: Sequence[Edit]) -> list[str]:
    """Return the user's cases that pass after these edits."""
    from sluicegate.policies.authoring.edits import edit_documents
    from sluicegate.policies.snapshot.load import parse_documents

    edited = parse_documents(edit_documents(bundle.documents, edits)) if edits else bundle
    return [f"{case['file']}: {case['name']}" for case in run_case_files(paths, edited)[0] if case["ok"]]


def _write_folder(folder: Path, sources: Sequence[Path], texts: Mapping[str, str]) -> None:
    """Write the texts, and copy the cases that lie beside the policies. Raises BadInput."""
    for cases in (source / CASES_FOLDER for source in sources if (source / CASES_FOLDER).is_dir()):
        try:
            shutil.copytree(cases, folder / CASES_FOLDER, copy_function=shutil.copyfile, dirs_exist_ok=True)
        except OSError as error:
            raise BadInput(f"cannot copy `{cases}` to `{folder}`: {error}; name another folder") from None
    write_texts(folder, texts)


def _print_report(
    out: Output, report: SuggestionReport, entries: Sequence[dict[str, Any]], *, is_recorded: bool, is_whole: bool
) -> None:
    after = f"; with all suggestions: {report.questions_after:,}" if entries and is_whole else ""
    out.say(f"{report.policy_snapshot} asks about {report.questions:,} of {format_count(report.jobs, 'job')}{after}")
    for entry in entries:
        out.say(f"\n{entry['id']}  {entry['title']}\n{entry['text']}")
        for case in entry["breaks"]:
            out.say(f"It breaks your case `{escape_line(case)}`. Change that case, or leave this suggestion out.")
        for line in (entry["error"] or entry["diff"]).splitlines():
            out.say(f"    {escape_line(line, 1_200)}")
    out.say(
        ""
        if entries
        else "no suggestion: a change needs approvals from two conversations, and a later approval that confirms it"
    )
    if is_recorded:
        out.say(f"note: {NOBODY_DECIDED}")
    if count := report.opinions.get("none", 0):
        why = (
            "nobody answered, only a model or a flagged reviewer did, the reviewer did not see the full request, "
            "or the approval changed the job"
        )
        out.say(f"note: no evidence from {format_count(count, 'question')}: {why}")
    if report.rejected:
        out.say(
            f"note: left out {format_count(report.rejected, 'change')} that would conflict with an objection or with "
            "another agent's rule"
        )
    if count := report.unreadable_objections:
        out.say(
            f"note: the suggestions were not tested on {format_count(count, 'job')} that people objected to, because "
            "the data is erased or not in the log"
        )
