"""Runs of workflows on the real broker while their processes are killed: all end, and nothing happens twice."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest

from sluicegate.cli.audit.verify import verify_live
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.settings import Settings
from tests.support.crashes.crash_load import FAST
from tests.support.crashes.crash_runs import RunsWorld, check_run_invariants, prepare_workflow_tenant
from tests.support.crashes.crash_world import plan
from tests.support.fixtures.kafka import RunningBroker

pytestmark = pytest.mark.campaign


def check(world: RunsWorld) -> dict[str, int]:
    """Check the log against the invariants and return the counts of the runs' outcomes."""
    found = check_run_invariants(read_log(world.settings).records, world.runs, world.effects())
    assert found.broken == {}
    assert sum(found.outcomes.values()) == world.runs
    report = verify_live(world.settings)
    assert report.faults == []
    assert report.recomputed["RunEnded"] == world.runs
    return found.outcomes


def test_runs_end_once_whoever_is_killed(
    broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """Thirty concurrent runs with actions, waits and some approvals, while workflows and gate are killed."""
    folder = tmp_path_factory.mktemp("runs")
    settings = Settings(
        tenant="runs",
        run_dir=folder / "run",
        bootstrap=broker.bootstrap,
        logins_file=kafka_dir / "logins.json",
        **FAST,
    )
    with RunsWorld(
        prepare_workflow_tenant(settings, folder / "policies"), 30, plan(30, 0.3, workflows=2, gate=1)
    ) as world:
        world.run(120)
        assert world.kills == {"workflows": 2, "gate": 1}
        assert check(world)["completed"] > 0


def test_the_campaign_of_runs(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The long form: 1,000 runs, and the broker is killed, too."""
    settings = Settings(run_dir=tmp_path / "run", **FAST)
    kills = {"workflows": 6, "gate": 4, "broker": 2, "outputs": 2, "desk": 2, "worker": 2}
    with RunsWorld(prepare_workflow_tenant(settings, tmp_path / "policies"), 1_000, plan(1_000, 0.3, **kills)) as world:
        took_sec = world.run(1_200)
        assert world.kills == kills
        outcomes = check(world)
    with capsys.disabled():
        sys.stdout.write(f"\n{json.dumps({'runs': outcomes, 'kills': kills, 'run_sec': round(took_sec, 1)})}\n")
