"""A desk with the article's reviewer contract, queues and people; tests act as requester and reviewer."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from typing import Any, Final

import yaml

from sluicegate.schemas.events import (
    Alarm,
    ApprovalRequest,
    Duty,
    DutyAction,
    Event,
    Handling,
    HandlingAction,
    Refused,
    Resolution,
    RuleRef,
    Sealed,
    Verdict,
    Viewed,
)
from sluicegate.streams.keys.identity import Ed25519Signer, Ed25519Verifier
from tests.support.worlds.world import ARTICLE, OPERATORS, TENANT, World

NAMES: Final = ("ann", "bob", "cleo", "dan", "eva", "fay")
SIGNERS: Final = {name: Ed25519Signer(f"person/{name}", name[0].encode() * 32) for name in NAMES}
OVERSIGHT: Final = Ed25519Signer("oversight/oversight", b"v" * 32)
MONITOR: Final = Ed25519Signer("monitor/model", b"w" * 32)
RULE: Final = RuleRef(layer="safety", id="hold", content_hash="ab", decision="REQUIRE_APPROVAL", reason="held")
HOUR_SEC: Final = 3600
CONTRACT: Final = json.loads((ARTICLE / "reviewer-ops-contract.json").read_text())
"""Verbatim, as the article has it."""


def people(**changes: Mapping[str, Any]) -> dict[str, Any]:
    """Six people in three queues and one above them; ``changes`` are by name of the person."""
    queues = {
        "ops-approvers": {"members": ["ann", "bob", "cleo"], "escalates_to": "leads"},
        "finance-approvers": {"members": ["bob", "dan"], "escalates_to": "leads", "skills": ["money"]},
        "security-approvers": {"members": ["cleo", "dan"], "escalates_to": "leads"},
        "leads": {"members": ["eva", "fay"]},
    }
    entries = [
        {
            "id": name,
            "name": name.title(),
            "public_key": base64.b64encode(signer.public()).decode(),
            "roles": ["lead"] if name in ("eva", "fay") else ["approver"],
            "skills": ["money"] if name in ("bob", "dan", "eva") else [],
            **changes.get(name, {}),
        }
        for name, signer in SIGNERS.items()
    ]
    return {"people": entries, "queues": queues}


def contract_with(contract: dict[str, Any], **changes: Any) -> dict[str, Any]:
    """The contract with other values, None for a line that is left out; names are unique in it."""
    document: dict[str, Any] = json.loads(json.dumps(contract))
    for name, value in changes.items():
        section = next((item for item in document.values() if name in item), document["fatigue_controls"])
        if value is None:
            del section[name]
        else:
            section[name] = value
    return document


class Desk(World):
    """Requests are written to the desk directly, as the gate would."""

    trusted: Mapping[str, Ed25519Verifier] = {
        **OPERATORS,
        **{signer.key_id: Ed25519Verifier(signer.public()) for signer in (OVERSIGHT, MONITOR)},
    }

    def __init__(self, contract: dict[str, Any] | None = None, reviewers: dict[str, Any] | None = None) -> None:
        files = {
            "agents.yaml": yaml.safe_dump({"agents": []}),
            "reviewers.yaml": json.dumps(reviewers or people()),
            "contract.json": json.dumps(CONTRACT if contract is None else contract),
        }
        super().__init__(files)
        self.files = files
        self.asked: dict[str, ApprovalRequest] = {}

    def open_request(self, request_id: str = "r1", **fields: Any) -> ApprovalRequest:
        """A request that the gate would write now; due in an hour."""
        known: dict[str, Any] = {
            "kind": "intent",
            "origin": "gate",
            "queue": "ops-approvers",
            "topic": "job.crm.update",
            "tier": "medium",
            "due_sec": HOUR_SEC,
            "rules": [RULE],
            **fields,
        }
        request = ApprovalRequest(
            request_id=request_id,
            reply_key="deployer",
            tenant=TENANT,
            desk="desk",
            job_id=f"job-{request_id}",
            agent_id="deployer",
            agent_version="1",
            payload=Sealed(algorithm="none", key_id="", nonce=b"", content=b"{}"),
            job_hash="f" * 64,
            reason="held",
            policy_snapshot="v1:abc123",
            policy_digest="a" * 64,
            attempt=0,
            created_at_ms=self.log.clock_ms,
            expires_at_ms=self.log.clock_ms + known.pop("due_sec") * 1000,
            **known,
        )
        self.asked[request_id] = request
        self.write_unsigned("approval.requests", "desk", request)
        self.run()
        return request

    def signer(self, person: str) -> Ed25519Signer:
        """What a person signs with."""
        return SIGNERS[person]

    def send(self, signer: Ed25519Signer, event: Event) -> None:
        """Write a signed event to the desk's input topic."""
        self.signed(signer, "approval.verdicts", "desk", event)

    def send_verdict(self, request_id: str, word: Any, person: str, **changes: Any) -> str | None:
        """Send a verdict with complete evidence. Return its refusal code, or None if it is accepted."""
        asked = self.asked.get(request_id) or next(iter(self.asked.values()))
        fields: dict[str, Any] = {
            "approver_id": person,
            "policy_snapshot": asked.policy_snapshot,
            "job_hash": asked.job_hash,
            "decision_ts_ms": self.log.clock_ms,
            "reason": "because",
            **changes,
        }
        verdict = Verdict(verdict_id=self.new_id("verdict"), request_id=request_id, desk="desk", verdict=word, **fields)
        return self._answer(self.signer(person), verdict)

    def send_handling(self, word: HandlingAction, request_id: str, person: str, **fields: Any) -> str | None:
        """Send a person's handling action. Return its refusal code, or None if it is accepted."""
        handling = Handling(
            handling_id=self.new_id("handling"), request_id=request_id, desk="desk", action=word, **fields
        )
        return self._answer(self.signer(person), handling)

    def send_program_handling(
        self, signer: Ed25519Signer, word: HandlingAction, request_id: str, **fields: Any
    ) -> str | None:
        """Handling by oversight or a monitor."""
        handling = Handling(
            handling_id=self.new_id("handling"), request_id=request_id, desk="desk", action=word, **fields
        )
        return self._answer(signer, handling)

    def duty(self, word: DutyAction, person: str, by: str | None = None, **fields: Any) -> str | None:
        """Send a change of a person's duty."""
        event = Duty(duty_id=self.new_id("duty"), desk="desk", action=word, person=person, **fields)
        return self._answer(self.signer(by or person), event)

    def view(self, request_id: str, person: str) -> str | None:
        """Send a person's request to see masked content."""
        event = Viewed(view_id=self.new_id("view"), request_id=request_id, desk="desk", approver_id=person)
        return self._answer(self.signer(person), event)

    def alarm(self, signer: Ed25519Signer = OVERSIGHT, **fields: Any) -> str | None:
        """Send an alarm from oversight."""
        event = Alarm(alarm_id=self.new_id("alarm"), desk="desk", code="median_wait", message="waits grow", **fields)
        return self._answer(signer, event)

    def _answer(self, signer: Ed25519Signer, event: Event) -> str | None:
        before = len(self.events("approval.events", Refused))
        self.send(signer, event)
        self.run()
        refused = self.events("approval.events", Refused)[before:]
        return refused[0].code if refused else None

    def resolution(self, request_id: str = "r1") -> Resolution | None:
        """How a request ended; None while it is open."""
        resolutions = [
            event for event in self.events("approval.resolutions", Resolution) if event.request_id == request_id
        ]
        assert len(resolutions) <= 1, f"{request_id} ended {len(resolutions)} times"
        return resolutions[0] if resolutions else None

    def outcome(self, request_id: str = "r1") -> str | None:
        """Return the request's outcome, or None while it is open."""
        resolution = self.resolution(request_id)
        return None if resolution is None else resolution.outcome
