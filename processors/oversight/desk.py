"""Oversight of the desk: raises alarms, moves requests to other queues, and revokes disputed jobs.

All its state is in the log. It sends nothing new before the desk has answered the last message, even after a crash. The
id of a revocation derives from its request, so it counts once however often it is written.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from sluicegate.processors.oversight.alarms import Alarms, disagreements, late_queues, unserved_queues
from sluicegate.processors.oversight.rebalancing import moves
from sluicegate.processors.oversight.service_levels import DAY_MS, ServiceLevels
from sluicegate.processors.oversight.staff import Staff
from sluicegate.processors.turn.turn import DEFAULT_DESK
from sluicegate.schemas.events import Alarm, Command, Event, Handling
from sluicegate.schemas.ids import derived_id
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, VERDICTS
from sluicegate.streams.control.fold import is_used
from sluicegate.streams.control.scopes import job_scope
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.views.request_sink import find_open_since_ms

if TYPE_CHECKING:
    from sluicegate.processors.turn.control import Control
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

EVENTS: Final = APPROVAL_EVENTS
LOOK_BACK_MS: Final = 2 * DAY_MS
"""How far back the journal is read at the start, for waits and disagreements; further if a request is older."""
ANSWER_MS_MAX: Final = 60_000
"""How long to wait for the desk's answer before sending more."""
AGAIN_MS: Final = 60_000
"""The pause after a revocation that was not accepted."""


class DeskOversight:
    """The oversight of one desk."""

    def __init__(
        self,
        say: Callable[[Alarm | Handling, str], int],
        command: Callable[[Command], int],
        signed_by: str,
        answered_to: int = -1,
    ) -> None:
        """``say`` and ``command`` send an event and return its offset; ``answered_to`` needs an answer first."""
        self.levels = ServiceLevels()
        self._alarms = Alarms()
        self._say, self._command, self._by = say, command, signed_by
        self._answered = -1
        self._said_to, self._said_ms = answered_to, 0
        self._revoked: dict[str, int] = {}

    def see(self, event: Event) -> None:
        """Process one event of the desk's journal."""
        cause = getattr(event, "cause", None)
        if cause is not None and cause.topic == VERDICTS:
            self._answered = max(self._answered, cause.offset)
        self.levels.see(event)

    def tick(self, control: Control, now_ms: int) -> None:
        """Do everything that is due. The journal must have been read to its end."""
        self._revoke(control, now_ms)
        self._said_ms = self._said_ms or now_ms
        if self._answered < self._said_to and now_ms - self._said_ms < ANSWER_MS_MAX:
            return
        terms = control.desk
        staff = Staff(terms, self.levels, now_ms)
        late = late_queues(self.levels, terms, now_ms)
        wrong = [*late, *unserved_queues(self.levels, staff, now_ms), *disagreements(self.levels)]
        for alarm in self._alarms.due(wrong, self.levels, DEFAULT_DESK, now_ms):
            self._write(alarm, alarm.alarm_id, now_ms)
            self._alarms.said(alarm, now_ms)
        behind = {each.queue for each in late}
        for move in moves(self.levels, staff, behind, control.owner, now_ms):
            handling = Handling(
                handling_id=move.handling_id,
                request_id=move.request_id,
                desk=DEFAULT_DESK,
                word="move",
                to=move.queue,
                note=move.why,
            )
            self._write(handling, move.handling_id, now_ms)

    def _write(self, event: Alarm | Handling, record_id: str, now_ms: int) -> None:
        self._said_to, self._said_ms = self._say(event, record_id), now_ms

    def _revoke(self, control: Control, now_ms: int) -> None:
        """Revoke jobs that a second reviewer has denied, if they have not started."""
        for each in self.levels.disagreements.values():
            if each.at_ms <= now_ms - DAY_MS or self._revoked.get(each.request_id, -AGAIN_MS) + AGAIN_MS > now_ms:
                continue
            command = Command(
                command_id=derived_id("command", "disagreement", each.request_id),
                kind="revoke",
                scope=job_scope(each.agent_id, each.job_id),
                by=self._by,
                reason=f"a second reviewer denied it in request {each.request_id}",
            )
            if is_used(control.state, command):
                continue
            if each.request_id in self._revoked:
                log.warning("the revocation of job `%s` was not accepted; trying again", each.job_id)
            self._revoked[each.request_id] = now_ms
            self._command(command)
        self._revoked = {name: at_ms for name, at_ms in self._revoked.items() if name in self.levels.disagreements}


class DeskJournal:
    """Reads the journal of the desk from its oldest open request on, and at least that of the last days."""

    def __init__(self, settings: Settings, codec: Codec, user: str, now_ms: int) -> None:
        """Raises LoginRefused, NotPermitted or Unavailable."""
        self._codec = codec
        key = DEFAULT_DESK.encode()
        self._tail = Tail(settings, user, (EVENTS,), start="end", key=key)
        try:
            self._end = self._tail.positions()
            (partition,) = (partition for _, partition in self._end)
            # Inputs and journal have the same partitions, so the key has the same number in both.
            self.inputs_end = self._tail.span(VERDICTS, partition)[1]
            self._tail.rewind_to(min(now_ms - LOOK_BACK_MS, find_open_since_ms(settings, user, DEFAULT_DESK)))
        except BaseException:
            self._tail.close()
            raise

    def read(self, wait_sec: float) -> Iterable[Event]:
        """New events; waits at most this long."""
        for record in self._tail.poll(wait_sec):
            event = self._codec.decode_or_none(record.value)
            if event is not None and record.key == DEFAULT_DESK.encode():
                yield event

    @property
    def caught_up(self) -> bool:
        """Whether it was read up to where it ended at the start."""
        return self._tail.has_reached(self._end)

    def close(self) -> None:
        """Close the connection."""
        self._tail.close()
