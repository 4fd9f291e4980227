"""Stop a running attempt when an operator commands it, and work out the worker's answer to that command.

The handler sees the request in `Call.stopping`. It has `STOP_WITHIN_SEC` to end, and is then killed with all its
children. Changes that it has already made are not undone. The operator gets one of three answers:

    stopped             the handler raised an error, exited without a result, or was killed
    already_finished    the handler did not end because of the command, for example because it returned a result
    unknown             the handler was killed, but had still not ended `KILLED_WITHIN_SEC` later

`Stopping` and `Stopped` are for handlers. `StopTracker` is the worker's side.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from sluicegate.grants.outcomes import StopResponse

if TYPE_CHECKING:
    from sluicegate.schemas.events import StopAnswer
    from sluicegate.streams.control.scopes import Stop

STOP_WITHIN_SEC: Final = 10.0
"""How long a handler has to end after a stop command before it is killed."""
KILLED_WITHIN_SEC: Final = 5.0
"""How long the kill may take before the answer to the command is `unknown`."""


class Stopped(Exception):
    """Raise this in a handler that ends early because of a stop request. The job fails and is not retried.

    Example:
        ```python
        if call.stopping.is_set():
            raise Stopped("stopped after 40 of 100 rows")
        ```
    """


class Stopping:
    """Whether a handler should stop, like a `threading.Event`. ``reason`` says why.

    A handler that returns counts as finished. If it ends early, it must raise `Stopped`, for example with `check`.

    Example:
        ```python
        for row in call.payload["rows"]:
            call.stopping.check()
            migrate(row)
        ```
    """

    def __init__(self) -> None:
        self._event = threading.Event()
        self.reason: str | None = None
        """Why the handler should stop; None before a stop request."""

    def is_set(self) -> bool:
        """Check for a stop request without waiting.

        Returns:
            Whether the handler should stop now.
        """
        return self._event.is_set()

    def wait(self, timeout_sec: float | None = None) -> bool:
        """Wait for a stop request. Use it instead of a sleep.

        Args:
            timeout_sec: How many seconds to wait; None for no limit.

        Returns:
            Whether the handler should stop now.
        """
        return self._event.wait(timeout_sec)

    def check(self) -> None:
        """End the handler if it should stop now.

        Raises:
            Stopped: There is a stop request.
        """
        if self.is_set():
            raise Stopped(self.reason or "asked to stop")

    def ask(self, reason: str) -> None:
        """Ask the handler to stop. Only the first reason is kept."""
        if not self._event.is_set():
            self.reason = reason
            self._event.set()


class StopTracker:
    """The stop commands for one attempt, and which of them need an answer. Times are monotonic seconds.

    ``request_stop`` tells the handler to stop, with a reason; ``kill`` kills it.
    """

    def __init__(self, request_stop: Callable[[str], None], kill: Callable[[], None]) -> None:
        self._request_stop, self._kill = request_stop, kill
        self._deadlines: dict[str, float] = {}
        self._seen_command_ids: set[str] = set()
        self.killed = False

    def add_command(self, stop: Stop, now: float) -> None:
        """Ask the handler to stop, once per command."""
        if stop.command_id in self._seen_command_ids:
            return
        self._seen_command_ids.add(stop.command_id)
        self._deadlines[stop.command_id] = now + STOP_WITHIN_SEC
        reason_suffix = f": {stop.reason}" if stop.reason else ""
        self._request_stop(f"`{stop.by}` stopped `{stop.scope}`{reason_suffix}")

    def on_handler_ended(self, *, stopped: bool) -> list[StopResponse]:
        """Return the responses after the handler has ended; ``stopped`` means that it did not return."""
        outcome: StopAnswer = "stopped" if stopped else "already_finished"
        detail = "the handler stopped" if stopped else "the handler had already finished, and its result counts"
        if stopped and self.killed:
            detail = f"the handler did not stop within {STOP_WITHIN_SEC:g} s and was killed"
        deadlines, self._deadlines = self._deadlines, {}
        return [StopResponse(command_id, outcome, detail) for command_id in deadlines]

    def enforce_deadlines(self, now: float) -> list[StopResponse]:
        """Kill a handler that did not stop in time; answer `unknown` if it still does not end."""
        if not self.killed and any(now >= deadline for deadline in self._deadlines.values()):
            self.killed = True
            self._kill()
        overdue_ids = [
            command_id for command_id, deadline in self._deadlines.items() if now >= deadline + KILLED_WITHIN_SEC
        ]
        for command_id in overdue_ids:
            del self._deadlines[command_id]
        detail = f"the handler did not stop within {STOP_WITHIN_SEC:g} s, and killing it had no effect"
        return [StopResponse(command_id, "unknown", detail) for command_id in overdue_ids]
