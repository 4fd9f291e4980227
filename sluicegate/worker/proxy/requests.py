r"""Parse requests to the forward proxy strictly, so that no server can read a request differently than we do. Pure.

A request is a CONNECT, or a request for an absolute `http://` address. The proxy never forwards the original header
block. It writes a new one from the parsed request:

    >>> request = parse_request(b"GET http://example.com/a HTTP/1.1\r\nHost: example.com\r\n\r\n")
    >>> str(request.target), request.head
    ('example.com:80', b'GET /a HTTP/1.1\r\nHost: example.com\r\nConnection: close\r\n\r\n')

To prevent request smuggling, these are refused: a different or second `Host`, user information, a bare line end, a
folded header, two lengths, and any transfer coding.
"""

from __future__ import annotations

import re
from typing import Final

import msgspec

from sluicegate.worker.proxy.allowlist import InvalidTarget, Target, parse_target, to_printable

HEADERS_MAX: Final = 100
"""The most headers of a request."""
HTTP_PORT: Final = 80
LENGTH_DIGITS_MAX: Final = 15

_REQUEST_LINE: Final = re.compile(r"([A-Z]{1,20}) ([\x21-\x7e]+) (HTTP/1\.[01])")
_ABSOLUTE_URL: Final = re.compile(r"(?i:http)://([^/?#\\]*)((?:[/?][^#]*)?)")
_HEADER: Final = re.compile(r"([!#$%&'*+.^_`|~0-9A-Za-z-]+):[ \t]*([\t\x20-\x7e\x80-\xff]*?)[ \t]*")
_HOP_BY_HOP: Final = frozenset(
    "connection host keep-alive proxy-authenticate proxy-authorization proxy-connection te trailer upgrade".split()
)
"""Headers that are not forwarded; `Host` is written again."""

Headers = list[tuple[str, str]]


class Denied(Exception):
    """A refused request. ``reason`` is for the log. ``status`` is the HTTP status, or None if a response has started.

    ``reported`` means that the handler tried something forbidden, which is recorded as a breach of the job. Otherwise
    the request merely failed.
    """

    def __init__(self, reason: str, status: int | None = 403, *, reported: bool = True) -> None:
        super().__init__(reason)
        self.reason, self.status, self.reported = reason, status, reported


class ProxyRequest(msgspec.Struct, frozen=True):
    """A parsed request. ``head`` is the header block for the server, empty for a CONNECT; ``body_bytes`` follow."""

    method: str
    target: Target
    head: bytes = b""
    body_bytes: int = 0

    def __str__(self) -> str:
        return f"{self.method} {self.target}"


def parse_request(head: bytes) -> ProxyRequest:
    """Parse a header block that ends in an empty line. Raises Denied."""
    lines = head.removesuffix(b"\r\n\r\n").decode("latin-1").split("\r\n")
    if any(char in line for line in lines for char in "\r\n\0"):
        raise Denied("request: a bare line end or a NUL in its headers", 400)
    match = _REQUEST_LINE.fullmatch(lines[0])
    if match is None:
        raise Denied("request: not HTTP/1.0 or 1.1", 400)
    method, raw_target, version = match.groups()
    label = f"{method} {_redact_target(raw_target)}"
    headers = _parse_headers(label, lines[1:])
    try:
        if method == "CONNECT":
            target, path = parse_target(raw_target), ""
        else:
            target, path = _parse_absolute_url(label, raw_target)
        _check_host(label, headers, target, version)
    except InvalidTarget as error:
        raise Denied(f"{label}: {error}", 400) from None
    length = _parse_content_length(label, headers)
    if method == "CONNECT":
        if length:
            raise Denied(f"{label}: a CONNECT cannot have a body", 400)
        return ProxyRequest(method, target)
    return ProxyRequest(method, target, _build_forwarded_head(method, path, version, target, headers), length)


def _redact_target(raw_target: str) -> str:
    """Strip path, query and user information from a target, because they may be secret."""
    scheme, mark, rest = "", "", raw_target
    if raw_target.count("://") == 1:
        scheme, mark, rest = raw_target.rpartition("://")
    authority_end = min((rest.find(char) for char in "/?#" if char in rest), default=len(rest))
    host = rest[:authority_end].rpartition("@")[2]
    return to_printable(f"{scheme}{mark}{host}", 100)


def _parse_headers(label: str, lines: list[str]) -> Headers:
    if len(lines) > HEADERS_MAX:
        raise Denied(f"{label}: more than {HEADERS_MAX} headers", 431)
    headers: Headers = []
    for line in lines:
        match = _HEADER.fullmatch(line)
        if match is None:
            raise Denied(f"{label}: `{to_printable(line.partition(':')[0], 40)}` is not a valid header", 400)
        headers.append((match[1], match[2]))
    return headers


def _parse_absolute_url(label: str, raw_target: str) -> tuple[Target, str]:
    """Split an absolute URL into target and path. Raises Denied."""
    match = _ABSOLUTE_URL.fullmatch(raw_target)
    if match is None:
        raise Denied(f"{label}: use an absolute `http://` address, or CONNECT for anything else", 400)
    if "@" in match[1]:
        raise Denied(f"{label}: user information in the address is not allowed", 400)
    path = match[2] if match[2].startswith("/") else f"/{match[2]}"
    return parse_target(match[1], HTTP_PORT), path


def _get_header_values(headers: Headers, name: str) -> list[str]:
    return [value for header_name, value in headers if header_name.lower() == name]


def _check_host(label: str, headers: Headers, target: Target, version: str) -> None:
    """Check that the `Host` header is the host of the request line. Raises Denied and `InvalidTarget`."""
    hosts = _get_header_values(headers, "host")
    if len(hosts) > 1:
        raise Denied(f"{label}: more than one `Host`", 400)
    if not hosts and version != "HTTP/1.0":
        raise Denied(f"{label}: no `Host`", 400)
    # In a CONNECT, `Host` may omit the port; otherwise a missing port is 80.
    default_port = HTTP_PORT if not label.startswith("CONNECT ") else target.port
    if hosts and parse_target(hosts[0], default_port) != target:
        raise Denied(f"{label}: `Host: {to_printable(hosts[0])}` is a different host", 400)


def _parse_content_length(label: str, headers: Headers) -> int:
    if _get_header_values(headers, "transfer-encoding"):
        raise Denied(f"{label}: transfer codings are not supported; send `Content-Length`", 411)
    lengths = _get_header_values(headers, "content-length")
    if not lengths:
        return 0
    if len(lengths) > 1 or not (lengths[0].isascii() and lengths[0].isdecimal()):
        raise Denied(f"{label}: `Content-Length` must be one decimal number", 400)
    if len(lengths[0]) > LENGTH_DIGITS_MAX:
        raise Denied(f"{label}: `Content-Length` is too large", 413)
    return int(lengths[0])


def _build_forwarded_head(method: str, path: str, version: str, target: Target, headers: Headers) -> bytes:
    """Build the header block for the server, without hop-by-hop headers and those that `Connection` names."""
    named = {token.strip().lower() for value in _get_header_values(headers, "connection") for token in value.split(",")}
    dropped = (_HOP_BY_HOP | named) - {"content-length"}
    host = str(target).removesuffix(f":{HTTP_PORT}") if target.port == HTTP_PORT else str(target)
    lines = [f"{method} {path} {version}", f"Host: {host}"]
    lines += [f"{name}: {value}" for name, value in headers if name.lower() not in dropped]
    return "\r\n".join([*lines, "Connection: close", "", ""]).encode("latin-1")
