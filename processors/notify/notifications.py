"""Turn the desk's events into notifications, independently of the channel that will send them. Pure.

    RequestOpened       "Approval needed", or another title for other kinds of request
    RequestEscalated    "Escalated to finance-leads"
    Resolved            "Approved", "Denied", "Expired" or "Withdrawn"
    Alarmed             "Alarm: queue unserved"

A request that a model has first is announced only at `RequestPassedOn`. A probe is announced only in Slack.

A notification names the topic, the agent and the reason. Some of that is untrusted text, so it is cleaned and
shortened. A notification never contains the payload, which people read in the web UI. Only a channel that asks for job
titles gets the payload values that appear in those titles.
"""

from __future__ import annotations

from collections.abc import Collection
from datetime import UTC, datetime
from typing import Final
from urllib.parse import quote

import msgspec

from sluicegate.processors.notify.settings_file import NotificationKind
from sluicegate.schemas.events import (
    Alarmed,
    Cause,
    Event,
    Handled,
    RequestEscalated,
    RequestOpened,
    RequestPassedOn,
    Resolved,
    Sealed,
    SecondReviewDrawn,
)
from sluicegate.schemas.ids import BY_MODEL, BY_PROBE
from sluicegate.schemas.records import Journal, RequestKind, RiskTier
from sluicegate.streams.views.requests import RequestsView
from sluicegate.text.safe_text import strip_to_line

CLOSED_RETENTION_MS: Final = 24 * 3_600_000
CLOSED_CACHED_MAX: Final = 20_000
"""How long, and how many, closed requests are kept for notifications that still wait for their channel."""
NAME_CHARS_MAX: Final = 200
REASON_CHARS_MAX: Final = 1_000

_TITLES_BY_KIND: Final[dict[RequestKind, str]] = {
    "intent": "Approval needed",
    "lost_attempt": "A job may not have finished: run it again?",
    "break_glass": "Emergency access to review",
    "output": "Held result to review",
    "level": "Autonomy level requested",
    "audit": "Finished job to review",
    "second_review": "Second review needed",
    "step": "A workflow needs a decision",
}


class Notification(msgspec.Struct, frozen=True, kw_only=True):
    """One notification. All texts are plain: one line, without hidden characters, of limited length."""

    subject: NotificationKind
    cause: Cause
    title: str
    request_id: str | None = None
    kind: RequestKind | None = None
    queue: str | None = None
    tier: RiskTier | None = None
    agent_id: str | None = None
    topic: str | None = None
    job_title: str | None = None
    reason: str | None = None
    expires_at_ms: int | None = None
    outcome: str | None = None
    by: str | None = None
    url: str | None = None
    at_ms: int = 0
    """When the event happened, in ms since the epoch."""
    is_probe: bool = False
    """Whether it is about a probe. This selects the channels, and must not change the message."""

    @property
    def heading(self) -> str:
        """What happened, and to which job."""
        job = self.job_title or self.topic
        return f"{self.title}: {job}" if job else self.title

    def list_details(self) -> list[tuple[str, str]]:
        """Return the details, as names and values."""
        details = [
            ("Job", self.job_title),
            ("Agent", self.agent_id),
            ("Topic", self.topic),
            ("Queue", self.queue),
            ("Risk", self.tier),
            ("Reason", self.reason),
            ("Decided by", self.by),
            ("Decide before", None if self.expires_at_ms is None else format_time(self.expires_at_ms)),
            ("Request", self.request_id),
        ]
        return [(name, value) for name, value in details if value]


def format_time(at_ms: int) -> str:
    """Format a time in UTC, for people."""
    return datetime.fromtimestamp(at_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M UTC")


class NotificationBuilder:
    """Makes notifications from events. It remembers open requests, because later events do not repeat the details."""

    def __init__(self, web_url: str = "") -> None:
        self._web_url = web_url.rstrip("/")
        self._requests = RequestsView("journal", CLOSED_CACHED_MAX)

    def remember(self, event: Event) -> None:
        """Remember the details or the title of a request."""
        self._requests.apply(event)

    def get_opened_at_ms(self, notification: Notification) -> int:
        """Return when the request of a notification was opened, in ms since the epoch; 0 if that is not known."""
        opened = self._get_opened_event(notification.request_id or "")
        return 0 if opened is None else opened.at_ms

    def get_sealed_title(self, notification: Notification, queues: Collection[str]) -> Sealed | None:
        """Return the encrypted title of a notification's job, or None if a channel for these queues must not get it."""
        state = self._requests.get(notification.request_id or "") if notification.topic else None
        if state is None or state.opened is None or not state.opened.asks_queue:
            return None
        if state.has_known_queue and set(queues).isdisjoint(state.queues):
            return None
        # An edited job gets no title. The old title describes something that was not approved, and the new title would
        # tell a second reviewer what the first reviewer has changed.
        return None if state.is_edited else state.title

    def _get_opened_event(self, request_id: str) -> RequestOpened | None:
        state = self._requests.get(request_id)
        return None if state is None else state.opened

    def build(self, event: Event, cause: Cause) -> Notification | None:
        """Build the notification for an event; None for most events. ``cause`` is the offset of the event."""
        self.remember(event)
        notification = self._describe(event, cause)
        if notification is None or not isinstance(event, Journal):
            return notification
        state = self._requests.get(notification.request_id or "")
        if state is not None and state.is_with_model and notification.subject != "alarm":
            return None
        is_probe = notification.is_probe or (state is not None and state.is_probe)
        return msgspec.structs.replace(notification, at_ms=event.at_ms, is_probe=is_probe)

    def _describe(self, event: Event, cause: Cause) -> Notification | None:
        match event:
            case RequestOpened():
                is_sign_off = event.kind == "level" and event.agent_id.startswith(BY_MODEL)
                title = "A model needs a sign-off" if is_sign_off else _TITLES_BY_KIND[event.kind]
                return self._build_for_request(event.request_id, "opened", cause, title, event.expires_at_ms)
            case RequestPassedOn():
                opened = self._get_opened_event(event.request_id)
                deadline_ms = None if opened is None else opened.expires_at_ms
                return self._build_for_request(
                    event.request_id, "opened", cause, _TITLES_BY_KIND["intent"], deadline_ms
                )
            case RequestEscalated(is_routine=False):
                title = f"Escalated to {strip_to_line(event.queue, NAME_CHARS_MAX)}"
                notification = self._build_for_request(
                    event.request_id, "escalated", cause, title, expires_at_ms=event.expires_at_ms
                )
                return msgspec.structs.replace(
                    notification, queue=strip_to_line(event.queue, NAME_CHARS_MAX), kind=event.kind
                )
            case Resolved():
                self._requests.expire(event.at_ms - CLOSED_RETENTION_MS)
                return self._build_resolved(event, cause)
            case Handled(action="move") | RequestEscalated():  # for the people of the new queue, this is a new request
                queue = strip_to_line(event.queue, NAME_CHARS_MAX)
                notification = self._build_for_request(event.request_id, "opened", cause, f"Moved to {queue}")
                return msgspec.structs.replace(notification, queue=queue)
            case SecondReviewDrawn(drawn=True, before_grant=True):
                return self._build_for_request(event.request_id, "opened", cause, "One more approval needed")
            case Alarmed():
                return Notification(
                    subject="alarm",
                    cause=cause,
                    title=f"Alarm: {strip_to_line(event.code.replace('_', ' '), NAME_CHARS_MAX)}",
                    request_id=event.request_id,
                    queue=None if event.queue is None else strip_to_line(event.queue, NAME_CHARS_MAX),
                    reason=strip_to_line(event.message, REASON_CHARS_MAX),
                    url=self._build_url(event.request_id),
                )
            case _:
                return None

    def _build_resolved(self, event: Resolved, cause: Cause) -> Notification:
        if event.by == BY_PROBE:
            notification = self._build_for_request(event.request_id, "resolved", cause, "This was a probe")
            return msgspec.structs.replace(notification, is_probe=True)
        opened = self._get_opened_event(event.request_id)
        kind = event.kind or (opened.kind if opened is not None else None)
        # A second reviewer must not learn the first verdict, and the other way round.
        outcome = "done" if kind == "second_review" else event.outcome
        notification = self._build_for_request(event.request_id, "resolved", cause, outcome.capitalize())
        return msgspec.structs.replace(
            notification,
            kind=kind,
            queue=notification.queue if event.queue is None else strip_to_line(event.queue, NAME_CHARS_MAX),
            tier=event.tier or notification.tier,
            outcome=outcome,
            by=None if event.by is None or kind == "second_review" else strip_to_line(event.by, NAME_CHARS_MAX),
        )

    def _build_for_request(
        self, request_id: str, subject: NotificationKind, cause: Cause, title: str, expires_at_ms: int | None = None
    ) -> Notification:
        opened = self._get_opened_event(request_id)
        notification = Notification(
            subject=subject,
            cause=cause,
            title=title,
            request_id=request_id,
            expires_at_ms=expires_at_ms,
            url=self._build_url(request_id),
        )
        if opened is None:
            return notification
        notification = msgspec.structs.replace(
            notification, kind=opened.kind, queue=strip_to_line(opened.queue, NAME_CHARS_MAX), tier=opened.tier
        )
        if opened.kind == "second_review":
            # With the agent and the topic, the second reviewer could find the first verdict a few messages above.
            return notification
        return msgspec.structs.replace(
            notification,
            agent_id=strip_to_line(opened.agent_id, NAME_CHARS_MAX),
            topic=strip_to_line(opened.topic, NAME_CHARS_MAX),
            reason=strip_to_line(opened.reason, REASON_CHARS_MAX),
        )

    def _build_url(self, request_id: str | None) -> str | None:
        """Return the web address of a request."""
        if not self._web_url:
            return None
        return self._web_url if request_id is None else f"{self._web_url}/requests/{quote(request_id, safe='')}"
