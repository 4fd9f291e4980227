"""Settings, services and classes still work under their former names."""

from __future__ import annotations

from pathlib import Path

import pytest

from sluicegate import Settings, adapters
from sluicegate.cli.main import run
from sluicegate.processors import run as services


def test_a_setting_has_its_former_name_everywhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """In the file, as a variable and as an argument. The new variable wins over the former one."""
    monkeypatch.chdir(tmp_path)
    Path("sluicegate.yaml").write_text("door_port: 1\ndoor_host: a.example")
    assert Settings().api_port == 1
    monkeypatch.setenv("SLUICEGATE_DOOR_PORT", "2")
    assert (Settings().api_port, Settings().api_host, Settings(door_port=3).api_port) == (2, "a.example", 3)
    monkeypatch.setenv("SLUICEGATE_API_PORT", "4")
    assert Settings().api_port == 4


def test_a_service_starts_under_its_former_name(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """An unknown name is a usage error."""
    monkeypatch.chdir(tmp_path)
    started: list[str] = []

    def start(name: str, *_: object) -> int:
        started.append(name)
        return 0

    monkeypatch.setattr(services, "run_to_exit_code", start)
    assert [run(["run", name]) for name in ("door", "watch", "window")] == [0, 0, 2]
    assert started == ["api", "timers"]


def test_the_light_client_has_its_former_name() -> None:
    """As the documents of 0.2.0 import it."""
    assert (adapters.Door, adapters.AsyncDoor) == (adapters.Client, adapters.AsyncClient)
