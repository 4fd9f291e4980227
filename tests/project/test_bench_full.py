"""`make bench` measures everything it names. No test says how fast a machine is."""

from __future__ import annotations

import json
import subprocess
import sys
from typing import Any

import pytest

from tests.bench.main import FULL, MEASUREMENTS
from tests.support.project_sources import ROOT

pytestmark = pytest.mark.campaign


def bench(*args: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "tests.bench.main", *args],
        capture_output=True,
        text=True,
        check=False,
        cwd=ROOT,
        timeout=3 * 3_600,
    )


@pytest.fixture(scope="module")
def quick() -> dict[str, Any]:
    """What every measurement prints in its quick form."""
    done = bench("--quick", "--json")
    assert done.returncode == 0, done.stderr[-3000:]
    document: dict[str, Any] = json.loads(done.stdout)
    return document


def test_every_measurement_gives_its_figures(quick: dict[str, Any]) -> None:
    """Each figure has a unit, a median between its low and high, and a baseline from the same run."""
    assert len(quick["figures"]) >= len(MEASUREMENTS)
    for figure in quick["figures"]:
        assert figure["unit"]
        assert figure["against"]
        assert figure["ratio"] is not None, figure["name"]
        assert 0 < figure["value"]["low"] <= figure["value"]["median"] <= figure["value"]["high"], figure["name"]


def test_the_run_says_where_and_when(quick: dict[str, Any]) -> None:
    """A figure is only meaningful with its machine, date and versions."""
    assert {"cores", "python", "load_before"} <= quick["machine"].keys()
    assert quick["measured_at"]
    assert "quixstreams" in quick["versions"]


def test_recall_and_precision_are_reported_for_every_class(quick: dict[str, Any]) -> None:
    """Speed means nothing if the review finds nothing."""
    lines = next(text["lines"] for text in quick["texts"] if text["name"].startswith("what is found"))
    assert [line.split()[0] for line in lines] == "card iban ssn email phone ip credential".split()
    assert all("recall" in line and "precision" in line for line in lines)


def test_what_limits_jobs_names_every_process(quick: dict[str, Any]) -> None:
    """The figure covers all processes together, so each one's CPU time is listed."""
    lines = next(text["lines"] for text in quick["texts"] if text["name"].startswith("what limits"))
    for name in ("gate.0", "outputs.0", "desk.0", "keys.0", "api.0", "worker and handlers", "broker"):
        assert any(line.startswith(f"{name}: ") for line in lines), name
    assert lines[-1].startswith("the limit is ")


def test_the_default_baseline_can_be_measured() -> None:
    """The quick form compares this commit with itself, but the real baseline is the previous release."""
    done = bench("--quick", "--against", FULL.against, "jobs", "start", "hooks")
    assert done.returncode == 0, done.stderr[-3000:]
    assert f"`{FULL.against}`" in done.stdout


def test_a_small_old_tenant_gives_the_known_answers() -> None:
    """`age` runs only when it is named. It fails if a command, query or page gives a wrong answer."""
    done = bench("--quick", "age")
    assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-3000:]
    assert done.stdout.count("checks were correct and 0 wrong") == 2
    assert "restart after 40 days" in done.stdout


def test_an_unknown_name_is_refused_before_anything_starts() -> None:
    """A typo does not start a broker."""
    done = bench("gaet")
    assert done.returncode == 2
    assert "`gaet`" in done.stderr
