"""HTTP for the adapters, on httpcore2: addresses, proxies, requests and event streams.

httpx2 is built on the same library. It is not used here because the light install would exceed its size limit.
"""

from __future__ import annotations

import base64
import ipaddress
import re
import ssl
from collections.abc import AsyncIterator, Mapping
from importlib.util import find_spec
from typing import Any, Final
from urllib.parse import SplitResult, quote, unquote, urlsplit
from urllib.request import getproxies, proxy_bypass

import httpcore2

from sluicegate.schemas.errors import BadInput

TRANSPORT_ERRORS: Final = (
    httpcore2.NetworkError, httpcore2.TimeoutException, httpcore2.ProtocolError, httpcore2.ProxyError, ssl.SSLError,
)  # fmt: skip
"""What a request raises when it gets no response."""
IDLE_SEC_MAX: Final = 5.0
"""How long an unused connection is kept; servers close theirs later."""


def parse_url(text: str, schemes: tuple[str, ...] = ("http", "https")) -> SplitResult | None:
    """Parse a URL that has a host and one of these schemes; return None for any other text."""
    try:
        address = urlsplit(text)
        _to_url(address)
    except ValueError:
        return None
    return address if address.scheme in schemes and re.fullmatch(r"[^\s\0-\x1f]+", address.hostname or "") else None


def _to_url(address: SplitResult) -> httpcore2.URL:
    target = quote((address.path or "/") + f"?{address.query}" * bool(address.query), safe="%/:@!$&'()*+,;=?[]")
    host = (address.hostname or "").encode("idna")
    return httpcore2.URL(scheme=address.scheme, host=host, port=address.port, target=target)


def is_loopback(host: str) -> bool:
    """Whether a name or address is this machine."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _get_credentials(address: SplitResult) -> tuple[bytes, bytes] | None:
    if address.username is None:
        return None
    return unquote(address.username).encode(), unquote(address.password or "").encode()


def build_pool_options(address: SplitResult, idle_max: int, context: ssl.SSLContext | None = None) -> dict[str, Any]:
    """Return the arguments of a connection pool for one server. Raises BadInput if its proxy is unusable.

    The usual variables name the proxy. Loopback never goes to one, which would get its credentials.
    """
    options: dict[str, Any] = {"ssl_context": context, "max_connections": None}  # waiting calls must not block others
    options |= {"max_keepalive_connections": idle_max, "keepalive_expiry": IDLE_SEC_MAX}
    proxies, host = getproxies(), address.hostname or ""
    kind = address.scheme if proxies.get(address.scheme) else "all"
    is_local = is_loopback(host) or re.fullmatch(r"0\.0\.0\.0|(.+\.)?localhost\.?", host)
    if is_local or not (text := proxies.get(kind)) or proxy_bypass(address.netloc.rpartition("@")[2]):
        return options
    schemes = ("http", "https", *(("socks5", "socks5h") if find_spec("socksio") else ()))
    if (proxy := parse_url(text if "://" in text else f"http://{text}", schemes)) is None:  # it may hold a password
        advice = f"give an `http://` proxy, install `socksio` for `socks5://`, or add `{host}` to NO_PROXY"
        raise BadInput(f"the proxy in {kind.upper()}_PROXY cannot be used; {advice}")
    return options | {"proxy": httpcore2.Proxy(_to_url(proxy), _get_credentials(proxy))}


def make_request(
    method: str, address: SplitResult, headers: Mapping[str, str], content: bytes | None, *timeouts_sec: float
) -> httpcore2.Request:
    """Build a request; ``timeouts_sec`` are (connect, read or write). Credentials in the URL are sent as Basic."""
    url, (connect_sec, other_sec) = _to_url(address), timeouts_sec
    host = f"[{url.host.decode()}]" if b":" in url.host else url.host.decode()
    all_headers = {"host": host + f":{url.port}" * (url.port is not None), "user-agent": "sluicegate"}
    all_headers |= {name.lower(): value for name, value in headers.items()}
    if credentials := _get_credentials(address):
        all_headers["authorization"] = f"Basic {base64.b64encode(b':'.join(credentials)).decode()}"
    if content is not None:
        all_headers["content-length"] = str(len(content))
    timeout = {"connect": connect_sec, "read": other_sec, "write": other_sec, "pool": other_sec}
    return httpcore2.Request(
        method, url, headers=[*all_headers.items()], content=content, extensions={"timeout": timeout}
    )


def get_header(response: httpcore2.Response, name: str) -> str:
    """Return the first header of this name; empty if there is none."""
    values = (value for key, value in response.headers if key.lower() == name.lower().encode())
    return next(values, b"").decode("ascii", "ignore")


async def read_events(response: httpcore2.Response, bytes_max: int) -> AsyncIterator[tuple[str, bytes]]:
    """Yield the id (empty if it has none) and data of each server-sent event (HTML standard, section 9.2.6).

    The stream ends at an event of more than ``bytes_max``.
    """
    event_id, data, rest, size = "", list[bytes](), bytearray(), 0
    ends_with_return = False
    async for received in response.aiter_stream():
        chunk = received.removeprefix(b"\n") if ends_with_return else received  # a CRLF split across two chunks
        ends_with_return, size = received.endswith(b"\r"), size + len(chunk)
        *line_ends, beginning = re.split(rb"\r\n|\r|\n", chunk)
        for line_end in line_ends:
            line, rest = bytes(rest + line_end).removeprefix(b"\xef\xbb\xbf"), bytearray()
            field, _, value = line.partition(b":")
            if field == b"data":
                data.append(value.removeprefix(b" "))
            elif field == b"id":
                event_id = value.strip().decode("ascii", "ignore")
            elif not line:
                yield event_id, b"\n".join(data)
                event_id, data, size = "", [], 0
        rest += beginning
        if size > bytes_max:
            return
