"""What an auditor does with the demo's log: SQL queries in ClickHouse, two reports, and `verify`."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from sluicegate import Settings
from sluicegate.admin.policy_folder import get_built_in_folder, write_texts
from sluicegate.admin.reporter import Reporter
from sluicegate.admin.verify_log import verify_whole
from sluicegate.clients.auditor import Auditor, Table
from sluicegate.demo import attacks, trust_scenes
from sluicegate.demo.runner import DemoRunner, require
from sluicegate.policies.changes.difference import diff_bundles
from sluicegate.policies.snapshot.load import parse_bundle, read_folder
from sluicegate.schemas.errors import SluicegateError
from sluicegate.streams.log.copy import write_copy
from sluicegate.streams.settings import settings_to_env

COMMAND_SEC_MAX: Final = 300
CATCH_UP_SEC: Final = 60
HELD_JOBS: Final = """\
SELECT agent_id, topic, approvers, outcome, count() AS jobs
FROM jobs WHERE decision = 'REQUIRE_APPROVAL'
GROUP BY ALL ORDER BY agent_id, topic, outcome"""
INCIDENTS: Final = "SELECT kind, count() AS incidents FROM all_incidents GROUP BY kind ORDER BY kind"
UNGRANTED: Final = "SELECT job_id, worker_id FROM executions_without_grant"
CHANGES: Final = (
    ("support-routine.yaml", "amount_usd_above: 99.99", "amount_usd_above: 30"),
    (
        "change-control.yaml",
        "risk_tags: [delete]\n    decision: require_approval",
        "risk_tags: [delete]\n    decision: allow_with_constraints",
    ),
)
"""Changes that somebody might propose: one makes a rule stricter, one lets deletions through."""
FORGED_FAULT: Final = ("foreign", "job.grants.default")
"""The one mismatch in the log of the full demo: the grant that an attack altered."""


def start_clickhouse(settings: Settings) -> None:
    """Start ClickHouse in the background, so that it is ready when the scenes have ended. The first query starts it."""

    def ask() -> None:
        with suppress(SluicegateError):  # if ClickHouse cannot start, the auditor's scene says so
            Auditor(settings).query("SELECT 1")

    threading.Thread(target=ask, name="start-clickhouse", daemon=True).start()


def _show_query(demo: DemoRunner, sql: str) -> Table:
    """Print a query and its rows, as `sluicegate audit query` would return them."""
    for number, line in enumerate(sql.splitlines()):
        demo.screen.say("Auditor" if number == 0 else "", line)
    auditor = Auditor(demo.settings)
    auditor.coverage(CATCH_UP_SEC)  # wait until ClickHouse has everything that is in the log now
    table = auditor.query(sql)
    demo.screen.gap()
    demo.screen.table("Result", table.columns, table.rows)
    return table


def show_held_jobs(demo: DemoRunner) -> None:
    """Which jobs needed a person, who approved them, and how did they end?"""
    rows = _show_query(demo, HELD_JOBS).rows
    require(["deployer", "job.deploy.web", ["ken"], "succeeded", 1] in rows, "ClickHouse has Ken's approval")


def show_incidents(demo: DemoRunner) -> None:
    """What was tried that is forbidden?"""
    require(_show_query(demo, INCIDENTS).rows, "ClickHouse lists the attacks as incidents")


def show_ungranted(demo: DemoRunner) -> None:
    """Did anything start without a grant? Only the job that an attack made up."""
    jobs = [row["job_id"] for row in _show_query(demo, UNGRANTED).dicts()]
    require(jobs == [attacks.FORGED_JOB], "the only start without a grant is the forged one")


def show_timeline(demo: DemoRunner) -> None:
    """What happened to one job, step by step?"""
    demo.screen.say("Auditor", "sluicegate audit job delete-bucket")
    events = Auditor(demo.settings).timeline("delete-bucket").dicts()
    require(events, "ClickHouse has a timeline of the denied deletion")
    columns = ("type", "outcome", "by")
    demo.screen.gap()
    demo.screen.table("Result", columns, [[event[name] for name in columns] for event in events])


def show_policy_impact(demo: DemoRunner) -> None:
    """Judge all the demo's jobs again under a changed policy."""
    files = read_folder(get_built_in_folder())
    active = parse_bundle(files)
    for file, before, after in CHANGES:
        files[file] = files[file].replace(before, after)
    for line in diff_bundles(active, parse_bundle(files)):
        demo.screen.say("Change", line)
    changed = demo.settings.run_dir / "changed-policies"
    write_texts(changed, files)
    demo.screen.say("Person", f"sluicegate policy impact --policies {changed.name}")
    widened = [
        change["job_id"] for change in run_command(demo, "policy", "impact", "--policies", str(changed))["widened"]
    ]
    require("delete-bucket" in widened, "the report names the deletion that the changed policy would let through")
    for job_id in widened:
        demo.screen.say("Result", f"the changed policy would be less strict with: {demo.read_title(job_id)}")


def show_error_estimate(demo: DemoRunner) -> None:
    """Estimate the agent's error rate from the sample that a person checked."""
    arguments = ("audit", "report", "--since", "1d", "--agent", trust_scenes.AGENT)
    demo.screen.say("Auditor", f"sluicegate {' '.join(arguments)}")
    Auditor(demo.settings).coverage(CATCH_UP_SEC)
    total = run_command(demo, *arguments)["whole"]
    require(total["wrong"] == 1 and total["low"] < total["high"], "the report estimates the error rate from one error")
    demo.screen.say("Result", f"between {total['low']:.0%} and {total['high']:.0%} of the agent's jobs are wrong")


def run_command(demo: DemoRunner, *args: str, only_reads: bool = True) -> Any:
    """Run a `sluicegate` command with --json and return its result.

    With --verbose, a command that only reads runs a second time, to print its usual output.
    """
    command = [sys.executable, "-P", "-m", "sluicegate", *args]  # -P: the user's folder may have modules of its own
    variables = os.environ | settings_to_env(demo.settings)
    if demo.screen.verbose and only_reads:
        demo.screen.detail(subprocess.check_output(command, env=variables, text=True, timeout=COMMAND_SEC_MAX))
    done = subprocess.run(
        [*command, "--json"], env=variables, capture_output=True, timeout=COMMAND_SEC_MAX, check=False
    )
    require(done.returncode == 0, f"`sluicegate {args[0]} {args[1]}` succeeds: {done.stderr.decode()}")
    return json.loads(done.stdout)


def verify(demo: DemoRunner, copy: Path | None, *, forged: bool) -> None:
    """Recompute everything from the log. ``forged`` says whether an attack left an altered grant in the log."""
    report, log = verify_whole(demo.settings, Reporter())
    if copy is not None:
        write_copy(copy, log.tenant, log.partitions, log.starts, log.records)
    counts = Counter(report.recomputed)
    for name, count in sorted(counts.items()):
        demo.screen.detail(f"{count:>4} {name}")
    demo.screen.say("Verify", f"reads {report.records} records, and recomputes {counts.total()} events")
    demo.screen.say(
        "",
        f"among them {counts['Decision']} decisions, {counts['Granted']} grants, "
        f"{counts['Resolution']} closed requests and {counts['Result']} output reviews",
    )
    for fault in report.faults:
        demo.screen.detail(f"{fault.kind} at {fault.topic}/{fault.partition}/{fault.offset}")
        demo.screen.say("Verify", f"finds a mismatch in {fault.topic}: {fault.message}")
    found = [(fault.kind, fault.topic) for fault in report.faults]
    if forged:
        require(found == [FORGED_FAULT], "verify finds the grant that an attack altered, and nothing else")
        demo.screen.say("Result", "everything matches, except the grant that the attacker altered")
    else:
        require(not found, "verify finds no mismatch")
        demo.screen.say("Result", "everything in the log matches")
