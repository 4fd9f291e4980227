"""A world whose agent serves several end users, who are claimed, have a token, or are signed by a front end."""

from __future__ import annotations

import base64
from typing import Any, Final, Self

import jwt
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from msgspec.structs import replace

from sluicegate.schemas.end_users import NO_USER, EndUser
from sluicegate.schemas.events import Event, Intent, Trigger
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.identity import (
    API_PRINCIPAL,
    Ed25519Signer,
    Ed25519Verifier,
    Signer,
    countersign,
    sign_record,
)
from tests.support.worlds.permit_world import PermitWorld
from tests.support.worlds.world import CODEC, OPERATORS

API: Final = Ed25519Signer(API_PRINCIPAL, b"p" * 32)
TRUSTED: Final = {**OPERATORS, API.key_id: Ed25519Verifier(API.public())}
FRONT_END: Final = Ed25519PrivateKey.from_private_bytes(b"f" * 32)
BUNDLE: Final = f"front_ends: {{chat: '{base64.b64encode(FRONT_END.public_key().public_bytes_raw()).decode()}'}}"
ANN: Final = EndUser("ann", "token")
BOB: Final = EndUser("bob", "token")


def sign_user(user: str | None, key: Ed25519PrivateKey = FRONT_END, **changes: Any) -> str:
    """Return a signed request that names a user in the conversation `room`."""
    claims = {"user": user, "request": "Pay my fee", "aud": "deployer", "sub": "room", "exp": 2**33}
    return jwt.encode(claims | changes, key, "EdDSA")


class UserWorld(PermitWorld):
    """Writes each intent and trigger for ``user``. If that user is authenticated, ``voucher`` signs the record too."""

    trusted = TRUSTED
    user = NO_USER
    voucher: Signer | None = API

    def acting_for(self, user: EndUser) -> Self:
        self.user = user
        return self

    def signed(self, signer: Signer, topic: str, key: str, event: Event, **options: Any) -> Record:
        if self.user == NO_USER or not isinstance(event, (Intent, Trigger)):
            return super().signed(signer, topic, key, event, **options)
        value = CODEC.encode(replace(event, on_behalf_of=self.user.id, user_source=self.user.source))
        headers = sign_record(signer, topic, self.new_id("record"), self.log.clock_ms, key.encode(), value)
        if self.user.is_authenticated and self.voucher is not None:
            headers = countersign(self.voucher, headers, topic, key.encode(), value)
        return self.log.produce(topic, key.encode(), value, headers)
