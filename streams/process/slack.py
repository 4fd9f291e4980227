"""What the two processes that use Slack share: `notify` writes messages, `web` receives clicks on their buttons."""

from __future__ import annotations

import hmac
from typing import Final

APPROVE: Final = "sluicegate.approve"
DENY: Final = "sluicegate.deny"
OPEN: Final = "sluicegate.open"
"""Ids of the buttons. The value of the first two is the request id; the third is a link."""
REASON: Final = "sluicegate.reason"
"""Prefix of the block id, and the element id, of the field for a reason."""


def compute_signature(secret: str, timestamp: str, body: bytes) -> str:
    """Slack's signature `v0` over a request's exact body."""
    return f"v0={hmac.new(secret.encode(), b'v0:' + timestamp.encode() + b':' + body, 'sha256').hexdigest()}"


def escape_text(text: str) -> str:
    """Escape text for Slack, so that `<!channel>` notifies nobody and `<https://...|name>` is not a link."""
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")
