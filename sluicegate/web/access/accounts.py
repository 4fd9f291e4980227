"""Sessions that began at the OIDC provider. The page asks it again and again, and writes changes to the log.

Refresh tokens stay in memory. After a restart of the page, people go through the provider once more.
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
    from sluicegate.web.access.provider import Provider, Told

log = logging.getLogger(__name__)
AT_PROVIDER: Final = "oidc"
"""`Session.bound` of these sessions."""
SESSIONS_MAX: Final = 10
"""Sessions of one person; a further one ends the oldest."""
TURN_SEC_MAX: Final = 10.0
"""How long a request waits while another one of its session asks the provider."""


@dataclass
class _Kept:
    issuer: str
    told: Told
    checked_at_ms: int
    until_ms: int
    asking: threading.Lock = field(default_factory=threading.Lock)


class Accounts:
    """``terms`` are those of now; ``write`` returns when the desk knows of a record. Safe to share between threads."""

    def __init__(
        self,
        provider: Provider,
        terms: Callable[[], DeskTerms],
        write: Callable[[LoginChecked], None],
        names_key: bytes,
    ) -> None:
        self.provider, self._terms, self._write = provider, terms, write
        self._names_key = names_key
        self._kept: dict[str, _Kept] = {}
        self._lock = threading.Lock()

    def report(self, oidc: OidcEntry, told: Told, now_ms: int) -> str | None:
        """Bring the log up to date; returns the person's id, or None if the policy gives them nothing.

        The log keeps these records for ever. So one is written only if the groups have changed, or if half of
        `valid_sec` is over. Raises Unavailable.
        """
        terms = self._terms()
        known = terms.accounts.get(terms.with_subject(told.subject) or "")
        if known is None:
            due = bool(terms.after([Account(subject=told.subject, groups=told.groups, page_key="")]).accounts)
        else:
            due = known.groups != told.groups or now_ms - known.at_ms >= oidc.valid_sec * 1000 // 2
        if due:
            login_id = f"login-{uuid.uuid4().hex}"
            login = LoginChecked(
                login_id=login_id,
                issuer=oidc.issuer,
                subject=told.subject,
                names=seal_names(self._names_key, Names(told.name, tuple(told.aliases)), login_id),
                groups=told.groups,
                checked_at_ms=now_ms,
            )
            self._write(login)
        return self._terms().with_subject(told.subject)

    def begin(self, session: Session, oidc: OidcEntry, told: Told, now_ms: int) -> None:
        """Remember whose session this is."""
        with self._lock:
            kept = {nonce: each for nonce, each in self._kept.items() if each.until_ms > now_ms}
            kept[session.nonce] = _Kept(oidc.issuer, told, now_ms, session.until_ms)
            for nonce in [nonce for nonce, each in kept.items() if each.told.subject == told.subject][:-SESSIONS_MAX]:
                del kept[nonce]
            self._kept = kept

    def end(self, session: Session) -> None:
        """Forget a session and its refresh token."""
        with self._lock:
            self._kept.pop(session.nonce, None)

    def person(self, session: Session, oidc: OidcEntry, now_ms: int) -> str | None:
        """Whose session this is, by an answer no older than `recheck_sec`; None if it is over.

        Raises Unavailable if the provider or Kafka does not answer. The session then goes on when they are back.
        """
        kept = self._kept.get(session.nonce)
        if kept is None or kept.issuer != oidc.issuer:
            return None
        if not kept.asking.acquire(timeout=TURN_SEC_MAX):
            raise Unavailable("the login provider does not answer; try again later")
        try:
            if abs(now_ms - kept.checked_at_ms) >= oidc.recheck_sec * 1000:  # the clock may have been set back
                kept.told = self.provider.again(oidc, kept.told)
                self.report(oidc, kept.told, now_ms)
                kept.checked_at_ms = now_ms
        except BadInput as error:
            log.info("the session of `%s` ends: %s", session.person, error)
            self.end(session)
            return None
        finally:
            kept.asking.release()
        return self._terms().with_subject(kept.told.subject)
