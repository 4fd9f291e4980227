"""How requests reach the door: address, token, certificates and retries."""

from __future__ import annotations

import ipaddress
import json
import os
import random
import re
import ssl
import time
from contextlib import suppress
from typing import Any, Final
from urllib.request import getproxies, proxy_bypass

import httpx2

from sluicegate.adapters.status import Refused
from sluicegate.schemas.errors import BadInput, BadPayload, Unavailable
from sluicegate.schemas.text.urls import mask_url

CONNECT_SEC_MAX: Final = 5.0
ANSWER_SEC_MAX: Final = 15.0
"""How much longer than its `wait_sec` a request may take."""
REVIEWED_BYTES_PER_SEC_MIN: Final = 100_000
PAUSE_SEC_MAX: Final = 2.0
_WHERE: Final = "`sluicegate agents token NAME` prints both"


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def route_options(address: httpx2.URL, context: ssl.SSLContext | None = None) -> dict[str, Any]:
    """The arguments of an HTTP client for proxy and certificates. Raises BadInput if the proxy for it is unusable.

    httpx2 would send loopback to a proxy, with its credentials, and fail at a variable that this address does not need.
    """
    proxies, context = getproxies(), context or httpx2.create_ssl_context()
    kind = address.scheme if proxies.get(address.scheme) else "all"
    is_local = _is_loopback(address.host) or re.fullmatch(r"0\.0\.0\.0|(.+\.)?localhost\.?", address.host)
    options: dict[str, Any] = {"verify": context, "trust_env": False}
    if is_local or not (proxy := proxies.get(kind)) or proxy_bypass(address.netloc.decode()):
        return options
    options["proxy"] = proxy if "://" in proxy else f"http://{proxy}"
    try:
        httpx2.Client(**options).close()
    except (ImportError, ValueError, httpx2.InvalidURL):  # the text may quote a password
        advice = f"give an `http://` proxy, install `socksio` for `socks5://`, or add `{address.host}` to NO_PROXY"
        raise BadInput(f"the proxy in {kind.upper()}_PROXY cannot be used; {advice}") from None
    return options


def client_options(url: str | None, token: str | None, ca_file: str | None) -> dict[str, Any]:
    """The arguments of an HTTP client; what is None comes from the environment. Raises BadInput."""
    url, token = url or os.environ.get("SLUICEGATE_URL"), (token or os.environ.get("SLUICEGATE_TOKEN", "")).strip()
    ca_file = ca_file or os.environ.get("SLUICEGATE_CA_FILE")
    if not url or not re.fullmatch(r"[!-~]+", token):
        raise BadInput(f"set the variables SLUICEGATE_URL and SLUICEGATE_TOKEN; {_WHERE}")
    try:
        address = httpx2.URL(url)
    except httpx2.InvalidURL:
        address = httpx2.URL()
    if address.scheme not in ("http", "https") or not address.host:
        raise BadInput(f"`{mask_url(url)}` is not the URL of a door; it looks like `https://HOST:PORT`")
    if address.scheme == "http" and not _is_loopback(address.host):
        raise BadInput(f"`{mask_url(url)}` would send the token over the network in clear; use `https://`")
    if address.userinfo:  # it would be sent in place of the token
        raise BadInput(f"remove the login from the URL of the door `{mask_url(url)}`; the token is the login")
    try:
        context = ssl.create_default_context(cafile=ca_file) if ca_file else None
    except OSError as error:
        raise BadInput(f"`{ca_file}` has no certificate ({error}); set SLUICEGATE_CA_FILE to a PEM file") from None
    return {
        "base_url": address,
        "headers": {"Authorization": f"Bearer {token}", "Content-Type": "application/json"},
        **route_options(address, context),
        "limits": httpx2.Limits(max_connections=None, max_keepalive_connections=8),  # calls that wait block no report
    }


def encoded(value: Any) -> bytes:
    """Compact JSON, with NaN and half a surrogate pair as Python writes them. Raises BadPayload."""
    try:
        return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(errors="backslashreplace")
    except (TypeError, ValueError, RecursionError) as error:
        raise BadPayload(f"not JSON ({error}); use dictionaries, lists, strings, numbers, booleans and None") from None


class Exchange:
    """One request, which is safe to repeat, and its retries within ``retry_sec`` seconds of the first failure."""

    def __init__(self, method: str, path: str, given: dict[str, Any], door: str, retry_sec: float) -> None:
        content = encoded(given) if method == "POST" else b""
        work_sec = ANSWER_SEC_MAX + len(content) / REVIEWED_BYTES_PER_SEC_MIN
        timeout = httpx2.Timeout(given.get("wait_sec", 0) + work_sec, connect=CONNECT_SEC_MAX)
        self.request: dict[str, Any] = {"method": method, "url": path, "timeout": timeout}
        self.request |= {"content": content} if method == "POST" else {"params": given}
        self._door, self._retry_sec, self._pause_sec = door, retry_sec, 0.05
        self._deadline: float | None = None

    def body(self, response: httpx2.Response) -> dict[str, Any]:
        """The JSON of a good answer. Raises Refused, or an HTTPError that `pause_after` takes."""
        if response.status_code in (408, 429) or response.is_server_error:
            response.raise_for_status()
        body = _object(response)
        if response.is_success and (body.keys() >= {"job_id", "state", "done", "message"} or "tools" in body):
            return body
        other = f"`{self._door}` does not answer like a door (HTTP {response.status_code}); check SLUICEGATE_URL"
        raise Refused(body.get("detail", other), body.get("code", "not_a_door"), response.status_code)

    def pause_after(self, error: httpx2.HTTPError) -> float:
        """Seconds until the next try. Raises Unavailable if there is none."""
        self._deadline = self._deadline or time.monotonic() + self._retry_sec
        pause_sec = self._pause_sec * random.SystemRandom().uniform(0.5, 1)  # so that clients do not return together
        self._pause_sec = min(2 * self._pause_sec, PAUSE_SEC_MAX)
        why = f"{str(error) or type(error).__name__}; check SLUICEGATE_URL, and that `sluicegate up` runs"
        if isinstance(error, httpx2.HTTPStatusError):
            why = _object(error.response).get("detail", f"HTTP {error.response.status_code}; try again later")
            with suppress(ValueError):
                pause_sec += max(0, int(error.response.headers.get("Retry-After", "")))
        elif "CERTIFICATE_VERIFY_FAILED" in why:
            raise Unavailable(f"`{self._door}` is not trusted ({error}); name its CA in SLUICEGATE_CA_FILE") from None
        if time.monotonic() + pause_sec > self._deadline:
            raise Unavailable(f"the door at `{self._door}` is not available: {why}") from None
        return pause_sec


def _object(response: httpx2.Response) -> dict[str, Any]:
    try:
        body = response.json()
    except ValueError:
        return {}
    return body if isinstance(body, dict) else {}
