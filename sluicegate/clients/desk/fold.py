"""Compute a desk's requests from its events, and remember the desk's answer to each action of a reviewer. Pure.

A reviewer's client writes a verdict to `approval.verdicts`, for example at offset 7 of partition 0. The desk's answer,
such as `VerdictAccepted` or `Refused`, names that position as its cause. Once `DeskFold.apply` has seen the answer,
`answer(0, 7)` returns it.

Many people can share one fold. Encrypted texts stay encrypted until a person decrypts them with their own keys, and
`entry.py` hides earlier verdicts from people who must not see them.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import Final

import msgspec

from sluicegate.clients.desk.entry import CachedTitle, Entry
from sluicegate.clients.desk.request import ProbeResult, Request, SealedTexts, VerdictAnswer, withhold
from sluicegate.schemas.events import (
    Alarmed,
    Cause,
    CorrectionAccepted,
    DutyChanged,
    Event,
    Handled,
    IdenticalCall,
    ModelAnswered,
    Noted,
    PermitCommandAccepted,
    ProbeRevealed,
    Refused,
    RequestEscalated,
    Score,
    Sealed,
    VerdictAccepted,
    ViewAccepted,
)
from sluicegate.schemas.ids import BY_PROBE
from sluicegate.streams.contract.topics import VERDICTS
from sluicegate.streams.views.requests import CLOSED_CACHED_MAX, RequestState, RequestsView
from sluicegate.streams.views.reviewers import Delegation, ReviewerRecord

ANSWERS_KEPT_MAX: Final = 10_000
"""How many answers are kept; callers read theirs within seconds."""
MayRead = Callable[[RequestState], bool]
ContentRule = Callable[[str, Sequence[Delegation]], MayRead]
"""Takes a person's id and the delegations to them, and returns a test of whether they may read a request's content."""


class DeskFold(RequestsView):
    """The open and closed requests, people's status, and the desk's answers."""

    def __init__(
        self, decrypt: Callable[[CachedTitle], None] = lambda _: None, closed_cached_max: int = CLOSED_CACHED_MAX
    ) -> None:
        """``decrypt`` is given each encrypted title, and must not wait."""
        super().__init__("texts", closed_cached_max)
        self._decrypt = decrypt
        self.content_rule: ContentRule | None = None
        """A fold that has all titles needs this. One person's fold does not, because the key service applies it."""
        self._answers: OrderedDict[tuple[int, int], VerdictAnswer] = OrderedDict()

    def clear(self) -> None:
        """As `RequestsView.clear`. The desk's answers stay, because callers may be waiting for them."""
        super().clear()
        self._entries: dict[str, Entry] = {}

    def apply(self, event: Event, appended_at_ms: int = 0) -> None:
        """Process one event of this desk from `approval.requests` or `approval.events`."""
        super().apply(event, appended_at_ms)
        self._store_answer(event)

    def _on_cached(self, state: RequestState) -> None:
        if state.request_id not in self._entries:
            self._entries[state.request_id] = Entry(state)
        self._entries[state.request_id].update(state, self._decrypt)

    def _on_evicted(self, request_id: str) -> None:
        self._entries.pop(request_id, None)

    def _entry(self, request_id: str) -> Entry | None:
        return None if self.get(request_id) is None else self._entries[request_id]

    def _store_answer(self, event: Event) -> None:
        """Store the event if it is the desk's answer to a record of `approval.verdicts`."""
        cause_and_answer = _to_answer(event)
        if cause_and_answer is None:
            return
        cause, answer = cause_and_answer
        position = (cause.partition, cause.offset)
        if cause.topic != VERDICTS:
            return
        if isinstance(event, ProbeRevealed):
            answer = msgspec.structs.replace(answer, probe=self._build_probe_result(event))
        # A verdict may cause further events, such as a claim or a break. They must not replace its real answer.
        if position in self._answers and not isinstance(event, VerdictAccepted | ProbeRevealed | Refused):
            return
        self._answers[position] = answer
        while len(self._answers) > ANSWERS_KEPT_MAX:
            self._answers.popitem(last=False)

    def _build_probe_result(self, event: ProbeRevealed) -> ProbeResult | None:
        if event.reviewer_id is None:
            return None
        is_flagged = self.people.is_flagged(event.reviewer_id)
        return ProbeResult(reviewer_id=event.reviewer_id, caught=event.caught, is_flagged=is_flagged)

    def answer(self, partition: int, offset: int) -> VerdictAnswer | None:
        """The desk's answer to this record of `approval.verdicts`; None if there is none yet."""
        return self._answers.get((partition, offset))

    def _build_read_test(self, reader: str | None, now_ms: int) -> MayRead:
        if reader is None or self.content_rule is None:
            return lambda _: True
        return self.content_rule(reader, self.people.list_delegations_to(reader, now_ms))

    def _iter_views(self, states: Iterable[RequestState], now_ms: int, reader: str | None) -> Iterator[Request]:
        """Yield requests as ``reader`` may see them. Every request that leaves the fold passes through here."""
        may_read = self._build_read_test(reader, now_ms)
        for state in states:
            view = self._entries[state.request_id].get_view(now_ms, reader)
            if view is not None:
                yield view if may_read(state) else withhold(view)

    def select_readable(self, reader: str, request_ids: Iterable[str] | None, now_ms: int) -> set[str]:
        """The ids of those requests whose content ``reader`` may read. None stands for all that are in memory."""
        may_read = self._build_read_test(reader, now_ms)
        states = map(self.get, [*self.open_requests, *self.closed_requests] if request_ids is None else request_ids)
        return {state.request_id for state in states if state is not None and may_read(state)}

    def open(self, *, queue: str | None = None, now_ms: int = 0, reader: str | None = None) -> list[Request]:
        """The open requests without encrypted texts, oldest first, as ``reader`` may see them (None: everything)."""
        for_people = (state for state in self.open_requests.values() if not state.is_with_model)
        return [view for view in self._iter_views(for_people, now_ms, reader) if queue in (None, view.queue)]

    def closed(
        self, *, now_ms: int = 0, reader: str | None = None, voter: str | None = None, topic: str | None = None
    ) -> Iterator[Request]:
        """The cached closed requests, latest first, in the same form as `open` returns.

        With ``voter``, only the requests that this person gave a verdict on. With ``topic``, only those of this topic.
        Probes are left out, and so are the requests that only a model had.
        """
        states: Iterator[RequestState] = reversed(self.closed_requests.values())
        if voter is not None:
            states = (state for state in states if voter in state.voters)
        if topic is not None:
            states = (state for state in states if state.request is not None and state.request.topic == topic)
        states = (state for state in states if state.is_real_work)
        return self._iter_views(states, now_ms, reader)

    def find(self, request_id: str, *, now_ms: int = 0, reader: str | None = None) -> Request | None:
        """One request, open or closed, without encrypted texts, as ``reader`` may see it."""
        state = self.get(request_id)
        view = None if state is None else next(self._iter_views([state], now_ms, reader), None)
        if view is not None and view.was_probe:
            return self._add_probe_result(view, reader)
        if view is None or view.outcome is not None or view.kind != "intent":
            return view
        calls = self._list_identical_calls(view)
        return view if calls == view.identical_calls else msgspec.structs.replace(view, identical_calls=calls)

    def _add_probe_result(self, view: Request, reader: str | None) -> Request:
        state = self.get(view.request_id)
        if state is None or state.revealed is None or reader not in (None, state.revealed.reviewer_id):
            return view
        return msgspec.structs.replace(view, probe=self._build_probe_result(state.revealed))

    def _list_identical_calls(self, view: Request) -> tuple[IdenticalCall, ...]:
        """Return the identical calls of an open request as they are now, including those that came after it."""
        later = [
            IdenticalCall(request_id=other.request_id, job_id=other.job_id, at_ms=other.created_at_ms)
            for state in chain(self.open_requests.values(), self.closed_requests.values())
            if (other := state.request) is not None
            and other.identical_calls
            and not state.is_probe  # nobody must deny a real job as the duplicate of a probe
            and any(call.request_id == view.request_id for call in other.identical_calls)
        ]
        calls = map(self._add_outcome, (*view.identical_calls, *later))
        return tuple(call for call in calls if call.outcome in (None, "approved", "denied"))

    def _add_outcome(self, call: IdenticalCall) -> IdenticalCall:
        state = self.get_cached(call.request_id)
        if call.outcome is not None or state is None or state.resolved is None:
            return call
        # Who has approved is left out, because the request may still get a blind second review.
        is_denied = state.resolved.outcome == "denied"
        by, reason = (state.resolved.by, state.votes[-1].reason) if is_denied and state.votes else (None, None)
        return msgspec.structs.replace(call, outcome=state.resolved.outcome, by=by, reason=reason)

    def texts(self, request_id: str) -> SealedTexts | None:
        """The encrypted texts of a request. Decrypt them with `add_decrypted_texts`, which may take long."""
        entry = self._entry(request_id)
        return None if entry is None else entry.get_sealed_texts()

    def get_raw_output(self, request_id: str) -> Sealed | None:
        """The encrypted, unmasked output of a request, if it has one."""
        state = self.get(request_id)
        return None if state is None or state.request is None else state.request.raw

    def get_payload(self, request_id: str) -> Sealed | None:
        """The encrypted payload of an open request."""
        state = self.get(request_id)
        return None if state is None or state.request is None else state.request.payload

    def second_reviews(self, *, now_ms: int = 0, reader: str | None = None) -> list[Request]:
        """The requests that wait for a second review, in no order, as ``reader`` may see them."""
        waiting = [state.second_request_id or state.request_id for state in self.blind_requests.values()]
        return list(filter(None, (self.find(request_id, now_ms=now_ms, reader=reader) for request_id in waiting)))

    def possible_probes(self, reader: str) -> set[tuple[str, str]]:
        """The agent and job id of each open request that may be a probe, unless ``reader`` may never decide it."""
        return {
            (state.opened_event.agent_id, state.opened_event.job_id)
            for state in self.open_requests.values()
            if state.opened_event.may_be_probe
            and (
                (asked := state.request) is None
                or reader == asked.confirmer
                or reader not in (asked.agent_owner, asked.on_behalf_of, *asked.excluded)
            )
        }

    def probe_sources(self) -> dict[str, str]:
        """The id of the real request behind each open probe, by the probe's id. Use this only to hide those."""
        opened = (state.opened_event for state in self.open_requests.values())
        return {event.request_id: event.source_id for event in opened if event.source_id}

    def real_requests(self, now_ms: int = 0) -> list[Request]:
        """As `open`, but without probes. Never show these, or their number, to somebody who decides."""
        return [view for view in self.open(now_ms=now_ms) if not self.open_requests[view.request_id].is_probe]

    def scores(self) -> list[Score]:
        """All results of probes. `build_scoreboard` selects those that a reader may see."""
        return list(self.people.scores.values())

    def alarms(self) -> list[Alarmed]:
        """The latest alarms, oldest first."""
        return list(self.latest_alarms)

    def record(self, person: str, now_ms: int = 0) -> ReviewerRecord:
        """The statistics and status of one person."""
        return self.people.build_record(person, now_ms)

    def records(self, now_ms: int = 0) -> list[ReviewerRecord]:
        """The statistics and status of every person, sorted by name."""
        return self.people.build_records(now_ms)


def _to_answer(event: Event) -> tuple[Cause, VerdictAnswer] | None:
    """Convert an event to the answer for the record that caused it; None if it is no answer."""
    match event:
        case VerdictAccepted() | CorrectionAccepted():
            return event.cause, _counted(event)
        case ViewAccepted():
            return event.cause, _accepted(event.request_id, event.view_id)
        case Handled():
            return event.cause, _accepted(event.request_id, event.handling_id, until_ms=event.until_ms)
        case RequestEscalated() if event.by is not None:  # a verdict can move a request too, and has its own answer
            return event.cause, _accepted(event.request_id, "", until_ms=event.expires_at_ms)
        case PermitCommandAccepted():
            return event.cause, _accepted(event.permit_id, event.command_id)
        case DutyChanged():
            return event.cause, _accepted("", event.duty_id, until_ms=event.until_ms)
        case Alarmed() | ProbeRevealed() | ModelAnswered():
            return event.cause, _accepted(event.request_id or "", getattr(event, "verdict_id", None) or "")
        case Noted():
            return event.cause, _accepted("", "", code=event.kind, message=event.detail)
        case Refused():
            return event.cause, _refused(event)
        case _:
            return None


def _counted(event: VerdictAccepted | CorrectionAccepted) -> VerdictAnswer:
    if isinstance(event, VerdictAccepted):
        return _accepted(event.request_id, event.verdict_id, still_needed=tuple(event.still_needed))
    needed = ("",) if event.needs_second_person else ()  # as for a request without rules
    return _accepted(event.request_id, event.correction_id, still_needed=needed)


def _refused(event: Refused) -> VerdictAnswer:
    answer = VerdictAnswer(request_id="", verdict_id=event.ref or "", status="refused", code=event.code)
    if event.winner == BY_PROBE:
        return msgspec.structs.replace(answer, message="this request was a probe, and it has ended")
    return msgspec.structs.replace(answer, message=event.message, winner=event.winner, winner_at_ms=event.winner_at_ms)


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
