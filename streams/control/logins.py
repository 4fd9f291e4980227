"""Logins at the OIDC provider, as the desk and the readers of `approval.logins` keep them. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

import msgspec

from sluicegate.schemas.codec import from_json
from sluicegate.schemas.errors import SealingError
from sluicegate.schemas.events import LoginAccepted, Sealed
from sluicegate.schemas.payload import SALT_BYTES
from sluicegate.schemas.sealing import open_with, seal_with
from sluicegate.streams.contract.topics import DAY_MS

LOGIN_RETENTION_MS: Final = 30 * DAY_MS
"""An expired login is kept this long, so that an approval can wait for the second one."""
NAMES_KEY_ID: Final = "names"


class Names(msgspec.Struct, frozen=True):
    """What a person is called at the provider. ``aliases`` are their user name and e-mail address."""

    name: str = ""
    aliases: tuple[str, ...] = ()


def seal_names(key: bytes, names: Names, login_id: str) -> Sealed:
    """Encrypt the names for the login with this id.

    The key is not from the key service: the desk needs the names to refuse people's own jobs, also while that is down.
    """
    return seal_with(key, msgspec.json.encode(names), bytes(SALT_BYTES), NAMES_KEY_ID, login_id)


def open_names(key: bytes | None, sealed: Sealed) -> Names | None:
    """Decrypt the names of a login; None without the right key."""
    try:
        return None if key is None else from_json(open_with(key, sealed)[0], Names)
    except (SealingError, msgspec.DecodeError, UnicodeDecodeError):
        return None


def select_recent_logins(logins: Iterable[LoginAccepted], now_ms: int) -> dict[str, LoginAccepted]:
    """The logins of the last `LOGIN_RETENTION_MS`, by subject."""
    return {login.subject: login for login in logins if login.valid_from_ms + LOGIN_RETENTION_MS > now_ms}


def with_login(logins: Mapping[str, LoginAccepted], login: LoginAccepted, now_ms: int) -> dict[str, LoginAccepted]:
    """The logins after a record of `approval.logins`. A replayed older record must not restore a group."""
    known = logins.get(login.subject)
    is_copy = known is not None and login.seq <= known.seq
    return select_recent_logins(logins.values() if is_copy else {**logins, login.subject: login}.values(), now_ms)
