"""Forces two calls to overlap at a chosen point, so that a test of a lock fails every time without the lock.

Starting several threads and hoping that they collide does not test a lock, because Python rarely switches threads
inside a short critical section. A `Race` pauses the first call inside the critical section, and then starts the second
call. The first call continues as soon as the second has either finished or found the lock taken. Nothing depends on
timing. For example:

    ledger, race = Ledger({"rows": 100}), Race()
    monkeypatch.setattr(ledger, "_lock", race.watch(ledger._lock))
    monkeypatch.setattr(budget, "_EXACT", SimpleNamespace(subtract=race.pause_before(budget._EXACT.subtract)))
    first, second = race.run(lambda: ledger.spend("rows", 60), lambda: ledger.spend("rows", 60))
    assert first.result() == 40
    assert isinstance(second.exception(), BudgetExceeded)
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import ParamSpec, Protocol, TypeVar

from tests.support.waiting import WAIT_SEC

P = ParamSpec("P")
T = TypeVar("T")
U = TypeVar("U")


class Lock(Protocol):
    """What a `Race` needs of a lock. The locks of `threading` and of `filelock` have it."""

    def acquire(self, *, blocking: bool = ..., timeout: float = ...) -> object: ...

    def release(self) -> None: ...


class WatchedLock:
    """Wraps a real lock, and sets the event ``blocked`` when a thread has to wait for the lock."""

    def __init__(self, lock: Lock, blocked: threading.Event) -> None:
        self._lock, self._blocked = lock, blocked

    def acquire(self, timeout: float = WAIT_SEC) -> bool:
        if self._try_acquire():
            return True
        self._blocked.set()
        return bool(self._lock.acquire(timeout=timeout))

    def _try_acquire(self) -> bool:
        try:
            return bool(self._lock.acquire(blocking=False))
        except TimeoutError:  # a file lock raises this error instead of returning False
            return False

    def release(self) -> None:
        self._lock.release()

    def __enter__(self) -> None:
        assert self.acquire(), "the lock was never released"

    def __exit__(self, *_: object) -> None:
        self.release()


class Race:
    """One forced overlap of two calls. Set it up with `watch` and `pause_before`, then call `run` once."""

    def __init__(self) -> None:
        self._has_paused = False
        self._first_paused_or_finished = threading.Event()
        self._second_blocked_or_finished = threading.Event()

    def watch(self, lock: Lock) -> WatchedLock:
        """Return a wrapper to put in the place of a lock. Watch every lock that the second call may wait for."""
        return WatchedLock(lock, self._second_blocked_or_finished)

    def pause_before(self, function: Callable[P, T]) -> Callable[P, T]:
        """Return a wrapper to put in the place of a function that the critical section calls. It pauses only once."""

        def paused(*args: P.args, **kwargs: P.kwargs) -> T:
            if not self._has_paused:
                self._has_paused = True
                self._first_paused_or_finished.set()
                assert self._second_blocked_or_finished.wait(WAIT_SEC), "the second call waits for an unwatched lock"
            return function(*args, **kwargs)

        return paused

    def run(self, first: Callable[[], T], second: Callable[[], U]) -> tuple[Future[T], Future[U]]:
        """Run ``second`` while ``first`` is paused, and return their outcomes when both have finished.

        Raises AssertionError if ``first`` never reaches the pause, and TimeoutError if a call does not finish.
        """
        first_outcome = _start(first, self._first_paused_or_finished)
        self._first_paused_or_finished.wait(WAIT_SEC)
        assert self._has_paused, f"the first call did not reach the pause: {first_outcome!r}"
        second_outcome = _start(second, self._second_blocked_or_finished)
        first_outcome.exception(WAIT_SEC)
        second_outcome.exception(WAIT_SEC)
        return first_outcome, second_outcome


def _start(call: Callable[[], T], finished: threading.Event) -> Future[T]:
    outcome: Future[T] = Future()

    def run() -> None:
        try:
            outcome.set_result(call())
        except Exception as error:  # noqa: BLE001  # the test decides which errors are right
            outcome.set_exception(error)
        finally:
            finished.set()

    # Python joins the threads of an executor when it exits, so a deadlock there would hang the whole test run.
    threading.Thread(target=run, daemon=True).start()
    return outcome
