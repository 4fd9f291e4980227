"""Send signed requests to the key service, which runs on this machine or on another host.

Most code does not use this client directly, but a keyring from `keyrings.py` or `seeds.py`. `request.py` defines the
requests and responses.

If the key service has replicas, each client begins with a random one. When that replica is unavailable, the client
sends the request to another one and stays there. Repeating a request is safe, because none has an effect twice.
"""

from __future__ import annotations

import http.client
import json
import os
import random
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, KeyErased, NoSuchKey, SluicegateError, Unavailable
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.request import (
    ENDPOINT_FILE,
    INSTANCE_ENDPOINT_FILE,
    PATH,
    KeyRefused,
    KeyRequest,
    StoreStatus,
    generate_nonce,
    name_channel,
    sign_request,
)
from sluicegate.streams.keys.tls import create_client_context, create_connection

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

T = TypeVar("T", bound=msgspec.Struct)
TIMEOUT_SEC: Final = 15.0
RESPONSE_BYTES_MAX: Final = 1_000_000
TIMEOUTS_MAX: Final = 2
"""No further replica is tried once a request has taken as long as this many timeouts."""
FALLBACK_SEC_MAX: Final = 300.0
"""After this long, a client tries its first replica again, so that the load spreads out after a restart."""
TRANSIENT_CODES: Final = ("unavailable", "too_many", "stale")
"""Temporary errors of the key service: a retry may help."""
_START_HINT: Final = "start `sluicegate up`, or `sluicegate run keys`"


def read_endpoint(run_dir: Path) -> str:
    """The address of the key service, from the run folder. Raises Unavailable if it does not run on this machine."""
    try:
        return (run_dir / ENDPOINT_FILE).read_text("utf-8").strip()
    except OSError:
        raise Unavailable(
            f"the key service does not run here (no `{ENDPOINT_FILE}` in `{run_dir}`); {_START_HINT}, or set `keys_url`"
        ) from None


def list_instance_endpoints(run_dir: Path) -> list[str]:
    """The addresses of all instances of the key service in a run folder, including any that were killed."""
    endpoints = []
    for file in sorted(run_dir.glob(INSTANCE_ENDPOINT_FILE.format("*"))):
        with suppress(OSError):  # the instance has just stopped
            endpoints.append(file.read_text("utf-8").strip())
    return endpoints


def create_key_client(
    settings: Settings, signer: Signer, timeout_sec: float = TIMEOUT_SEC, via: Signer | None = None
) -> KeyClient:
    """A client of the key service that the settings name. Raises BadInput for `keys_url` without the certificate."""
    if not settings.keys_url:
        run_dir = Path(settings.run_dir)
        first, others = partial(read_endpoint, run_dir), partial(list_instance_endpoints, run_dir)
        return KeyClient(first, signer, settings.tenant, None, timeout_sec, others=others, via=via)
    urls = settings.keys_url.split(",")
    random.shuffle(urls)
    tls = create_client_context(settings, "keys")
    return KeyClient(lambda: urls[0], signer, settings.tenant, tls, timeout_sec, others=lambda: urls, via=via)


class KeyClient:
    """Sends one principal's signed requests over persistent connections. Thread-safe; survives a fork."""

    def __init__(
        self,
        endpoint: Callable[[], str],
        signer: Signer,
        tenant: str,
        tls: ssl.SSLContext | None = None,
        timeout_sec: float = TIMEOUT_SEC,
        *,
        others: Callable[[], Sequence[str]] = tuple,
        via: Signer | None = None,
    ) -> None:
        """``endpoint`` returns the address; it is called each time, because a restarted service has another port.

        ``others`` returns the addresses to try if that one is unavailable. ``via`` is as in `SignedRequest`.
        """
        self._others, self._via = others, via
        self._fallback = (0.0, "")
        """The replica that answered when another one did not, and until when to use it."""
        self._endpoint, self._signer, self._tenant = endpoint, signer, tenant
        self._tls, self._timeout_sec = tls, timeout_sec
        self._lock = threading.Lock()
        self._idle: list[tuple[int, str, http.client.HTTPConnection]] = []
        """Idle connections, with the process that opened each and its address."""

    def status(self) -> StoreStatus:
        """Report which keys the store lacks. Anyone may call it; only operators get numbers. Raises as `request`."""
        return self.request(StoreStatus, verb="status")

    def request(self, response_type: type[T], bytes_max: int = RESPONSE_BYTES_MAX, **fields: Any) -> T:
        """Send a `KeyRequest` with these fields and return the decoded response.

        Raises KeyRefused, KeyErased, NoSuchKey, BadInput, and Unavailable if no replica can answer now.
        """
        give_up_at = time.monotonic() + TIMEOUTS_MAX * self._timeout_sec
        failures: list[Unavailable] = []
        for endpoint in self._list_endpoints(failures):
            try:
                result = self._send(endpoint, response_type, bytes_max, fields)
            except Unavailable as error:
                failures.append(error)
            else:
                if not isinstance(result, Unavailable):
                    if failures:
                        self._fallback = time.monotonic() + FALLBACK_SEC_MAX, endpoint
                    if isinstance(result, SluicegateError):
                        raise result
                    return result
                failures.insert(0, result)  # a replica that answers knows the cause better than one that is silent
            if time.monotonic() >= give_up_at:
                break
        self._fallback = (0.0, "")
        raise failures[0]

    def _list_endpoints(self, failures: list[Unavailable]) -> Iterator[str]:
        """Yield the address of each replica once, the most promising first."""
        until, first = self._fallback
        if time.monotonic() >= until:
            try:
                first = self._endpoint()
            except Unavailable as error:
                first = ""
                failures.append(error)
        if not failures:
            yield first
        others = [endpoint for endpoint in dict.fromkeys(self._others()) if endpoint != first]
        # In a fixed order, two replicas that hang would use up the time of every request before a third was tried.
        yield from random.sample(others, len(others))

    def _send(
        self, endpoint: str, response_type: type[T], bytes_max: int, fields: dict[str, Any]
    ) -> T | SluicegateError:
        """Return one replica's response, or the error that it reports. Raises Unavailable if it does not answer."""
        reused = self._take_idle_connection(endpoint)
        connection = reused or create_connection(endpoint, self._tls, self._timeout_sec)
        try:
            if connection.sock is None:
                connection.connect()
            nonce = generate_nonce(name_channel(connection.sock, connection.port))
            now_ms = wall_clock.now_ms()  # only now, because a service refuses requests issued before its start
            request = KeyRequest(tenant=self._tenant, issued_at_ms=now_ms, nonce=nonce, **fields)
            body = sign_request(self._signer, request, self._via)
            connection.request("POST", PATH, body, {"Content-Type": "application/json"})
            response = connection.getresponse()
            content = response.read(bytes_max)
            result: T | SluicegateError
            if response.status == http.HTTPStatus.OK:
                result = from_json(content, response_type)
            else:
                result = _parse_error(response.status, content)
        except ssl.SSLCertVerificationError as error:
            raise Unavailable(
                f"`{endpoint}` does not have the certificate of this tenant's key service ({error.verify_message}); "
                "check `keys_url`, or enrol this host again"
            ) from None
        except (OSError, ValueError, msgspec.MsgspecError, http.client.HTTPException) as error:
            connection.close()
            if reused is not None and not isinstance(error, TimeoutError):
                return self._send(endpoint, response_type, bytes_max, fields)  # the service closes idle connections
            raise Unavailable(f"the key service does not answer at `{endpoint}` ({error}); {_START_HINT}") from None
        with self._lock:
            self._idle.append((os.getpid(), endpoint, connection))
        return result

    def close(self) -> None:
        """Close the idle connections. A later request opens a new one."""
        with self._lock:
            while self._idle:
                self._idle.pop()[2].close()

    def _take_idle_connection(self, endpoint: str) -> http.client.HTTPConnection | None:
        """Return an idle connection, or None. Those from before a fork, or to an outdated address, are closed."""
        with self._lock:
            while self._idle:
                pid, address, connection = self._idle.pop()
                if (pid, address) == (os.getpid(), endpoint):
                    return connection
                connection.close()
        return None


def _parse_error(status: int, content: bytes) -> SluicegateError:
    try:
        body = json.loads(content)
        code, text = str(body["code"]), str(body["error"])
    except (ValueError, KeyError, TypeError):
        return Unavailable(f"the key service failed with HTTP status {status}; see its log")
    if code == "erased":
        return KeyErased(text)
    if code == "unknown_unit":
        return NoSuchKey(text)
    if code == "bad_input":
        return BadInput(text)
    return Unavailable(text) if code in TRANSIENT_CODES else KeyRefused(code, text)
