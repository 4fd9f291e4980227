"""A desk's journal as a test writes it, folded at once: people with hours and skills, requests, claims, decisions."""

from __future__ import annotations

import base64
import datetime
from typing import Any

import msgspec

from sluicegate.policies.documents.desk import ContractDocument, ReviewersDocument
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.processors.oversight.service_levels import ServiceLevels
from sluicegate.processors.oversight.staff import Staff
from sluicegate.schemas.events import (
    Alarm,
    Alarmed,
    Cause,
    DutyChanged,
    Event,
    Handled,
    Handling,
    Refused,
    RequestEscalated,
    RequestOpened,
    Resolved,
    VerdictAccepted,
)
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.project_sources import CORPUS

ARTICLE = CORPUS / "article" / "reviewer-ops-contract.json"
CONTRACT = ContractDocument.model_validate(msgspec.json.decode(ARTICLE.read_bytes()))
MIN = 60
BEGAN_MS = int(datetime.datetime(2026, 1, 5, 10, tzinfo=datetime.UTC).timestamp() * 1000)
"""A Monday, ten o'clock."""
OFFICE = {"zone": "UTC", "from": "09:00", "until": "17:00"}


def person(name: str, **overrides: Any) -> dict[str, Any]:
    """An entry of `people`."""
    public = base64.b64encode(Ed25519Signer(f"person/{name}", name.encode().ljust(32)).public()).decode()
    return {"id": name, "name": name.title(), "public_key": public, **overrides}


PEOPLE = [person("fay", skills=["money"]), person("fin", skills=["money"]), person("ole"), person("oda", hours=OFFICE)]
QUEUES: dict[str, Any] = {
    "finance": {"members": ["fay"], "skills": ["money"]},
    "ops": {"members": ["ole", "oda", "fin"], "escalates_to": "leads"},
    "leads": {"members": ["fin"]},
}


def terms(people: Any = None, queues: Any = None, **contract: Any) -> DeskTerms:
    """The terms of the article's contract, with other values of its queue policy where they are given."""
    policy = CONTRACT.approval_queue_policy.model_copy(update=contract)
    reviewers = {"people": PEOPLE if people is None else people, "queues": QUEUES if queues is None else queues}
    return DeskTerms(
        CONTRACT.model_copy(update={"approval_queue_policy": policy}), ReviewersDocument.model_validate(reviewers)
    )


class DeskJournal:
    """Writes events of the desk and folds them."""

    def __init__(self, desk: DeskTerms | None = None) -> None:
        self.terms = terms() if desk is None else desk
        self.levels = ServiceLevels()
        self.events: list[Event] = []
        self.now_ms = BEGAN_MS

    def advance(self, sec: float) -> None:
        """Let time pass."""
        self.now_ms += int(sec * 1000)

    def write(self, cls: Any, index: int | None = None, **fields: Any) -> None:
        """Append an event of the journal; ``index`` is the offset of the input record that it answers."""
        topic = "approval.requests" if index is None else "approval.verdicts"
        cause = Cause(topic=topic, partition=0, offset=len(self.events) if index is None else index)
        seq = len(self.events) + 1
        event = cls(cause=cause, at_ms=self.now_ms, seq=seq, control_offset=0, logic_version=1, **fields)
        self.events.append(event)
        self.levels.apply(event)

    def open(
        self, name: str, queue: str = "ops", lasts_sec: int = 3_600, kind: str = "intent", tier: str = "medium"
    ) -> None:
        """Open a request."""
        self.write(
            RequestOpened,
            request_id=name,
            kind=kind,
            queue=queue,
            job_id=f"job-{name}",
            agent_id="deployer",
            topic="job.x",
            reason="",
            tier=tier,
            expires_at_ms=self.now_ms + lasts_sec * 1000,
        )

    def handle(self, name: str, word: str, by: str, for_sec: int = 300, **overrides: Any) -> None:
        """Somebody does something with a request short of deciding it."""
        fields = {"until_ms": self.now_ms + for_sec * 1000, "queue": self.levels.open[name].queue, **overrides}
        self.write(Handled, request_id=name, job_id="", handling_id="", action=word, by=by, **fields)

    def escalate(self, name: str, queue: str) -> None:
        """Escalate a request."""
        fields: dict[str, Any] = {"kind": "intent", "job_id": "", "agent_id": "", "queue_before": "", "number": 1}
        self.write(RequestEscalated, request_id=name, queue=queue, expires_at_ms=self.now_ms + 3_600_000, **fields)

    def accept_verdict(self, name: str, who: str) -> None:
        """A verdict counts, and the request stays open."""
        fields: dict[str, Any] = {"job_id": "", "verdict_id": "", "verdict": "approve"}
        self.write(VerdictAccepted, request_id=name, approver_id=who, **fields)

    def end(self, name: str, waited_sec: float = 0, by: str | None = "ole", **overrides: Any) -> None:
        """A request ends."""
        fields = {"outcome": "approved", "kind": "intent", "queue": "ops", "job_id": f"job-{name}", **overrides}
        self.write(Resolved, request_id=name, agent_id="deployer", by=by, waited_ms=int(waited_sec * 1000), **fields)

    def duty(self, word: str, who: str, for_sec: int = 900, by: str | None = "person/x", **overrides: Any) -> None:
        """Record a break, a return from a break, or a delegation."""
        until_ms = self.now_ms + for_sec * 1000
        self.write(DutyChanged, duty_id="", action=word, person=who, until_ms=until_ms, by=by, **overrides)

    def answer(self, event: Alarm | Handling, index: int, refused: str | None = None) -> None:
        """Write the desk's answer to an alarm or a move from oversight."""
        if refused is not None:
            subject, ref = ("alarm", event.alarm_id) if isinstance(event, Alarm) else ("move", event.handling_id)
            fields = {"job_id": "", "agent_id": "", "message": "", "incident": False, "authenticated": True}
            self.write(Refused, index, subject=subject, code=refused, ref=ref, **fields)
        elif isinstance(event, Alarm):
            names = ("code", "message", "queue", "measured_sec", "target_sec")
            self.write(Alarmed, index, **{name: getattr(event, name) for name in names})
        else:
            fields = {
                "request_id": event.request_id,
                "handling_id": event.handling_id,
                "action": "move",
                "to": event.to,
            }
            self.write(Handled, index, job_id="", by="oversight/oversight", queue=event.to, **fields)

    @property
    def staff(self) -> Staff:
        """The reviewers who are available now."""
        return Staff(self.terms, self.levels, self.now_ms)
