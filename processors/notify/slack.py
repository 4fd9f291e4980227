"""A notification as a Slack message. Pure.

Text from others is always of the type `plain_text`, in which Slack ignores links, mentions and formats. Formatted text
(`mrkdwn`) is our own, and other text in it is escaped.
"""

from __future__ import annotations

from typing import Any, Final

from sluicegate.processors.notify.notifications import Notification, format_time
from sluicegate.schemas.safe_text import strip_to_line
from sluicegate.streams.process.slack import APPROVE, DENY, OPEN, REASON, escape_text

HEADER_CHARS_MAX: Final = 150
FIELD_CHARS_MAX: Final = 2_000
TEXT_CHARS_MAX: Final = 3_000
REASON_CHARS_MAX: Final = 500
_SEPARATE_DETAILS: Final = ("Job", "Reason", "Decide before", "Request")
"""Details with their own block."""


def build_message(notification: Notification, *, in_place: bool) -> dict[str, Any]:
    """Build the text and blocks of a message; ``in_place`` means that its buttons work."""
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


def can_be_decided_in_place(notification: Notification) -> bool:
    """Check whether the message has buttons: only for low-risk actions, which nobody must read in full."""
    return (
        notification.subject in ("opened", "escalated") and notification.kind == "intent" and notification.tier == "low"
    )


def _build_action_blocks(notification: Notification, *, in_place: bool) -> list[dict[str, Any]]:
    """Build the buttons: approve and deny here, or open the web UI."""
    blocks: list[dict[str, Any]] = []
    buttons: list[dict[str, Any]] = []
    if in_place and notification.request_id and can_be_decided_in_place(notification):
        field = {"type": "plain_text_input", "action_id": REASON, "max_length": REASON_CHARS_MAX}
        label = _to_plain_text("Reason (required to deny; the agent sees it)")
        block_id = f"{REASON}.{notification.request_id}"[:255]
        blocks.append({"type": "input", "block_id": block_id, "optional": True, "label": label, "element": field})
        for text, action, style in (("Approve", APPROVE, "primary"), ("Deny", DENY, "danger")):
            button = {
                "type": "button",
                "text": _to_plain_text(text),
                "action_id": action,
                "value": notification.request_id,
            }
            buttons.append({**button, "style": style})
    if notification.url:
        buttons.append(
            {"type": "button", "text": _to_plain_text("Open request"), "action_id": OPEN, "url": notification.url}
        )
    return [*blocks, {"type": "actions", "elements": buttons}] if buttons else blocks
