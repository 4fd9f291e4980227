"""`make bench BENCH=age` has a check for everything that is documented, and its generator writes a real log.

`test_bench_full.py` runs the checks themselves on a small tenant.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from sluicegate.admin.reporter import Reporter
from sluicegate.admin.verify_log import Trust, verify_whole
from sluicegate.schemas.errors import InvariantBroken
from sluicegate.streams.contract.topics import DAY_MS
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.streams.keys.store import get_key_store_path
from sluicegate.streams.settings import Settings, settings_to_env
from tests.bench.age import commands, pages, queries
from tests.bench.age.checking import to_day
from tests.bench.age.generate import generate
from tests.bench.age.known import Known
from tests.bench.age.measure import WHOLE_VERIFY, list_checks
from tests.support.cli_runner import Cli
from tests.support.fixtures.kafka import RunningBroker

DAYS = 45


def test_every_documented_command_query_and_page_has_a_check() -> None:
    """If this fails after you have added one of them, the error says where its check belongs."""
    checks = list_checks()
    assert WHOLE_VERIFY in checks["changing"]
    assert len(queries.list_documented_queries()) > 16


@pytest.mark.parametrize(
    ("module", "name", "add"),
    [
        (commands, "list_documented_commands", lambda found: lambda: {*found(), "job explain"}),
        (queries, "list_documented_queries", lambda found: lambda: [*found(), "SELECT 1 FROM novelties"]),
        (pages, "NOT_ABOUT_THE_LOG", lambda _: {}),
    ],
)
def test_something_without_a_check_fails_the_benchmark(
    monkeypatch: pytest.MonkeyPatch, module: Any, name: str, add: Callable[[Any], Any]
) -> None:
    """Otherwise "every command is correct" would silently mean fewer and fewer commands."""
    monkeypatch.setattr(module, name, add(getattr(module, name)))
    with pytest.raises(InvariantBroken, match="no check"):
        list_checks()


@pytest.fixture(scope="module")
def old_tenant(
    broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory
) -> tuple[Settings, Path]:
    """A generated tenant and its folder. The generator was interrupted after the first day."""
    folder = tmp_path_factory.mktemp("old")
    settings = Settings(
        tenant="aged",
        run_dir=folder / "run",
        bootstrap=broker.bootstrap,
        logins_file=kafka_dir / "logins.json",
        partitions=2,
    )
    interrupted = threading.Event()
    interrupted.set()
    assert not generate(settings, folder, DAYS, 2, interrupted)
    assert generate(settings, folder, DAYS, 2, threading.Event())
    return settings, folder


@pytest.mark.kafka
def test_the_generated_log_is_old_and_verifies(old_tenant: tuple[Settings, Path]) -> None:
    """The real steps have judged every known job exactly once, at its time in the past."""
    settings, folder = old_tenant
    report, log = verify_whole(settings, Reporter(), Trust(key_store=get_key_store_path(settings)))
    assert (report.faults, report.pending) == ([], 0)
    with closing(Known(folder)) as known:
        assert report.recomputed["Decision"] + report.erased["Decision"] == known.count()
        assert report.erased["Decision"] == known.count("is_erased") > 0
    assert min(record.timestamp_ms for record in log.records) < now_ms() - DAYS * DAY_MS


@pytest.mark.kafka
def test_a_report_on_recent_days_does_not_read_the_whole_log(
    old_tenant: tuple[Settings, Path], monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """It still counts every job of its period, and knows all commands."""
    settings, folder = old_tenant
    for name, value in settings_to_env(settings).items():
        monkeypatch.setenv(name, value)
    since_ms = (now_ms() // DAY_MS - 4) * DAY_MS
    recent, whole = (
        Cli(capsys)("audit", "report", "--since", since, "--json").json() for since in (to_day(since_ms), "999d")
    )
    with closing(Known(folder)) as known:
        assert recent["whole"]["jobs"] == known.count("has_run AND at_ms >= ?", since_ms)
        assert whole["whole"]["jobs"] == known.count("has_run")
    assert recent["evidence"]["records"] < whole["evidence"]["records"]
    assert recent["evidence"]["commands"] == whole["evidence"]["commands"]
