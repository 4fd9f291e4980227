"""Pass the requests of ClickHouse's own clients, such as a JDBC driver, on to ClickHouse's HTTP interface.

ClickHouse handles formats, parameters, compression and errors. This module extracts the SQL so that it can be checked,
and filters the options in the URL. A client may choose the format of the result or lower a limit, but nothing else:

    default_format=CSV         is passed on
    max_execution_time=3600    is lowered to our own limit
    session_id=abc             is ignored, because it changes no result
    readonly=0                 is refused

In CSV and TSV results, text that a spreadsheet would run as a formula is escaped.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from email.message import Message
from typing import Any, Final, NamedTuple
from urllib.parse import parse_qsl

from sluicegate.processors.clickhouse.service import QueryRequest, Reply
from sluicegate.processors.clickhouse.store import ERROR_HEADER, READ_SETTINGS, AuditStore, HttpAnswer
from sluicegate.schemas.errors import BadInput
from sluicegate.text.spreadsheets import escape_formulas_in_table

_PASSED_OPTIONS: Final = re.compile(
    "database|default_format|query_id|compress|enable_http_compression|client_protocol_version"
    "|date_time_output_format|output_format_(arrow|binary|csv|json|native|parquet|pretty|tsv)_[a-z0-9_]+"
)
"""The options that reach ClickHouse. Not every `output_format_` option is safe: one of them names a file to write."""
_LOWERED_LIMITS: Final = ("max_execution_time", "max_result_rows")
_IGNORED_OPTIONS: Final = re.compile(
    "session_(id|timeout)|wait_end_of_query|buffer_size|async_insert|wait_for_async_insert"
    "|send_progress_in_http_headers|http_headers_progress_interval_ms"
)
"""Clients send these by themselves, and they change no result."""
_OPTIONS_BY_HEADER: Final = {"database": "database", "format": "default_format", "query-id": "query_id"}
_LOGIN_HEADERS: Final = ("key", "user")
_SPREADSHEET_FORMAT: Final = re.compile(
    "(?i)(?P<csv>CSV)|TSV|TSKV|TabSeparated|CustomSeparated|LineAsString|Raw(?!BLOB)"
)
"""The beginnings of the names of formats that a spreadsheet opens as text."""
_REPLY_HEADERS: Final = (
    "Content-Type",
    "Content-Encoding",
    ERROR_HEADER,
    *(f"X-ClickHouse-{name}" for name in ("Format", "Query-Id", "Timezone")),
)


class ClientQuery(NamedTuple):
    """A client's SQL, with the query ``parameters``, other URL ``options`` and ``headers`` that may be passed on."""

    sql: str
    parameters: dict[str, str]
    options: dict[str, str]
    headers: dict[str, str]


def read_query(request: QueryRequest, database: str) -> ClientQuery:
    """Extract the SQL and the options from a request. ``database`` is used if the client names none.

    Raises BadInput for an option that is not allowed. If the option were silently ignored, somebody who sets a limit
    would not learn that it has no effect.
    """
    given: dict[str, str] = {}
    for name, value in parse_qsl(request.target.partition("?")[2], keep_blank_values=True):
        if name in given:
            raise BadInput(f"the address has `{name[:40]}` twice; give it once")
        given[name] = value
    given |= _read_headers(request.headers)
    sql = given.pop("query", "")
    body = request.body() if request.method == "POST" else ""
    if sql and body.strip():
        raise BadInput("there is a query in the address and a text in the body; send only one of them")
    parameters = {name: given.pop(name) for name in list(given) if name.startswith("param_")}
    options = {
        name: _check_option(name, value) for name, value in given.items() if not _IGNORED_OPTIONS.fullmatch(name)
    }
    if options.get("database", "") in ("", "default"):  # what clients send when their user names none
        options["database"] = database
    encodings = re.findall(r"[a-z0-9]+", request.headers.get("Accept-Encoding", ""))
    return ClientQuery(sql or body, parameters, options, {"Accept-Encoding": ", ".join(encodings) or "identity"})


def _check_option(name: str, value: str) -> str:
    """Return the value to send for an option. Raises BadInput."""
    if name in ("user", "password"):
        raise BadInput(f"`{name}` in the address would appear in logs; send the token as the password in a header")
    if name in _LOWERED_LIMITS and re.fullmatch("[1-9][0-9]{0,17}", value):
        return str(min(int(value), int(str(READ_SETTINGS[name]))))
    if (name, value) == ("result_overflow_mode", "break"):  # how JDBC asks for the first rows only
        return value
    if not _PASSED_OPTIONS.fullmatch(name):
        raise BadInput(f"settings such as `{name[:40]}` cannot be changed; remove it")
    if not re.fullmatch(r"[\w.:-]{0,200}", value, re.ASCII):
        raise BadInput(f"`{name}` may only have letters, digits and `_.:-`")
    return value


def _read_headers(headers: Message) -> dict[str, str]:
    """Return the options that are given as headers. Raises BadInput."""
    if headers.get("Content-Encoding", "identity").lower() != "identity":
        raise BadInput("compressed queries are not supported; send plain text")
    if headers.get_content_maintype() == "multipart":
        raise BadInput("multipart forms are not supported; send the query as plain text")
    options = {}
    for header, value in headers.items():
        prefix, _, name = header.lower().partition("x-clickhouse-")
        if name in _OPTIONS_BY_HEADER and not prefix:
            options[_OPTIONS_BY_HEADER[name]] = value
        elif not prefix and name not in _LOGIN_HEADERS:
            raise BadInput(f"header `{header[:40]}` is not supported; remove it")
    return options


def send_escaped(store: AuditStore, query: ClientQuery) -> HttpAnswer:
    """Run a checked query, and escape formulas if the result is CSV or TSV. Raises what `AuditStore.send` raises.

    Raises BadInput for a result with a formula in ClickHouse's own compression, which we cannot write.
    """
    options = query.options | query.parameters
    answer = store.send(query.sql, options, query.headers)
    # Only the response names the format for certain: the SQL, the address and a header can each choose it.
    table_format = _SPREADSHEET_FORMAT.match(answer.headers.get("X-ClickHouse-Format", ""))
    if table_format is None:
        return answer
    has_own_compression = options.pop("compress", "0").lower() not in ("0", "false")
    plain = answer
    if has_own_compression or "Content-Encoding" in answer.headers:
        # Formulas can only be found in plain text, so run the query again without compression.
        plain = store.send(query.sql, options)
    content = escape_formulas_in_table(plain.content, is_csv=bool(table_format["csv"]))
    if not has_own_compression:
        return HttpAnswer(plain.status, plain.headers, content)
    if content != plain.content or plain.status != answer.status:
        raise BadInput("the result has text that a spreadsheet would run as a formula; ask again without `compress`")
    return answer


def to_reply(answer: HttpAnswer, freshness: Mapping[str, Any]) -> Reply:
    """Convert ClickHouse's response. ``freshness`` is added as headers, and to the summary that clients show."""
    added = {name: str(value) for name, value in freshness.items() if value is not None}
    headers = {name: answer.headers[name] for name in _REPLY_HEADERS if name in answer.headers}
    headers |= {f"X-Sluicegate-{name.replace('_', '-').title()}": value for name, value in added.items()}
    headers["X-ClickHouse-Summary"] = json.dumps(json.loads(answer.headers.get("X-ClickHouse-Summary", "{}")) | added)
    return Reply(answer.status, answer.content, headers)
