"""The crash test on the real broker: processes killed under load, and a log that must read as if nothing happened."""

from __future__ import annotations

import json
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Final

import pytest

from sluicegate.admin.prepare import PreparedTenant
from sluicegate.admin.verify_log import Trust, verify_audit_store
from sluicegate.cli.audit.verify import verify_copy
from sluicegate.clients.auditor import Auditor
from sluicegate.infra.supervisor import Supervisor
from sluicegate.processors.verify.report import VerifyReport
from sluicegate.schemas.codec import Codec
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import COPY_TOPICS, INTENTS, RUNS
from sluicegate.streams.keys.folder import load_audit_master
from sluicegate.streams.keys.store import KeyStore, StoreKeyring, get_key_store_path
from sluicegate.streams.log.copy import write_copy
from sluicegate.streams.log.reading import fetch_offset_ranges, read_log
from sluicegate.streams.settings import Settings
from tests.support.crashes.crash_audits import check_audit_invariants
from tests.support.crashes.crash_findings import InvariantReport, check_invariants, effects_of
from tests.support.crashes.crash_levels import check_level_invariants
from tests.support.crashes.crash_load import FAST, prepare_crash_tenant
from tests.support.crashes.crash_review import check_review_invariants, check_state_invariants, entries
from tests.support.crashes.crash_runs import check_run_invariants
from tests.support.crashes.crash_world import CrashWorld, plan
from tests.support.fixtures.kafka import RunningBroker
from tests.support.project_sources import ROOT

pytestmark = [pytest.mark.kafka, pytest.mark.system]

AWAY_SEC: Final = 8.0
"""Longer than a member's session, so that its partitions move."""
SUPPORT: Final = ROOT / "tests" / "support"
FIGURES: Final = "figures.json"
ENDS: Final = {f"requests ended by {word}" for word in ("release", "release_redacted", "destroy", "expired")}
TRUST: Final = {
    *(f"findings {word}" for word in ("correct", "wrong", "harmful")),
    *(f"levels {word}" for word in ("requested", "promoted", "demoted")),
    *(f"drawn in epoch {number}" for number in (1, 2, 3)),
    "drawn because they must be",
}

Found = tuple[InvariantReport, VerifyReport, list[str]]


class Tenants:
    """Creates separate tenants on the test run's broker."""

    def __init__(self, broker: RunningBroker, kafka_dir: Path, folder: Path) -> None:
        self._broker, self._kafka_dir, self._folder = broker, kafka_dir, folder

    def prepared(self, name: str) -> tuple[PreparedTenant, Path]:
        """A tenant that is ready, and its folder."""
        folder = self._folder / name
        settings = Settings(
            tenant=name,
            run_dir=folder / "run",
            bootstrap=self._broker.bootstrap,
            logins_file=self._kafka_dir / "logins.json",
            **FAST,
        )
        return prepare_crash_tenant(settings, folder / "policies"), folder


@pytest.fixture(scope="module")
def tenants(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Tenants:
    return Tenants(broker, kafka_dir, tmp_path_factory.mktemp("crash"))


def check_log(world: CrashWorld, folder: Path) -> Found:
    """Read the committed log and run three checks: the invariants, `verify`, and the independent checker."""
    copy = folder / "copy.jsonl"
    log = read_log(world.settings)
    write_copy(copy, log.tenant, log.partitions, log.starts, log.records)
    store = None if world.settings.sealing == "none" else get_key_store_path(world.settings)  # its service has ended
    report = verify_copy(world.settings, copy, Trust(key_store=store))
    effects = effects_of(world.effects_dir())
    records = [record for record in log.records if record.topic not in COPY_TOPICS]
    # A workflow run passes released outputs on to its reviewers and to whoever started it.
    reply = (RUNS, INTENTS)
    others = [record for record in records if record.topic not in reply or record.key.startswith(b"crasher")]
    jobs = world.runs.jobs()
    submitted, numbers = {**world.load.submitted, **dict.fromkeys(jobs, True)}, {**world.load.numbers, **jobs}
    found = check_invariants(records, submitted, effects, to_the_end=not world.alone)
    if not world.alone:
        keys = None if store is None else StoreKeyring(KeyStore(store))
        counts, broken = check_review_invariants(others, numbers, world.load.intents, keys)
        gates = list(entries(world.settings, "gate"))
        found.broken |= broken | check_state_invariants(world.settings, gates)
        drawn, undrawn = check_audit_invariants(records, numbers, load_audit_master(world.settings))
        moved, unmoved = check_level_invariants(records, gates)
        ran = check_run_invariants(records, world.runs.count, Counter())
        found.counts |= counts | drawn | moved | {f"runs {word}": count for word, count in ran.outcomes.items()}
        found.broken |= undrawn | unmoved | {what: [example] for what, example in ran.broken.items()}
    process = subprocess.run(
        [sys.executable, SUPPORT / "references/second_checker.py", copy], capture_output=True, text=True, check=False
    )
    return found, report, [fault["message"] for fault in json.loads(process.stdout)["faults"]]


def assert_copied(world: CrashWorld) -> None:
    """The projector copies it all: every row of ClickHouse is what its record gives, and every record has its row."""
    settings, codec = world.settings, Codec(get_registry(""))
    report = VerifyReport(recomputed={}, records=0, pending=0, faults=[], faults_count=0)
    with Supervisor(settings, ("projector",)) as projector:
        projector.start()
        projector.wait_ready(90)
        Auditor(settings).coverage(300)  # it may be behind by all that a busy machine has written meanwhile
        log = read_log(settings)
        rows = verify_audit_store(
            Auditor(settings), codec, log, lambda: fetch_offset_ranges(settings, log.ends)[1], report
        )
    assert report.faults == []
    assert rows.unprojected == 0
    assert rows.rows > len(log.records)


def assert_unharmed(world: CrashWorld, folder: Path, took_sec: float) -> dict[str, Any]:
    """Check the log against all invariants and return the figures."""
    began = time.monotonic()
    invariants, report, second = check_log(world, folder)
    figures: dict[str, Any] = {
        "intents": len(world.load.submitted),
        "kills": dict(world.kills),
        "judged_before_each_kill_of_a_gate": world.judged_before,
        "partitions_moved": world.moves,
        "ended_by_themselves": world.ended,
        "run_sec": round(took_sec, 1),
        "check_sec": round(time.monotonic() - began, 1),
        "records": report.records,
        "recomputed": report.recomputed,
        "not_answered_yet": report.pending,
        "events": invariants.counts,
        "faults": report.faults_count,
        "second_checker_faults": len(second),
    }
    (folder / FIGURES).write_text(json.dumps(figures, indent=1))
    assert invariants.broken == {}
    assert report.faults == []
    assert second == []
    assert world.moves > 0, "no partition ever moved between the gates"
    return figures


def assert_all_cases_occurred(figures: dict[str, Any]) -> None:
    """Assert that the log contains every case that is checked; otherwise the checks prove nothing."""
    events = figures["events"]
    assert events.keys() >= ENDS, "not every end of a held output came about"
    assert events.keys() >= TRUST, "not everything that samples and levels do came about"
    assert events["drawn across epochs"] > 0, "no job was in flight while an epoch began"


@pytest.mark.smoke
def test_a_crash_loses_and_duplicates_nothing(tenants: Tenants) -> None:
    """The short form: gate, outputs and a worker are killed. Each job has one decision, one grant and one result."""
    kills = {"gate": 1, "outputs": 1, "worker": 1}
    ready, folder = tenants.prepared("crash-short")
    with CrashWorld(ready, 150, plan(150, 0.0, **kills)) as world:
        world.run(120)
        world.end()
        invariants, report, second = check_log(world, folder)
        assert world.kills == kills
    assert (invariants.broken, report.faults, second) == ({}, [], [])


@pytest.mark.campaign
def test_no_crash_of_ours_loses_or_doubles_anything(tenants: Tenants) -> None:
    """Each job has one decision, grant, review and result, and one start per attempt, whichever process is killed.

    A held output stays held until a verdict or its timeout, and is resolved once. The audit sample matches the epochs'
    keys, every finding is made and counted once, and levels match a recomputation from the same history.
    """
    kills = {"gate": 3, "outputs": 2, "worker": 2, "desk": 1, "oversight": 2, "reviewer": 1, "workflows": 1}
    ready, folder = tenants.prepared("crash")
    with CrashWorld(ready, 800, plan(800, AWAY_SEC, **kills), epochs_by_hand=True, runs=20) as world:
        took_sec = world.run(240)
        world.end()
        assert_copied(world)
        figures = assert_unharmed(world, folder, took_sec)
        assert world.kills == kills
        assert figures["events"]["runs completed"] == 20
        assert_all_cases_occurred(figures)


@pytest.mark.campaign
def test_the_campaign_of_crashes(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    """The long form: 20,000 intents, plus broker kills and frozen reviews. Its figures are in the README."""
    settings = Settings(run_dir=tmp_path / "run", audit_epoch_sec=60, **FAST)
    kills = {"gate": 14, "outputs": 8, "worker": 6, "broker": 2, "timers": 2, "desk": 5, "reviewer": 4, "frozen": 3}
    kills |= {"oversight": 4, "workflows": 6}
    faults = plan(20_000, AWAY_SEC, **kills)
    with CrashWorld(
        prepare_crash_tenant(settings, tmp_path / "policies"), 20_000, faults, reviews=2, runs=1_000
    ) as world:
        took_sec = world.run(2_400)
        world.end()
        assert_copied(world)
        figures = assert_unharmed(world, tmp_path, took_sec)
        assert world.kills == kills
        assert_all_cases_occurred(figures)
        assert figures["events"]["epochs told"] > 0, "no epoch's key was told"
        assert figures["events"]["promotions refused"] > 0, "nobody refused a promotion"
        assert figures["events"]["lost attempts"] > 0, "no worker took a running job along"
    with capsys.disabled():
        sys.stdout.write(f"\n{json.dumps(figures, indent=1)}\n")


def run_variant(ready: PreparedTenant, folder: Path, variant: str) -> Found:
    """Run the load on one gate with a variant of the engine, and kill the gate while it is paused."""
    with CrashWorld(ready, 500, plan(400, 0.0, gate=1), variant) as world:
        world.run_alone()
        assert world.kills == {"gate": 1}
        world.end()
        return check_log(world, folder)


@pytest.fixture(scope="module")
def broken(tenants: Tenants) -> dict[str, Found]:
    """Run both faulty engines in parallel, since most of their time goes into starting twice."""
    found = {"at_least_once": tenants.prepared("crash-doubling"), "offsets_apart": tenants.prepared("crash-losing")}
    with ThreadPoolExecutor() as pool:
        running = {name: pool.submit(run_variant, *place, name) for name, place in found.items()}
        return {name: future.result() for name, future in running.items()}


@pytest.mark.campaign
def test_an_engine_that_runs_at_least_once_is_caught(broken: dict[str, Found]) -> None:
    """Without transactions, one kill duplicates decisions and grants, and all three checks report it."""
    invariants, report, second = broken["at_least_once"]
    assert {"an intent was answered twice", "an intent has two decisions", "a grant is doubled"} <= invariants.names()
    assert {"twice", "seq"} & {fault.kind for fault in report.faults}
    assert "a second decision for one intent" in second


@pytest.mark.campaign
def test_an_engine_that_commits_offsets_apart_is_caught(broken: dict[str, Found]) -> None:
    """If offsets are committed before outputs, one kill loses intents. Both checks that know the intents report it."""
    invariants, report, _ = broken["offsets_apart"]
    assert {"an intent has no decision", "an intent has no answer"} <= invariants.names()
    assert "skipped" in {fault.kind for fault in report.faults}


@pytest.mark.campaign
def test_the_engine_is_unharmed_where_the_wrong_ones_are_caught(tenants: Tenants) -> None:
    """The control case: the real engine, killed at the moment at which the faulty ones lose or duplicate records."""
    invariants, report, second = run_variant(*tenants.prepared("crash-patient"), "patient")
    assert (invariants.broken, report.faults, second) == ({}, [], [])
