"""What the two processes that use Slack share: `notify` writes messages, `web` receives clicks on their buttons."""

from __future__ import annotations

from typing import Final

REVIEW: Final = "sluicegate.review"
OPEN: Final = "sluicegate.open"
"""The ids of the two buttons. The value of `REVIEW` is the request id, and `OPEN` is a link."""


def escape_text(text: str) -> str:
    """Escape text for Slack, so that `<!channel>` notifies nobody and `<https://...|name>` is not a link."""
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
