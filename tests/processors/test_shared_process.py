"""Services that run as threads of one process."""

from __future__ import annotations

import signal
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.processors import run
from sluicegate.processors.run import RunningService, run_in_threads
from sluicegate.schemas.errors import Unavailable
from sluicegate.streams.settings import Settings


def test_when_one_fails_all_stop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """So the supervisor starts them again. Otherwise the web UI could go on without a desk, and look well."""
    stopped = []

    def start(service: RunningService) -> None:
        if service.name == "desk":
            raise Unavailable("Kafka is away")
        stopped.append(service.listen_for_stop().wait(60))

    monkeypatch.setattr(run, "resolve_name", lambda _: start)
    monkeypatch.setattr(run, "read_password", lambda *_: "")
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    with pytest.raises(Unavailable, match="Kafka is away"):
        run_in_threads([RunningService(name, Settings(run_dir=tmp_path), "0") for name in ("web", "desk")])
    assert stopped == [True]
    assert list((tmp_path / "run").glob("*.json")) == []


def test_an_instance_runs_once_in_a_run_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A second one would fence the first, and delete its ready file."""
    monkeypatch.setattr(run, "LOCK_SEC_MAX", 0.0)
    with closing(RunningService("gate", Settings(run_dir=tmp_path), "0")):
        with pytest.raises(Unavailable, match=r"`gate\.0` already runs"):
            RunningService("gate", Settings(run_dir=tmp_path), "0")
        assert (tmp_path / "run" / "gate.0.json").exists()
