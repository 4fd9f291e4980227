"""Give a client, such as an agent, a worker or a reviewer, the keys that encrypt and decrypt its jobs.

`ServiceKeyring` asks the key service for one key at a time, and caches each key for `CACHE_TTL_SEC`. If encryption is
off, `create_keyring` returns a keyring without keys. Steps need the keys of all jobs, and use `seeds.py` instead.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.sealing import Keyring, LeafKeyring, NoKeyring
from sluicegate.streams.keys.client import TIMEOUT_SEC, KeyClient, create_key_client
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.request import (
    KeyResponse,
)

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

WORKER_KEY_TIMEOUT_SEC: Final = 2.0
"""How long a worker waits for a key. Short, because it sends no heartbeats meanwhile."""
KEY_RETRY_SEC_MAX: Final = 30.0
"""How long an agent waits for a key service that is restarting."""
RETRY_DELAY_SEC: Final = 0.5
"""The delay before retrying a key service that did not answer."""
CACHED_KEYS_MAX: Final = 1_000
"""The most keys that a keyring keeps in memory."""
CACHE_TTL_SEC: Final = 60.0
"""How long a key is cached. For this long, erased data can still be read by those who had its key."""
_LOGGER: Final = logging.getLogger("sluicegate.keys")


def create_keyring(
    settings: Settings,
    signer: Signer | Callable[[], Signer],
    *,
    may_create: bool = False,
    retry_sec: float = 0.0,
    timeout_sec: float = TIMEOUT_SEC,
) -> Keyring:
    """Create the keyring of one principal: keys from the key service, or no encryption if that is off.

    ``signer`` may be a function; it is only called if encryption is on. For the other arguments see `ServiceKeyring`.
    """
    if settings.sealing == NONE:
        return NoKeyring()
    client = create_key_client(settings, signer() if callable(signer) else signer, timeout_sec)
    return ServiceKeyring(client, may_create=may_create, retry_sec=retry_sec)


class ServiceKeyring(LeafKeyring):
    """Keys from the key service, for one principal. Thread-safe.

    Raises KeyRefused if the principal may not have a key, KeyErased, and Unavailable if the service does not answer.
    """

    def __init__(
        self,
        client: KeyClient,
        *,
        may_create: bool = False,
        request_id: str | None = None,
        records_looks: bool = False,
        retry_sec: float = 0.0,
    ) -> None:
        """Create a keyring that fetches its keys through ``client``.

        Args:
            client: The connection to the key service.
            may_create: Lets an agent create its keys for a new month.
            request_id: The approval request that a person is reading.
            records_looks: As in `KeyIssued`.
            retry_sec: How long to retry a request that gets no answer. With 0, further requests fail at once for a
                short time, so that a caller with many keys does not wait for a timeout on each.
        """
        self._client, self._retry_sec_max = client, retry_sec
        self._may_create, self._request_id, self._records_looks = may_create, request_id, records_looks
        self._last_failure: tuple[float, str] = (0.0, "")
        """When the service may be asked again after a failure, and that failure's message."""
        self._lock = threading.Lock()
        self._cache: OrderedDict[str, tuple[float, bytes]] = OrderedDict()
        """The expiry time and the key for each key id, oldest first."""

    def leaf(self, key_id: str) -> bytes:
        """As `Keyring.leaf`."""
        return self._get_key(key_id, create=False)

    def leaf_to_seal(self, key_id: str) -> bytes:
        """As `leaf`; may create the key."""
        return self._get_key(key_id, create=self._may_create)

    def _get_key(self, key_id: str, *, create: bool) -> bytes:
        now = time.monotonic()
        with self._lock:
            while self._cache and next(iter(self._cache.values()))[0] <= now:
                self._cache.popitem(last=False)
            cached = self._cache.get(key_id)
        if cached is not None and cached[0] > now:
            return cached[1]
        key = self._fetch_with_retry(key_id, create=create)
        with self._lock:
            self._cache.pop(key_id, None)  # keeps the oldest first
            self._cache[key_id] = now + CACHE_TTL_SEC, key
            if len(self._cache) > CACHED_KEYS_MAX:
                self._cache.popitem(last=False)
        return key

    def _fetch_with_retry(self, key_id: str, *, create: bool) -> bytes:
        retry_at, message = self._last_failure
        if not self._retry_sec_max and time.monotonic() < retry_at:
            raise Unavailable(message)
        deadline = time.monotonic() + self._retry_sec_max
        while True:
            try:
                return self._client.request(
                    KeyResponse,
                    key_id=key_id,
                    create=create,
                    request_id=self._request_id,
                    records_looks=self._records_looks,
                ).key
            except Unavailable as error:
                now = time.monotonic()
                self._last_failure = now + RETRY_DELAY_SEC, str(error)
                _LOGGER.warning("cannot get key %s: %s", key_id, error)
                if now >= deadline:
                    raise
            time.sleep(min(RETRY_DELAY_SEC, max(0.0, deadline - time.monotonic())))
