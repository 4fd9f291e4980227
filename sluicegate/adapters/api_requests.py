"""How a request reaches the agent API: the URL and the token, the time limits, and the retries.

Every request of the agent API is safe to repeat, because it names its job and its claim. For example, if the response
to `POST /v1/jobs` is lost, the same request is sent again and gets the status of the same job.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
import re
import ssl
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing, closing, suppress
from typing import Any, Final, NamedTuple
from urllib.parse import urlencode

import httpx2

from sluicegate.adapters.dev_access import find_dev_access
from sluicegate.adapters.status import Refused
from sluicegate.outbound.endpoint import REQUEST_ERRORS, USER_AGENT, Endpoint, is_loopback, parse_url
from sluicegate.schemas.errors import BadInput, BadPayload, Unavailable
from sluicegate.text.urls import mask_url

CONNECT_SEC_MAX: Final = 5.0
RESPONSE_SEC_MAX: Final = 15.0
"""How much longer than its `wait_sec` a request may take."""
REVIEWED_BYTES_PER_SEC_MIN: Final = 100_000
"""The slowest expected speed of output review. A large request gets more time accordingly."""
PAUSE_SEC_MAX: Final = 2.0
IDLE_CONNECTIONS_MAX: Final = 8
_TOKEN_HINT: Final = "`sluicegate agents token NAME` prints both"
_DEV_ADVICE: Final = "check that `sluicegate dev` runs"
_RESPONSE_KEYS: Final = (
    {"job_id", "state", "done", "message"},
    {"job_id", "exists"},
    {"tools"},
    {"withdrawn"},
    {"has_rule", "run_folders"},
)
"""Each answer of an agent API has one of these sets of keys."""


class ApiSettings(NamedTuple):
    """How to reach an agent API: its URL, the headers of each request, and the settings of the connections."""

    url: str
    headers: dict[str, str]
    endpoint: Endpoint
    is_dev: bool = False
    """Whether the URL and the token are those that `sluicegate dev` has left in the project."""


def load_api_settings(url: str | None, token: str | None, ca_file: str | None) -> ApiSettings:
    """Check the settings of a client; those that are None come from the environment, or from `dev`. Raises BadInput."""
    url = url or os.environ.get("SLUICEGATE_URL")
    token = (token or os.environ.get("SLUICEGATE_TOKEN", "")).strip()
    ca_file = ca_file or os.environ.get("SLUICEGATE_CA_FILE")
    dev_access = None if url or token else find_dev_access()
    url, token = dev_access or (url, token)
    if not url or not re.fullmatch(r"[!-~]+", token):
        advice = "" if url or token else "; or run `sluicegate dev` in this project first"
        raise BadInput(f"set the variables SLUICEGATE_URL and SLUICEGATE_TOKEN; {_TOKEN_HINT}{advice}")
    if (address := parse_url(url)) is None:
        raise BadInput(f"`{mask_url(url)}` is not the URL of an agent API; it looks like `https://HOST:PORT`")
    if address.scheme == "http" and not is_loopback(address.hostname or ""):
        raise BadInput(f"`{mask_url(url)}` would send the token over the network in clear; use `https://`")
    if address.username is not None:  # error messages quote the URL, so they would show the password
        raise BadInput(f"remove the login from the URL of the agent API `{mask_url(url)}`; the token is the login")
    try:
        context = ssl.create_default_context(cafile=ca_file) if ca_file else None
    except OSError as error:
        raise BadInput(f"`{ca_file}` has no certificate ({error}); set SLUICEGATE_CA_FILE to a PEM file") from None
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json", "User-Agent": USER_AGENT}
    # `geturl` drops a line break that came with the URL from a file, which httpx2 would refuse.
    endpoint = Endpoint(address, IDLE_CONNECTIONS_MAX, context)
    return ApiSettings(address.geturl().rstrip("/"), headers, endpoint, is_dev=dev_access is not None)


def encode_json(value: Any) -> bytes:
    """Encode a value as compact JSON, with NaN and lone surrogates as Python writes them. Raises BadPayload."""
    try:
        return json.dumps(value, ensure_ascii=False, separators=(",", ":")).encode(errors="backslashreplace")
    except (TypeError, ValueError, RecursionError) as error:
        raise BadPayload(f"not JSON ({error}); use dictionaries, lists, strings, numbers, booleans and None") from None


def _parse_json_object(response: httpx2.Response) -> dict[str, Any]:
    try:
        body = json.loads(response.content)
    except ValueError:
        return {}
    return body if isinstance(body, dict) else {}


class _RetryableResponse(Exception):
    """The agent API has answered that the request may be repeated."""

    def __init__(self, response: httpx2.Response) -> None:
        super().__init__(_parse_json_object(response).get("detail", f"HTTP {response.status_code}; try again later"))
        self.retry_after = response.headers.get("Retry-After", "")


class Exchange:
    """One request, which is safe to repeat, and its retries within ``retry_sec`` seconds of the first failure."""

    def __init__(self, method: str, path: str, params: dict[str, Any], api: ApiSettings, retry_sec: float) -> None:
        url, content = api.url + path, None
        if method == "POST":
            content = encode_json(params)
        elif params:
            url += f"?{urlencode(params)}"
        review_sec = len(content or b"") / REVIEWED_BYTES_PER_SEC_MIN
        timeout = httpx2.Timeout(params.get("wait_sec", 0) + RESPONSE_SEC_MAX + review_sec, connect=CONNECT_SEC_MAX)
        try:
            self._request = httpx2.Request(
                method, url, headers=api.headers, content=content, extensions={"timeout": timeout.as_dict()}
            )
        except httpx2.InvalidURL:  # a job id may come from a model, and httpx2 limits the length of a URL
            raise Refused("the job id is too long; check it", "invalid_request", 400) from None
        self._url, self._retry_sec, self._backoff_sec = api.url, retry_sec, 0.05
        self._advice = _DEV_ADVICE if api.is_dev else "check SLUICEGATE_URL, and that `sluicegate up` runs"
        self._deadline: float | None = None

    def send(self, transport: httpx2.HTTPTransport) -> dict[str, Any]:
        """Send the request until it is answered, and return the response's JSON. Raises Refused or Unavailable."""
        while True:
            try:
                with closing(transport.handle_request(self._request)) as response:
                    response.read()
                return self._parse_response(response)
            except (*REQUEST_ERRORS, _RetryableResponse) as error:
                time.sleep(self._compute_backoff(error))

    async def send_async(self, transport: httpx2.AsyncHTTPTransport) -> dict[str, Any]:
        """As `send`. A cancellation closes the connection, so the agent API knows that nobody waits any more."""
        while True:
            try:
                async with aclosing(await transport.handle_async_request(self._request)) as response:
                    await response.aread()
                return self._parse_response(response)
            except (*REQUEST_ERRORS, _RetryableResponse) as error:
                await asyncio.sleep(self._compute_backoff(error))

    def _parse_response(self, response: httpx2.Response) -> dict[str, Any]:
        """Return the JSON of a successful, fully read response. Raises Refused or `_RetryableResponse`."""
        status = response.status_code
        if status in (408, 429) or status >= 500:
            raise _RetryableResponse(response)
        body = _parse_json_object(response)
        if status < 300 and any(body.keys() >= keys for keys in _RESPONSE_KEYS):
            return body
        fallback = f"`{self._url}` does not answer like an agent API (HTTP {status}); check SLUICEGATE_URL"
        raise Refused(body.get("detail", fallback), body.get("code", "not_a_door"), status)

    def _compute_backoff(self, error: Exception) -> float:
        """Return the seconds until the next attempt. Raises Unavailable if there is none."""
        self._deadline = self._deadline or time.monotonic() + self._retry_sec
        jitter = random.SystemRandom().uniform(0.5, 1)  # so that clients do not all retry at the same moment
        pause_sec = self._backoff_sec * jitter
        self._backoff_sec = min(2 * self._backoff_sec, PAUSE_SEC_MAX)
        reason = f"{str(error) or type(error).__name__}; {self._advice}"
        if isinstance(error, _RetryableResponse):
            reason = str(error)
            with suppress(ValueError):
                pause_sec += max(0, int(error.retry_after))
        elif "CERTIFICATE_VERIFY_FAILED" in reason:
            raise Unavailable(f"`{self._url}` is not trusted ({error}); name its CA in SLUICEGATE_CA_FILE") from None
        if time.monotonic() + pause_sec > self._deadline:
            raise Unavailable(f"the agent API at `{self._url}` is not available: {reason}") from None
        return pause_sec


async def _close_with_loop(transport: httpx2.AsyncHTTPTransport) -> AsyncGenerator[None]:
    """Close the transport when this generator is closed.

    asyncio has no callback for the end of a loop, but `asyncio.run` closes all started generators before it returns.
    """
    async with transport:
        yield


class Transports:
    """The open connections of one client: a transport for each process, and one for each event loop.

    A forked child that used its parent's connections would read responses that are meant for the parent. An asyncio
    connection works only in the loop that opened it, and a program may call `asyncio.run` many times with one client.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._by_process: dict[int, httpx2.HTTPTransport] = {}
        self._by_loop: dict[
            tuple[int, asyncio.AbstractEventLoop], tuple[httpx2.AsyncHTTPTransport, AsyncGenerator[None]]
        ] = {}

    def get_for_process(self) -> httpx2.HTTPTransport:
        """Return the transport of this process, which is made at its first use."""
        pid = os.getpid()
        return self._by_process.get(pid) or self._by_process.setdefault(pid, self._endpoint.open_transport())

    def close_for_process(self) -> None:
        """Close the connections of this process. A later request opens a new one."""
        if transport := self._by_process.pop(os.getpid(), None):
            transport.close()

    async def get_for_loop(self) -> httpx2.AsyncHTTPTransport:
        """Return the transport of the running event loop, which is made at its first use."""
        key = os.getpid(), asyncio.get_running_loop()
        if key not in self._by_loop:
            self._forget_closed_loops()
            transport = self._endpoint.open_async_transport()
            closer = _close_with_loop(transport)
            self._by_loop[key] = transport, closer
            await anext(closer)
        return self._by_loop[key][0]

    async def close_for_loop(self) -> None:
        """Close the connections of the running event loop. A later request opens a new one."""
        if entry := self._by_loop.pop((os.getpid(), asyncio.get_running_loop()), None):
            _, closer = entry
            await closer.aclose()

    def _forget_closed_loops(self) -> None:
        for pid, loop in self._by_loop.copy():  # a copy, because the loops of other threads add entries
            if loop.is_closed():
                self._by_loop.pop((pid, loop), None)
