"""How requests reach the door: address, token, certificates and retries."""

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
from sluicegate.adapters.transport import get_header, is_loopback, make_request, parse_url, pool_options
from sluicegate.schemas.errors import BadInput, BadPayload, Unavailable
from sluicegate.schemas.urls import mask_url

CONNECT_SEC_MAX: Final = 5.0
ANSWER_SEC_MAX: Final = 15.0
"""How much longer than its `wait_sec` a request may take."""
REVIEWED_BYTES_PER_SEC_MIN: Final = 100_000
PAUSE_SEC_MAX: Final = 2.0
IDLE_CONNECTIONS_MAX: Final = 8
_WHERE: Final = "`sluicegate agents token NAME` prints both"


class Connection(NamedTuple):
    """How to reach a door: its URL, the headers of each request, and the arguments of a connection pool."""

    url: str
    headers: dict[str, str]
    pool: dict[str, Any]


class Busy(Exception):
    """The door has answered that the request may be repeated."""

    def __init__(self, response: httpcore2.Response) -> None:
        super().__init__(_object(response).get("detail", f"HTTP {response.status}; try again later"))
        self.retry_after = get_header(response, "Retry-After")


def make_connection(url: str | None, token: str | None, ca_file: str | None) -> Connection:
    """What is None comes from the environment. Raises BadInput."""
    url, token = url or os.environ.get("SLUICEGATE_URL"), (token or os.environ.get("SLUICEGATE_TOKEN", "")).strip()
    ca_file = ca_file or os.environ.get("SLUICEGATE_CA_FILE")
    if not url or not re.fullmatch(r"[!-~]+", token):
        raise BadInput(f"set the variables SLUICEGATE_URL and SLUICEGATE_TOKEN; {_WHERE}")
    if (address := parse_url(url)) is None:
        raise BadInput(f"`{mask_url(url)}` is not the URL of a door; it looks like `https://HOST:PORT`")
    if address.scheme == "http" and not is_loopback(address.hostname or ""):
        raise BadInput(f"`{mask_url(url)}` would send the token over the network in clear; use `https://`")
    if address.username is not None:  # it would be sent in place of the token
        raise BadInput(f"remove the login from the URL of the door `{mask_url(url)}`; the token is the login")
    try:
        context = ssl.create_default_context(cafile=ca_file) if ca_file else None
    except OSError as error:
        raise BadInput(f"`{ca_file}` has no certificate ({error}); set SLUICEGATE_CA_FILE to a PEM file") from None
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    return Connection(url.rstrip("/"), headers, pool_options(address, IDLE_CONNECTIONS_MAX, context))


def encoded(value: Any) -> bytes:
    """Compact JSON, with NaN and half a surrogate pair as Python writes them. Raises BadPayload."""
    try:
        return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(errors="backslashreplace")
    except (TypeError, ValueError, RecursionError) as error:
        raise BadPayload(f"not JSON ({error}); use dictionaries, lists, strings, numbers, booleans and None") from None


class Exchange:
    """One request, which is safe to repeat, and its retries within ``retry_sec`` seconds of the first failure."""

    def __init__(self, method: str, path: str, given: dict[str, Any], door: Connection, retry_sec: float) -> None:
        content = encoded(given) if method == "POST" else None
        query = f"?{urlencode(given)}" if content is None and given else ""
        answer_sec = given.get("wait_sec", 0) + ANSWER_SEC_MAX + len(content or b"") / REVIEWED_BYTES_PER_SEC_MIN
        address = urlsplit(door.url + path + query)
        self.request = make_request(method, address, door.headers, content, CONNECT_SEC_MAX, answer_sec)
        self._door, self._retry_sec, self._pause_sec = door.url, retry_sec, 0.05
        self._deadline: float | None = None

    def body(self, response: httpcore2.Response) -> dict[str, Any]:
        """The JSON of a good answer, which has been read. Raises Refused, or Busy for `pause_after`."""
        if response.status in (408, 429) or response.status >= 500:
            raise Busy(response)
        body = _object(response)
        if response.status < 300 and (body.keys() >= {"job_id", "state", "done", "message"} or "tools" in body):
            return body
        other = f"`{self._door}` does not answer like a door (HTTP {response.status}); check SLUICEGATE_URL"
        raise Refused(body.get("detail", other), body.get("code", "not_a_door"), response.status)

    def pause_after(self, error: Exception) -> float:
        """Seconds until the next try. Raises Unavailable if there is none."""
        self._deadline = self._deadline or time.monotonic() + self._retry_sec
        pause_sec = self._pause_sec * random.SystemRandom().uniform(0.5, 1)  # so that clients do not return together
        self._pause_sec = min(2 * self._pause_sec, PAUSE_SEC_MAX)
        why = f"{str(error) or type(error).__name__}; check SLUICEGATE_URL, and that `sluicegate up` runs"
        if isinstance(error, Busy):
            why = str(error)
            with suppress(ValueError):
                pause_sec += max(0, int(error.retry_after))
        elif "CERTIFICATE_VERIFY_FAILED" in why:
            raise Unavailable(f"`{self._door}` is not trusted ({error}); name its CA in SLUICEGATE_CA_FILE") from None
        if time.monotonic() + pause_sec > self._deadline:
            raise Unavailable(f"the door at `{self._door}` is not available: {why}") from None
        return pause_sec


def _object(response: httpcore2.Response) -> dict[str, Any]:
    try:
        body = json.loads(response.content)
    except ValueError:
        return {}
    return body if isinstance(body, dict) else {}
