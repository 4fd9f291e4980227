"""Keep track of who has logged in at the OIDC provider, and encrypt their names for the log. Pure.

The desk writes each login that it accepts to `approval.logins`. The readers of that topic keep the latest login of each
person.
"""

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
"""How long a login is kept, even if it has expired, so that a first approval can wait for the second approval."""
NAMES_KEY_ID: Final = "names"


class Names(msgspec.Struct, frozen=True):
    """What a person is called at the provider. ``aliases`` are their user name and e-mail address."""

    name: str = ""
    aliases: tuple[str, ...] = ()


def seal_names(key: bytes, names: Names, login_id: str) -> Sealed:
    """Encrypt the names for the login with this id.

    The key does not come from the key service. The desk needs the names to keep people from approving their own jobs,
    and that must also work while the key service is unavailable.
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
    """Return the logins after applying one record of `approval.logins`.

    A record that is not newer than the known login is ignored, so that a replay cannot put a person back into a group.
    """
    known = logins.get(login.subject)
    is_copy = known is not None and login.seq <= known.seq
    if not is_copy:
        logins = {**logins, login.subject: login}
    return select_recent_logins(logins.values(), now_ms)
