"""The state of one request, from the events of its desk. Pure."""

from __future__ import annotations

import json
from collections import deque
from typing import Final

import msgspec

from sluicegate.clients.desk.request import Claim, Inquiry, Look, Moment, Request, SealedTexts, Vote
from sluicegate.schemas.events import (
    Alarmed,
    ApprovalRequest,
    Event,
    Handled,
    RequestAnswered,
    RequestEscalated,
    RequestOpened,
    Resolved,
    Sealed,
    SecondReviewDrawn,
    VerdictAccepted,
    ViewAccepted,
)
from sluicegate.schemas.ids import RUN_BY_AGENT, derived_id
from sluicegate.schemas.safe_text import escape_text
from sluicegate.schemas.titles import Title, open_title

HISTORY_MAX: Final = 200
"""How many history entries are kept for one request."""
FOR_EVER_MS: Final = 1 << 62


def person_of(signer: str | None) -> str | None:
    """The person's id in a key id; other key ids stay as they are."""
    return None if signer is None else signer.removeprefix("person/")


def _safe(text: str | None) -> str | None:
    return None if text is None else escape_text(text)


class Reading(msgspec.Struct):
    """How long one person has read a request."""

    claimed_at_ms: int = 0
    looked_at_ms: int = 0
    """When they first opened it."""
    opened_at_ms: int = 0
    """When they opened it the last time, if it is still open; else 0."""
    shown_ms: int = 0
    """How long they had it open before that."""
    whole: bool = False
    """Whether they were given all its texts."""

    def until(self, at_ms: int) -> int | None:
        """How long they have read it until a time; None if unknown."""
        if self.looked_at_ms:
            return self.shown_ms + (at_ms - self.opened_at_ms if self.opened_at_ms else 0)
        taken_ms = at_ms - self.claimed_at_ms if self.claimed_at_ms else 0
        return taken_ms or None  # a claim that comes together with the verdict says nothing


class KeptTitle:
    """The envelope of a title. If it is encrypted, `DeskTitles` sets ``title``, and clears it after an erasure."""

    def __init__(self, sealed: Sealed) -> None:
        self.sealed = sealed
        self.title = open_title(sealed, None)


def _opened(kept: KeptTitle | None) -> Title | None:
    return None if kept is None else kept.title


class Entry:
    """One request, and everything that happened to it so far."""

    def __init__(self, request_id: str) -> None:
        self.request_id = request_id
        self.asked: ApprovalRequest | None = None
        self.opened: RequestOpened | None = None
        self.ended: Resolved | None = None
        self.of_request_id: str | None = None
        """For a second review: the request that was approved."""
        self.drawn: SecondReviewDrawn | None = None
        """For a second review: the event that started it."""
        self.second: Entry | None = None
        """The second review of this request, if that is a separate request."""
        self.judged: tuple[str, ...] = ()
        """The people whose approvals a second person reviews."""
        self.heard: tuple[str, ...] = ()
        """The same people and those they acted for: none of them may be the second person."""
        self.votes: list[Vote] = []
        self.readings: dict[str, Reading] = {}
        self.title: KeptTitle | None = None
        self.edited_title: KeptTitle | None = None
        """The title as it was asked, and after a reviewer's edit."""
        self._second_look = False
        self._queues: list[str] = []
        self._expires_at_ms = 0
        self._escalates_at_ms: int | None = None
        self._escalations = 0
        self._claims: dict[str, int] = {}
        self._snoozed: dict[str, int] = {}
        self._still_needed: tuple[str, ...] = ()
        self._inquiries: dict[str, Inquiry] = {}
        self._answers: dict[str, Sealed] = {}
        self._history: deque[Moment] = deque(maxlen=HISTORY_MAX)
        self._shown: Request | None = None
        self._shown_until_ms = 0

    @property
    def is_open(self) -> bool:
        """Whether it waits for a decision."""
        return self.opened is not None and self.ended is None and self.asked is not None

    @property
    def is_blind(self) -> bool:
        """Whether the next reviewer must not see earlier verdicts."""
        return (self._second_look and self.ended is None) or (self.second is not None and self.second.ended is None)

    def ask(self, request: ApprovalRequest) -> None:
        """Set the request; only the first one counts."""
        if self.asked is None:
            self.asked, self._shown = request, None

    def ask_again(self, first: ApprovalRequest) -> None:
        """For a second review: copy the first request, as the desk does."""
        if self.drawn is None:
            return
        again = msgspec.structs.replace(
            first,
            request_id=self.request_id,
            kind="second_review",
            excluded=sorted({*first.excluded, *self.heard}),
            thresholds=[],
            on_timeout=None,
            editable=[],
            permit=None,
            extension_sec=0,
            created_at_ms=self.drawn.at_ms,
            expires_at_ms=self.drawn.expires_at_ms or first.expires_at_ms,
        )
        self.ask(again)

    def see(self, event: Event, appended_at_ms: int = 0) -> None:
        """Process one event about this request."""
        self._shown = None
        match event:
            case RequestOpened():
                self.opened = event
                self._queues, self._expires_at_ms = [event.queue], event.expires_at_ms
                self._escalates_at_ms = event.escalates_at_ms
                self._happened(event.at_ms, "opened", None, queue=event.queue, until_ms=event.expires_at_ms)
            case Handled():
                self._handled(event, person_of(event.by) or "")
            case RequestEscalated():
                self._enter(event.queue)
                self._expires_at_ms, self._escalates_at_ms = event.expires_at_ms, event.escalates_at_ms
                self._escalations = event.number
                by = person_of(event.by)
                self._claims.pop(by or "", None)
                self._happened(event.at_ms, "escalate", by, event.note, queue=event.queue, until_ms=event.expires_at_ms)
            case VerdictAccepted():
                self._voted(event)
            case ViewAccepted():
                self._happened(event.at_ms, "view", event.approver_id)
            case SecondReviewDrawn(drawn=True):
                self._second_look = event.before_grant
                self.judged = tuple(vote.person for vote in self.votes if vote.verdict == "approve")
                self.heard = tuple(name for vote in self.votes for name in (vote.person, vote.acting_for) if name)
                self._happened(event.at_ms, "second_review", None, queue=event.queue)
            case Alarmed():
                self._happened(event.at_ms, "alarm", event.person, event.message, queue=event.queue)
            case RequestAnswered():
                self._answered(event, appended_at_ms)
            case Resolved():
                self.ended = event
                self._claims, self._snoozed = {}, {}
                self._happened(event.at_ms, "resolved", event.by, event.outcome)
            case _:
                pass

    def _enter(self, queue: str) -> None:
        self._queues = [*[each for each in self._queues if each != queue], queue]

    def _happened(
        self,
        at_ms: int,
        what: str,
        by: str | None,
        note: str | None = None,
        *,
        to: str | None = None,
        until_ms: int | None = None,
        queue: str | None = None,
    ) -> None:
        moment = Moment(at_ms=at_ms, what=what, by=by, to=to, note=_safe(note), until_ms=until_ms, queue=queue)
        self._history.append(moment)

    def _handled(self, event: Handled, by: str) -> None:
        until_ms = event.until_ms or 0
        match event.word:
            case "claim":
                renewed = self._claims.get(by, 0) > event.at_ms
                self._claims[by] = until_ms
                reading = self.readings.setdefault(by, Reading())
                reading.claimed_at_ms = reading.claimed_at_ms if renewed else event.at_ms
                if renewed:  # every few minutes while a page is open
                    return
            case "release":
                self._claims.pop(event.to or by, None)
            case "hand_over":
                held = [person for person, end_ms in self._claims.items() if end_ms > event.at_ms]
                if held:  # a lead hands over somebody else's claim
                    del self._claims[by if by in held else held[0]]
                self._claims[event.to or ""] = until_ms
            case "snooze":
                self._claims.pop(by, None)
                self._snoozed[by] = until_ms
            case "look":
                self._looked(event, by)
                return
            case "extend":
                self._expires_at_ms = until_ms or self._expires_at_ms
            case "ask":
                question_id = derived_id("question", event.request_id, len(self._inquiries) + 1)  # as the desk does
                asked = Inquiry(question_id=question_id, by=by, at_ms=event.at_ms, text=_safe(event.note) or "")
                self._inquiries[question_id] = asked
            case "move":
                self._enter(event.queue)
            case "escalate":  # `RequestEscalated` has the details
                return
            case _:
                pass
        self._happened(event.at_ms, event.word, by, event.note, to=event.to, until_ms=event.until_ms, queue=event.queue)

    def _looked(self, event: Handled, by: str) -> None:
        reading = self.readings.setdefault(by, Reading())
        reading.looked_at_ms = reading.looked_at_ms or event.at_ms
        reading.whole = reading.whole or event.whole
        if event.shown_ms is None:
            reading.opened_at_ms = event.at_ms
        else:
            reading.opened_at_ms, reading.shown_ms = 0, reading.shown_ms + event.shown_ms

    def _voted(self, event: VerdictAccepted) -> None:
        vote = Vote(
            person=event.approver_id,
            verdict=event.verdict,
            at_ms=event.at_ms,
            reason=_safe(event.reason),
            choice=event.choice,
            acting_for=event.acting_for,
            shown_whole=event.shown_whole,
            batch_id=event.batch_id,
            edited=tuple(event.edited),
        )
        self.votes.append(vote)
        self._still_needed = tuple(event.still_needed)
        self._claims.pop(event.approver_id, None)
        self._happened(event.at_ms, event.verdict, event.approver_id, event.reason)

    def _answered(self, event: RequestAnswered, at_ms: int) -> None:
        if event.question_id not in self._answers:  # may be read before the question, which is in another topic
            self._answers[event.question_id] = event.answer
            self._happened(at_ms, "answered", event.agent_id)

    def view(self, now_ms: int, reader: str | None) -> Request | None:
        """The request without encrypted texts, as ``reader`` may see it now; None if it is not known yet."""
        if self._shown is None or now_ms >= self._shown_until_ms:
            if self.asked is None:
                return None
            ends = [until_ms for until_ms in (*self._claims.values(), *self._snoozed.values()) if until_ms > now_ms]
            self._shown, self._shown_until_ms = self._view(self.asked, now_ms), min(ends, default=FOR_EVER_MS)
        # "Approved" must never stand beside the title of a payload that was approved only with changes.
        edited = self.ended is not None and self.ended.outcome == "approved" and any(vote.edited for vote in self.votes)
        title = _opened(self.edited_title if edited else self.title)
        if self._shown.title is not title:
            self._shown = msgspec.structs.replace(self._shown, title=title)
        if self.drawn is not None and self.ended is None and reader not in (None, *self._shown.excluded):
            return msgspec.structs.replace(self._shown, excluded=())  # it would name the first reviewer
        if reader is None or not self.is_blind or any(vote.person == reader for vote in self.votes):
            return self._shown
        return self._blinded(self._shown)

    def texts(self) -> SealedTexts | None:
        """The encrypted texts of the request; None if it is not known yet."""
        if self.asked is None:
            return None
        return SealedTexts(
            key_request_id=self.of_request_id or self.request_id,
            payload=self.asked.payload,
            context=self.asked.context,
            output=self.asked.output,
            answers=dict(self._answers),
        )

    def _blinded(self, view: Request) -> Request:
        """The request for somebody who must not see earlier verdicts."""
        heard = {vote.person for vote in self.votes}
        moments = [each for each in view.history if each.by not in heard and each.what != "second_review"]
        looks = tuple(look for look in view.looks if look.person not in heard)
        return msgspec.structs.replace(
            view,
            votes=(),
            still_needed=(),
            by=None,
            choice=None,
            history=tuple(moments),
            looks=looks,
            blind=True,
            title=_opened(self.title),
        )

    def _view(self, asked: ApprovalRequest, now_ms: int) -> Request:
        ended, opened = self.ended, self.opened
        deadline_ms = self._expires_at_ms or asked.expires_at_ms
        return Request(
            request_id=asked.request_id,
            kind=asked.kind,
            queue=self._queues[-1] if self._queues else asked.queue,
            job_id=asked.job_id,
            agent_id=asked.agent_id,
            agent_owner=asked.agent_owner,
            agent_version=asked.agent_version,
            on_behalf_of=asked.on_behalf_of,
            topic=asked.topic,
            risk_tags=tuple(asked.risk_tags),
            reason=asked.reason,
            more_reasons=tuple(
                escape_text(each)
                for each in dict.fromkeys(rule.reason for rule in asked.rules)
                if each and each != asked.reason
            ),
            rules=tuple(f"{rule.layer}/{rule.id}" for rule in asked.rules),
            facts={fact.name: (fact.value, fact.source) for fact in asked.facts if fact != RUN_BY_AGENT},
            run_by_agent=RUN_BY_AGENT in asked.facts,
            level=asked.level,
            domain=asked.domain,
            constraints=json.loads(asked.constraints),
            policy_snapshot=asked.policy_snapshot,
            job_hash=asked.job_hash,
            attempt=asked.attempt,
            created_at_ms=asked.created_at_ms,
            expires_at_ms=deadline_ms,
            choices=tuple(asked.choices),
            editable=tuple(asked.editable),
            details=tuple(asked.redaction_details),
            output_hash=asked.output_hash,
            ended=asked.ended,
            approved_by=tuple(asked.approved_by),
            excluded=tuple(asked.excluded),
            category=asked.category,
            tier=(None if opened is None else opened.tier) or asked.tier or "high",
            on_timeout=asked.on_timeout or "deny",
            thresholds=tuple(asked.thresholds),
            permit=asked.permit,
            latest_ms=max(deadline_ms, asked.expires_at_ms + asked.extension_sec * 1000),
            escalates_at_ms=self._escalates_at_ms,
            escalations=self._escalations,
            queues=tuple(self._queues),
            claims=_lasting(self._claims, now_ms),
            snoozed=_lasting(self._snoozed, now_ms),
            looks=tuple(
                Look(person=person, at_ms=reading.looked_at_ms, shown_ms=reading.shown_ms, whole=reading.whole)
                for person, reading in self.readings.items()
                if reading.looked_at_ms
            ),
            votes=tuple(self.votes),
            still_needed=self._still_needed,
            inquiries=tuple(
                msgspec.structs.replace(each, answered=question_id in self._answers)
                for question_id, each in self._inquiries.items()
            ),
            history=tuple(sorted(self._history, key=lambda moment: moment.at_ms)),
            of_request_id=self.of_request_id,
            outcome=None if ended is None else ended.outcome,
            choice=None if ended is None else ended.choice,
            by=None if ended is None else ended.by,
            ended_at_ms=None if ended is None else ended.at_ms,
        )


def _lasting(found: dict[str, int], now_ms: int) -> tuple[Claim, ...]:
    return tuple(Claim(person, until_ms) for person, until_ms in found.items() if until_ms > now_ms)
