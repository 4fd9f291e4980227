"""Logins as encrypted cookies, so that a restart of the web UI logs nobody out. Only the key and logouts are stored.

A browser sends a host's cookies to every port, so an agent's dev server on the same machine receives them. A request
therefore counts as logged in only if it has both the cookie and the session's token (`make_form_token`). The browser
gets the token at the login and keeps it in storage that only the web UI's own origin can read (`static/session.js`).
No response to a request without the token may contain it.

Cookies and tokens start with `sgs_`, so that output review recognises them if an agent prints them.
"""

from __future__ import annotations

import base64
import hashlib
import hmac
import logging
import secrets
from pathlib import Path
from typing import Final

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from sluicegate.files.atomic import make_folder, write_atomically
from sluicegate.schemas.codec import from_json
from sluicegate.streams.keys.randomness import TOKEN_MARK

log = logging.getLogger(__name__)

SESSION_SEC_MAX: Final = 12 * 3600
"""How long a login lasts: a working day."""
KEY_BYTES: Final = 32
NONCE_BYTES: Final = 12


class Session(msgspec.Struct, frozen=True):
    """One login of one person.

    ``bound`` is the hash of the person's personal token at the login, so issuing a new personal token ends the session.
    For an OIDC login it is `OIDC_BINDING`.
    """

    person: str
    nonce: str
    until_ms: int
    bound: str = ""


class Sessions:
    """Creates and reads session cookies, and encrypts other values that the browser keeps for the web UI.

    Args:
        key: 32 secret bytes. Whoever has them can log in as anybody.
        logouts_dir: Holds an empty file for each session that was ended, until the session would have expired.
    """

    def __init__(self, key: bytes, logouts_dir: Path) -> None:
        if len(key) != KEY_BYTES:
            raise ValueError(f"the key of sessions has {len(key)} bytes, not {KEY_BYTES}")
        self._key, self._logouts_dir = key, logouts_dir
        self._unstored_logouts: set[Session] = set()

    def begin(self, person: str, bound: str, now_ms: int) -> tuple[Session, str]:
        """Start a session; return it and its cookie."""
        session = Session(person, secrets.token_urlsafe(16), now_ms + SESSION_SEC_MAX * 1000, bound)
        return session, self.seal("session", msgspec.json.encode(session))

    def read(self, cookie: str, now_ms: int) -> Session | None:
        """Return the session in a cookie; None if it is forged, has expired or was ended."""
        content = self.unseal("session", cookie)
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
            make_folder(self._logouts_dir)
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
        """Return the session's token, which every request must carry besides the cookie. It also prevents CSRF."""
        return TOKEN_MARK + self.compute_mac("form", session.nonce.encode())

    def is_valid_form_token(self, session: Session, token: str) -> bool:
        """Check whether a form token belongs to this session."""
        return hmac.compare_digest(self.make_form_token(session).encode(), token.encode())

    def seal(self, purpose: str, content: bytes) -> str:
        """Encrypt content for a cookie or a form. ``purpose`` keeps the value from being accepted anywhere else."""
        nonce = secrets.token_bytes(NONCE_BYTES)
        sealed = nonce + self._make_cipher(purpose).encrypt(nonce, content, None)
        return TOKEN_MARK + base64.urlsafe_b64encode(sealed).decode().rstrip("=")

    def unseal(self, purpose: str, text: str) -> bytes | None:
        """Return the content of a text made by `seal`; None if it was changed or made for another purpose."""
        if not text.startswith(TOKEN_MARK):
            return None
        encoded = text.removeprefix(TOKEN_MARK)
        try:
            sealed = base64.urlsafe_b64decode(encoded + "=" * (-len(encoded) % 4))
            return self._make_cipher(purpose).decrypt(sealed[:NONCE_BYTES], sealed[NONCE_BYTES:], None)
        except (ValueError, InvalidTag):
            return None

    def _make_cipher(self, purpose: str) -> AESGCM:
        return AESGCM(bytes.fromhex(self.compute_mac("seal", purpose.encode())))

    def compute_mac(self, purpose: str, content: bytes) -> str:
        """Return the HMAC-SHA256 of the purpose and the content, as 64 hex digits."""
        return hmac.new(self._key, purpose.encode() + b"\0" + content, hashlib.sha256).hexdigest()
