"""The audit service: it answers the `audit` commands and the web UI.

It runs in the projector's process, because only one process can open the embedded ClickHouse. Every request needs the
token from the run folder (mode 0600, new at each start), or the permanent token for other hosts. Auditors' SQL is
checked by `query` and uses a read-only connection. ClickHouse's own clients are answered at `/`, by `http`.
"""

from __future__ import annotations

import base64
import contextlib
import hmac
import json
import re
import secrets
import threading
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, datetime
from email.message import Message
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Final, Protocol
from urllib.parse import parse_qs

import msgspec

from sluicegate.processors.clickhouse.ddl import build_ddl
from sluicegate.processors.clickhouse.http import (
    AUTHENTICATION_FAILED,
    PATHS,
    Reply,
    Request,
    build_error_reply,
    respond,
)
from sluicegate.processors.clickhouse.lease import Lease
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.processors.clickhouse.query import (
    COMBINATORS_SQL,
    DATABASES_SQL,
    FUNCTIONS_SQL,
    QUERY_CHARS_MAX,
    FunctionAllowlist,
    check_text,
    check_tree,
    wrap_query,
)
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.keys.tls import create_server_context, read_audit_token
from sluicegate.streams.log.clickhouse import (
    EMBEDDED,
    QUERY_ROWS_MAX,
    AuditStore,
    QueryFailed,
    QueryResult,
    get_database_name,
    get_store_dsn,
)
from sluicegate.streams.process.network import Network, Service, ServiceHandler

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

TOKEN_FILE: Final = "audit-token"
ENDPOINT_FILE: Final = "audit-endpoint"
BODY_BYTES_MAX: Final = 4 * QUERY_CHARS_MAX
CONNECTION_SEC_MAX: Final = 15
WAIT_SEC_MAX: Final = 300.0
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
            return _build_json_reply(*_dispatch(self, request.method, request.target, request.body))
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


class AuditBackend(Protocol):
    """What answers the requests of the audit service."""

    def answer(self, request: Request) -> Reply:
        """Answer an authorised request."""


class AuditService(Service):
    """The HTTP server that checks tokens, in front of an `AuditBackend`."""

    def __init__(self, audit: AuditBackend, settings: Settings) -> None:
        """Raises Unavailable when the port is taken, and BadInput if a file for `audit_host` is missing."""
        self.audit = audit
        run_dir, token = settings.run_dir, secrets.token_urlsafe(32)
        network = (
            Network(settings.audit_host, create_server_context(settings, "audit")) if settings.audit_host else None
        )
        tokens = [token] if network is None else [token, read_audit_token(settings)]
        super().__init__(_make_handler(audit, tokens), "audit", run_dir / ENDPOINT_FILE, settings.audit_port, network)
        write_private(run_dir / TOKEN_FILE, token.encode() + b"\n", replace=True)
        write_private(run_dir / ENDPOINT_FILE, self.endpoint.encode() + b"\n", replace=True)


def serve(
    settings: Settings,
    stop: threading.Event,
    on_start: Callable[[Projector], object] = lambda _projector: None,
    service_settings: Settings | None = None,
) -> None:
    """Project and answer until ``stop`` is set; what `sluicegate run projector` does.

    ``on_start`` is called once with the projector, before it reads. On a server that is only once it has the lease.
    ``service_settings`` say where to listen, if not ``settings``. Raises what opening the store, the broker or the
    projection raises; starting again is always safe.
    """
    ddl = build_ddl(
        get_database_name(settings.tenant),
        replicated=bool(settings.clickhouse_cluster),
        retention_days=settings.clickhouse_retention_days,
    )
    with contextlib.ExitStack() as stack:
        store = stack.enter_context(
            contextlib.closing(AuditStore(get_store_dsn(settings), get_database_name(settings.tenant)))
        )
        store.prepare(ddl)
        connection, lease = build_kafka_config(settings, "projector"), None
        if not store.dsn.startswith(EMBEDDED):
            lease = stack.enter_context(contextlib.closing(Lease(connection, settings.tenant, store.store_id())))
            if not lease.acquire(stop):
                return
        store.set_retention(settings.clickhouse_retention_days)
        codec = Codec(get_registry(settings.registry_url))
        projector = Projector(connection, settings.tenant, store, codec, lease)
        with AuditService(AuditQueries(store, projector), service_settings or settings) as service:
            service.start()
            on_start(projector)
            projector.run(stop)


def _extract_token(headers: Message) -> bytes:
    """Return the token from a bearer header, a basic auth password or `X-ClickHouse-Key`; empty if there is none."""
    scheme, _, credentials = headers.get("Authorization", "").partition(" ")
    if not scheme:
        credentials = headers.get("X-ClickHouse-Key", "")
    elif scheme.lower() == "basic":
        try:
            return base64.b64decode(credentials, validate=True).partition(b":")[2]
        except ValueError:
            return b""
    elif scheme != "Bearer":
        return b""
    return credentials.encode("utf-8", "replace")


def _make_handler(audit: AuditBackend, tokens: Sequence[str]) -> type[ServiceHandler]:
    class AuditHandler(ServiceHandler):
        timeout = CONNECTION_SEC_MAX

        def do_GET(self) -> None:  # noqa: N802  # the base class names it so
            self._answer("GET")

        def do_POST(self) -> None:  # noqa: N802  # the base class names it so
            self._answer("POST")

        def _answer(self, method: str) -> None:
            for_clickhouse = self.path.partition("?")[0] in PATHS
            authorised = any(hmac.compare_digest(_extract_token(self.headers), token.encode()) for token in tokens)
            if authorised:
                self.mark_authenticated(self.client_address[0])
            if not authorised:
                text = f"wrong token; read `{TOKEN_FILE}` again, it changes at each start; enrol another host again"
                reply = _build_json_reply(HTTPStatus.UNAUTHORIZED, {"error": text})
                if for_clickhouse:
                    reply = build_error_reply(
                        HTTPStatus.UNAUTHORIZED, text, X_ClickHouse_Exception_Code=AUTHENTICATION_FAILED
                    )
            else:
                reply = audit.answer(Request(method, self.path, self.headers, self._body))
            self.answer(reply.status, reply.content, reply.headers)

        def _body(self) -> str:
            try:
                length = int(self.headers.get("Content-Length", ""))
            except ValueError:
                raise BadInput("`Content-Length` is missing; send the SQL as the body") from None
            if not 0 <= length <= BODY_BYTES_MAX:
                raise BadInput(f"the body has {length} bytes, more than {BODY_BYTES_MAX}")
            try:
                return self.rfile.read(length).decode("utf-8")
            except UnicodeDecodeError:
                raise BadInput("the SQL is not valid UTF-8") from None

    return AuditHandler


def _build_json_reply(status: HTTPStatus, payload: QueryResult | dict[str, Any]) -> Reply:
    content = msgspec.json.encode(payload) if isinstance(payload, QueryResult) else json.dumps(payload).encode()
    return Reply(status, content, {"Content-Type": "application/json"})


def build_failure_reply(request: Request, error: SluicegateError) -> Reply:
    """Build the reply to a request that failed, in the form that its client expects."""
    status = HTTPStatus.BAD_REQUEST if isinstance(error, BadInput) else HTTPStatus.SERVICE_UNAVAILABLE
    if request.target.partition("?")[0] in PATHS:
        return build_error_reply(status, str(error))
    return _build_json_reply(status, {"error": str(error)})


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
