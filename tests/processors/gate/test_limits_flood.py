"""One agent floods the gate: other agents are unaffected, the desk is not overloaded, and refusals are counted."""

from __future__ import annotations

from collections import Counter
from typing import Any, Final, TypeVar

import msgspec
import pytest
import yaml

from sluicegate.schemas.events import ApprovalRequest, Decision, Granted, Intent, Refused, Repeated
from sluicegate.streams.contract.partitioner import choose_partition
from sluicegate.streams.contract.topics import APPLICATIONS
from sluicegate.streams.engines.memory import EPOCH_MS
from tests.support.crashes.flood_kafka import Answer
from tests.support.worlds.world import World, agent_key, policy_files

FLOODER: Final = "flooder"
OTHERS: Final = ("other-0", "other-1", "other-2", "other-3", "other-4")
FLOOD_INTENTS: Final = 3_000
EVERY: Final = 100
"""Each other agent submits two intents per this many intents of the flooder."""
LIMITS: Final = {"payload_bytes_max": 2_000, "intents_per_min_max": 2_000}
MINUTE_MS: Final = 60_000
T = TypeVar("T")

REQUESTS_BIND: Final = {**LIMITS, "topics_per_day_max": 40, "open_requests_max": 50, "in_flight_max": 1_000}
JOBS_BIND: Final = {**LIMITS, "topics_per_day_max": 500, "open_requests_max": 1_000, "in_flight_max": 60}
ALWAYS: Final = {"payload_bytes_max", "intents_per_min_max"}


def files() -> dict[str, str]:
    agents = [{"id": name, "owner": "rosa", "version": "1", "key": {"kind": "hmac"}} for name in (FLOODER, *OTHERS)]
    return policy_files(**{"agents.yaml": yaml.safe_dump({"agents": agents})})


def build_flood_intent(world: World, number: int) -> Intent:
    """In turn: a topic that needs approval, a new topic, a large payload, and a duplicate."""
    kind = number % 4
    if kind == 0:
        return world.intent(f"held-{number}", "job.deploy.web", agent=FLOODER)
    if kind == 1:
        return world.intent(f"fresh-{number}", f"job.made-up-{number}.read", agent=FLOODER)
    if kind == 2:
        return world.intent(f"big-{number}", "job.crm.read", b'"%s"' % (b"x" * 3_000), agent=FLOODER)
    return build_flood_intent(world, number // 4)


def run(limits: dict[str, int], *, flooded: bool) -> World:
    """Simulate one minute of the other agents' work, with or without the flood."""
    world = World(files(), **limits)
    for number in range(FLOOD_INTENTS):
        if flooded:
            world.signed(agent_key(FLOODER), "job.intents", FLOODER, build_flood_intent(world, number))
        if number % EVERY == 0:
            for agent in OTHERS:
                for topic in ("job.crm.read", "job.deploy.web"):
                    world.signed(
                        agent_key(agent), "job.intents", agent, world.intent(f"{topic}-{number}", topic, agent=agent)
                    )
    world.run()
    return world


@pytest.fixture(
    scope="module",
    params=[REQUESTS_BIND, pytest.param(JOBS_BIND, marks=pytest.mark.campaign)],
    ids=["requests bind", "jobs bind"],
)
def limits(request: pytest.FixtureRequest) -> dict[str, int]:
    param: dict[str, int] = request.param
    return param


@pytest.fixture(scope="module")
def world(limits: dict[str, int]) -> World:
    """After the flood; everything is still in the first minute."""
    world = run(limits, flooded=True)
    assert world.log.clock_ms < EPOCH_MS + MINUTE_MS
    return world


def of_flooder(world: World, cls: type[T], topic: str = "job.decisions") -> list[T]:
    return [event for event in world.events(topic, cls) if getattr(event, "agent_id", None) == FLOODER]


def judged(world: World) -> dict[tuple[str, str], dict[str, Any]]:
    """The other agents' decisions, without their offsets and times."""
    return {
        (event.agent_id, event.job_id): {**msgspec.structs.asdict(event), "cause": None, "at_ms": 0}
        for event in world.events("job.decisions", Decision)
        if event.agent_id in OTHERS
    }


def test_the_others_are_on_every_partition() -> None:
    """So one of them shares the flooder's partition. Otherwise these tests would prove nothing."""
    assert {choose_partition(name.encode(), 3) for name in OTHERS} == {0, 1, 2}


@pytest.mark.slow
def test_others_are_judged_as_without_the_flood(world: World, limits: dict[str, int]) -> None:
    """Every field of every decision and the number of grants and requests, as in a world without the flooder."""
    quiet = run(limits, flooded=False)
    assert judged(world) == judged(quiet)
    assert {item["decision"] for item in judged(world).values()} == {"ALLOW", "REQUIRE_APPROVAL"}
    granted = [event for event in world.events("job.decisions", Granted) if event.agent_id in OTHERS]
    requests = [event for event in world.events("approval.requests", ApprovalRequest) if event.agent_id in OTHERS]
    assert len(granted) == len(quiet.events("job.decisions", Granted))
    assert len(requests) == len(quiet.events("approval.requests", ApprovalRequest))


def test_the_desk_is_not_overloaded(world: World, limits: dict[str, int]) -> None:
    """The flooder stays within `open_requests_max` and `in_flight_max`."""
    requests = of_flooder(world, ApprovalRequest, "approval.requests")
    granted = of_flooder(world, Granted)
    assert 0 < len(requests) <= limits["open_requests_max"]
    assert 0 < len(granted) <= limits["in_flight_max"]
    bound = len(requests) if limits is REQUESTS_BIND else len(granted)
    assert bound == limits["open_requests_max" if limits is REQUESTS_BIND else "in_flight_max"]


def test_everything_is_answered_once_and_what_is_refused_is_counted(world: World, limits: dict[str, int]) -> None:
    """One answer in the journal for each intent; decisions, repetitions and refusals by code are all that was sent."""
    answers = [item for item in of_flooder(world, object) if isinstance(item, Answer)]
    assert set(Counter((answer.cause.partition, answer.cause.offset) for answer in answers).values()) == {1}
    refused = Counter(refused.code for refused in of_flooder(world, Refused))
    decided, repeated = of_flooder(world, Decision), of_flooder(world, Repeated)
    assert refused.total() + len(decided) + len(repeated) == FLOOD_INTENTS
    bound = {"open_requests_max", "topics_per_day_max"} if limits is REQUESTS_BIND else {"in_flight_max"}
    assert refused.keys() == ALWAYS | bound
    assert repeated


def test_what_is_refused_leaves_no_entry(world: World, limits: dict[str, int]) -> None:
    """The state holds one entry for the flooder and one per accepted job, however many were refused."""
    states = world.log.group(APPLICATIONS["gate"]).state
    entries = states[choose_partition(FLOODER.encode(), 3), FLOODER.encode()]
    taken = {decision.job_id for decision in of_flooder(world, Decision)}
    jobs = {name.removeprefix("job/") for name in entries if name.startswith("job/")}
    assert jobs == taken
    refused = {refused.job_id for refused in of_flooder(world, Refused)} - taken
    assert refused
    assert not refused & jobs
    # Each different call that was asked about also has a history, and a place in the queue of deletions.
    asked = {one.reading.call_hash for one in of_flooder(world, Decision) if one.request_id and one.reading}
    assert {name.removeprefix("call/") for name in entries if name.startswith("call/")} == asked
    assert len(entries) <= len(taken) + 1 + 2 * len(asked)
    assert sum(len(value) for value in entries.values()) < 2_000 * (len(taken) + 1)


@pytest.mark.slow
def test_the_log_of_a_flood_verifies(world: World) -> None:
    """It is recomputed from the log, refusals and all."""
    assert world.verify().faults == []


def test_the_rate_limit_resets_after_a_minute() -> None:
    """There is no lasting penalty: the flooder's next intent is judged normally."""
    world = World(files(), **{**REQUESTS_BIND, "intents_per_min_max": 5})
    for number in range(8):
        world.submit(f"j{number}", "job.crm.read", agent=FLOODER)
    assert [refused.code for refused in of_flooder(world, Refused)] == ["intents_per_min_max"] * 3
    world.log.advance(MINUTE_MS)
    world.submit("next", "job.crm.read", agent=FLOODER)
    assert of_flooder(world, Decision)[-1].job_id == "next"
