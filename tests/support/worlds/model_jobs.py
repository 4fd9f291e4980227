"""A log with one job for each way in which probes and a model can touch a job, for the tests of what auditors get."""

from __future__ import annotations

from functools import cache
from typing import Any, Final

from sluicegate.schemas import events as ev
from sluicegate.streams.views.requests import RequestState
from tests.support.worlds.probe_world import ProbeWorld, get_request, probe_files
from tests.support.worlds.world import PEOPLE, agent_key

QUICK_MODEL: Final = {"catch_rate_min": 0.5, "probe_rate": 1, "audit_rate": 1}
"""The settings of a model that earns a rule with few requests."""


def build_files(**rule: Any) -> dict[str, str]:
    return probe_files({"rate": 1}, QUICK_MODEL, {"user_confirms": True, **rule}, {"run_by": "agent"})


def look(world: ProbeWorld, state: RequestState, person: str = "ken") -> None:
    event = ev.Handling(
        handling_id=world.new_id("look"), request_id=state.request_id, desk="desk", action="look", whole=True
    )
    world.signed(PEOPLE[person], "approval.verdicts", "desk", event)
    world.run()


def _get_newest(world: ProbeWorld) -> RequestState:
    return [*world.view.open_requests.values()][-1]


def _leave_to_user(world: ProbeWorld, answer: Any) -> RequestState:
    world.answer(state := world.refund(user_can_confirm=True), "pass")
    request = get_request(state)
    event = ev.Confirmation(job_id=request.job_id, agent_id="deployer", job_hash=request.job_hash, answer=answer)
    world.signed(agent_key("deployer"), "job.intents", "deployer", event)
    world.run()
    return state


def _judge_again(world: ProbeWorld, files: dict[str, str]) -> RequestState:
    """Change the policy between the model's approval and the grant."""
    state = world.refund()
    world.command("pause", "agent:deployer")
    world.answer(state)
    world.activate(files)
    world.command("resume", "agent:deployer")
    world.wait(120)
    return state


@cache
def build_model_jobs() -> tuple[ProbeWorld, dict[str, str]]:
    """Return the world, which tests must not change, and the ids of its jobs by what has happened to them."""
    world = ProbeWorld(build_files())
    states = {"shadowed": world.refund()}
    world.answer(states["shadowed"])
    world.review(states["shadowed"], person="mia")
    (states["probe"],) = world.wait(1)
    look(world, states["probe"])
    world.review(states["probe"])
    world.review(states["probe"], person="mia")  # too late, so it is refused
    world.answer(states.setdefault("open", world.refund()))
    world.review(world.earn())
    states["timed out"] = world.refund()
    world.wait(31)
    world.review(states["timed out"])
    world.answer(states.setdefault("approved", world.refund()))
    world.review(_get_newest(world), person="mia")
    world.answer(states.setdefault("passed on", world.refund()), "pass")
    world.review(states["passed on"])
    states["confirmed"] = _leave_to_user(world, "confirmed")
    states["no user"] = _leave_to_user(world, "nobody")
    world.review(_get_newest(world))
    states["asked again"] = _judge_again(world, build_files() | {"probes.yaml": "probes: {rate: 0.9}"})
    world.decide(get_request(states["asked again"]).job_id, "approve")
    world.answer(states.setdefault("approved later", world.refund()))
    states["allowed"] = _judge_again(world, probe_files(rule={"decision": "allow"}))
    return world, {name: get_request(state).job_id for name, state in states.items()}


def build_flagged_world(**rule: Any) -> ProbeWorld:
    """Return a world in which Mia has approved six jobs, and Ken is flagged because he has missed their probes."""
    world = ProbeWorld(probe_files({"rate": 1}, rule=rule))
    for _ in range(6):
        world.review(world.next_probe())
    return world
