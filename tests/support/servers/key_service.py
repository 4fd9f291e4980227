"""The key service over real HTTP, with a real store and the signers who ask it for keys."""

from __future__ import annotations

import http.client
import json
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from sluicegate.processors.keys.grounds import Readable
from sluicegate.processors.keys.ledger import KeyManager
from sluicegate.processors.keys.service import KeyResponder, KeyService
from sluicegate.schemas.key_ids import job_key, to_job_key_id
from sluicegate.schemas.payload import SALT_BYTES
from sluicegate.streams.keys.client import KeyClient
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier, HmacKey, Signer, Verifier
from sluicegate.streams.keys.keyrings import ServiceKeyring
from sluicegate.streams.keys.request import (
    KeyRequest,
    generate_nonce,
    sign_request,
)
from sluicegate.streams.keys.store import KeyStore
from sluicegate.streams.keys.vouchers import make_voucher
from tests.support.worlds.key_log import MemoryKeyLog

TENANT, SALT = "default", bytes(SALT_BYTES)
VOUCHER_KEY = b"v" * 32
SUPPORT, OPS = HmacKey("agent/support", b"s" * 32), Ed25519Signer("agent/ops", b"o" * 32)
ROSA, KEN = Ed25519Signer("person/rosa", b"r" * 32), Ed25519Signer("person/ken", b"k" * 32)
POOL, MONITOR = Ed25519Signer("pool/default", b"p" * 32), Ed25519Signer("monitor/mo", b"m" * 32)
SERVICES = {
    name: HmacKey(f"{name}/{name}", name.encode() * 8)
    for name in "gate outputs workflows auditor operator desk".split()
} | {"api": HmacKey("pool/agent-itself#api", b"d" * 32), "on call": HmacKey("operator/ida#ida", b"i" * 32)}
VERIFIERS: dict[str, Verifier] = {
    SUPPORT.key_id: SUPPORT,
    **{signer.key_id: signer for signer in SERVICES.values()},
    **{signer.key_id: Ed25519Verifier(signer.public()) for signer in (OPS, ROSA, KEN, POOL, MONITOR)},
}


def now_ms() -> int:
    return time.time_ns() // 1_000_000


def key_of(job_id: str, agent: str = "support", at_ms: int = 0, tenant: str = TENANT) -> str:
    return job_key(tenant, agent, at_ms or now_ms(), job_id).text


def voucher_for(key_id: str, pool: str = "default") -> str:
    return make_voucher(VOUCHER_KEY, pool, to_job_key_id(key_id))


class KeyServiceWorld:
    """A key store, a key service that serves it, and the desk's state as the service sees it."""

    def __init__(self, run_dir: Path) -> None:
        self.store = KeyStore(run_dir / "keystore.db", make=True)
        self.viewed: set[tuple[str, str]] = set()
        self.carried: dict[str, set[str]] = {}
        self.outsiders: set[str] = set()
        """The key ids of the people who may read no request."""
        self.ahead_ms = 0
        self.seed_holders: set[str] = set()
        self.log = MemoryKeyLog([])
        self.manager = KeyManager(self.store, self.log, TENANT, b"m" * 32)
        self.answers = KeyResponder(
            self.manager,
            TENANT,
            VERIFIERS.get,
            lambda request_id, person_id: (request_id, person_id) in self.viewed,
            lambda request_id: self.carried.get(request_id, ()),
            lambda: now_ms() + self.ahead_ms,
            lambda agent_id: agent_id in self.seed_holders,
            check_grounds=lambda by, _: Readable({} if by in self.outsiders else self.carried),
            voucher_key=VOUCHER_KEY,
        )
        self.service = KeyService(self.answers, run_dir)
        self.service.start()

    def keyring(self, signer: Signer, **overrides: Any) -> ServiceKeyring:
        return ServiceKeyring(KeyClient(lambda: self.service.endpoint, signer, TENANT), **overrides)

    def post(self, body: bytes, path: str = "/key", method: str = "POST", **headers: str) -> tuple[int, dict[str, Any]]:
        """Send raw bytes to the service and return the status and the JSON body."""
        connection = http.client.HTTPConnection(self.service.endpoint.removeprefix("http://"), timeout=10)
        connection.request(method, path, body, headers)
        answer = connection.getresponse()
        content = answer.read()
        connection.close()
        return answer.status, json.loads(content) if content.startswith(b"{") else {}

    def code(self, signer: Signer, key_id: str, **fields: Any) -> str:
        """Request a key and return the refusal code, or `given`."""
        _, found = self.post(sign_request(signer, build_key_request(key_id, **fields)))
        return "given" if "key" in found else str(found["code"])


def build_key_request(key_id: str, **fields: Any) -> KeyRequest:
    known: dict[str, Any] = {"tenant": TENANT, "issued_at_ms": now_ms() + 1, "nonce": generate_nonce()}
    return KeyRequest(key_id=key_id, **{**known, **fields})


@pytest.fixture
def world(tmp_path: Path) -> Iterator[KeyServiceWorld]:
    world = KeyServiceWorld(tmp_path / "run")
    yield world
    world.service.stop()
    world.store.close()
