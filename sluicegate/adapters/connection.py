"""How requests reach the agent API: address, token, certificates and retries."""

from __future__ import annotations

import json
import os
import random
import re
import ssl
import time
from contextlib import suppress
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode, urlsplit

import httpcore2

from sluicegate.adapters.status import Refused
from sluicegate.adapters.transport import build_pool_options, get_header, is_loopback, make_request, parse_url
from sluicegate.schemas.errors import BadInput, BadPayload, Unavailable
from sluicegate.text.urls import mask_url

CONNECT_SEC_MAX: Final = 5.0
RESPONSE_SEC_MAX: Final = 15.0
"""How much longer than its `wait_sec` a request may take."""
REVIEWED_BYTES_PER_SEC_MIN: Final = 100_000
PAUSE_SEC_MAX: Final = 2.0
IDLE_CONNECTIONS_MAX: Final = 8
_TOKEN_HINT: Final = "`sluicegate agents token NAME` prints both"


class Connection(NamedTuple):
    """How to reach an agent API: its URL, the headers of each request, and the arguments of a connection pool."""

    url: str
    headers: dict[str, str]
    pool: dict[str, Any]


class RetryableResponse(Exception):
    """The agent API has answered that the request may be repeated."""

    def __init__(self, response: httpcore2.Response) -> None:
        super().__init__(_parse_json_object(response).get("detail", f"HTTP {response.status}; try again later"))
        self.retry_after = get_header(response, "Retry-After")


def make_connection(url: str | None, token: str | None, ca_file: str | None) -> Connection:
    """Build the connection settings; arguments that are None come from the environment. Raises BadInput."""
    url, token = url or os.environ.get("SLUICEGATE_URL"), (token or os.environ.get("SLUICEGATE_TOKEN", "")).strip()
    ca_file = ca_file or os.environ.get("SLUICEGATE_CA_FILE")
    if not url or not re.fullmatch(r"[!-~]+", token):
        raise BadInput(f"set the variables SLUICEGATE_URL and SLUICEGATE_TOKEN; {_TOKEN_HINT}")
    if (address := parse_url(url)) is None:
        raise BadInput(f"`{mask_url(url)}` is not the URL of an agent API; it looks like `https://HOST:PORT`")
    if address.scheme == "http" and not is_loopback(address.hostname or ""):
        raise BadInput(f"`{mask_url(url)}` would send the token over the network in clear; use `https://`")
    if address.username is not None:  # it would be sent in place of the token
        raise BadInput(f"remove the login from the URL of the agent API `{mask_url(url)}`; the token is the login")
    try:
        context = ssl.create_default_context(cafile=ca_file) if ca_file else None
    except OSError as error:
        raise BadInput(f"`{ca_file}` has no certificate ({error}); set SLUICEGATE_CA_FILE to a PEM file") from None
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    return Connection(url.rstrip("/"), headers, build_pool_options(address, IDLE_CONNECTIONS_MAX, context))


def encode_json(value: Any) -> bytes:
    """Encode a value as compact JSON, with NaN and lone surrogates as Python writes them. Raises BadPayload."""
    try:
        return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(errors="backslashreplace")
    except (TypeError, ValueError, RecursionError) as error:
        raise BadPayload(f"not JSON ({error}); use dictionaries, lists, strings, numbers, booleans and None") from None


class Exchange:
    """One request, which is safe to repeat, and its retries within ``retry_sec`` seconds of the first failure."""

    def __init__(
        self, method: str, path: str, params: dict[str, Any], connection: Connection, retry_sec: float
    ) -> None:
        content = encode_json(params) if method == "POST" else None
        query = f"?{urlencode(params)}" if content is None and params else ""
        timeout_sec = params.get("wait_sec", 0) + RESPONSE_SEC_MAX + len(content or b"") / REVIEWED_BYTES_PER_SEC_MIN
        address = urlsplit(connection.url + path + query)
        self.request = make_request(method, address, connection.headers, content, CONNECT_SEC_MAX, timeout_sec)
        self._url, self._retry_sec, self._backoff_sec = connection.url, retry_sec, 0.05
        self._deadline: float | None = None

    def parse_response(self, response: httpcore2.Response) -> dict[str, Any]:
        """Return the JSON of a successful, fully read response. Raises Refused or `RetryableResponse`."""
        if response.status in (408, 429) or response.status >= 500:
            raise RetryableResponse(response)
        body = _parse_json_object(response)
        if response.status < 300 and (body.keys() >= {"job_id", "state", "done", "message"} or "tools" in body):
            return body
        fallback = f"`{self._url}` does not answer like an agent API (HTTP {response.status}); check SLUICEGATE_URL"
        raise Refused(body.get("detail", fallback), body.get("code", "not_a_door"), response.status)

    def compute_backoff(self, error: Exception) -> float:
        """Return the seconds until the next attempt. Raises Unavailable if there is none."""
        self._deadline = self._deadline or time.monotonic() + self._retry_sec
        pause_sec = self._backoff_sec * random.SystemRandom().uniform(
            0.5, 1
        )  # jitter, so clients do not retry together
        self._backoff_sec = min(2 * self._backoff_sec, PAUSE_SEC_MAX)
        reason = f"{str(error) or type(error).__name__}; check SLUICEGATE_URL, and that `sluicegate up` runs"
        if isinstance(error, RetryableResponse):
            reason = str(error)
            with suppress(ValueError):
                pause_sec += max(0, int(error.retry_after))
        elif "CERTIFICATE_VERIFY_FAILED" in reason:
            raise Unavailable(f"`{self._url}` is not trusted ({error}); name its CA in SLUICEGATE_CA_FILE") from None
        if time.monotonic() + pause_sec > self._deadline:
            raise Unavailable(f"the agent API at `{self._url}` is not available: {reason}") from None
        return pause_sec


def _parse_json_object(response: httpcore2.Response) -> dict[str, Any]:
    try:
        body = json.loads(response.content)
    except ValueError:
        return {}
    return body if isinstance(body, dict) else {}
