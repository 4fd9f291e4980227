"""The options and settings of `sluicegate demo`. `tests/project/test_demo.py` plays the demo itself."""

from __future__ import annotations

from pathlib import Path

import pytest

from sluicegate.demo import tenant
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.settings import Settings
from tests.support.cli_runner import Cli


@pytest.fixture
def started(monkeypatch: pytest.MonkeyPatch) -> list[Settings]:
    """The settings with which a tenant was about to start. The start then fails, so that no Kafka is needed."""
    seen: list[Settings] = []

    def refuse(settings: Settings, _: Path) -> None:
        seen.append(settings)
        raise Unavailable("Kafka does not start in this test")

    monkeypatch.setattr(tenant, "start_fork_server", lambda: None)
    monkeypatch.setattr(tenant, "prepare", refuse)
    return seen


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("--play --all", "`--all` has no effect with --play"),
        ("--for 0", "`--for` needs --play"),
        ("--run-dir here", "`--run-dir` needs --play"),
        ("--without dsek", "`dsek` is not a processor"),
    ],
)
def test_an_option_without_effect_is_refused(
    words: str, message: str, started: list[Settings], capsys: pytest.CaptureFixture[str]
) -> None:
    """The error comes before anything starts."""
    result = Cli(capsys)("demo", *words.split())
    assert (result.code, message in result.err, started) == (2, True, [])


@pytest.mark.parametrize(("words", "code"), [("demo", 1), ("demo --play", 3)])
def test_the_demo_ignores_the_settings_of_the_project(
    words: str,
    code: int,
    started: list[Settings],
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    """Otherwise its jobs would end up in the company's ClickHouse or archive."""
    monkeypatch.chdir(tmp_path)
    Path("sluicegate.yaml").write_text("clickhouse_dsn: http://127.0.0.1:9\n")
    monkeypatch.setenv("SLUICEGATE_ARCHIVE_DIR", "ours")
    assert Cli(capsys)(*words.split()).code == code
    assert [(settings.clickhouse_dsn, settings.archive_dir) for settings in started] == [("", None)]
