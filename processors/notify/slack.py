"""Format a notification as a Slack message. Pure.

A notification contains untrusted text, which must not be able to mention a whole channel or to add a link. Such text
always goes into blocks of the type `plain_text`, in which Slack ignores links, mentions and formatting. In the
message's fallback `text`, it is escaped:

    >>> from sluicegate.schemas.events import Cause
    >>> cause = Cause(topic="approval.events", partition=0, offset=7)
    >>> message = build_message(Notification(subject="alarm", cause=cause, title="<!channel>"), in_place=False)
    >>> message["blocks"][0]["text"]
    {'type': 'plain_text', 'text': '<!channel>', 'emoji': False}
    >>> message["text"]
    '&lt;!channel&gt;'
"""

from __future__ import annotations

from typing import Any, Final

from sluicegate.processors.notify.notifications import Notification, format_time
from sluicegate.streams.process.slack import OPEN, REVIEW, escape_text
from sluicegate.text.safe_text import strip_to_line

HEADER_CHARS_MAX: Final = 150
FIELD_CHARS_MAX: Final = 2_000
TEXT_CHARS_MAX: Final = 3_000
_SEPARATE_DETAILS: Final = ("Job", "Reason", "Decide before", "Request")
"""Details with their own block."""


def build_message(notification: Notification, *, in_place: bool) -> dict[str, Any]:
    """Build the text and blocks of a message. With ``in_place``, reviewers can open the request inside Slack."""
    title = strip_to_line(notification.heading, HEADER_CHARS_MAX)
    blocks: list[dict[str, Any]] = [{"type": "header", "text": _to_plain_text(title)}]
    if notification.job_title and len(notification.heading) > HEADER_CHARS_MAX:
        blocks.append({"type": "section", "text": _to_plain_text(notification.job_title)})
    fields = [
        _to_plain_text(strip_to_line(f"{name}: {value}", FIELD_CHARS_MAX))
        for name, value in notification.list_details()
        if name not in _SEPARATE_DETAILS
    ]
    if fields:
        blocks.append({"type": "section", "fields": fields})
    if notification.reason:
        blocks.append(
            {"type": "section", "text": _to_plain_text(strip_to_line(f"Reason: {notification.reason}", TEXT_CHARS_MAX))}
        )
    if notification.expires_at_ms is not None:
        blocks.append(
            {"type": "section", "text": {"type": "mrkdwn", "text": _format_deadline(notification.expires_at_ms)}}
        )
    blocks += _build_action_blocks(notification, in_place=in_place)
    if notification.request_id:
        blocks.append(
            {"type": "context", "elements": [_to_plain_text(strip_to_line(notification.request_id, FIELD_CHARS_MAX))]}
        )
    return {"text": escape_text(title), "blocks": blocks, "unfurl_links": False, "unfurl_media": False}


def _to_plain_text(text: str) -> dict[str, Any]:
    return {"type": "plain_text", "text": text, "emoji": False}


def _format_deadline(at_ms: int) -> str:
    """Format a time that Slack shows in the reader's time zone."""
    return f"*Decide before* <!date^{at_ms // 1000}^{{date_short_pretty}} {{time}}|{format_time(at_ms)}>"


def _build_action_blocks(notification: Notification, *, in_place: bool) -> list[dict[str, Any]]:
    """Build the buttons: open the request in a dialog, or in the web UI. The dialog checks who may decide what."""
    buttons: list[dict[str, Any]] = []
    is_waiting_job = notification.subject in ("opened", "escalated") and notification.kind == "intent"
    if in_place and is_waiting_job and notification.request_id:
        button = {"type": "button", "text": _to_plain_text("Review"), "action_id": REVIEW, "style": "primary"}
        buttons.append(button | {"value": notification.request_id})
    if notification.url:
        label = "Open request" if notification.request_id else "Open the queue"
        buttons.append({"type": "button", "text": _to_plain_text(label), "action_id": OPEN, "url": notification.url})
    return [{"type": "actions", "elements": buttons}] if buttons else []
