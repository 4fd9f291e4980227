"""`sluicegate audit`: the record of one job, SQL over the log, and reports."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer import Argument, Option

from sluicegate.cli import output
from sluicegate.cli.audit.evidence import write_evidence
from sluicegate.cli.audit.report import report_confidence, report_errors
from sluicegate.cli.configuration import settings
from sluicegate.cli.log.tail import Filter
from sluicegate.cli.options import JsonOption, LogOption, WaitOption
from sluicegate.cli.output import Output
from sluicegate.schemas.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.clients.auditor import Auditor, Table

app = typer.Typer(no_args_is_help=True, help="See what happened: one job, SQL over everything, error rates.")


@app.command()
def job(
    job: Annotated[str, Argument(help="The job's id.", show_default=False)],
    evidence: Annotated[Path | None, Option(metavar="FOLDER", help="Write everything into this new folder.")] = None,
    agent: Annotated[str, Option(help="With --evidence: whose job, if several agents used the id.")] = "",
    log: LogOption = None,
    wait: WaitOption = 0.0,
    as_json: JsonOption = False,
) -> None:
    """Show what happened to a job, oldest first, or write it into a folder for others.

    Each event is one sentence, with its topic, partition and offset. --json has every field, and housekeeping, too.

    The folder needs nothing of Sluicegate: `explanation.html` tells what happened, and how to check hashes and
    signatures with sha256sum and openssl. Exit code 1: there is no event about the job.
    """
    out = Output(as_json)
    if evidence is not None:
        write_evidence(out, job, evidence, agent, log)
        return
    from sluicegate.clients.auditor import Auditor

    auditor = Auditor(settings())
    caught_up(out, auditor, wait)
    found = auditor.timeline(job)
    out.result(_document(found))
    _say_events(out, found, f"no event about job `{job}` yet; try again with --wait 10")
    _say_fresh(out, found)
    if not found.rows:
        raise typer.Exit(output.NEGATIVE)
    out.next(f"sluicegate audit job {job} --evidence FOLDER")


@app.command()
def query(
    sql: Annotated[str, Argument(help="One SELECT. `SHOW TABLES` lists the tables.", show_default=False)],
    as_json: JsonOption = False,
) -> None:
    """Run one read-only SQL query over everything that happened, for at most 10 s and 10,000 rows."""
    from sluicegate.clients.auditor import Auditor

    found = Auditor(settings()).query(sql)
    _show(Output(as_json), found, found.rows, "no rows")


@app.command()
def report(
    since: Annotated[str, Option(metavar="TIME", help="`30d`, a UTC time, or `2026-11-01..2026-12-01`.")] = "30d",
    agent: Annotated[str, Option(help="Only jobs of this agent.")] = "",
    html: Annotated[Path | None, Option(metavar="FILE", help="Also write a page to print and sign.")] = None,
    confidence: Annotated[
        bool, Option("--confidence", help="Instead compare stated confidence with outcomes.")
    ] = False,
    coverage: Annotated[bool, Option("--coverage", help="Instead show how much of the log ClickHouse holds.")] = False,
    log: LogOption = None,
    wait: WaitOption = 0.0,
    as_json: JsonOption = False,
) -> None:
    """Report how often finished jobs were wrong, and what ran without a person's approval.

    Jobs count by the time they ended. The report trusts the operators in `operators.json` of the run folder. Exit code
    1: no job finished in that time.
    """
    out = Output(as_json)
    if coverage:
        from sluicegate.clients.auditor import Auditor

        found = Auditor(settings()).coverage(wait)
        behind = [list(row.values()) for row in found.dicts() if row["behind"]]
        whole = f"ClickHouse holds everything in the {len(found.rows)} partitions of the log"
        _show(out, found, behind, whole if found.rows else "ClickHouse holds nothing yet")
    elif confidence:
        report_confidence(out, since, agent, log)
    else:
        report_errors(out, since, agent, log, html)


def caught_up(out: Output, auditor: Auditor, wait_sec: float) -> None:
    """With ``wait_sec``, wait until ClickHouse holds the whole log of now. Raises Unavailable after that time."""
    if wait_sec:
        with out.working("waiting for ClickHouse"):
            auditor.coverage(wait_sec)


def _show(out: Output, found: Table, rows: list[list[Any]], empty: str) -> None:
    """Print these rows of an answer; --json has all."""
    out.result(_document(found))
    out.table(found.columns, rows, empty)
    _say_fresh(out, found)


def _document(found: Table) -> dict[str, Any]:
    fresh = {"projected_to": found.projected_to, "behind": found.behind}
    return {"columns": found.columns, "rows": found.dicts(), "truncated": found.truncated, **fresh}


def _say_events(out: Output, found: Table, empty: str) -> None:
    """The rows of a timeline as sentences, without housekeeping."""
    from sluicegate.processors.reports.sentences import sentence
    from sluicegate.streams.log.tables import event_of

    wanted = Filter()
    rows = [(row, event_of(row["type"], row["body"])) for row in found.dicts()]
    for row, event in rows:
        if wanted.wants(event):
            place = f"{row['topic']}/{row['partition']}/{row['offset']}"
            out.say(f"{row['timestamp']}  {escape_line(place):26} {sentence(event)}")
    if not rows:
        out.say(empty)


def _say_fresh(out: Output, found: Table) -> None:
    """Warn of rows that were left out, and say how much of the log the answer is made from."""
    if found.truncated:
        out.note(f"warning: only the first {len(found.rows)} rows are shown; narrow the query")
    if found.behind is not None:
        up_to = f"up to {found.projected_to}" if found.projected_to else "only in part"
        out.note(f"ClickHouse holds the log {up_to}; {found.behind} offsets are missing")
