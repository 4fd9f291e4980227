"""Watch the desk's journal, and raise alarms, move requests to other queues, and revoke disputed jobs.

The main loop passes each event of the journal to `DeskOversight.apply`, and calls `DeskOversight.tick` in between. For
example, when a second reviewer denies a job that was approved, the next tick revokes the job and sends the desk an
alarm.

Oversight stores nothing itself, and rebuilds its state from the log after a restart. To avoid duplicates, it sends the
desk nothing new until the desk has answered the previous message, or a minute has passed. The id of a revocation
derives from the request, so a revocation that is written twice counts once.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

from sluicegate.processors.base.context import DEFAULT_DESK
from sluicegate.processors.oversight.alarms import (
    AlarmTracker,
    find_disagreements,
    find_late_queues,
    find_unserved_queues,
)
from sluicegate.processors.oversight.rebalancing import plan_moves
from sluicegate.processors.oversight.service_levels import DAY_MS, ServiceLevels
from sluicegate.processors.oversight.staff import Staff
from sluicegate.schemas.events import Alarm, Command, Event, Handling
from sluicegate.schemas.ids import derive_id
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, VERDICTS
from sluicegate.streams.control.fold import is_duplicate_command
from sluicegate.streams.control.scopes import format_job_scope
from sluicegate.streams.kafka.client import Tail
from sluicegate.streams.views.request_sink import find_open_since_ms

if TYPE_CHECKING:
    from sluicegate.processors.base.control import Control
    from sluicegate.schemas.codec import Codec
    from sluicegate.streams.settings import Settings

log = logging.getLogger(__name__)

EVENTS: Final = APPROVAL_EVENTS
LOOK_BACK_MS: Final = 2 * DAY_MS
"""How far back the journal is read at the start. It is read further back if an open request is older."""
ANSWER_MS_MAX: Final = 60_000
"""How long to wait for the desk's answer before sending more."""
RETRY_MS: Final = 60_000
"""The pause after a revocation that was not accepted."""


class DeskOversight:
    """The oversight of one desk."""

    def __init__(
        self,
        send_to_desk: Callable[[Alarm | Handling, str], int],
        send_command: Callable[[Command], int],
        signed_by: str,
        awaited_offset: int = -1,
    ) -> None:
        """Start with an empty state.

        Both callbacks write an event and return its offset. ``awaited_offset`` is the offset of the last record on the
        desk's input topic, which may have been sent before a restart. The desk must answer that record first.
        """
        self.levels = ServiceLevels()
        self._alarms = AlarmTracker()
        self._send_to_desk, self._send_command, self._signed_by = send_to_desk, send_command, signed_by
        self._answered_offset = -1
        self._sent_offset, self._sent_at_ms = awaited_offset, 0
        self._revoked_at: dict[str, int] = {}

    def apply(self, event: Event) -> None:
        """Process one event of the desk's journal."""
        cause = getattr(event, "cause", None)
        if cause is not None and cause.topic == VERDICTS:
            self._answered_offset = max(self._answered_offset, cause.offset)
        self.levels.apply(event)

    def tick(self, control: Control, now_ms: int) -> None:
        """Do everything that is due. The journal must have been read to its end."""
        self._revoke(control, now_ms)
        self._sent_at_ms = self._sent_at_ms or now_ms
        if self._answered_offset < self._sent_offset and now_ms - self._sent_at_ms < ANSWER_MS_MAX:
            return
        terms = control.desk
        staff = Staff(terms, self.levels, now_ms)
        late = find_late_queues(self.levels, terms, now_ms)
        problems = [*late, *find_unserved_queues(self.levels, staff, now_ms), *find_disagreements(self.levels)]
        for alarm in self._alarms.collect_due(problems, self.levels, DEFAULT_DESK, now_ms):
            self._write(alarm, alarm.alarm_id, now_ms)
            self._alarms.mark_sent(alarm, now_ms)
        behind = {problem.queue for problem in late}
        for move in plan_moves(self.levels, staff, behind, control.get_agent_owner, now_ms):
            handling = Handling(
                handling_id=move.handling_id,
                request_id=move.request_id,
                desk=DEFAULT_DESK,
                action="move",
                to=move.queue,
                note=move.why,
            )
            self._write(handling, move.handling_id, now_ms)

    def _write(self, event: Alarm | Handling, record_id: str, now_ms: int) -> None:
        self._sent_offset = self._send_to_desk(event, record_id)
        self._sent_at_ms = now_ms

    def _revoke(self, control: Control, now_ms: int) -> None:
        """Revoke jobs that a second reviewer has denied, if they have not started."""
        for disagreement in self.levels.disagreements.values():
            is_too_old = disagreement.at_ms <= now_ms - DAY_MS
            retry_at_ms = self._revoked_at.get(disagreement.request_id, -RETRY_MS) + RETRY_MS
            if is_too_old or retry_at_ms > now_ms:
                continue
            command = Command(
                command_id=derive_id("command", "disagreement", disagreement.request_id),
                kind="revoke",
                scope=format_job_scope(disagreement.agent_id, disagreement.job_id),
                by=self._signed_by,
                reason=f"a second reviewer denied it in request {disagreement.request_id}",
            )
            if is_duplicate_command(control.state, command):
                continue
            if disagreement.request_id in self._revoked_at:
                log.warning("the revocation of job `%s` was not accepted; trying again", disagreement.job_id)
            self._revoked_at[disagreement.request_id] = now_ms
            self._send_command(command)
        self._revoked_at = {
            request_id: at_ms
            for request_id, at_ms in self._revoked_at.items()
            if request_id in self.levels.disagreements
        }


class DeskJournalReader:
    """Reads the desk's journal, starting at the oldest open request or `LOOK_BACK_MS` ago, whichever is earlier."""

    def __init__(self, settings: Settings, codec: Codec, user: str, now_ms: int) -> None:
        """Raises LoginRefused, NotPermitted or Unavailable."""
        self._codec = codec
        key = DEFAULT_DESK.encode()
        self._tail = Tail(settings, user, (EVENTS,), start="end", key=key, lasting=True)
        try:
            self._end = self._tail.positions()
            (partition,) = (partition for _, partition in self._end)
            # Inputs and journal have the same partitions, so the key has the same number in both.
            self.inputs_end = self._tail.fetch_offset_range(VERDICTS, partition)[1]
            self._tail.rewind_to(min(now_ms - LOOK_BACK_MS, find_open_since_ms(settings, user, DEFAULT_DESK)))
        except BaseException:
            self._tail.close()
            raise

    def read(self, wait_sec: float) -> Iterable[Event]:
        """Yield new events, waiting at most ``wait_sec``."""
        for record in self._tail.poll(wait_sec):
            event = self._codec.decode_or_none(record.value)
            if event is not None and record.key == DEFAULT_DESK.encode():
                yield event

    @property
    def caught_up(self) -> bool:
        """Whether the journal was read up to the end that it had when this reader was created."""
        return self._tail.has_reached(self._end)

    def close(self) -> None:
        """Close the connection."""
        self._tail.close()
