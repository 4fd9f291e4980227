"""Compute the state of approval requests from the desk's journal and the requests themselves. Pure.

`RequestState` is one request, and `RequestsView` holds all requests of a desk. A typical request gets these events:

    ApprovalRequest    from `approval.requests`: what is to be decided
    RequestOpened      from `approval.events`, like the rest: the request is now open and in a queue
    Handled            a reviewer claims the request, so that others see who is working on it
    VerdictAccepted    the reviewer's vote is added
    Resolved           the request is closed

Reviewers' clients, the web UI, oversight, notifications and the key service all use this view. It holds texts and
titles only as the log does, encrypted. It does no access control: `sluicegate.clients.desk` decides what each reader
may see.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable
from typing import Final, Literal

import msgspec

from sluicegate.schemas.errors import InvariantBroken
from sluicegate.schemas.events import (
    Alarmed,
    ApprovalRequest,
    CorrectionAccepted,
    DutyChanged,
    Event,
    Handled,
    ModelAnswered,
    ProbeRevealed,
    RequestAnswered,
    RequestEscalated,
    RequestOpened,
    RequestPassedOn,
    RequestTitled,
    Resolved,
    ScoresRecorded,
    Sealed,
    SecondReviewDrawn,
    SignOffRequested,
    VerdictAccepted,
    VerdictKind,
    ViewAccepted,
)
from sluicegate.schemas.ids import derive_id
from sluicegate.schemas.model_sign_off import build_sign_off_request
from sluicegate.schemas.queue_renames import chain_renames, rename_groups, rename_queues
from sluicegate.schemas.records import Journal
from sluicegate.streams.views.reviewers import ReviewerStats
from sluicegate.text.safe_text import escape_text

HISTORY_MAX: Final = 200
"""How many history entries are kept for one request."""
ALARMS_KEPT_MAX: Final = 200
CLOSED_RETENTION_MS: Final = 30 * 24 * 3_600_000
"""How long a closed request is kept; as long as the desk remembers it."""
CLOSED_CACHED_MAX: Final = 2_000
"""How many of the latest closed requests are in memory by default. Older ones are read from the store."""
CLOSED_BYTES_MAX: Final = 256 * 1024 * 1024
"""How much memory their encrypted texts may use."""
LOADED_CACHE_MAX: Final = 100
"""How many requests stay in memory after they were read from the store."""
Detail = Literal["texts", "key_ids", "journal"]
"""How much a view keeps of `approval.requests`.

`texts` keeps everything, `key_ids` everything but the ciphertexts, and `journal` nothing.
"""


def to_person_id(key_id: str) -> str:
    """The person's id in a key id; other key ids stay as they are."""
    return key_id.removeprefix("person/")


def _escape_optional(text: str | None) -> str | None:
    return None if text is None else escape_text(text)


class HistoryEntry(msgspec.Struct, frozen=True, kw_only=True):
    """One entry in the history of a request. ``note`` is safe text.

    ``what`` is `opened`, `approve`, `deny`, `view`, `second_review`, `alarm`, `answered`, `resolved`, or an action of
    `Handling` such as `claim`. For `corrected` and `proposed_correction`, ``to`` is the new finding of an audit.
    `forward` means that the next queue must approve, or that a queue was renamed.
    """

    at_ms: int
    what: str
    by: str | None = None
    """A person's id, or `oversight/NAME`, `monitor/NAME`; None for the desk itself."""
    to: str | None = None
    note: str | None = None
    until_ms: int | None = None
    queue: str | None = None


class Vote(msgspec.Struct, frozen=True, kw_only=True):
    """An accepted verdict."""

    person: str
    verdict: VerdictKind
    at_ms: int
    reason: str | None = None
    choice: str | None = None
    acting_for: str | None = None
    shown_whole: bool | None = None
    batch_id: str | None = None
    edited: tuple[str, ...] = ()
    """The paths of the payload that it changed."""


class Inquiry(msgspec.Struct, frozen=True, kw_only=True):
    """A question to the agent. ``answer`` is safe text, not verified; None if there is none or it is encrypted."""

    question_id: str
    by: str
    at_ms: int
    text: str
    answered: bool = False
    answer: str | None = None


class ReadingTime(msgspec.Struct):
    """How long one person has read a request."""

    claimed_at_ms: int = 0
    looked_at_ms: int = 0
    """When the person first opened the request."""
    opened_at_ms: int = 0
    """When the person last opened the request, or 0 if they no longer have it open."""
    shown_ms: int = 0
    """The total time of the person's finished views of the request."""
    whole: bool = False
    """Whether the person was shown all texts of the request."""

    def until(self, at_ms: int) -> int | None:
        """Return the person's reading time up to ``at_ms``, or None if it is unknown.

        If no view was recorded, the time since the person claimed the request is used.
        """
        if self.looked_at_ms:
            return self.shown_ms + (at_ms - self.opened_at_ms if self.opened_at_ms else 0)
        taken_ms = at_ms - self.claimed_at_ms if self.claimed_at_ms else 0
        return taken_ms or None  # a claim sent together with the verdict gives no reading time


class RequestState(msgspec.Struct, omit_defaults=True):
    """One request, and everything that happened to it so far. Times are in ms since the epoch."""

    request_id: str
    request: ApprovalRequest | None = None
    opened: RequestOpened | None = None
    resolved: Resolved | None = None
    title: Sealed | None = None
    """The job's title as requested."""
    edited_title: Sealed | None = None
    """The job's title after a reviewer's edit."""
    queues: list[str] = []
    """The queues it has been in; the last one is the current one."""
    has_known_queue: bool = False
    """Whether it arrived in a queue that `reviewers.yaml` listed."""
    renamed: dict[str, str] = {}
    """The current names of its queues that new policies have replaced."""
    expires_at_ms: int = 0
    escalates_at_ms: int | None = None
    escalations: int = 0
    moved_at_ms: int = 0
    """When oversight last moved it to another queue."""
    claims: dict[str, int] = {}
    """For each person who has claimed the request, when the claim ends."""
    snoozed: dict[str, int] = {}
    """For each person who has snoozed the request, when the snooze ends."""
    readings: dict[str, ReadingTime] = {}
    viewers: list[str] = []
    """The people who may see the masked content, because the desk has recorded their view."""
    votes: list[Vote] = []
    still_needed: tuple[str, ...] = ()
    inquiries: dict[str, Inquiry] = {}
    answers: dict[str, Sealed] = {}
    history: list[HistoryEntry] = []
    in_second_review: bool = False
    """Whether enough people have approved it, and a second reviewer decides in this same request."""
    second_request_id: str | None = None
    """The id of the second review, if that review is a separate request."""
    awaits_second_request: bool = False
    """Whether that separate request is still open."""
    of_request_id: str | None = None
    """If this request is a second review, the id of the request that was approved."""
    second_review_draw: SecondReviewDrawn | None = None
    """If this request is a second review, the event that started it."""
    reviewed_approvers: tuple[str, ...] = ()
    """The people whose approvals a second person reviews."""
    excluded_reviewers: tuple[str, ...] = ()
    """Who may not be the second reviewer: everyone who has voted, and the people whom they acted for."""
    changed_at_ms: int = 0
    correction: CorrectionAccepted | None = None
    """For an audit: the latest correction of its finding that applies."""
    revealed: ProbeRevealed | None = None
    """How it has ended, if it was a probe."""
    is_with_model: bool = False
    """Whether people have not been given the request, because a model has or had it first."""
    awaits_model: bool = False
    """Whether a model is asked, and has not answered."""

    @property
    def is_probe(self) -> bool:
        """Whether it is a probe. Nothing that a reviewer sees may depend on this while the request is open."""
        return self.opened is not None and self.opened.is_probe

    @property
    def is_real_work(self) -> bool:
        """Whether it counts in lists and statistics of people's work: it is no probe, and it has reached a person."""
        return not self.is_probe and (not self.is_with_model or bool(self.votes))

    @property
    def is_open(self) -> bool:
        """Whether it waits for a decision."""
        return self.opened is not None and self.resolved is None

    @property
    def is_blind(self) -> bool:
        """Whether the next reviewer must not see earlier verdicts."""
        return (self.in_second_review and self.resolved is None) or self.awaits_second_request

    @property
    def is_edited(self) -> bool:
        """Whether a verdict has changed its payload."""
        return any(vote.edited for vote in self.votes)

    @property
    def opened_event(self) -> RequestOpened:
        """The event that opened it. Raises InvariantBroken if that was not read; an open request always has it."""
        if self.opened is None:
            raise InvariantBroken(f"request `{self.request_id}` is not open; please report this")
        return self.opened

    @property
    def queue(self) -> str:
        """The current queue of a request that was opened."""
        return self.queues[-1]

    @property
    def voters(self) -> tuple[str, ...]:
        """Who has given a verdict."""
        return tuple(vote.person for vote in self.votes)

    @property
    def envelopes(self) -> list[Sealed]:
        """Its encrypted texts, with the agent's answers."""
        asked = self.request
        parts: tuple[Sealed | None, ...] = (
            () if asked is None else (asked.payload, asked.context, asked.raw, asked.output)
        )
        parts += () if asked is None else (asked.effects, asked.looked_up)
        return [part for part in (*parts, *self.answers.values()) if part is not None]

    def held_by(self, at_ms: int) -> list[str]:
        """Who has a claim on it at a time."""
        return [person for person, until_ms in self.claims.items() if until_ms > at_ms]

    def apply(self, event: Event, appended_at_ms: int = 0) -> None:
        """Process one event about this request."""
        match event:
            case ApprovalRequest():
                self.request = self.request or event  # as at the desk, only the first one counts
                self._rename_groups()
            case RequestOpened():
                self.opened, self.title = event, event.title or self.title
                self.is_with_model, self.awaits_model = event.model_until_ms is not None, event.model_id is not None
                self._enter(event.queue)
                self.has_known_queue, self.expires_at_ms = event.has_known_queue, event.expires_at_ms
                self.escalates_at_ms = event.escalates_at_ms
                self._add_history(event.at_ms, "opened", None, queue=event.queue, until_ms=event.expires_at_ms)
            case ProbeRevealed():
                self.revealed = event
            case ModelAnswered():
                self.awaits_model = False
            case RequestPassedOn():
                self.is_with_model = False
            case RequestTitled():
                self.edited_title = event.title
            case Handled():
                self._apply_handled(event, to_person_id(event.by))
            case RequestEscalated():
                self._apply_escalated(event)
            case VerdictAccepted():
                self._apply_verdict(event)
            case CorrectionAccepted():
                self._apply_correction(event)
            case ViewAccepted():
                self.viewers = sorted({*self.viewers, event.approver_id})
                self._add_history(event.at_ms, "view", event.approver_id)
            case SecondReviewDrawn(drawn=True):
                self.in_second_review, self.second_request_id = event.before_grant, event.second_request_id
                self.awaits_second_request = event.second_request_id is not None
                self.reviewed_approvers = tuple(vote.person for vote in self.votes if vote.verdict == "approve")
                self.excluded_reviewers = tuple(
                    name for vote in self.votes for name in (vote.person, vote.acting_for) if name
                )
                self._add_history(event.at_ms, "second_review", None, queue=event.queue)
            case Alarmed():
                self._apply_alarm(event)
            case RequestAnswered() if event.question_id not in self.answers:
                self.answers[event.question_id] = event.answer  # may be read before the question, in another topic
                self._add_history(appended_at_ms, "answered", event.agent_id)
            case Resolved():
                self.resolved = event
                self.claims, self.snoozed = {}, {}
                self._add_history(event.at_ms, "resolved", event.by, event.outcome)

    def copy_first_request(self, first: ApprovalRequest | None) -> None:
        """For a second review: copy the first request, as the desk does."""
        if first is None or self.second_review_draw is None or self.request is not None:
            return
        self.request = msgspec.structs.replace(
            first,
            request_id=self.request_id,
            kind="second_review",
            excluded=sorted({*first.excluded, *self.excluded_reviewers}),
            thresholds=[],
            on_timeout=None,
            editable=[],
            permit=None,
            offered_scopes=[],
            conversation_permit=None,
            extension_sec=0,
            created_at_ms=self.second_review_draw.at_ms,
            expires_at_ms=self.second_review_draw.expires_at_ms or first.expires_at_ms,
        )

    def _rename_groups(self) -> None:
        if self.request is not None and self.renamed:
            thresholds = rename_groups(self.request.thresholds, self.renamed)
            self.request = msgspec.structs.replace(self.request, thresholds=thresholds)

    def _enter(self, queue: str) -> None:
        """Make this the current queue, by moving it to the end of `queues`."""
        self.queues = [*[earlier for earlier in self.queues if earlier != queue], queue]

    def _add_history(
        self,
        at_ms: int,
        action: str,
        by: str | None,
        note: str | None = None,
        *,
        to: str | None = None,
        until_ms: int | None = None,
        queue: str | None = None,
    ) -> None:
        moment = HistoryEntry(
            at_ms=at_ms, what=action, by=by, to=to, note=_escape_optional(note), until_ms=until_ms, queue=queue
        )
        self.history.append(moment)
        del self.history[:-HISTORY_MAX]

    def _apply_alarm(self, event: Alarmed) -> None:
        if event.code == "top_of_ladder":
            self.escalates_at_ms = None
        self._add_history(event.at_ms, "alarm", event.person, event.message, queue=event.queue)

    def _apply_correction(self, event: CorrectionAccepted) -> None:
        if not event.needs_second_person:
            self.correction = event
        action = "proposed_correction" if event.needs_second_person else "corrected"
        self._add_history(event.at_ms, action, event.by, event.reason, to=event.finding)

    def _apply_escalated(self, event: RequestEscalated) -> None:
        self.has_known_queue |= bool(self.queues) and self.queues[0] in event.renamed
        self.queues, self.renamed = (
            rename_queues(self.queues, event.renamed),
            chain_renames(self.renamed, event.renamed),
        )
        self._rename_groups()
        self._enter(event.queue)
        self.expires_at_ms, self.escalates_at_ms = event.expires_at_ms, event.escalates_at_ms
        self.escalations = event.number
        by = None if event.by is None else to_person_id(event.by)
        action = "forward" if event.is_routine else "escalate"
        self._add_history(event.at_ms, action, by, event.note, queue=event.queue, until_ms=event.expires_at_ms)

    def _apply_handled(self, event: Handled, by: str) -> None:
        until_ms = event.until_ms or 0
        match event.action:
            case "claim":
                renewed = self.claims.get(by, 0) > event.at_ms
                self._claim(by, event)
                reading = self.readings.setdefault(by, ReadingTime())
                if renewed:  # an open web UI renews its claim every few minutes, which would flood the history
                    return
                reading.claimed_at_ms = event.at_ms
            case "release":
                self.claims.pop(event.to or by, None)
            case "hand_over":
                holders = self.held_by(event.at_ms)
                if holders:  # a lead hands over somebody else's claim
                    del self.claims[by if by in holders else holders[0]]
                self._claim(event.to or "", event)
            case "snooze":
                self.claims.pop(by, None)
                self.snoozed[by] = until_ms
            case "look":
                self._apply_look(event, by)
                return
            case "extend":
                self.expires_at_ms = until_ms or self.expires_at_ms
            case "ask":
                question_id = derive_id("question", event.request_id, len(self.inquiries) + 1)  # as the desk does
                inquiry = Inquiry(
                    question_id=question_id, by=by, at_ms=event.at_ms, text=_escape_optional(event.note) or ""
                )
                self.inquiries[question_id] = inquiry
            case "move":
                self._enter(event.queue)
                self.moved_at_ms = event.at_ms
            case "escalate":  # `RequestEscalated` has the details
                self.claims.pop(by, None)
                return
            case _:
                pass
        self._add_history(
            event.at_ms, event.action, by, event.note, to=event.to, until_ms=event.until_ms, queue=event.queue
        )

    def _claim(self, person: str, event: Handled) -> None:
        # Keep the claims in the same order as the desk does, because a lead hands over the first claim.
        lasting = {holder: self.claims[holder] for holder in self.held_by(event.at_ms)}
        self.claims = {**lasting, person: event.until_ms or 0}

    def _apply_look(self, event: Handled, by: str) -> None:
        reading = self.readings.setdefault(by, ReadingTime())
        reading.looked_at_ms = reading.looked_at_ms or event.at_ms
        reading.whole = reading.whole or event.whole
        if event.shown_ms is None:
            reading.opened_at_ms = event.at_ms
        else:
            reading.opened_at_ms, reading.shown_ms = 0, reading.shown_ms + event.shown_ms

    def _apply_verdict(self, event: VerdictAccepted) -> None:
        vote = Vote(
            person=event.approver_id,
            verdict=event.verdict,
            at_ms=event.at_ms,
            reason=_escape_optional(event.reason),
            choice=event.choice,
            acting_for=event.acting_for,
            shown_whole=event.shown_whole,
            batch_id=event.batch_id,
            edited=tuple(event.edited),
        )
        if event.dropped_approvers:
            self.votes = [earlier for earlier in self.votes if earlier.person not in event.dropped_approvers]
            self.in_second_review = False
        self.votes.append(vote)
        self.still_needed = tuple(event.still_needed)
        self.claims.pop(event.approver_id, None)
        what = "confirm" if event.is_own_work else event.verdict
        self._add_history(event.at_ms, what, event.approver_id, event.reason)


class RequestsView:
    """The requests, reviewers and alarms of one desk. The two topics may be read in any order.

    The view never drops an open request, or a request whose second review is still open. Closed requests expire by age.
    Only the latest ``closed_cached_max`` closed requests stay in memory, so without a store the older ones are
    forgotten before they expire.
    """

    def __init__(self, detail: Detail = "texts", closed_cached_max: int = CLOSED_CACHED_MAX) -> None:
        self.detail, self.closed_cached_max = detail, closed_cached_max
        self.clear()

    def clear(self) -> None:
        """Forget everything, so that the log can be read again."""
        self.open_requests: dict[str, RequestState] = {}
        """The open requests by id, the oldest first."""
        self.closed_requests: OrderedDict[str, RequestState] = OrderedDict()
        """The closed requests that are in memory, by id, in the order in which they ended."""
        self.blind_requests: dict[str, RequestState] = {}
        """The requests whose verdicts a second reviewer must not see."""
        self.people = ReviewerStats()
        self.latest_alarms: deque[Alarmed] = deque(maxlen=ALARMS_KEPT_MAX)
        self.at_ms = 0
        """The time of the desk's latest event."""
        self.load: Callable[[str], RequestState | None] | None = None
        """Reads a request from the store, if there is one."""
        self.unsaved: dict[str, RequestState] = {}
        """The requests that the store has to write. The store empties this."""
        self._incomplete: dict[str, RequestState] = {}
        """The requests that the desk has neither opened nor ended, as far as its journal was read."""
        self._loaded_cache: OrderedDict[str, RequestState] = OrderedDict()
        self._sizes: dict[str, int] = {}
        self._closed_bytes = 0
        self._dropped_unread: dict[str, int] = {}
        """The closed requests that left memory before their `ApprovalRequest` was read, and when each ended.

        That event is ignored when it arrives, because it would look like a new request.
        """

    def get(self, request_id: str) -> RequestState | None:
        """A request, open or closed; None if it is unknown or has expired."""
        state = self.get_cached(request_id)
        if state is None and self.load is not None:
            state = self.unsaved.get(request_id) or self.load(request_id)
            if state is not None:
                self._loaded_cache[request_id] = state
                self._on_cached(state)
                if len(self._loaded_cache) > LOADED_CACHE_MAX:
                    self._release(self._loaded_cache.popitem(last=False)[0])
        return state

    def get_cached(self, request_id: str) -> RequestState | None:
        """As `get`, but only from memory."""
        return (
            self.open_requests.get(request_id)
            or self.closed_requests.get(request_id)
            or self._incomplete.get(request_id)
            or self.blind_requests.get(request_id)
            or self._loaded_cache.get(request_id)
        )

    def apply(self, event: Event, appended_at_ms: int = 0) -> None:
        """Process one event of this desk from `approval.requests` or `approval.events`."""
        if isinstance(event, Journal):
            self.at_ms = max(self.at_ms, event.at_ms)
        if isinstance(event, Alarmed):
            self.latest_alarms.append(event)
        match event:
            case ApprovalRequest():
                self._apply_request(event, appended_at_ms)
            case RequestOpened():
                self._update(self._get_current(event.request_id, event.at_ms), event)
            case RequestTitled():
                self._update(self._get_or_add(event.request_id), event)
            case SecondReviewDrawn(drawn=True):
                self._apply_draw(event)
            case VerdictAccepted():
                self._apply_verdict(event)
            case Resolved():
                self._apply_resolved(event)
            case SignOffRequested() if self.detail != "journal":
                self._apply_request(build_sign_off_request(event), appended_at_ms)
            case ScoresRecorded():
                self.people.on_scores(event)
            case DutyChanged():
                self.people.on_duty_changed(event)
            case (
                Handled()
                | RequestEscalated()
                | ViewAccepted()
                | CorrectionAccepted()
                | RequestAnswered()
                | Alarmed()
                | ProbeRevealed()
                | ModelAnswered()
                | RequestPassedOn()
            ):
                if event.request_id and (state := self.get(event.request_id)) is not None:
                    self._update(state, _strip_texts(event) if self.detail == "key_ids" else event, appended_at_ms)
            case _:
                pass

    def restore(self, state: RequestState) -> None:
        """Put a stored request into memory. Restore them in the order in which they ended, or were opened."""
        if state.resolved is not None:
            self.closed_requests[state.request_id] = state
        self._index_by_status(state)

    def expire(self, before_ms: int) -> None:
        """Drop from memory what ended before a time, and what the desk had not opened by then."""
        while (oldest := next(iter(self.closed_requests.values()), None)) and oldest.resolved:
            if oldest.resolved.at_ms >= before_ms:
                break
            self._evict_oldest()
        for state in [state for state in self._incomplete.values() if state.changed_at_ms < before_ms]:
            del self._incomplete[state.request_id]
            self._release(state.request_id)
        for request_id in [name for name, state in self._loaded_cache.items() if state.changed_at_ms < before_ms]:
            del self._loaded_cache[request_id]
            self._release(request_id)
        self._dropped_unread = {name: at_ms for name, at_ms in self._dropped_unread.items() if at_ms >= before_ms}

    def _on_cached(self, state: RequestState) -> None:
        """For subclasses: a request came into memory, or has changed."""

    def _on_evicted(self, request_id: str) -> None:
        """For subclasses: a request has left memory."""

    def _get_or_add(self, request_id: str) -> RequestState:
        return self.get(request_id) or RequestState(request_id)

    def _get_current(self, request_id: str, at_ms: int) -> RequestState:
        """As `_get_or_add`, but start a new request if the id's earlier request ended `CLOSED_RETENTION_MS` ago.

        The desk has forgotten the earlier request by then, so the id can be used again.
        """
        state = self._get_or_add(request_id)
        if state.resolved is None or at_ms < state.resolved.at_ms + CLOSED_RETENTION_MS:
            return state
        self.closed_requests.pop(request_id, None)
        self._loaded_cache.pop(request_id, None)
        self._closed_bytes -= self._sizes.pop(request_id, 0)
        self._on_evicted(request_id)
        return RequestState(request_id)

    def _update(self, state: RequestState, event: Event, appended_at_ms: int = 0) -> None:
        state.apply(event, appended_at_ms)
        self._commit(state, appended_at_ms)

    def _commit(self, state: RequestState, appended_at_ms: int = 0) -> None:
        """Mark a request as changed, so that the store saves it, and update the indexes."""
        state.changed_at_ms = max(self.at_ms, appended_at_ms)
        if self.load is not None:
            self.unsaved[state.request_id] = state
        self._index_by_status(state)

    def _index_by_status(self, state: RequestState) -> None:
        """Put a request into the collections that match its status, and evict closed requests beyond the limits."""
        request_id = state.request_id
        for states, belongs in (
            (self.open_requests, state.is_open),
            (self._incomplete, state.opened is None and state.resolved is None),
            (self.blind_requests, state.is_blind),
        ):
            if belongs:
                states[request_id] = state
            else:
                states.pop(request_id, None)
        self._on_cached(state)
        if request_id in self.closed_requests:
            size = sum(len(envelope.content) for envelope in state.envelopes)
            self._closed_bytes += size - self._sizes.get(request_id, 0)
            self._sizes[request_id] = size
        while len(self.closed_requests) > self.closed_cached_max or self._closed_bytes > CLOSED_BYTES_MAX:
            self._evict_oldest()
        self._release(request_id)

    def _evict_oldest(self) -> None:
        request_id, state = self.closed_requests.popitem(last=False)
        self._closed_bytes -= self._sizes.pop(request_id, 0)
        if state.request is None and self.load is None and self.detail != "journal" and not state.is_blind:
            self._dropped_unread[request_id] = state.changed_at_ms
        self._release(request_id)

    def _release(self, request_id: str) -> None:
        """Call `_on_evicted` if no collection in memory holds the request any more."""
        if self.get_cached(request_id) is None:
            self._on_evicted(request_id)

    def _apply_request(self, request: ApprovalRequest, appended_at_ms: int) -> None:
        if self._dropped_unread.pop(request.request_id, None) is not None:
            return
        state = self._get_current(request.request_id, request.created_at_ms)
        self._update(state, _strip_texts(request) if self.detail == "key_ids" else request, appended_at_ms)
        if state.second_request_id and (second := self.get(state.second_request_id)) is not None:
            second.copy_first_request(state.request)
            self._commit(second)

    def _apply_draw(self, event: SecondReviewDrawn) -> None:
        """If the second review is a separate request, fill it from the first one."""
        first = self._get_or_add(event.request_id)
        first.apply(event)
        if event.second_request_id is not None:
            second = self._get_or_add(event.second_request_id)
            second.of_request_id = event.request_id
            # The verdict that rates the first approvers will be given in the second request.
            second.reviewed_approvers = first.reviewed_approvers
            first.reviewed_approvers = ()
            second.second_review_draw = event
            second.excluded_reviewers = first.excluded_reviewers
            second.title = first.title
            second.queues = [*first.queues]  # as at the desk, the people of all these queues may decide
            second.copy_first_request(first.request)
            self._commit(second)
        self._commit(first)

    def _apply_verdict(self, event: VerdictAccepted) -> None:
        state = self._get_or_add(event.request_id)
        reading = state.readings.get(event.approver_id)
        self.people.on_verdict(event, None if reading is None else reading.until(event.at_ms))
        if state.reviewed_approvers:
            self.people.on_second_review(state.reviewed_approvers, disagreed=event.verdict == "deny")
            state.reviewed_approvers = ()
        self._update(state, event)

    def _apply_resolved(self, event: Resolved) -> None:
        state = self.closed_requests[event.request_id] = self._get_or_add(event.request_id)
        self._update(state, event)
        if state.of_request_id and (first := self.get(state.of_request_id)) is not None:
            first.awaits_second_request = False
            self._commit(first)


def _strip_texts(event: Event) -> Event:
    """The event without the content of its envelopes."""
    envelopes = {
        name: msgspec.structs.replace(value, content=b"", nonce=b"")
        for name in event.__struct_fields__
        if isinstance(value := getattr(event, name), Sealed)
    }
    return msgspec.structs.replace(event, **envelopes)
