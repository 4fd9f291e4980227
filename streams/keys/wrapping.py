"""Encrypt the seeds in the key store, so that the file and its backups are useless without the KMS.

One *data key* encrypts all seeds with AES-256-GCM. The store holds the data key, encrypted by the key management
service (KMS):

    KMS key --encrypts--> data key --encrypts--> each seed

The KMS is therefore asked when the key service starts or finds a new data key, and never for a single job.
"""

from __future__ import annotations

import secrets
from collections.abc import Mapping
from typing import Any, NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.sealing import NONCE_BYTES
from sluicegate.streams.keys.kms import open_kms

SeedLocation = tuple[int, str, str]
"""Where a seed belongs: its unit, class and prefix.

The location is AES-GCM's associated data, so a seed that was moved to another row does not decrypt.
"""


class DataKey(NamedTuple):
    """A data key as the store holds it: the name of the KMS key, and the data key encrypted with that KMS key."""

    kms: str
    encrypted: bytes


class SeedWrapper:
    """Encrypts and decrypts seeds. Without a data key, seeds are stored as they are. For one thread at a time.

    Raises Unavailable if the KMS is needed and does not give the data key.
    """

    def __init__(self) -> None:
        self._ciphers: dict[DataKey, AESGCM] = {}

    def build_rows(self, data_key: DataKey | None, seeds: Mapping[SeedLocation, bytes]) -> list[tuple[Any, ...]]:
        """Return the rows of the table `seeds` for these seeds."""
        return [(*location, self._wrap(data_key, location, seed)) for location, seed in seeds.items()]

    def _wrap(self, data_key: DataKey | None, location: SeedLocation, seed: bytes) -> bytes:
        if data_key is None:
            return seed
        nonce = secrets.token_bytes(NONCE_BYTES)
        return nonce + self.unlock(data_key).encrypt(nonce, seed, _build_associated_data(location))

    def unwrap(self, data_key: DataKey | None, location: SeedLocation, stored: bytes) -> bytes:
        """Return a seed from its stored bytes."""
        if data_key is None:
            return stored
        nonce, encrypted = stored[:NONCE_BYTES], stored[NONCE_BYTES:]
        try:
            return self.unlock(data_key).decrypt(nonce, encrypted, _build_associated_data(location))
        except (InvalidTag, ValueError):
            raise Unavailable(
                "the key store is damaged (a seed cannot be decrypted); restore it from a backup"
            ) from None

    def unlock(self, data_key: DataKey) -> AESGCM:
        """Return the cipher of a data key. The KMS is asked only the first time."""
        if data_key not in self._ciphers:
            self._ciphers = {data_key: AESGCM(open_kms(data_key.kms).decrypt(data_key.encrypted))}
        return self._ciphers[data_key]

    def generate_data_key(self, kms: str) -> DataKey:
        """Return a new data key, which is already unlocked."""
        plain = AESGCM.generate_key(256)
        data_key = DataKey(kms, open_kms(kms).encrypt(plain))
        if open_kms(kms).decrypt(data_key.encrypted) != plain:  # a login that may only encrypt would lock the store
            raise Unavailable(f"KMS key `{kms}` does not decrypt what it has encrypted; use another key")
        self._ciphers = {data_key: AESGCM(plain)}
        return data_key


def _build_associated_data(location: SeedLocation) -> bytes:
    return "/".join(map(str, location)).encode()
