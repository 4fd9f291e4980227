"""A tenant with clerks, managers, a treasury and a board, for tests of who approves what."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Any, Final

from sluicegate.schemas.events import Decision
from sluicegate.testing.tenant import bundle_for_tests, person_key
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import World

PAY: Final = "job.pay"
THURSDAY: Final = "2027-01-07T10:00+01:00"
OFFICE: Final = {"zone": "Europe/Berlin", "from": "09:00", "until": "17:00"}
TEAMS: Final = {"clerks": ["carl", "cleo"], "managers": ["mona"], "treasury": ["tess", "tom"], "board": ["bea", "bob"]}
AMOUNT: Final = {"path": "amount", "currency_path": "currency"}
ALLOW: Final = {"id": "rest", "match": {"topics": [PAY]}, "decision": "allow"}
Json = dict[str, Any]


def ask(name: str, match: Json | None = None, **keys: Any) -> Json:
    """A rule that holds payments."""
    return {"id": name, "match": {"topics": [PAY], **(match or {})}, "decision": "require_approval", **keys}


def staff(teams: dict[str, list[str]] = TEAMS, *, escalates: bool = False, **people: Json) -> Json:
    """A `reviewers.yaml`. ``people`` has further keys of some people."""
    queues: Json = {name: {"members": [*members]} for name, members in teams.items()}
    for name in queues.keys() - {"board"} if escalates else ():
        queues[name]["escalates_to"] = "board"
    names = sorted({name for members in teams.values() for name in members})
    return {"people": [{"id": name, "name": name, **people.get(name, {})} for name in names], "queues": queues}


def contract(*routes: tuple[Json, str], default: str = "clerks") -> Json:
    entries = [{"match": match, "queue": queue} for match, queue in routes]
    return {"approval_queue_policy": {}, "routes": entries, "routing": {"default": default}}


def to_files(documents: Json) -> dict[str, str]:
    """Complete a policy. A list is a layer of rules."""
    action = {"topics": [PAY], "risk_tags": ["money"], "facts": {"amount_usd": AMOUNT}}
    whole: Json = {"actions": {"actions": [action], "exchange_rates": {"EUR": 2}}, "reviewers": staff()} | documents
    return {f"{name}.yaml": json.dumps({"rules": one} if isinstance(one, list) else one) for name, one in whole.items()}


def add_keys(documents: Json) -> dict[str, str]:
    bundle = bundle_for_tests(tuple(sorted(to_files(documents).items())), ("deployer", "other"), ())
    return {name: json.dumps(document) for name, document in bundle.documents.items()}


class FinanceWorld(World):
    """A world at the time ``now``, whose policy is `to_files` of these documents."""

    def __init__(self, now: str = THURSDAY, **documents: Any) -> None:
        super().__init__(add_keys(documents))
        self.documents = documents
        self.jobs: list[str] = []
        self.log.advance(int(datetime.fromisoformat(now).timestamp() * 1000) - self.log.clock_ms)

    def change(self, **documents: Any) -> None:
        """Publish the policy with these documents replaced, and let the desk notice."""
        self.documents = self.documents | documents
        self.activate(add_keys(self.documents))
        self.advance_ms(2_000)

    def rename(self, old: str, new: str) -> None:
        self.change(**json.loads(json.dumps({"reviewers": staff()} | self.documents).replace(old, new)))

    def wait(self, hours: float) -> None:
        self.advance_ms(int(hours * 3_600_000))

    def pay(self, amount: Any, currency: str = "USD", confidence: float | None = 1.0, **fields: Any) -> str:
        self.jobs.append(job_id := self.new_id("job"))
        payload = json.dumps({"amount": amount, "currency": currency}).encode()
        self.submit(job_id, PAY, payload, confidence=confidence, **fields)
        return job_id

    def decide(self, job_id: str, word: Any, person: str = "carl", **changes: Any) -> None:
        verdict = self.verdict(job_id, word, person, **changes)
        self.signed(person_key(person), "approval.verdicts", verdict.desk, verdict)
        self.run()

    def approve(self, job_id: str, *people: str) -> list[int]:
        """Let these people try to approve, and return how many grants the job has after each."""
        counts = []
        for person in people:
            self.decide(job_id, "approve", person)
            counts.append(len(self.grants(job_id)))
        return counts

    def decision(self, job_id: str) -> Decision:
        return [one for one in self.events("job.decisions", Decision) if one.job_id == job_id][-1]

    def fact(self, job_id: str, name: str) -> float | None:
        return next(fact.value for fact in self.decision(job_id).facts if fact.name == name)

    def list_proof_faults(self) -> list[str]:
        signed = SignedLog(self)
        faults = [fault for job_id in self.jobs for fault in signed.check(job_id).faults]
        signed.close()
        return faults

    def check_evidence(self) -> None:
        assert self.log.records("dead.letters") == []
        faults = [*self.verify().faults, *self.list_proof_faults()]
        assert not faults, faults
