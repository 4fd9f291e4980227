"""Logins as signed cookies, so that a restart of the page logs nobody out. Only the key is stored."""

from __future__ import annotations

import base64
import hashlib
import hmac
import secrets
from typing import Final

import msgspec

from sluicegate.schemas.codec import from_json

SESSION_SEC_MAX: Final = 12 * 3600
"""How long a login lasts: a working day."""
KEY_BYTES: Final = 32


class Session(msgspec.Struct, frozen=True):
    """One login of one person. ``bound`` is the hash of their token: a new token ends the session."""

    person: str
    nonce: str
    until_ms: int
    bound: str = ""


class Sessions:
    """Makes and reads the cookies. ``key`` is 32 secret bytes; whoever has them can log in as anybody."""

    def __init__(self, key: bytes) -> None:
        if len(key) != KEY_BYTES:
            raise ValueError(f"the key of sessions has {len(key)} bytes, not {KEY_BYTES}")
        self._key = key
        self._ended: dict[str, int] = {}

    def begin(self, person: str, bound: str, now_ms: int) -> tuple[Session, str]:
        """A new session, and its cookie."""
        session = Session(person, secrets.token_urlsafe(16), now_ms + SESSION_SEC_MAX * 1000, bound)
        return session, self.sealed("session", msgspec.json.encode(session))

    def read(self, cookie: str, now_ms: int) -> Session | None:
        """The session of a cookie; None if it is not ours, has expired, or was ended."""
        content = self.opened("session", cookie)
        if content is None:
            return None
        try:
            session = from_json(content, Session)
        except msgspec.DecodeError:
            return None
        return None if session.until_ms <= now_ms or session.nonce in self._ended else session

    def end(self, session: Session, now_ms: int) -> None:
        """End a session for as long as this process lives; the browser deletes its cookie, too."""
        self._ended = {nonce: until for nonce, until in self._ended.items() if until > now_ms}
        self._ended[session.nonce] = session.until_ms

    def form_token(self, session: Session) -> str:
        """The token in every form of a session: another site cannot know it."""
        return self.mark("form", session.nonce.encode())

    def fits(self, session: Session, token: str) -> bool:
        """Whether a form token belongs to this session."""
        return hmac.compare_digest(self.form_token(session).encode(), token.encode())

    def sealed(self, use: str, content: bytes) -> str:
        """Signed text for a cookie. ``use`` keeps a value from being accepted for another purpose."""
        text = base64.urlsafe_b64encode(content).decode().rstrip("=")
        return f"{text}.{self.mark(use, text.encode())}"

    def opened(self, use: str, text: str) -> bytes | None:
        """The content of a text that `sealed` made; None for any other text."""
        body, _, mark = text.partition(".")
        if not hmac.compare_digest(self.mark(use, body.encode()).encode(), mark.encode()):
            return None
        return base64.urlsafe_b64decode(body + "=" * (-len(body) % 4))

    def mark(self, use: str, content: bytes) -> str:
        """64 hex digits that only this page can compute from a content."""
        return hmac.new(self._key, use.encode() + b"\0" + content, hashlib.sha256).hexdigest()
