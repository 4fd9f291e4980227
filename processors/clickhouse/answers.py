"""Answers the requests of the audit service from ClickHouse. Auditors' SQL is checked by `query`."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import parse_qs

import msgspec

from sluicegate.processors.clickhouse.http import respond
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.processors.clickhouse.query import (
    COMBINATORS_SQL,
    DATABASES_SQL,
    FUNCTIONS_SQL,
    FunctionAllowlist,
    check_text,
    check_tree,
    wrap_query,
)
from sluicegate.processors.clickhouse.service import (
    PATHS,
    WAIT_SEC_MAX,
    Reply,
    Request,
    build_failure_reply,
    build_json_reply,
)
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.log.clickhouse import (
    QUERY_ROWS_MAX,
    AuditStore,
    QueryFailed,
    QueryResult,
)

JOB_ID_CHARS_MAX: Final = 1_000

_TIMELINE: Final = f"SELECT * FROM job_timeline WHERE job_id = {{job:String}} LIMIT {QUERY_ROWS_MAX + 1}"
_TABLES: Final = """SELECT name, engine = 'View' AS is_view, comment FROM system.tables
WHERE database = currentDatabase() ORDER BY name"""
_COLUMNS: Final = """SELECT name, type, comment FROM system.columns
WHERE database = currentDatabase() AND table = {table:String} ORDER BY position"""
_SHOW_TABLES: Final = re.compile(r"show\s+tables", re.IGNORECASE)
_DESCRIBE: Final = re.compile(r"desc(?:ribe)?(?:\s+table)?\s+`?(\w+)`?", re.IGNORECASE)
"""Match stripped text only: two adjacent whitespace patterns would backtrack for minutes on a long text."""
_COVERAGE: Final = f"SELECT * FROM coverage LIMIT {QUERY_ROWS_MAX + 1}"


class AuditQueries:
    """The operations of the audit service."""

    def __init__(self, store: AuditStore, projector: Projector | None = None) -> None:
        """``store`` must be prepared. Without a projector, `get_health` and waiting are unavailable."""
        self._store = store
        self._projector = projector
        self._allowlist = FunctionAllowlist.from_rows(
            [(str(name), bool(is_aggregate)) for name, is_aggregate in store.query_system(FUNCTIONS_SQL)],
            [str(row[0]) for row in store.query_system(COMBINATORS_SQL)],
        )

    @property
    def database(self) -> str:
        """The one database that is read."""
        return self._store.database

    def answer(self, request: Request) -> Reply:
        """Answer an authorised request, of ClickHouse's clients or of ours."""
        try:
            if request.target.partition("?")[0] in PATHS:
                return respond(self, request)
            return build_json_reply(*_dispatch(self, request.method, request.target, request.body))
        except SluicegateError as error:
            return build_failure_reply(request, error)

    def query(self, sql: str) -> QueryResult:
        """Run an auditor's SELECT, `SHOW TABLES` or `DESCRIBE <table>`.

        Raises BadInput for what is not allowed or fails in the engine.
        """
        freshness = self.get_freshness()
        with _translate_query_errors():
            answer = self._store.read(*self._prepare_statement(sql, QUERY_ROWS_MAX))
        return msgspec.structs.replace(answer, **freshness)

    def query_as(self, format_name: str, sql: str) -> bytes:
        """Like `query`, but return the whole result in a ClickHouse format. Raises BadInput for too many rows."""
        with _translate_query_errors():
            return self._store.read_as(format_name, *self._prepare_statement(sql, QUERY_ROWS_MAX + 1))

    def run_trusted(self, statement: str, format_name: str) -> bytes:
        """Run one of the service's own statements, unchecked, in a format. Never pass an auditor's SQL."""
        with _translate_query_errors():
            return self._store.read_as(format_name, statement)

    def _prepare_statement(self, sql: str, rows_max: int) -> tuple[str, dict[str, str]]:
        """Return the statement and parameters to run for an auditor's SQL. Raises BadInput if it is not allowed."""
        stripped = sql.strip().removesuffix(";").rstrip()
        if _SHOW_TABLES.fullmatch(stripped):
            return _TABLES, {}
        if described := _DESCRIBE.fullmatch(stripped):
            if not self._store.read(_COLUMNS, {"table": described[1]}).rows:
                raise BadInput(f"there is no table `{described[1]}`; see `SHOW TABLES`")
            return _COLUMNS, {"table": described[1]}
        statement = wrap_query(check_text(sql), rows_max)
        databases = [str(row[0]) for row in self._store.query_system(DATABASES_SQL)]
        check_tree(self._store.explain_ast(statement), self._allowlist, self._store.database, databases)
        return statement, {}

    def get_freshness(self) -> dict[str, Any]:
        """Return up to when the log is fully projected, and the lag in offsets; empty without a projector."""
        if self._projector is None:
            return {}
        status = self._projector.status()
        at_ms = status.complete_at_ms
        timestamp = (
            None if at_ms is None else datetime.fromtimestamp(at_ms / 1000, UTC).isoformat(timespec="milliseconds")
        )
        return {"projected_to": timestamp and timestamp.replace("+00:00", "Z"), "behind": status.behind}

    def get_timeline(self, job_id: str) -> QueryResult:
        """Return every event about one job, oldest first."""
        if not job_id or len(job_id) > JOB_ID_CHARS_MAX:
            raise BadInput(f"give a job id of 1 to {JOB_ID_CHARS_MAX} characters")
        freshness = self.get_freshness()
        return msgspec.structs.replace(self._store.read(_TIMELINE, {"job": job_id}), **freshness)

    def get_coverage(self, wait_sec: float = 0) -> QueryResult:
        """Return how far each partition is projected. Raises Unavailable if still behind after ``wait_sec``."""
        if wait_sec > 0 and not self._require_projector().drain(min(wait_sec, WAIT_SEC_MAX)):
            raise Unavailable(
                f"after {wait_sec:g} s ClickHouse is still {self._require_projector().status().behind} events "
                "behind Kafka; "
                "wait longer, or try again"
            )
        freshness = self.get_freshness()
        return msgspec.structs.replace(self._store.read(_COVERAGE), **freshness)

    def get_health(self) -> dict[str, Any]:
        """Return the projector's status."""
        status: dict[str, Any] = msgspec.to_builtins(self._require_projector().status())
        return status

    def _require_projector(self) -> Projector:
        if self._projector is None:
            raise Unavailable("the projector is not running; start `sluicegate up`, or `sluicegate run projector`")
        return self._projector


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
        ("POST", "/query"): lambda: audit.query(body()),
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
