"""A tenant that encrypts, whose refunds have a lookup and whose mails are reviewed before they are sent."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from sluicegate.grants.lookups import Answer, split_answer
from sluicegate.grants.records import WorkerEvents
from sluicegate.processors.gate.private_facts import restore_private_facts
from sluicegate.schemas.events import ApprovalRequest, Decision, Lookup, LookupAnswer, PrivateFacts
from sluicegate.schemas.payload import edit_payload, hash_payload
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.identity import Signer
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from sluicegate.testing.tenant import WORKERS
from tests.support.worlds.erasure_world import ErasureWorld
from tests.support.worlds.finance_world import FinanceWorld, Json, contract
from tests.support.worlds.world import CODEC

REFUND: Final = "job.shop.refund"
MAIL: Final = "job.shop.mail"
REFUND_ACTION: Final[Json] = {
    "topics": [REFUND],
    "risk_tags": ["money"],
    "lookup": {"amount_usd": "number", "age_days": "number", "is_refunded": "boolean", "tier": "text"},
}
MAIL_ACTION: Final[Json] = {"topics": [MAIL], "outbound": ["subject", "body"]}
GOOD: Final[Json] = {"amount_usd": 45, "age_days": 3, "is_refunded": False, "tier": "basic"}
"""An answer with which `RULES` allow a refund."""


def rule(name: str, decision: str, match: Json | None = None, topic: str = REFUND, **keys: Any) -> Json:
    return {"id": name, "match": {"topics": [topic], **(match or {})}, "decision": decision, **keys}


RULES: Final = [
    rule("twice", "deny", {"is_refunded": True}, message="This order was refunded already."),
    rule("large", "require_approval", {"amount_usd_above": 100}, editable=["order"]),
    rule("old", "require_approval", {"age_days_above": 30}, message="A colleague decides about old orders."),
    rule("vip", "require_approval", {"tier": {"one_of": ["vip"]}}),
    rule("refund", "allow"),
    rule("mail", "allow", topic=MAIL),
]


class LookupWorld(FinanceWorld, ErasureWorld):
    """A `FinanceWorld` with a key store in a folder. ``refund`` and ``mail`` are further keys of its two actions."""

    def __init__(self, folder: Path, refund: Json | None = None, mail: Json | None = None, **documents: Any) -> None:
        self.store = KeyStore(folder / "keystore.db", make=True)
        self.keys = StoreKeyring(self.store, may_create=True)
        actions = {"actions": [REFUND_ACTION | (refund or {}), MAIL_ACTION | (mail or {})]}
        # The key store dates an erasure by the real clock, so the jobs must be in the past.
        super().__init__(
            "2026-10-01T10:00+01:00", **{"actions": actions, "rules": RULES, "contract": contract()} | documents
        )

    def activate(self, files: dict[str, str], **settings: Any) -> None:
        super().activate(files, **{"sealing": AES_256_GCM} | settings)

    def send(self, topic: str, payload: Json, **fields: Any) -> str:
        self.jobs.append(job_id := self.new_id("job"))
        self.submit(job_id, topic, json.dumps(payload).encode(), confidence=1.0, **fields)
        return job_id

    def refund(self, answer: Json | None = GOOD, **fields: Any) -> str:
        """Submit a refund, and answer its lookup unless ``answer`` is None."""
        job_id = self.send(REFUND, {"order": f"o-{len(self.jobs)}"}, **fields)
        if answer is not None:
            self.answer(job_id, answer)
        return job_id

    def mail(self, body: Any, **fields: Any) -> str:
        return self.send(MAIL, {"to": "ann@example.com", "subject": "Your order", "body": body}, **fields)

    def questions(self, job_id: str, scanner: str = "") -> list[Lookup]:
        asked = (event for _, event in self.read_by_type(Lookup))
        return [lookup for lookup in asked if (lookup.job_id, lookup.scanner) == (job_id, scanner)]

    def build_answer(self, job_id: str, value: Any, scanner: str = "") -> LookupAnswer:
        """Return what a worker would write if its function returned this value, or made this `Answer`."""
        question = self.questions(job_id, scanner)[-1]
        answer = value if isinstance(value, Answer) else split_answer(question, value)
        event = CODEC.decode(WorkerEvents(CODEC, "w1", self.keys).build_lookup_answer(question, answer).value)
        assert isinstance(event, LookupAnswer)
        return event

    def answer(self, job_id: str, value: Any, scanner: str = "", signer: Signer = WORKERS, **changes: Any) -> None:
        event = replace(self.build_answer(job_id, value, scanner), **changes)
        topic = "job.starts" if self.questions(job_id, scanner)[-1].output_hash else "job.intents"
        self.signed(signer, topic, event.agent_id, event)
        self.run()

    def edit(self, job_id: str, person: str = "carl", **values: Any) -> None:
        request = self.request(job_id)
        changed = edit_payload(*self.keys.open(request.payload), values, request.request_id)
        assert not isinstance(changed, str)
        edits = self.keys.seal(json.dumps(values).encode(), bytes(16), request.payload.key_id, "edit")
        self.decide(job_id, "approve", person, edited=sorted(values), edits=edits, edited_sha256=hash_payload(*changed))

    def requests(self, job_id: str) -> list[ApprovalRequest]:
        return [one for one in self.events("approval.requests", ApprovalRequest) if one.job_id == job_id]

    def decision(self, job_id: str) -> Decision:
        """Return a job's last decision, with its private facts."""
        public = super().decision(job_id)
        private = (one for one in self.events("job.facts", PrivateFacts) if one.cause == public.cause)
        return restore_private_facts(public, next(private, None))

    def rule_ids(self, job_id: str) -> list[str]:
        return [one.id for one in self.decision(job_id).rules]

    def records(self) -> list[Record]:
        pools = [pool for pool in self.policy.pools if pool not in ("default", "agent-itself")]
        return [*super().records(), *(record for pool in pools for record in self.log.records(f"job.grants.{pool}"))]
