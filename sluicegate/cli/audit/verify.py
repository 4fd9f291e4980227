"""The command `sluicegate verify`, which detects changed records by recomputing every decision from the log.

    sluicegate verify                                  # the live log, and ClickHouse if it is available
    sluicegate verify --copy log.jsonl                 # the same, and write a copy for an auditor
    sluicegate verify --log log.jsonl --key log.key    # the auditor checks that copy

The last line of the report starts with `clean`, or gives the number of mismatches ("faults"). It says that everything
matches only if no comparison was skipped.

This module checks the options and prints the report. `sluicegate/admin/verify_log.py` reads the live log, and
`processors/verify/` recomputes it. Slow imports are inside the functions, so that other commands start quickly.

*Checkpoint* has two meanings here. A *signed checkpoint* is the projector's signature over the log up to some record;
--against reads those. The *checkpoint file* of --checkpoint records how far an earlier run of this command got.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer import Option

from sluicegate.cli import output
from sluicegate.cli.audit.proof import read_file, read_keys, verify_proof
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import JsonOption, LogOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.text.formatting import format_count, format_time
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.verify_log import Trust
    from sluicegate.processors.verify.report import TreeReport, VerifyReport
    from sluicegate.processors.verify.rows import RowReport
    from sluicegate.streams.log.reading import Log
    from sluicegate.streams.log.scratch import StoredRecords
    from sluicegate.streams.settings import Settings
    from sluicegate.text.progress import Progress

FAULTS_SHOWN: Final = 20
ENDPOINT_FILE: Final = "audit-endpoint"
"""This file exists in the run folder while ClickHouse is available."""
UseClickhouseOption = Annotated[
    bool | None,
    Option(
        "--clickhouse/--no-clickhouse",
        help="Compare ClickHouse with the log. By default, this happens if ClickHouse is available and the whole "
        "log is read.",
    ),
]
CheckpointOption = Annotated[
    Path | None,
    Option(
        metavar="FILE",
        help="Remember in this file how far the log is verified, and read only newer records next time. ClickHouse "
        "is then compared only if you add --whole or --clickhouse.",
    ),
]
AgainstOption = Annotated[
    list[Path] | None,
    Option(
        metavar="PATH",
        help="A file or folder with earlier signed checkpoints or proofs. The command checks that the log still "
        "agrees with them.",
    ),
]
KeyOption = Annotated[
    Path | None,
    Option(metavar="KEY_FILE", help="Trust only the public key in this file, which `sluicegate keys public` prints."),
]


def verify(
    *,
    log: LogOption = None,
    copy: Annotated[Path | None, Option(metavar="FILE", help="Also write a copy of the log to this file.")] = None,
    use_clickhouse: UseClickhouseOption = None,
    checkpoint: CheckpointOption = None,
    whole: Annotated[bool, Option("--whole", help="With --checkpoint: verify the whole log again.")] = False,
    key_store: Annotated[
        Path | None, Option(metavar="FILE", help="With --log: decrypt payloads with this copy of the key store.")
    ] = None,
    proof: Annotated[
        Path | None, Option(metavar="FILE", help="Check only this proof of one job. This needs --key.")
    ] = None,
    key: KeyOption = None,
    against: AgainstOption = None,
    as_json: JsonOption = False,
) -> None:
    """Check the log by recomputing every decision, or check the proof of one job.

    The command also checks signed checkpoints, grants, approvals and results, and compares ClickHouse with the log. It
    trusts the public keys of this run folder or enrolment, or only the key in --key. It needs no secret, and reports
    what it could not recompute without one. The exit code is 1 if there is a mismatch.

    Example:
        sluicegate verify --checkpoint .sluicegate/verified
    """
    out = Output(as_json)
    if proof is not None:
        if any((log, copy, use_clickhouse, checkpoint, whole, key_store, against)):
            raise BadInput("--proof can only be combined with --key; remove the other options")
        verify_proof(out, proof, key)
        return
    from sluicegate.admin.verify_log import Trust, compare_with_copies, verify_since, verify_whole
    from sluicegate.streams.log.reading import check_not_renumbered

    _check_options(log, copy, checkpoint, key, key_store, clickhouse=bool(use_clickhouse))
    settings = load_settings(offline=log is not None and key is not None)
    trust = Trust(() if key is None else read_keys(key), _read_checkpoints(against or ()), key_store)
    store_report: RowReport | None = None
    kafka_gaps: list[str] = []
    if log is None:
        live_log: Log[StoredRecords] | None  # None if only the new records were read
        kafka_gaps = _warn_of_kafka_gaps(out, settings)
        check_not_renumbered(settings, AUDITOR_LOGIN)
        if copy is not None:
            _ask_for_checkpoint(settings)
        if checkpoint is None:
            report, live_log = verify_whole(settings, out, trust)
        else:
            needs_whole_log = whole or bool(use_clickhouse)
            report, live_log = verify_since(settings, checkpoint, needs_whole_log, out, trust)
        if copy is not None and live_log is not None:
            _write_log_copy(out, settings, copy, live_log)
        compare_with_copies(settings, report)
        store_report = _compare_or_skip_clickhouse(out, settings, live_log, report, use_clickhouse)
    else:
        with out.track("reading the copy") as progress:
            report = verify_copy(settings, log, trust, progress)
    out.print_json({**_report_to_dict(report, store_report), "kafka": kafka_gaps})
    _print_report(out, report, store_report, is_copy=log is not None)
    if not report.clean:
        raise typer.Exit(output.NEGATIVE)
    if key is None and settings.enrolment is None:
        out.suggest("give the copy to an auditor" if copy or log else "sluicegate verify --copy log.jsonl")


def _compare_or_skip_clickhouse(
    out: Output, settings: Settings, log: Log[StoredRecords] | None, report: VerifyReport, use_clickhouse: bool | None
) -> RowReport | None:
    """Compare ClickHouse with the whole log if that is wanted and possible, and record in the report what is not."""
    if log is None:
        report.skipped.append("only new records were read")
    elif _should_compare_clickhouse(settings, use_clickhouse):
        try:
            rows = _compare_clickhouse(out, settings, log, report)
        except Unavailable as error:
            if use_clickhouse:
                raise
            out.note(f"ClickHouse was not compared: {escape_line(str(error))}")
        else:
            if rows.unprojected or rows.aged:
                report.skipped.append("ClickHouse was compared only in part")
            return rows
    report.skipped.append("ClickHouse was not compared")
    return None


def _should_compare_clickhouse(settings: Settings, use_clickhouse: bool | None) -> bool:
    """Follow --clickhouse or --no-clickhouse. Without either option, compare if the projector is available."""
    if use_clickhouse is None:
        return _has_projector(settings)
    return use_clickhouse


def _has_projector(settings: Settings) -> bool:
    """Return whether this host can query the projector. A host that is enrolled as an auditor cannot."""
    if settings.is_auditor:
        return False
    return bool(settings.audit_url or settings.clickhouse_dsn or (settings.run_dir / ENDPOINT_FILE).exists())


def _ask_for_checkpoint(settings: Settings) -> None:
    """Ask the projector for a new signed checkpoint, so that the newest records of a copy are signed, too.

    An error is ignored, because the report says how many records no checkpoint covers.
    """
    from sluicegate.clients.auditor import Auditor

    if _has_projector(settings):
        with suppress(SluicegateError):
            Auditor(settings).checkpoint()


def _check_options(
    log: Path | None,
    copy: Path | None,
    checkpoint: Path | None,
    key: Path | None,
    key_store: Path | None,
    *,
    clickhouse: bool,
) -> None:
    """Raises BadInput for options that do not go together."""
    if log is not None and copy is not None:
        raise BadInput("--copy and --log exclude each other: copy the live log first, then verify the copy")
    if checkpoint is not None and (log is not None or copy is not None or key is not None):
        raise BadInput("--checkpoint needs the live log and this host's keys; remove --log, --copy and --key")
    if log is not None and clickhouse:
        raise BadInput("ClickHouse is compared with the live log; remove --log")
    if key_store is not None and log is None:
        raise BadInput("--key-store needs --log; for the live log, the keys come from the key service")


def _read_checkpoints(paths: Iterable[Path]) -> list[str]:
    """Return the signed checkpoints in these files and folders. Raises BadInput if a file has no complete one."""
    from sluicegate.streams.log.notes import find_checkpoints

    notes: list[str] = []
    advice = "give only proofs, or files with the output of `sluicegate audit checkpoint`"
    for path in paths:
        files = _list_visible_files(path)
        if path.is_dir() and not files:
            raise BadInput(f"`{path}` holds no checkpoint; {advice}")
        for file in files or [path]:
            text = _to_text(read_file(file))
            try:
                found = find_checkpoints(text)
            except BadInput as error:
                raise BadInput(f"`{file}`: {error}; get the file again") from None
            if not found:
                raise BadInput(f"`{file}` holds no checkpoint; {advice}")
            notes += found
    return list(dict.fromkeys(notes))


def _list_visible_files(folder: Path) -> list[Path]:
    """Return the files below a folder, without hidden files and folders. The list is empty if it is not a folder."""
    files = []
    for file in folder.rglob("*"):
        is_hidden = any(part.startswith(".") for part in file.relative_to(folder).parts)
        if file.is_file() and not is_hidden:
            files.append(file)
    return sorted(files)


def _to_text(content: bytes) -> str:
    """Return the field `checkpoint` if the content is a JSON object, such as a proof. Otherwise return all its text."""
    try:
        return str(json.loads(content)["checkpoint"])
    except (ValueError, LookupError, TypeError, RecursionError):
        return content.decode("utf-8-sig", "replace")


def _warn_of_kafka_gaps(out: Output, settings: Settings) -> list[str]:
    """Warn if an externally administered Kafka differs from the plan, e.g. in retention; return the warnings."""
    from sluicegate.admin.kafka_gaps import warn_of_gaps
    from sluicegate.infra.plan.check import is_self_managed
    from sluicegate.streams.contract.topics import GRANTS_PREFIX
    from sluicegate.streams.log.reading import list_log_topics

    if is_self_managed(settings):
        return []
    grant_topics = [name for name in list_log_topics(settings) if name.startswith(GRANTS_PREFIX)]
    pools = {*settings.pools, *(name.removeprefix(GRANTS_PREFIX) for name in grant_topics)}
    return warn_of_gaps(out, settings.model_copy(update={"pools": tuple(pools)}))


def _report_to_dict(report: VerifyReport, store_report: RowReport | None) -> dict[str, Any]:
    """Return the report for --json."""
    return {
        "clean": report.clean,
        "caveats": _list_caveats(report),
        "records": report.records,
        "elapsed_sec": round(report.elapsed_sec, 3),
        "pending": report.pending,
        "recomputed": report.recomputed,
        "erased": report.erased,
        "without_key": report.without_key,
        "as_recorded": report.as_recorded,
        "assumed": report.assumed,
        "overruled_ms": report.overruled_ms,
        "tree": report.tree,
        "reading_room": store_report,  # the comparison with ClickHouse
        "faults_count": report.faults_count,
        "faults": report.faults,
    }


def verify_live(settings: Settings) -> VerifyReport:
    """Verify the tenant's log on the broker. Tests call this; the command calls `verify_whole` itself."""
    from sluicegate.admin.verify_log import verify_whole

    return verify_whole(settings, Output(as_json=True))[0]


def verify_copy(
    settings: Settings, path: Path, trust: Trust | None = None, progress: Progress | None = None
) -> VerifyReport:
    """Verify a copy of a log in a file. Raises BadInput if it is no log copy."""
    from sluicegate.admin.verify_log import DEFAULT_TRUST, build_verifier, verify_with_clock
    from sluicegate.processors.verify.tree import check_received_copy
    from sluicegate.streams.log.copy import load_records, read_header, read_registry
    from sluicegate.streams.log.reading import Log

    def run() -> VerifyReport:
        log = Log(*read_header(path), {}, load_records(path, progress))
        verifier = build_verifier(settings, log, trust or DEFAULT_TRUST, read_registry(path))
        report = verifier.run(log.records, progress=progress)
        if trust is not None and trust.log_keys:
            check_received_copy(report)
        return report

    return verify_with_clock(run)


def _compare_clickhouse(out: Output, settings: Settings, log: Log[StoredRecords], report: VerifyReport) -> RowReport:
    from sluicegate.admin.verify_log import verify_audit_store
    from sluicegate.clients.auditor import Auditor
    from sluicegate.schemas.codec import Codec
    from sluicegate.schemas.versions import LOGIC_VERSION
    from sluicegate.streams.contract.registry import get_registry
    from sluicegate.streams.log.reading import fetch_offset_ranges

    if Auditor(settings).logic_version() < LOGIC_VERSION:
        raise Unavailable("the projector runs an earlier version, whose tables lack columns; upgrade it first")
    with out.track("comparing ClickHouse") as progress:
        codec = Codec(get_registry(settings.registry_url))
        return verify_audit_store(
            Auditor(settings),
            codec,
            log,
            lambda: fetch_offset_ranges(settings, log.ends)[1],
            report,
            settings.clickhouse_retention_days,
            progress,
        )


def _write_log_copy(out: Output, settings: Settings, file: Path, log: Log[StoredRecords]) -> None:
    from sluicegate.streams.contract.registry import get_registry
    from sluicegate.streams.log.copy import write_copy

    try:
        with out.track("writing the copy", log.records.count_all()) as progress:
            records, registry = progress.count(log.records), get_registry(settings.registry_url)
            count = write_copy(file, log.tenant, log.partitions, log.starts, records, registry)
    except OSError as error:
        raise BadInput(f"copy `{file}` cannot be written ({error.strerror}); give another file") from None
    out.note(f"{count} records copied to {escape_line(str(file))}")


def _print_report(
    out: Output, report: VerifyReport, store_report: RowReport | None = None, *, is_copy: bool = False
) -> None:
    from sluicegate.processors.verify.report import ASSUMPTIONS

    speed = f", {report.records / report.elapsed_sec:,.0f} events/s" if report.elapsed_sec else ""
    out.say(f"{report.records} records read{speed}; recomputed: {_format_counts(report.recomputed) or 'nothing'}")
    if report.erased:
        out.say(f"recomputed from recorded facts, because the payload is erased: {_format_counts(report.erased)}")
    if report.without_key:
        out.say(f"recomputed from recorded facts, because no key is here: {_format_counts(report.without_key)}")
    if report.as_recorded:
        out.say(f"recomputed in part: {_format_counts(report.as_recorded)}")
    for code, explanation in ASSUMPTIONS.items():
        if code in report.assumed:
            out.say(f"taken as recorded, {format_count(report.assumed[code], 'time')}: {explanation}")
    for at_ms in report.overruled_ms:
        out.say(
            f"a renewal of the keys at {format_time(at_ms)} was overruled: records written with the overruled keys "
            "are reported as mismatches, but the resulting jobs, approvals, permits and levels were not undone"
        )
    if report.can_upgrade:
        out.say(
            "the log still accepts records from an earlier version; run `sluicegate control upgrade` once every "
            "process is upgraded"
        )
    if report.tree is not None:
        _print_tree(out, report.tree, is_copy=is_copy, is_clean=report.clean)
    if report.pending:
        out.say(f"{format_count(report.pending, 'recent input')} not answered yet")
    if store_report is not None:
        counts = {
            "not in ClickHouse yet": store_report.unprojected,
            "newer rows": store_report.newer,
            "older than the log": store_report.aged,
            "past the retention": store_report.expired,
        }
        details = "".join([f"; {name}: {count}" for name, count in counts.items() if count])
        out.say(f"{store_report.rows} rows in ClickHouse compared{details}")
    for fault in report.faults[:FAULTS_SHOWN]:
        position = fault.topic if fault.offset < 0 else f"{fault.topic}/{fault.partition}/{fault.offset}"
        out.say(f"mismatch [{escape_line(fault.kind)}] at {escape_line(position)}: {escape_line(fault.message)}")
    out.print_omitted(report.faults_count, FAULTS_SHOWN)
    if report.clean and (caveats := _list_caveats(report)):
        out.say(f"clean: no mismatch was found, but {' and '.join(caveats)}")
    elif report.clean:
        out.say("clean: everything matches")
    else:
        out.say("1 mismatch" if report.faults_count == 1 else f"{report.faults_count:,} mismatches")


def _list_caveats(report: VerifyReport) -> list[str]:
    """Return what the run could not confirm. Only without any of this may it say that everything matches."""
    caveats = list(report.skipped)
    if report.lost_at_ms:
        caveats.append(f"the log lost records before {format_time(report.lost_at_ms)}")
    if report.tree is not None and (unproven := report.tree.unsigned + report.tree.expired):
        caveats.append(f"{format_count(unproven, 'record')} cannot be compared with a checkpoint")
    if late := report.assumed.get("late_command"):
        caveats.append(f"{format_count(late, 'event')} may have ignored a command")
    if other_zone := report.assumed.get("time_zone"):
        caveats.append(f"{format_count(other_zone, 'decision')} used another local time")
    has_assumed = report.assumed.keys() - {"late_command", "time_zone", "wording"}
    if has_assumed or report.erased or report.without_key or report.as_recorded:
        caveats.append("some values were taken as recorded")
    return caveats


def _print_tree(out: Output, tree: TreeReport, *, is_copy: bool, is_clean: bool) -> None:
    signed_at = f", of {format_time(tree.signed_at_ms)}," if tree.signed_at_ms else ""
    if tree.size:
        out.say(f"the last checkpoint{signed_at} covers {tree.size} records")
    else:
        out.say("NO CHECKPOINT covers this log")
    if tree.size and is_copy:
        out.say("later records may be missing: anybody can cut a copy off at a checkpoint without a key")
    if tree.unsigned:
        since = f", the oldest of {format_time(tree.unsigned_since_ms)}" if tree.unsigned_since_ms else ""
        out.say(
            f"no checkpoint covers {format_count(tree.unsigned, 'record')} yet{since}: these could be changed without "
            "a key"
        )
    if tree.expired:
        out.say(
            f"{tree.expired} of the checkpoint's records are missing from topics that Kafka deletes by age; they can "
            "only be checked with an archive"
        )
    if tree.earlier_count:
        out.say(
            f"the log continues {format_count(tree.earlier_count, 'earlier checkpoint')}: "
            f"the first {tree.earlier_size} records of its tree are unchanged"
        )
    elif tree.size and is_clean:
        out.say(
            "whoever has the log's key could have rewritten the whole log; to detect that, give an earlier "
            "checkpoint with --against"
        )


def _format_counts(counts: dict[str, int]) -> str:
    return ", ".join([f"{count} {name}" for name, count in sorted(counts.items())])
