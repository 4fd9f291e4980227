"""Levels measure the agent. Missing files, user interrupts, sleeping laptops and our outages do not count."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import yaml

from sluicegate.coding_agents.claude_code.draft import list_claude_code_tools
from sluicegate.policies.changes.actions import diff_actions
from sluicegate.policies.drafting.guessing import guess_effects
from sluicegate.policies.drafting.rendering import render_action
from sluicegate.schemas.events import Closed, Decision, Grant, Result
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.web.index.projections import PROJECTIONS
from sluicegate.web.index.store import Index
from tests.support.policies.autonomy import LEAK, files, set_level
from tests.support.web.agent_scores import RICH, Follower
from tests.support.worlds.world import World

ACTIONS = """actions:
- {topics: [job.read], risk_tags: [read]}
- {topics: [job.edit], risk_tags: [read, write]}
- {topics: [job.strict], risk_tags: [read], failures_count: true}
- {topics: [job.shell], risk_tags: [write], failures_count: false}
- {topics: ["*"], run_by: agent}
"""


@pytest.fixture
def world() -> World:
    world = World(files(**{"actions.yaml": ACTIONS, "levels.yaml": RICH}))
    set_level(world, 2)
    return world


def take(world: World, topic: str = "job.pay", **fields: Any) -> Grant:
    world.submit(job_id := world.new_id("job"), topic, **fields)
    world.start(grant := world.grants(job_id, AGENT_POOL)[-1])
    return grant


def miss_reports(world: World) -> None:
    """Let the time for all reports pass."""
    world.advance(4_000)
    world.advance(30)
    assert world.last("job.decisions", Closed).outcome == "unknown"


def next_level(world: World, **fields: Any) -> int | None:
    world.submit("next", "job.pay", **fields)
    assert world.verify().faults == []
    return world.last("job.decisions", Decision).level


def score(world: World, folder: Path) -> tuple[int, int]:
    """Successes and errors, on which the gate and the web UI agree."""
    with closing(Index(folder, PROJECTIONS, int)) as index:
        follower = Follower(index)
        follower.check(world)
        return follower.score(world).successes, follower.score(world).errors


@pytest.mark.parametrize(
    ("topic", "own_tags", "interrupted", "errors"),
    [
        ("job.read", [], False, 0),
        ("job.shell", [], False, 0),
        ("job.strict", [], False, 1),
        ("job.edit", [], False, 1),
        ("job.pay", ["read"], False, 1),
        ("job.pay", [], True, 0),
    ],
)
def test_the_action_says_whether_a_failure_counts(
    world: World, tmp_path: Path, topic: str, own_tags: list[str], interrupted: bool, errors: int
) -> None:
    """A failure is never a success, and a success always counts."""
    world.finish(take(world, topic, risk_tags=own_tags), succeeded=False, interrupted=interrupted)
    world.finish(take(world, topic))
    assert score(world, tmp_path) == (1, errors)


def test_missing_files_do_not_demote(world: World) -> None:
    """Failed reads do not lower the level, however many there are."""
    for number in range(24):
        world.finish(take(world, "job.read"), succeeded=number % 2 == 0)
    assert next_level(world) == 2


def test_a_destroyed_output_counts_whatever_the_report_says(world: World, tmp_path: Path) -> None:
    """A late report is reviewed like any other."""
    grant = take(world, "job.read")
    miss_reports(world)
    world.finish(grant, LEAK, succeeded=False, interrupted=True)
    world.decide(grant.job_id, "deny", choice="destroy")
    assert (world.last("job.results", Result).output, score(world, tmp_path)) == (None, (0, 1))


def test_late_reports_are_delivered_once_and_count_neither_way(world: World, tmp_path: Path) -> None:
    """Four times, the agent's laptop sleeps for a weekend and then sends its report twice."""
    for _ in range(4):
        grant = take(world)
        miss_reports(world)
        world.advance(64 * 3_600)
        world.finish(grant)
        world.finish(grant)
        assert world.last("job.decisions", Closed).outcome == "succeeded"
    assert (len(world.events("job.results", Result)), score(world, tmp_path), next_level(world)) == (4, (0, 0), 2)


@pytest.mark.parametrize(("hours", "runner"), [(71, "w1"), (0, "another")])
def test_a_report_after_days_or_of_another_runner_is_refused(world: World, hours: int, runner: str) -> None:
    """The job stays unknown."""
    grant = take(world)
    miss_reports(world)
    world.advance(hours * 3_600)
    world.finish(grant, worker=runner)
    assert world.events("job.results", Result) == []


@pytest.mark.parametrize(("occasions", "jobs", "level"), [(1, 10, 2), (2, 4, 2), (3, 1, 0), (1, 20, 0)])
def test_only_repeatedly_missing_reports_are_a_violation(
    world: World, tmp_path: Path, occasions: int, jobs: int, level: int
) -> None:
    """The very next intent is judged at the lower level."""
    for _ in range(occasions):
        world.finish(take(world))
        for _ in range(jobs):
            take(world)
        miss_reports(world)
    assert (next_level(world), score(world, tmp_path)) == (level, (occasions if level else 0, 0))


@pytest.mark.parametrize(("reports", "days"), [(100, 0), (0, 7)])
def test_rare_missing_reports_are_not_a_violation(world: World, reports: int, days: int) -> None:
    """A missing report stops counting after enough time or enough reported jobs."""
    take(world)
    miss_reports(world)
    world.advance(days * 86_400)
    for _ in range(reports):
        world.finish(take(world))
    for _ in range(2):
        take(world)
        miss_reports(world)
    assert next_level(world) == 2


def test_reports_missed_during_api_outages_do_not_count(world: World) -> None:
    """The agent API adds to each intent the time of its last fault for this agent."""
    for _ in range(4):
        take(world, api_fault_at_ms=world.log.clock_ms - 1)
        miss_reports(world)
    assert next_level(world, api_fault_at_ms=world.log.clock_ms - 1) == 2


def test_drafts_excuse_the_failures_of_shells_and_lookups_only() -> None:
    """Drafted actions for Claude Code and MCP tools set `failures_count: false` only for these."""
    tools: list[dict[str, Any]] = [{"name": name} for name in ("run_shell", "execute_payment", "write_file")]
    tools.append({"name": "start_process", "inputSchema": {"properties": {"command": {}}}})
    guessed = [*list_claude_code_tools(), *guess_effects("s", tools)]
    entries = [yaml.safe_load(render_action(guess, {}))[0] for guess in guessed]
    excused = {entry["topics"][0].split(".")[-1].lower() for entry in entries if entry.get("failures_count") is False}
    assert excused == {"bash", "powershell", "monitor", "run_shell", "start_process"}
    # These only read, so their failures do not count by default.
    assert [entry["risk_tags"] for entry in entries if ".web" in entry["topics"][0]] == [["read"]] * 2


@pytest.mark.parametrize(("keys", "wider"), [({"failures_count": False}, True), ({"failures_count": True}, False)])
def test_a_policy_diff_names_failures_count(keys: dict[str, bool], wider: bool) -> None:
    """Not counting failures widens the policy, because it lets an agent keep a level."""
    (change,) = diff_actions(0, {"actions": [{"topics": ["a"]}]}, {"actions": [{"topics": ["a"], **keys}]}, [])
    assert ("`failures_count`" in change.text, change.wider) == (True, wider)
