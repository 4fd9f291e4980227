"""Entries of `agents.yaml` for tests and benchmarks with many agents."""

from __future__ import annotations

import base64
from collections.abc import Iterable, Mapping
from typing import Any

import yaml

from sluicegate.policies.authoring.edits import format_item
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


def with_agents(texts: Mapping[str, str], agents: Iterable[dict[str, Any]]) -> dict[str, str]:
    """Return policy files with these agents after those that their `agents.yaml` lists."""
    entries = [*yaml.safe_load(texts["agents.yaml"])["agents"], *agents]
    return {**texts, "agents.yaml": "agents:\n" + "".join(map(format_item, entries))}
