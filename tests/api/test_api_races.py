"""Races in the agent API, forced against the real steps in memory. A running tenant hits them only by chance."""

from __future__ import annotations

import asyncio
import base64
import hashlib
import threading
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import httpx2
import pytest

from sluicegate.api import app
from sluicegate.api.callers import BODY_BYTES_MAX, Caller
from sluicegate.api.jobs import agent_jobs
from sluicegate.api.jobs.agent_jobs import AgentJobs, Declined
from sluicegate.api.jobs.job import derive_runner_id
from sluicegate.coding_agents.claude_code.hooks import SECRET_EDIT, UNCERTAIN_EDIT
from sluicegate.coding_agents.endpoints import OPERATIONS
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import ApiReview, AttemptStarted, Closed, Intent, Output, Result, TokenChanged
from sluicegate.streams.process.readers import Readers
from sluicegate.streams.views.jobs import CLAIM_MS_MAX
from tests.support.adapters.conformance import make_png
from tests.support.worlds.api_world import ACTIONS, ApiWorld, WorldFollower, serve_in_memory
from tests.support.worlds.world import ARTICLE, OPERATOR, World, policy_files


@pytest.fixture
def api_world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[ApiWorld]:
    """Job `j` is approved, and nobody has taken its permission."""
    with serve_in_memory(tmp_path, monkeypatch) as api_world:
        api_world.submit("j", "job.own.pay")
        api_world.decide("j", "approve")
        api_world.follow()
        yield api_world


def test_a_permission_taken_at_the_last_moment_is_handed_out(api_world: ApiWorld) -> None:
    """Otherwise the job would count as unreported. Long after the grant has expired, it is not handed out."""
    api_world.advance(299.9)
    api_world.meanwhile["after"] = lambda: api_world.advance(0.2)
    assert api_world.take() == "permitted"
    api_world.advance(60)
    assert api_world.take() == "running"


def test_an_expired_grant_is_not_taken(api_world: ApiWorld) -> None:
    """Also before its timer fires."""
    api_world.log.advance(300_001)
    assert (api_world.take(), list(api_world.log.records("job.starts"))) == ("paused", [])


@pytest.mark.parametrize("kind", ["pause", "revoke"])
def test_a_pause_or_revoke_applies_until_the_permission_is_sent(api_world: ApiWorld, kind: str) -> None:
    """`outputs` may take long to accept the start."""
    api_world.meanwhile["after"] = lambda: api_world.command(kind, "agent:deployer")
    assert api_world.take() == ("paused" if kind == "pause" else "running")


def test_an_allowed_call_has_its_permission_with_the_grant(api_world: ApiWorld) -> None:
    """No `Started` is written. Only the claim of the intent gets it, again if it asks again."""
    claims = ("mine", "rival", "mine")
    assert [api_world.submit_allowed(claim) for claim in claims] == ["permitted", "running", "permitted"]
    assert list(api_world.log.records("job.starts")) == []
    assert api_world.last("job.results", AttemptStarted).worker_id == derive_runner_id("mine")
    assert api_world.call("jobs/r/output", output=1)["state"] == "succeeded"
    assert api_world.verify().faults == []


@pytest.mark.parametrize("kind", ["pause", "revoke"])
def test_a_pause_after_the_grant_withholds_the_permission_of_an_allowed_call(api_world: ApiWorld, kind: str) -> None:
    """The agent API looks last, as it does for a job that was held."""
    api_world.meanwhile["after"] = lambda: api_world.command(kind, "agent:deployer")
    assert api_world.submit_allowed() == ("paused" if kind == "pause" else "running")


def test_the_claim_of_an_intent_that_waited_for_the_gate_does_not_count(api_world: ApiWorld) -> None:
    """Its caller may have given up. The job would count as started, and then as unreported, though nothing ran."""

    def write_late(*out: Any) -> tuple[int, int]:
        record = api_world.log.produce(*out)
        api_world.log.advance(CLAIM_MS_MAX + 1)
        return record.partition, record.offset

    api_world.publisher.publish = write_late
    assert api_world.submit_allowed() is None
    api_world.publisher.publish = api_world.write
    api_world.run()
    api_world.follow()
    assert [api_world.submit_allowed(claim) for claim in ("rival", "mine")] == ["permitted", "running"]
    assert api_world.verify().faults == []


def test_the_claim_of_a_job_that_was_held_does_not_count(api_world: ApiWorld) -> None:
    """Whoever asks first after the approval runs it."""
    api_world.call("jobs", job_id="h", topic="job.own.pay", payload={}, claim="gone", wait_sec=0)
    api_world.decide("h", "approve")
    api_world.follow()
    assert api_world.call("jobs/h/start", claim="later", wait_sec=0)["state"] == "permitted"


@pytest.mark.parametrize(
    ("path", "subagent", "refusal"),
    [("/p/.env", None, SECRET_EDIT), (".env", None, SECRET_EDIT), ("a", "sub", UNCERTAIN_EDIT), ("a", None, None)],
)
def test_an_edit_of_a_secret_file_is_refused_if_it_would_wait(
    api_world: ApiWorld, path: str, subagent: str | None, refusal: str | None
) -> None:
    """Claude Code would compare it with the file before a person could decide. The model is told what to do instead."""
    actions = "actions: [{ topics: [job.coding.edit], run_by: agent, effects: { file_path: write_path } }]"
    rules = "rules: [{ id: secret, match: { risk_tags: [secrets] }, decision: require_approval }]"
    api_world.activate(policy_files(**{"actions.yaml": actions, "secret.yaml": rules}))
    use = {"session_id": "s", "cwd": "/p", "tool_name": "Edit", "tool_use_id": "u", "tool_input": {"file_path": path}}
    answer = api_world.call("hooks/claude-code/PreEdit", **use, agent_id=subagent)
    assert answer.get("hookSpecificOutput", {}).get("permissionDecisionReason") == refusal


@pytest.mark.parametrize(
    ("text", "is_audited", "is_copied"),
    [("plain", False, False), ("plain", True, True), ("card 4111 1111 1111 1111", False, True)],
)
def test_an_output_that_claude_code_keeps_is_in_the_log_once(
    api_world: ApiWorld, text: str, is_audited: bool, is_copied: bool
) -> None:
    """Unless review changed it, or an audit may show it. The job has succeeded all the same."""
    if is_audited:
        audit = (ARTICLE / "audit-policy.yaml").read_text()
        api_world.activate(policy_files(**{"actions.yaml": ACTIONS, "audit-policy.yaml": audit}))
    use = {"session_id": "s", "cwd": "/p", "tool_name": "Read", "tool_use_id": "u", "tool_input": {"file_path": "a"}}
    assert api_world.call("hooks/claude-code/PreToolUse", **use) == {"continue": True}
    answer = api_world.call("hooks/claude-code/PostToolUse", **use, tool_response=text)
    assert ("hookSpecificOutput" in answer) == (text != "plain")
    result = api_world.last("job.results", Result)
    assert (result.output is not None, api_world.last("job.decisions", Closed).outcome) == (is_copied, "succeeded")
    assert api_world.call("hooks/claude-code/PostToolBatch", session_id="s", tool_calls=[use]) == {"continue": True}
    status = api_world.call(f"jobs/{result.job_id}/start", wait_sec=0)
    assert (status["state"], status["review"] == "incomplete") == ("succeeded", not is_copied)
    assert api_world.verify().faults == []


def test_a_grant_of_an_unknown_gate_is_no_permission(api_world: ApiWorld) -> None:
    """The right to write the topic is not enough."""
    api_world.api.gates = {}
    assert api_world.take() is None


def test_no_permission_follows_the_end_of_the_job(api_world: ApiWorld) -> None:
    """Another agent API got the report, and this one reads the gate's end-of-job event before the result."""
    assert api_world.take() == "permitted"
    job = AgentJobs(api_world.api, "deployer").get_job("j")
    assert job.grant is not None
    api_world.finish(job.grant, worker=job.runner or "")
    api_world.follow("job.decisions")
    assert api_world.take() == "running"


def test_an_api_that_has_not_caught_up_permits_nothing(api_world: ApiWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """An unread record may end the job."""
    monkeypatch.setattr(WorldFollower, "has_caught_up", False)
    assert api_world.ask("POST", "/start")["code"] == "unavailable"
    assert api_world.call("jobs/unread/start")["code"] == "unavailable", "the job may be in the unread part"


@pytest.mark.parametrize("is_approved", [False, True])
def test_a_waiting_call_is_answered_at_a_shutdown_even_if_the_index_lags(
    api_world: ApiWorld, is_approved: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The rebalance that a shutdown causes can itself delay the index. Such an index still permits nothing."""

    class Shutdown(asyncio.Event):
        async def wait(self) -> Any:
            if is_approved:
                api_world.decide("k", "approve")
                api_world.follow()
            monkeypatch.setattr(WorldFollower, "has_caught_up", False)
            api_world.api.release_waiters()

    monkeypatch.setattr(api_world.api, "subscribe", lambda *_: nullcontext(Shutdown()))
    answer = api_world.call("jobs", job_id="k", topic="job.own.pay", payload={}, claim="mine", wait_sec=30)
    assert (answer.get("state") or answer["code"]) == ("unavailable" if is_approved else "waiting")


def test_no_result_leaves_after_its_token_was_revoked(api_world: ApiWorld) -> None:
    """The token was valid when the call began."""
    api_world.take()
    revoked = TokenChanged(command_id="r", scope="agent:deployer", by=OPERATOR.key_id)
    api_world.meanwhile["after"] = lambda: api_world.signed(OPERATOR, "control.commands", revoked.scope, revoked)
    assert api_world.ask("POST", "/output", output=1).get("code") == "wrong_token"


def test_a_job_that_is_erased_while_it_runs_ends_with_its_report(api_world: ApiWorld) -> None:
    """Its agent did nothing wrong."""
    api_world.take()
    api_world.keys.erased = True
    actual = api_world.ask("POST", "/output", output="paid")
    assert (actual.get("state"), actual.get("review")) == ("succeeded", "withheld")


def test_a_withdrawal_follows_a_job_that_goes_back_on_hold(api_world: ApiWorld) -> None:
    """Its grant expires during a pause, just before the agent API refuses it."""
    api_world.command("pause", "agent:deployer")
    api_world.meanwhile["before"] = lambda: api_world.advance(300)
    assert api_world.ask("DELETE").get("state") == "withdrawn"


def test_calls_that_begin_together_share_the_limit_of_bytes(api_world: ApiWorld) -> None:
    """Their bodies arrive after all the calls were admitted."""
    caller = Caller(api_world.api, "deployer", Readers())
    caller.count_bytes(100 * BODY_BYTES_MAX)
    with pytest.raises(Declined, match="bytes a second"):
        caller.count_bytes(1)


def test_a_large_body_is_not_parsed_in_the_event_loop(api_world: ApiWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """That can take a second, in which no other agent would get an answer."""
    threads = set()

    def is_deep(content: bytes) -> bool:
        if len(content) > 100_000:
            threads.add(threading.current_thread())
        return False

    api_world.take()
    monkeypatch.setattr("sluicegate.schemas.payload.is_deep", is_deep)
    assert api_world.ask("POST", "/output", output="word " * 21_000)["done"]
    assert threads
    assert threading.current_thread() not in threads


def test_disconnecting_gives_an_agent_no_extra_threads(api_world: ApiWorld) -> None:
    """A thread keeps running, and counts against the limit, after its call is cancelled."""
    jobs, should_continue = AgentJobs(api_world.api, "deployer"), threading.Event()

    async def hang_up() -> bool:
        calls = [
            asyncio.ensure_future(jobs.run_in_thread(should_continue.wait, 10)) for _ in range(agent_jobs.THREADS_MAX)
        ]
        await asyncio.wait(calls, timeout=0)
        for call in calls:
            call.cancel()
        await asyncio.wait(calls)
        return jobs._threads.locked()

    locked = asyncio.run(hang_up())
    should_continue.set()
    assert locked


def test_the_api_exits_after_a_fatal_producer_error(api_world: ApiWorld, monkeypatch: pytest.MonkeyPatch) -> None:
    """It is then restarted. Otherwise it would look ready and respond with 503 forever."""

    def check() -> None:
        raise Unavailable("a fatal error")

    monkeypatch.setattr(api_world.api.publisher, "check", check, raising=False)
    with pytest.raises(Unavailable, match="a fatal error"):
        api_world.api.check()


def test_a_call_whose_output_does_not_fit_into_the_log_has_not_failed(api_world: ApiWorld) -> None:
    """A model that reads `failed` may pay again. The log has its summary, and verifies."""
    api_world.take()
    actual = api_world.ask("POST", "/output", output="x" * 1_500_000)
    assert (actual["state"], actual["output"] == "x" * 1_500_000) == ("succeeded", True)
    assert api_world.last("job.outputs", Output).output_size_bytes < 200
    assert api_world.verify().faults == []


def test_a_workers_review_of_its_own_output_counts_for_nothing() -> None:
    """Only the agent API reviews outside of `outputs`."""
    world = World()
    world.submit("j", "job.order.read")
    world.start(grant := world.grants("j")[0])
    world.finish(grant, b'"card 4111 1111 1111 1111"', api_review=ApiReview(decision="ALLOW", rule="mine"))
    assert world.last("job.results", Result).output_safety_decision == "REDACT"


def test_a_picture_does_not_use_up_the_rate_of_its_agent(api_world: ApiWorld) -> None:
    """It is not in the log. Else a series of screenshots would end in refusals."""
    api, picture = app.make_app(api_world.api, OPERATIONS), base64.b64encode(make_png(1_400_000)).decode()

    async def report_often() -> set[int]:
        async with httpx2.AsyncClient(transport=httpx2.ASGITransport(api), base_url="http://api") as http:
            request: dict[str, Any] = {"json": {"output": picture}, "headers": {"Authorization": "Bearer token"}}
            return {(await http.post("/v1/jobs/j/output", **request)).status_code for _ in range(12)}

    api_world.take()
    assert asyncio.run(report_often()) == {200}


@pytest.mark.parametrize(("hours", "state", "output"), [(0, "succeeded", "found"), (71, "unknown", None)])
def test_a_late_report_gets_its_reviewed_output(
    api_world: ApiWorld, hours: int, state: str, output: str | None
) -> None:
    """The agent's machine slept during the call. The permission is not handed out again."""
    assert api_world.take() == "permitted"
    for seconds in (4_000, 30, hours * 3_600):
        api_world.advance(seconds)
    api_world.follow()
    assert api_world.take() == "unknown"
    answer = api_world.ask("POST", "/output", output="found", wait_sec=0)
    assert (answer["state"], answer.get("output")) == (state, output)


@pytest.mark.parametrize("away", ["kafka", "outputs", "nothing"])
def test_the_next_intent_records_that_the_api_failed_to_take_a_report(api_world: ApiWorld, away: str) -> None:
    """So the gate does not hold the missing report against the agent."""

    def fail(*_: object) -> None:
        raise Unavailable("away")

    async def report_and_submit() -> None:
        transport, headers = (
            httpx2.ASGITransport(app.make_app(api_world.api, OPERATIONS)),
            {"Authorization": "Bearer token"},
        )
        async with httpx2.AsyncClient(transport=transport, headers=headers, base_url="http://api/v1") as http:
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr(
                    api_world.api.publisher,
                    "publish",
                    {"kafka": fail, "outputs": api_world.log.produce}.get(away, api_world.write),
                )
                await http.post("jobs/j/output", json={"output": 1, "wait_sec": 0})
            await http.post("jobs", json={"job_id": "k", "topic": "job.own.pay", "payload": {}, "wait_sec": 0})

    api_world.take()
    api_world.api.fault_at_ms = 7
    asyncio.run(report_and_submit())
    assert (api_world.last("job.intents", Intent).api_fault_at_ms > 7) == (away != "nothing")


def test_the_hash_of_a_report_has_a_salt_and_a_repeated_report_is_still_recognised(api_world: ApiWorld) -> None:
    """A later report with other content does not come back as if it had passed review."""
    api_world.submit_allowed()
    assert [api_world.call("jobs/r/output", output=output)["output"] for output in ("yes", "yes", "no")] == ["yes"] * 3
    assert api_world.last("job.results", Result).output_hash != hashlib.sha256(b'"yes"').hexdigest()
