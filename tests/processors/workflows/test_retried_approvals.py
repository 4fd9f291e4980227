"""What people have decided about an action also holds for its retries, and for a second run."""

from __future__ import annotations

import json
from typing import Any

import pytest

from sluicegate.schemas import events as ev
from tests.support.worlds.chain_world import APPROVAL, PAYMENT, WAIT, ChainWorld, flow
from tests.support.worlds.finance_world import ALLOW, ask
from tests.support.worlds.world import ids

RETRIED = PAYMENT | {"retry": {"attempts": 3, "backoff_sec": 1}}
LIMIT = '{"max_amount_usd":500}'


def fail(world: ChainWorld, job_id: str) -> None:
    world.start(grant := world.grants(job_id)[0])
    world.finish(grant, succeeded=False)
    world.advance(5)


def test_a_retry_keeps_the_reviewers_limit() -> None:
    """The second attempt asked nobody and had no limit, so it paid 60,000 USD."""
    world = ChainWorld(flow=flow(APPROVAL | {"route": "treasury"}, RETRIED))
    step = f"{world.begin(60_000)}/s1"
    world.decide(f"{step}/1", "approve", "tess", constraints=LIMIT)
    for attempt in (1, 2):
        fail(world, f"{step}/{attempt}")
        assert json.loads(world.grants(f"{step}/{attempt + 1}")[0].constraints) == json.loads(LIMIT)
    world.check_evidence()


def test_a_job_that_exceeds_its_limit_is_not_retried() -> None:
    """The next attempt would exceed the same limit."""
    world = ChainWorld(flow=flow(APPROVAL | {"route": "treasury"}, RETRIED))
    job_id = f"{world.begin(60_000)}/s1/1"
    world.decide(job_id, "approve", "tess", constraints=LIMIT)
    (grant,) = world.grants(job_id)
    refusal: dict[str, Any] = {"granted_seq": grant.granted_seq, "code": "constraint_exceeded", "message": "too much"}
    world.write_unsigned("job.starts", grant.agent_id, ev.GrantRefused(**ids(grant), worker_id="w1", **refusal))
    world.run()
    assert [one.outcome for one in world.events("workflow.runs", ev.RunEnded)] == ["failed"]


def test_an_edited_job_is_not_retried() -> None:
    """The retry would have the original payload, and the rule about first actions would no longer hold it."""
    first = ask("first", {"first_time_action": True}, route="treasury", editable=["amount"])
    world = ChainWorld(flow=flow(RETRIED), limits=[first, ALLOW])
    job_id = f"{world.begin(60_000)}/s0/1"
    edits = world.keys.seal(b'{"amount":500}', bytes(16), "", "edit")
    world.decide(job_id, "approve", "tess", edited=["amount"], edits=edits)
    fail(world, job_id)
    assert [one.outcome for one in world.events("workflow.runs", ev.RunEnded)] == ["failed"]


@pytest.mark.parametrize("between", [[], [WAIT]])
def test_only_the_treasury_overrules_its_denial_of_a_run(between: list[Any]) -> None:
    """The agent names no conversation, so it may ask again. After a wait, that question went to the clerks alone."""
    world = ChainWorld(flow=flow(APPROVAL | {"route": "treasury"}, *between, PAYMENT))
    world.begin(60_000)
    world.decide(world.list_open()[0], "deny", "tess")
    job_id = f"{world.begin(60_000)}/s{1 + len(between)}/1"
    if between:
        world.approve(world.list_open()[0], "tom")
        world.advance(61)
    assert world.request(job_id).identical_calls[0].outcome == "denied"
    assert world.approve(job_id, "carl", "tess") == [0, 1]
    world.check_evidence()
