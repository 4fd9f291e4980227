"""The part of ClickHouse's HTTP interface that `clickhouse-connect` and curl need to read the audit database.

A request is reduced to one SELECT and a format, and the SELECT is checked like that of `audit query`. Nothing else
reaches ClickHouse: settings, parameters and data are refused, and what clients always send is ignored.
"""

from __future__ import annotations

import json
from email.message import Message
from http import HTTPStatus
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl

from sluicegate.processors.clickhouse.service import Reply, Request
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.log.clickhouse import READ_SETTINGS

if TYPE_CHECKING:
    from sluicegate.processors.clickhouse.answers import AuditQueries

FORMATS: Final = {
    "CSV": "text/csv; charset=UTF-8",
    "CSVWithNames": "text/csv; charset=UTF-8; header=present",
    "JSON": "application/json; charset=UTF-8",
    "JSONCompact": "application/json; charset=UTF-8",
    "JSONEachRow": "application/x-ndjson; charset=UTF-8",
    "Native": "application/octet-stream",
    "TSV": "text/tab-separated-values; charset=UTF-8",
    "TSVWithNames": "text/tab-separated-values; charset=UTF-8",
    "TabSeparated": "text/tab-separated-values; charset=UTF-8",
    "TabSeparatedWithNames": "text/tab-separated-values; charset=UTF-8",
}
"""The supported formats and their content types. None of them reads a schema or a template."""
_IGNORED_PARAMETERS: Final = frozenset(("client_protocol_version", "query_id", "session_id", "wait_end_of_query"))
"""Parameters that clickhouse-connect always sends, and that are ignored."""
_ALLOWED_HEADERS: Final = frozenset(f"x-clickhouse-{name}" for name in ("database", "format", "key", "user"))
_HANDSHAKE_QUERIES: Final = {
    "SELECT version(), timezone()": "SELECT version(), timezone()",
    "SELECT name, value, readonly FROM system.settings LIMIT 10000": (
        "SELECT name, value, readonly FROM system.settings "
        f"WHERE name IN ({', '.join(repr(name) for name in READ_SETTINGS)}) ORDER BY name"
    ),
}
"""The exact queries of clickhouse-connect when it connects, and our statements that answer them."""


def respond(audit: AuditQueries, request: Request) -> Reply:
    """Answer one query. Raises BadInput if it is not allowed or fails, and Unavailable."""
    path, _, query = request.target.partition("?")
    if path == "/ping":
        return Reply(HTTPStatus.OK, b"Ok.\n", {"Content-Type": "text/plain; charset=UTF-8"})
    parameters = _parse_parameters(query)
    _check_request(parameters, request.headers, audit.database)
    sql, format_name = _split_format(_read_sql(parameters, request), parameters, request.headers)
    freshness = audit.get_freshness()
    content = (
        audit.run_trusted(_HANDSHAKE_QUERIES[sql], format_name)
        if sql in _HANDSHAKE_QUERIES
        else audit.query_as(format_name, sql)
    )
    summary = {name: str(value) for name, value in freshness.items() if value is not None}
    headers = {f"X-Sluicegate-{name.replace('_', '-').title()}": value for name, value in summary.items()}
    headers |= {"X-ClickHouse-Summary": json.dumps(summary), "X-ClickHouse-Format": format_name}
    return Reply(HTTPStatus.OK, content, {"Content-Type": FORMATS[format_name], **headers})


def _parse_parameters(query: str) -> dict[str, str]:
    parameters: dict[str, str] = {}
    for name, value in parse_qsl(query, keep_blank_values=True):
        if name in parameters:
            raise BadInput(f"the address has `{name[:40]}` twice; give it once")
        parameters[name] = value
    return parameters


def _check_request(parameters: dict[str, str], headers: Message, database: str) -> None:
    """Raise BadInput for any parameter or header that ClickHouse would act on and that is not allowed here.

    If it were ignored, somebody who sets a limit would not learn that it has no effect.
    """
    for name in parameters:
        if name.startswith("param_"):
            raise BadInput(f"query parameters such as `{name[:40]}` are not supported; write the value into the query")
        if name in ("user", "password"):
            raise BadInput(f"`{name}` in the address would appear in logs; send the token as the password in a header")
        if name not in ("query", "default_format", "database") and name not in _IGNORED_PARAMETERS:
            raise BadInput(f"settings such as `{name[:40]}` cannot be changed; remove it")
    for name in headers:
        if name.lower().startswith("x-clickhouse-") and name.lower() not in _ALLOWED_HEADERS:
            raise BadInput(f"header `{name[:40]}` is not supported; remove it")
    for requested_database in (parameters.get("database", ""), *headers.get_all("X-ClickHouse-Database", [])):
        if requested_database not in ("", database):
            raise BadInput(f"only database `{database}` can be read, not `{requested_database[:40]}`")
    if headers.get("Transfer-Encoding") is not None:
        raise BadInput("chunked requests are not supported; send the query with a `Content-Length`")
    if headers.get("Content-Encoding", "identity").lower() != "identity":
        raise BadInput("compressed queries are not supported; send plain text")
    if headers.get_content_maintype() == "multipart":
        raise BadInput("multipart forms are not supported; send the query as plain text")


def _read_sql(parameters: dict[str, str], request: Request) -> str:
    """Return the query from the URL or from the body."""
    has_body = request.method == "POST" and request.headers.get("Content-Length", "0").strip() != "0"
    body = request.body() if has_body else ""
    if parameters.get("query") and body.strip():
        raise BadInput("there is a query in the address and a text in the body; send only one of them")
    return parameters.get("query") or body


def _split_format(sql: str, parameters: dict[str, str], headers: Message) -> tuple[str, str]:
    """Return the query without its FORMAT, and the requested format."""
    statement = sql.strip().removesuffix(";").rstrip()
    tokens = statement.rsplit(maxsplit=2)
    inline_format = tokens[2] if len(tokens) == 3 and tokens[1].lower() == "format" and tokens[2].isalnum() else ""
    name = inline_format or parameters.get("default_format") or headers.get("X-ClickHouse-Format") or "TabSeparated"
    if name not in FORMATS:
        raise BadInput(f"format `{name[:40]}` is not supported; use one of {', '.join(FORMATS)}")
    return (tokens[0] if inline_format else statement), name
