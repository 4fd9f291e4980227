"""Starts Python processes as forks of one process that has imported everything: Python's own fork server.

Importing takes most of the time that a processor needs to start. Forked processes start sooner and share that memory.
On macOS each is a new Python instead, because the system's libraries there may crash in a fork.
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
"""The server's socket is in the temporary folder, and the path of a Unix socket has at most 107 bytes."""
ARENAS: Final = ("MALLOC_ARENA_MAX", "2")
"""glibc would give each of the many threads of Kafka and its clients its own memory, up to eight for each core."""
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
    """``python -m module arguments`` as a new process that writes to ``log``.

    The module needs a function `main`. The process has its own process group, so that Ctrl-C in the terminal does not
    reach it, and the name of its log. It ends when the process that started it ends, however that happens. Raises
    OSError or EOFError if it cannot start.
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
            start_fork_server()
            self._process.start()
        assert self._process.pid is not None
        self.pid: int = self._process.pid

    @property
    def exit_code(self) -> int | None:
        """None while it runs; negative for a signal."""
        with _LOCK:
            return self._process.exitcode

    def terminate(self) -> None:
        """Send SIGTERM."""
        self._process.terminate()

    def kill(self) -> None:
        """Send SIGKILL."""
        self._process.kill()

    def wait(self, timeout_sec: float) -> int | None:
        """Wait until it ends; the exit code, or None if it still runs then."""
        wait([self._process.sentinel], timeout_sec)
        return self.exit_code


def _run_child(
    module: str, arguments: tuple[str, ...], environment: dict[str, str], log: Path, listeners: dict[str, socket.socket]
) -> None:
    os.setpgid(0, 0)
    with suppress(OSError):  # only Linux has it
        Path("/proc/self/comm").write_text(log.stem)  # what `top` and `ps -e` show
    # The thread inherits the mask. If it took a signal, a main thread that waits would not wake up.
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
    """Exit when the requesting process ends, or the fork server, which alone can report this process's exit."""
    parent, server = multiprocessing.parent_process(), os.getppid()
    assert parent is not None
    while parent.is_alive() and os.getppid() == server:
        parent.join(POLL_SEC)
    os._exit(1)
