"""Name Kafka logins, store their passwords, and build the connection settings of a client.

Code names a login by its role, such as `gate`, `agent.helper` or `worker.billing`. In Kafka, the name also has the
tenant's prefix, as in `acme.gate`. An enrolled host has one login of its own, such as `acme.gate@MEMBER_ID`.

The passwords are in one JSON file that only its owner can read (0600). They are never printed.
"""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.files.atomic import make_folder
from sluicegate.files.locks import try_lock
from sluicegate.schemas.errors import BadInput, Unavailable
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.keys.enrolment import KAFKA_CA, build_member_login, is_private_mode, list_role_logins
from sluicegate.streams.keys.folder import write_private
from sluicegate.streams.keys.members import PRINCIPALS_BY_ROLE, Member
from sluicegate.streams.keys.randomness import generate_token

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

LOCK_SEC_MAX: Final = 120.0
"""How long to wait while other processes create logins."""
ADMIN: Final = "admin"
BROKER: Final = "broker"
CONTROLLER: Final = "controller"
OPERATOR: Final = "operator"
"""The login of operators, and the name of the first operator, whose key `up` makes."""
AUDITOR_LOGIN: Final = "auditor"
"""The login that may read all topics and write none."""
API_LOGIN: Final = "api"
"""The login of the agent API, which acts for agents that have a token."""
WEB: Final = "web"
"""The login of the web UI."""
SUPER_USERS: Final = (ADMIN, BROKER, CONTROLLER)
"""Logins of the whole cluster; they have no tenant prefix."""
SERVICES: Final = (
    *("gate", "outputs", "desk", "workflows", "timers", "oversight", "notify", "keys", "projector", API_LOGIN, WEB),
    *("reviewer", OPERATOR, "monitor", AUDITOR_LOGIN),
)
"""Logins of each tenant, besides those of agents (`agent.<id>`) and worker pools (`worker.<pool>`)."""
_SHORT_TIMEOUTS: Final = {
    "socket.timeout.ms": "5000",
    "socket.connection.setup.timeout.ms": "10000",
    "topic.metadata.refresh.interval.ms": "10000",
}
"""Make clients leave a broker that hangs or is cut off. It closes no connection, so they would stay for minutes."""


def generate_password() -> str:
    """A password of letters, digits, `-` and `_`, which are safe in configuration files and shells."""
    return generate_token()


def resolve_login(settings: Settings, user: str) -> str:
    """The name of a login in Kafka: with the prefix of the tenant, except for logins of the whole cluster.

    An enrolled host has one login, for the work of its role; for any other this raises BadInput.
    """
    if (enrolment := settings.enrolment) is not None:
        login = build_member_login(enrolment.role, enrolment.subject, enrolment.member_id)
        if user not in list_role_logins(login):
            raise BadInput(
                f"{enrolment}, which may not act as `{user}`; use that role's file, or the host that enrolled it"
            )
        user = login
    return user if user in SUPER_USERS else to_kafka_name(settings.tenant, user)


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
    if not is_private_mode(mode):
        raise BadInput(
            f"logins file `{path}` can be read by other users; "
            f"run `chmod 600 {shlex.quote(str(path))}` and make new passwords"
        )
    try:
        passwords = json.loads(content)
    except ValueError:
        passwords = None
    if not isinstance(passwords, dict) or not all(isinstance(value, str) for value in passwords.values()):
        raise BadInput(f"logins file `{path}` is not a JSON object of logins and passwords; restore it from a backup")
    return passwords


def save_logins(path: Path, logins: Mapping[str, str]) -> None:
    """Write the file atomically with mode 0600. A new folder gets mode 0700."""
    write_private(path, json.dumps(dict(sorted(logins.items())), indent=2).encode() + b"\n")


def list_member_logins(settings: Settings) -> list[str]:
    """The logins of this tenant's enrolled hosts in the logins file, without the tenant."""
    prefix = to_kafka_name(settings.tenant, "")
    tenant_logins = [
        login.removeprefix(prefix) for login in load_logins(settings.logins_path) if login.startswith(prefix)
    ]
    # The default tenant has no prefix, but no other tenant is named like a role.
    return [
        login
        for login in tenant_logins
        if "@" in login and list_role_logins(login)[0].partition(".")[0] in PRINCIPALS_BY_ROLE
    ]


def list_valid_member_logins(members: Mapping[str, Member]) -> list[str]:
    """Return the logins, without the tenant, of all hosts that are enrolled and not revoked according to the log."""
    valid = {key: member for key, member in members.items() if member.is_valid_at(None)}
    return [build_member_login(member.role, member.subject, key) for key, member in valid.items()]


def find_revoked_logins(settings: Settings, members: Mapping[str, Member]) -> dict[str, Member]:
    """The revoked hosts that are still in the logins file, by the Kafka names of their logins."""
    passwords = load_logins(settings.logins_path)
    by_login = {
        resolve_login(settings, build_member_login(member.role, member.subject, key)): member
        for key, member in members.items()
    }
    return {login: member for login, member in by_login.items() if login in passwords and not member.is_valid_at(None)}


@contextmanager
def lock_logins(settings: Settings) -> Iterator[None]:
    """Keep two processes from overwriting each other's passwords. Raises Unavailable after `LOCK_SEC_MAX`."""
    # The logins file itself cannot be locked, because each change replaces it.
    path = settings.logins_path.with_name(f".{settings.logins_path.name}.lock")
    try:
        make_folder(path.parent)
        descriptor = os.open(path, os.O_CREAT | os.O_RDWR, 0o600)
    except OSError as error:
        advice = "create the login on the host that ran `sluicegate init`"
        raise BadInput(f"logins file `{settings.logins_path}` cannot be changed ({error.strerror}); {advice}") from None
    try:
        if not try_lock(descriptor, LOCK_SEC_MAX):
            raise Unavailable(f"other processes have been creating Kafka logins for {LOCK_SEC_MAX:g} s; try again")
        yield
    finally:
        os.close(descriptor)


def add_passwords(settings: Settings, passwords: Mapping[str, str]) -> None:
    """Put passwords into the logins file, by the Kafka names of their logins. Raises as `lock_logins`."""
    with lock_logins(settings):
        save_logins(settings.logins_path, load_logins(settings.logins_path) | dict(passwords))


def ensure_passwords(settings: Settings, logins: Collection[str]) -> set[str]:
    """Make a password for each login (a Kafka name) that has none, and return those logins. Raises as `lock_logins`."""
    if load_logins(settings.logins_path).keys() >= set(logins):
        return set()  # without the lock, because the file may be read-only
    with lock_logins(settings):
        passwords = load_logins(settings.logins_path)
        new_logins = set(logins) - passwords.keys()
        save_logins(settings.logins_path, passwords | {login: generate_password() for login in new_logins})
    return new_logins


def delete_passwords(settings: Settings, logins: Collection[str]) -> None:
    """Take these logins (Kafka names) out of the logins file."""
    with lock_logins(settings):
        passwords = load_logins(settings.logins_path)
        kept = {name: password for name, password in passwords.items() if name not in logins}
        save_logins(settings.logins_path, kept)


def read_password(settings: Settings, user: str) -> str:
    """The password of a login. Raises BadInput if the logins file has none."""
    login = resolve_login(settings, user)
    if settings.enrolment is not None:
        return settings.enrolment.password
    password = load_logins(settings.logins_path).get(login)
    if password is None:
        raise BadInput(
            f"there is no password for the Kafka login `{login}` in `{settings.logins_path}`; {_suggest_remedy(user)}"
        )
    return password


def _suggest_remedy(user: str) -> str:
    if user.startswith("agent."):
        return f"run `sluicegate agents add {user.removeprefix('agent.')} --kafka` first"
    if user == f"worker.{AGENT_POOL}":
        return "this pool has no workers, because agents run its jobs themselves; name another pool"
    if user.startswith("worker."):
        return f"publish a policy whose actions.yaml has `pool: {user.removeprefix('worker.')}`"
    return "run `sluicegate up` once, or add the login to that file"


def build_kafka_config(settings: Settings, user: str, **extra: str | int) -> dict[str, str]:
    """The librdkafka settings to connect as ``user`` (without tenant); keyword ``a_b`` adds ``a.b``.

    Raises BadInput if there is no password, Unavailable if no Kafka was ever started here.
    """
    config = {
        "bootstrap.servers": settings.servers,
        "security.protocol": settings.security_protocol,
        "sasl.mechanism": settings.sasl_mechanism,
        "sasl.username": resolve_login(settings, user),
        "sasl.password": read_password(settings, user),
        "reconnect.backoff.ms": "20",  # half of it passes before each new client's second connection
        # A restarted broker is back at the same address within seconds, but by default clients wait up to 10 s.
        "reconnect.backoff.max.ms": "1000",
        **({} if user == ADMIN else _SHORT_TIMEOUTS),  # creating topics is slow
    }
    if settings.embedded:  # with one broker no partition can move
        config.pop("topic.metadata.refresh.interval.ms", None)
    if settings.ssl_ca_location:
        config["ssl.ca.location"] = settings.ssl_ca_location
    elif authority := read_enrolled_ca(settings):
        config["ssl.ca.pem"] = authority
    config.update({name.replace("_", "."): str(value) for name, value in extra.items()})
    return config


def read_enrolled_ca(settings: Settings) -> str | None:
    """Kafka's certificate authority from the enrolment, unless the settings name another."""
    enrolment = settings.enrolment
    if settings.ssl_ca_location or enrolment is None or KAFKA_CA not in enrolment.files:
        return None
    return enrolment.files[KAFKA_CA].decode("ascii", "ignore")
