"""The watchdog ends a process that is blocked in a call and ignores signals, or that makes no progress."""

from __future__ import annotations

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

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
