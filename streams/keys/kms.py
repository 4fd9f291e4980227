"""Encrypt and decrypt with a key in a key management service (KMS): AWS KMS, or Vault's transit engine.

`wrapping.py` uses this to protect the key store. The setting `keys_kms` names the key, for example
`aws:alias/sluicegate` or `vault:transit/sluicegate`. The client libraries come with the extra `kms`. Each library finds
its address and login in its usual places, such as `AWS_DEFAULT_REGION` or `VAULT_ADDR`.
"""

from __future__ import annotations

import base64
import os
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any, Final, Protocol

from sluicegate.extras import format_install_advice
from sluicegate.outbound.libraries import create_aws_client, create_vault_client
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.text.urls import mask_passwords

TIMEOUT_SEC: Final = 5
_CONTEXT: Final = {"purpose": "sluicegate key store"}
_PROBE: Final = b"which key is current?"


class Kms(Protocol):
    """One key that never leaves its service. Raises Unavailable for any failure, BadInput without the library."""

    def encrypt(self, plain: bytes) -> bytes:
        """Encrypt a few bytes with the newest version of the key."""
        ...

    def decrypt(self, encrypted: bytes) -> bytes:
        """Decrypt what any version of the key has encrypted."""
        ...

    def is_current(self, encrypted: bytes) -> bool:
        """Check whether `encrypt` still uses the key, and the version of it, that has encrypted these bytes."""
        ...


def open_kms(name: str) -> Kms:
    """Return the KMS key that the setting `keys_kms` names."""
    kind, _, key = name.partition(":")
    return _AwsKms(key) if kind == "aws" else _VaultKms(key)


class _AwsKms:
    def __init__(self, key: str) -> None:
        self._key = key

    def encrypt(self, plain: bytes) -> bytes:
        with self._client() as client:
            return bytes(client.encrypt(KeyId=self._key, Plaintext=plain, EncryptionContext=_CONTEXT)["CiphertextBlob"])

    def decrypt(self, encrypted: bytes) -> bytes:
        with self._client() as client:  # no key is named, because an alias may point to a newer one by now
            return bytes(client.decrypt(CiphertextBlob=encrypted, EncryptionContext=_CONTEXT)["Plaintext"])

    def is_current(self, encrypted: bytes) -> bool:
        # Only the key's id is compared. AWS keeps the older versions of a key for as long as the key exists.
        with self._client() as client:
            used = client.decrypt(CiphertextBlob=encrypted, EncryptionContext=_CONTEXT)["KeyId"]
            current = client.encrypt(KeyId=self._key, Plaintext=_PROBE, EncryptionContext=_CONTEXT)["KeyId"]
            return bool(used == current)

    @contextmanager
    def _client(self) -> Iterator[Any]:
        with _translate_errors(f"aws:{self._key}"):
            from botocore.config import Config

            limits = Config(connect_timeout=TIMEOUT_SEC, read_timeout=TIMEOUT_SEC, retries={"max_attempts": 0})
            with closing(create_aws_client("kms", config=limits)) as client:
                yield client


class _VaultKms:
    def __init__(self, path: str) -> None:
        self._mount, _, self._key = path.rpartition("/")

    def encrypt(self, plain: bytes) -> bytes:
        with self._transit() as transit:
            response = transit.encrypt_data(self._key, base64.b64encode(plain).decode(), mount_point=self._mount)
            return str(response["data"]["ciphertext"]).encode()

    def decrypt(self, encrypted: bytes) -> bytes:
        with self._transit() as transit:
            response = transit.decrypt_data(self._key, encrypted.decode(), mount_point=self._mount)
            return base64.b64decode(response["data"]["plaintext"])

    def is_current(self, encrypted: bytes) -> bool:
        # Vault's ciphertexts name the key's version, as in `vault:v2:...`.
        return self.encrypt(_PROBE).rpartition(b":")[0] == encrypted.rpartition(b":")[0]

    @contextmanager
    def _transit(self) -> Iterator[Any]:
        with _translate_errors(f"vault:{self._mount}/{self._key}"):
            client = create_vault_client(timeout=TIMEOUT_SEC, namespace=os.environ.get("VAULT_NAMESPACE"))
            with closing(client.adapter):
                yield client.secrets.transit


@contextmanager
def _translate_errors(name: str) -> Iterator[None]:
    try:
        yield
    except ImportError:
        raise BadInput(f"KMS key `{name}` needs a client library; {format_install_advice('kms')}") from None
    except Exception as error:  # noqa: BLE001  # the libraries and their HTTP clients share no base class
        cause = mask_passwords(str(error), os.environ.get("VAULT_ADDR", ""))
        raise Unavailable(
            f"KMS key `{name}` cannot be used ({cause}); check the address, and the right to encrypt and decrypt"
        ) from None
