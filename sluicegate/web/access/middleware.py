"""Check every HTTP request, and add security headers to every response.

A reviewer's browser also visits other sites, and the web UI shows text that agents wrote. Neither may be able to act in
the reviewer's name:

- A request for an unknown `Host` gets status 421. This stops DNS rebinding.
- A POST with another site's `Origin` gets status 403. Together with the session's token, this stops CSRF.
- The Content-Security-Policy stops injected scripts.

The middleware also refuses a request that announces too large a body, and takes the session's token out of the query
(`url_token.py`).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, MutableMapping
from typing import Any, Final

from sluicegate.web.access import url_token

BODY_BYTES_MAX: Final = 1_048_576
"""The largest form or JSON body; an edited payload is the largest of them."""
LOOPBACK: Final = ("127.0.0.1", "localhost", "[::1]")
CONTENT_SECURITY_POLICY: Final = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; "
    "manifest-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)
SECURITY_HEADERS: Final = (
    (b"content-security-policy", CONTENT_SECURITY_POLICY.encode()),
    (b"x-content-type-options", b"nosniff"),
    (b"x-frame-options", b"DENY"),
    (b"referrer-policy", b"same-origin"),  # without JavaScript, the Referer carries the session's token
    (b"cross-origin-opener-policy", b"same-origin"),
    (b"cross-origin-resource-policy", b"same-origin"),
    (b"permissions-policy", b"camera=(), geolocation=(), microphone=()"),
)

Scope = MutableMapping[str, Any]
Message = MutableMapping[str, Any]
Receive = Callable[[], Awaitable[Message]]
Send = Callable[[Message], Awaitable[None]]
App = Callable[[Scope, Receive, Send], Awaitable[None]]


class SecurityMiddleware:
    """ASGI middleware. ``hosts`` are the allowed host names besides loopback, such as that of a reverse proxy."""

    def __init__(self, app: App, hosts: Iterable[str] = ()) -> None:
        self._app = app
        self._hosts = frozenset((*LOOPBACK, *hosts))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one HTTP request, or refuse it."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        headers = {name: value.decode("latin-1") for name, value in scope["headers"]}
        fault = self._validate(scope["method"], headers)

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                response_headers = [*message.get("headers", ())]
                if not any(name == b"cache-control" for name, _ in response_headers):
                    response_headers.append((b"cache-control", b"no-store"))
                message["headers"] = [*response_headers, *SECURITY_HEADERS]
            await send(message)

        if fault is not None:
            await _send_error(send_with_headers, *fault)
            return
        query, token = url_token.split_token(scope["query_string"].decode("latin-1"))
        scope = {**scope, "query_string": query.encode("latin-1"), url_token.SCOPE_KEY: token}
        await self._app(scope, receive, send_with_headers)

    def _validate(self, method: str, headers: dict[bytes, str]) -> tuple[int, str] | None:
        """Return the status and the message with which to refuse a request, or None if it may pass."""
        host = headers.get(b"host", "")
        if parse_host_name(host) not in self._hosts:
            return 421, "the web UI does not answer to this host name; open its own address, or set `web_url`"
        length = headers.get(b"content-length", "0")
        if not length.isdigit() or int(length) > BODY_BYTES_MAX:
            return 413, f"the request is larger than {BODY_BYTES_MAX} bytes"
        origin = headers.get(b"origin")
        if method not in ("GET", "HEAD") and origin is not None and origin.partition("://")[2] != host:
            return 403, "this form was sent from another site; open this page and try again"
        return None


def parse_host_name(host: str) -> str:
    """Return the name in a Host header, in lower case and without its port."""
    name, colon, port = host.rpartition(":")
    return name.lower() if colon and port.isdigit() else host.lower()


async def _send_error(send: Send, status: int, text: str) -> None:
    body = text.encode() + b"\n"
    headers = [(b"content-type", b"text/plain; charset=utf-8"), (b"content-length", str(len(body)).encode())]
    await send({"type": "http.response.start", "status": status, "headers": headers})
    await send({"type": "http.response.body", "body": body})
