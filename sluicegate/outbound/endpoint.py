"""The settings with which httpx2 reaches one server: its URL, its proxy and the certificates to trust.

The adapters use httpx2's transports directly, not `httpx2.Client`. A transport sends exactly the request that it is
given. A client also logs each URL, which may contain a key, and it refuses to start if any proxy variable has a value
that it cannot use, even one that does not apply to the server.
"""

from __future__ import annotations

import ipaddress
import re
import ssl
from importlib.util import find_spec
from typing import Any, Final
from urllib.parse import SplitResult, urlsplit
from urllib.request import getproxies, proxy_bypass

import httpx2

from sluicegate.outbound.proxies import is_local_url
from sluicegate.schemas.errors import BadInput

REQUEST_ERRORS: Final = (httpx2.RequestError, ssl.SSLError)
"""What a request raises when it gets no readable response."""
IDLE_SEC_MAX: Final = 5.0
"""How long an unused connection is kept. Servers close theirs later than this."""
USER_AGENT: Final = "sluicegate"


def parse_url(text: str, schemes: tuple[str, ...] = ("http", "https")) -> SplitResult | None:
    """Parse a URL that has a host and one of these schemes; return None for any other text."""
    try:
        address = urlsplit(text)
        host = address.hostname or ""
        # Each of these raises for a port or a host name that would otherwise fail only in the first request.
        _ = address.port, host.encode("idna"), httpx2.URL(address.geturl()).host
    except (ValueError, httpx2.InvalidURL):
        return None
    if address.scheme in schemes and re.fullmatch(r"[^\s\0-\x1f]+", host):
        return address
    return None


def is_loopback(host: str) -> bool:
    """Return whether a name or an address means this machine."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def _find_proxy(address: SplitResult) -> httpx2.Proxy | None:
    """Return the proxy that `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY` choose. Raises BadInput."""
    host = address.hostname or ""
    # A request to this machine may carry a token without TLS, so it never goes to a proxy, whatever NO_PROXY says.
    if is_local_url(address.geturl()):
        return None

    proxies = getproxies()
    kind = address.scheme if proxies.get(address.scheme) else "all"
    proxy_url = proxies.get(kind)
    host_and_port = address.netloc.rpartition("@")[2]
    if not proxy_url or proxy_bypass(host_and_port):
        return None

    if "://" not in proxy_url:
        proxy_url = f"http://{proxy_url}"
    socks_schemes = ("socks5", "socks5h") if find_spec("socksio") else ()
    proxy = parse_url(proxy_url, ("http", "https", *socks_schemes))
    if proxy is None:
        # The message names the variable and not its value, which may contain a password.
        advice = f"give an `http://` proxy, install `socksio` for `socks5://`, or add `{host}` to NO_PROXY"
        raise BadInput(f"the proxy in {kind.upper()}_PROXY cannot be used; {advice}")
    return httpx2.Proxy(proxy.geturl())


class Endpoint:
    """One server, and the settings of the transports that connect to it.

    Args:
        address: The server's URL.
        idle_connections_max: How many unused connections a transport keeps open.
        tls_context: The certificates to trust. By default those of the system, or those in `SSL_CERT_FILE`.

    Raises:
        BadInput: The proxy for this server cannot be used.
    """

    def __init__(
        self, address: SplitResult, idle_connections_max: int, tls_context: ssl.SSLContext | None = None
    ) -> None:
        self._scheme, self._tls_context = address.scheme, tls_context
        self._proxy = _find_proxy(address)
        # A call can wait for a person for a long time. With a limit on connections it would block other calls.
        self._limits = httpx2.Limits(
            max_connections=None, max_keepalive_connections=idle_connections_max, keepalive_expiry=IDLE_SEC_MAX
        )

    def open_transport(self) -> httpx2.HTTPTransport:
        """Return a new transport, which threads may share. The caller closes it."""
        return httpx2.HTTPTransport(**self._build_options(self._scheme))

    def open_async_transport(self, scheme: str | None = None) -> httpx2.AsyncHTTPTransport:
        """Return a new transport for one event loop. Give ``scheme`` if a redirect has changed that of the URL."""
        return httpx2.AsyncHTTPTransport(**self._build_options(scheme or self._scheme))

    def _build_options(self, scheme: str) -> dict[str, Any]:
        if scheme == "https":
            context = self._tls_context = self._tls_context or httpx2.create_ssl_context()
        else:
            # Without a context httpx2 would load the system's certificates, which takes longer than the request.
            # This context trusts nobody, so it is safe even if it is used by mistake.
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        return {"verify": context, "proxy": self._proxy, "limits": self._limits}
