"""Answer the requests of the audit service from ClickHouse. `service.py` has already checked the request's token.

    POST /query                   run the SQL in the body, and return the rows as JSON
    GET /timeline?job=refund-17   every event about one job
    GET /coverage?wait_sec=5      how far each partition is copied, after waiting for the projector to catch up
    GET /health                   the projector's status
    / and /ping                   ClickHouse's own HTTP protocol, for its clients and for dashboards

`query.py` checks all SQL that comes from a client. Each result also says how current the copy is, so that an auditor
does not mistake a row that has not been copied yet for an event that never happened.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping
from datetime import UTC, datetime
from http import HTTPStatus
from pathlib import Path
from typing import Any, Final
from urllib.parse import parse_qs

import msgspec

from sluicegate.processors.clickhouse.http import read_query, send_escaped, to_reply
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.processors.clickhouse.query import (
    COMBINATORS_SQL,
    FUNCTIONS_SQL,
    FunctionAllowlist,
    check_text,
    check_tree,
)
from sluicegate.processors.clickhouse.service import (
    PATHS,
    WAIT_SEC_MAX,
    QueryRequest,
    Reply,
    build_failure_reply,
    build_json_reply,
)
from sluicegate.processors.clickhouse.store import (
    AuditStore,
    PartitionId,
    QueryFailed,
    QueryResult,
)
from sluicegate.processors.clickhouse.views import TIMELINE_OF_JOB
from sluicegate.schemas.errors import BadInput, DamagedState, SluicegateError, Unavailable

JOB_ID_CHARS_MAX: Final = 1_000
REBUILD_SEC_MAX: Final = 10.0
"""How long a query waits while ClickHouse is rebuilt."""

_TABLES: Final = """SELECT name, engine = 'View' AS is_view, comment FROM system.tables
WHERE database = currentDatabase() ORDER BY name"""
"""Runs in place of `SHOW TABLES`, whose result does not say what each table is for."""


class AuditQueries:
    """The operations of the audit service."""

    def __init__(self, store: AuditStore, projector: Projector | None = None, rebuilding: Path | None = None) -> None:
        """``store`` must be prepared. Without a projector, `get_health` and waiting are unavailable.

        While the file ``rebuilding`` exists, no query is answered. It is deleted when the projector has caught up.
        """
        self._rebuilding = rebuilding
        self._store = store
        self._projector = projector
        self._allowlist = FunctionAllowlist.from_rows(
            store.read(FUNCTIONS_SQL).rows,
            [str(row[0]) for row in store.read(COMBINATORS_SQL).rows],
        )

    def answer(self, request: QueryRequest) -> Reply:
        """Answer an authorised request, either from one of ClickHouse's own clients or from one of ours."""
        path = request.target.partition("?")[0]
        try:
            if path not in ("/health", "/coverage", "/ping"):
                self._wait_until_rebuilt()
            if path in PATHS:
                return self._answer_client(request)
            return build_json_reply(*_dispatch(self, request.method, request.target, request.body))
        except SluicegateError as error:
            return build_failure_reply(request, error)

    def _wait_until_rebuilt(self) -> None:
        self._store.raise_if_damaged()
        if self._rebuilding is not None and self._rebuilding.exists():
            if not self._require_projector().drain(REBUILD_SEC_MAX):
                raise DamagedState("ClickHouse is being rebuilt from the log, so rows are missing; try again later")
            self._rebuilding.unlink(missing_ok=True)

    def _answer_client(self, request: QueryRequest) -> Reply:
        """Answer a request that uses ClickHouse's own HTTP protocol."""
        if request.target.startswith("/ping"):
            return Reply(HTTPStatus.OK, b"Ok.\n", {"Content-Type": "text/plain; charset=UTF-8"})
        query = read_query(request, self._store.database)
        freshness = self.get_freshness()
        with _translate_query_errors():
            sql = self._check(query.sql, query.parameters)
            return to_reply(send_escaped(self._store, query._replace(sql=sql)), freshness)

    def query(self, sql: str, *, raw: bool = False) -> QueryResult:
        """Run an auditor's SELECT, `SHOW TABLES` or `DESCRIBE <table>`.

        With ``raw``, unqualified names refer to the database of events instead of the database of views. Raises
        BadInput if the SQL is not allowed or fails in ClickHouse, and Unavailable if ClickHouse does not answer.
        """
        freshness = self.get_freshness()
        with _translate_query_errors():
            sql = self._check(sql, {})
            answer = self._store.read(_TABLES if sql.lower() == "show tables" else sql, raw=raw)
        return msgspec.structs.replace(answer, **freshness)

    def _check(self, sql: str, parameters: Mapping[str, str]) -> str:
        """Return the text to run for an auditor's SQL. Raises BadInput if it is not allowed."""
        sql, is_select = check_text(sql)
        if is_select:
            check_tree(self._store.explain_ast(sql, parameters), self._allowlist)
        return sql

    def get_freshness(self) -> dict[str, Any]:
        """Return up to when the log is fully projected, and the lag in offsets; empty without a projector."""
        if self._projector is None:
            return {}
        status = self._projector.status()
        at_ms = status.complete_at_ms
        projected_to = None
        if at_ms is not None:
            timestamp = datetime.fromtimestamp(at_ms / 1000, UTC).isoformat(timespec="milliseconds")
            projected_to = timestamp.replace("+00:00", "Z")
        return {"projected_to": projected_to, "behind": status.behind + status.behind_elsewhere}

    def get_timeline(self, job_id: str) -> QueryResult:
        """Return every event about one job, oldest first."""
        if not job_id or len(job_id) > JOB_ID_CHARS_MAX:
            raise BadInput(f"give a job id of 1 to {JOB_ID_CHARS_MAX} characters")
        freshness = self.get_freshness()
        sql = TIMELINE_OF_JOB.replace("{db}", f"`{self._store.raw_database}`")
        return msgspec.structs.replace(self._store.read(sql, {"job": job_id}), **freshness)

    def get_coverage(self, wait_sec: float = 0) -> QueryResult:
        """Return how far each partition is projected. Raises Unavailable if still behind after ``wait_sec``."""
        if wait_sec > 0 and not self._require_projector().drain(min(wait_sec, WAIT_SEC_MAX)):
            raise Unavailable(
                f"after {wait_sec:g} s ClickHouse is still {self.get_freshness()['behind']} events behind Kafka; "
                "wait longer, or try again"
            )
        if wait_sec > 0 and self._rebuilding is not None:
            self._rebuilding.unlink(missing_ok=True)
        freshness = self.get_freshness()
        coverage = self._store.read("SELECT * FROM coverage", raw=True)
        if self._projector is not None:
            _correct_log_ends(coverage, self._projector.get_end_offsets())
        return msgspec.structs.replace(coverage, **freshness)

    def get_health(self) -> dict[str, Any]:
        """Return the projector's status."""
        status: dict[str, Any] = msgspec.to_builtins(self._require_projector().status())
        return status

    def _require_projector(self) -> Projector:
        if self._projector is None:
            raise Unavailable("the projector is not running; start `sluicegate up`, or `sluicegate run projector`")
        return self._projector


def _correct_log_ends(coverage: QueryResult, end_offsets: Mapping[PartitionId, int]) -> None:
    """Put the log's current ends into the rows of `coverage`. An owner that has died no longer records its lag."""
    topic, partition, projected_to, log_end, behind = map(
        coverage.columns.index, ("topic", "partition", "projected_to", "log_end", "behind")
    )
    for row in coverage.rows:
        row[log_end] = max(row[log_end], end_offsets.get((row[topic], row[partition]), 0))
        row[behind] = max(row[log_end] - row[projected_to], 0)


@contextlib.contextmanager
def _translate_query_errors() -> Iterator[None]:
    """Turn errors of ClickHouse in an auditor's query into BadInput."""
    try:
        yield
    except QueryFailed as error:
        raise BadInput(f"the query failed: {error}") from None


def _dispatch(
    audit: AuditQueries, method: str, target: str, body: Callable[[], str]
) -> tuple[HTTPStatus, QueryResult | dict[str, Any]]:
    """Route an authorised request and return its status and content; ``body`` reads the request body."""
    path, _, query = target.partition("?")
    parameters = {name: values[-1] for name, values in parse_qs(query).items()}
    routes: dict[tuple[str, str], Callable[[], QueryResult | dict[str, Any]]] = {
        ("GET", "/timeline"): lambda: audit.get_timeline(parameters.get("job", "")),
        ("POST", "/query"): lambda: audit.query(body(), raw="raw" in parameters),
        ("GET", "/coverage"): lambda: audit.get_coverage(_parse_wait_sec(parameters.get("wait_sec", "0"))),
        ("GET", "/health"): audit.get_health,
    }
    route = routes.get((method, path))
    if route is None:
        supported = ", ".join(f"{verb} {path}" for verb, path in routes)
        return HTTPStatus.NOT_FOUND, {"error": f"unknown request `{method} {path}`; use one of {supported}"}
    return HTTPStatus.OK, route()


def _parse_wait_sec(text: str) -> float:
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1.0
    if not 0 <= seconds <= WAIT_SEC_MAX:
        raise BadInput(f"`wait_sec` must be from 0 to {WAIT_SEC_MAX:g}, not `{text[:40]}`")
    return seconds
