"""What is asked of the log at the end of the demo: `verify`, the auditor's queries, two reports."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Final

from demo import attacks, trust_scenes
from demo.stage import Stage
from sluicegate.cli.audit.report import say_report as say_audit
from sluicegate.cli.audit.verify_log import verify_whole
from sluicegate.cli.log.since import newest_of, period_of
from sluicegate.cli.policy.impact_words import say_report
from sluicegate.cli.printing.output import Output
from sluicegate.clients.auditor import Auditor, Table
from sluicegate.policies.changes.difference import difference
from sluicegate.policies.snapshot.compile import compile_bundle
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.processors.reports.audit import report_of_log
from sluicegate.processors.reports.replay import NEEDED, impact_of_log
from sluicegate.processors.reports.samples import NEEDED as AUDIT_NEEDED
from sluicegate.streams.keys.folder import trusted_operators
from sluicegate.streams.keys.seeds import auditor_keyring
from sluicegate.streams.log.copy import write_copy
from sluicegate.streams.log.reading import read_log

CHANGES: Final = (
    ("support-routine.yaml", "amount_usd_above: 99.99", "amount_usd_above: 30"),
    (
        "change-control.yaml",
        "risk_tags: [delete]\n    decision: require_approval",
        "risk_tags: [delete]\n    decision: allow_with_constraints",
    ),
)
"""Changes that somebody might propose: one makes a rule stricter, one lets deletions through."""
QUERIES: Final = {
    "decisions by kind": "SELECT decision, count() AS n FROM decisions GROUP BY decision ORDER BY decision",
    "refusals by code": "SELECT code, count() AS n FROM refused GROUP BY code ORDER BY code",
    "approvals with evidence": "SELECT job_id, outcome, approver_id FROM approvals_with_evidence ORDER BY job_id",
    "starts without a grant": "SELECT job_id, worker_id FROM executions_without_grant",
}
TIMELINE: Final = ("timestamp", "topic", "partition", "offset", "type", "outcome", "by", "reason")
FORGED: Final = ("foreign", "job.grants.default")
"""The one fault in the log of the whole story: the grant that an attack altered."""


def policy_impact(stage: Stage, folder: Path) -> None:
    """Judge the whole story again under a changed policy."""
    stage.title("What a changed policy would have decided, before anyone publishes it (sluicegate policy impact)")
    files = read_folder(folder)
    active = parse_bundle(files)
    for file, before, after in CHANGES:
        files[file] = files[file].replace(before, after)
    candidate = parse_bundle(files)
    for line in difference(active, candidate):
        print(f"  {line}")
    log = read_log(stage.settings, only=NEEDED)
    report = impact_of_log(log.records, stage.codec, compile_bundle(candidate), keys=auditor_keyring(stage.settings))
    say_report(Output(as_json=False), report, recorded=False)
    if not any(change.job_id == "delete-bucket" for change in report.widened):
        stage.miss("the impact report names the denied deletion that the changed policy would let through")


def error_estimate(stage: Stage) -> None:
    """Estimate the error rate from the sample that a person checked."""
    stage.title("What the checked sample says about all articles (sluicegate audit report --since 1d)")
    log = read_log(stage.settings, only=AUDIT_NEEDED)
    period = period_of("1d", newest_of(log.records))
    operators = trusted_operators(stage.settings)
    report = report_of_log(log.records, stage.codec, log.tenant, operators, period, trust_scenes.WHO)
    say_audit(Output(as_json=False), report)
    if report.whole.wrong != 1 or not report.whole.low < report.whole.high:
        stage.miss("the audit report estimates the error rate from the one article that was found wrong")


def queries(stage: Stage, jobs: Iterable[str]) -> None:
    """Ask ClickHouse for the timeline of each job, and for some figures."""
    stage.title("What an auditor reads in ClickHouse")
    auditor = Auditor(stage.settings)
    auditor.coverage(30)
    for job_id in jobs:
        table = auditor.timeline(job_id)
        print(f"  sluicegate audit job {job_id}:")
        _print(table, TIMELINE)
        if not table.rows:
            stage.miss(f"ClickHouse has a timeline of `{job_id}`")
    for what, sql in QUERIES.items():
        table = auditor.query(sql)
        print(f'  {what} (sluicegate audit query "{sql}"):')
        _print(table, tuple(table.columns))
    forged = [row["job_id"] for row in table.dicts()]
    if forged != [attacks.FORGED_JOB]:
        stage.miss(f"the only start without a grant is the forged one (found: {forged})")


def _print(table: Table, columns: tuple[str, ...]) -> None:
    rows = [[str(row[name]) for name in columns] for row in table.dicts()]
    widths = [max([len(row[index]) for row in rows], default=0) for index in range(len(columns))]
    for row in rows:
        print("    " + "  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip())


def verify(stage: Stage, copy: Path | None, *, forged: bool) -> None:
    """Recompute everything from the log; ``forged`` says whether an attack left an altered grant in it."""
    stage.title("sluicegate verify: every decision is recomputed from the log")
    report, log = verify_whole(stage.settings, Output(as_json=True))
    if copy is not None:
        write_copy(copy, log.tenant, log.partitions, log.starts, log.records)
    for name, count in sorted(report.recomputed.items()):
        print(f"    {count:>4} {name}")
    for fault in report.faults:
        print(f"    {fault.kind} at {fault.topic}/{fault.partition}/{fault.offset}: {fault.message}")
    if [(fault.kind, fault.topic) for fault in report.faults] != ([FORGED] if forged else []):
        stage.miss("verify finds nothing wrong" + (" but the altered grant of the attack" if forged else ""))
    elif forged:
        print("    everything is as recomputed; the one foreign record is the altered grant of the attack above")
    else:
        print("    everything in the log is as recomputed")
