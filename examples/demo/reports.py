"""The checks at the end of the demo: `verify`, the auditor's queries and two reports."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

from demo import attacks, trust_scenes
from demo.runner import DemoRunner
from sluicegate.admin.policy_folder import write_texts
from sluicegate.admin.reporter import Reporter
from sluicegate.admin.verify_log import verify_whole
from sluicegate.clients.auditor import Auditor, Table
from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.streams.log.copy import write_copy
from sluicegate.streams.settings import settings_to_env

COMMAND_SEC_MAX: Final = 300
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
    "jobs by decision": "SELECT decision, count() AS n FROM jobs GROUP BY decision ORDER BY decision",
    "incidents by kind": "SELECT kind, count() AS n FROM all_incidents GROUP BY kind ORDER BY kind",
    "verdicts": "SELECT job_id, verdict, approver_id FROM verdicts ORDER BY job_id",
    "starts without a grant": "SELECT job_id, worker_id FROM executions_without_grant",
}
TIMELINE_COLUMNS: Final = ("timestamp", "topic", "partition", "offset", "type", "outcome", "by", "reason")
FORGED_FAULT: Final = ("foreign", "job.grants.default")
"""The one fault in the log of the full demo: the grant that an attack altered."""


def show_policy_impact(demo: DemoRunner, folder: Path) -> None:
    """Judge all the demo's intents again under a changed policy."""
    demo.print_title("What a changed policy would have decided, before anyone publishes it (sluicegate policy impact)")
    files = read_folder(folder)
    active = parse_bundle(files)
    for file, before, after in CHANGES:
        files[file] = files[file].replace(before, after)
    for line in diff_bundles(active, parse_bundle(files)):
        print(f"  {line}")
    changed = demo.settings.run_dir / "changed-policies"
    write_texts(changed, files)
    report = _run_command(demo, "policy", "impact", "--policies", str(changed))
    if not any(change["job_id"] == "delete-bucket" for change in report["widened"]):
        demo.report_missing("the impact report names the denied deletion that the changed policy would let through")


def show_error_estimate(demo: DemoRunner) -> None:
    """Estimate the error rate from the sample that a person checked."""
    demo.print_title("What the checked sample says about all articles (sluicegate audit report --since 1d)")
    total = _run_command(demo, "audit", "report", "--since", "1d", "--agent", trust_scenes.AGENT)["whole"]
    if total["wrong"] != 1 or not total["low"] < total["high"]:
        demo.report_missing("the audit report estimates the error rate from the one article that was found wrong")


def _run_command(demo: DemoRunner, *args: str) -> Any:
    """Run a `sluicegate` command and print its output; run it again with --json and return the parsed result."""
    command, variables = [sys.executable, "-m", "sluicegate", *args], os.environ | settings_to_env(demo.settings)
    print(subprocess.check_output(command, env=variables, text=True, timeout=COMMAND_SEC_MAX), end="")
    return json.loads(subprocess.check_output([*command, "--json"], env=variables, timeout=COMMAND_SEC_MAX))


def show_queries(demo: DemoRunner, jobs: Iterable[str]) -> None:
    """Ask ClickHouse for the timeline of each job, and for some figures."""
    demo.print_title("What an auditor reads in ClickHouse")
    auditor = Auditor(demo.settings)
    auditor.coverage(30)
    for job_id in jobs:
        table = auditor.timeline(job_id)
        print(f"  sluicegate audit job {job_id}:")
        _print_table(table, TIMELINE_COLUMNS)
        if not table.rows:
            demo.report_missing(f"ClickHouse has a timeline of `{job_id}`")
    for title, sql in QUERIES.items():
        table = auditor.query(sql)
        print(f'  {title} (sluicegate audit query "{sql}"):')
        _print_table(table, tuple(table.columns))
    forged = [row["job_id"] for row in table.dicts()]
    if forged != [attacks.FORGED_JOB]:
        demo.report_missing(f"the only start without a grant is the forged one (found: {forged})")


def _print_table(table: Table, columns: tuple[str, ...]) -> None:
    rows = [[str(row[name]) for name in columns] for row in table.dicts()]
    widths = [max([len(row[index]) for row in rows], default=0) for index in range(len(columns))]
    for row in rows:
        print("    " + "  ".join(text.ljust(width) for text, width in zip(row, widths, strict=True)).rstrip())


def verify(demo: DemoRunner, copy: Path | None, *, forged: bool) -> None:
    """Recompute everything from the log; ``forged`` says whether an attack left an altered grant in it."""
    demo.print_title("sluicegate verify: every decision is recomputed from the log")
    report, log = verify_whole(demo.settings, Reporter())
    if copy is not None:
        write_copy(copy, log.tenant, log.partitions, log.starts, log.records)
    for name, count in sorted(report.recomputed.items()):
        print(f"    {count:>4} {name}")
    for fault in report.faults:
        print(f"    {fault.kind} at {fault.topic}/{fault.partition}/{fault.offset}: {fault.message}")
    if [(fault.kind, fault.topic) for fault in report.faults] != ([FORGED_FAULT] if forged else []):
        demo.report_missing("verify finds nothing wrong" + (" but the altered grant of the attack" if forged else ""))
    elif forged:
        print("    everything is as recomputed; the one foreign record is the altered grant of the attack above")
    else:
        print("    everything in the log is as recomputed")
