"""Entries of `agents.yaml` for tests and benchmarks with many agents."""

from __future__ import annotations

import base64
from typing import Any

from sluicegate.streams.keys.identity import Ed25519Signer


def build_agents(count: int, owner: str = "rosa", prefix: str = "claude-code-user") -> list[dict[str, Any]]:
    """Return entries with the ids `PREFIX-00000` and so on. Those with an odd number have an Ed25519 key."""
    return [
        {"id": f"{prefix}-{number:05d}", "owner": owner, "version": "1", "key": _build_key(number)}
        for number in range(count)
    ]


def _build_key(number: int) -> dict[str, str]:
    if number % 2 == 0:
        return {"kind": "hmac"}
    public_key = Ed25519Signer("agent/any", number.to_bytes(32)).public()
    return {"kind": "ed25519", "public_key": base64.b64encode(public_key).decode()}
