"""A tenant with audit samples (drawn, reviewed, waiting, overdue) and a break-glass period, and helpers for its log."""

from __future__ import annotations

import base64
from typing import Any

import msgspec
import yaml

from sluicegate.processors.reports.audit import AuditReport, build_audit_report
from sluicegate.schemas.events import AuditDrawn, Event, Resolution
from sluicegate.schemas.records import VerdictRef
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.keys.identity import Ed25519Signer
from tests.support.policies.audits import ACTIONS, AUDIT, RULES, begin_epoch, find, run
from tests.support.policies.control import BREAK_GLASS_SETTINGS, send_command
from tests.support.worlds.world import CODEC, OPERATORS, PEOPLE, TENANT, World, policy_files

AGENTS = ("deployer", "reader", "other")
TOPICS = ("job.crm.read", "job.deploy", "job.x", "job.ask.x", "job.pay.bill")
HOSTILE = "<script>alert(1)</script>\x1b[2J\u202e & <b>bold</b>"


def build_audited_files(**extra: str) -> dict[str, str]:
    """A policy with the roles for break-glass. A sample is overdue after a minute."""
    roles = {"rosa": ["incident-commander"], "ken": [], "mia": []}
    people = [
        {"id": name, "name": name, "public_key": base64.b64encode(key.public()).decode(), "roles": roles[name]}
        for name, key in PEOPLE.items()
    ]
    given = {
        "audit-policy.yaml": AUDIT + "  due_sec: 60\n  escalation: leads\n",
        "rules.yaml": RULES,
        "actions.yaml": ACTIONS,
        "reviewers.yaml": yaml.safe_dump({"people": people}),
        "bundle.yaml": yaml.safe_dump(BREAK_GLASS_SETTINGS),
        **extra,
    }
    found = policy_files(**given)
    del found["safety-policy.yaml"]
    return {name: text for name, text in found.items() if text}


def audit_world(**extra: str) -> World:
    """A world with that policy, in its first epoch."""
    world = World(build_audited_files(**extra))
    begin_epoch(world)
    return world


def build_audited_world(jobs: int = 90) -> World:
    """Three agents on five topics: most samples judged, some wrong, some waiting and overdue, two break-glass jobs."""
    world = audit_world()
    taken = []
    for number in range(jobs):
        topic = TOPICS[number % 5]
        payload = b'{"amount":6000}' if number % 10 == 4 else b'{"amount":10}'
        more: dict[str, Any] = {"agent": AGENTS[number % 3], "payload": payload, "succeeded": number % 17 != 3}
        if number % 4:
            more["confidence"] = (0.3, 0.55, 0.72, 0.9, 0.97)[number % 5 - number % 2]
        drawn = run(world, f"j{number}", topic, **more)
        taken += [drawn] if drawn.drawn else []
        world.log.advance(1_000)
    for number, drawn in enumerate(taken):
        if number % 7 != 6:
            choice = ("correct", "correct", "wrong", "correct", "harmful", "correct")[number % 7]
            find(
                world,
                drawn.job_id,
                choice,
                "mia",
                severity=("low", "critical")[number % 2] if choice != "correct" else None,
            )
    world.advance(61)
    world.advance(61)
    use_break_glass(world)
    return world


def use_break_glass(world: World) -> None:
    """Rosa sends `break_glass` for `job.ask.*`. Two jobs run, and the later review denies one of them."""
    send_command(world, "rosa", "break_glass", "topic:job.ask.*", reason="fire", until_ms=world.log.clock_ms + 60_000)
    for name in ("g1", "g2"):
        world.submit(name, "job.ask.now")
        (grant,) = world.grants(name)
        if name == "g1":
            world.decide("g1", "deny", "mia")
        world.start(grant)
        world.finish(grant)


def append_approved_resolution(records: list[Record], approvers: tuple[str, ...] = ()) -> list[Record]:
    """Append an approved resolution with verdicts from `approvers`, which may be empty."""
    place = next(record for record in reversed(records) if isinstance(CODEC.decode_or_none(record.value), Resolution))
    event = CODEC.decode(place.value)
    assert isinstance(event, Resolution)
    verdicts = [
        VerdictRef(
            verdict_id=f"v-{name}",
            approver_id=name,
            verdict="approve",
            decision_ts_ms=1,
            policy_snapshot=event.policy_snapshot,
            job_hash=event.job_hash,
        )
        for name in approvers
    ]
    timed = msgspec.structs.replace(
        event, outcome="approved", verdicts=verdicts, request_id=f"timed-{len(approvers)}", kind="intent"
    )
    return [*records, msgspec.structs.replace(place, value=CODEC.encode(timed), offset=place.offset + 1_000)]


def replace_event_fields(records: list[Record], index: int, **changes: Any) -> list[Record]:
    """Return the records with one event's fields changed. The report must also handle an inconsistent log."""
    event = msgspec.structs.replace(CODEC.decode(records[index].value), **changes)
    record = msgspec.structs.replace(records[index], value=CODEC.encode(event))
    return [*records[:index], record, *records[index + 1 :]]


def find_event_index(records: list[Record], cls: type[Event]) -> int:
    """Return the index of the first event of a class."""
    return next(at for at, record in enumerate(records) if isinstance(CODEC.decode_or_none(record.value), cls))


def build_report_from_log(
    records: list[Record], begins: int = 0, ends: int | None = None, agent: str | None = None
) -> AuditReport:
    """The report on records of the whole tenant."""
    newest = max(record.timestamp_ms for record in records)
    period = (begins, newest + 1 if ends is None else ends)
    return build_audit_report(records, CODEC, TENANT, OPERATORS, period, agent)


def drawn_in(records: list[Record]) -> list[AuditDrawn]:
    """Every draw of the records."""
    events = [CODEC.decode_or_none(record.value) for record in records if record.topic == "agent.audits"]
    return [event for event in events if isinstance(event, AuditDrawn)]


OVERSIGHT = Ed25519Signer("oversight/oversight", b"v" * 32)
