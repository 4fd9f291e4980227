"""Who is logging in: by their own token, or by a link that works once.

Logins with OpenID Connect are in `accounts.py`.
"""

from __future__ import annotations

import hmac
import secrets
import threading
from collections import deque
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from sluicegate.schemas.codec import from_json
from sluicegate.schemas.files.atomic import write_atomically
from sluicegate.schemas.ids import token_sha256

LINK_SEC_MAX: Final = 15 * 60
"""How long a one-time link is valid."""
FAILURES_MAX: Final = 10
FAILURES_SEC: Final = 60
"""After this many failed logins in this many seconds, nobody can log in until some of them are older."""
CODE_BYTES: Final = 24


class Shown(msgspec.Struct, frozen=True):
    """The credentials of a login: one of the two."""

    token: str = ""
    code: str = ""


class _Link(msgspec.Struct, frozen=True):
    person: str
    until_ms: int


def links_dir(run_dir: Path) -> Path:
    """The folder with the one-time links of a run folder, one file each."""
    return run_dir / "web" / "links"


def new_link(run_dir: Path, person: str, now_ms: int) -> str:
    """Make a one-time link; returns its code. Only those who can write to the run folder can do this."""
    code = secrets.token_urlsafe(CODE_BYTES)
    folder = links_dir(run_dir)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_atomically(_path(folder, code), msgspec.json.encode(_Link(person, now_ms + LINK_SEC_MAX * 1000)))
    return code


def _path(folder: Path, code: str) -> Path:
    return folder / f"{token_sha256(code)}.json"


class Logins:
    """Checks logins. Safe to share between threads."""

    def __init__(self, run_dir: Path) -> None:
        self._folder = links_dir(run_dir)
        self._lock = threading.Lock()
        self._failures: deque[int] = deque(maxlen=FAILURES_MAX)

    def wait_sec(self, now_ms: int) -> int:
        """How long nobody can log in after too many failures; 0 if everybody can."""
        with self._lock:
            if len(self._failures) < FAILURES_MAX:
                return 0
            return max(0, (self._failures[0] + FAILURES_SEC * 1000 - now_ms + 999) // 1000)

    def person(self, shown: Shown, tokens: Mapping[str, str], now_ms: int) -> str | None:
        """Who this is, or None. ``tokens`` maps people to the SHA-256 of their tokens."""
        found = self._by_link(shown.code, now_ms) if shown.code else self.by_token(shown.token, tokens)
        if found is None:
            with self._lock:
                self._failures.append(now_ms)
        return found

    def by_token(self, token: str, tokens: Mapping[str, str]) -> str | None:
        """Whose token this is. Takes the same time for a wrong token as for a right one."""
        mark, found = token_sha256(token), None
        for person, known in tokens.items():
            if hmac.compare_digest(mark, known):
                found = person
        return found if token else None

    def invited(self, code: str, now_ms: int) -> str | None:
        """Who a link is for, without using it up: a chat program may fetch it for a preview."""
        try:
            link = from_json(_path(self._folder, code).read_bytes(), _Link)
        except (OSError, msgspec.DecodeError):
            return None
        return link.person if link.until_ms > now_ms else None

    def _by_link(self, code: str, now_ms: int) -> str | None:
        found = self.invited(code, now_ms)
        try:
            _path(self._folder, code).unlink()  # of two logins at once, only one succeeds
        except OSError:
            return None
        return found
