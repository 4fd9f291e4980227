"""What workers answer when they are asked to stop.

Every running attempt reports within a third of its lease, so the workers' records of the last lease name all that are
running.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import msgspec

from sluicegate.schemas.codec import Codec
from sluicegate.schemas.errors import SluicegateError
from sluicegate.schemas.events import Ended, Event, Output, Progressed, Started, StopAnswered
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.registry import registry_for
from sluicegate.streams.contract.topics import OUTPUTS, STARTS
from sluicegate.streams.control.scopes import covers
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.keys.logins import READER

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

TOPICS: Final = (STARTS, OUTPUTS)
POLL_SEC: Final = 0.1
SETTLE_SEC: Final = 1.0
"""How long after `control_age_ms_max` a job may still start: one transaction."""


class Running(msgspec.Struct, frozen=True):
    """An attempt that its worker reports as running."""

    job_id: str
    agent_id: str
    worker_id: str


class Answers(msgspec.Struct):
    """The answers to one stop. ``silent`` are running and did not answer; ``unclear`` may be outside the scope."""

    answers: list[StopAnswered] = []
    silent: list[Running] = []
    unclear: list[Running] = []

    @property
    def all_ended(self) -> bool:
        """Whether nothing in the scope can still be running."""
        return not self.silent and not self.unclear and all(each.answer != "unknown" for each in self.answers)


class AnswerFold:
    """Which attempts are running and what was answered, from the workers' records. Pure.

    Only the worker that first reported an attempt can end it or answer for it. An output may be seen before its start,
    because they are in different topics.
    """

    def __init__(self) -> None:
        self.running: dict[str, Running] = {}
        self.answered: dict[tuple[str, str], StopAnswered] = {}
        self._workers: dict[str, str] = {}
        self._over: set[tuple[str, str]] = set()

    def see(self, event: Event) -> None:
        """Take one record of a worker."""
        if not isinstance(event, Started | Progressed | Ended | Output | StopAnswered):
            return  # a lapsed or refused grant never ran
        if isinstance(event, Ended | Output):
            self._over.add((event.grant_id, event.worker_id))
        if isinstance(event, Started | Progressed):
            if event.grant_id not in self._workers:
                self._workers[event.grant_id] = event.worker_id
                if (event.grant_id, event.worker_id) not in self._over:
                    self.running[event.grant_id] = Running(event.job_id, event.agent_id, event.worker_id)
        elif self._workers.get(event.grant_id) != event.worker_id:
            return
        elif isinstance(event, Ended | Output):
            self.running.pop(event.grant_id, None)
        else:
            self.answered[event.command_id, event.grant_id] = event

    def answers(self, command_id: str, scope: str) -> Answers:
        """The answers to one command. Workers do not report the topic and tags of a running attempt."""
        found = Answers([each for (asked, _), each in self.answered.items() if asked == command_id])
        for grant_id, each in self.running.items():
            if (command_id, grant_id) in self.answered:
                continue
            if scope.startswith(("topic:", "tag:")):
                found.unclear.append(each)
            elif covers(scope, each.agent_id, "", (), each.job_id):
                found.silent.append(each)
        return found


class StopWatch:
    """Reads the workers' records. Open it before sending the command. Raises NotPermitted or Unavailable."""

    def __init__(self, settings: Settings, lease_sec: int) -> None:
        self._settings = settings
        self._codec = Codec(registry_for(settings.registry_url))
        self._fold = AnswerFold()
        self._tail = Tail(settings, READER, TOPICS, start="end")
        try:
            self._tail.rewind_to(wall_clock.now_ms() - lease_sec * 1000)
        except SluicegateError:
            self._tail.close()
            raise

    def wait(self, command_id: str, scope: str, wait_sec: float, told: Callable[[StopAnswered], Any]) -> Answers:
        """Wait until every job in the scope has answered or ended, at most ``wait_sec``."""
        began, told_of = time.monotonic(), 0
        settled_sec = self._settings.control_age_ms_max / 1000 + SETTLE_SEC
        while True:
            for record in self._tail.poll(POLL_SEC):
                event = self._codec.decode_or_none(record.value)
                if event is not None:
                    self._fold.see(event)
            found = self._fold.answers(command_id, scope)
            for each in found.answers[told_of:]:
                told(each)
            told_of = len(found.answers)
            waited = time.monotonic() - began
            done = not found.silent and not found.unclear and self._tail.at_end()
            if waited >= wait_sec or (done and waited >= min(settled_sec, wait_sec)):
                return found

    def close(self) -> None:
        """Close the connection."""
        self._tail.close()
