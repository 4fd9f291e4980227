"""A check for every SQL query in the documentation, and for every view.

`list_documented_queries` finds the queries, and `EXPECTED` says what each must return. A query is matched by a part of
its text, so a reworded query keeps its check and a new one has none. The ids of the demo's jobs are replaced with those
of the oldest generated jobs.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import Any, Final

from sluicegate.clients.auditor import Auditor
from sluicegate.processors.clickhouse.views import AUDITOR_VIEWS, DETAIL_VIEWS
from sluicegate.schemas.errors import InvariantBroken
from tests.bench.age import policy
from tests.bench.age.checking import Check, Subject, expect
from tests.bench.age.scenes import VERDICT_REASON
from tests.support.project_sources import ROOT

ROWS_MAX: Final = 10_000
"""The documented limit for the rows of an answer."""
Rows = list[list[Any]]
_QUERY: Final = re.compile(r'```sql\n(SELECT .*?)\n```|"(SELECT [^"\n]* FROM [^"\n]*|SHOW TABLES)"', re.DOTALL)
_APPROVERS: Final = "CASE allowed_by WHEN 'people' THEN reviewer ELSE '' END"
"""Lists are compared as text with commas."""
_HELD: Final = "scene IN ('released', 'destroyed')"


def list_documented_queries() -> list[str]:
    """Return each query of the README and the documentation once."""
    pages = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
    found = (block or quoted for page in pages for block, quoted in _QUERY.findall(page.read_text("utf-8")))
    return list(dict.fromkeys(found))


def _from_jobs(sql: str) -> Callable[[Subject], Rows]:
    return lambda subject: subject.known.rows(sql)


def _expect_timeline(subject: Subject) -> Rows:
    person = subject.known.find_job("denied").reviewer
    return [
        ["Intent", "", "", ""],
        ["Decision", "REQUIRE_APPROVAL", "", policy.REFUND_REASON],
        ["VerdictAccepted", "deny", person, VERDICT_REASON],
        ["Resolved", "denied", person, ""],
        ["Closed", "denied", f"person/{person}", VERDICT_REASON],
    ]


def _expect_order(subject: Subject) -> Rows:
    job = subject.known.find_job("approved")
    return [[job.agent_id, job.topic, job.amount_usd, "people", job.reviewer, "succeeded"]]


def _expect_levels(subject: Subject) -> Rows:
    levels = [int(level) for level, _ in subject.known.list_others("level")]
    return [[level, "set" if level else "demoted"] for level in levels]


def _expect_policies(subject: Subject) -> Rows:
    names = [name for name, _ in subject.known.list_others("policy")]
    return [["operator/operator", "operator/operator", "", previous] for previous in ["", *names[:-1]]]


def _expect_verdicts(subject: Subject) -> Rows:
    people = subject.known.rows("SELECT reviewer FROM jobs WHERE reviewer != ''")
    return people + [[policy.SAMPLE_REVIEWER]] * subject.known.count("finding IS NOT NULL")


_OWN_JOBS: Final = f"FROM jobs WHERE agent_id = '{policy.APPRENTICE}'"
EXPECTED: Final[dict[str, Callable[[Subject], Rows]]] = {
    "sum(amount_usd) AS usd": _from_jobs(
        "SELECT topic, allowed_by, count(*), sum(amount_usd) FROM jobs "
        "WHERE amount_usd AND outcome = 'succeeded' GROUP BY 1, 2 ORDER BY 1, 2"
    ),
    "FROM executions_without_grant": lambda _: [],
    "WHERE outcome = 'denied'": _from_jobs(
        "SELECT job_id, agent_id, decision, 0 FROM jobs WHERE outcome = 'denied' ORDER BY 1"
    ),
    "AND started_at IS NULL": lambda _: [],
    "AS held_because": lambda subject: [
        [policy.REFUND_RULE, policy.REFUND_REASON, subject.known.find_job("approved").reviewer, VERDICT_REASON]
    ],
    "approver_id = agent_owner": lambda _: [],
    "FROM sluicegate_raw.trace_viewed": lambda _: [],
    "topic LIKE 'job.shop.%'": _from_jobs("SELECT amount_usd FROM jobs WHERE topic LIKE 'job.shop.%'"),
    "FROM approvers": lambda _: [[person, "policy"] for person in sorted(policy.PEOPLE)],
    "has(references,": _expect_order,
    "FROM reconciliation": lambda subject: [[1, len(subject.known.list_others("garbage")), 0]],
    "FROM probe": lambda _: [],  # the generated tenant has default settings, so probes are off
    "looked_up['order_age_days']": lambda _: [],  # the generated tenant has no lookups
    "FROM job_timeline": _expect_timeline,
    "FROM who_looked": _from_jobs(f"SELECT reviewer, job_id, agent_id, 'output', 1 FROM jobs WHERE {_HELD}"),
    "WHERE output_review IN": _from_jobs(
        "SELECT job_id, output_review FROM jobs WHERE output_review IN ('REDACT', 'QUARANTINE') ORDER BY 1"
    ),
    "kind FROM all_incidents": lambda _: [["", "reported", "safety"]],
    "* FROM all_incidents": lambda subject: [[] for _ in subject.known.list_others("incident")],
    "FROM autonomy_history": _expect_levels,
    "FROM policy_changes": _expect_policies,
    "FROM commands_obeyed": lambda subject: [
        [kind, scope, "operator/operator", "maintenance", 1, 0] for kind, scope in subject.known.list_others("command")
    ],
    "ticket FROM verdicts": _expect_verdicts,
    "SELECT job_id FROM jobs": _from_jobs("SELECT job_id FROM jobs"),
    "SELECT job_id, agent_id, decision, approvers, outcome FROM jobs": _from_jobs(
        f"SELECT job_id, agent_id, decision, {_APPROVERS}, outcome FROM jobs ORDER BY 1 LIMIT {ROWS_MAX + 1}"
    ),
    "SELECT agent_id, topic, decision, approvers, outcome FROM jobs": _from_jobs(
        f"SELECT agent_id, topic, decision, {_APPROVERS}, outcome FROM jobs"
    ),
    "SELECT job_id, agent_id, topic, outcome FROM jobs": _from_jobs(
        "SELECT job_id, agent_id, topic, outcome FROM jobs WHERE at_ms > 1000 * strftime('%s', date('now', '-30 days'))"
    ),
    "SELECT outcome, count() FROM jobs": _from_jobs(f"SELECT outcome, count(*) {_OWN_JOBS} GROUP BY 1"),
    "SELECT job_id, outcome FROM jobs WHERE agent_id": _from_jobs(f"SELECT job_id, outcome {_OWN_JOBS} ORDER BY 1"),
    "SHOW TABLES": lambda _: [[name] for name in AUDITOR_VIEWS],
}
"""The rows that a query with this text must return. Columns beyond the expected ones are not compared."""


def _adapt(subject: Subject, sql: str) -> str:
    """Replace the examples' ids and parameters with the generated tenant's."""
    approved, denied = (subject.known.find_job(scene).job_id for scene in ("approved", "denied"))
    agent = f"'{policy.APPRENTICE}'"
    replacements = {"deploy-web": approved, "o-7101": approved, "delete-bucket": denied}
    for old, new in {**replacements, "{id:String}": agent, "= ?": f"= {agent}", " FORMAT CSVWithNames": ""}.items():
        sql = sql.replace(old, new)
    return sql


def _to_text(row: list[Any]) -> tuple[str, ...]:
    """Make a row comparable. ClickHouse's JSON has large numbers as text, and SQLite has no lists."""
    cells = [",".join(cell) if isinstance(cell, list) else cell for cell in row]
    return tuple("" if cell is None else re.sub(r"^(\d+)\.0+$", r"\1", str(cell)) for cell in cells)


def _check_query(part: str, sql: str, subject: Subject) -> None:
    command = "audit query --raw" if "FROM probe_revealed" in sql else "audit query"
    answer = subject.ask(command, _adapt(subject, sql), label=f"query {part}")
    expected = [_to_text(row) for row in EXPECTED[part](subject)]
    width = len(expected[0]) if expected else None
    rows = [_to_text(list(row.values())[:width]) for row in answer["rows"]]
    expect("whether rows were left out", answer["truncated"], len(expected) > ROWS_MAX)
    if "ORDER BY" in sql and "job_timeline" not in sql:  # the events of one step have no order between topics
        expect("the rows", rows, expected[:ROWS_MAX])
    elif len(expected) <= ROWS_MAX:
        expect("the rows", sorted(rows), sorted(expected))
    else:
        expect("the number of rows", len(rows), ROWS_MAX)
        expect("the rows that are not known", sorted(set(rows) - set(expected)), [])


def _check_view(name: str, subject: Subject) -> None:
    """Every view can be read as a whole within the limits. The rows of `jobs` and `verdicts` are counted."""
    auditor, is_detail = Auditor(subject.tenant.settings), name not in AUDITOR_VIEWS
    if name == "job_timeline":  # its documentation says that it needs a filter
        return
    ((count,),) = auditor.query(f"SELECT count() FROM {name}", raw=is_detail).rows
    auditor.query(f"SELECT * FROM {name} LIMIT 10", raw=is_detail)
    known_counts = {"jobs": subject.known.count(), "verdicts": len(_expect_verdicts(subject))}
    if name in known_counts:
        expect("the number of rows", int(count), known_counts[name])


def list_query_checks() -> dict[str, Check]:
    """Return the checks by name. Raises InvariantBroken if a documented query has no expected rows."""
    checks: dict[str, Check] = {}
    for number, sql in enumerate(list_documented_queries(), 1):
        part = next((part for part in EXPECTED if part in sql), None)
        if part is None:
            raise InvariantBroken(f"the documented query `{sql}` has no check; add it to `EXPECTED` in {__name__}")
        checks[f"query {number}, {part}"] = partial(_check_query, part, sql)
    return checks | {f"view {name}": partial(_check_view, name) for name in (*AUDITOR_VIEWS, *DETAIL_VIEWS)}
