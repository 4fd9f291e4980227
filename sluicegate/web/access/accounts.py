"""Keep the sessions of people who logged in with OpenID Connect (OIDC) in step with their provider.

Suppose that Mei is removed from the reviewers' group at the provider while she is logged in. Her session is checked
with the provider again at her first request after `recheck_sec`. The web UI then writes her new groups to the log as
`LoginChecked`, and she loses the rights that the group gave her.

Refresh tokens are kept only in memory. After a restart of the web UI, people must log in at the provider again.
"""

from __future__ import annotations

import logging
import threading
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Final

from sluicegate.policies.documents.login import OidcEntry
from sluicegate.policies.people.accounts import Account
from sluicegate.policies.people.terms import DeskTerms
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.events import LoginChecked
from sluicegate.streams.control.logins import Names, seal_names
from sluicegate.web.access.sessions import Session

if TYPE_CHECKING:
    from sluicegate.web.access.provider import Identity, OidcClient

log = logging.getLogger(__name__)
OIDC_BINDING: Final = "oidc"
"""The value of `Session.bound` for a session that began with an OIDC login."""
SESSIONS_MAX: Final = 10
"""The maximum number of sessions per person; a new one evicts the oldest."""
LOCK_TIMEOUT_SEC: Final = 10.0
"""How long a request waits while another request of the same session calls the provider."""


@dataclass
class _OidcSession:
    issuer: str
    identity: Identity
    checked_at_ms: int
    until_ms: int
    refresh_lock: threading.Lock = field(default_factory=threading.Lock)


class OidcSessions:
    """Tracks the OIDC sessions. Thread-safe.

    ``terms`` returns the desk's current terms. ``write`` publishes a login and waits until the desk has accepted it.
    """

    def __init__(
        self,
        provider: OidcClient,
        terms: Callable[[], DeskTerms],
        write: Callable[[LoginChecked], None],
        names_key: bytes,
    ) -> None:
        self.provider, self._get_terms, self._write = provider, terms, write
        self._names_key = names_key
        self._sessions: dict[str, _OidcSession] = {}
        self._lock = threading.Lock()

    def record_login(self, oidc: OidcEntry, identity: Identity, now_ms: int) -> str | None:
        """Record the login if needed; return the person's id, or None if the policy gives them no access.

        The log keeps these records forever. For a known person, a new record is therefore written only if the groups
        have changed, or if half of `valid_sec` is over. Raises Unavailable.
        """
        terms = self._get_terms()
        account = terms.accounts.get(terms.find_person_by_subject(identity.subject) or "")
        if account is None:
            # Record a new person only if the policy would give them an account.
            candidate = Account(subject=identity.subject, groups=identity.groups, web_public_key="")
            is_due = bool(terms.with_logins([candidate]).accounts)
        else:
            is_due = account.groups != identity.groups or now_ms - account.at_ms >= oidc.valid_sec * 1000 // 2
        if is_due:
            login_id = f"login-{uuid.uuid4().hex}"
            login = LoginChecked(
                login_id=login_id,
                issuer=oidc.issuer,
                subject=identity.subject,
                names=seal_names(self._names_key, Names(identity.name, tuple(identity.aliases)), login_id),
                groups=identity.groups,
                checked_at_ms=now_ms,
            )
            self._write(login)
        return self._get_terms().find_person_by_subject(identity.subject)

    def begin(self, session: Session, oidc: OidcEntry, identity: Identity, now_ms: int) -> None:
        """Store the identity behind a new session."""
        with self._lock:
            sessions = {nonce: entry for nonce, entry in self._sessions.items() if entry.until_ms > now_ms}
            sessions[session.nonce] = _OidcSession(oidc.issuer, identity, now_ms, session.until_ms)
            own_nonces = [nonce for nonce, entry in sessions.items() if entry.identity.subject == identity.subject]
            for nonce in own_nonces[:-SESSIONS_MAX]:
                del sessions[nonce]
            self._sessions = sessions

    def end(self, session: Session) -> None:
        """Forget a session and its refresh token."""
        with self._lock:
            self._sessions.pop(session.nonce, None)

    def find_person(self, session: Session, oidc: OidcEntry, now_ms: int) -> str | None:
        """Return the session's person, re-checking after `recheck_sec`; None if the session has ended.

        Raises Unavailable if the provider or Kafka does not answer. The session survives such an outage.
        """
        entry = self._sessions.get(session.nonce)
        if entry is None or entry.issuer != oidc.issuer:
            return None
        if not entry.refresh_lock.acquire(timeout=LOCK_TIMEOUT_SEC):
            raise Unavailable("the login provider does not answer; try again later")
        try:
            if abs(now_ms - entry.checked_at_ms) >= oidc.recheck_sec * 1000:  # the clock may have been set back
                entry.identity = self.provider.refresh(oidc, entry.identity)
                self.record_login(oidc, entry.identity, now_ms)
                entry.checked_at_ms = now_ms
        except BadInput as error:
            log.info("the session of `%s` ends: %s", session.person, error)
            self.end(session)
            return None
        finally:
            entry.refresh_lock.release()
        return self._get_terms().find_person_by_subject(entry.identity.subject)
