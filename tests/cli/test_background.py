"""`up --detach` and `down`, with a Kafka of their own; ClickHouse on demand; a retention that is changed."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psutil
import pytest

from sluicegate.cli.operate.background import (
    LOCK_FILE,
    STOPPED_FILE,
    find_running_pid,
    get_installed_version,
    lock_run_folder,
    stop_running,
    write_ready_document,
)
from sluicegate.infra.admin import TopicDrift, find_drift
from sluicegate.infra.embedded import ensure_tenant
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.settings import Settings

pytestmark = pytest.mark.slow


def run(folder: Path, *args: str, **variables: str) -> subprocess.CompletedProcess[str]:
    command, environment = [sys.executable, "-m", "sluicegate.cli.main", *args], os.environ | variables
    return subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True, check=False)


def test_a_process_id_that_a_crash_left_behind_is_not_signalled(tmp_path: Path) -> None:
    """By now it may be that of any program. Only the lock says that `up` runs."""
    with lock_run_folder(tmp_path / ".sluicegate"):
        assert find_running_pid(tmp_path / ".sluicegate") == os.getpid()
        with pytest.raises(BadInput, match="sluicegate down"), lock_run_folder(tmp_path / ".sluicegate"):
            pass
    (tmp_path / ".sluicegate" / LOCK_FILE).write_text(str(os.getpid()))
    assert json.loads(run(tmp_path, "down", "--json").stdout) == {"stopped": False}


def test_down_changes_nothing_in_a_folder_that_is_stopped_already(tmp_path: Path) -> None:
    """We promise never to change the run folder of an older version."""
    marker = tmp_path / STOPPED_FILE
    marker.parent.mkdir()
    marker.touch()
    os.utime(marker, (1, 1))
    assert (stop_running(tmp_path), marker.stat().st_mtime) == (False, 1)


@pytest.mark.parametrize(("version", "told"), [("9.1", "9.1"), (get_installed_version(), "")])
def test_up_says_when_another_version_is_running(tmp_path: Path, version: str, told: str) -> None:
    """Otherwise the user would believe that the upgrade has taken effect."""
    with lock_run_folder(tmp_path / ".sluicegate"):
        write_ready_document(tmp_path / ".sluicegate", {"pid": os.getpid(), "version": version})
        for args, exit_code in ((["--detach"], 0), ([], 2)):
            done = run(tmp_path, "up", *args)
            assert (done.returncode, f"{told} is still running" in done.stderr) == (exit_code, bool(told)), done.stderr


def test_a_detached_start_that_fails_says_why(tmp_path: Path) -> None:
    """With the message and the exit code of `up`."""
    done = run(tmp_path, "up", "--detach", "--policies", "nowhere")
    assert (done.returncode, done.stdout) == (2, "")
    assert "nowhere" in done.stderr
    assert find_running_pid(tmp_path / ".sluicegate") is None


@pytest.mark.system
@pytest.mark.timeout(600)
@pytest.mark.campaign
def test_it_runs_without_a_terminal_until_down(tmp_path: Path) -> None:
    """A second start finds the first. ClickHouse starts at the first query, which already has the whole log."""

    def count_clickhouses() -> int:
        return sum("on_demand" in " ".join(process.cmdline()) for process in up.children(recursive=True))

    try:
        with ThreadPoolExecutor(2) as threads:
            both = list(threads.map(lambda _: run(tmp_path, "up", "--detach", "--json"), range(2)))
        (pid,) = {json.loads(done.stdout)["pid"] for done in both}
        up = psutil.Process(pid)
        assert os.getsid(up.pid) != os.getsid(0)
        assert f"already running as process {up.pid}" in run(tmp_path, "up", "--detach").stdout
        assert [run(tmp_path, "up", *args).returncode for args in ((), ("--detach", "--instances=gate=2"))] == [2, 2]
        run(tmp_path, "job", "submit", "job.deploy.staging", "--as", "deployer", "--wait", "0.1")
        assert count_clickhouses() == 0
        answer = run(tmp_path, "audit", "query", "SELECT topic FROM jobs", "--json")
        assert json.loads(answer.stdout or "{}").get("rows") == [{"topic": "job.deploy.staging"}], answer.stderr
        assert count_clickhouses() == 1
        everything = [up, *up.children(recursive=True)]
        assert json.loads(run(tmp_path, "down", "--json", SLUICEGATE_PARTITIONS="wrong").stdout) == {"stopped": True}
        _, alive = psutil.wait_procs(everything, timeout=10)
        assert [process for process in alive if process.status() != psutil.STATUS_ZOMBIE] == []

        assert run(tmp_path, "up", "--detach", SLUICEGATE_CONTENT_RETENTION_DAYS="90").returncode == 0
        default = Settings(run_dir=tmp_path / ".sluicegate")
        assert find_drift(default.model_copy(update={"content_retention_days": 90})) == []
        with pytest.raises(TopicDrift, match="content_retention_days"):
            ensure_tenant(default)
        ensure_tenant(Settings(run_dir=default.run_dir, content_retention_days=0))
        assert find_drift(default) == []
    finally:
        run(tmp_path, "down")
