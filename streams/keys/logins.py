"""Kafka logins: their names, their passwords (0600, never printed), and the connection settings of a client."""

from __future__ import annotations

import json
import secrets
import shlex
from collections.abc import Collection, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.topics import physical
from sluicegate.streams.keys.enrolment import KAFKA_CA, is_private, member_login, users_of
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.members import SIGNS_FOR, Member

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ADMIN: Final = "admin"
BROKER: Final = "broker"
CONTROLLER: Final = "controller"
OPERATOR: Final = "operator"
"""The login of operators, and the name of the first operator, whose key `up` makes."""
READER: Final = "auditor"
"""The login that may read all topics and write none."""
DOOR: Final = "door"
"""The login of the HTTP door, which acts for agents that have a token."""
WEB: Final = "web"
"""The login of the reviewers' page."""
SUPER_USERS: Final = (ADMIN, BROKER, CONTROLLER)
"""Logins of the whole cluster; they have no tenant prefix."""
SERVICES: Final = (
    *("gate", "outputs", "desk", "workflows", "watch", "oversight", "notify", "keys", "projector", DOOR, WEB),
    *("reviewer", OPERATOR, "monitor", READER),
)
"""Logins of each tenant, besides those of agents (`agent.<id>`) and worker pools (`worker.<pool>`)."""
_PASSWORD_BYTES: Final = 24
_IMPATIENT: Final = {
    "socket.timeout.ms": "5000",
    "socket.connection.setup.timeout.ms": "10000",
    "topic.metadata.refresh.interval.ms": "10000",
}
"""A broker that hangs or is cut off closes no connection. By default clients would stay with it for minutes."""


def new_password() -> str:
    """192 random bits as letters, digits, `-` and `_`, which are safe in configuration files and shells."""
    return secrets.token_urlsafe(_PASSWORD_BYTES)


def login_of(settings: Settings, user: str) -> str:
    """The name of a login in Kafka: with the prefix of the tenant, except for logins of the whole cluster.

    An enrolled host has one login, for the work of its role; for any other this raises BadInput.
    """
    if (own := settings.enrolment) is not None:
        login = member_login(own.role, own.subject, own.member_id)
        if user not in users_of(login):
            raise BadInput(f"{own}, which may not act as `{user}`; use that role's file, or the host that enrolled it")
        user = login
    return user if user in SUPER_USERS else physical(settings.tenant, user)


def load_logins(path: Path) -> dict[str, str]:
    """Login to password; empty if there is no file.

    Raises BadInput if other users can read the file, or if it is not a JSON object of texts.
    """
    try:
        mode = path.stat().st_mode
        content = path.read_bytes()
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise BadInput(f"logins file `{path}` cannot be read ({error.strerror})") from None
    if not is_private(mode):
        raise BadInput(
            f"logins file `{path}` can be read by other users; "
            f"run `chmod 600 {shlex.quote(str(path))}` and make new passwords"
        )
    try:
        found = json.loads(content)
    except ValueError:
        found = None
    if not isinstance(found, dict) or not all(isinstance(value, str) for value in found.values()):
        raise BadInput(f"logins file `{path}` is not a JSON object of logins and passwords; restore it from a backup")
    return found


def save_logins(path: Path, logins: Mapping[str, str]) -> None:
    """Write the file atomically with mode 0600. A new folder gets mode 0700."""
    write_private(path, json.dumps(dict(sorted(logins.items())), indent=2).encode() + b"\n")


def member_logins(settings: Settings) -> list[str]:
    """The logins of this tenant's enrolled hosts in the logins file, without the tenant."""
    prefix = physical(settings.tenant, "")
    own = [each.removeprefix(prefix) for each in load_logins(settings.logins_path) if each.startswith(prefix)]
    # The default tenant has no prefix, but no other tenant is named like a role.
    return [each for each in own if "@" in each and users_of(each)[0].partition(".")[0] in SIGNS_FOR]


def revoked_logins(settings: Settings, members: Mapping[str, Member]) -> dict[str, Member]:
    """The revoked hosts that are still in the logins file, by the Kafka names of their logins."""
    known = load_logins(settings.logins_path)
    named = {login_of(settings, member_login(each.role, each.subject, key)): each for key, each in members.items()}
    return {login: each for login, each in named.items() if login in known and not each.counts(None)}


def forget_logins(settings: Settings, logins: Collection[str]) -> None:
    """Take these logins (Kafka names) out of the logins file."""
    known = load_logins(settings.logins_path)
    save_logins(settings.logins_path, {name: password for name, password in known.items() if name not in logins})


def password_of(settings: Settings, user: str) -> str:
    """The password of a login. Raises BadInput if the logins file has none."""
    login = login_of(settings, user)
    if settings.enrolment is not None:
        return settings.enrolment.password
    found = load_logins(settings.logins_path).get(login)
    if found is None:
        raise BadInput(
            f"there is no password for the Kafka login `{login}` in `{settings.logins_path}`; {_remedy(user)}"
        )
    return found


def _remedy(user: str) -> str:
    if user.startswith("agent."):
        return f"run `sluicegate agents add {user.removeprefix('agent.')}` first"
    if user == f"worker.{AGENT_POOL}":
        return "this pool has no workers, because agents run its jobs themselves; name another pool"
    if user.startswith("worker."):
        return f"add the pool `{user.removeprefix('worker.')}` to the setting `pools` and run `sluicegate up`"
    return "run `sluicegate up` once, or add the login to that file"


def kafka_config(settings: Settings, user: str, **extra: str | int) -> dict[str, str]:
    """The librdkafka settings to connect as ``user`` (without tenant); keyword ``a_b`` adds ``a.b``.

    Raises BadInput if there is no password, Unavailable if no Kafka was ever started here.
    """
    config = {
        "bootstrap.servers": settings.servers,
        "security.protocol": settings.security_protocol,
        "sasl.mechanism": settings.sasl_mechanism,
        "sasl.username": login_of(settings, user),
        "sasl.password": password_of(settings, user),
        # A restarted broker is back at the same address within seconds, but by default clients wait up to 10 s.
        "reconnect.backoff.max.ms": "1000",
        **({} if user == ADMIN else _IMPATIENT),  # creating topics takes its time
    }
    if settings.ssl_ca_location:
        config["ssl.ca.location"] = settings.ssl_ca_location
    elif authority := read_enrolled_ca(settings):
        config["ssl.ca.pem"] = authority
    config.update({name.replace("_", "."): str(value) for name, value in extra.items()})
    return config


def read_enrolled_ca(settings: Settings) -> str | None:
    """Kafka's certificate authority from the enrolment, unless the settings name another."""
    own = None if settings.ssl_ca_location else settings.enrolment
    return own.files[KAFKA_CA].decode("ascii", "ignore") if own is not None and KAFKA_CA in own.files else None
