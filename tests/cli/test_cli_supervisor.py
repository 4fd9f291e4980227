"""The supervisor starts and restarts processes, tracks their readiness, and ends them. These tests need no Kafka."""

from __future__ import annotations

import itertools
import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import psutil
import pytest

from sluicegate.infra import supervisor as module
from sluicegate.infra.supervisor import Supervisor
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.settings import Settings, settings_to_env
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.smoke]


CHILD = """
import json, os, pathlib, signal, sys, time

def main():
    _, name, *others, _, instance = sys.argv[1:]
    how = name.partition("-")[0]
    print(f"{how} says hello")
    if how == "unusable":
        sys.exit(2)
    if how == "stubborn":
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    started_at = time.monotonic()
    while how == "spinning" or (how == "slow" and time.monotonic() < started_at + 3):
        pass
    if how != "mute":
        path = pathlib.Path(os.environ["SLUICEGATE_RUN_DIR"]) / "run" / f"{name}.{instance}.json"
        port = int(os.environ["SLUICEGATE_METRICS_PORT"]) or 1234
        path.write_text(json.dumps({"pid": os.getpid(), "health_port": port, "ready": True}))
        for other in others:
            path.with_name(f"{other}.{instance}.json").write_text(path.read_text())
        if how == "still":
            time.sleep(1.5)
            path.write_text(json.dumps({"pid": os.getpid(), "health_port": port, "ready": False}))
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    while True:
        time.sleep(60)
"""

PARENT = """
import sys, time
from sluicegate.infra.supervisor import Supervisor
from sluicegate.streams.settings import Settings
sys.path.insert(0, {folder!r})
found = Supervisor(Settings(run_dir={run_dir!r}), ["good"], module="supervised")
found.start()
found.wait_ready(20)
print(found.pids()["good.0"], flush=True)
time.sleep(60)
"""


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    """A run folder of its own."""
    return Settings(run_dir=tmp_path / "run")


Make = Callable[..., Supervisor]


@pytest.fixture
def make(settings: Settings, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Make]:
    """Supervisors over a small module; all are stopped."""
    (tmp_path / "supervised.py").write_text(CHILD)
    monkeypatch.syspath_prepend(tmp_path)
    supervisors: list[Supervisor] = []

    def start(*names: str, metrics_port: int = 0, **overrides: object) -> Supervisor:
        own = settings.model_copy(update={"metrics_port": metrics_port})
        supervisor = Supervisor(own, names, module="supervised", **overrides)  # type: ignore[arg-type]
        supervisors.append(supervisor)
        supervisor.start()
        return supervisor

    yield start
    for supervisor in supervisors:
        supervisor.stop(timeout_sec=2)


def test_ready_means_that_this_very_process_said_so(make: Make, settings: Settings) -> None:
    """Readiness is what a process wrote about itself, with its own process id; an older file has no effect."""
    stale = settings.run_dir / "run" / "mute.0.json"
    stale.parent.mkdir(parents=True)
    stale.write_text('{"pid": 1, "health_port": 1, "ready": true}')
    supervisor = make("good", "mute")
    until(lambda: supervisor.status()[0].state == "ready")
    assert supervisor.status()[0].health_port == 1234
    assert supervisor.status()[1].state == "starting"
    with pytest.raises(Unavailable, match=r"`mute\.0` is not ready"):
        supervisor.wait_ready(0.2)


def test_the_port_of_a_service_that_is_down_stays_taken_and_keeps_nobody_waiting(make: Make) -> None:
    """A hook must fail at once, as it does at a closed port, and not after its long timeout."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        supervisor = make("unusable", listeners={"unusable.0": {"api": listener}})
        until(lambda: supervisor.status()[0].state == "failed")
        with pytest.raises(ConnectionResetError), socket.create_connection(listener.getsockname(), 30) as client:
            client.recv(1)
        supervisor.stop()


def test_a_process_that_is_busy_may_take_longer_than_the_limit(make: Make) -> None:
    """The limit counts only idle time, so a slow machine makes the start slower and does not end it."""
    supervisor = make("slow")
    assert supervisor.describe_start() == "waiting for 1 of 1 processes (slow.0)"
    until(supervisor.pids)
    supervisor.wait_ready(1)


def test_services_share_a_process_unless_they_have_several_instances(make: Make) -> None:
    """Each has a state of its own."""
    supervisor = make("good", "good-b", "good-c", shared={"good": ("good-b", "good-c")}, instances={"good-c": 2})
    supervisor.wait_ready(20)
    pids = {f"{state.name}.{state.instance}": state.pid for state in supervisor.status()}
    assert pids["good.0"] == pids["good-b.0"] == supervisor.kill("good-b")
    assert len(set(pids.values())) == 3


def test_what_no_job_needs_starts_when_the_rest_is_ready(make: Make) -> None:
    """And the first wait does not include it."""
    supervisor = make("mute", "good", later=("good",))
    until(supervisor.pids)
    assert list(supervisor.pids()) == ["mute.0"]
    supervisor = make("good", "mute", later=("mute",))
    supervisor.wait_ready(20, later=False)
    until(lambda: "mute.0" in supervisor.pids())


def test_an_unready_process_does_not_hold_the_others_back(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    """An agent API that rebuilt its index of a year kept the desk from starting, so that nobody could approve a job."""
    monkeypatch.setattr(module, "LATER_SEC_MAX", 0.1)
    supervisor = make("mute", "good", later=("good",))
    until(lambda: "good.0" in supervisor.pids(), wait_sec=10)


def test_an_endless_loop_is_no_progress(make: Make) -> None:
    """The wait for a process that is always busy has a limit too."""
    supervisor = make("spinning")
    until(supervisor.pids)
    with pytest.raises(Unavailable, match="without progress"):
        supervisor.wait_ready(0.05)


def test_a_killed_process_is_restarted(make: Make) -> None:
    """After `kill -9` another process of the same instance becomes ready, and the restart is counted."""
    supervisor = make("good")
    supervisor.wait_ready(20)
    killed = supervisor.kill("good")
    until(lambda: supervisor.pids().get("good.0") not in (None, killed))
    supervisor.wait_ready(20)
    state = supervisor.status()[0]
    assert (state.restarts, state.exit_code) == (1, -signal.SIGKILL)


def test_a_process_that_is_no_longer_ready_is_restarted(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    """Otherwise its work would stall unnoticed. The supervisor kills it and notes that in the process's log."""
    monkeypatch.setattr(module, "UNREADY_SEC_MAX", 1.0)
    supervisor = make("still", "good")
    until(lambda: supervisor.status()[0].restarts == 1)
    assert supervisor.status()[0].exit_code == -signal.SIGKILL
    assert "the supervisor restarts this process" in Path(supervisor.status()[0].log).read_text()
    assert supervisor.status()[1].restarts == 0


def test_restarts_slow_down(make: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each early exit doubles the backoff before the next start."""
    monkeypatch.setattr(module, "BACKOFF_FIRST_SEC", 0.1)
    supervisor = make("good")
    started: list[float] = []
    for number in range(4):
        until(lambda: "good.0" in supervisor.pids())
        started.append(time.monotonic())
        if number < 3:
            supervisor.kill("good")
            until(lambda: "good.0" not in supervisor.pids())
    gaps = [after - before for before, after in itertools.pairwise(started)]
    assert gaps[1] > 0.15
    assert gaps[2] > 0.35


def test_an_unusable_configuration_is_not_tried_again(make: Make) -> None:
    """Exit 2 means that starting again would not help: waiting ends at once and shows the log's last lines."""
    supervisor = make("unusable")
    with pytest.raises(Unavailable, match="unusable says hello"):
        supervisor.wait_ready(30)
    assert supervisor.status()[0].restarts == 0


def test_stop_ends_every_process(make: Make) -> None:
    """SIGTERM for all, SIGKILL for the one that ignores it; nothing is left or restarted."""
    supervisor = make("good", "stubborn", instances={"good": 2})
    supervisor.wait_ready(20)
    pids = list(supervisor.pids().values())
    assert len(pids) == 3
    supervisor.stop(timeout_sec=1)
    assert [pid for pid in pids if psutil.pid_exists(pid)] == []
    assert {state.state for state in supervisor.status()} == {"stopped"}
    supervisor.stop()


def test_a_removed_process_stays_away(make: Make) -> None:
    """`remove` ends one process for good; the others go on."""
    supervisor = make("good", "mute")
    until(lambda: len(supervisor.pids()) == 2)
    supervisor.remove("mute")
    until(lambda: list(supervisor.pids()) == ["good.0"])
    assert [state.state for state in supervisor.status()][1] == "stopped"
    supervisor.wait_ready(20)


def test_processes_die_with_a_killed_parent(settings: Settings, tmp_path: Path) -> None:
    """When the supervisor's process is killed, its children are gone: no orphan holds a lock or a port."""
    (tmp_path / "supervised.py").write_text(CHILD)
    program = PARENT.format(run_dir=str(settings.run_dir), folder=str(tmp_path))
    parent = subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True)
    assert parent.stdout is not None
    child = psutil.Process(int(parent.stdout.readline()))
    parent.kill()
    parent.wait()
    parent.stdout.close()
    assert psutil.wait_procs([child], timeout=10)[1] == []


def test_processes_come_back_after_their_fork_server_was_killed(make: Make) -> None:
    """Their exits could no longer be observed, so they are ended and replaced."""
    supervisor = make("good")
    supervisor.wait_ready(20)
    before = psutil.Process(supervisor.pids()["good.0"])
    before.parent().kill()  # type: ignore[union-attr]  # it runs
    until(lambda: supervisor.pids().get("good.0") not in (None, before.pid))
    supervisor.wait_ready(20)
    assert psutil.wait_procs([before], timeout=10)[1] == []


def test_nothing_that_is_imported_before_a_fork_starts_a_thread() -> None:
    """A fork has only the thread that forked it; and nothing that the first job needs is left to import."""
    code = (
        "import os, sys, sluicegate.cli.operate.preloaded\nbefore = set(sys.modules)\n"
        "import sluicegate.cli.operate.run, sluicegate.processors.gate.step, sluicegate.coding_agents.endpoints\n"
        "print(len(os.listdir('/proc/self/task')), len(set(sys.modules) - before))"
    )
    result = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True, timeout=60)
    assert result.stdout.split() == ["1", "0"]


def test_an_interrupt_of_the_terminal_reaches_the_parent_only(make: Make) -> None:
    """Children run in process groups of their own, so Ctrl-C lets the supervisor end them in order."""
    supervisor = make("good")
    supervisor.wait_ready(20)
    assert os.getpgid(supervisor.pids()["good.0"]) != os.getpgid(0)


def test_metrics_ports_do_not_shift(make: Make) -> None:
    """A port depends on name and instance, not on how many others run; a process that is started again keeps it."""
    supervisor = make("good", "good-too", metrics_port=9100, instances={"good": 2})
    supervisor.wait_ready(20)
    before = supervisor.kill("good", "1")
    until(lambda: supervisor.pids().get("good.1", before) != before)
    supervisor.wait_ready(20)
    assert [state.health_port for state in supervisor.status()] == [9113, 9133, 9114]


def test_all_settings_reach_a_child_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A child reads its parent's exact settings from the environment, whatever the file in its folder says."""
    settings = Settings(
        tenant="acme", run_dir=tmp_path / "r", pools=("deploy",), control_age_ms_max=2_000, attempts_max=7
    )
    (tmp_path / "sluicegate.yaml").write_text("tenant: other\nattempts_max: 2\n")
    for name, value in settings_to_env(settings).items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    assert Settings() == settings


def test_a_log_does_not_grow_for_ever(make: Make, settings: Settings, monkeypatch: pytest.MonkeyPatch) -> None:
    """A long log is rotated, and one older file is kept."""
    monkeypatch.setattr(module, "LOG_BYTES_MAX", 10)
    monkeypatch.setattr(module, "CHECK_SEC", 0.1)
    supervisor = make("good")
    log = settings.run_dir / "logs" / "good.0.log"
    older = log.with_suffix(".log.1")
    until(lambda: older.exists() and "hello" in older.read_text() and "hello" not in log.read_text())
    assert supervisor.status()[0].pid is not None


def test_a_printed_line_is_in_the_log_at_once(settings: Settings, tmp_path: Path) -> None:
    """Also without PYTHONUNBUFFERED, so a process that is killed loses no line."""
    (tmp_path / "supervised.py").write_text(CHILD)
    program = PARENT.format(folder=str(tmp_path), run_dir=str(settings.run_dir))
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, env=environment) as parent:
        try:
            assert parent.stdout is not None
            assert parent.stdout.readline()
            assert "good says hello" in (settings.run_dir / "logs" / "good.0.log").read_text()
        finally:
            parent.kill()


def test_an_unknown_process_is_named(make: Make) -> None:
    """Killing an unknown process raises an error that lists the known ones."""
    with pytest.raises(BadInput, match=r"good\.0"):
        make("good").kill("gate")
