"""Start service processes quickly, by forking them from one process that has already imported their modules.

Importing takes most of a processor's start time. Forked processes skip it, and share the memory of the imported
modules. This uses the fork server of `multiprocessing`; `sluicegate/cli/operate/preloaded.py` lists what it imports.

    process = ForkedProcess("sluicegate.cli.main", ["run", "gate"], os.environ, Path("gate.0.log"))
    process.terminate()
    process.wait(10)    # returns the exit code

On macOS, each process is a new Python interpreter instead, because the system's libraries may crash after a fork.
"""

from __future__ import annotations

import io
import multiprocessing
import os
import platform
import signal
import socket
import sys
import tempfile
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from multiprocessing import forkserver, util
from multiprocessing.connection import wait
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.streams.process.ports import inherit_listeners

if TYPE_CHECKING:
    from multiprocessing.process import BaseProcess

_CAN_FORK: Final = platform.system() != "Darwin"
_CONTEXT: Final = multiprocessing.get_context("forkserver") if _CAN_FORK else multiprocessing.get_context("spawn")
_CONTEXT.set_forkserver_preload(["sluicegate.cli.operate.preloaded"])
_TEMP_BYTES_MAX: Final = 70
"""The longest usable path of the temporary folder. The fork server's socket is in it, and is limited to 107 bytes."""
ARENAS: Final = ("MALLOC_ARENA_MAX", "2")
"""Limits glibc's memory arenas. By default, the many threads of Kafka and its clients get up to eight per core."""
POLL_SEC: Final = 1.0
_LOCK: Final = threading.Lock()
"""Starting a process also reads the exit codes of all others, and each can be read only once."""


def start_fork_server() -> None:
    """Start the fork server and its imports in the background. Otherwise the first fork has to wait for them."""
    if not _CAN_FORK:
        return
    os.environ.setdefault(*ARENAS)
    default_temp_dir = tempfile.gettempdir()
    if len(os.fsencode(default_temp_dir)) > _TEMP_BYTES_MAX:
        tempfile.tempdir = "/tmp"  # noqa: S108  # a private folder is made in it, once
        try:
            util.get_temp_dir()
        finally:
            tempfile.tempdir = default_temp_dir
    forkserver.ensure_running()


class ForkedProcess:
    """A new process that calls the function `main` of ``module`` with these command-line arguments.

    The process writes its output to ``log`` and is named after that file. It has its own process group, so Ctrl-C in
    the terminal does not reach it. It exits when the process that started it exits or is killed. Raises OSError or
    EOFError if the process cannot start.
    """

    def __init__(
        self,
        module: str,
        arguments: Sequence[str],
        environment: Mapping[str, str],
        log: Path,
        listeners: Mapping[str, socket.socket] | None = None,
    ) -> None:
        """The servers of the process inherit ``listeners``, as `inherit_listeners` describes."""
        child_args = (module, tuple(arguments), dict(environment), log, dict(listeners or {}))
        self._process: BaseProcess = _CONTEXT.Process(target=_run_child, args=child_args, daemon=True)
        with _LOCK:
            try:
                start_fork_server()
                self._process.start()
            except FileNotFoundError:  # somebody has cleaned the temporary folder, with the fork server's socket
                spawning = multiprocessing.get_context("spawn")
                self._process = spawning.Process(target=_run_child, args=child_args, daemon=True)
                self._process.start()
        assert self._process.pid is not None
        self.pid: int = self._process.pid

    @property
    def exit_code(self) -> int | None:
        """The exit code, or None while the process runs. It is negative if a signal ended the process."""
        with _LOCK:
            return self._process.exitcode

    def terminate(self) -> None:
        """Send SIGTERM."""
        self._process.terminate()

    def kill(self) -> None:
        """Send SIGKILL."""
        self._process.kill()

    def wait(self, timeout_sec: float) -> int | None:
        """Wait for the process to exit. Return its exit code, or None if it still runs after ``timeout_sec``."""
        wait([self._process.sentinel], timeout_sec)
        return self.exit_code


def _run_child(
    module: str, arguments: tuple[str, ...], environment: dict[str, str], log: Path, listeners: dict[str, socket.socket]
) -> None:
    os.setpgid(0, 0)
    with suppress(OSError):  # only Linux has it
        Path("/proc/self/comm").write_text(log.stem)  # what `top` and `ps -e` show
    # Block these signals in the new thread. If that thread received one, a waiting main thread would not wake up.
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGTERM, signal.SIGINT))
    threading.Thread(target=_exit_with_parent, name="end-with-parent", daemon=True).start()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)
    descriptor = os.open(log, os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o600)
    for stream in (1, 2):
        os.dup2(descriptor, stream)
    os.close(descriptor)
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(line_buffering=True)  # otherwise lines reach the log late, or never after a kill
    os.environ.clear()
    os.environ.update(environment)
    inherit_listeners(listeners)
    sys.argv[1:] = arguments
    import_module(module).main()


def _exit_with_parent() -> None:
    """Exit when the parent process exits, or when the fork server does: only the server can report our exit code."""
    parent, server = multiprocessing.parent_process(), os.getppid()
    assert parent is not None
    while parent.is_alive() and os.getppid() == server:
        parent.join(POLL_SEC)
    os._exit(1)
