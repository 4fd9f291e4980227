"""Jobs that their agent runs itself: what the steps do, what the API reads from the log, and what people are told."""

from __future__ import annotations

import itertools
import json
from pathlib import Path
from typing import Any

import pytest

from sluicegate.api.callers import BURST_SEC, TokenBucket
from sluicegate.api.jobs.feed import TOPICS
from sluicegate.api.jobs.index import JobIndex
from sluicegate.api.jobs.job import Entry, TrackedJob
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.processors.clickhouse.store import AuditStore
from sluicegate.processors.reports.sentences import describe_event
from sluicegate.schemas.events import (
    ApprovalRequest,
    Closed,
    Decision,
    Grant,
    LevelChanged,
    Refused,
    Result,
    TokenChanged,
)
from sluicegate.schemas.ids import AGENT_POOL, RUN_BY_AGENT
from sluicegate.streams.control.state import TOKENS_MAX
from sluicegate.streams.keys.identity import Signer
from tests.support.fixtures.clickhouse import project, rows
from tests.support.worlds.tree_world import SignedLog
from tests.support.worlds.world import CODEC, OPERATOR, PEOPLE, World, agent_key, policy_files

FILES = {
    "actions.yaml": "actions: [{topics: ['job.own.*'], run_by: agent, retry: safe}]",
    "bundle.yaml": "default_constraints: {max_runtime_sec: 600}",
    "levels.yaml": """
autonomy_levels:
  level_0: {name: low, rules: [{match: {topics: ['*.read']}, decision: allow_with_constraints}]}
  level_1: {name: high, rules: [{match: {topics: ['*.read']}, decision: allow_with_constraints}]}
demotion_triggers: [policy_violation]
""",
}


@pytest.fixture
def world() -> World:
    return World(policy_files(**FILES))


def granted(world: World, job_id: str = "j") -> Grant:
    world.submit(job_id, "job.own.read")
    return world.grants(job_id, AGENT_POOL)[-1]


def outcomes(world: World) -> list[str]:
    return [event.outcome for event in world.events("job.decisions", Closed)]


def entries(world: World, topic: str, job_id: str = "j") -> list[Entry]:
    entries = [Entry(record, CODEC.decode(record.value)) for record in world.log.records(topic)]
    return [entry for entry in entries if getattr(entry.event, "job_id", None) == job_id]


def seen(world: World) -> TrackedJob:
    return TrackedJob("deployer", "j", [entry for topic in TOPICS for entry in entries(world, topic)], world.keys)


def test_the_first_claim_wins_and_the_second_is_no_incident(world: World, audit_store: AuditStore) -> None:
    """Two API instances may ask at once. Nothing ran under the second."""
    grant = granted(world)
    assert seen(world).state == "ready"
    world.start(grant, "first")
    world.start(grant, "second")
    refused = world.last("job.results", Refused)
    assert (refused.code, refused.incident, seen(world).runner) == ("taken", False, "first")
    project(audit_store, world.records())
    assert rows(audit_store, "SELECT * FROM executions_without_grant") == []


def test_a_claim_that_came_too_late_is_no_run(world: World, audit_store: AuditStore) -> None:
    """No permission was handed out for it."""
    world.submit("j", "job.own.pay")
    world.decide("j", "approve")
    world.advance(300)
    world.start(world.grants("j", AGENT_POOL)[0])
    project(audit_store, world.records())
    assert rows(audit_store, "SELECT job_id FROM approved_never_run") == [["j"]]
    assert rows(audit_store, "SELECT attempt FROM attempts WHERE started_at IS NOT NULL") == []


def test_an_agent_needs_no_heartbeat_within_its_run_time(world: World) -> None:
    """Also beyond the time by which it had to start."""
    grant = granted(world)
    world.start(grant)
    world.advance(300)
    world.advance(329)
    world.finish(grant)
    assert outcomes(world) == ["succeeded"]


def test_what_is_never_reported_is_unknown_and_counted(world: World, audit_store: AuditStore) -> None:
    """It is not permitted again, even if a retry is safe. A late report corrects the count."""
    world.command("set_level", "agent:deployer", level=1, reason="good so far")
    grant = granted(world)
    world.start(grant)
    world.advance(300)
    world.advance(330)
    assert (outcomes(world), world.events("job.results", Result)) == (["unknown"], [])
    assert world.grants("j", AGENT_POOL) == [grant]
    changed = world.last("agent.autonomy", LevelChanged)
    assert (changed.change, changed.level) == ("set", 1)
    assert world.verify().faults == []
    project(audit_store, world.records())
    assert rows(audit_store, "SELECT agent_id, reported, unreported FROM run_by_agents") == [["deployer", 0, 1]]
    projected = world.records()
    world.finish(grant)
    project(audit_store, [record for record in world.records() if record not in projected])
    assert rows(audit_store, "SELECT agent_id, reported, unreported FROM run_by_agents") == [["deployer", 1, 0]]


def test_unclaimed_grants_are_withdrawn_after_an_hour(world: World) -> None:
    """Until then a parked run finds its grant. The test uses more jobs than share one timer."""
    for job_id in (*map(str, range(33)), "j"):
        granted(world, job_id)
    for _ in range(12):
        assert seen(world).state == "ready"
        world.advance(300)
    assert outcomes(world) == ["withdrawn"] * 34
    assert world.events("agent.autonomy", LevelChanged) == []


def test_the_api_is_consistent_however_far_each_topic_is_read(world: World) -> None:
    """The first grant lapses and a start comes too late for it; the second one runs."""
    first = granted(world)
    world.advance(300)
    second = world.grants("j", AGENT_POOL)[-1]
    world.start(first, "late")
    world.start(second)
    world.finish(second)
    topics = [entries(world, topic) for topic in TOPICS]
    for lengths in itertools.product(*[range(len(topic) + 1) for topic in topics]):
        job = TrackedJob(
            "deployer", "j", [entry for read, n in zip(topics, lengths, strict=True) for entry in read[:n]], world.keys
        )
        assert job.runner is None or (job.runner == "w1" and job.grant in (None, second)), lengths
        assert not job.has_ended or (job.fold.outcome and job.fold.outcome.value == {"ok": True}), lengths
    assert job.has_ended


def test_the_grant_is_in_the_partition_of_its_agent(world: World) -> None:
    """An agent API reads only some partitions. Workers still share the jobs of one agent."""
    granted(world)
    world.submit("w", "job.other.pay")
    world.decide("w", "approve")
    keys = [[record.key for record in world.log.records(f"job.grants.{pool}")] for pool in (AGENT_POOL, "default")]
    assert (keys, world.verify().faults) == ([[b"deployer"], [b"w"]], [])


def test_the_index_forgets_an_old_job_and_not_a_new_one_of_its_id(world: World, tmp_path: Path) -> None:
    """The gate lets an id be used again after the idempotency window."""
    index, kept_ms = JobIndex(tmp_path / "index", CODEC), 31 * 86_400_000
    world.start(grant := granted(world))
    world.finish(grant)
    world.advance(30 * 86_400 + 3_600)
    world.submit("j", "job.own.pay")
    index.add([("deployer", "j", entry) for topic in TOPICS for entry in entries(world, topic)], {}, kept_ms)
    job = TrackedJob("deployer", "j", index.get_entries("deployer", "j"), world.keys)
    assert (job.state, job.fold.outcome) == ("waiting", None)
    world.log.advance(24 * 3_600_000)
    granted(world, "later")
    index.add([("deployer", "later", entry) for entry in entries(world, TOPICS[0], "later")], {}, kept_ms)
    assert [type(entry.event).__name__ for entry in index.get_entries("deployer", "j")] == ["Decision"]


@pytest.mark.parametrize(("topic", "told"), [("job.own.pay", True), ("job.other.pay", False)])
def test_request_and_proof_say_who_runs_it(world: World, topic: str, told: bool) -> None:
    """And say nothing of the kind for a worker's job."""
    world.submit("j", topic)
    assert (RUN_BY_AGENT in world.last("approval.requests", ApprovalRequest).facts) == told
    assert ("no worker enforces" in describe_event(world.last("job.decisions", Decision))) == told
    world.decide("j", "approve")
    assert any("runs this job itself" in line for line in SignedLog(world).check("j").not_proven) == told


@pytest.mark.parametrize("entry", [{"run_by": "agent", "pool": "deploy"}, {"pool": AGENT_POOL}])
def test_run_by_agent_has_only_one_spelling(entry: dict[str, str]) -> None:
    """It weakens enforcement, so it must be visible to whoever reads a policy change."""
    with pytest.raises(PolicyFaults, match="run_by: agent"):
        World(policy_files(**{"actions.yaml": json.dumps({"actions": [{"topics": ["*"], **entry}]})}))


def test_only_an_operator_changes_a_token_and_only_once(world: World) -> None:
    """A copy of an old record does not bring a revoked token back."""

    def change(command_id: str, digest: str | None, by: Signer = OPERATOR, scope: str = "agent:deployer") -> str | None:
        event = TokenChanged(command_id=command_id, scope=scope, token_sha256=digest, by=by.key_id)
        world.signed(by, "control.commands", scope, event)
        last = world.state().last_result
        return None if last is None else last.code

    assert change("1", "aa") is change("2", "bb") is None
    assert change("3", "cc", agent_key("deployer")) == change("3", "cc", PEOPLE["ken"]) == "unknown_key"
    assert change("4", "bb", scope="agent:reader") == "token_used"
    assert change("5", "dd", scope="everything") == "bad_scope"
    assert world.state().tokens == {"bb": "deployer"}
    assert (change("6", None), change("2", "bb"), world.state().tokens) == (None, "repeated", {})


def test_an_agent_has_a_limited_number_of_tokens_and_expired_ones_do_not_count(world: World) -> None:
    """An agent's list of tokens does not grow without a limit."""

    def add(number: int, **terms: Any) -> str | None:
        scope, digest = "agent:deployer", f"{number:064}"
        event = TokenChanged(command_id=str(number), scope=scope, token_sha256=digest, by=OPERATOR.key_id, **terms)
        world.signed(OPERATOR, "control.commands", scope, event)
        last = world.state().last_result
        return None if last is None else last.code

    assert add(0, expires_at_ms=world.log.clock_ms + 60_000) is None
    assert {add(number, keeps_others=True) for number in range(1, TOKENS_MAX)} == {None}
    assert add(TOKENS_MAX, keeps_others=True) == "too_many_tokens"
    world.advance(61)
    assert (add(TOKENS_MAX + 1, keeps_others=True), len(world.state().tokens)) == (None, TOKENS_MAX)


def test_of_10_000_calls_in_a_minute_those_within_the_rate_pass() -> None:
    """After a pause, the next call passes too."""
    allowance, passed = TokenBucket(), 0
    for number in range(10_000):
        if allowance.has_tokens(now := number * 0.006):
            allowance.consume(1, 100, now)
            passed += 1
    assert passed == pytest.approx((60 + BURST_SEC) * 100, abs=2)
    assert allowance.has_tokens(61)
