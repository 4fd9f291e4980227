"""A world that seals, an operator who erases in it, and a job in each of its phases."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import msgspec
import yaml

from sluicegate.processors.keys.erased_requests import ErasedRequestFinder
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.events import Held, Quarantined, Refused, Result
from sluicegate.schemas.sealing import AES_256_GCM
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.store import KeyStore, StoreKeyring
from sluicegate.streams.views.requests import RequestsView
from tests.support.worlds.world import CODEC, TENANT, World, policy_files

SSN = "536-90-4399"
TOKEN = "ghp_" + "a1B2c3D4e5F6g7H8i9J0k1L2m3N4o5P6q7R8"
RULES = {
    "rules": [
        {"id": "storm", "match": {"topics": ["job.*"], "retry_count_above": 5}, "decision": "deny", "reason": "storm"},
        {"id": "odd", "match": {"topics": ["job.*"], "anomaly_score_above": 0.99}, "decision": "deny", "reason": "odd"},
        {
            "id": "sum",
            "match": {"topics": ["job.pay.*"], "amount_usd_24h_above": 5000},
            "decision": "deny",
            "reason": "too much in a day",
        },
        {
            "id": "too-much",
            "match": {"topics": ["job.pay.*"], "amount_usd_above": 900},
            "decision": "deny",
            "reason": "too much",
        },
        {"id": "final", "match": {"topics": ["job.pay.*"], "final": True}, "decision": "deny", "reason": "it is final"},
        {
            "id": "paid",
            "match": {"topics": ["job.pay.*"]},
            "decision": "require_approval",
            "reason": "a person decides",
            "editable": ["amount"],
        },
    ]
}
SCHEMA = {"type": "object", "properties": {"amount": {"type": "number"}}}
ACTIONS = {
    "actions": [
        {
            "topics": ["job.pay.*"],
            "risk_tags": ["money"],
            "facts": {"amount_usd": "amount", "final": "final"},
            "target": "to",
            "payload_schema": SCHEMA,
        }
    ]
}
FILES = {"pay.yaml": yaml.safe_dump(RULES), "actions.yaml": yaml.safe_dump(ACTIONS)}


class ErasureWorld(World):
    """A world that seals, and an operator who erases."""

    store: KeyStore

    def erase(self, job: str = "", *, agent: str = "", said: bool = True) -> None:
        """Delete the keys, then write the `erase` command if `said` is true."""
        if job:
            self.store.erase_job(TENANT, None, job, "asked to", "operator/olga")
        else:
            self.store.erase_agent(TENANT, agent, "asked to", "operator/olga")
        if said:
            self.command("erase", f"job:{job}" if job else f"agent:{agent}", reason="asked to")


def report_erased_requests(world: World) -> None:
    """Do what the key service does after an erasure, and let the steps answer."""
    view = RequestsView("key_ids")
    for record in (*world.log.records("approval.requests"), *world.log.records("approval.events")):
        view.apply(CODEC.decode(record.value), record.timestamp_ms)
    finder = ErasedRequestFinder(
        world.keys.leaf, lambda event: world.write_unsigned("approval.requests", "desk", event)
    )
    finder.check([state.request for state in view.open_requests.values() if state.request], "", world.log.clock_ms)
    world.run()


def make_erasure_world(folder: Path, **action: Any) -> ErasureWorld:
    """A world whose key store is in a folder. ``action`` are further keys of its one action."""

    class Sealing(ErasureWorld):
        store = KeyStore(folder / "keystore.db", make=True)
        keys = StoreKeyring(store, may_create=True)

    actions = yaml.safe_dump({"actions": [{**ACTIONS["actions"][0], **action}]})
    return Sealing(policy_files(**{**FILES, "actions.yaml": actions}), sealing=AES_256_GCM)


def pay(world: ErasureWorld, job_id: str = "j1", **payload: Any) -> None:
    world.submit(job_id, "job.pay.out", json.dumps({"amount": 100, "to": "c-1", "final": False, **payload}).encode())


def make_held_job(world: ErasureWorld) -> None:
    world.command("pause", "agent:deployer")
    pay(world)
    assert world.last("job.decisions", Held).job_id == "j1"


def make_waiting_job(world: ErasureWorld) -> None:
    pay(world)
    assert world.request("j1").kind == "intent"


def make_granted_job(world: ErasureWorld) -> None:
    pay(world)
    world.decide("j1", "approve")
    assert world.grants("j1")


def make_quarantined_job(world: ErasureWorld) -> None:
    make_granted_job(world)
    finish(world, {"token": TOKEN, "ssn": SSN})
    assert world.last("job.results", Quarantined).job_id == "j1"


def make_finished_job(world: ErasureWorld) -> None:
    make_granted_job(world)
    finish(world, {"ssn": SSN, "ok": True})
    assert world.last("job.results", Result).output_safety_decision == "REDACT"


def finish(world: ErasureWorld, value: Any, job_id: str = "j1") -> None:
    grant = world.grants(job_id)[-1]
    world.start(grant)
    world.finish(grant, json.dumps(value).encode())


def breached(world: ErasureWorld) -> None:
    make_granted_job(world)
    grant = world.grants("j1")[-1]
    world.start(grant)
    world.finish(grant, b'{"ok":true}', breached=["network_allowlist"])
    assert world.last("job.results", Quarantined).rule == "breach"


PHASES = (make_held_job, make_waiting_job, make_granted_job, make_quarantined_job, make_finished_job)


def incidents(world: ErasureWorld) -> list[Any]:
    return [
        event
        for topic in ("job.decisions", "job.results")
        for event in world.events(topic, Refused)
        if event.incident or event.code == "step_failed"
    ]


def verify_with_changed_event(world: ErasureWorld, cls: type[Any], change: Callable[[Any], Any]) -> VerifyReport:
    """Run `verify` on the log with the last event of a class altered by `change`."""
    records: list[Record] = []
    for record in world.records():
        event = CODEC.decode_or_none(record.value)
        if isinstance(event, cls) and not isinstance(event, Refused):
            records.append(record)
    last = records[-1]
    altered = msgspec.structs.replace(last, value=CODEC.encode(change(CODEC.decode(last.value))))
    assert altered.value != last.value
    return world.verify([altered if record is last else record for record in world.records()])
