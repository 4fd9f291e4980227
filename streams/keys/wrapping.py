"""Encrypt the seeds in the key store, so that the file and its backups are useless without the KMS.

One *data key* encrypts all seeds with AES-256-GCM. The store holds the data key, encrypted by the key management
service (KMS):

    KMS key --encrypts--> data key --encrypts--> each seed

The KMS is therefore asked when the key service starts, and never for a single job.
"""

from __future__ import annotations

import secrets
import sqlite3
from collections.abc import Mapping

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.sealing import NONCE_BYTES
from sluicegate.streams.keys.file import WRAPPED_VERSION, read_format
from sluicegate.streams.keys.kms import open_kms

SeedLocation = tuple[int, str, str]
"""Where a seed belongs: its unit, class and prefix.

The location is AES-GCM's associated data, so a seed that was moved to another row does not decrypt.
"""


class SeedWrapper:
    """Reads and writes the seeds of one store, encrypted or not. For one thread at a time.

    Raises Unavailable if the KMS is needed and does not give the data key.
    """

    def __init__(self) -> None:
        self._decrypted: dict[bytes, bytes] = {}

    def unwrap(self, connection: sqlite3.Connection, location: SeedLocation, stored: bytes) -> bytes:
        """Return a seed from its stored bytes, decrypting them if the store is encrypted."""
        _, key = self._get_data_key(connection)
        if not key:
            return stored
        try:
            return AESGCM(key).decrypt(stored[:NONCE_BYTES], stored[NONCE_BYTES:], _build_associated_data(location))
        except (InvalidTag, ValueError):
            raise sqlite3.DatabaseError("a seed cannot be decrypted") from None

    def insert(self, connection: sqlite3.Connection, seeds: Mapping[SeedLocation, bytes]) -> None:
        """Add seeds, in the caller's transaction."""
        _, key = self._get_data_key(connection)
        for location, seed in seeds.items():
            nonce = secrets.token_bytes(NONCE_BYTES)
            stored = nonce + AESGCM(key).encrypt(nonce, seed, _build_associated_data(location)) if key else seed
            connection.execute("INSERT INTO seeds(unit, class, prefix, seed) VALUES(?,?,?,?)", (*location, stored))

    def rotate(self, connection: sqlite3.Connection, kms: str) -> list[bytes]:
        """Re-encrypt all seeds with a new data key, in the caller's transaction. Returns the old bytes to purge.

        An empty ``kms`` means the KMS key that the store names. Without one, nothing changes.
        """
        kms = kms or self._get_data_key(connection)[0]
        if not kms:
            return []
        stored = {row[:3]: row[3] for row in connection.execute("SELECT unit, class, prefix, seed FROM seeds")}
        seeds = {location: self.unwrap(connection, location, stored_seed) for location, stored_seed in stored.items()}
        key = AESGCM.generate_key(256)
        connection.execute("CREATE TABLE IF NOT EXISTS data_key(id INTEGER PRIMARY KEY, kms TEXT, encrypted BLOB)")
        connection.execute("REPLACE INTO data_key VALUES(1,?,?)", (kms, open_kms(kms).encrypt(key)))
        connection.execute(f"PRAGMA user_version = {WRAPPED_VERSION}")
        if self._get_data_key(connection)[1] != key:  # a login that may only encrypt would lock the store forever
            raise Unavailable(f"KMS key `{kms}` does not decrypt what it has encrypted; use another key")
        connection.execute("DELETE FROM seeds")
        self.insert(connection, seeds)
        return list(stored.values())

    def _get_data_key(self, connection: sqlite3.Connection) -> tuple[str, bytes]:
        """The name of the KMS key, and the data key; both empty for a store that is not encrypted."""
        if read_format(connection) != WRAPPED_VERSION:
            return "", b""
        kms, encrypted = connection.execute("SELECT kms, encrypted FROM data_key").fetchone()
        if encrypted not in self._decrypted:
            self._decrypted = {encrypted: open_kms(kms).decrypt(encrypted)}
        return kms, self._decrypted[encrypted]


def _build_associated_data(location: SeedLocation) -> bytes:
    return "/".join(map(str, location)).encode()
