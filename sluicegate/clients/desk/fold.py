"""The state of a desk, from its requests and events. Pure.

Many people share it: encrypted texts stay encrypted until somebody opens them with their own keys, and people who must
not see earlier verdicts do not get them.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from typing import Final

from sluicegate.clients.desk.entry import Entry, KeptTitle
from sluicegate.clients.desk.record import People, ReviewerRecord
from sluicegate.clients.desk.request import VERDICTS, Request, SealedTexts, VerdictAnswer
from sluicegate.schemas.events import (
    Alarmed,
    ApprovalRequest,
    Cause,
    DutyChanged,
    Event,
    Handled,
    Noted,
    Refused,
    RequestAnswered,
    RequestEscalated,
    RequestOpened,
    RequestTitled,
    Resolved,
    Sealed,
    SecondReviewDrawn,
    VerdictAccepted,
    ViewAccepted,
)

CLOSED_KEPT_MAX: Final = 10_000
"""How many closed requests are kept."""
CLOSED_BYTES_MAX: Final = 256 * 1024 * 1024
"""How much memory their encrypted texts may use."""
ANSWERS_KEPT_MAX: Final = 10_000
"""How many answers are kept; callers read theirs within seconds."""
ALARMS_KEPT_MAX: Final = 200


class DeskFold:
    """The open and closed requests, people's status, and the desk's answers."""

    def __init__(self, decrypt: Callable[[KeptTitle], None] = lambda _: None) -> None:
        """``decrypt`` is given each encrypted title, and must not wait."""
        self._decrypt = decrypt
        self._entries: dict[str, Entry] = {}
        self._open: dict[str, Entry] = {}
        self._drawn: set[str] = set()
        """The requests in which a second review is still to be given."""
        self._closed: OrderedDict[str, int] = OrderedDict()
        """The closed requests, with the size of their encrypted texts."""
        self._closed_bytes = 0
        self._forgotten: set[str] = set()
        """Closed requests that were dropped before the request itself was read."""
        self._answers: OrderedDict[tuple[int, int], VerdictAnswer] = OrderedDict()
        self._alarms: deque[Alarmed] = deque(maxlen=ALARMS_KEPT_MAX)
        self._people = People()

    def see(self, event: Event, appended_at_ms: int = 0) -> None:
        """Process one event of this desk from `approval.requests` or `approval.events`."""
        match event:
            case ApprovalRequest():
                self._asked(event)
            case RequestOpened():
                self._entry(event.request_id).see(event)
                self._titled(event)
                self._sort(event.request_id)
            case RequestTitled():
                self._titled(event)
            case SecondReviewDrawn(drawn=True):
                self._second(event)
            case VerdictAccepted():
                self._decided(event)
            case Resolved():
                self._ended(event)
            case DutyChanged():
                self._people.duty(event)
            case Alarmed():
                self._alarms.append(event)
                self._told(event.request_id or "", event)
            case Handled() | RequestEscalated() | ViewAccepted() | RequestAnswered():
                self._told(event.request_id, event, appended_at_ms)
            case _:
                pass
        self._answer(event)

    def _titled(self, event: RequestOpened | RequestTitled) -> None:
        if event.title is None:
            return
        entry, kept = self._entry(event.request_id), KeptTitle(event.title)
        if isinstance(event, RequestTitled):
            entry.edited_title = kept
        else:
            entry.title = kept
        if kept.title is None:
            self._decrypt(kept)

    def _decided(self, event: VerdictAccepted) -> None:
        entry = self._entry(event.request_id)
        reading = entry.readings.get(event.approver_id)
        self._people.decided(event, None if reading is None else reading.until(event.at_ms))
        if entry.judged:
            self._people.judged(entry.judged, disagreed=event.verdict == "deny")
            entry.judged = ()
        entry.see(event)

    def _entry(self, request_id: str) -> Entry:
        return self._entries.setdefault(request_id, Entry(request_id))

    def _told(self, request_id: str, event: Event, appended_at_ms: int = 0) -> None:
        found = self._entries.get(request_id)
        if found is not None:
            found.see(event, appended_at_ms)

    def _asked(self, request: ApprovalRequest) -> None:
        if request.request_id in self._forgotten:
            self._forgotten.discard(request.request_id)
            return
        entry = self._entry(request.request_id)
        entry.ask(request)
        self._sort(request.request_id)
        if entry.second is not None:
            self._ask_again(request, entry.second)

    def _second(self, event: SecondReviewDrawn) -> None:
        """If the second review is a separate request, fill it from the first one."""
        first = self._entry(event.request_id)
        first.see(event)
        self._drawn.add(event.second_request_id or event.request_id)
        if event.second_request_id is None:
            return
        first.second = second = self._entry(event.second_request_id)
        second.of_request_id, second.judged, first.judged = event.request_id, first.judged, ()
        second.drawn, second.heard, second.title = event, first.heard, first.title
        if first.asked is not None:
            self._ask_again(first.asked, second)

    def _ask_again(self, request: ApprovalRequest, second: Entry) -> None:
        second.ask_again(request)
        self._sort(second.request_id)

    def _sort(self, request_id: str) -> None:
        """File a request as open or closed. The two topics are read in any order."""
        entry = self._entries[request_id]
        if entry.is_open:
            self._open[request_id] = entry
        else:
            self._open.pop(request_id, None)
        if entry.ended is not None:
            size = _sealed_bytes(entry.asked)
            self._closed_bytes += size - self._closed.get(request_id, 0)
            self._closed[request_id] = size
            self._trim()

    def _ended(self, event: Resolved) -> None:
        self._drawn.discard(event.request_id)
        entry = self._entry(event.request_id)
        entry.see(event)
        self._sort(event.request_id)

    def _trim(self) -> None:
        while len(self._closed) > CLOSED_KEPT_MAX or self._closed_bytes > CLOSED_BYTES_MAX:
            oldest, size = self._closed.popitem(last=False)
            self._closed_bytes -= size
            if self._entries.pop(oldest).asked is None:
                self._forgotten.add(oldest)

    def _answer(self, event: Event) -> None:
        """Keep the desk's answer to a record of `approval.verdicts`."""
        found = _answer_of(event)
        if found is None:
            return
        cause, answer = found
        place = (cause.partition, cause.offset)
        if cause.topic != VERDICTS or (place in self._answers and not isinstance(event, VerdictAccepted | Refused)):
            return  # a verdict may cause further events, such as a claim or a break
        self._answers[place] = answer
        while len(self._answers) > ANSWERS_KEPT_MAX:
            self._answers.popitem(last=False)

    def answer(self, partition: int, offset: int) -> VerdictAnswer | None:
        """The desk's answer to this record of `approval.verdicts`; None if there is none yet."""
        return self._answers.get((partition, offset))

    def open(self, *, queue: str | None = None, now_ms: int = 0, reader: str | None = None) -> list[Request]:
        """The open requests without encrypted texts, oldest first, as ``reader`` may see them (None: everything)."""
        views = [entry.view(now_ms, reader) for entry in self._open.values()]
        return [view for view in views if view is not None and queue in (None, view.queue)]

    def closed(
        self, *, now_ms: int = 0, reader: str | None = None, voter: str | None = None, topic: str | None = None
    ) -> Iterator[Request]:
        """The closed requests, latest first, with ``voter`` only those that they decided; otherwise like `open`."""
        entries: Iterator[Entry] = map(self._entries.__getitem__, reversed(self._closed))
        if voter is not None:
            entries = (each for each in entries for vote in each.votes if vote.person == voter)
        if topic is not None:
            entries = (each for each in entries if each.asked is not None and each.asked.topic == topic)
        return filter(None, (each.view(now_ms, reader) for each in entries))

    def find(self, request_id: str, *, now_ms: int = 0, reader: str | None = None) -> Request | None:
        """A request, open or closed; otherwise like `open`."""
        entry = self._entries.get(request_id)
        return None if entry is None else entry.view(now_ms, reader)

    def texts(self, request_id: str) -> SealedTexts | None:
        """The encrypted texts of a request, for `with_texts`, which may take long."""
        entry = self._entries.get(request_id)
        return None if entry is None else entry.texts()

    def raw(self, request_id: str) -> Sealed | None:
        """The encrypted, unmasked output of a request, if it has one."""
        entry = self._entries.get(request_id)
        return None if entry is None or entry.asked is None else entry.asked.raw

    def key_id(self, request_id: str) -> str:
        """The id of the encryption key of a request's job; empty without encryption."""
        entry = self._entries.get(request_id)
        return "" if entry is None or entry.asked is None else entry.asked.payload.key_id

    def second_reviews(self, *, now_ms: int = 0, reader: str | None = None) -> list[Request]:
        """The requests that wait for a second review, in no order; otherwise like `open`."""
        return [view for each in self._drawn if (view := self.find(each, now_ms=now_ms, reader=reader)) is not None]

    def alarms(self) -> list[Alarmed]:
        """The latest alarms, oldest first."""
        return list(self._alarms)

    def record(self, person: str, now_ms: int = 0) -> ReviewerRecord:
        """The figures and status of one person."""
        return self._people.record(person, now_ms)

    def records(self, now_ms: int = 0) -> list[ReviewerRecord]:
        """The same for everybody, by name."""
        return self._people.records(now_ms)


def _sealed_bytes(request: ApprovalRequest | None) -> int:
    if request is None:
        return 0
    parts = (request.payload, request.context, request.raw, request.output)
    return sum(len(part.content) for part in parts if part is not None)


def _answer_of(event: Event) -> tuple[Cause, VerdictAnswer] | None:
    """The answer that an event gives to the writer of its cause."""
    match event:
        case VerdictAccepted():
            needed = tuple(event.still_needed)
            return event.cause, _accepted(event.request_id, event.verdict_id, still_needed=needed)
        case ViewAccepted():
            return event.cause, _accepted(event.request_id, event.view_id)
        case Handled():
            return event.cause, _accepted(event.request_id, event.handling_id, until_ms=event.until_ms)
        case RequestEscalated():
            return event.cause, _accepted(event.request_id, "", until_ms=event.expires_at_ms)
        case DutyChanged():
            return event.cause, _accepted("", event.duty_id, until_ms=event.until_ms)
        case Alarmed():
            return event.cause, _accepted(event.request_id or "", "")
        case Noted():
            return event.cause, _accepted("", "", code=event.kind, message=event.detail)
        case Refused():
            return event.cause, VerdictAnswer(
                request_id="",
                verdict_id=event.ref or "",
                status="refused",
                code=event.code,
                message=event.message,
                winner=event.winner,
                winner_at_ms=event.winner_at_ms,
            )
        case _:
            return None


def _accepted(
    request_id: str,
    verdict_id: str,
    *,
    until_ms: int | None = None,
    code: str | None = None,
    message: str | None = None,
    still_needed: tuple[str, ...] = (),
) -> VerdictAnswer:
    return VerdictAnswer(
        request_id=request_id,
        verdict_id=verdict_id,
        status="accepted",
        until_ms=until_ms,
        code=code,
        message=message,
        still_needed=still_needed,
    )
