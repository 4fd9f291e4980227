"""Run services as processes: start them, restart them after a failure, and stop them cleanly.

    with Supervisor(settings, ["gate", "outputs"], instances={"gate": 2}) as supervisor:
        supervisor.start()         # starts gate.0, gate.1 and outputs.0
        supervisor.wait_ready()
        supervisor.kill("gate")    # gate.0 is restarted after a short delay

A child process does what ``sluicegate run NAME`` does, with the settings in its environment. It reports that it is
ready in ``<run_dir>/run/<name>.<instance>.json`` and logs to ``<run_dir>/logs/<name>.<instance>.log``. It exits when
the supervisor's process exits or is killed. Services that share a process have one report each, and a common log.
"""

from __future__ import annotations

import json
import os
import socket
import threading
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Literal, Self

import msgspec

from sluicegate.files.atomic import make_folder
from sluicegate.infra.forks import ForkedProcess
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.streams.contract.services import LOG_INTACT_VARIABLE, SERVICES, get_ready_path
from sluicegate.streams.process.deadline import Deadline
from sluicegate.streams.process.disk import is_disk_full, is_out_of_space
from sluicegate.streams.process.idle import IdleTimeout
from sluicegate.streams.process.loopback import LOOPBACK, build_local_url
from sluicegate.streams.process.ports import drop_waiting_connections
from sluicegate.streams.settings import Settings, settings_to_env

PROCESSORS: Final = tuple(service.name for service in SERVICES.values() if service.is_required)
"""The processors of a tenant, in the order of the flow."""
WEB: Final = "web"
"""The process of the web UI."""
NOTIFY: Final = "notify"
"""The process that sends notifications, if they are configured."""
PORTS_PER_INSTANCE: Final = 20
READY_SEC_MAX: Final = 90.0
"""A start fails after this long without progress. A process's own timeouts are shorter, so it gets a second try."""
STOP_SEC_MAX: Final = 10.0
"""How long a process may take to stop after SIGTERM before it is killed."""
BACKOFF_FIRST_SEC: Final = 0.5
BACKOFF_MAX_SEC: Final = 30.0
UNREADY_SEC_MAX: Final = 60.0
"""A process that was once ready is killed and restarted after being unready for this long."""
STABLE_SEC: Final = 30.0
"""After a process ran this long, its next restart waits only `BACKOFF_FIRST_SEC`."""
EXIT_BAD_CONFIG: Final = 2
"""The exit code of a process with an invalid configuration, which is not restarted."""
LOG_BYTES_MAX: Final = 8 * 1024 * 1024
LOG_LINES_SHOWN: Final = 8
_TICK_SEC: Final = 0.05
_READY_TICK_SEC: Final = 0.5
"""How often the processes are checked while one of them is starting, and while all are ready."""
LATER_SEC: Final = 1.5
"""The delay before the ``later`` services start. Waiting workers and agents connect in this time, and need the CPU."""
LATER_SEC_MAX: Final = 30.0
"""The ``later`` services start after this long in any case, because another process may be rebuilding an index."""
CHECK_SEC: Final = 2.0
"""How often the readiness and the size of the log of each process are checked."""

State = Literal["starting", "ready", "waiting", "failed", "stopped"]


class ProcessState(msgspec.Struct, frozen=True):
    """The state of one service and its process. ``exit_code`` is that of its last run, negative for a signal."""

    name: str
    instance: str
    state: State
    pid: int | None
    restarts: int
    health_port: int | None
    up_sec: float
    exit_code: int | None
    log: str


def build_health_url(port: int, host: str = LOOPBACK) -> str:
    """Return the URL of a process's health endpoint."""
    return f"{build_local_url(host, port)}/health"


class _Child:
    """One process and its history, named after its first service. Changing it requires the supervisor's lock."""

    def __init__(self, names: Sequence[str], instance: str, run_dir: Path, metrics_port: int) -> None:
        self.name, self.names = names[0], names
        self.instance = instance
        self.metrics_port = metrics_port
        self.listeners: dict[str, socket.socket] = {}
        self.should_run = True
        self.process: ForkedProcess | None = None
        self.started_at = 0.0
        self.start_at = 0.0
        self.backoff_sec = BACKOFF_FIRST_SEC
        self.restarts = -1
        self.exit_code: int | None = None
        self.failed = False
        self.ready_at = 0.0
        """When it was last seen ready; 0 before the first time."""
        self.log = run_dir / "logs" / f"{self.name}.{instance}.log"
        self.ready_files = {name: get_ready_path(run_dir, name, instance) for name in names}

    @property
    def label(self) -> str:
        return f"{self.name}.{self.instance}"

    def write_log(self, line: str) -> None:
        with suppress(OSError), self.log.open("a") as file:  # a full disk must not end the supervisor
            file.write(f"{line}\n")

    def is_ready(self) -> bool:
        return all(self.read_report(name).get("ready") for name in self.names)

    def read_report(self, name: str) -> dict[str, Any]:
        """Read a service's readiness report; empty if there is none yet, or if it is from an earlier process."""
        process = self.process
        with suppress(OSError, ValueError):
            report = json.loads(self.ready_files[name].read_bytes())
            if process is not None and isinstance(report, dict) and report.get("pid") == process.pid:
                return report
        return {}

    def get_state(self, name: str) -> ProcessState:
        running = self.process is not None
        report = self.read_report(name) if running else {}
        phase: State
        if running:
            phase = "ready" if report.get("ready") else "starting"
        elif self.failed:
            phase = "failed"
        else:
            phase = "waiting" if self.should_run else "stopped"
        return ProcessState(
            name=name,
            instance=self.instance,
            state=phase,
            pid=self.process.pid if self.process is not None else None,
            restarts=max(self.restarts, 0),
            health_port=report.get("health_port"),
            up_sec=time.monotonic() - self.started_at if running else 0.0,
            exit_code=self.exit_code,
            log=str(self.log),
        )


class Supervisor:
    """Runs the named services, each in one or more processes.

    Args:
        settings: The settings, which each process gets through its environment.
        names: The services to run.
        instances: The number of processes for each service. The default is one.
        shared: For a service, the other services that run inside its first process. A service with several instances
            gets its own processes instead.
        later: The services whose processes start `LATER_SEC` after all other processes are ready, or after
            `LATER_SEC_MAX`.
        listeners: By ``<name>.<instance>``, the listening sockets that a service inherits each time it starts. The
            caller closes them.
        environment: Additional environment variables.
        is_log_intact: Whether the caller has just checked that the log has never lost records. A process then checks
            that only when it is restarted.
        module: The module whose `main` the processes run. Tests can replace it.
    """

    def __init__(
        self,
        settings: Settings,
        names: Iterable[str] = PROCESSORS,
        *,
        instances: Mapping[str, int] | None = None,
        shared: Mapping[str, Sequence[str]] | None = None,
        later: Collection[str] = (),
        listeners: Mapping[str, Mapping[str, socket.socket]] | None = None,
        environment: Mapping[str, str] | None = None,
        is_log_intact: bool = False,
        module: str = "sluicegate.cli.main",
    ) -> None:
        self._run_dir = Path(settings.run_dir)
        self._module, self._is_log_intact = module, is_log_intact
        self._environment = {**os.environ, **settings_to_env(settings), **(environment or {})}
        self._lock = threading.RLock()
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None
        self._children: dict[str, _Child] = {}
        self._later = later
        self._is_held = False
        counts = {name: (instances or {}).get(name, 1) for name in names}
        guests = {host: [name for name in (shared or {}).get(host, ()) if counts.get(name) == 1] for host in counts}
        port_offsets = {service.name: service.port_offset for service in SERVICES.values()}
        for name, count in counts.items():
            if any(name in others for others in guests.values()):
                continue
            port_offset = port_offsets.setdefault(name, len(port_offsets) + 1)
            for number in range(count):
                port = settings.metrics_port and settings.metrics_port + port_offset + PORTS_PER_INSTANCE * number
                service_names = [name, *guests[name]] if number == 0 else [name]
                child = _Child(service_names, str(number), self._run_dir, port)
                self._children[child.label] = child
        self._services = {
            f"{name}.{child.instance}": child for child in self._children.values() for name in child.names
        }
        for label, sockets in (listeners or {}).items():
            self._services[label].listeners.update(sockets)

    def start(self) -> None:
        """Start the processes without waiting. Raises BadInput if they were already started."""
        if self._thread is not None:
            raise BadInput("this supervisor was already started; create a new one")
        for folder in ("run", "logs"):
            make_folder(self._run_dir / folder)
        self._thread = threading.Thread(target=self._supervise, name="supervisor", daemon=True)
        self._thread.start()

    def wait_ready(self, timeout_sec: float = READY_SEC_MAX, *, later: bool = True) -> None:
        """Wait until every service is ready. With ``later=False``, do not wait for the services that start later.

        ``timeout_sec`` counts only time without progress: no further process becomes ready, and the starting processes
        are idle. A slow machine therefore causes no timeout. Raises Unavailable with the last log lines of a service
        that is not ready.
        """
        timeout, pending_min = IdleTimeout(timeout_sec), len(self._services)
        while True:
            states = [
                state
                for state in self.status()
                if state.state not in ("ready", "stopped")
                and (later or self._get_child(state.name, state.instance).name not in self._later)
            ]
            if not states:
                return
            if len(states) < pending_min:
                timeout, pending_min = IdleTimeout(timeout_sec), len(states)
            failed = [state for state in states if state.state == "failed"]
            if failed or timeout.has_expired(state.pid for state in states if state.pid):
                raise Unavailable(_describe_not_ready((failed or states)[0], timeout_sec))
            self._stopping.wait(_TICK_SEC)

    def status(self) -> list[ProcessState]:
        """The state of every service, process by process."""
        with self._lock:
            return [child.get_state(name) for child in self._children.values() for name in child.names]

    def describe_start(self) -> str:
        """Describe the startup progress. Does not take the lock, which the first fork holds for a long time."""
        waiting = [label for label, child in self._children.items() if not child.is_ready()]
        return f"waiting for {len(waiting)} of {len(self._children)} processes ({', '.join(waiting)})"

    def pids(self) -> dict[str, int]:
        """Process ids of the running processes by ``<name>.<instance>``."""
        with self._lock:
            return {label: child.process.pid for label, child in self._children.items() if child.process is not None}

    def kill(self, name: str, instance: str = "0") -> int:
        """Kill a process, which is then restarted; returns its old process id. Raises BadInput if it is not running."""
        with self._lock:
            child = self._get_child(name, instance)
            if child.process is None:
                raise BadInput(f"`{child.label}` is not running; wait until it is restarted")
            child.process.kill()
            return child.process.pid

    def hold(self) -> None:
        """Start or restart no process until `resume`, for example while the disk is full. Running ones continue."""
        self._is_held = True

    def resume(self) -> None:
        """After `hold`, start the missing processes at once, however often they have failed before."""
        with self._lock:
            if self._is_held:
                self._is_held = False
                for child in self._children.values():
                    child.start_at, child.backoff_sec = 0.0, BACKOFF_FIRST_SEC

    def remove(self, name: str, instance: str = "0") -> None:
        """Stop a process and do not restart it."""
        with self._lock:
            child = self._get_child(name, instance)
            child.should_run = False
            process = child.process
        if process is not None:
            _stop_processes([process], STOP_SEC_MAX)

    def stop(self, timeout_sec: float = STOP_SEC_MAX) -> None:
        """Stop all processes with SIGTERM, and kill those that take longer than ``timeout_sec``. Can be repeated."""
        with self._lock:
            for child in self._children.values():
                child.should_run = False
            processes = [child.process for child in self._children.values() if child.process is not None]
        _stop_processes(processes, timeout_sec)
        self._stopping.set()
        if self._thread is not None:
            self._thread.join()
        with self._lock:
            for child in self._children.values():
                self._reap(child)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _get_child(self, name: str, instance: str) -> _Child:
        child = self._services.get(f"{name}.{instance}")
        if child is None:
            raise BadInput(f"`{name}.{instance}` is not one of {', '.join(self._services)}")
        return child

    def _supervise(self) -> None:
        """Start, watch and restart the processes until `stop` is called. This runs in the supervisor's thread."""
        children = self._children.values()
        tick_sec = 0.0
        check_at = 0.0
        later_at = time.monotonic() + LATER_SEC_MAX  # when the ``later`` services may start
        while not self._stopping.wait(tick_sec):
            is_check_due = time.monotonic() >= check_at
            if is_check_due:
                check_at = time.monotonic() + CHECK_SEC
            with self._lock:
                if all(child.ready_at for child in children if child.name not in self._later):
                    later_at = min(later_at, time.monotonic() + LATER_SEC)
                for child in children:
                    self._reap(child)
                    idle = child.process is None and child.should_run and not child.failed and not self._is_held
                    is_allowed = child.name not in self._later or time.monotonic() >= later_at
                    if idle and is_allowed and time.monotonic() >= child.start_at:
                        self._spawn(child)
                    # While a process is down, its sockets stay open. Its clients should fail instead of waiting.
                    for listener in () if child.process else child.listeners.values():
                        drop_waiting_connections(listener)
                    if is_check_due or not child.ready_at:
                        self._kill_if_stalled(child)
                    if is_check_due:
                        _rotate_log(child.log)
                is_quiet = all(child.process and child.ready_at for child in children if child.should_run)
            tick_sec = _READY_TICK_SEC if is_quiet or self._is_held else _TICK_SEC

    def _reap(self, child: _Child) -> None:
        """If the child's process has exited, record its exit code and schedule the restart with exponential backoff."""
        if child.process is None or child.process.exit_code is None:
            return
        child.exit_code = child.process.exit_code
        uptime_sec = time.monotonic() - child.started_at
        child.process = None
        # On a full disk, a process may mistake a failed write for a bad configuration. It must still be restarted.
        child.failed = child.exit_code == EXIT_BAD_CONFIG and child.should_run and not is_disk_full(self._run_dir)
        if uptime_sec > STABLE_SEC:
            child.backoff_sec = BACKOFF_FIRST_SEC
        child.start_at = time.monotonic() + child.backoff_sec
        child.backoff_sec = min(child.backoff_sec * 2, BACKOFF_MAX_SEC)

    def _kill_if_stalled(self, child: _Child) -> None:
        """Kill a process that was ready and no longer is, so that it starts again."""
        if child.process is None or not child.should_run:
            return
        now = time.monotonic()
        if child.is_ready():
            child.ready_at = now
        elif child.ready_at and now - child.ready_at > UNREADY_SEC_MAX:
            child.write_log(f"not ready for {UNREADY_SEC_MAX:g} s; the supervisor restarts this process")
            child.process.kill()

    def _spawn(self, child: _Child) -> None:
        for path in child.ready_files.values():
            path.unlink(missing_ok=True)
        environment = {**self._environment, "SLUICEGATE_METRICS_PORT": str(child.metrics_port)}
        if self._is_log_intact and child.restarts < 0:
            environment[LOG_INTACT_VARIABLE] = "1"
        arguments = ("run", *child.names, "--instance", child.instance)
        try:
            child.process = ForkedProcess(self._module, arguments, environment, child.log, child.listeners)
        except (OSError, EOFError) as error:
            child.failed = not (is_out_of_space(error) or is_disk_full(self._run_dir))
            child.start_at = time.monotonic() + CHECK_SEC
            child.write_log(f"cannot start: {type(error).__name__} {error}")
            return
        child.started_at = time.monotonic()
        child.ready_at = 0.0
        child.restarts += 1


def _stop_processes(processes: Sequence[ForkedProcess], timeout_sec: float) -> None:
    for process in processes:
        process.terminate()
    deadline = Deadline(timeout_sec)
    for process in processes:
        if process.wait(deadline.remaining_sec) is None:
            process.kill()
            process.wait(STOP_SEC_MAX)


def _describe_not_ready(state: ProcessState, timeout_sec: float) -> str:
    tail = read_last_lines(Path(state.log), LOG_LINES_SHOWN)
    log_text = "".join([f"\n  {line}" for line in tail]) or " nothing"
    if state.state == "failed":
        reason = f"cannot use its configuration (exit {state.exit_code})"
    else:
        reason = (
            f"is not ready after {timeout_sec:g} s without progress ({state.state}, restarted {state.restarts} times)"
        )
    return f"`{state.name}.{state.instance}` {reason}; the last lines of its log `{state.log}`:{log_text}"


def read_last_lines(path: Path, count: int) -> list[str]:
    """The last lines of a log, from its last 16 KiB; empty if there is no log."""
    try:
        with path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - 16_384))
            return file.read().decode("utf-8", "replace").splitlines()[-count:]
    except OSError:
        return []


def _rotate_log(log: Path) -> None:
    """Move a long log to a second file and empty it; the process continues to append to it."""
    with suppress(OSError):
        if log.stat().st_size > LOG_BYTES_MAX:
            log.with_suffix(".log.1").write_bytes(log.read_bytes())
            os.truncate(log, 0)
