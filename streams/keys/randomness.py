"""Generate secrets with a fixed prefix, so that output review and other secret scanners recognise them anywhere.

The patterns for these prefixes ("marks") are in `policies/detectors/credentials.yaml`. No code requires a mark when it
reads a secret, because operators may supply their own.
"""

from __future__ import annotations

import secrets
from typing import Final

KEY_BYTES: Final = 32
KEY_MARK: Final = b"sgkey_"
"""The first bytes of a key; `c2drZXlf` in base64. It is inside the key, so key files keep their documented form."""
TOKEN_MARK: Final = "sgs_"
TOKEN_BYTES: Final = 32


def generate_key() -> bytes:
    """Return 32 bytes for an HMAC key or an Ed25519 seed. 208 bits are random; Ed25519 itself offers 128."""
    return KEY_MARK + secrets.token_bytes(KEY_BYTES - len(KEY_MARK))


def generate_token() -> str:
    """Return a token or password: the mark, and 256 random bits as letters, digits, `-` and `_`."""
    return TOKEN_MARK + secrets.token_urlsafe(TOKEN_BYTES)
