"""Check logins by personal token or by one-time link, and slow down guessing.

A one-time link such as `/login?code=...` is a file in the run folder, named after the hash of its code. Logging in
deletes the file, so the link works once. A personal token is compared with the hashes in `reviewers.yaml`. After
`FAILURES_MAX` failures within a minute, a network address has to wait.

Logins with OpenID Connect are in `accounts.py`.
"""

from __future__ import annotations

import hmac
import threading
from collections import deque
from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from sluicegate.files.atomic import delete_file, make_folder, write_atomically
from sluicegate.schemas.codec import from_json
from sluicegate.schemas.ids import token_sha256
from sluicegate.streams.keys.randomness import generate_token

LINK_SEC_MAX: Final = 15 * 60
"""How long a one-time link is valid."""
ADDRESSES_MAX: Final = 10_000
"""For how many network addresses failed logins are remembered."""
FAILURES_MAX: Final = 10
FAILURE_WINDOW_SEC: Final = 60
"""An address with `FAILURES_MAX` failed logins in this many seconds is locked until the oldest failure is older."""


class Credentials(msgspec.Struct, frozen=True):
    """The credentials of a login: either a token or the code of a one-time link."""

    token: str = ""
    code: str = ""


class _Link(msgspec.Struct, frozen=True):
    person: str
    until_ms: int


def get_links_dir(run_dir: Path) -> Path:
    """Return the folder with the one-time links of a run folder, one file each."""
    return run_dir / "web" / "links"


def create_link_code(run_dir: Path, person: str, now_ms: int) -> str:
    """Create a one-time link and return its code. The caller needs write access to the run folder."""
    code = generate_token()
    folder = get_links_dir(run_dir)
    make_folder(folder)
    write_atomically(_get_link_path(folder, code), msgspec.json.encode(_Link(person, now_ms + LINK_SEC_MAX * 1000)))
    return code


def _get_link_path(folder: Path, code: str) -> Path:
    return folder / f"{token_sha256(code)}.json"


class Logins:
    """Checks logins. Safe to share between threads."""

    def __init__(self, run_dir: Path) -> None:
        self._folder = get_links_dir(run_dir)
        self._lock = threading.Lock()
        self._failures: dict[str, deque[int]] = {}

    def get_lockout_sec(self, address: str, now_ms: int) -> int:
        """Return how long logins from a network address stay locked after too many failures; 0 if they are not."""
        with self._lock:
            failures = self._failures.get(address, deque())
            if len(failures) < FAILURES_MAX:
                return 0
            remaining_ms = failures[0] + FAILURE_WINDOW_SEC * 1000 - now_ms
            return max(0, (remaining_ms + 999) // 1000)

    def authenticate(
        self, credentials: Credentials, tokens: Mapping[str, str], address: str, now_ms: int
    ) -> str | None:
        """Return the person with these credentials, or None. ``tokens`` maps people to their token's SHA-256."""
        if credentials.code:
            person_id = self._redeem_link(credentials.code, now_ms)
        else:
            person_id = self.find_by_token(credentials.token, tokens)
        if person_id is None:
            with self._lock:
                # Move the address to the end, so that the first one is always the one that failed longest ago.
                self._failures[address] = self._failures.pop(address, deque(maxlen=FAILURES_MAX))
                self._failures[address].append(now_ms)
                if len(self._failures) > ADDRESSES_MAX:
                    del self._failures[next(iter(self._failures))]
        return person_id

    def find_by_token(self, token: str, tokens: Mapping[str, str]) -> str | None:
        """Return the owner of a token, or None. The comparison takes constant time."""
        digest = token_sha256(token)
        owner = None
        for person, expected in tokens.items():
            if hmac.compare_digest(digest, expected):
                owner = person
        return owner if token else None

    def peek_link(self, code: str, now_ms: int) -> str | None:
        """Return whom a link is for, without consuming it: a chat program may fetch it for a preview."""
        try:
            link = from_json(_get_link_path(self._folder, code).read_bytes(), _Link)
        except (OSError, msgspec.DecodeError):
            return None
        return link.person if link.until_ms > now_ms else None

    def _redeem_link(self, code: str, now_ms: int) -> str | None:
        person_id = self.peek_link(code, now_ms)
        try:
            delete_file(_get_link_path(self._folder, code))  # of two logins at once, only one succeeds
        except OSError:
            return None
        return person_id
