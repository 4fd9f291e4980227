"""A tenant whose approvals are signed by people, as a proof needs them."""

from __future__ import annotations

import base64
from collections.abc import Mapping
from typing import Any, Final

import yaml

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.schemas import events as ev
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.worlds.world import PEOPLE, World, policy_files

SIGNERS: Final = {**PEOPLE, "ian": Ed25519Signer("person/ian", b"i" * 32)}
"""Ken and Mia are in finance. Rosa owns the agent, and Ian is an intern."""
FACTS: Final = {"vip": {"path": "vip"}, "account": {"path": "account", "kind": "text"}}


def make_world(rule: dict[str, Any], **documents: Any) -> World:
    return World(build_files(rule, **documents))


def build_files(rule: dict[str, Any], signers: Mapping[str, Ed25519Signer] = SIGNERS, **documents: Any) -> Any:
    people = [
        {"id": name, "name": name.title(), "public_key": base64.b64encode(key.public()).decode()}
        for name, key in signers.items()
    ]
    queues = {
        "finance": {"members": ["ken", "mia", "rosa"], "escalates_to": "helpdesk"},
        "helpdesk": {"members": ["ian"]},
    }
    wire = {"id": "wire", "match": {"topics": ["job.wire.*"]}, "decision": "require_approval", "reason": "money"}
    files = {
        "reviewers.yaml": yaml.safe_dump({"people": people, "queues": queues}),
        "wires.yaml": yaml.safe_dump({"rules": [{**wire, "route": "finance", **rule}]}),
        "actions.yaml": yaml.safe_dump(
            {"actions": [{"topics": ["job.wire.*"], "risk_tags": ["read"], "facts": FACTS}]}
        ),
        **{f"{name}.yaml": yaml.safe_dump(document) for name, document in documents.items()},
    }
    found = policy_files(**files)
    del found["safety-policy.yaml"]
    return found


def send(world: World, person: str, event: ev.Event) -> None:
    world.signed(SIGNERS[person], "approval.verdicts", DEFAULT_DESK, event)
    world.run()
