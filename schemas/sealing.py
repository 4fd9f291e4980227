"""Encrypt content into an *envelope* (`Sealed`) with AES-256-GCM, and decrypt it again. Pure.

Records in the log cannot be changed, so content is erased by erasing its key. Each job and each quarantined output has
its own key, which is a leaf of the tree in `key_tree.py`:

    >>> key, salt = bytes(SEED_BYTES), bytes(SALT_BYTES)
    >>> envelope = seal_with(key, b'{"amount": 45}', salt, key_id="acme/support-bot/2026-01/0123456789")
    >>> open_with(key, envelope) == (b'{"amount": 45}', salt)
    True

The nonce is not random, because a replay must encrypt to the same bytes. It is the beginning of an HMAC-SHA256, keyed
with the leaf, over the event id and the SHA-256 of salt and content. Different content therefore never shares a nonce
under one key. This is a synthetic initialization vector (Rogaway and Shrimpton, 2006).

The AES key is derived from the leaf with another label. The salt is encrypted in front of the content, and the
envelope's algorithm and key id are authenticated too.
"""

from __future__ import annotations

import hashlib
import hmac
from typing import Final, NoReturn, Protocol

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from sluicegate.schemas.errors import SealingError
from sluicegate.schemas.key_tree import SEED_BYTES
from sluicegate.schemas.payload import NONE, SALT_BYTES, join_framed, unwrap_unencrypted, wrap_unencrypted
from sluicegate.schemas.records import Sealed

AES_256_GCM: Final = "AES-256-GCM"
NONCE_BYTES: Final = 12
TAG_BYTES: Final = 16
OVERHEAD_BYTES: Final = SALT_BYTES + TAG_BYTES
"""How many bytes encryption adds to the content."""
_KEY_LABEL: Final = join_framed(b"sluicegate.seal.key.v1")
_NONCE_LABEL: Final = join_framed(b"sluicegate.seal.nonce.v1")


class Keyring(Protocol):
    """Encrypts and decrypts envelopes, with keys from any source."""

    def leaf(self, key_id: str) -> bytes:
        """Return the key with this id, 32 bytes. Raises KeyErased, or SealingError if it is not available."""
        ...

    def seal(self, content: bytes, salt: bytes, key_id: str, event_id: str = "") -> Sealed:
        """Encrypt content; ``event_id`` makes equal contents of different events look different. Raises as `leaf`."""
        ...

    def open(self, sealed: Sealed) -> tuple[bytes, bytes]:
        """Return the (content, salt) of an envelope. Raises as `leaf`, and SealingError if it was changed."""
        ...


class LeafKeyring:
    """A base class for keyrings. A subclass only has to provide `leaf`. It also opens unencrypted envelopes."""

    def leaf(self, key_id: str) -> bytes:
        """As `Keyring.leaf`."""
        raise NotImplementedError

    def leaf_to_seal(self, key_id: str) -> bytes:
        """As `leaf`, for encryption: here a keyring may create a missing key."""
        return self.leaf(key_id)

    def seal(self, content: bytes, salt: bytes, key_id: str, event_id: str = "") -> Sealed:
        """As `Keyring.seal`."""
        return seal_with(self.leaf_to_seal(key_id), content, salt, key_id, event_id)

    def open(self, sealed: Sealed) -> tuple[bytes, bytes]:
        """As `Keyring.open`."""
        if sealed.algorithm == NONE:
            return unwrap_unencrypted(sealed)
        if sealed.algorithm != AES_256_GCM:
            _raise_unsupported(sealed)
        return open_with(self.leaf(sealed.key_id), sealed)


class NoKeyring:
    """A keyring without keys, for `sealing: none`."""

    def leaf(self, key_id: str) -> bytes:
        """Raises SealingError: there is none."""
        raise SealingError(
            f"this process has no key store, so it has no key `{key_id[:80]}`; configure one, or set `sealing: none`"
        )

    def seal(self, content: bytes, salt: bytes, key_id: str, event_id: str = "") -> Sealed:
        """As `payload.wrap_unencrypted`."""
        return wrap_unencrypted(content, salt)

    def open(self, sealed: Sealed) -> tuple[bytes, bytes]:
        """As `payload.unwrap_unencrypted`."""
        if sealed.algorithm == AES_256_GCM:
            raise SealingError(
                f"encrypted with key `{sealed.key_id[:80]}`, but this process has no keys; set "
                f"`sealing: {AES_256_GCM}`, as for the rest of the tenant"
            )
        return unwrap_unencrypted(sealed)


def with_key_id(sealed: Sealed | None, key_id: str) -> Sealed | None:
    """Return an envelope from the log with the key id and algorithm that it must have.

    The ciphertext cannot be recomputed, but these two fields can. If the log has other values, `verify` notices.
    """
    algorithm = AES_256_GCM if key_id else NONE
    return None if sealed is None else msgspec.structs.replace(sealed, key_id=key_id, algorithm=algorithm)


def to_output_event_id(grant_id: str) -> str:
    """Return the ``event_id`` with which a worker encrypts an output. `verify` uses it to make the same envelope."""
    return f"output/{grant_id}"


def seal_with(leaf: bytes, content: bytes, salt: bytes, key_id: str, event_id: str = "") -> Sealed:
    """Encrypt content with a leaf key. Raises SealingError for a salt or key of the wrong length."""
    if len(salt) != SALT_BYTES:
        raise SealingError(f"the salt has `{len(salt)}` bytes; give {SALT_BYTES}")
    plain = salt + content
    cipher = _build_cipher(leaf)
    nonce_input = join_framed(_NONCE_LABEL, event_id.encode(), hashlib.sha256(plain).digest())
    nonce = hmac.digest(leaf, nonce_input, "sha256")[:NONCE_BYTES]
    return Sealed(
        algorithm=AES_256_GCM,
        key_id=key_id,
        nonce=nonce,
        content=cipher.encrypt(nonce, plain, _build_associated_data(AES_256_GCM, key_id)),
    )


def open_with(leaf: bytes, sealed: Sealed) -> tuple[bytes, bytes]:
    """Decrypt an envelope to (content, salt). Raises SealingError for a wrong key or a changed envelope."""
    if sealed.algorithm != AES_256_GCM:
        _raise_unsupported(sealed)
    if len(sealed.nonce) != NONCE_BYTES or len(sealed.content) < OVERHEAD_BYTES:
        raise SealingError(f"the envelope with key `{sealed.key_id[:80]}` is incomplete; it cannot be decrypted")
    try:
        plain = _build_cipher(leaf).decrypt(
            sealed.nonce, sealed.content, _build_associated_data(sealed.algorithm, sealed.key_id)
        )
    except InvalidTag:
        raise SealingError(
            f"the envelope with key `{sealed.key_id[:80]}` was changed or encrypted "
            "with another key; it cannot be decrypted"
        ) from None
    return plain[SALT_BYTES:], plain[:SALT_BYTES]


def _build_cipher(leaf: bytes) -> AESGCM:
    if len(leaf) != SEED_BYTES:
        raise SealingError(f"the key has `{len(leaf)}` bytes; give {SEED_BYTES}")
    return AESGCM(hmac.digest(leaf, _KEY_LABEL, "sha256"))


def _build_associated_data(algorithm: str, key_id: str) -> bytes:
    return join_framed(b"sluicegate.seal.v1", algorithm.encode(), key_id.encode("utf-8", "surrogatepass"))


def _raise_unsupported(sealed: Sealed) -> NoReturn:
    supported = f"this build opens `{NONE}` and `{AES_256_GCM}`"
    raise SealingError(f"algorithm `{sealed.algorithm[:40]}` is not supported; {supported}")
