"""The attacks on the topics of workflow runs, beside those of `identity_attacks`."""

from __future__ import annotations

import msgspec

from sluicegate.schemas.events import Event, RunCommand, RunEnded, TimerFired, Trigger
from sluicegate.schemas.payload import SALT_BYTES, wrap_unencrypted
from sluicegate.streams.keys.folder import load_agent_signer
from tests.support.identity.identity_attacks import GARBAGE, SignedRecordAttacks
from tests.support.identity.identity_world import VERIFY, IdentityWorld, dead_lettered, noted, refused

UNKNOWN = "nobody.waits.for.this"


def attack_workflow_topics(world: IdentityWorld) -> None:
    """`workflow.triggers` by an agent's own login; what only processors write, by the admin."""
    settings, login, topic = world.settings, "agent.deployer", "workflow.triggers"
    deployer, researcher = load_agent_signer(settings, "deployer"), load_agent_signer(settings, "researcher")

    def trigger(number: int) -> tuple[str, Event]:
        payload = wrap_unencrypted(b'{"n":1}', bytes(SALT_BYTES))
        run_id = f"run-{number}"
        event = Trigger(run_id=run_id, trigger=UNKNOWN, agent_id="deployer", payload=payload, tenant=settings.tenant)
        return run_id, event

    matrix = SignedRecordAttacks(world, login, topic, deployer, lambda code: refused("workflows", code), single=False)
    matrix.publish(trigger)
    key, event = trigger(20)
    matrix.attack("forged", "in another's name", world.signed(researcher, topic, key, event), "agent_mismatch")
    record = world.signed(deployer, topic, key, event)
    matrix.attack("forged", "of what no workflow begins with", record, "unknown_trigger")
    matrix.attack("replayed", "the same bytes", record, "unknown_trigger")
    stop = RunCommand(run_id="run-21", command_id="stop", action="cancel")
    matrix.attack("forged", "an agent's command", world.signed(deployer, topic, "run-21", stop), "wrong_signer")
    world.attack(login, topic, "garbage", "no event", ("run-22", GARBAGE, ()), *dead_lettered("workflows"))
    _on_replies(world)


def _on_replies(world: IdentityWorld) -> None:
    topic, unknown = "workflow.replies", noted("workflows", "not about a current attempt")
    result = next(event for _, event in world.records("Result"))
    made_up = world.plain("run-30", msgspec.structs.replace(result, run_id="run-30", seq=99))
    world.attack("admin", topic, "forged", "a result", made_up, unknown, VERIFY)
    world.attack("admin", topic, "replayed", "the same bytes", made_up, unknown, VERIFY)
    wrong, signs = world.wrong_partition("run-31"), (refused("workflows", "misrouted"), VERIFY)
    record = world.plain("run-31", msgspec.structs.replace(result, run_id="run-31"))
    world.attack("admin", topic, "misrouted", "wrong partition", record, *signs, partition=wrong)
    world.attack("admin", topic, "garbage", "no event", ("run-32", GARBAGE, ()), *dead_lettered("workflows"), VERIFY)

    topic, unarmed = "timer.fired.workflows", noted("workflows", "not armed")
    fired = world.plain("run-33", TimerFired(owner="workflows", key="run-33", timer_id="wait/1/x", fire_at_ms=1))
    world.attack("admin", topic, "forged", "nobody asked", fired, unarmed, VERIFY)
    world.attack("admin", topic, "replayed", "the same bytes", fired, unarmed, VERIFY)
    wrong = world.wrong_partition("run-33")
    world.attack("admin", topic, "misrouted", "wrong partition", fired, *signs, partition=wrong)
    world.attack("admin", topic, "garbage", "no event", ("run-34", GARBAGE, ()), *dead_lettered("workflows"), VERIFY)

    cause = result.cause
    ended = RunEnded(
        cause=cause,
        at_ms=1,
        seq=1,
        control_offset=0,
        logic_version=1,
        run_id="run-35",
        workflow="refund",
        outcome="completed",
    )
    world.attack("admin", "workflow.runs", "forged", "an end", world.plain("run-35", ended), VERIFY)
