"""Tenants in memory whose logs verify, and together have every event class. A release records them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

from sluicegate.schemas import events as ev
from sluicegate.schemas.key_ids import job_digits, to_month
from sluicegate.streams.contract.topics import COMMANDS, KEY_EVENTS, KEY_ISSUES, NOTICES
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.streams.keys.identity import Ed25519Verifier
from tests.support.policies.questions import answer
from tests.support.releases.next_version import NEXT_SECRET
from tests.support.worlds.desk_world import OVERSIGHT
from tests.support.worlds.erasure_world import FILES, SSN, TOKEN, report_erased_requests
from tests.support.worlds.every_event import build_worlds
from tests.support.worlds.renewal_world import RenewalWorld
from tests.support.worlds.world import PEOPLE, World, ids, policy_files

NAMES = (
    *("", "leak", "levels", "second_review", "", "workflow", "done_before", "edit", "lost_attempt", "permit"),
    *("login", "audit", "calls", "probes"),
    *("recalled", "corrected", "lookups"),
)
"""Of `build_worlds`. Those without a name write in the place of a step, so their logs do not verify."""


class WatchedWorld(RenewalWorld):
    """Oversight may write, too."""

    trusted = {**RenewalWorld.trusted, OVERSIGHT.key_id: Ed25519Verifier(OVERSIGHT.public())}  # noqa: RUF012


def build_released_worlds() -> Iterator[tuple[str, World]]:
    yield from ((name, world) for name, world in zip(NAMES, build_worlds(), strict=True) if name)
    world = WatchedWorld(policy_files(**FILES))
    for add in (add_review, add_reports, add_outputs, add_erasure, add_commands):
        add(world)
    yield "encrypted", world


def add_review(world: WatchedWorld) -> None:
    world.submit("asked", "job.deploy.web")
    request = world.request("asked")
    month = to_month(world.log.clock_ms)
    world.write_unsigned(KEY_EVENTS, "deployer", ev.KeysMade(agent_id="deployer", month=month, made_at_ms=1))
    issued = ev.KeyIssued(agent_id="deployer", request_id=request.request_id, person="ken", records_looks=False)
    world.write_unsigned(KEY_ISSUES, "deployer", issued)
    viewed = ev.TraceViewed(agent_id="deployer", request_id="", person="ken", jobs=["job:deployer/asked"], nonce="n")
    world.write_unsigned(KEY_ISSUES, "deployer", viewed)
    notice = ev.Notice(
        notice_id="n",
        channel="ops",
        subject="opened",
        status="sent",
        attempt=1,
        cause=world.last("job.decisions", ev.Decision).cause,
    )
    world.write_unsigned(NOTICES, "ops", notice)
    for signer, event in (
        (
            PEOPLE["ken"],
            ev.Handling(handling_id="h", request_id=request.request_id, desk="desk", action="ask", note="why?"),
        ),
        (
            PEOPLE["mia"],
            ev.Duty(duty_id="d", desk="desk", action="rest", person="mia", until_ms=world.log.clock_ms + 9_000),
        ),
        (OVERSIGHT, ev.Alarm(alarm_id="a", desk="desk", code="median_wait", message="waits grow")),
    ):
        world.signed(signer, "approval.verdicts", "desk", event)
        world.run()
    sealed = world.keys.seal(b'"it is a holiday"', bytes(16), request.payload.key_id, "answer")
    answer(world, world.last("approval.resolutions", ev.Question), answer=sealed)
    world.withdraw("asked")


def add_reports(world: WatchedWorld) -> None:
    for job_id in ("lapsed", "refused", "stopped", "stopped"):
        world.submit(job_id, "job.crm.read")
    (lapsed,), (refused,), (stopped,) = (world.grants(job_id) for job_id in ("lapsed", "refused", "stopped"))
    refusal = ev.GrantRefused(
        **ids(refused), worker_id="w1", granted_seq=refused.granted_seq, code="no_handler", message="no handler"
    )
    world.write_unsigned("job.starts", "deployer", refusal)
    world.start(stopped)
    stop = ev.StopAnswered(**ids(stopped), worker_id="w1", command_id="command-1", answer="stopped")
    world.write_unsigned("job.starts", "deployer", stop)
    world.advance_ms(lapsed.start_by_ms - world.log.clock_ms + 1)
    world.lapse(lapsed)
    world.log.produce("job.intents", b"deployer", b"rubbish")
    world.run()


def add_outputs(world: WatchedWorld) -> None:
    for job_id, output in (("held", {"token": TOKEN}), ("redacted", {"ssn": SSN}), ("missed", {"text": NEXT_SECRET})):
        world.submit(job_id, "job.crm.read", agent="reader")
        world.start(world.grants(job_id)[0])
        world.finish(world.grants(job_id)[0], json.dumps(output).encode())


def add_erasure(world: WatchedWorld) -> None:
    world.submit("erased", "job.pay.out", b'{"amount": 1400, "to": "c-1", "final": false}')
    world.submit("erased-waiting", "job.pay.out", b'{"amount": 140, "to": "c-1", "final": false}')
    world.keys.erased.append(job_digits("erased-waiting"))
    world.command("erase", "job:erased-waiting", reason="asked to")
    report_erased_requests(world)
    world.keys.erased.append(job_digits("erased"))
    world.command("erase", "job:erased", reason="asked to")
    fields: dict[str, Any] = {"month": to_month(world.log.clock_ms), "erased_at_ms": world.log.clock_ms}
    erased = ev.KeysErased(
        agent_id="deployer", job_digits=job_digits("erased"), reason="asked to", by=ROOT_OPERATOR, **fields
    )
    world.write_unsigned(KEY_EVENTS, "deployer", erased)


def add_commands(world: WatchedWorld) -> None:
    token = ev.TokenChanged(command_id="token", scope="agent:other", token_sha256="0" * 64, by=ROOT_OPERATOR)
    world.signed(world.operator, COMMANDS, token.scope, token)
    incident = ev.Incident(incident_id="i1", agent_id="other", kind="safety", note="wrong number")
    world.signed(world.operator, "agent.incidents", "other", incident)
    world.command("pause", "agent:other")
    world.acknowledge()
    world.submit("paused", "job.crm.read", agent="other")
    world.renew()
    world.submit("paid", "job.pay.out", b'{"amount": 840, "to": "c-1", "final": false}')
    world.decide("paid", "approve")
