"""How to ask the key service for a key: a signed HTTP request, with a time and a nonce.

The body is JSON, ``{"question": base64, "by": key id, "signature": base64}``. The signature covers the exact bytes of
the question and a fixed prefix, so that the signature of a record is never valid here. Agents and people sign with
their usual key, a pool of workers with ``keys/pool.<pool>.key``.
"""

from __future__ import annotations

import secrets
from typing import Annotated, Final

import msgspec

from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import SealingError
from sluicegate.schemas.key_tree import SEED_BYTES
from sluicegate.schemas.payload import framed
from sluicegate.streams.keys.identity import Signer

ENDPOINT_FILE: Final = "keys-endpoint"
PATH: Final = "/key"
BODY_BYTES_MAX: Final = 8_192
NONCE_CHARS_MIN: Final = 16
NONCE_CHARS_MAX: Final = 64
WINDOW_MS: Final = 60_000
"""Maximum difference between the time of a question and that of the service."""


class KeyRefused(SealingError):
    """The key service refuses the request. ``code`` is one word."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


class KeyQuestion(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """Which key is needed. ``request_id`` is the approval request that a person is viewing."""

    tenant: str
    key_id: str
    create: bool = False
    request_id: str | None = None
    issued_at_ms: int
    nonce: str


class Key(msgspec.Struct):
    """The answer with one key."""

    key: Annotated[bytes, msgspec.Meta(min_length=SEED_BYTES, max_length=SEED_BYTES)]


class Asked(msgspec.Struct, forbid_unknown_fields=True, kw_only=True):
    """A question as sent; ``signature`` covers `question_message` of its exact bytes."""

    question: bytes
    by: str
    signature: bytes


def question_message(by: str, question: bytes) -> bytes:
    """The exact bytes that are signed."""
    return framed(b"sluicegate.key_question.v1", by.encode("utf-8", "surrogatepass"), question)


def new_nonce() -> str:
    """A new nonce."""
    return secrets.token_hex(16)


def asked_by(signer: Signer, question: KeyQuestion) -> bytes:
    """The signed body of a question."""
    content = msgspec.json.encode(question)
    signature = signer.sign(question_message(signer.key_id, content))
    return msgspec.json.encode(Asked(question=content, by=signer.key_id, signature=signature))


def parse_asked(body: bytes) -> tuple[Asked, KeyQuestion]:
    """Parse a body. Raises KeyRefused (`malformed`) if it is not a question."""
    try:
        asked = from_json(body, Asked)
        question = from_json(asked.question, KeyQuestion)
    except (msgspec.MsgspecError, UnicodeDecodeError):
        raise KeyRefused(
            "malformed", "the request for a key has no valid signature; use the Sluicegate client"
        ) from None
    if not NONCE_CHARS_MIN <= len(question.nonce) <= NONCE_CHARS_MAX:
        raise KeyRefused("malformed", f"the nonce must have {NONCE_CHARS_MIN} to {NONCE_CHARS_MAX} characters")
    return asked, question
