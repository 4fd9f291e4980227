from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from sluicegate.clients.agent import Agent, AsyncAgent
from sluicegate.clients.jobs.outcomes import Handle, Judged, NotCancelled, Outcome
from sluicegate.clients.pending import Pending
from sluicegate.schemas.errors import BadInput, LoginRefused
from sluicegate.schemas.events import Answer, Cause, Intent, Withdrawal
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.kafka.client import NotPermitted, Publisher, Tail
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.identity import HmacKey, derive_agent_secret, verify_record
from sluicegate.streams.keys.logins import load_logins, resolve_login, save_logins
from sluicegate.streams.settings import Settings
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until
from tests.support.worlds.clients_events import (
    answered,
    closed,
    decision,
    make_cause,
    questioned,
    refused,
    repeated,
    result,
)
from tests.support.worlds.clients_world import WAIT_SEC, RawClient

pytestmark = [pytest.mark.kafka, pytest.mark.smoke]


@pytest.fixture
def settings(tenant: TenantFactory) -> Settings:
    settings = tenant(agents=("a", "b"), services=("gate", "outputs"))
    keys.make_master(settings)
    keys.create_agent_key(settings, "a")
    return settings


@pytest.fixture
def gate(settings: Settings) -> RawClient:
    return RawClient(settings, "gate")


@pytest.fixture
def outputs(settings: Settings) -> RawClient:
    return RawClient(settings, "outputs")


@pytest.fixture
def agent(settings: Settings) -> Iterator[Agent]:
    with Agent(settings, "a") as agent:
        yield agent


def cause_of(pending: Pending) -> Cause:
    return make_cause(offset=pending.handle.offset, partition=pending.handle.partition)


def allow(gate: RawClient, pending: Pending) -> None:
    gate.write("job.decisions", "a", decision(cause=cause_of(pending), job_hash=pending.handle.job_hash))


def test_an_agent_keeps_nothing_of_jobs_that_nobody_waits_for(agent: Agent) -> None:
    """Else its memory would grow with every job."""
    kept = agent.submit("job.read", {}, job_id="kept")
    agent.submit("job.read", {}, job_id="kept")
    agent.submit("job.read", {}, job_id="dropped")
    until(lambda: list(agent._ensure_reader()._listeners) == [kept.job_id], wait_sec=5)


def test_gate_can_verify_what_an_agent_writes(settings: Settings, agent: Agent) -> None:
    """An intent is signed by its agent over its exact bytes, has the agent's id as its key, and carries its trace."""
    agent.submit("job.read", {"n": 1}, job_id="j1", traceparent="00-1-2-01")
    tail = Tail(settings, "gate", ("job.intents",), start="beginning")
    records: list[Record] = []
    while not records:
        records = tail.poll(0.05)
    tail.close()
    record = records[0]
    secret = derive_agent_secret(keys.load_master(settings), "a")
    topic = f"{settings.tenant}.job.intents"
    signature_check = verify_record(
        record.headers, topic, record.key, record.value, record.timestamp_ms, lambda _: HmacKey("", secret)
    )
    assert signature_check.code is None
    assert (record.key, dict(record.headers)["traceparent"]) == (b"a", b"00-1-2-01")
    assert dict(record.headers)["ce_type"] == b"sluicegate.Intent.v1"


def test_decision_and_result_come_back(agent: Agent, gate: RawClient, outputs: RawClient) -> None:
    """The agent reads what policy said, then what the worker returned."""
    pending = agent.submit("job.read", {"n": 1}, job_id="j1")
    allow(gate, pending)
    judged = pending.decision(WAIT_SEC)
    assert isinstance(judged, Judged)
    outputs.write("job.results", "a", result())
    outcome = pending.result(WAIT_SEC)
    assert isinstance(outcome, Outcome)
    assert outcome.value == {"rows": 3}


def test_unanswered_job_gives_a_handle_that_another_process_resumes(
    settings: Settings, agent: Agent, gate: RawClient, outputs: RawClient
) -> None:
    """After the time-out the caller holds a handle; what came meanwhile is found from it, by another client too."""
    pending = agent.submit("job.read", {"n": 1}, job_id="j1")
    handle = pending.result(0)
    assert isinstance(handle, Handle)
    assert not handle.done
    allow(gate, pending)
    outputs.write("job.results", "a", result())
    with Agent(settings, "a") as other:
        outcome = other.resume(handle.text).result(WAIT_SEC)
    assert isinstance(outcome, Outcome)
    assert outcome.succeeded


def test_refusal_of_a_forgery_under_my_id_is_ignored(agent: Agent, gate: RawClient) -> None:
    """Another's refused record under my job id does not end my job; the refusal of my own does."""
    pending = agent.submit("job.read", {"n": 1}, job_id="j1")
    forged = make_cause(offset=pending.handle.offset + 1, partition=pending.handle.partition)
    gate.write("job.decisions", "a", refused(cause=forged, authenticated=False))
    gate.write("job.decisions", "a", refused(cause=cause_of(pending), code="stale"))
    outcome = pending.result(WAIT_SEC)
    assert isinstance(outcome, Outcome)
    assert (outcome.outcome, outcome.code) == ("denied", "stale")


def test_job_sent_again_after_its_end_gets_the_first_result(agent: Agent, gate: RawClient, outputs: RawClient) -> None:
    """A caller that crashed sends the same job again and gets the earlier result from the log."""
    first = agent.submit("job.read", {"n": 1}, job_id="j1")
    allow(gate, first)
    at = outputs.write("job.results", "a", result())
    gate.write(
        "job.decisions",
        "a",
        closed("succeeded", cause=make_cause("job.results", at.offset, at.partition), by="outputs"),
    )
    assert first.result(WAIT_SEC).done
    again = agent.submit("job.read", {"n": 1}, job_id="j1")
    assert again.handle.job_hash == first.handle.job_hash
    gate.write("job.decisions", "a", repeated("succeeded", cause=cause_of(again)))
    outcome = again.result(WAIT_SEC)
    assert isinstance(outcome, Outcome)
    assert outcome.value == {"rows": 3}


def test_cancelled_job_is_withdrawn(agent: Agent, gate: RawClient) -> None:
    """A withdrawal is a signed record, and the job then ends as withdrawn, not as denied."""
    pending = agent.submit("job.read", {"n": 1}, job_id="j1")
    allow(gate, pending)
    pending.withdraw("not needed")
    events = gate.read_until(("job.intents",), lambda events: any(isinstance(event, Withdrawal) for event in events))
    assert [type(event) for event in events] == [Intent, Withdrawal]
    gate.write("job.decisions", "a", closed("withdrawn", reason="not needed", by="agent/a"))
    outcome = pending.cancel("again", WAIT_SEC)
    assert isinstance(outcome, Outcome)
    assert outcome.outcome == "withdrawn"


def test_job_of_another_process_is_found_by_its_id(
    settings: Settings, agent: Agent, gate: RawClient, outputs: RawClient
) -> None:
    """By its id alone an agent finds a job it submitted earlier."""
    allow(gate, agent.submit("job.read", {"n": 1}, job_id="j1"))
    outputs.write("job.results", "a", result())
    with Agent(settings, "a") as other:
        assert other.find("j1").result(WAIT_SEC).done


def test_an_id_alone_finds_its_latest_job(settings: Settings, gate: RawClient, outputs: RawClient) -> None:
    """The first job of this id has succeeded. The state is right at once, without any wait."""
    gate.write("job.decisions", "a", decision())
    outputs.write("job.results", "a", result())
    gate.write("job.decisions", "a", decision("DENY", seq=5, submission_seq=5))
    with Agent(settings, "a") as other:
        outcome = other.find("j1").result(0)
    assert isinstance(outcome, Outcome)
    assert (outcome.outcome, outcome.value) == ("denied", None)


def test_asyncio_waits_for_many_jobs_without_a_thread_each(
    settings: Settings, gate: RawClient, outputs: RawClient
) -> None:
    """A hundred jobs wait in one event loop, and their answers reach them."""

    async def story() -> list[Outcome | Handle]:
        async with AsyncAgent(settings, "a") as agent:
            jobs = [await agent.submit("job.read", {"n": 1}, job_id=f"j{number}") for number in range(100)]
            waiting = [asyncio.ensure_future(job.result(WAIT_SEC)) for job in jobs]
            await asyncio.sleep(0)
            for job in jobs:
                cause = make_cause(offset=job.handle.offset, partition=job.handle.partition)
                found = decision(job_id=job.job_id, job_hash=job.handle.job_hash, word="DENY", cause=cause)
                await asyncio.to_thread(gate.write, "job.decisions", "a", found)
            return await asyncio.gather(*waiting)

    outcomes = asyncio.run(story())
    assert [outcome.outcome for outcome in outcomes if isinstance(outcome, Outcome)] == ["denied"] * 100


def test_handle_of_another_agent_is_refused(agent: Agent) -> None:
    """A handle is resumed by the agent whose job it is."""
    with pytest.raises(BadInput, match="belongs to agent `b`"):
        agent.resume(Handle.of_job("b", "j1"))


def test_agent_may_not_write_a_grant(settings: Settings) -> None:
    """The broker refuses an agent's login on any topic but its own, and the error names login and topic."""
    with pytest.raises(NotPermitted, match=r"agent\.a` may not write `.*job\.grants\.default`"):
        Publisher(settings, "agent.a").publish("job.grants.default", b"j1", b"x", ())


def test_wrong_password_ends_at_once(settings: Settings, tmp_path_factory: pytest.TempPathFactory) -> None:
    """A wrong password is an error within seconds, not a wait forever."""
    other = tmp_path_factory.mktemp("logins") / "logins.json"
    save_logins(other, {**load_logins(settings.logins_path), resolve_login(settings, "agent.a"): "wrong"})
    with pytest.raises(LoginRefused, match=r"agent\.a"):
        Agent(settings.model_copy(update={"logins_file": other}), "a")


def test_refused_cancellation_says_why(agent: Agent, gate: RawClient) -> None:
    """A cancellation that came too late is answered as such, and the job goes on."""
    pending = agent.submit("job.read", {"n": 1}, job_id="j1")
    allow(gate, pending)
    assert pending.decision(WAIT_SEC).done
    pending.withdraw("too late")
    seen = make_cause(offset=pending.handle.offset + 1, partition=pending.handle.partition)
    gate.write("job.decisions", "a", refused(cause=seen, subject="withdrawal", code="started", message="it runs"))
    answer = pending._wait(pending._get_cancellation, WAIT_SEC)
    assert isinstance(answer, NotCancelled)
    assert answer.code == "started"


def test_a_question_is_answered_in_one_line(agent: Agent, gate: RawClient) -> None:
    """The agent waits for a question as for a decision. Its answer is a signed record, which the gate confirms."""
    pending = agent.submit("job.read", {"n": 1}, job_id="j1")
    asked = decision("REQUIRE_APPROVAL", request_id="r1", cause=cause_of(pending), job_hash=pending.handle.job_hash)
    gate.write("job.decisions", "a", asked)
    gate.write("job.decisions", "a", questioned())
    question = pending.question(WAIT_SEC)
    assert question is not None
    agent.answer(question, "it is a holiday")
    events = gate.read_until(("job.intents",), lambda events: any(isinstance(event, Answer) for event in events))
    assert isinstance(events[-1], Answer)
    assert (events[-1].question_id, events[-1].request_id) == ("q1", "r1")
    assert not pending.answered(question, 0)
    gate.write("job.decisions", "a", answered("q1"))
    assert pending.answered(question, WAIT_SEC)
    assert pending.question() is None
