"""The watchdog ends a process that is blocked in a call and ignores signals, or that makes no progress."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from sluicegate.streams.process import watchdog
from sluicegate.streams.process.watchdog import EXIT_HUNG
from tests.support.watchdog_programs import BEGIN, HANDLED, READY

WAITS_IN_A_CALL = """
condition, mutex = ctypes.create_string_buffer(64), ctypes.create_string_buffer(64)
ctypes.CDLL(None).pthread_mutex_lock(mutex)
ctypes.CDLL(None).pthread_cond_wait(condition, mutex)
"""
"""Blocks as librdkafka does: no signal interrupts this, and Python runs no handler meanwhile."""


@contextmanager
def program(text: str) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(
        [sys.executable, "-c", BEGIN + text], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "ready\n"
            yield process
        finally:
            process.kill()


def test_a_process_that_waits_in_a_call_ends_after_a_signal() -> None:
    """It does not answer SIGTERM; the watchdog says what it waited for, and ends it."""
    with program(HANDLED + READY + WAITS_IN_A_CALL) as process:
        process.send_signal(signal.SIGTERM)
        _, stderr = process.communicate(timeout=30)
    assert process.returncode == EXIT_HUNG
    assert "did not stop within 0.2 s after a signal" in stderr
    assert 'File "<string>"' in stderr


def test_a_process_stuck_in_one_iteration_is_ended() -> None:
    """No signal is needed."""
    with program(
        READY + "began = time.monotonic()\ndog.watch(lambda: time.monotonic() - began)\n" + WAITS_IN_A_CALL
    ) as process:
        _, stderr = process.communicate(timeout=30)
    assert process.returncode == EXIT_HUNG
    assert "it has made no progress for 0.2 s" in stderr


WORKING = "timer = watchdog.WorkTimer()\ndog.watch(lambda: timer.measure_sec(0))\ntimer.__enter__()\n"
AFTER_A_ROUND = "dog.watch(lambda: asked.set() or 0)\nasked.wait()\n"


@pytest.mark.parametrize(
    ("work", "code"),
    [
        ("while True: pass", EXIT_HUNG),
        (WAITS_IN_A_CALL, EXIT_HUNG),
        ("import re; re.match('(a*)*b', 'a' * 99)", -signal.SIGPROF),
    ],
    ids=["it computes", "it is blocked", "it keeps all other threads from running"],
)
def test_work_that_never_ends_is_ended(work: str, code: int) -> None:
    """A regular expression holds the interpreter's lock, so only the kernel can end it."""
    with program(READY + AFTER_A_ROUND + WORKING + work) as process:
        assert process.wait(60) == code


def test_work_on_a_slow_machine_is_measured_by_its_cpu_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """The work gets a fiftieth of a core."""
    wall_sec = 0.0
    clocks = {"monotonic": lambda: wall_sec, "clock_gettime": lambda _: wall_sec / 50}
    monkeypatch.setattr(watchdog, "time", SimpleNamespace(**clocks, CLOCK_PROCESS_CPUTIME_ID=2))
    timer = watchdog.WorkTimer()
    with timer:
        while (wall_sec := wall_sec + 1) < 200:
            assert timer.measure_sec(otherwise=wall_sec) < watchdog.ITERATION_SEC_MAX


def test_a_suspension_is_no_hang() -> None:
    """After the process wakes, its iteration seems to have lasted an hour, and then it goes on."""
    with program(
        READY + "seen = [0, 0, 3600]\ndog.watch(lambda: seen.pop() if seen else asked.set() or 0)\nasked.wait()"
    ) as process:
        assert process.wait(60) == 0


IN_A_LOOP = """
import asyncio
async def main():
    stop = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
    print('ready', flush=True)
    await stop.wait()
    sys.exit(6)
asyncio.run(main())
"""


@pytest.mark.parametrize(
    ("text", "code"),
    [
        (f"{HANDLED}{READY}asked.wait()\nsys.exit(5)", 5),
        (f"{READY}asked.wait()", 128 + signal.SIGTERM),
        (IN_A_LOOP, 6),
    ],
    ids=["its handler runs", "without a handler it ends", "its loop is told"],
)
def test_a_responsive_process_stops_by_itself(text: str, code: int) -> None:
    """The watchdog forwards signals to the main thread, so they work as usual."""
    with program(text) as process:
        process.send_signal(signal.SIGTERM)
        process.communicate(timeout=30)
    assert process.returncode == code
