"""Break-glass at the gate: which jobs it covers, for how long, and the review afterwards."""

from __future__ import annotations

from sluicegate.schemas.events import ApprovalRequest, Decision, Noted, VerdictAccepted
from tests.support.policies.break_glass import world_with_break_glass
from tests.support.policies.control import grants


def test_break_glass_ignores_tags_that_the_agent_adds() -> None:
    """Only the topic's tags from actions.yaml count."""
    world = world_with_break_glass("tag:hotfix")
    world.submit("j1", "job.deploy.prod", risk_tags=["hotfix"])
    assert grants(world) == []
    assert world.request("j1").kind == "intent"


def test_break_glass_matches_a_tag_of_the_topic() -> None:
    """So a class of work can be let through."""
    world = world_with_break_glass("tag:prod")
    world.submit("j1", "job.deploy.prod")
    assert len(grants(world)) == 1


def test_a_grant_expires_with_break_glass_and_its_next_attempt_is_judged_again() -> None:
    """The time limit applies to starts and to further attempts."""
    world = world_with_break_glass(sec=60)
    world.submit("j1", "job.deploy.prod")
    break_glass_until_ms = world.state().break_glass_accesses[0].until_ms
    assert grants(world)[0].start_by_ms == break_glass_until_ms
    world.log.advance(2 * 3_600_000)
    world.lapse(grants(world)[-1])
    assert len(grants(world)) == 1
    assert world.request("j1").kind == "intent"
    assert world.last("job.decisions", Decision).break_glass is None
    assert world.verify().clean


def test_a_review_that_finds_it_wrong_stops_what_has_not_started() -> None:
    """The next attempt needs approval, although break-glass is still active."""
    world = world_with_break_glass(sec=3_600, start_within_sec=1)
    world.submit("j1", "job.deploy.prod")
    world.decide("j1", "deny")
    world.log.advance(5_000)
    world.lapse(grants(world)[-1])
    assert len(grants(world)) == 1
    assert world.request("j1").kind == "intent"
    noted = [event for event in world.events("job.decisions", Noted) if event.kind == "break_glass_review"]
    assert [noted.detail for noted in noted] == ["it was wrong to run this"]
    assert world.verify().clean


def test_involved_people_cannot_review_a_break_glass_job() -> None:
    """These are the agent's owner, the person that the job acts for, and the sender of `break_glass`."""
    world = world_with_break_glass()
    world.submit("j1", "job.deploy.prod", on_behalf_of="ken")
    request = world.request("j1")
    assert (request.kind, request.on_behalf_of, request.excluded) == ("break_glass", "ken", ["rosa"])
    for person in ("rosa", "ken"):
        world.decide("j1", "approve", person)
    assert world.events("approval.events", VerdictAccepted) == []
    world.decide("j1", "approve", "mia")
    assert len(world.events("approval.events", VerdictAccepted)) == 1


def test_reviews_do_not_count_towards_the_limit_of_open_requests() -> None:
    """So jobs granted in an emergency do not block later approval requests."""
    world = world_with_break_glass(open_requests_max=1)
    for number in range(3):
        world.submit(f"j{number}", "job.deploy.prod")
    assert len(grants(world)) == 3
    world.log.advance(120_000)
    world.submit("j9", "job.deploy.prod")
    assert world.last("approval.requests", ApprovalRequest).kind == "intent"


def test_a_job_is_reviewed_once() -> None:
    """Another attempt under the same break-glass access opens no second review."""
    world = world_with_break_glass(sec=3_600, start_within_sec=1)
    world.submit("j1", "job.deploy.prod")
    world.log.advance(5_000)
    world.lapse(grants(world)[-1])
    assert len(grants(world)) == 2
    assert [event.kind for event in world.events("approval.requests", ApprovalRequest)] == ["break_glass"]
