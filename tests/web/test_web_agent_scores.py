"""What the web UI says of an agent's level and errors is what the real gate and the real audit report say."""

from __future__ import annotations

import random
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.schemas.events import Breached, RequestOpened, Resolved
from sluicegate.web.index import agent_scores as standing
from sluicegate.web.index.projections import PROJECTIONS
from sluicegate.web.index.store import HOUR_MS, Index
from tests.support.policies.audits import ALL, WRONG
from tests.support.policies.autonomy import AUTONOMY, LEAK, OUTPUTS, changes, files, report_incident, run, set_level
from tests.support.web.agent_scores import RICH, Follower
from tests.support.worlds.audit_world import audit_world, build_audited_world, build_report_from_log, use_break_glass
from tests.support.worlds.world import World, ids

SECOND = "approval_queue_policy: {}\nfatigue_controls: { sampled_second_review_rate: 1.0 }\n"


@pytest.fixture
def follower(tmp_path: Path) -> Iterator[Follower]:
    with closing(Index(tmp_path, PROJECTIONS, int)) as index:
        yield Follower(index)


def answer(world: World, rng: random.Random) -> None:
    """Decide some of the open requests, of whatever kind."""
    over = {event.request_id for event in world.events("approval.events", Resolved)}
    for event in world.events("approval.events", RequestOpened):
        if event.request_id not in over and rng.random() < 0.6:
            good = rng.random() < (0.6 if event.kind in ("level", "output") else 0.9)
            reply = {"audit": (WRONG, {"choice": "correct"}), "output": ({"choice": "destroy"}, {"choice": "release"})}
            more = {"request_id": event.request_id, **reply.get(event.kind, ({}, {}))[good]}
            world.decide(event.job_id, "approve" if good else "deny", "mia", **more)


@pytest.mark.parametrize("seed", [1, 24])
def test_the_score_equals_the_gates_after_every_step_of_a_random_history(follower: Follower, seed: int) -> None:
    """Two domains, audits, second reviews, held outputs, sign-offs and new versions; much in the same millisecond."""
    rng = random.Random(seed)
    levels = (
        RICH.replace("_days: 1", '_days: 1\n  topics: ["job.crm.*", "job.pay.*"]') + 'domains: {pay: ["job.pay.*"]}'
    )
    policy = files(**{"levels.yaml": levels, "audit-policy.yaml": ALL, "contract.yaml": SECOND})
    world = World(policy)
    for number in range(36):
        topic = rng.choices(["job.crm.read", "job.pay.bill", "job.other"], [8, 3, 1])[0]
        run(world, f"j{number}", topic, LEAK if rng.random() < 0.2 else b"{}", succeeded=rng.random() < 0.9)
        answer(world, rng)
        match rng.randrange(30):
            case 0:
                report_incident(world, f"i{number}")
            case 1:
                world.submit(f"no{number}", "job.forbidden")
            case 2 | 3:
                set_level(world, rng.randrange(3))
            case 4:
                world.activate({**policy, "agents.yaml": policy["agents.yaml"].replace("'1'", f"'{number}'")})
            case 5 | 6 | 7:
                world.advance(13 * 3600)
        follower.check(world)
    assert {"requested", "set"} <= {change for change, _, _ in changes(world)}


def test_rare_ends_of_a_job_count_as_at_the_gate(follower: Follower) -> None:
    """Emergency access that was wrong is an error. A breach and an output that nobody decided count as nothing."""
    free = RICH.replace("require_approval", "allow")
    world = audit_world(**{"levels.yaml": free, "output-policy.yaml": OUTPUTS})
    use_break_glass(world)
    world.submit("breach", "job.x")
    (grant,) = world.grants("breach")
    world.start(grant)
    breach = Breached(**ids(grant), worker_id="w1", constraint="network_allowlist", detail="x", prevented=True)
    world.write_unsigned("job.starts", "deployer", breach)
    world.finish(grant)
    world.decide("breach", "approve", choice="release")
    run(world, "left", content=LEAK)
    world.advance((world.request("left").expires_at_ms - world.log.clock_ms) / 1000)
    follower.check(world)
    assert (follower.score(world).successes, follower.score(world).errors) == (1, 1)


@pytest.mark.parametrize(("level", "failures", "needed"), [(0, 1, (3, 0)), (0, 2, (6, 0)), (1, 0, (3, 6))])
def test_the_gate_asks_for_the_promotion_after_exactly_the_jobs_that_the_page_names(
    follower: Follower, level: int, failures: int, needed: tuple[int, int]
) -> None:
    """The criterion that needs most jobs decides: the number of successes, the error rate, or the evidence."""
    world = World(files(**{"levels.yaml": RICH}))
    set_level(world, level)
    world.submit("first", "job.x")
    for number in range(failures):
        run(world, f"bad{number}", succeeded=False)
    far = follower.distance(world)
    assert (far.successes, far.labels) == needed
    assert far.freed_successes == 3 * failures
    for number in range(max(needed)):
        assert ("requested", level, far.next_level) not in changes(world)
        run(world, f"j{number}", "job.crm.write" if level else "job.crm.read")  # what the next level frees
    assert changes(world)[-1] == ("requested", level, far.next_level)


@pytest.mark.parametrize("levels", [AUTONOMY, RICH], ids=["rate", "drift"])
def test_the_gate_demotes_after_exactly_the_errors_that_the_page_names(follower: Follower, levels: str) -> None:
    """By the error rate, which needs twenty jobs, or by drift."""
    world = World(files(**{"levels.yaml": levels}))
    set_level(world, 2)
    for number in range(4):
        run(world, f"j{number}", succeeded=number != 2)
    far = follower.distance(world)
    assert (far.next_level, far.after_violation, far.after_incident) == (None, 0, 0)
    for number in range(far.errors or 0):
        assert changes(world)[-1][0] == "set"
        run(world, f"bad{number}", succeeded=False)
    assert changes(world)[-1] == ("demoted", 2, far.after_errors)


def test_the_error_estimate_is_the_audit_reports(follower: Follower, monkeypatch: pytest.MonkeyPatch) -> None:
    """With too many samples it is the report's for a shorter period."""
    world = build_audited_world(30)
    world.log.advance(HOUR_MS)
    run(world, "late", "job.deploy")
    for samples_max, begins in ((500, 0), (0, world.log.clock_ms // HOUR_MS * HOUR_MS)):
        monkeypatch.setattr(standing, "SAMPLES_MAX", samples_max)
        estimate, since_ms = standing.estimate_agent_error_rate(follower.follow(world), "deployer", 0)
        real = build_report_from_log(world.records(), begins, agent="deployer").whole
        assert estimate is not None
        assert (since_ms, estimate.population, estimate.judged, estimate.waiting) == (
            begins,
            real.jobs,
            real.judged,
            real.waiting,
        )
        assert (estimate.rate and float(estimate.rate), float(estimate.low), float(estimate.high)) == (
            real.rate,
            real.low,
            real.high,
        )
        assert real.wrong or begins
