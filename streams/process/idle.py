"""A timeout for starting processes that does not depend on the speed of the machine.

Kafka may start in seconds on an idle machine and take minutes on a busy one. A fixed timeout would either kill a
healthy process or wait too long for a stuck one. So only the time in which the processes are idle counts. A process
that computes, or waits for a core or a disk, is slow but not stuck.

Linux shows the state of a process in `/proc`. On other systems, all time counts.
"""

from __future__ import annotations

import subprocess
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

SLOWDOWN_MAX: Final = 20
"""A wait ends after this many times its limit in any case, because a process may be busy with an endless loop."""
SAMPLE_SEC: Final = 0.2
_BUSY_STATES: Final = (b"R", b"D", b"T")
"""Running or runnable; waiting for a disk; suspended, which is how some tools throttle a process. See proc(5)."""


class IdleTimeout:
    """Expires once the watched processes have been idle for a total of ``idle_sec_max``.

    Call `has_expired` often, because it samples the state of the processes only when it is called.
    """

    def __init__(self, idle_sec_max: float) -> None:
        self._idle_sec_max = idle_sec_max
        self._idle_sec = 0.0
        self._started_at = self._sampled_at = time.monotonic()

    def has_expired(self, pids: Iterable[int]) -> bool:
        """Whether to give up on the processes with these ids."""
        now = time.monotonic()
        if now - self._sampled_at >= SAMPLE_SEC:
            if not any(map(_is_busy, pids)):
                self._idle_sec += now - self._sampled_at
            self._sampled_at = now
        return self._idle_sec > self._idle_sec_max or now - self._started_at > SLOWDOWN_MAX * self._idle_sec_max


def run_with_idle_timeout(command: Sequence[str], idle_sec_max: float, **options: Any) -> tuple[int, str]:
    """Run a program and return its exit code and stderr. It is killed when an `IdleTimeout` expires. Raises OSError."""
    timeout = IdleTimeout(idle_sec_max)
    with subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, **options) as process:
        try:
            while not timeout.has_expired([process.pid]):
                with suppress(subprocess.TimeoutExpired):
                    _, errors = process.communicate(timeout=SAMPLE_SEC)
                    return process.returncode, errors.decode(errors="replace")
        finally:
            process.kill()
    return process.returncode, f"it made no progress for {idle_sec_max:g} s"


def _is_busy(pid: int) -> bool:
    with suppress(OSError):
        for thread in Path(f"/proc/{pid}/task").iterdir():
            with suppress(OSError):
                # The line is `PID (NAME) STATE ...`, and the name may itself contain parentheses.
                after_name = (thread / "stat").read_bytes().rpartition(b") ")[2]
                if after_name.startswith(_BUSY_STATES):
                    return True
    return False
