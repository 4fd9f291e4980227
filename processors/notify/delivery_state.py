"""Work out from the notices on `approval.notices` what has been sent, so that a restart repeats nothing. Pure.

    >>> cause = Cause(topic="approval.events", partition=0, offset=7)
    >>> def notice(status, attempt):
    ...     return Notice(notice_id="n", channel="leads", subject="opened", status=status, attempt=attempt, cause=cause)
    >>> state = DeliveryState(attempts_max=6)
    >>> state.fold(notice("refused", attempt=1))
    >>> state.get_next_offset("leads", partition=0)  # the event at offset 7 must be tried again
    7
    >>> state.fold(notice("sent", attempt=2))
    >>> state.get_next_offset("leads", partition=0)
    8

A channel handles the events of each partition in order, and starts the next event only after it has finished the
previous one. It is therefore enough to remember the last event of each channel and partition, with its notices: earlier
events are finished, and later events are new. Apart from that, the state keeps only the messages of open requests that
can still be updated, so it does not grow with the history.
"""

from __future__ import annotations

from typing import Final

from sluicegate.schemas.events import Cause, Notice
from sluicegate.schemas.ids import derive_id

BEGIN: Final = "begin"
"""The subject of a notice that marks a channel's position: the event at `cause` and all later events are still due.

Notify writes it for a new channel, at each start and once a day, so that a start only needs to read recent notices.
It also writes one from time to time when a channel has passed over events that it does not want.
"""
CHANNEL: Final = "channel"
"""The subject of a notice about a channel itself: it fails (`refused`), or works again (`sent`)."""
WARNING: Final = "warning"
"""The subject of a notice that reports the failure of another channel."""
GIVEN_UP: Final = "given_up"
"""The subject of a notice that says that the message with the same id will not be tried again."""
RESOLVED: Final = "resolved"


def derive_notice_id(channel: str, cause: Cause, subject: str = "") -> str:
    """Return the id of a notice; ``subject`` distinguishes several for one event."""
    return derive_id("notice", channel, cause.topic, cause.partition, cause.offset, subject)


class DeliveryState:
    """The state of all notices.

    Args:
        attempts_max: How often a refused notice is tried.
        repeatable: The channels whose receivers recognise a repeat. Their notices stay open, also after an
            unknown outcome, until they are sent or given up.
    """

    def __init__(self, attempts_max: int, repeatable: frozenset[str] = frozenset()) -> None:
        self._attempts_max, self._repeatable = attempts_max, repeatable
        self._start_offsets: dict[tuple[str, int], int] = {}
        self._last_offsets: dict[tuple[str, int], int] = {}
        self._last_notices: dict[tuple[str, int], dict[str, Notice]] = {}
        self._message_refs: dict[tuple[str, str], list[str]] = {}
        self._in_flight: dict[str, Notice] = {}

    def fold(self, notice: Notice) -> None:
        """Process the next notice of the topic."""
        key = (notice.channel, notice.cause.partition)
        if notice.subject == BEGIN:
            self._start_offsets[key] = max(notice.cause.offset, self._start_offsets.get(key, 0))
            return
        if notice.subject == GIVEN_UP:
            # A message that a full queue has dropped is ahead of the one being sent, so it must not move the position.
            if notice.notice_id in self._last_notices.get(key, {}):
                self._last_notices[key][notice.notice_id] = notice
            return
        if notice.status == "intended":
            self._in_flight[notice.notice_id] = notice
        else:
            self._in_flight.pop(notice.notice_id, None)
        if notice.subject in (CHANNEL, WARNING):
            return  # not part of the sequence of events
        if notice.cause.offset > self._last_offsets.get(key, -1):
            self._last_offsets[key] = notice.cause.offset
            self._last_notices[key] = {}
        if notice.cause.offset == self._last_offsets[key]:
            self._last_notices[key][notice.notice_id] = notice
        self.track_message(notice)

    def track_message(self, notice: Notice) -> None:
        """Remember the message that a notice has sent, or forget the message once it shows the request's outcome."""
        if notice.request_id is None or notice.ref is None or notice.status == "intended":
            return
        refs = self._message_refs.setdefault((notice.channel, notice.request_id), [])
        if notice.subject != RESOLVED and notice.status == "sent":
            refs.append(notice.ref)
        elif notice.subject == RESOLVED and notice.ref in refs and not self._should_retry(notice):
            refs.remove(notice.ref)
        if not refs:
            del self._message_refs[notice.channel, notice.request_id]

    def _should_retry(self, notice: Notice) -> bool:
        if notice.subject == GIVEN_UP:
            return False
        if notice.channel in self._repeatable:
            return notice.status in ("refused", "unknown")
        return notice.status == "refused" and notice.attempt < self._attempts_max

    def list_interrupted(self) -> list[Notice]:
        """List the notices that have no outcome, because notify stopped while it was sending."""
        return list(self._in_flight.values())

    def get_next_offset(self, channel: str, partition: int) -> int | None:
        """Return the first offset of a partition that this channel has not finished; None for a new channel."""
        key = (channel, partition)
        last = self._last_offsets.get(key)
        if last is None:
            return self._start_offsets.get(key)
        finished = all(
            notice.status != "intended" and not self._should_retry(notice)
            for notice in self._last_notices[key].values()
        )
        return max(last + 1 if finished else last, self._start_offsets.get(key, 0))

    def count_attempts(self, channel: str, cause: Cause, delivery_id: str) -> int | None:
        """Return how often this notice was tried; None if it is finished or must not be sent."""
        key = (channel, cause.partition)
        last = self._last_offsets.get(key, -1)
        if cause.offset < max(last, self._start_offsets.get(key, 0)):
            return None
        notice = self._last_notices[key].get(delivery_id) if cause.offset == last else None
        if notice is None:
            return 0
        return notice.attempt if self._should_retry(notice) else None

    def get_started_ids(self, channel: str, cause: Cause) -> frozenset[str]:
        """Return the ids of this event's notices so far; empty unless it is the channel's last event."""
        key = (channel, cause.partition)
        return frozenset(self._last_notices[key]) if self._last_offsets.get(key) == cause.offset else frozenset()

    def get_message_refs(self, channel: str, request_id: str) -> tuple[str, ...]:
        """Return the ids of the messages about a request that can still be updated."""
        return tuple(self._message_refs.get((channel, request_id), ()))
