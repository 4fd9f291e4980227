"""The audit service: it answers the `audit` commands and the reviewers' page.

It runs in the projector's process, because only one process can open the embedded ClickHouse. Every request needs the
token from the run folder (mode 0600, new at each start), or the lasting one that other hosts get. Auditors' SQL is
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
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import parse_qs

import msgspec

from sluicegate.processors.clickhouse.http import AUTHENTICATION_FAILED, PATHS, Reply, Request, refusal, respond
from sluicegate.processors.clickhouse.lease import Lease
from sluicegate.processors.clickhouse.projector import Projector
from sluicegate.processors.clickhouse.query import (
    COMBINATORS_SQL,
    DATABASES_SQL,
    FUNCTIONS_SQL,
    QUERY_CHARS_MAX,
    Vocabulary,
    check_text,
    check_tree,
    wrapped,
)
from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import BadInput, SluicegateError, Unavailable
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.logins import kafka_config
from sluicegate.streams.keys.tls import audit_token, server_context
from sluicegate.streams.log.clickhouse import (
    EMBEDDED,
    QUERY_ROWS_MAX,
    Answer,
    QueryFailed,
    ReadingRoom,
    database_name,
    store_dsn,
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
"""For text without spaces around it: two runs of spaces side by side would take a pattern minutes over a long text."""
_COVERAGE: Final = f"SELECT * FROM coverage LIMIT {QUERY_ROWS_MAX + 1}"


class Audit:
    """What the service answers, without HTTP."""

    def __init__(self, room: ReadingRoom, projector: Projector | None = None) -> None:
        """``room`` must be prepared. Without a projector, `health` and waiting are unavailable."""
        self._room = room
        self._projector = projector
        self._vocabulary = Vocabulary.of(
            [(str(name), bool(is_aggregate)) for name, is_aggregate in room.ask_engine(FUNCTIONS_SQL)],
            [str(row[0]) for row in room.ask_engine(COMBINATORS_SQL)],
        )

    @property
    def database(self) -> str:
        """The one database that is read."""
        return self._room.database

    def query(self, sql: str) -> Answer:
        """An auditor's SELECT, `SHOW TABLES` or `DESCRIBE <table>`.

        Raises BadInput for what is not allowed or fails in the engine.
        """
        fresh = self.freshness()
        with _engine_says():
            found = self._room.read(*self._statement(sql, QUERY_ROWS_MAX))
        return msgspec.structs.replace(found, **fresh)

    def query_as(self, format_name: str, sql: str) -> bytes:
        """The same in one of the engine's formats: whole, or BadInput where it has too many rows."""
        with _engine_says():
            return self._room.read_as(format_name, *self._statement(sql, QUERY_ROWS_MAX + 1))

    def own(self, statement: str, format_name: str) -> bytes:
        """What a statement of the service's own answers, in a format; never an auditor's."""
        with _engine_says():
            return self._room.read_as(format_name, statement)

    def _statement(self, sql: str, rows_max: int) -> tuple[str, dict[str, str]]:
        """What is run for an auditor's text, with its parameters. Raises BadInput for what is not allowed."""
        bare = sql.strip().removesuffix(";").rstrip()
        if _SHOW_TABLES.fullmatch(bare):
            return _TABLES, {}
        if described := _DESCRIBE.fullmatch(bare):
            if not self._room.read(_COLUMNS, {"table": described[1]}).rows:
                raise BadInput(f"there is no table `{described[1]}`; see `SHOW TABLES`")
            return _COLUMNS, {"table": described[1]}
        whole = wrapped(check_text(sql), rows_max)
        databases = [str(row[0]) for row in self._room.ask_engine(DATABASES_SQL)]
        check_tree(self._room.explain_ast(whole), self._vocabulary, self._room.database, databases)
        return whole, {}

    def freshness(self) -> dict[str, Any]:
        """Up to when all of the log is projected, and how many offsets are not; nothing where no projector runs."""
        if self._projector is None:
            return {}
        status = self._projector.status()
        at_ms = status.complete_at_ms
        at = None if at_ms is None else datetime.fromtimestamp(at_ms / 1000, UTC).isoformat(timespec="milliseconds")
        return {"projected_to": at and at.replace("+00:00", "Z"), "behind": status.behind}

    def timeline(self, job_id: str) -> Answer:
        """Every event about one job, oldest first."""
        if not job_id or len(job_id) > JOB_ID_CHARS_MAX:
            raise BadInput(f"give a job id of 1 to {JOB_ID_CHARS_MAX} characters")
        fresh = self.freshness()
        return msgspec.structs.replace(self._room.read(_TIMELINE, {"job": job_id}), **fresh)

    def coverage(self, wait_sec: float = 0) -> Answer:
        """Per partition how far it is projected. Raises Unavailable when ``wait_sec`` passed without full coverage."""
        if wait_sec > 0 and not self._running().drain(min(wait_sec, WAIT_SEC_MAX)):
            raise Unavailable(
                f"after {wait_sec:g} s ClickHouse is still {self._running().status().behind} events behind Kafka; "
                "wait longer, or try again"
            )
        fresh = self.freshness()
        return msgspec.structs.replace(self._room.read(_COVERAGE), **fresh)

    def health(self) -> dict[str, Any]:
        """The projector's status."""
        found: dict[str, Any] = msgspec.to_builtins(self._running().status())
        return found

    def _running(self) -> Projector:
        if self._projector is None:
            raise Unavailable("the projector is not running; start `sluicegate up`, or `sluicegate run projector`")
        return self._projector


@contextlib.contextmanager
def _engine_says() -> Iterator[None]:
    """Turn errors of ClickHouse in an auditor's query into BadInput."""
    try:
        yield
    except QueryFailed as error:
        raise BadInput(f"the query failed: {error}") from None


class AuditService(Service):
    """The HTTP server around an `Audit`."""

    def __init__(self, audit: Audit, settings: Settings) -> None:
        """Raises Unavailable when the port is taken, and BadInput if a file for `audit_host` is missing."""
        self.audit = audit
        run_dir, token = settings.run_dir, secrets.token_urlsafe(32)
        network = Network(settings.audit_host, server_context(settings, "audit")) if settings.audit_host else None
        tokens = [token] if network is None else [token, audit_token(settings)]
        super().__init__(_handler(audit, tokens), "audit", run_dir / ENDPOINT_FILE, settings.audit_port, network)
        write_private(run_dir / TOKEN_FILE, token.encode() + b"\n", replace=True)
        write_private(run_dir / ENDPOINT_FILE, self.endpoint.encode() + b"\n", replace=True)


def serve(
    settings: Settings,
    ddl: Sequence[str],
    stop: threading.Event,
    on_start: Callable[[Projector], object] = lambda _projector: None,
) -> None:
    """Project and answer until ``stop`` is set; what `sluicegate run projector` does.

    ``ddl`` makes the tables; ``on_start`` is called once with the projector, before it reads. On a server that is
    only once it has the lease. Raises what opening the store, the broker or the projection raises; starting again is
    always safe.
    """
    with contextlib.ExitStack() as stack:
        room = stack.enter_context(contextlib.closing(ReadingRoom(store_dsn(settings), database_name(settings.tenant))))
        room.prepare(ddl)
        connection, lease = kafka_config(settings, "projector"), None
        if not room.dsn.startswith(EMBEDDED):
            lease = stack.enter_context(contextlib.closing(Lease(connection, settings.tenant, room.store_id())))
            if not lease.acquire(stop):
                return
        room.retain(settings.clickhouse_retention_days)
        codec = Codec(registry_for(settings.registry_url))
        projector = Projector(connection, settings.tenant, room, codec, lease)
        with AuditService(Audit(room, projector), settings) as service:
            service.start()
            on_start(projector)
            projector.run(stop)


def _given_token(headers: Message) -> bytes:
    """The token as a bearer, as the password of anybody, or as ClickHouse's key; empty where none is given."""
    kind, _, rest = headers.get("Authorization", "").partition(" ")
    if not kind:
        rest = headers.get("X-ClickHouse-Key", "")
    elif kind.lower() == "basic":
        try:
            return base64.b64decode(rest, validate=True).partition(b":")[2]
        except ValueError:
            return b""
    elif kind != "Bearer":
        return b""
    return rest.encode("utf-8", "replace")


def _handler(audit: Audit, tokens: Sequence[str]) -> type[ServiceHandler]:
    class AuditHandler(ServiceHandler):
        timeout = CONNECTION_SEC_MAX

        def do_GET(self) -> None:  # noqa: N802  # the base class names it so
            self._answer("GET")

        def do_POST(self) -> None:  # noqa: N802  # the base class names it so
            self._answer("POST")

        def _answer(self, method: str) -> None:
            for_clickhouse = self.path.partition("?")[0] in PATHS
            known = any(hmac.compare_digest(_given_token(self.headers), token.encode()) for token in tokens)
            if known:
                self.proved(self.client_address[0])
            if not known:
                text = f"wrong token; read `{TOKEN_FILE}` again, it changes at each start; enrol another host anew"
                reply = _json_reply(HTTPStatus.UNAUTHORIZED, {"error": text})
                if for_clickhouse:
                    reply = refusal(HTTPStatus.UNAUTHORIZED, text, X_ClickHouse_Exception_Code=AUTHENTICATION_FAILED)
            elif for_clickhouse:
                reply = respond(audit, Request(method, self.path, self.headers, self._body))
            else:
                reply = _json_reply(*_reply(audit, method, self.path, self._body))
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


def _json_reply(status: HTTPStatus, found: Answer | dict[str, Any]) -> Reply:
    content = msgspec.json.encode(found) if isinstance(found, Answer) else json.dumps(found).encode()
    return Reply(status, content, {"Content-Type": "application/json"})


def _reply(
    audit: Audit, method: str, target: str, body: Callable[[], str]
) -> tuple[HTTPStatus, Answer | dict[str, Any]]:
    """The status and content of one authorised request; ``body`` reads what was sent with it."""
    path, _, query = target.partition("?")
    asked = {name: values[-1] for name, values in parse_qs(query).items()}
    replies: dict[tuple[str, str], Callable[[], Answer | dict[str, Any]]] = {
        ("GET", "/timeline"): lambda: audit.timeline(asked.get("job", "")),
        ("POST", "/query"): lambda: audit.query(body()),
        ("GET", "/coverage"): lambda: audit.coverage(_seconds(asked.get("wait_sec", "0"))),
        ("GET", "/health"): audit.health,
    }
    reply = replies.get((method, path))
    if reply is None:
        known = ", ".join(f"{verb} {path}" for verb, path in replies)
        return HTTPStatus.NOT_FOUND, {"error": f"unknown request `{method} {path}`; use one of {known}"}
    try:
        return HTTPStatus.OK, reply()
    except BadInput as error:
        return HTTPStatus.BAD_REQUEST, {"error": str(error)}
    except SluicegateError as error:
        return HTTPStatus.SERVICE_UNAVAILABLE, {"error": str(error)}


def _seconds(text: str) -> float:
    try:
        found = float(text)
    except ValueError:
        found = -1.0
    if not 0 <= found <= WAIT_SEC_MAX:
        raise BadInput(f"`wait_sec` must be from 0 to {WAIT_SEC_MAX:g}, not `{text[:40]}`")
    return found
