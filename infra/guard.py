"""Run the embedded Kafka as a child process, and stop it when the program that needs it exits.

Without the guard, a crash of `sluicegate up` would leave Kafka running. `broker.py` runs this file as a script:

    python guard.py LOCK_FD java ... kafka.Kafka server.properties

The guard starts the command and prints its process id. It stops the command (SIGTERM, then SIGKILL) if standard input
closes, if the guard's parent process exits, or on SIGTERM. On Linux, the kernel kills the command if the guard itself
is killed. Both processes hold the lock on the data folder while they run.

The script uses only the standard library, so that it starts quickly.
"""

from __future__ import annotations

import ctypes
import os
import select
import signal
import subprocess
import sys
import time
from types import FrameType
from typing import Final

GRACE_SEC: Final = 20.0
_POLL_SEC: Final = 1.0
_PR_SET_PDEATHSIG: Final = 1


def main() -> int:
    """Run the command; returns its exit status, or the negative number of a signal."""
    lock_fd, command = int(sys.argv[1]), sys.argv[2:]
    parent = os.getppid()
    wakeup_reader, wakeup_writer = os.pipe()
    os.set_blocking(wakeup_writer, False)
    signal.set_wakeup_fd(wakeup_writer)
    received_signals: list[int] = []

    def record_signal(number: int, frame: FrameType | None) -> None:
        received_signals.append(number)

    for number in (signal.SIGTERM, signal.SIGCHLD):
        signal.signal(number, record_signal)
    prctl = getattr(ctypes.CDLL(None), "prctl", None)  # only Linux has it

    def die_with_guard() -> None:
        if prctl is not None:
            prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)

    child = subprocess.Popen(  # our standard error is the log
        command,
        stdin=subprocess.DEVNULL,
        stdout=sys.stderr,
        pass_fds=(lock_fd,),
        preexec_fn=die_with_guard,  # noqa: PLW1509  # this process has one thread
    )
    sys.stdout.write(f"{child.pid}\n")
    sys.stdout.close()
    while child.poll() is None and signal.SIGTERM not in received_signals and os.getppid() == parent:
        readable, _, _ = select.select((0, wakeup_reader), (), (), _POLL_SEC)
        if wakeup_reader in readable:
            os.read(wakeup_reader, 64)
        if 0 in readable and not os.read(0, 64):
            break
    if child.poll() is None:
        child.terminate()
        deadline = time.monotonic() + GRACE_SEC
        while child.poll() is None and time.monotonic() < deadline:
            select.select((wakeup_reader,), (), (), 0.05)
        child.kill()
    return child.wait()


if __name__ == "__main__":
    sys.exit(main() & 0xFF)
