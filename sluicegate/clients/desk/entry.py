"""One request as each reader may see it. Pure."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Final

import msgspec

from sluicegate.clients.desk.request import Claim, Look, Request, SealedTexts
from sluicegate.schemas.events import ApprovalRequest, Sealed
from sluicegate.schemas.ids import RUN_BY_AGENT
from sluicegate.schemas.safe_text import escape_text
from sluicegate.schemas.titles import Title, open_title
from sluicegate.streams.views.requests import RequestState

FOR_EVER_MS: Final = 1 << 62


class KeptTitle:
    """The envelope of a title. If it is encrypted, `DeskTitles` sets ``title``, and clears it after an erasure."""

    def __init__(self, sealed: Sealed) -> None:
        self.sealed = sealed
        self.title = open_title(sealed, None)


def _opened(kept: KeptTitle | None) -> Title | None:
    return None if kept is None else kept.title


def _keep(kept: KeptTitle | None, sealed: Sealed | None, decrypt: Callable[[KeptTitle], None]) -> KeptTitle | None:
    if sealed is None or (kept is not None and kept.sealed == sealed):
        return kept
    kept = KeptTitle(sealed)
    if kept.title is None:
        decrypt(kept)
    return kept


class Entry:
    """The state of a request with its decrypted titles, which are never stored."""

    def __init__(self, state: RequestState) -> None:
        self._state = state
        self.title: KeptTitle | None = None
        self.edited_title: KeptTitle | None = None
        self._shown: Request | None = None
        self._shown_until_ms = 0

    def update(self, state: RequestState, decrypt: Callable[[KeptTitle], None]) -> None:
        """Take a changed state; ``decrypt`` is given each new encrypted title."""
        self._state, self._shown = state, None
        self.title = _keep(self.title, state.title, decrypt)
        self.edited_title = _keep(self.edited_title, state.edited_title, decrypt)

    def view(self, now_ms: int, reader: str | None) -> Request | None:
        """The request without encrypted texts, as ``reader`` may see it now; None if it is not known yet."""
        state = self._state
        if self._shown is None or now_ms >= self._shown_until_ms:
            if state.asked is None:
                return None
            ends = [until_ms for until_ms in (*state.claims.values(), *state.snoozed.values()) if until_ms > now_ms]
            self._shown, self._shown_until_ms = self._view(state.asked, now_ms), min(ends, default=FOR_EVER_MS)
        # "Approved" must never stand beside the title of a payload that was approved only with changes.
        edited = state.ended is not None and state.ended.outcome == "approved" and state.is_edited
        title = _opened(self.edited_title if edited else self.title)
        if self._shown.title is not title:
            self._shown = msgspec.structs.replace(self._shown, title=title)
        if state.drawn is not None and state.ended is None and reader not in (None, *self._shown.excluded):
            return msgspec.structs.replace(self._shown, excluded=())  # it would name the first reviewer
        if reader is None or not state.is_blind or reader in state.voters:
            return self._shown
        return self._blinded(self._shown)

    def texts(self) -> SealedTexts | None:
        """The encrypted texts of the request; None if it is not known yet."""
        state = self._state
        if state.asked is None:
            return None
        return SealedTexts(
            key_request_id=state.of_request_id or state.request_id,
            payload=state.asked.payload,
            context=state.asked.context,
            output=state.asked.output,
            answers=dict(state.answers),
        )

    def _blinded(self, view: Request) -> Request:
        """The request for somebody who must not see earlier verdicts."""
        heard = self._state.voters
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
        state = self._state
        ended, opened = state.ended, state.opened
        deadline_ms = state.expires_at_ms or asked.expires_at_ms
        return Request(
            request_id=asked.request_id,
            kind=asked.kind,
            queue=state.queues[-1] if state.queues else asked.queue,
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
            escalates_at_ms=state.escalates_at_ms,
            escalations=state.escalations,
            queues=tuple(state.queues),
            claims=_lasting(state.claims, now_ms),
            snoozed=_lasting(state.snoozed, now_ms),
            looks=tuple(
                Look(person=person, at_ms=reading.looked_at_ms, shown_ms=reading.shown_ms, whole=reading.whole)
                for person, reading in state.readings.items()
                if reading.looked_at_ms
            ),
            votes=tuple(state.votes),
            still_needed=state.still_needed,
            inquiries=tuple(
                msgspec.structs.replace(each, answered=question_id in state.answers)
                for question_id, each in state.inquiries.items()
            ),
            history=tuple(sorted(state.history, key=lambda moment: moment.at_ms)),
            of_request_id=state.of_request_id,
            outcome=None if ended is None else ended.outcome,
            choice=None if ended is None else ended.choice,
            by=None if ended is None else ended.by,
            ended_at_ms=None if ended is None else ended.at_ms,
        )


def _lasting(found: dict[str, int], now_ms: int) -> tuple[Claim, ...]:
    return tuple(Claim(person, until_ms) for person, until_ms in found.items() if until_ms > now_ms)
