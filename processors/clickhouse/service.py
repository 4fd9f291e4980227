"""The audit service: the HTTP server for the `audit` commands, the web UI and ClickHouse's own clients.

The server checks each request's token and passes the request to a backend. The Merkle tree answers `TREE_PATHS`, and
`answers.py` answers everything else. A client can send the token in any of these ways:

    Authorization: Bearer TOKEN
    Authorization: Basic ...        with the token as the password, and any user name
    X-ClickHouse-Key: TOKEN

Other projectors send their requests to `PEER_PATH`, with a token of their own; see `processors/tree/peers.py`.

Local clients read the token from the run folder, where it has mode 0600 and changes at each start. Other hosts use a
permanent token. This module imports no ClickHouse code, because the service also runs while ClickHouse is stopped.
"""

from __future__ import annotations

import base64
import hmac
import json
from collections.abc import Callable, Sequence
from email.message import Message
from http import HTTPStatus
from io import BufferedIOBase
from typing import TYPE_CHECKING, Any, Final, Protocol

import msgspec

from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.randomness import generate_token
from sluicegate.streams.keys.tls import create_server_context, read_audit_token
from sluicegate.streams.process.network import Network, Service, ServiceHandler

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

TOKEN_FILE: Final = "audit-token"
ENDPOINT_FILE: Final = "audit-endpoint"
PATHS: Final = ("/", "/ping")
"""The paths of ClickHouse's own HTTP protocol. Errors at these paths have ClickHouse's format instead of our JSON."""
TREE_PATHS: Final = ("/proof", "/checkpoint", "/version")
"""The tree answers these, also while ClickHouse does not run."""
PEER_PATH: Final = "/peer"
PEER_BYTES_MAX: Final = 4 * 1024 * 1024
"""The largest request of another projector. A request can have an offset for every partition of the log."""
_CLICKHOUSE_ERRORS: Final = {
    HTTPStatus.BAD_REQUEST: (36, "BAD_ARGUMENTS"),
    HTTPStatus.UNAUTHORIZED: (516, "AUTHENTICATION_FAILED"),
    HTTPStatus.SERVICE_UNAVAILABLE: (210, "NETWORK_ERROR"),
}
QUERY_CHARS_MAX: Final = 20_000
BODY_BYTES_MAX: Final = 4 * QUERY_CHARS_MAX
CONNECTION_SEC_MAX: Final = 15
WAIT_SEC_MAX: Final = 300.0


class QueryRequest(msgspec.Struct, frozen=True):
    """An authorised request; ``body`` reads its body."""

    method: str
    target: str
    headers: Message
    body: Callable[[], str]


class Reply(msgspec.Struct, frozen=True):
    """An HTTP response."""

    status: int
    content: bytes
    headers: dict[str, str]


class AuditBackend(Protocol):
    """What answers the requests of the audit service."""

    def answer(self, request: QueryRequest) -> Reply:
        """Answer an authorised request."""


class TreeBackend(AuditBackend, Protocol):
    """What answers `TREE_PATHS` and `PEER_PATH`."""

    peer_token: str
    """The token of other projectors; empty if there can be none."""

    def answer_peer(self, body: bytes) -> Reply:
        """Answer a request that came with `peer_token`."""


class AuditService(Service):
    """The HTTP server that checks tokens, in front of an `AuditBackend`."""

    def __init__(self, audit: AuditBackend, settings: Settings, tree: TreeBackend | None = None) -> None:
        """Raises Unavailable when the port is taken, and BadInput if a file for `audit_host` is missing."""
        self.audit = audit
        run_dir, token = settings.run_dir, generate_token()
        network = None
        tokens = [token]
        if settings.audit_host:
            network = Network(settings.audit_host, create_server_context(settings, "audit"))
            tokens.append(read_audit_token(settings))
        super().__init__(
            _make_handler(audit, tree, tokens), "audit", run_dir / ENDPOINT_FILE, settings.audit_port, network
        )
        write_private(run_dir / TOKEN_FILE, token.encode() + b"\n", replace=True)
        write_private(run_dir / ENDPOINT_FILE, self.endpoint.encode() + b"\n", replace=True)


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


def _read_body(headers: Message, source: BufferedIOBase, bytes_max: int = BODY_BYTES_MAX) -> bytes:
    """Read a body, which may come in chunks. Raises BadInput."""
    is_chunked = headers.get("Transfer-Encoding", "").lower() == "chunked"
    body = b""
    while True:
        try:
            size = int(source.readline(20), 16) if is_chunked else int(headers.get("Content-Length", ""))
        except ValueError:
            raise BadInput("the length of the body is missing; send the SQL with `Content-Length`") from None
        if size < 0 or len(body) + size > bytes_max:
            raise BadInput(f"the body has {len(body) + size} bytes, more than {bytes_max}")
        body += source.read(size + 2)[:size] if is_chunked else source.read(size)  # a chunk ends with CR LF
        if not is_chunked or not size:
            return body


def _make_handler(audit: AuditBackend, tree: TreeBackend | None, tokens: Sequence[str]) -> type[ServiceHandler]:
    class AuditHandler(ServiceHandler):
        timeout = CONNECTION_SEC_MAX

        def do_GET(self) -> None:  # noqa: N802  # the base class names it so
            self._answer("GET")

        def do_POST(self) -> None:  # noqa: N802  # the base class names it so
            self._answer("POST")

        def _answer(self, method: str) -> None:
            peer_backend = tree if tree is not None and tree.peer_token and self.path == PEER_PATH else None
            accepted = tokens if peer_backend is None else [peer_backend.peer_token]
            authorised = any(hmac.compare_digest(_extract_token(self.headers), token.encode()) for token in accepted)
            if authorised:
                self.mark_authenticated(self.client_address[0])
            if not authorised:
                text = f"wrong token; read `{TOKEN_FILE}` again, it changes at each start; enrol another host again"
                reply = _format_error(self.path, HTTPStatus.UNAUTHORIZED, text)
            elif peer_backend is not None:
                try:
                    reply = peer_backend.answer_peer(_read_body(self.headers, self.rfile, PEER_BYTES_MAX))
                except BadInput as error:
                    reply = build_error_reply(self.path, error)
            else:
                backend = tree if tree is not None and self.path.partition("?")[0] in TREE_PATHS else audit
                reply = backend.answer(QueryRequest(method, self.path, self.headers, self._body))
            self.answer(reply.status, reply.content, reply.headers)

        def _body(self) -> str:
            try:
                return _read_body(self.headers, self.rfile).decode("utf-8")
            except UnicodeDecodeError:
                raise BadInput("the SQL is not valid UTF-8; send plain text, and no rows: this is read-only") from None

    return AuditHandler


def build_json_reply(status: HTTPStatus, payload: msgspec.Struct | dict[str, Any]) -> Reply:
    """Build a reply to one of our own clients."""
    content = msgspec.json.encode(payload) if isinstance(payload, msgspec.Struct) else json.dumps(payload).encode()
    return Reply(status, content, {"Content-Type": "application/json"})


def build_failure_reply(request: QueryRequest, error: SluicegateError) -> Reply:
    """Build the reply to a request that failed, in the form that its client expects."""
    return build_error_reply(request.target, error)


def build_error_reply(target: str, error: SluicegateError) -> Reply:
    """As `build_failure_reply`, for the request's target."""
    status = HTTPStatus.BAD_REQUEST if isinstance(error, BadInput) else HTTPStatus.SERVICE_UNAVAILABLE
    return _format_error(target, status, str(error))


def _format_error(target: str, status: HTTPStatus, message: str) -> Reply:
    if target.partition("?")[0] not in PATHS:
        return build_json_reply(status, {"error": message})
    code, name = _CLICKHOUSE_ERRORS[status]
    headers = {"Content-Type": "text/plain; charset=UTF-8", "X-ClickHouse-Exception-Code": str(code)}
    return Reply(status, f"Code: {code}. DB::Exception: {message}. ({name})\n".encode(errors="replace"), headers)
