"""The key files in the run folder. Only their owner can read them (0600), and they are never printed.

``keys/agents.master`` has 32 random bytes; the HMAC secret of every agent is derived from it. An agent gets only its
own secret, in ``agent.<id>.key`` (base64), or an Ed25519 key (``ed25519:`` and base64 of the seed). People, operators
and monitors have ``<kind>.<id>.key`` (base64 of a 32-byte Ed25519 seed). ``operators.json`` maps key ids to public keys
in base64. It decides whose commands count, so every process reads it from the disk and never from the log. In the same
way ``gates.json`` tells workers whose grants count, and with ``pools.json`` which services the steps believe.

An enrolled host has these files in its one settings file instead, and signs with a key of its own (`members.py`).
"""

from __future__ import annotations

import base64
import json
import secrets
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.files.atomic import write_atomically
from sluicegate.streams.keys.enrolment import OWN_KEY, SALTS, is_private
from sluicegate.streams.keys.identity import (
    MEMBER_MARK,
    Ed25519Signer,
    Ed25519Verifier,
    HmacKey,
    agent_secret,
    names_key_of,
    public_key,
)
from sluicegate.streams.keys.members import signs_for

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

KEY_BYTES: Final = 32
ID_CHARS_MAX: Final = 128
ED25519_PREFIX: Final = "ed25519:"
MASTER: Final = "agents.master"
AUDIT_MASTER: Final = "audits.master"
NAMES_KEY: Final = "names.key"
"""Encrypts names and addresses in logins. Only enrolments have this file; other hosts derive it."""
OPERATORS: Final = "operators.json"
MONITORS: Final = "monitors.json"
GATES: Final = "gates.json"
POOLS: Final = "pools.json"
TRUST_FILES: Final = (OPERATORS, MONITORS, GATES, POOLS)
HANDED_OUT: Final = "enrolled"
"""This file says that other hosts have a copy of `operators.json`. They would not obey an operator who is added."""
OIDC_SECRET: Final = "oidc-client.secret"
OIDC_CA: Final = "oidc-ca.pem"
"""What a page may need for its OIDC provider. An operator puts these two there."""
OVERSIGHT: Final = "oversight"
GATE: Final = "gate"
"""The name with which all gates of a tenant sign grants."""
DESK: Final = "desk"
"""The name with which the desk signs resolutions."""
SIGNING_SERVICES: Final = (GATE, DESK, "outputs", "workflows", "web", "notify", "auditor")
"""The services that have a key, with the id ``name/name``."""


def keys_dir(settings: Settings) -> Path:
    """The folder of the keys."""
    return Path(settings.run_dir) / "keys"


def _checked_id(name: str) -> str:
    bad = not name or name.startswith(".") or len(name) > ID_CHARS_MAX or not name.isprintable()
    if bad or any(sign in name for sign in "/\\ "):
        raise BadInput(f"`{name}` is not a valid id; use at most {ID_CHARS_MAX} letters, digits, `.`, `_` and `-`")
    return name


def write_private(path: Path, content: bytes, *, replace: bool = True) -> bool:
    """Write a 0600 file atomically; new folders get mode 0700.

    With ``replace=False`` an existing file stays, and the result is False.
    """
    for folder in (path.parent.parent, path.parent):
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    return write_atomically(path, content, replace=replace)


def read_private(path: Path, remedy: str) -> bytes:
    """The content of a key file. Raises BadInput if it is missing or unreadable, or if other users can read it."""
    try:
        mode = path.stat().st_mode
        content = path.read_bytes()
    except FileNotFoundError:
        raise BadInput(f"there is no key file `{path}`; {remedy}") from None
    except OSError as error:
        raise BadInput(f"key file `{path}` cannot be read ({error.strerror}); {remedy}") from None
    if not is_private(mode):
        raise BadInput(
            f"key file `{path}` can be read by other users; "
            f"run `chmod 600 {shlex.quote(str(path))}` and consider making a new key"
        )
    return content


def has_secret(settings: Settings, name: str) -> bool:
    """Whether `secret` finds a file of this name."""
    return (settings.enrolment is not None and name in settings.enrolment.files) or (keys_dir(settings) / name).exists()


def secret(settings: Settings, name: str, remedy: str) -> bytes:
    """A key file, from this host's enrolment or else from the run folder. Raises BadInput as `read_private` does."""
    if (own := settings.enrolment) is not None:
        if name in own.files:
            return own.files[name]
        if not has_secret(settings, name):
            raise BadInput(f"{own} and has no `{name}`; use a file that `sluicegate enrol` made for this work")
    return read_private(keys_dir(settings) / name, remedy)


def _member_signer(settings: Settings, kind: str, name: str) -> Ed25519Signer | None:
    """This host's own key, if it is enrolled to sign for this principal."""
    own = settings.enrolment
    if own is None or OWN_KEY not in own.files or not signs_for(own.role, own.subject, kind, name):
        return None
    salts = own.files.get(SALTS, b"")
    seed = _decoded(own.path, own.files[OWN_KEY].decode("ascii", "replace"))
    key_id = f"{kind}/{name}{MEMBER_MARK}{own.member_id}"
    return Ed25519Signer(key_id, seed, agent_secret(salts, name) if own.role == "door" else salts)


def _decoded(path: Path, text: str) -> bytes:
    try:
        raw = base64.b64decode(text, validate=True)
    except ValueError:
        raw = b""
    if len(raw) != KEY_BYTES:
        raise BadInput(f"key file `{path}` does not hold {KEY_BYTES} bytes in base64; delete it and make a new key")
    return raw


def make_master(settings: Settings) -> bytes:
    """Make the tenant's master key for agents if there is none, and return it."""
    write_private(keys_dir(settings) / MASTER, secrets.token_bytes(KEY_BYTES), replace=False)
    return load_master(settings)


def load_master(settings: Settings) -> bytes:
    """The master key for agents. Raises BadInput if there is none. Only the gate and `agents add` need it."""
    return _load_master(settings, MASTER)


def load_names_key(settings: Settings) -> bytes:
    """The key of the names and addresses in logins. Raises BadInput if this host has none."""
    if settings.enrolment is not None:
        return secret(settings, NAMES_KEY, "enrol this host again")
    return names_key_of(load_master(settings))


def make_audit_master(settings: Settings) -> bytes:
    """Make the tenant's master key for audits if there is none, and return it."""
    write_private(keys_dir(settings) / AUDIT_MASTER, secrets.token_bytes(KEY_BYTES), replace=False)
    return load_audit_master(settings)


def load_audit_master(settings: Settings) -> bytes:
    """The master key for audits. Raises BadInput if there is none.

    Only the gate and oversight need it. Others can verify draws after the key of the epoch is published.
    """
    return _load_master(settings, AUDIT_MASTER)


def has_audit_master(settings: Settings) -> bool:
    """Whether this run folder has the master key for audits."""
    return has_secret(settings, AUDIT_MASTER)


def _load_master(settings: Settings, name: str) -> bytes:
    path = keys_dir(settings) / name
    master = secret(settings, name, "run `sluicegate up` once, or on another host use a file of `sluicegate enrol`")
    if len(master) != KEY_BYTES:
        raise BadInput(f"key file `{path}` does not hold {KEY_BYTES} bytes; restore it from a backup")
    return master


def new_agent(settings: Settings, agent_id: str) -> None:
    """Derive the HMAC key of an agent from the master key and write it to a file, always the same."""
    path = keys_dir(settings) / f"agent.{_checked_id(agent_id)}.key"
    write_private(path, base64.b64encode(agent_secret(load_master(settings), agent_id)), replace=False)


def new_agent_ed25519(settings: Settings, agent_id: str) -> str:
    """Make an Ed25519 key for an agent; returns the public key in base64, for `agents.yaml`."""
    path = keys_dir(settings) / f"agent.{_checked_id(agent_id)}.key"
    content = ED25519_PREFIX.encode() + base64.b64encode(secrets.token_bytes(KEY_BYTES))
    if not write_private(path, content, replace=False):
        raise BadInput(f"agent `{agent_id}` already has a key in `{path}`; delete that file first to make a new one")
    return base64.b64encode(_ed25519_of(path, f"agent/{agent_id}", content.decode()).public()).decode()


def _ed25519_of(path: Path, key_id: str, text: str) -> Ed25519Signer:
    return Ed25519Signer(key_id, _decoded(path, text.removeprefix(ED25519_PREFIX)))


def agent_signer(settings: Settings, agent_id: str) -> HmacKey | Ed25519Signer:
    """The signer of an agent from its own key file; raises BadInput when it has none."""
    path = keys_dir(settings) / f"agent.{_checked_id(agent_id)}.key"
    if (own := _member_signer(settings, "agent", agent_id)) is not None:
        return own
    remedy = f"run `sluicegate agents add {agent_id}` and put the key file there"
    text = secret(settings, path.name, remedy).decode("ascii", "replace").strip()
    if text.startswith(ED25519_PREFIX):
        return _ed25519_of(path, f"agent/{agent_id}", text)
    return HmacKey(f"agent/{agent_id}", _decoded(path, text))


def _load(settings: Settings, kind: str, name: str) -> Ed25519Signer:
    path = keys_dir(settings) / f"{kind}.{_checked_id(name)}.key"
    if (own := _member_signer(settings, kind, name)) is not None:
        return own
    remedy = f"make one for {kind} `{name}` first, or use the name of somebody who has a key in `{path.parent}`"
    text = secret(settings, path.name, remedy).decode("ascii", "replace").strip()
    return _ed25519_of(path, f"{kind}/{name}", text)


def _make(settings: Settings, kind: str, name: str) -> str:
    path = keys_dir(settings) / f"{kind}.{_checked_id(name)}.key"
    write_private(path, base64.b64encode(secrets.token_bytes(KEY_BYTES)), replace=False)
    return base64.b64encode(_load(settings, kind, name).public()).decode()


def person_signer(settings: Settings, person_id: str) -> Ed25519Signer:
    """The signer of a reviewer; raises BadInput when there is no key file."""
    return _load(settings, "person", person_id)


def operator_signer(settings: Settings, operator_id: str) -> Ed25519Signer:
    """The signer of an operator; an enrolled one need not give a name. Raises BadInput when there is no key file."""
    return _load(settings, "operator", settings.instance(operator_id) if operator_id == "operator" else operator_id)


def monitor_signer(settings: Settings, monitor_id: str) -> Ed25519Signer:
    """The signer of a monitor; raises BadInput when there is no key file."""
    return _load(settings, "monitor", monitor_id)


def new_person(settings: Settings, person_id: str) -> str:
    """Make a reviewer's key on first use; the public key in base64, for `reviewers.yaml`."""
    return _make(settings, "person", person_id)


def new_operator(settings: Settings, operator_id: str) -> str:
    """Make an operator's key on first use and trust it in `operators.json`; the public key in base64."""
    return _make_trusted(settings, "operator", operator_id, OPERATORS)


def oversight_signer(settings: Settings) -> Ed25519Signer:
    """The signer of oversight; raises BadInput when there is no key file."""
    return _load(settings, OVERSIGHT, OVERSIGHT)


def new_oversight(settings: Settings) -> str:
    """Make oversight's key on first use and trust it in `operators.json`; the public key in base64."""
    return _make_trusted(settings, OVERSIGHT, OVERSIGHT, OPERATORS)


def service_signer(settings: Settings, name: str) -> Ed25519Signer:
    """The signer of one of `SIGNING_SERVICES`; raises BadInput when there is no key file."""
    return _load(settings, name, name)


def new_service(settings: Settings, name: str) -> str:
    """Make a service's key on first use and trust it in `gates.json`; the public key in base64."""
    return _make_trusted(settings, name, name, GATES)


def pool_signer(settings: Settings, pool: str) -> Ed25519Signer:
    """With this a pool of workers signs what it reports, and asks for keys. Raises BadInput without a key file."""
    return _load(settings, "pool", pool)


def new_pool(settings: Settings, pool: str) -> str:
    """Make a pool's key on first use and trust it for its reports and for asking keys; the public key in base64."""
    return _make_trusted(settings, "pool", pool, POOLS)


def new_monitor(settings: Settings, monitor_id: str) -> str:
    """Make a monitor's key on first use and trust it for incidents; the public key in base64."""
    return _make_trusted(settings, "monitor", monitor_id, MONITORS)


def _make_trusted(settings: Settings, kind: str, name: str, file: str) -> str:
    """Make a key on first use and trust it in ``file``; the public key in base64."""
    key_id, public, known = f"{kind}/{name}", _make(settings, kind, name), _trusted(settings, file)
    if known.get(key_id) != public:
        if file == OPERATORS and has_secret(settings, HANDED_OUT):
            raise BadInput(
                f"enrolled hosts would not obey a new key of `{key_id}`; restore the old one, "
                "or add a person with `sluicegate enrol operator NAME`"
            )
        content = json.dumps({**known, key_id: public}, indent=2, sort_keys=True)
        write_private(keys_dir(settings) / file, content.encode(), replace=True)
    return public


def _trusted(settings: Settings, file: str) -> dict[str, str]:
    path = keys_dir(settings) / file
    if not has_secret(settings, file):
        return {}
    content = secret(settings, file, "run `sluicegate up` once")
    try:
        found = json.loads(content)
    except ValueError:
        found = None
    if not isinstance(found, dict) or not all(isinstance(value, str) for value in found.values()):
        raise BadInput(f"`{path}` is not a JSON object of key ids and public keys; restore it from a backup")
    return found


def _verifiers(settings: Settings, file: str, *kinds: str) -> dict[str, Ed25519Verifier]:
    """Key id to verifier of these kinds of principal. Others do not count, even if somebody added them to the file."""
    trusted = _trusted(settings, file).items()
    return {key_id: public_key(text) for key_id, text in trusted if key_id.partition("/")[0] in kinds}


def check_trust(settings: Settings) -> None:
    """Raises BadInput if a list of trusted keys is missing or empty: a step would refuse what is rightly signed."""
    for file in TRUST_FILES:
        if not _trusted(settings, file):
            raise BadInput(
                f"`{keys_dir(settings) / file}` is missing or empty; run `sluicegate init`, "
                "or on another host use a file of `sluicegate enrol`"
            )


def trusted_operators(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Key id to verifier of everyone whose commands count here.

    This includes oversight, which may only start and end audit epochs and revoke single jobs.
    """
    return _verifiers(settings, OPERATORS, "operator", OVERSIGHT)


def trusted_keys(settings: Settings) -> dict[str, str]:
    """Key id to public key in base64 of the keys that no policy names: operators, monitors and services."""
    return {key_id: key for file in TRUST_FILES for key_id, key in _trusted(settings, file).items()}


def trusted_pools(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Key id to verifier of each worker pool that may ask for the keys of jobs."""
    return _verifiers(settings, POOLS, "pool")


def trusted_gates(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Key id to verifier of the gates whose grants count; empty if no grant can be checked here."""
    return _verifiers(settings, GATES, "gate")


def trusted_services(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Key id to verifier of the services and the worker pools."""
    return _verifiers(settings, GATES, *SIGNING_SERVICES) | trusted_pools(settings)


def trusted_monitors(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Key id to verifier of each monitor whose incidents count here."""
    return _verifiers(settings, MONITORS, "monitor")
