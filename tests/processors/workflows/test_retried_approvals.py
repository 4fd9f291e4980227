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


@pytest.mark.parametrize(("limits", "retries"), [(LIMIT, 0), ("{}", 1)])
def test_a_job_that_a_reviewer_has_limited_is_not_retried(limits: str, retries: int) -> None:
    """The second attempt asked nobody and had no limit, so it paid 60,000 USD."""
    world = ChainWorld(flow=flow(APPROVAL | {"route": "treasury"}, RETRIED))
    step = f"{world.begin(60_000)}/s1"
    world.decide(f"{step}/1", "approve", "tess", constraints=limits)
    fail(world, f"{step}/1")
    assert len(world.grants(f"{step}/2")) == retries
    world.check_evidence()


@pytest.mark.parametrize("how", ["refused", "overran", "breached"])
def test_a_job_that_exceeds_a_limit_is_not_retried(how: str) -> None:
    """The next attempt would exceed the same limit, after it has spent the same budget again."""
    world = ChainWorld(flow=flow(RETRIED | {"constraints": json.loads(LIMIT)}))
    (grant,) = world.grants(job_id := f"{world.begin(60_000)}/s0/1")
    worker: dict[str, Any] = {**ids(grant), "worker_id": "w1"}
    reports = {
        "refused": ev.GrantRefused(**worker, granted_seq=grant.granted_seq, code="constraint_exceeded", message="no"),
        "overran": ev.Ended(**worker, outcome="overran"),
        "breached": ev.Breached(**worker, constraint="max_amount_usd", detail="too much", prevented=True),
    }
    if how != "refused":
        world.start(grant)
    world.write_unsigned("job.starts", grant.agent_id, reports[how])
    world.run()
    if how == "breached":
        world.finish(grant, succeeded=False)
        world.decide(job_id, "approve", choice="release")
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
