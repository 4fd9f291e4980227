"""`sluicegate verify`: recompute what the processors wrote from what they read, and compare ClickHouse with it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer import Option

from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import JsonOption, LogOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.processors.verify.report import VerifyReport
    from sluicegate.processors.verify.rows import RowReport
    from sluicegate.streams.log.reading import Log
    from sluicegate.streams.log.scratch import StoredRecords
    from sluicegate.streams.settings import Settings

FAULTS_SHOWN: Final = 20
ENDPOINT_FILE: Final = "audit-endpoint"
"""This file exists in the run folder while ClickHouse is available."""


def verify(
    log: LogOption = None,
    copy: Annotated[Path | None, Option(metavar="FILE", help="Also write a copy of the log to this file.")] = None,
    use_clickhouse: Annotated[
        bool | None,
        Option("--clickhouse/--no-clickhouse", help="Compare ClickHouse with the log. Default: if it is available."),
    ] = None,
    checkpoint: Annotated[
        Path | None, Option(metavar="FILE", help="Verify only records after this checkpoint file, and update it.")
    ] = None,
    whole: Annotated[bool, Option("--whole", help="With --checkpoint: verify the whole log again.")] = False,
    key_store: Annotated[Path | None, Option(metavar="FILE", help="With --log: a copy of the key store.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Check the whole log by recomputing every decision.

    Grants, approvals and results are recomputed, too, and each row in ClickHouse is compared. It trusts the keys in
    this run folder: `agents.master` and `operators.json` must be those of the gate. With --checkpoint only new records
    are read, and ClickHouse is not compared. Exit code 1: something does not match.
    """
    _check_options(log, copy, checkpoint, clickhouse=bool(use_clickhouse))
    if key_store is not None and log is None:
        raise BadInput("--key-store goes with --log; for the live log the key service is asked")
    out = Output(as_json)
    settings = load_settings()
    store_report: RowReport | None = None
    live_log: Log[StoredRecords] | None = None
    kafka_gaps: list[str] = []
    if log is None:
        from sluicegate.admin.verify_log import verify_since, verify_whole

        kafka_gaps = _warn_of_kafka_gaps(out, settings)
        if checkpoint is None:
            report, live_log = verify_whole(settings, out)
        else:
            report, live_log = verify_since(settings, checkpoint, whole or bool(use_clickhouse), out)
        if copy is not None and live_log is not None:
            _write_log_copy(out, copy, live_log)
        compares_clickhouse = (
            (settings.audit_url or settings.clickhouse_dsn or (settings.run_dir / ENDPOINT_FILE).exists())
            if use_clickhouse is None
            else use_clickhouse
        )
        if live_log is not None and compares_clickhouse:
            try:
                store_report = _compare_clickhouse(out, settings, live_log, report)
            except Unavailable as error:
                if use_clickhouse:
                    raise
                out.note(f"ClickHouse was not compared: {escape_line(str(error))}")
    else:
        report = verify_copy(settings, log, key_store)
    out.print_json({**_report_to_dict(report, store_report), "kafka": kafka_gaps})
    _print_report(out, report, store_report)
    if not report.clean:
        raise typer.Exit(output.NEGATIVE)
    out.suggest("sluicegate verify --copy log.jsonl" if copy is None and log is None else "give the copy to an auditor")


def _check_options(log: Path | None, copy: Path | None, checkpoint: Path | None, *, clickhouse: bool) -> None:
    """Raises BadInput for options that do not go together."""
    if log is not None and copy is not None:
        raise BadInput("--copy and --log exclude each other: copy the live log first, then verify the copy")
    if checkpoint is not None and (log is not None or copy is not None):
        raise BadInput("--checkpoint needs the live log; remove --log and --copy")
    if log is not None and clickhouse:
        raise BadInput("ClickHouse is compared with the live log; remove --log")


def _warn_of_kafka_gaps(out: Output, settings: Settings) -> list[str]:
    """Warn if an externally administered Kafka differs from the plan, e.g. in retention; return the warnings."""
    from sluicegate.admin.kafka_gaps import warn_of_gaps
    from sluicegate.infra.plan.check import is_self_managed
    from sluicegate.streams.contract.topics import GRANTS_PREFIX
    from sluicegate.streams.log.reading import list_log_topics

    if is_self_managed(settings):
        return []
    pools = {
        *settings.pools,
        *(name.removeprefix(GRANTS_PREFIX) for name in list_log_topics(settings) if name.startswith(GRANTS_PREFIX)),
    }
    return warn_of_gaps(out, settings.model_copy(update={"pools": tuple(pools)}))


def _report_to_dict(report: VerifyReport, store_report: RowReport | None) -> dict[str, Any]:
    """Return the report for --json."""
    return {
        "clean": report.clean,
        "records": report.records,
        "elapsed_sec": round(report.elapsed_sec, 3),
        "pending": report.pending,
        "recomputed": report.recomputed,
        "erased": report.erased,
        "as_recorded": report.as_recorded,
        "reading_room": store_report,
        "faults_count": report.faults_count,
        "faults": report.faults,
    }


def verify_live(settings: Settings) -> VerifyReport:
    """Verify the tenant's log on the broker."""
    from sluicegate.admin.verify_log import verify_whole

    return verify_whole(settings, Output(as_json=True))[0]


def verify_copy(settings: Settings, path: Path, key_store: Path | None = None) -> VerifyReport:
    """Verify a copy of a log in a file, with the keys of the run folder. Raises BadInput if it is no log copy."""
    from sluicegate.admin.verify_log import build_verifier, run_timed
    from sluicegate.streams.log.copy import read_header, read_records

    head, records = read_header(path), read_records(path)
    return run_timed(lambda: build_verifier(settings, *head, key_store).run(records))


def _compare_clickhouse(out: Output, settings: Settings, log: Log[StoredRecords], report: VerifyReport) -> RowReport:
    from sluicegate.admin.verify_log import verify_audit_store
    from sluicegate.clients.auditor import Auditor
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import get_registry
    from sluicegate.streams.log.reading import fetch_offset_ranges

    with out.show_status("comparing ClickHouse"):
        codec = Codec(get_registry(settings.registry_url))
        return verify_audit_store(
            Auditor(settings),
            codec,
            log,
            lambda: fetch_offset_ranges(settings, log.ends)[1],
            report,
            settings.clickhouse_retention_days,
        )


def _write_log_copy(out: Output, file: Path, log: Log[StoredRecords]) -> None:
    from sluicegate.streams.log.copy import write_copy

    try:
        count = write_copy(file, log.tenant, log.partitions, log.starts, log.records)
    except OSError as error:
        raise BadInput(f"copy `{file}` cannot be written ({error.strerror}); give another file") from None
    out.note(f"{count} records copied to {escape_line(str(file))}")


def _print_report(out: Output, report: VerifyReport, store_report: RowReport | None = None) -> None:
    speed = f", {report.records / report.elapsed_sec:,.0f} events/s" if report.elapsed_sec else ""
    out.say(f"{report.records} records read{speed}; recomputed: {_format_counts(report.recomputed) or 'nothing'}")
    if report.erased:
        out.say(f"recomputed from recorded facts, because the payload is erased: {_format_counts(report.erased)}")
    if report.as_recorded:
        out.say(f"not recomputed, because the content is erased or has expired: {_format_counts(report.as_recorded)}")
    if report.pending:
        out.say(f"{report.pending} recent inputs are not answered yet")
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
        position = f"{fault.topic}/{fault.partition}/{fault.offset}"
        out.say(f"fault [{escape_line(fault.kind)}] at {escape_line(position)}: {escape_line(fault.message)}")
    out.print_omitted(report.faults_count, FAULTS_SHOWN)
    out.say("clean: everything matches" if report.clean else f"{report.faults_count} faults")


def _format_counts(counts: dict[str, int]) -> str:
    return ", ".join([f"{count} {name}" for name, count in sorted(counts.items())])
