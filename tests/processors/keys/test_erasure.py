"""An erased job ends as `payload_erased`. It is not an incident, blocks nothing, and the log still verifies."""

from __future__ import annotations

import hashlib
from pathlib import Path
from typing import Any

import pytest

from sluicegate.processors.base.context import PAYLOAD_ERASED
from sluicegate.schemas.events import Closed, Intent, Output, Refused, Repeated, Result
from tests.support.worlds.erasure_world import (
    ErasureWorld,
    incidents,
    make_erasure_world,
    make_finished_job,
    make_granted_job,
    make_held_job,
    make_quarantined_job,
    make_waiting_job,
)
from tests.support.worlds.world import agent_key, ids


@pytest.fixture
def world(tmp_path: Path) -> ErasureWorld:
    return make_erasure_world(tmp_path)


@pytest.mark.parametrize("is_resumed", [True, False])
def test_a_held_job_ends_with_or_without_the_pause(world: ErasureWorld, is_resumed: bool) -> None:
    """The erased job cannot be judged, so it is withdrawn without retries and without an incident."""
    make_held_job(world)
    world.erase("j1")
    if is_resumed:
        world.command("resume", "agent:deployer")
    world.advance(6)
    closed = world.last("job.decisions", Closed)
    assert (closed.job_id, closed.outcome, closed.by) == ("j1", "withdrawn", "gate")
    assert (closed.reason or "").startswith(PAYLOAD_ERASED)
    assert not incidents(world)
    assert world.verify().faults == []


@pytest.mark.parametrize("edits", [False, True])
def test_an_approved_job_ends_when_it_would_be_granted(world: ErasureWorld, edits: bool) -> None:
    """The approved payload cannot be read, so no worker gets a grant, with or without edits."""
    make_waiting_job(world)
    changes: dict[str, Any] = {}
    if edits:
        key_id = world.request("j1").payload.key_id
        changes = {"edits": world.keys.seal(b'{"amount":40}', bytes(16), key_id), "edited": ["amount"]}
    world.erase("j1")
    world.decide("j1", "approve", **changes)
    assert not world.grants("j1")
    assert (world.last("job.decisions", Closed).reason or "").startswith(PAYLOAD_ERASED)
    assert not incidents(world)
    assert world.verify().faults == []


def test_the_output_of_an_erased_job_closes_it_and_is_not_delivered(world: ErasureWorld) -> None:
    """The handler has run, so the job gets a result, but without an output."""
    make_granted_job(world)
    grant = world.grants("j1")[-1]
    world.start(grant)
    content = b'{"ok":true}'
    output = Output(
        **ids(grant),
        worker_id="w1",
        succeeded=True,
        output=world.keys.seal(content, bytes(16), grant.payload.key_id, grant.grant_id),
        output_hash=hashlib.sha256(bytes(16) + content).hexdigest(),
        output_size_bytes=len(content),
    )
    world.write_unsigned("job.outputs", "deployer", output)
    world.erase("j1")
    world.run()
    result = world.last("job.results", Result)
    assert (result.output_safety_decision, result.rule, result.output) == ("QUARANTINE", PAYLOAD_ERASED, None)
    assert world.last("job.decisions", Closed).outcome == "succeeded"
    assert not incidents(world)
    assert world.verify().faults == []


@pytest.mark.parametrize(("choice", "word"), [("release", "approve"), ("release_redacted", "approve")])
def test_a_held_output_cannot_be_released_once_it_is_erased(world: ErasureWorld, choice: str, word: Any) -> None:
    """The job ends with a result without output, and the request is over."""
    make_quarantined_job(world)
    world.erase("j1")
    world.decide("j1", word, choice=choice)
    result = world.last("job.results", Result)
    assert (result.output_safety_decision, result.rule, result.output) == ("QUARANTINE", PAYLOAD_ERASED, None)
    assert (result.choice, result.redaction_details) == (choice, [])
    assert world.last("job.decisions", Closed).outcome == "succeeded"
    assert not incidents(world)
    assert world.verify().faults == []


def test_destroying_needs_no_key(world: ErasureWorld) -> None:
    """A reviewer can still destroy an erased output."""
    make_quarantined_job(world)
    world.erase("j1")
    world.decide("j1", "deny", choice="destroy")
    assert world.last("job.results", Result).rule != PAYLOAD_ERASED
    assert world.verify().faults == []


def test_an_intent_under_an_erased_key_is_refused_without_an_incident(world: ErasureWorld) -> None:
    """The gate cannot read the job. An agent that resends it cannot know of the erasure."""
    intent = world.intent("j2", "job.pay.out", b'{"amount":100,"final":false}')
    world.erase("j2")
    world.signed(agent_key("deployer"), "job.intents", "deployer", intent)
    world.run()
    refused = world.last("job.decisions", Refused)
    assert (refused.job_id, refused.code, refused.incident) == ("j2", PAYLOAD_ERASED, False)
    assert world.verify().faults == []


def test_the_retry_of_an_erased_job_that_has_run_is_not_refused(world: ErasureWorld) -> None:
    """The agent would read a refusal as "has not run". It is told the job's real state instead."""
    make_finished_job(world)
    world.erase("j1")
    world.signed(agent_key("deployer"), "job.intents", "deployer", world.last("job.intents", Intent))
    world.run()
    assert world.last("job.decisions", Repeated).state == "succeeded"
    assert world.verify().faults == []
