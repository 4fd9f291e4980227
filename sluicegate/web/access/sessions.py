"""Logins as signed cookies, so that a restart of the web UI logs nobody out. Only the key and logouts are stored."""

from __future__ import annotations

import base64
import hashlib
import hmac
import logging
import secrets
from pathlib import Path
from typing import Final

import msgspec

from sluicegate.schemas.codec import from_json
from sluicegate.schemas.files.atomic import write_atomically

log = logging.getLogger(__name__)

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
    """Makes and reads the cookies.

    Args:
        key: 32 secret bytes; whoever has them can log in as anybody.
        logouts_dir: Gets an empty file for each session that was ended, until it would have expired.
    """

    def __init__(self, key: bytes, logouts_dir: Path) -> None:
        if len(key) != KEY_BYTES:
            raise ValueError(f"the key of sessions has {len(key)} bytes, not {KEY_BYTES}")
        self._key, self._logouts_dir = key, logouts_dir
        self._unstored_logouts: set[Session] = set()

    def begin(self, person: str, bound: str, now_ms: int) -> tuple[Session, str]:
        """Start a session; return it and its cookie."""
        session = Session(person, secrets.token_urlsafe(16), now_ms + SESSION_SEC_MAX * 1000, bound)
        return session, self.sign("session", msgspec.json.encode(session))

    def read(self, cookie: str, now_ms: int) -> Session | None:
        """Return the session in a cookie; None if its signature is wrong, or it has expired or was ended."""
        content = self.verify("session", cookie)
        if content is None:
            return None
        try:
            session = from_json(content, Session)
        except msgspec.DecodeError:
            return None
        has_ended = session in self._unstored_logouts or self._get_logout_path(session).exists()
        return None if has_ended or session.until_ms <= now_ms else session

    def end(self, session: Session, now_ms: int) -> None:
        """End a session, so that copies of its cookie are useless, too."""
        try:
            self._logouts_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
            for path in self._logouts_dir.iterdir():
                if path.stem.isdecimal() and int(path.stem) <= now_ms:
                    path.unlink(missing_ok=True)
            write_atomically(self._get_logout_path(session), b"")
        except OSError as error:
            log.warning("cannot store a logout in `%s`, so a restart undoes it: %s", self._logouts_dir, error)
            self._unstored_logouts.add(session)

    def _get_logout_path(self, session: Session) -> Path:
        return self._logouts_dir / f"{session.until_ms}.{session.nonce}"

    def make_form_token(self, session: Session) -> str:
        """Return the session's CSRF token, which every form carries."""
        return self.compute_mac("form", session.nonce.encode())

    def is_valid_form_token(self, session: Session, token: str) -> bool:
        """Check whether a form token belongs to this session."""
        return hmac.compare_digest(self.make_form_token(session).encode(), token.encode())

    def sign(self, purpose: str, content: bytes) -> str:
        """Sign content for a cookie. ``purpose`` keeps the value from being accepted anywhere else."""
        text = base64.urlsafe_b64encode(content).decode().rstrip("=")
        return f"{text}.{self.compute_mac(purpose, text.encode())}"

    def verify(self, purpose: str, text: str) -> bytes | None:
        """Return the content of a text made by `sign`; None if the signature is wrong."""
        body, _, mac = text.partition(".")
        if not hmac.compare_digest(self.compute_mac(purpose, body.encode()).encode(), mac.encode()):
            return None
        return base64.urlsafe_b64decode(body + "=" * (-len(body) % 4))

    def compute_mac(self, purpose: str, content: bytes) -> str:
        """Return the HMAC-SHA256 of the purpose and the content, as 64 hex digits."""
        return hmac.new(self._key, purpose.encode() + b"\0" + content, hashlib.sha256).hexdigest()
