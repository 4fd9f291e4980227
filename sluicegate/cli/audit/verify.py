"""`sluicegate verify`: recompute what the processors wrote from what they read, and compare ClickHouse with it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer import Option

from sluicegate.cli import output
from sluicegate.cli.configuration import settings
from sluicegate.cli.options import JsonOption, LogOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.processors.verify.report import Report
    from sluicegate.processors.verify.rows import RoomReport
    from sluicegate.streams.log.reading import Log
    from sluicegate.streams.log.scratch import StoredRecords
    from sluicegate.streams.settings import Settings

FAULTS_SHOWN: Final = 20
ENDPOINT_FILE: Final = "audit-endpoint"
"""Exists in the run folder while ClickHouse answers."""


def verify(
    log: LogOption = None,
    copy: Annotated[Path | None, Option(metavar="FILE", help="Also write a copy of the log to this file.")] = None,
    room: Annotated[
        bool | None, Option("--clickhouse/--no-clickhouse", help="Compare every row. Default: if it runs here.")
    ] = None,
    checkpoint: Annotated[Path | None, Option(metavar="FILE", help="Verify what is new since this file.")] = None,
    whole: Annotated[bool, Option("--whole", help="With --checkpoint: verify the whole log again.")] = False,
    key_store: Annotated[Path | None, Option(metavar="FILE", help="With --log: a copy of the key store.")] = None,
    as_json: JsonOption = False,
) -> None:
    """Check the whole log by recomputing every decision.

    Grants, approvals and results are recomputed, too, and each row in ClickHouse is compared. It trusts the keys in
    this run folder: `agents.master` and `operators.json` must be those of the gate. With --checkpoint only new records
    are read, and ClickHouse is not compared. Exit code 1: something does not match.
    """
    _check_options(log, copy, checkpoint, room=bool(room))
    if key_store is not None and log is None:
        raise BadInput("--key-store goes with --log; for the live log the key service is asked")
    out = Output(as_json)
    found = settings()
    rows: RoomReport | None = None
    read: Log[StoredRecords] | None = None
    kafka: list[str] = []
    if log is None:
        from sluicegate.admin.verify_log import verify_since, verify_whole

        kafka = _kafka_gaps(out, found)
        if checkpoint is None:
            report, read = verify_whole(found, out)
        else:
            report, read = verify_since(found, checkpoint, whole or bool(room), out)
        if copy is not None and read is not None:
            _copied(out, copy, read)
        wanted = (found.audit_url or (found.run_dir / ENDPOINT_FILE).exists()) if room is None else room
        if read is not None and wanted:
            try:
                rows = _compared(out, found, read, report)
            except Unavailable as error:
                if room:
                    raise
                out.note(f"ClickHouse was not compared: {escape_line(str(error))}")
    else:
        report = verify_copy(found, log, key_store)
    out.result({**_answer(report, rows), "kafka": kafka})
    _say(out, report, rows)
    if not report.clean:
        raise typer.Exit(output.NEGATIVE)
    out.next("sluicegate verify --copy log.jsonl" if copy is None and log is None else "give the copy to an auditor")


def _check_options(log: Path | None, copy: Path | None, checkpoint: Path | None, *, room: bool) -> None:
    """Raises BadInput for options that do not go together."""
    if log is not None and copy is not None:
        raise BadInput("--copy and --log exclude each other: copy the live log first, then verify the copy")
    if checkpoint is not None and (log is not None or copy is not None):
        raise BadInput("--checkpoint needs the live log; remove --log and --copy")
    if log is not None and room:
        raise BadInput("ClickHouse is compared with the live log; remove --log")


def _kafka_gaps(out: Output, found: Settings) -> list[str]:
    """Where others administer Kafka, they may have changed how long and how safely it keeps the log."""
    from sluicegate.admin.kafka_gaps import warn_of_gaps
    from sluicegate.admin.prepare import GRANTS
    from sluicegate.infra.plan.check import administered
    from sluicegate.streams.log.reading import log_topics

    if administered(found):
        return []
    pools = {*found.pools, *(name.removeprefix(GRANTS) for name in log_topics(found) if name.startswith(GRANTS))}
    return warn_of_gaps(out, found.model_copy(update={"pools": tuple(pools)}))


def _answer(report: Report, rows: RoomReport | None) -> dict[str, Any]:
    """The answer as JSON."""
    return {
        "clean": report.clean,
        "records": report.records,
        "elapsed_sec": round(report.elapsed_sec, 3),
        "pending": report.pending,
        "recomputed": report.recomputed,
        "erased": report.erased,
        "as_recorded": report.as_recorded,
        "reading_room": rows,
        "faults_count": report.faults_count,
        "faults": report.faults,
    }


def verify_live(found: Settings) -> Report:
    """Verify the tenant's log on the broker."""
    from sluicegate.admin.verify_log import verify_whole

    return verify_whole(found, Output(as_json=True))[0]


def verify_copy(found: Settings, path: Path, key_store: Path | None = None) -> Report:
    """Verify a copy of a log in a file, with the keys of the run folder. Raises BadInput for another file."""
    from sluicegate.admin.verify_log import timed, verifier_of
    from sluicegate.streams.log.copy import read_head, read_records

    head, records = read_head(path), read_records(path)
    return timed(lambda: verifier_of(found, *head, key_store).run(records))


def _compared(out: Output, found: Settings, log: Log[StoredRecords], report: Report) -> RoomReport:
    from sluicegate.admin.verify_log import verify_room
    from sluicegate.clients.auditor import Auditor
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.contract.registry import registry_for
    from sluicegate.streams.log.reading import spans

    with out.working("comparing ClickHouse"):
        codec = Codec(registry_for(found.registry_url))
        return verify_room(
            Auditor(found), codec, log, lambda: spans(found, log.ends)[1], report, found.clickhouse_retention_days
        )


def _copied(out: Output, file: Path, log: Log[StoredRecords]) -> None:
    from sluicegate.streams.log.copy import write_copy

    try:
        count = write_copy(file, log.tenant, log.partitions, log.starts, log.records)
    except OSError as error:
        raise BadInput(f"copy `{file}` cannot be written ({error.strerror}); give another file") from None
    out.note(f"{count} records copied to {escape_line(str(file))}")


def _say(out: Output, report: Report, rows: RoomReport | None = None) -> None:
    speed = f", {report.records / report.elapsed_sec:,.0f} events/s" if report.elapsed_sec else ""
    out.say(f"{report.records} records read{speed}; recomputed: {_counts(report.recomputed) or 'nothing'}")
    if report.erased:
        out.say(f"recomputed from recorded facts, because the payload is erased: {_counts(report.erased)}")
    if report.as_recorded:
        out.say(f"not recomputed, because the payload is erased: {_counts(report.as_recorded)}")
    if report.pending:
        out.say(f"{report.pending} recent inputs are not answered yet")
    if rows is not None:
        counts = {
            "not in ClickHouse yet": rows.unprojected,
            "newer rows": rows.newer,
            "older than the log": rows.aged,
            "past the retention": rows.expired,
        }
        said = "".join([f"; {name}: {count}" for name, count in counts.items() if count])
        out.say(f"{rows.rows} rows in ClickHouse compared{said}")
    for fault in report.faults[:FAULTS_SHOWN]:
        place = f"{fault.topic}/{fault.partition}/{fault.offset}"
        out.say(f"fault [{escape_line(fault.kind)}] at {escape_line(place)}: {escape_line(fault.message)}")
    out.more(report.faults_count, FAULTS_SHOWN)
    out.say("clean: everything matches" if report.clean else f"{report.faults_count} faults")


def _counts(found: dict[str, int]) -> str:
    return ", ".join([f"{count} {name}" for name, count in sorted(found.items())])
