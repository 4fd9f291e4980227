"""Give a client, such as an agent, a worker or a reviewer, the keys that encrypt and decrypt its jobs.

`ServiceKeyring` asks the key service for a key, and caches it for `CACHE_TTL_SEC`. Two things save requests:

- A worker fetches the keys of all jobs that it is about to start at once, with `prefetch_keys`.
- The agent API, and an agent with `key_seeds` in the policy, get a seed with each key. For as long as the seed is
  cached, the keyring derives the agent's other job keys from it.

If encryption is off, `create_keyring` returns a keyring without keys. Steps use `seeds.py` instead.
"""

from __future__ import annotations

import logging
import threading
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final, TypeVar

from sluicegate.schemas.errors import SealingError, Unavailable
from sluicegate.schemas.key_ids import parse_key_id
from sluicegate.schemas.key_tree import prefixes
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.sealing import Keyring, LeafKeyring, NoKeyring
from sluicegate.streams.keys.client import TIMEOUT_SEC, KeyClient, create_key_client
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.request import KeyBatch, KeyRefused, KeyResponse, Seed, split_into_batches

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

WORKER_KEY_TIMEOUT_SEC: Final = 2.0
"""How long a worker waits for a key. Short, because it sends no heartbeats meanwhile."""
KEY_RETRY_SEC_MAX: Final = 30.0
"""How long an agent waits for a key service that is restarting."""
RETRY_DELAY_SEC: Final = 0.5
"""The delay before retrying a key service that did not answer."""
CACHED_KEYS_MAX: Final = 1_000
"""The most keys that a keyring keeps in memory, and the most seeds."""
CACHE_TTL_SEC: Final = 60.0
"""How long a key or a seed is cached. For this long, erased data can still be read by those who had its key."""
_LOGGER: Final = logging.getLogger("sluicegate.keys")
K = TypeVar("K")
V = TypeVar("V")


def create_keyring(
    settings: Settings,
    signer: Signer | Callable[[], Signer],
    *,
    may_create: bool = False,
    retry_sec: float = 0.0,
    timeout_sec: float = TIMEOUT_SEC,
    via: Signer | None = None,
    find_voucher: Callable[[str], str] | None = None,
) -> Keyring:
    """Create the keyring of one principal: keys from the key service, or no encryption if that is off.

    ``signer`` may be a function; it is only called if encryption is on. ``via`` is as in `SignedRequest`. For the other
    arguments see `ServiceKeyring`.
    """
    if settings.sealing == NONE:
        return NoKeyring()
    client = create_key_client(settings, signer() if callable(signer) else signer, timeout_sec, via)
    return ServiceKeyring(client, may_create=may_create, retry_sec=retry_sec, find_voucher=find_voucher)


def prefetch_keys(keys: Keyring, key_ids: Iterable[str]) -> None:
    """Fetch keys that are about to be used with one request, if the keyring gets them from the key service."""
    if isinstance(keys, ServiceKeyring):
        keys.prefetch(key_ids)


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
        find_voucher: Callable[[str], str] | None = None,
        retry_sec: float = 0.0,
    ) -> None:
        """Create a keyring that fetches its keys through ``client``.

        Args:
            client: The connection to the key service.
            may_create: Lets an agent create its keys for a new month.
            request_id: The approval request that a person is reading.
            records_looks: As in `KeyIssued`.
            find_voucher: For a pool: returns the voucher for a key id.
            retry_sec: How long to retry a request that gets no answer. With 0, further requests fail at once for a
                short time, so that a caller with many keys does not wait for a timeout on each.
        """
        self._client, self._retry_sec_max = client, retry_sec
        self._may_create, self._request_id, self._records_looks = may_create, request_id, records_looks
        self._find_voucher = find_voucher
        self._last_failure: tuple[float, str] = (0.0, "")
        """When the service may be asked again after a failure, and that failure's message."""
        self._lock = threading.Lock()
        self._cache: OrderedDict[str, tuple[float, bytes]] = OrderedDict()
        """The expiry time and the key for each key id, oldest first."""
        self._seeds: OrderedDict[tuple[str, str, str, str], tuple[float, Seed]] = OrderedDict()
        """The expiry time and the seed for each tenant, agent, month and prefix, oldest first."""

    def leaf(self, key_id: str) -> bytes:
        """As `Keyring.leaf`."""
        return self._get_key(key_id, create=False)

    def leaf_to_seal(self, key_id: str) -> bytes:
        """As `leaf`; may create the key."""
        return self._get_key(key_id, create=self._may_create)

    def prefetch(self, key_ids: Iterable[str]) -> None:
        """Fetch the keys that are not cached in batches. It raises nothing: `leaf` reports why a key is unavailable."""
        now = time.monotonic()
        needed = [key_id for key_id in dict.fromkeys(key_ids) if key_id and self._find_cached(key_id, now) is None]
        if len(needed) < 2 or now < self._last_failure[0]:
            return
        for pairs in split_into_batches((key_id, self._list_grounds(key_id)) for key_id in needed):
            batch = [key_id for key_id, _ in pairs]
            grounds = [ground for _, own in pairs for ground in own]
            try:
                keys = self._client.request(KeyBatch, verb="keys", key_ids=batch, grounds=grounds).keys
            except Unavailable as error:
                self._last_failure = time.monotonic() + RETRY_DELAY_SEC, str(error)
                _LOGGER.warning("cannot get %d keys: %s", len(batch), error)
                return
            except KeyRefused:  # the request for each single key reports the reason
                return
            with self._lock:
                for key_id, key in keys.items():
                    _remember(self._cache, key_id, key, now + CACHE_TTL_SEC)

    def _list_grounds(self, key_id: str) -> list[str]:
        return [] if self._find_voucher is None else [self._find_voucher(key_id)]

    def _get_key(self, key_id: str, *, create: bool) -> bytes:
        now = time.monotonic()
        if (cached := self._find_cached(key_id, now)) is not None:
            return cached
        response = self._fetch_with_retry(key_id, create=create)
        with self._lock:
            _remember(self._cache, key_id, response.key, now + CACHE_TTL_SEC)
            if response.seed is not None:
                parsed = parse_key_id(key_id)
                place = (parsed.tenant, parsed.agent_id, parsed.month, response.seed.prefix)
                _remember(self._seeds, place, response.seed, now + CACHE_TTL_SEC)
        return response.key

    def _find_cached(self, key_id: str, now: float) -> bytes | None:
        """Return a key from the cache, or derive it from a cached seed."""
        with self._lock:
            _drop_expired(self._cache, now)
            _drop_expired(self._seeds, now)
            expires_at, key = self._cache.get(key_id, (0.0, b""))
            if expires_at > now:
                return key
            return self._derive(key_id, now) if self._seeds else None

    def _derive(self, key_id: str, now: float) -> bytes | None:
        try:
            parsed = parse_key_id(key_id)
        except SealingError:  # the key service says what is wrong with it
            return None
        if parsed.request or parsed.trigger is not None:  # these keys come from other trees
            return None
        for prefix in prefixes(parsed.job):
            expires_at, seed = self._seeds.get((parsed.tenant, parsed.agent_id, parsed.month, prefix), (0.0, None))
            if seed is not None and expires_at > now:
                key = seed.derive_leaf(parsed)
                _remember(self._cache, key_id, key, expires_at)  # no longer than its seed, or an erasure would be late
                return key
        return None

    def _fetch_with_retry(self, key_id: str, *, create: bool) -> KeyResponse:
        retry_at, message = self._last_failure
        if not self._retry_sec_max and time.monotonic() < retry_at:
            raise Unavailable(message)
        deadline, logged = time.monotonic() + self._retry_sec_max, ""
        while True:
            try:
                return self._client.request(
                    KeyResponse,
                    key_id=key_id,
                    grounds=self._list_grounds(key_id),
                    create=create,
                    request_id=self._request_id,
                    records_looks=self._records_looks,
                )
            except Unavailable as error:
                now = time.monotonic()
                self._last_failure = now + RETRY_DELAY_SEC, str(error)
                if str(error) != logged:
                    logged = str(error)
                    _LOGGER.warning("cannot get key %s: %s", key_id, error)
                if now >= deadline:
                    raise
            time.sleep(min(RETRY_DELAY_SEC, max(0.0, deadline - time.monotonic())))


def _remember(cache: OrderedDict[K, tuple[float, V]], name: K, value: V, expires_at: float) -> None:
    cache.pop(name, None)  # keeps the oldest first
    cache[name] = expires_at, value
    if len(cache) > CACHED_KEYS_MAX:
        cache.popitem(last=False)


def _drop_expired(cache: OrderedDict[K, tuple[float, V]], now: float) -> None:
    while cache and next(iter(cache.values()))[0] <= now:
        cache.popitem(last=False)
