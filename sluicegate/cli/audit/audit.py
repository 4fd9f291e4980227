"""The commands `sluicegate audit ...`, which show what has happened.

    sluicegate audit job refund-17          # the events of one job, from ClickHouse
    sluicegate audit query 'SHOW TABLES'    # read-only SQL
    sluicegate audit report --since 30d     # error rates; see report.py
    sluicegate audit checkpoint             # a signed checkpoint of the log, to keep elsewhere

The option `audit job --proof` is implemented in `proof.py`.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer
from typer import Argument, Option

from sluicegate.cli import output
from sluicegate.cli.audit.proof import write_proof
from sluicegate.cli.audit.report import report_confidence, report_errors
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.log.tail import EventFilter
from sluicegate.cli.options import JsonOption, LogOption, WaitOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.process.deadline import Deadline
from sluicegate.text.formatting import format_count
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.auditor import Auditor, Table

CATCH_UP_STEP_SEC: Final = 10.0
"""How often a wait for ClickHouse asks how far it has come."""

app = typer.Typer(
    no_args_is_help=True, help="Inspect the history of a job, query the log with SQL, and report error rates."
)


@app.command()
def job(
    job: Annotated[str, Argument(help="The job's id.", show_default=False)],
    proof: Annotated[
        Path | None, Option(metavar="FILE", help="Write a proof of the job's history to this new file.")
    ] = None,
    payload: Annotated[bool, Option("--payload", help="With --proof: include the unencrypted payload.")] = False,
    agent: Annotated[str, Option(help="With --proof: the job's agent, if several agents used the same job id.")] = "",
    log: Annotated[
        Path | None,
        Option(metavar="FILE", help="With --proof: read a file that `verify --copy` wrote, instead of Kafka."),
    ] = None,
    wait: WaitOption = 0.0,
    as_json: JsonOption = False,
) -> None:
    """Show the history of a job, or write a proof of that history.

    Each event is shown as one sentence with its Kafka topic, partition and offset, oldest first. With --json, the
    output has every field and includes internal events. The exit code is 1 if there is no event about the job.

    Anybody who has the proof and the key from `sluicegate keys public` can check the job with `sluicegate verify
    --proof`. They need neither Kafka nor a secret.

    Example:
        sluicegate audit job JOB --wait 10
    """
    out = Output(as_json)
    if proof is not None:
        write_proof(out, job, proof, agent, log, with_payload=payload)
        return
    if payload:
        raise BadInput("--payload goes with --proof; to see a payload, use `sluicegate approvals show`")
    if log is not None:
        raise BadInput("--log goes with --proof; without it, the job's events are read from ClickHouse")
    from sluicegate.clients.auditor import Auditor

    auditor = Auditor(load_settings())
    wait_for_clickhouse(out, auditor, wait)
    timeline = auditor.timeline(job)
    out.print_json(_table_to_dict(timeline))
    _print_events(out, timeline, f"no event about job `{job}` yet; try again with --wait 10")
    _print_freshness(out, timeline)
    if not timeline.rows:
        raise typer.Exit(output.NEGATIVE)
    out.suggest(f"sluicegate audit job {job} --proof FILE")


@app.command()
def checkpoint(as_json: JsonOption = False) -> None:
    """Print a signed checkpoint of the whole log.

    Keep the checkpoint where the operators of Sluicegate cannot change it. Later, `sluicegate verify --against` uses it
    to detect a log that was rewritten, shortened or replaced.
    """
    from sluicegate.admin.proofs import fetch_checkpoint

    out, note = Output(as_json), fetch_checkpoint(load_settings())
    out.print_json({"checkpoint": note})
    out.say(note.removesuffix("\n"))


@app.command()
def query(
    sql: Annotated[str, Argument(help="One SELECT statement. `SHOW TABLES` lists the views.", show_default=False)],
    raw: Annotated[
        bool, Option("--raw", help="Query the raw tables, one for each event type, instead of the views.")
    ] = False,
    as_json: JsonOption = False,
) -> None:
    """Run a read-only SQL query on the copy of the log in ClickHouse.

    A query may run for 10 seconds and return 10,000 rows.

    Example:
        sluicegate audit query "SHOW TABLES"
    """
    from sluicegate.clients.auditor import Auditor

    table = Auditor(load_settings()).query(sql, raw=raw)
    _print_rows(Output(as_json), table, table.rows, "no rows")


@app.command()
def report(
    since: Annotated[
        str,
        Option(
            metavar="TIME",
            help="The period to report on: a duration such as `30d`, a UTC start time, or a range such as "
            "`2026-11-01..2026-12-01`.",
        ),
    ] = "30d",
    agent: Annotated[str, Option(help="Report only on the jobs of this agent.")] = "",
    html: Annotated[Path | None, Option(metavar="FILE", help="Also write a printable HTML report.")] = None,
    confidence: Annotated[
        bool, Option("--confidence", help="Instead, compare the confidence that agents stated with the outcomes.")
    ] = False,
    coverage: Annotated[
        bool, Option("--coverage", help="Instead, show how much of the log ClickHouse has copied.")
    ] = False,
    log: LogOption = None,
    wait: WaitOption = 0.0,
    as_json: JsonOption = False,
) -> None:
    """Report how often finished jobs were wrong, and what ran without a person's approval.

    The report covers the jobs that ended in the given period, and the exit code is 1 if there are none. It trusts the
    operators that are listed in `operators.json` in the run folder.

    Example:
        sluicegate audit report --since 7d --html report.html
    """
    out = Output(as_json)
    if coverage:
        from sluicegate.clients.auditor import Auditor

        auditor = Auditor(load_settings())
        wait_for_clickhouse(out, auditor, wait)
        table = auditor.coverage()
        behind = [list(row.values()) for row in table.dicts() if row["behind"]]
        up_to_date = f"ClickHouse holds everything in the {len(table.rows)} partitions of the log"
        _print_rows(out, table, behind, up_to_date if table.rows else "ClickHouse holds nothing yet")
    elif confidence:
        report_confidence(out, since, agent, log)
    else:
        report_errors(out, since, agent, log, html)


def wait_for_clickhouse(out: Output, auditor: Auditor, wait_sec: float) -> None:
    """Wait up to ``wait_sec`` (0: not at all) for ClickHouse to catch up with the log. Raises Unavailable."""
    if not wait_sec:
        return
    deadline = Deadline(wait_sec)
    with out.track("waiting for ClickHouse") as progress:
        while True:
            try:
                auditor.coverage(min(wait_sec, CATCH_UP_STEP_SEC, max(deadline.remaining_sec, 0.1)))
            except Unavailable:
                if wait_sec <= CATCH_UP_STEP_SEC:
                    raise
            else:
                return
            behind = sum(int(row["behind"]) for row in auditor.coverage().dicts())  # raises if the service is down
            lag = f"{format_count(behind, 'offset')} behind Kafka"
            if deadline.has_passed:
                raise Unavailable(f"after {wait_sec:g} s ClickHouse is still {lag}; try again, or wait longer")
            progress.begin(f"waiting for ClickHouse, which is {lag}")


def _print_rows(out: Output, table: Table, rows: list[list[Any]], empty: str) -> None:
    """Print these rows of a query result; --json prints all rows."""
    out.print_json(_table_to_dict(table))
    out.print_table(table.columns, rows, empty)
    _print_freshness(out, table)


def _table_to_dict(table: Table) -> dict[str, Any]:
    freshness = {"projected_to": table.projected_to, "behind": table.behind}
    return {"columns": table.columns, "rows": table.dicts(), "truncated": table.truncated, **freshness}


def _print_events(out: Output, table: Table, empty: str) -> None:
    """Print the rows of a timeline as sentences, without internal events such as timers."""
    from sluicegate.processors.clickhouse.tables import from_stored_body
    from sluicegate.processors.reports.sentences import describe_event

    event_filter = EventFilter()
    rows = [(row, from_stored_body(row["type"], row["body"])) for row in table.dicts()]
    for row, event in rows:
        if event_filter.accepts(event):
            position = f"{row['topic']}/{row['partition']}/{row['offset']}"
            out.say(f"{row['timestamp']}  {escape_line(position):26} {describe_event(event)}")
    if not rows:
        out.say(empty)


def _print_freshness(out: Output, table: Table) -> None:
    """Warn of omitted rows, and say how much of the log the result covers."""
    if table.truncated:
        out.note(f"warning: only the first {len(table.rows)} rows are shown; narrow the query")
    if table.behind is not None:
        up_to = f"up to {table.projected_to}" if table.projected_to else "only in part"
        lag = f"; it is {format_count(table.behind, 'offset')} behind Kafka" if table.behind else ""
        out.note(f"ClickHouse holds the log {up_to}{lag}")
