"""The keyring of the steps and of `verify`, which need the key of every job.

One request to the key service per job would cost more than judging the job. So this keyring fetches and caches a
seed (an inner node of the key tree), and derives the keys of the jobs below it locally.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from sluicegate.schemas.errors import KeysUnavailable, NoSuchKey, SluicegateError
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.key_ids import KeyId, parse_key_id
from sluicegate.schemas.key_tree import SEED_BYTES, prefixes
from sluicegate.schemas.payload import NONE
from sluicegate.schemas.records import Sealed
from sluicegate.schemas.sealing import Keyring, LeafKeyring, NoKeyring, open_with
from sluicegate.streams.keys.client import KeyClient, create_key_client
from sluicegate.streams.keys.folder import load_service_signer
from sluicegate.streams.keys.logins import AUDITOR_LOGIN
from sluicegate.streams.keys.request import Seed, derive_key

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings


CACHE_SEC_MAX: Final = 60.0
"""How long seeds stay in memory. If no command reports an erasure, an erased key can be used for this long."""
CACHE_SIZE_MAX: Final = 20_000
"""The most seeds that a keyring keeps in memory, and the most keys."""
STEP_TIMEOUT_SEC: Final = 2.0
"""A step's timeout for the key service. Short, because its transaction is open meanwhile."""
SeedSource = Callable[[KeyId, bool], Seed]
"""Finds the seed above a key; the second argument allows making it. Raises NoSuchKey or another error."""
SeedCache = dict[tuple[str, str, str, str], Seed]
"""Seeds by agent, month, class and prefix."""


def cache_seeds(source: SeedSource, seeds: SeedCache) -> SeedSource:
    """Return a source that asks ``source`` only for keys that are below none of ``seeds``, and adds the answer."""

    def get_seed(key_id: KeyId, create: bool) -> Seed:
        tree = (key_id.agent_id, key_id.month, key_id.key_class)
        for prefix in prefixes(key_id.job):
            if cached := seeds.get((*tree, prefix)):
                return cached
        seed = source(key_id, create)
        seeds[*tree, seed.prefix] = seed
        return seed

    return get_seed


class SeedKeyring(LeafKeyring):
    """Derives keys from cached seeds. For one thread at a time.

    Raises KeyErased for an erased key, and NoSuchKey for one that was never created. Any other error, including a
    refusal by the key service, becomes KeysUnavailable.
    """

    def __init__(self, seeds: SeedSource, tenant: str, *, may_create: bool = False) -> None:
        """With ``may_create``, encrypting for a workflow may create the keys of a new month."""
        self._source, self._tenant, self._may_create = seeds, tenant, may_create
        self.forget()

    def forget(self) -> None:
        """Drop all keys from memory, so that an erasure takes effect."""
        self._seeds: SeedCache = {}
        self._find_seed = cache_seeds(self._source, self._seeds)
        self._leaves: dict[str, bytes] = {}
        self._cache_expires_at = time.monotonic() + CACHE_SEC_MAX

    def leaf(self, key_id: str, create: bool = False) -> bytes:
        """As `Keyring.leaf`."""
        if time.monotonic() >= self._cache_expires_at or len(self._seeds) >= CACHE_SIZE_MAX:
            self.forget()
        if key_id not in self._leaves:
            if len(self._leaves) >= CACHE_SIZE_MAX:
                self._leaves.clear()
            parsed = parse_key_id(key_id)
            may_create = create and parsed.agent_id.startswith(WORKFLOW)
            self._leaves[key_id] = derive_key(parsed, self._get_seed, may_create)
        return self._leaves[key_id]

    def leaf_to_seal(self, key_id: str) -> bytes:
        """As `leaf`; may make the key."""
        return self.leaf(key_id, self._may_create)

    def open(self, sealed: Sealed) -> tuple[bytes, bytes]:
        """As `Keyring.open`, but a key that does not exist raises the same error as a wrong key.

        The key may be created later. A replay would then find a wrong key, and must get the same error as the first
        run.
        """
        try:
            return super().open(sealed)
        except NoSuchKey:
            return open_with(secrets.token_bytes(SEED_BYTES), sealed)

    def _get_seed(self, key_id: KeyId, create: bool) -> Seed:
        if key_id.tenant != self._tenant:
            raise NoSuchKey(f"`{key_id.text}` is not a key of tenant `{self._tenant}`")
        try:
            return self._find_seed(key_id, create)
        except NoSuchKey:
            raise
        except SluicegateError as error:
            raise KeysUnavailable(str(error)) from None


def make_seed_source(client: KeyClient) -> SeedSource:
    """Seeds from the key service."""
    return lambda key_id, create: client.request(Seed, verb="seed", key_id=key_id.text, create=create)


def create_auditor_keyring(settings: Settings) -> Keyring:
    """Return a keyring that can decrypt everything, but cannot create or erase keys.

    Raises BadInput if the auditor's key file is missing.
    """
    if settings.sealing == NONE:
        return NoKeyring()
    return SeedKeyring(
        make_seed_source(create_key_client(settings, load_service_signer(settings, AUDITOR_LOGIN))), settings.tenant
    )
