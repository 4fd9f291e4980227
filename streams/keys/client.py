"""Send signed requests to the key service, which runs on this machine or on another host.

Most code does not use this client directly, but a keyring from `keyrings.py` or `seeds.py`. `request.py` defines the
requests and responses.
"""

from __future__ import annotations

import http.client
import json
import os
import ssl
import threading
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, TypeVar

import msgspec

from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import BadInput, KeyErased, NoSuchKey, SluicegateError, Unavailable
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.request import (
    ENDPOINT_FILE,
    PATH,
    KeyRefused,
    KeyRequest,
    StoreStatus,
    generate_nonce,
    sign_request,
)
from sluicegate.streams.keys.tls import create_client_context, create_connection

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

T = TypeVar("T", bound=msgspec.Struct)
TIMEOUT_SEC: Final = 15.0
RESPONSE_BYTES_MAX: Final = 1_000_000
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


def create_key_client(settings: Settings, signer: Signer, timeout_sec: float = TIMEOUT_SEC) -> KeyClient:
    """A client of the key service that the settings name. Raises BadInput for `keys_url` without the certificate."""
    url, run_dir = settings.keys_url, Path(settings.run_dir)
    tls = create_client_context(settings, "keys") if url else None
    return KeyClient(lambda: url or read_endpoint(run_dir), signer, settings.tenant, tls, timeout_sec)


class KeyClient:
    """Sends one principal's signed requests over persistent connections. Thread-safe; survives a fork."""

    def __init__(
        self,
        endpoint: Callable[[], str],
        signer: Signer,
        tenant: str,
        tls: ssl.SSLContext | None = None,
        timeout_sec: float = TIMEOUT_SEC,
    ) -> None:
        """``endpoint`` returns the address; it is called each time, because a restarted service has another port."""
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

        Raises KeyRefused, KeyErased, NoSuchKey, BadInput, and Unavailable if a retry may help.
        """
        endpoint = self._endpoint()  # first, because a service refuses requests issued before its start
        now_ms = wall_clock.now_ms()
        request = KeyRequest(tenant=self._tenant, issued_at_ms=now_ms, nonce=generate_nonce(), **fields)
        reused = self._take_idle_connection(endpoint)
        connection = reused or create_connection(endpoint, self._tls, self._timeout_sec)
        try:
            connection.request("POST", PATH, sign_request(self._signer, request), {"Content-Type": "application/json"})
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
                return self.request(response_type, bytes_max, **fields)  # the service closes idle connections
            raise Unavailable(f"the key service does not answer at `{endpoint}` ({error}); {_START_HINT}") from None
        with self._lock:
            self._idle.append((os.getpid(), endpoint, connection))
        if isinstance(result, SluicegateError):
            raise result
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
