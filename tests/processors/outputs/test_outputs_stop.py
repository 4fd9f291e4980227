"""How the outputs processor handles a worker's answer to a stop, and revoked grants."""

from __future__ import annotations

from typing import Any

import pytest

from sluicegate.schemas.events import (
    AttemptEnded,
    AttemptStarted,
    Closed,
    Ended,
    Grant,
    GrantRefused,
    Noted,
    Quarantined,
    Refused,
    Result,
    StopAnswered,
)
from tests.support.worlds.world import World, ids


@pytest.fixture
def world() -> World:
    world = World()
    world.submit("j1", "job.crm.list")
    return world


def grant_of(world: World) -> Grant:
    return world.grants("j1")[-1]


def answer(world: World, word: Any = "stopped", worker: str = "w1", **changes: Any) -> None:
    """A worker answers a stop of the job's attempt."""
    grant = grant_of(world)
    given: dict[str, Any] = {**ids(grant), "worker_id": worker, "command_id": "c1", "answer": word, **changes}
    world.write_unsigned("job.starts", grant.agent_id, StopAnswered(**given))
    world.run()


def revoke(world: World, **changes: Any) -> None:
    """A worker refuses the job's grant as revoked."""
    grant = grant_of(world)
    given: dict[str, Any] = {**ids(grant), "worker_id": "w1", "granted_seq": grant.granted_seq, "message": "revoked"}
    world.write_unsigned("job.starts", grant.agent_id, GrantRefused(code="revoked", **{**given, **changes}))
    world.run()


def stops(world: World) -> list[str | None]:
    return [event.detail for event in world.events("job.results", Noted) if event.kind == "stop"]


@pytest.mark.parametrize("word", ["stopped", "already_finished", "unknown"])
def test_a_workers_answer_to_a_stop_is_noted(world: World, word: str) -> None:
    """The note names the command. The attempt continues until its output arrives or its lease expires."""
    world.start(grant_of(world))
    answer(world, word)
    assert stops(world) == [f"{word} for c1"]
    assert world.verify().clean


def test_an_answer_after_the_output_is_noted_as_well(world: World) -> None:
    """Starts and outputs have no order between them."""
    world.start(grant_of(world))
    world.finish(grant_of(world))
    answer(world)
    assert stops(world) == ["stopped for c1"]


def test_an_answer_before_the_start_is_known_waits_for_it(world: World) -> None:
    """It is parked and processed after the start."""
    answer(world)
    assert stops(world) == []
    world.start(grant_of(world))
    assert stops(world) == ["stopped for c1"]


def test_another_workers_answer_is_late(world: World) -> None:
    """Only the worker that runs the attempt can say what became of it."""
    world.start(grant_of(world))
    answer(world, worker="w2")
    assert stops(world) == []
    assert world.last("job.results", Noted).kind == "late"


def test_an_answer_for_a_grant_that_is_not_the_attempts_is_refused(world: World) -> None:
    """Like anything else a worker writes without a grant."""
    world.start(grant_of(world))
    answer(world, grant_id="made-up")
    assert world.last("job.results", Refused).code == "no_grant"


def test_a_stopped_job_ends_as_failed_and_is_not_run_again(world: World) -> None:
    """The handler's `Stopped` error is its output. There is no retry, whatever the topic's retry setting."""
    grant = grant_of(world)
    world.start(grant)
    answer(world)
    world.write_unsigned(
        "job.starts", grant.agent_id, Ended(**ids(grant), worker_id="w1", outcome="stopped", detail="Stopped")
    )
    world.finish(grant, b'{"error":{"type":"Stopped","message":"asked to stop"}}', succeeded=False)
    assert not world.last("job.results", Result).succeeded
    assert world.last("job.decisions", Closed).outcome == "failed"
    assert len(world.grants("j1")) == 1


def test_a_revoked_grant_ends_the_attempt_as_revoked(world: World) -> None:
    """It is no incident: the worker did what the operator asked for."""
    revoke(world)
    assert world.last("job.results", AttemptEnded).outcome == "revoked"
    assert world.events("job.results", Refused) == []


def test_a_job_whose_grant_was_revoked_gets_no_other(world: World) -> None:
    """The gate closes it instead of granting the next attempt."""
    revoke(world)
    assert len(world.grants("j1")) == 1
    assert world.last("job.decisions", Closed).job_id == "j1"


def test_a_started_attempt_cannot_be_revoked(world: World) -> None:
    """Such a refusal is an incident. The attempt continues, and its output counts."""
    world.start(grant_of(world))
    revoke(world)
    refused = world.last("job.results", Refused)
    assert (refused.code, refused.incident) == ("already_started", True)
    world.finish(grant_of(world))
    assert world.last("job.results", Result).succeeded


def test_a_revoked_grant_that_starts_after_all_is_an_incident(world: World) -> None:
    """Nothing may run under it any more."""
    revoke(world)
    world.start(grant_of(world))
    refused = world.last("job.results", Refused)
    assert (refused.code, refused.incident) == ("already_started", True)


def test_a_start_long_after_a_revocation_is_an_incident_and_its_output_is_held(world: World) -> None:
    """The worker did not check for revocations before it ran the job."""
    world.command("revoke", "job:deployer/j1")
    world.advance(62)
    world.start(grant_of(world))
    refused = world.last("job.results", Refused)
    assert (refused.code, refused.subject, refused.incident) == ("revoked", "start", True)
    world.finish(grant_of(world))
    assert world.last("job.results", Quarantined).reason == "the attempt broke `revoked`"
    assert world.verify().clean


def test_a_revocation_covers_tags_that_the_agent_added() -> None:
    """Like workers, outputs matches a revocation against the tags that the job was judged by."""
    world = World()
    world.submit("j1", "job.crm.list", risk_tags=["mine"])
    world.command("revoke", "tag:mine")
    world.advance(62)
    world.start(grant_of(world))
    assert world.last("job.results", Refused).code == "revoked"


@pytest.mark.parametrize("away_sec", [0, 48])
def test_a_start_just_after_a_revocation_is_tolerated(world: World, away_sec: int) -> None:
    """Workers briefly rely on their cached control state, and the broker may be down right after the revocation."""
    world.command("revoke", "job:deployer/j1")
    world.advance(away_sec)
    world.start(grant_of(world))
    assert world.events("job.results", Refused) == []


def test_what_starts_long_after_its_grant_has_ended_is_an_incident(world: World) -> None:
    """The current policy has not judged whether the job may still run."""
    world.advance(world.grants("j1")[-1].start_by_ms // 1000 - world.log.clock_ms // 1000 + 62)
    world.start(grant_of(world))
    assert world.last("job.results", Refused).code == "overdue"


@pytest.mark.parametrize("first", ["job.decisions", "job.starts"])
def test_a_start_counts_from_when_it_was_appended(monkeypatch: pytest.MonkeyPatch, first: str) -> None:
    """After downtime, outputs may read a start late or before its grant. The start still counts as on time."""
    world = World()
    gate_, outputs_, *others = world.engines
    world.engines = [gate_, *others]
    world.submit("j1", "job.crm.list")
    world.start(grant_of(world))
    world.log.advance(1_000)
    world.command("revoke", "job:deployer/j1")
    world.log.advance(600_000)
    world.submit("j2", "job.crm.list")
    world.start(world.grants("j2")[-1])
    readable = outputs_._readable

    def one_topic_first(*given: Any, **named: Any) -> Any:
        entries = list(readable(*given, **named))
        return [entry for entry in entries if entry.record is not None and entry.record.topic == first] or entries

    monkeypatch.setattr(outputs_, "_readable", one_topic_first)
    world.engines = [gate_, outputs_, *others]
    world.run()
    assert len(world.events("job.results", AttemptStarted)) == 2
    assert world.events("job.results", Refused) == []
    assert world.verify().clean


@pytest.mark.parametrize(
    ("changes", "taken"),
    [
        ({"command_id": "c" * 200, "detail": "d" * 1000}, True),
        ({"command_id": "c" * 201}, False),
        ({"detail": "d" * 1001}, False),
    ],
)
def test_a_workers_answer_has_a_length_limit(world: World, changes: dict[str, str], taken: bool) -> None:
    """It is copied into a journal that is kept forever."""
    world.start(grant_of(world))
    answer(world, **changes)
    assert bool(stops(world)) == taken
    assert [event.code for event in world.events("job.results", Refused)] == ([] if taken else ["malformed"])
    assert world.verify().clean


def test_a_workers_revocation_message_is_attributed_and_truncated(world: World) -> None:
    """It is prefixed with `worker says:` and cut to 200 characters."""
    revoke(world, message="m" * 5000)
    assert world.last("job.results", AttemptEnded).detail == "worker says: " + "m" * 200
    assert len(world.last("job.decisions", Closed).reason or "") < 1000
