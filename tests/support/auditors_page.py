"""Regenerates the results in docs/reference/audit-queries.md from the demo's log. An up-to-date page does not change.

After a change of the demo's scenes: `make demo DEMO_FLAGS="--all --copy COPY"`, then
`python tests/support/auditors_page.py COPY`.
"""

from __future__ import annotations

import re
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from sluicegate.processors.clickhouse.answers import AuditQueries
from sluicegate.processors.clickhouse.store import AuditStore, QueryResult
from sluicegate.streams.log.copy import read_records
from tests.support.fixtures.clickhouse import embedded_store, project
from tests.support.project_sources import ROOT

PAGE: Final = ROOT / "docs/reference/audit-queries.md"
QUESTION_COUNT: Final = 16
NO_ROWS: Final = "*No rows.*\n"
QUESTION: Final = re.compile(r"(?P<asked>```sql\n(?P<sql>.*?)\n```\n\n)(?:(?:\|[^\n]*\n)+|\*No rows\.\*\n)", re.DOTALL)


def answered_by(copy: Path, audit_store: AuditStore) -> str:
    """The document, each query followed by its result on the log in ``copy``; ``audit_store`` is empty and prepared."""
    records = list(read_records(copy))
    project(audit_store, records)
    ends = {(record.topic, record.partition): record.offset + 1 for record in records}
    messages = [(topic, partition, end, end, 0) for (topic, partition), end in ends.items()]
    names = ["topic", "partition", "projected_to", "log_end", "measured_at"]
    audit_store.insert("log_ends", names, list(zip(*messages, strict=True)))
    return _answered(PAGE.read_text("utf-8"), AuditQueries(audit_store).query)


def _answered(page: str, ask: Callable[[str], QueryResult]) -> str:
    return QUESTION.sub(lambda match: match["asked"] + _table(ask(match["sql"])), page)


def _table(answer: QueryResult) -> str:
    if not answer.rows:
        return NO_ROWS
    rows = [answer.columns, ["---"] * len(answer.columns), *answer.rows]
    return "".join(f"| {' | '.join(_cell(value) for value in row)} |\n" for row in rows)


def _cell(value: Any) -> str:
    if isinstance(value, list):
        return ", ".join(map(str, value)) or "-"
    text = "-" if value in (None, "") else str(value).replace("|", "\\|")
    return re.sub(r"^(v\d+):[0-9a-f]{6}$", r"\1:…", text)  # a policy's hash covers keys that each demo generates


def main(copy: str) -> None:
    """Rewrite the document."""
    with tempfile.TemporaryDirectory() as folder, embedded_store(Path(folder)) as audit_store:
        PAGE.write_text(answered_by(Path(copy), audit_store), "utf-8")


if __name__ == "__main__":
    main(sys.argv[1])
