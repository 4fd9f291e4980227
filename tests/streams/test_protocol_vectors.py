"""The test vectors of docs/reference/protocol.md are what our own code computes."""

from __future__ import annotations

import json
from typing import Any

from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.payload import job_hash, join_framed
from sluicegate.schemas.sealing import seal_with
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.keys.identity import Ed25519Signer, HmacKey, build_signed_message
from sluicegate.streams.keys.request import build_request_message
from tests.support.project_sources import ROOT


def compute_vectors(given: dict[str, Any]) -> dict[str, Any]:
    secret, salt, payload = bytes.fromhex(given["secret"]), bytes.fromhex(given["salt"]), given["payload"].encode()
    agent, person = HmacKey("agent/bot", secret), Ed25519Signer("person/ken", secret)
    key_id = job_key("acme", "bot", given["issued_at_ms"], given["job_id"]).text
    sealed = seal_with(secret, payload, salt, key_id)

    def sign(signer: HmacKey | Ed25519Signer, topic: str, key: bytes) -> str:
        message = build_signed_message(topic, signer.key_id, "r1", given["issued_at_ms"], key, b"value")
        return signer.sign(message).hex()

    return {
        "framed": join_framed(b"ab", b"", b"c").hex(),
        "job_hash": job_hash(payload, given["topic"], "bot", given["risk_tags"], salt),
        "key_id": key_id,
        "nonce": sealed.nonce.hex(),
        "sealed": sealed.content.hex(),
        "agent_signature": sign(agent, "acme.job.intents", b"bot"),
        "person_signature": sign(person, "acme.approval.verdicts", b"desk"),
        "question_signature": agent.sign(build_request_message(agent.key_id, b"{}")).hex(),
        "partition": choose_partition(b"bot", 12),
    }


def test_the_vectors_are_right() -> None:
    """A change of any of them breaks every client in another language."""
    block = (ROOT / "docs/reference/protocol.md").read_text().partition("## Test vectors")[2].split("```")[1]
    vectors = json.loads(block.removeprefix("json"))
    assert vectors["expected"] == compute_vectors(vectors["given"])
