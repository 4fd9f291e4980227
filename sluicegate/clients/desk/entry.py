"""Build the `Request` that one person may see from the stored state of an approval request. Pure.

Not everybody sees the same request. A second review is only worth something if it is independent. So if Ken has
approved a request that is then drawn for a second review, Mei sees it with `blind=True`, without Ken's verdict or name.

An open probe is built like any other request. Once it is closed, only the person who decided it sees who worked on it.

The built request is cached until the state changes, or until a claim or a snooze expires.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Final

import msgspec

from sluicegate.clients.desk.permits import build_scopes
from sluicegate.clients.desk.request import Claim, Look, Request, SealedTexts
from sluicegate.schemas.end_users import copy_user
from sluicegate.schemas.events import ApprovalRequest, Sealed
from sluicegate.schemas.ids import BY_MODEL, RUN_BY_AGENT
from sluicegate.schemas.titles import Title, open_title
from sluicegate.streams.views.requests import RequestState
from sluicegate.text.safe_text import escape_text

FOR_EVER_MS: Final = 1 << 62


class CachedTitle:
    """A sealed title and its plain form in ``title``.

    For an encrypted title, `DeskTitles` sets ``title`` later, and clears it again if the title's key is erased.
    """

    def __init__(self, sealed: Sealed, state: RequestState) -> None:
        self.sealed, self.request_id, self.queues = sealed, state.request_id, [*state.queues]
        self.title = open_title(sealed, None)


def _get_title(cached: CachedTitle | None) -> Title | None:
    return None if cached is None else cached.title


def _reuse_or_cache_title(
    cached: CachedTitle | None, sealed: Sealed | None, state: RequestState, decrypt: Callable[[CachedTitle], None]
) -> CachedTitle | None:
    if sealed is None:
        return cached
    # A title that the key service has refused may be readable now that its request is in another queue.
    if cached is not None and cached.sealed == sealed and (cached.title is not None or cached.queues == state.queues):
        return cached
    cached = CachedTitle(sealed, state)
    if cached.title is None:
        decrypt(cached)
    return cached


class Entry:
    """The state of a request with its decrypted titles, which are never stored."""

    def __init__(self, state: RequestState) -> None:
        self._state = state
        self.title: CachedTitle | None = None
        self.edited_title: CachedTitle | None = None
        self._cached_view: Request | None = None
        self._cache_expires_at_ms = 0

    def update(self, state: RequestState, decrypt: Callable[[CachedTitle], None]) -> None:
        """Replace the state; ``decrypt`` is given each new encrypted title."""
        self._state, self._cached_view = state, None
        self.title = _reuse_or_cache_title(self.title, state.title, state, decrypt)
        self.edited_title = _reuse_or_cache_title(self.edited_title, state.edited_title, state, decrypt)

    def get_view(self, now_ms: int, reader: str | None) -> Request | None:
        """Return the request as ``reader`` may see it now, without encrypted texts; None if it is not known yet."""
        state = self._state
        if self._cached_view is None or now_ms >= self._cache_expires_at_ms:
            if state.request is None:
                return None
            ends = [until_ms for until_ms in (*state.claims.values(), *state.snoozed.values()) if until_ms > now_ms]
            self._cached_view = self._build_view(state.request, now_ms)
            if (correction := state.correction) is not None:
                self._cached_view = msgspec.structs.replace(
                    self._cached_view,
                    choice=correction.finding,
                    by=correction.by,
                    revision_number=correction.revision_number,
                )
            self._cache_expires_at_ms = min(ends, default=FOR_EVER_MS)
        # If a reviewer edited the payload, "approved" must not appear beside the title of the original payload.
        edited = state.resolved is not None and state.resolved.outcome == "approved" and state.is_edited
        title = _get_title(self.edited_title if edited else self.title)
        if self._cached_view.title is not title:
            self._cached_view = msgspec.structs.replace(self._cached_view, title=title)
        if self._cached_view.was_probe:
            return self._show_closed_probe(self._cached_view, reader)
        is_open_second_review = state.second_review_draw is not None and state.resolved is None
        if is_open_second_review and reader not in (None, *self._cached_view.excluded):
            return msgspec.structs.replace(self._cached_view, excluded=())  # `excluded` would name the first reviewer
        if reader is None or not state.is_blind or reader in state.voters:
            return self._cached_view
        return self._hide_verdicts(self._cached_view)

    def get_sealed_texts(self) -> SealedTexts | None:
        """Return the encrypted texts of the request; None if it is not known yet."""
        state = self._state
        if state.request is None:
            return None
        return SealedTexts(
            key_request_id=state.of_request_id or state.request_id,
            payload=state.request.payload,
            context=state.request.context,
            output=state.request.output,
            effects=state.request.effects,
            looked_up=state.request.looked_up,
            findings=state.request.findings,
            session=state.request.session,
            offered_scopes=state.request.offered_scopes,
            answers=dict(state.answers),
            why=None if state.revealed is None else state.revealed.why,
        )

    def _show_closed_probe(self, view: Request, reader: str | None) -> Request:
        """Return a closed probe. For other readers than its reviewer, remove everything that names a person."""
        revealed = self._state.revealed
        history = tuple(entry for entry in view.history if entry.what != "resolved")
        view = msgspec.structs.replace(view, by=None, history=history)
        if reader is None or (revealed is not None and reader == revealed.reviewer_id):
            return view
        opening = tuple(entry for entry in history if entry.what == "opened")
        return msgspec.structs.replace(view, history=opening, looks=(), inquiries=(), claims=(), snoozed=())

    def _hide_verdicts(self, view: Request) -> Request:
        """Return the request without earlier verdicts and anything else that names their reviewers."""
        voters = self._state.voters
        history = [entry for entry in view.history if entry.by not in voters and entry.what != "second_review"]
        history = [entry for entry in history if not (entry.by or "").startswith(BY_MODEL)]
        looks = tuple(look for look in view.looks if look.person not in voters)
        return msgspec.structs.replace(
            view,
            votes=(),
            still_needed=(),
            by=None,
            choice=None,
            history=tuple(history),
            looks=looks,
            blind=True,
            title=_get_title(self.title),
        )

    def _build_view(self, request: ApprovalRequest, now_ms: int) -> Request:
        state = self._state
        ended, opened = state.resolved, state.opened
        deadline_ms = state.expires_at_ms or request.expires_at_ms
        return Request(
            request_id=request.request_id,
            kind=request.kind,
            queue=state.queues[-1] if state.queues else request.queue,
            job_id=request.job_id,
            agent_id=request.agent_id,
            agent_owner=request.agent_owner,
            agent_version=request.agent_version,
            **copy_user(request),
            topic=request.topic,
            risk_tags=tuple(request.risk_tags),
            reason=request.reason,
            more_reasons=_list_more_reasons(request),
            identical_calls=tuple(request.identical_calls),
            rules=tuple(f"{rule.layer}/{rule.id}" for rule in request.rules),
            facts={fact.name: (fact.typed_value, fact.source) for fact in request.facts if fact != RUN_BY_AGENT},
            run_by_agent=RUN_BY_AGENT in request.facts,
            level=request.level,
            domain=request.domain,
            constraints=json.loads(request.constraints),
            policy_snapshot=request.policy_snapshot,
            job_hash=request.job_hash,
            attempt=request.attempt,
            created_at_ms=request.created_at_ms,
            expires_at_ms=deadline_ms,
            choices=tuple(request.choices),
            editable=tuple(request.editable),
            details=tuple(request.redaction_details),
            output_hash=request.output_hash,
            ended=request.ended,
            approved_by=tuple(request.approved_by),
            excluded=(*request.excluded, *(opened.step_approvers if opened else ())),
            confirmer=request.confirmer,
            category=request.category,
            tier=(None if opened is None else opened.tier) or request.tier or "high",
            on_timeout=request.on_timeout or "deny",
            thresholds=tuple(request.thresholds),
            permit=request.permit,
            offered_scopes=build_scopes(request.offered_scopes, "time", None),
            conversation=request.correlation_id,
            conversation_permit=request.conversation_permit,
            conversation_scopes=build_scopes(request.offered_scopes, "conversation", None),
            latest_ms=max(deadline_ms, (state.opened or request).expires_at_ms + request.extension_sec * 1000),
            escalates_at_ms=state.escalates_at_ms,
            escalations=state.escalations,
            queues=tuple(state.queues),
            has_known_queue=state.has_known_queue,
            claims=_list_active_claims(state.claims, now_ms),
            snoozed=_list_active_claims(state.snoozed, now_ms),
            looks=_list_looks(state),
            votes=tuple(state.votes),
            still_needed=state.still_needed,
            inquiries=tuple(
                msgspec.structs.replace(inquiry, answered=question_id in state.answers)
                for question_id, inquiry in state.inquiries.items()
            ),
            history=tuple(sorted(state.history, key=lambda entry: entry.at_ms)),
            of_request_id=state.of_request_id,
            outcome=None if ended is None else ended.outcome,
            choice=None if ended is None else ended.choice,
            by=None if ended is None else ended.by,
            ended_at_ms=None if ended is None else ended.at_ms,
            may_be_probe=opened is not None and opened.may_be_probe,
            was_probe=state.revealed is not None,
            source_id=None if state.revealed is None else state.revealed.source_id,
        )


def _list_more_reasons(request: ApprovalRequest) -> tuple[str, ...]:
    """Return the reasons of a request's rules that its own reason, which may join several, does not have."""
    reasons = dict.fromkeys(rule.reason for rule in request.rules if rule.reason)
    return tuple(escape_text(reason) for reason in reasons if f"; {reason};" not in f"; {request.reason};")


def _list_looks(state: RequestState) -> tuple[Look, ...]:
    return tuple(
        Look(person=person, at_ms=reading.looked_at_ms, shown_ms=reading.shown_ms, whole=reading.whole)
        for person, reading in state.readings.items()
        if reading.looked_at_ms
    )


def _list_active_claims(expiry_by_person: dict[str, int], now_ms: int) -> tuple[Claim, ...]:
    return tuple(Claim(person, until_ms) for person, until_ms in expiry_by_person.items() if until_ms > now_ms)
