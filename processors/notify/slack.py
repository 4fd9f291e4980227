"""A notification as a Slack message. Pure.

Text from others is always of the type `plain_text`, in which Slack ignores links, mentions and formats. Formatted text
(`mrkdwn`) is our own, and other text in it is escaped.
"""

from __future__ import annotations

from typing import Any, Final

from sluicegate.processors.notify.news import News, moment
from sluicegate.schemas.safe_text import strip_to_line
from sluicegate.streams.process.slack import APPROVE, DENY, OPEN, REASON, escaped

HEADER_CHARS_MAX: Final = 150
FIELD_CHARS_MAX: Final = 2_000
TEXT_CHARS_MAX: Final = 3_000
REASON_CHARS_MAX: Final = 500
_APART: Final = ("Job", "Reason", "Decide before", "Request")
"""Details with their own block."""


def message(news: News, *, in_place: bool) -> dict[str, Any]:
    """The text and blocks of a message; ``in_place`` means that its buttons work."""
    title = strip_to_line(news.heading, HEADER_CHARS_MAX)
    blocks: list[dict[str, Any]] = [{"type": "header", "text": _plain(title)}]
    if news.job_title and len(news.heading) > HEADER_CHARS_MAX:
        blocks.append({"type": "section", "text": _plain(news.job_title)})
    fields = [
        _plain(strip_to_line(f"{name}: {value}", FIELD_CHARS_MAX)) for name, value in news.lines() if name not in _APART
    ]
    if fields:
        blocks.append({"type": "section", "fields": fields})
    if news.reason:
        blocks.append({"type": "section", "text": _plain(strip_to_line(f"Reason: {news.reason}", TEXT_CHARS_MAX))})
    if news.expires_at_ms is not None:
        blocks.append({"type": "section", "text": {"type": "mrkdwn", "text": _deadline(news.expires_at_ms)}})
    blocks += _ways(news, in_place=in_place)
    if news.request_id:
        blocks.append({"type": "context", "elements": [_plain(strip_to_line(news.request_id, FIELD_CHARS_MAX))]})
    return {"text": escaped(title), "blocks": blocks, "unfurl_links": False, "unfurl_media": False}


def _plain(text: str) -> dict[str, Any]:
    return {"type": "plain_text", "text": text, "emoji": False}


def _deadline(at_ms: int) -> str:
    """A time that Slack shows in the reader's time zone."""
    return f"*Decide before* <!date^{at_ms // 1000}^{{date_short_pretty}} {{time}}|{moment(at_ms)}>"


def can_be_decided_in_place(news: News) -> bool:
    """Whether the message has buttons: only for low-risk actions, which nobody must read in full."""
    return news.subject in ("opened", "escalated") and news.kind == "intent" and news.tier == "low"


def _ways(news: News, *, in_place: bool) -> list[dict[str, Any]]:
    """The buttons: approve and deny here, or open the web page."""
    blocks: list[dict[str, Any]] = []
    buttons: list[dict[str, Any]] = []
    if in_place and news.request_id and can_be_decided_in_place(news):
        field = {"type": "plain_text_input", "action_id": REASON, "max_length": REASON_CHARS_MAX}
        label = _plain("Reason (required to deny; the agent sees it)")
        block_id = f"{REASON}.{news.request_id}"[:255]
        blocks.append({"type": "input", "block_id": block_id, "optional": True, "label": label, "element": field})
        for text, action, style in (("Approve", APPROVE, "primary"), ("Deny", DENY, "danger")):
            button = {"type": "button", "text": _plain(text), "action_id": action, "value": news.request_id}
            buttons.append({**button, "style": style})
    if news.url:
        buttons.append({"type": "button", "text": _plain("Open request"), "action_id": OPEN, "url": news.url})
    return [*blocks, {"type": "actions", "elements": buttons}] if buttons else blocks
