"""Read the token with which a front end vouches for an end user, and for what that user has asked. Pure.

The token is a JWT (RFC 7519) signed with Ed25519 (RFC 8037). Its claims are `request`, optionally `user`, the agent as
`aud`, the conversation's id as `sub`, and `exp`. JWT libraries read the clock, which a step may not.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Iterable, Mapping
from typing import Any, Final

INVALID_USER: Final = (
    "the signed request names a user, but it has expired, is for another agent, conversation or user, "
    "or is not signed by one of the policy's `front_ends`; get a new one from the front end"
)
_SIGNATURE_ALGORITHMS: Final = ("EdDSA", "Ed25519")


def peek_user(token: str) -> str | None:
    """Return the user that a token names, without verifying the token; None if it names nobody."""
    return peek_claim(token, "user")


def peek_claim(token: str, name: str) -> str | None:
    """Return one claim of a token as text, without verifying the token; None if it has no such claim."""
    try:
        claim = json.loads(_decode_base64(token.split(".")[1]))[name]
    except (LookupError, TypeError, ValueError, RecursionError):
        return None
    return None if claim is None else str(claim)


def verify_claims(
    token: str, public_keys: Iterable[bytes], agent_id: str, conversation_id: str | None, at_ms: int | None
) -> Mapping[str, Any]:
    """Return the claims of a token; empty unless it is valid for this agent and conversation.

    ``at_ms`` is the time in ms since the epoch. With None, an expired token is accepted.
    """
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    message, _, signature = token.rpartition(".")
    for public_key in public_keys:
        try:
            Ed25519PublicKey.from_public_bytes(public_key).verify(_decode_base64(signature), message.encode())
            header, claims = (json.loads(_decode_base64(part)) for part in message.split("."))
        except (InvalidSignature, ValueError, RecursionError):
            continue
        if not isinstance(header, Mapping) or not isinstance(claims, Mapping):
            continue
        if header.get("alg") not in _SIGNATURE_ALGORITHMS:
            continue
        audience = claims.get("aud")
        begins_sec, expires_sec = claims.get("nbf", 0), claims.get("exp")
        is_for_agent = agent_id in (audience if isinstance(audience, list) else [audience])
        is_current = (
            isinstance(begins_sec, int | float)
            and isinstance(expires_sec, int | float)
            and (at_ms is None or begins_sec * 1000 <= at_ms < expires_sec * 1000)
        )
        is_for_conversation = conversation_id is not None and claims.get("sub") == conversation_id
        if is_for_agent and is_for_conversation and is_current:
            return claims
    return {}


def _decode_base64(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))
