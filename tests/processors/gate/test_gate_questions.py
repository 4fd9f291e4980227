"""Reviewers may ask the agent, and a second person may contradict the first."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.schemas.events import (
    Answered,
    Ask,
    Closed,
    Decision,
    Event,
    Handling,
    IncidentRecorded,
    LevelChanged,
    Noted,
    Permit,
    Question,
    Questioned,
    Refused,
    RequestAnswered,
    SecondReviewDrawn,
)
from sluicegate.schemas.key_ids import job_key
from sluicegate.schemas.payload import ANSWER_BYTES_MAX, SALT_BYTES, wrap_unencrypted
from tests.support.policies.questions import answer, ask, world
from tests.support.worlds.erasure_world import make_erasure_world, pay
from tests.support.worlds.gate_world import faults, resolve
from tests.support.worlds.world import PEOPLE, TENANT, World, agent_key, policy_files

__all__ = ["world"]


def test_a_question_reaches_the_agent_and_its_answer_the_desk(world: World) -> None:
    """Both are events of the gate's journal; the request stays open, and its approval counts."""
    request_id = world.request("j1").request_id
    asking = Handling(handling_id="h", request_id=request_id, desk="desk", action="ask", note="why on a Friday?")
    world.signed(PEOPLE["ken"], "approval.verdicts", "desk", asking)
    world.run()
    question = world.last("approval.resolutions", Question)
    asked = world.last("job.decisions", Questioned)
    assert (asked.question_id, asked.request_id, asked.text) == (question.question_id, request_id, "why on a Friday?")
    answer(world, question)
    request_answered = world.last("approval.requests", RequestAnswered)
    assert (request_answered.question_id, request_answered.request_id, request_answered.desk) == (
        question.question_id,
        request_id,
        "desk",
    )
    assert world.keys.open(request_answered.answer)[0] == b'"it is a holiday"'
    assert world.last("job.decisions", Answered).question_id == question.question_id
    note = world.last("approval.events", Noted)
    assert (note.kind, note.detail) == ("answer", question.question_id)
    world.decide("j1", "approve")
    assert len(world.grants("j1")) == 1
    assert world.verify().clean


@pytest.mark.parametrize(
    ("changes", "code"),
    [
        ({"question_id": "q2"}, "unknown_question"),
        ({"request_id": "r2"}, "unknown_request"),
        ({"job_id": "j2"}, "unknown_request"),
        ({"agent_id": "other"}, "agent_mismatch"),
        ({"signer": agent_key("other")}, "agent_mismatch"),
        ({"signer": PEOPLE["ken"]}, "agent_mismatch"),
        ({"answer": wrap_unencrypted(bytes(ANSWER_BYTES_MAX), bytes(SALT_BYTES))}, "answer_bytes_max"),
    ],
)
def test_an_answer_is_refused_by_its_code(world: World, changes: Any, code: str) -> None:
    """The gate checks the sender, the question and the size. A valid answer afterwards is accepted once."""
    question = ask(world)
    answer(world, question, **changes)
    refused = world.last("job.decisions", Refused)
    assert (refused.code, refused.subject) == (code, "answer")
    assert world.events("approval.requests", RequestAnswered) == []
    answer(world, question)
    answer(world, question)
    assert len(world.events("approval.requests", RequestAnswered)) == 1
    assert world.last("job.decisions", Refused).code == "unknown_question"


def test_an_answer_is_sealed_as_payloads_are(tmp_path: Path) -> None:
    """Under the key of its own job; plain text and another job's key are refused."""
    world = make_erasure_world(tmp_path)
    pay(world)
    question = ask(world)
    answer(world, question)
    assert world.last("job.decisions", Refused).code == "unsealed"
    for job_id, code in (("j2", "malformed"), ("j1", None)):
        key_id = job_key(TENANT, "deployer", world.log.clock_ms, job_id).text
        answer(world, question, answer=world.keys.seal(b'"x"', bytes(SALT_BYTES), key_id))
        if code is not None:
            assert world.last("job.decisions", Refused).code == code
    assert world.keys.open(world.last("approval.requests", RequestAnswered).answer)[0] == b'"x"'
    world.erase("j1")
    assert faults(world) == []


def test_only_a_job_that_waits_is_asked_about(world: World) -> None:
    """A question that comes too late, or is another application's, leaves the agent alone."""
    question = ask(world, origin="outputs")
    resolve(world, world.request("j1"))
    ask(world)
    assert world.events("job.decisions", Questioned) == []
    answer(world, question)
    assert world.last("job.decisions", Refused).code == "unknown_request"
    assert [event.kind for event in world.events("job.decisions", Noted)] == ["question"]
    assert world.events("job.results", Refused) == []


# --- second reviews


def second(world: World, outcome: str, job_id: str = "j1") -> None:
    """Resolve a second review of the job by another person, who does not know of the first approval."""
    request = world.request(job_id)
    again = msgspec.structs.replace(request, kind="second_review", request_id="second")
    resolve(world, again, "mia", outcome=outcome, of_request_id=request.request_id)


def notes(world: World) -> list[str]:
    events = [event for event in world.events("job.decisions", Event) if isinstance(event, (Noted, IncidentRecorded))]
    return [event.kind if isinstance(event, Noted) else "incident" for event in events]


def test_a_second_review_that_agrees_is_only_noted(world: World) -> None:
    """Nothing else follows from it."""
    resolve(world, world.request("j1"))
    second(world, "approved")
    assert notes(world) == ["second_review"]
    assert len(world.grants("j1")) == 1
    assert faults(world) == []


def test_the_desks_second_review_reaches_the_gate() -> None:
    """A sampled approval is looked at again by somebody else, whose denial is an incident."""
    contract = "approval_queue_policy: {}\nfatigue_controls: { sampled_second_review_rate: 1.0 }\n"
    world = World(policy_files(**{"contract.yaml": contract}))
    world.submit("j1", "job.crm.read", ask=Ask(reason="unsure"))
    world.decide("j1", "approve")
    review_drawn = world.last("approval.events", SecondReviewDrawn)
    world.decide("j1", "deny", "mia", request_id=review_drawn.second_request_id)
    assert notes(world) == ["second_review", "incident"]
    assert world.verify().clean


def test_a_disagreement_is_an_incident_and_ends_what_was_permitted() -> None:
    """The permit is gone, and another attempt waits for people again."""
    match = 'match: { topics: ["job.*"] }'
    rules = f"rules: [{{ id: r, {match}, decision: require_approval, permit: {{ uses_max: 9, lasts_sec: 3600 }} }}]"
    world = World({**policy_files(), "safety-policy.yaml": rules})
    world.submit("j1", "job.deploy.web")
    resolve(world, world.request("j1"), permit=Permit(uses_max=9, lasts_sec=3600, scopes=[1]))
    world.submit("j0", "job.deploy.web")
    assert world.last("job.decisions", Decision).permit_ids
    second(world, "denied")
    assert notes(world) == ["second_review", "incident"]
    incident = world.last("job.decisions", IncidentRecorded)
    assert incident.detail == "a second reviewer disagrees with the approval: because"
    world.submit("j2", "job.deploy.web")
    assert world.last("job.decisions", Decision).permit_ids == []
    world.lapse(world.grants("j1")[0])
    assert (len(world.grants("j1")), world.last("job.decisions", Decision).request_id is not None) == (1, True)
    assert faults(world) == []


def test_a_disagreement_counts_as_found_wrong() -> None:
    """As after break-glass: the agent's success is an error, and the approval no label."""
    levels = """
autonomy_levels:
  level_0: { name: none, rules: [ { match: { topics: ["*"] }, decision: require_approval } ] }
  level_1: { name: all, rules: [ { match: { topics: ["*"] }, decision: allow } ] }
promotion_criteria:
  { min_successful_actions: 2, max_error_rate: 0.4, review_period_days: 1, requires_human_sign_off: true }
"""
    world = World(policy_files(**{"safety-policy.yaml": levels}))  # no other rule holds the jobs at level 1
    for job_id in ("j1", "j2", "j3"):
        world.submit(job_id, "job.deploy.web")
        resolve(world, world.request(job_id))
        if job_id == "j1":
            second(world, "denied")
        world.start(world.grants(job_id)[0])
        world.finish(world.grants(job_id)[0])
    assert [event.outcome for event in world.events("job.decisions", Closed)] == ["succeeded"] * 3
    asked = world.last("agent.autonomy", LevelChanged)
    assert (asked.successes_count, asked.errors_count) == (2, 1)
    assert (asked.labelled_correct_count, asked.labelled_wrong_count) == (2, 1)


def test_a_disagreement_about_a_job_long_gone_is_still_an_incident(world: World) -> None:
    """The gate has forgotten the job; the log has not."""
    request = world.request("j1")
    resolve(world, request, outcome="denied")
    world.advance(31 * 86_400)
    world.submit("x", "job.crm.read")
    second(world, "denied")
    assert notes(world)[-2:] == ["second_review", "incident"]
    assert faults(world) == []
