"""Create and load the key files in the run folder. Only their owner can read them (0600), and they are never printed.

The folder `keys` holds these private keys:

- ``agents.master`` has 32 secret bytes, from which the HMAC secret of every agent is derived.
- ``log-format`` names the format of the log to which the keys belong.
- ``agent.<id>.key`` is all that an agent gets: its own secret in base64, or an Ed25519 key (``ed25519:`` and the seed
  in base64).
- ``<kind>.<id>.key`` is the key of a person, operator, monitor, service or pool: a 32-byte Ed25519 seed in base64.

The *trust files* map key ids to public keys in base64. They decide whose records count, so every process reads them
from the disk and never from the log:

- ``operators.json`` says whose commands count, and ``monitors.json`` whose incidents count.
- ``gates.json`` tells workers whose grants count. Together with ``pools.json``, it says which services the steps trust.
- ``log.json`` has the public key of the log's checkpoints.

After a renewal, the trust files also keep the former keys (`renewals.py`).

An enrolled host has its key files inside its settings file instead, and signs with a key of its own (`members.py`).
"""

from __future__ import annotations

import base64
import json
import shlex
from collections.abc import Collection
from pathlib import Path
from typing import TYPE_CHECKING, Final

from sluicegate.files.atomic import make_folder, write_atomically
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract.log_format import (
    FORMAT_FILE,
    get_format_stamp,
)
from sluicegate.streams.keys.enrolment import MEMBER_KEY, SALTS, is_private_mode
from sluicegate.streams.keys.identity import (
    LOG_KEY_ID,
    MEMBER_SEPARATOR,
    Ed25519Signer,
    Ed25519Verifier,
    HmacKey,
    derive_agent_secret,
    derive_names_key,
    parse_public_key,
)
from sluicegate.streams.keys.members import can_sign_for
from sluicegate.streams.keys.randomness import KEY_BYTES, generate_key
from sluicegate.streams.keys.renewals import is_former_id

if TYPE_CHECKING:
    from sluicegate.streams.settings import Settings

ID_CHARS_MAX: Final = 128
ED25519_PREFIX: Final = "ed25519:"
MASTER: Final = "agents.master"
AUDIT_MASTER: Final = "audits.master"
FORMER_SUFFIX: Final = ".former"
"""Added to the name of a master key, this names the file with the key's predecessors, oldest first."""
NAMES_KEY: Final = "names.key"
"""Encrypts names and addresses in logins. Only enrolments have this file; other hosts derive it."""
OPERATORS: Final = "operators.json"
MONITORS: Final = "monitors.json"
GATES: Final = "gates.json"
POOLS: Final = "pools.json"
LOG_KEYS: Final = "log.json"
TRUST_FILES: Final = (OPERATORS, MONITORS, GATES, POOLS)
LOG_KEY_FILE: Final = "log.log.key"
PENDING_RENEWAL: Final = "renewal.json"
"""This file exists while `sluicegate keys renew` has not finished."""
ENROLLED_MARKER: Final = "enrolled"
"""This file says that other hosts have a copy of `operators.json`. They would not trust a newly added operator."""
OIDC_SECRET: Final = "oidc-client.secret"
OIDC_CA: Final = "oidc-ca.pem"
"""The client secret and the certificate authority for a web UI's OIDC provider. An operator supplies both files."""
IGNORE_FILES: Final = (".gitignore", ".rgignore")
OVERSIGHT: Final = "oversight"
GATE: Final = "gate"
"""The name with which all gates of a tenant sign grants."""
DESK: Final = "desk"
"""The name with which the desk signs resolutions."""
SIGNING_SERVICES: Final = (GATE, DESK, "outputs", "workflows", "web", "notify", "auditor")
"""The services that have a key, with the id ``name/name``."""


def get_keys_dir(settings: Settings) -> Path:
    """The folder of the keys."""
    return Path(settings.run_dir) / "keys"


def _validate_id(name: str) -> str:
    is_invalid = not name or name.startswith(".") or len(name) > ID_CHARS_MAX or not name.isprintable()
    if is_invalid or any(char in name for char in "/\\ "):
        raise BadInput(f"`{name}` is not a valid id; use at most {ID_CHARS_MAX} letters, digits, `.`, `_` and `-`")
    return name


def write_private(path: Path, content: bytes, *, replace: bool = True) -> bool:
    """Write a 0600 file atomically; new folders get mode 0700.

    With ``replace=False`` an existing file stays, and the result is False.
    """
    for folder in (path.parent.parent, path.parent):
        make_folder(folder)
    return write_atomically(path, content, replace=replace)


def write_key(settings: Settings, path: Path, content: bytes) -> bool:
    """Write a new secret into the run folder, after making sure that git will not commit it.

    An existing file stays, and the result is then False.
    """
    hide_run_folder(settings)
    return write_private(path, content, replace=False)


def hide_run_folder(settings: Settings) -> None:
    """Make git and ripgrep skip the run folder. The gate relies on this when it lets a search of the workspace run.

    Of ripgrep's ignore files, `.rgignore` wins over all others, so no file in the workspace can undo it. A folder that
    contains the working folder is left alone, because the user's own files are in it.
    """
    if not Path.cwd().is_relative_to(settings.run_dir.resolve()):
        for name in IGNORE_FILES:
            if not (settings.run_dir / name).exists():
                write_private(settings.run_dir / name, b"# Sluicegate keeps its keys here.\n*\n", replace=False)


def read_private(path: Path, remedy: str) -> bytes:
    """The content of a key file. Raises BadInput if it is missing or unreadable, or if other users can read it."""
    try:
        mode = path.stat().st_mode
        content = path.read_bytes()
    except FileNotFoundError:
        raise BadInput(f"there is no key file `{path}`; {remedy}") from None
    except OSError as error:
        raise BadInput(f"key file `{path}` cannot be read ({error.strerror}); {remedy}") from None
    if not is_private_mode(mode):
        raise BadInput(
            f"key file `{path}` can be read by other users; "
            f"run `chmod 600 {shlex.quote(str(path))}` and consider making a new key"
        )
    return content


def has_secret(settings: Settings, name: str) -> bool:
    """Whether `read_secret` finds a file of this name."""
    if settings.enrolment is not None and name in settings.enrolment.files:
        return True
    return (get_keys_dir(settings) / name).exists()


def read_secret(settings: Settings, name: str, remedy: str) -> bytes:
    """Read a key file from this host's enrolment, or else from the run folder. Raises BadInput as `read_private`."""
    if (enrolment := settings.enrolment) is not None:
        if name in enrolment.files:
            return enrolment.files[name]
        if not has_secret(settings, name):
            raise BadInput(f"{enrolment} and has no `{name}`; use a file that `sluicegate enrol` made for this work")
    return read_private(get_keys_dir(settings) / name, remedy)


def _load_member_signer(settings: Settings, kind: str, name: str) -> Ed25519Signer | None:
    """This host's own key, if it is enrolled to sign for this principal."""
    enrolment = settings.enrolment
    if enrolment is None or MEMBER_KEY not in enrolment.files:
        return None
    if not can_sign_for(enrolment.role, enrolment.subject, kind, name):
        return None
    salts = enrolment.files.get(SALTS, b"")
    seed = _decode_key(enrolment.path, enrolment.files[MEMBER_KEY].decode("ascii", "replace"))
    key_id = f"{kind}/{name}{MEMBER_SEPARATOR}{enrolment.member_id}"
    return Ed25519Signer(key_id, seed, derive_agent_secret(salts, name) if enrolment.role == "api" else salts)


def _decode_key(path: Path, text: str) -> bytes:
    try:
        raw = base64.b64decode(text, validate=True)
    except ValueError:
        raw = b""
    if len(raw) != KEY_BYTES:
        raise BadInput(f"key file `{path}` does not hold {KEY_BYTES} bytes in base64; delete it and make a new key")
    return raw


def make_master(settings: Settings) -> bytes:
    """Make the tenant's master key for agents if there is none, and return it."""
    if not has_secret(settings, MASTER):
        write_key(settings, get_keys_dir(settings) / FORMAT_FILE, get_format_stamp())
    write_key(settings, get_keys_dir(settings) / MASTER, generate_key())
    return load_master(settings)


def load_master(settings: Settings) -> bytes:
    """The master key for agents. Raises BadInput if there is none. Only the gate and `agents add` need it."""
    return _load_master(settings, MASTER)


def load_former_masters(settings: Settings, name: str) -> list[bytes]:
    """The master keys of this name from before each renewal, oldest first. Raises BadInput for a damaged file."""
    file = f"{name}{FORMER_SUFFIX}"
    content = read_secret(settings, file, "restore it from a backup") if has_secret(settings, file) else b""
    if len(content) % KEY_BYTES:
        raise BadInput(f"key file `{get_keys_dir(settings) / file}` is damaged; restore it from a backup")
    return [content[at : at + KEY_BYTES] for at in range(0, len(content), KEY_BYTES)]


def load_names_key(settings: Settings) -> bytes:
    """The key of the names and addresses in logins. Raises BadInput if this host has none."""
    if settings.enrolment is not None:
        return read_secret(settings, NAMES_KEY, "enrol this host again")
    return derive_names_key(load_master(settings))


def make_audit_master(settings: Settings) -> bytes:
    """Make the tenant's master key for audits if there is none, and return it."""
    write_key(settings, get_keys_dir(settings) / AUDIT_MASTER, generate_key())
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
    path = get_keys_dir(settings) / name
    master = read_secret(
        settings, name, "run `sluicegate up` once, or on another host use a file of `sluicegate enrol`"
    )
    if len(master) != KEY_BYTES:
        raise BadInput(f"key file `{path}` does not hold {KEY_BYTES} bytes; restore it from a backup")
    return master


def create_agent_key(settings: Settings, agent_id: str) -> None:
    """Derive an agent's HMAC key from the master key, and write it to a file unless that file exists."""
    path = get_keys_dir(settings) / f"agent.{_validate_id(agent_id)}.key"
    write_key(settings, path, base64.b64encode(derive_agent_secret(load_master(settings), agent_id)))


def create_agent_ed25519_key(settings: Settings, agent_id: str) -> str:
    """Make an Ed25519 key for an agent; return its base64 public key, for `agents.yaml`."""
    path = get_keys_dir(settings) / f"agent.{_validate_id(agent_id)}.key"
    content = ED25519_PREFIX.encode() + base64.b64encode(generate_key())
    if not write_key(settings, path, content):
        raise BadInput(f"agent `{agent_id}` already has a key in `{path}`; delete that file first to make a new one")
    return base64.b64encode(_parse_ed25519(path, f"agent/{agent_id}", content.decode()).public()).decode()


def _parse_ed25519(path: Path, key_id: str, text: str) -> Ed25519Signer:
    return Ed25519Signer(key_id, _decode_key(path, text.removeprefix(ED25519_PREFIX)))


def load_agent_signer(settings: Settings, agent_id: str, *, first_salts: bool = False) -> HmacKey | Ed25519Signer:
    """Load an agent's signer from its key file. Raises BadInput if the agent has no key.

    With ``first_salts``, the salts of jobs come from the tenant's first master key, if this folder still has it. A job
    then has the same hash before and after a renewal of the keys.
    """
    path = get_keys_dir(settings) / f"agent.{_validate_id(agent_id)}.key"
    if (member_signer := _load_member_signer(settings, "agent", agent_id)) is not None:
        return member_signer
    remedy = f"`sluicegate agents add {agent_id}` creates it where you ran `init`; on another machine, copy it there"
    text = read_secret(settings, path.name, remedy).decode("ascii", "replace").strip()
    if text.startswith(ED25519_PREFIX):
        return _parse_ed25519(path, f"agent/{agent_id}", text)
    former = load_former_masters(settings, MASTER) if first_salts else []
    salts = derive_agent_secret(former[0], agent_id) if former else b""
    return HmacKey(f"agent/{agent_id}", _decode_key(path, text), salts)


def _load_signer(settings: Settings, kind: str, name: str) -> Ed25519Signer:
    path = get_keys_dir(settings) / f"{kind}.{_validate_id(name)}.key"
    if (member_signer := _load_member_signer(settings, kind, name)) is not None:
        return member_signer
    remedy = f"make one for {kind} `{name}` first, or use the name of somebody who has a key in `{path.parent}`"
    text = read_secret(settings, path.name, remedy).decode("ascii", "replace").strip()
    return _parse_ed25519(path, f"{kind}/{name}", text)


def _create_key(settings: Settings, kind: str, name: str) -> str:
    path = get_keys_dir(settings) / f"{kind}.{_validate_id(name)}.key"
    write_key(settings, path, base64.b64encode(generate_key()))
    return base64.b64encode(_load_signer(settings, kind, name).public()).decode()


def load_person_signer(settings: Settings, person_id: str) -> Ed25519Signer:
    """The signer of a reviewer; raises BadInput when there is no key file."""
    return _load_signer(settings, "person", person_id)


def load_model_signer(settings: Settings, model_id: str) -> Ed25519Signer:
    """The signer of a model that reviews first; raises BadInput when there is no key file."""
    return _load_signer(settings, "model", model_id)


def load_operator_signer(settings: Settings, operator_id: str) -> Ed25519Signer:
    """Load an operator's signer. Raises BadInput if there is no key file.

    On an enrolled host, the default name `operator` stands for the name under which the host was enrolled.
    """
    name = settings.instance(operator_id) if operator_id == "operator" else operator_id
    return _load_signer(settings, "operator", name)


def load_monitor_signer(settings: Settings, monitor_id: str) -> Ed25519Signer:
    """The signer of a monitor; raises BadInput when there is no key file."""
    return _load_signer(settings, "monitor", monitor_id)


def create_person_key(settings: Settings, person_id: str) -> str:
    """Make a reviewer's key on first use; return its base64 public key, for `reviewers.yaml`."""
    return _create_key(settings, "person", person_id)


def create_model_key(settings: Settings, model_id: str) -> str:
    """Make a model's key on first use; return its base64 public key, for `reviewers.yaml`."""
    return _create_key(settings, "model", model_id)


def create_operator_key(settings: Settings, operator_id: str) -> str:
    """Make an operator's key on first use and trust it in `operators.json`; return its base64 public key."""
    return _create_trusted_key(settings, "operator", operator_id, OPERATORS)


def load_oversight_signer(settings: Settings) -> Ed25519Signer:
    """The signer of oversight; raises BadInput when there is no key file."""
    return _load_signer(settings, OVERSIGHT, OVERSIGHT)


def create_oversight_key(settings: Settings) -> str:
    """Make oversight's key on first use and trust it in `operators.json`; return its base64 public key."""
    return _create_trusted_key(settings, OVERSIGHT, OVERSIGHT, OPERATORS)


def load_service_signer(settings: Settings, name: str) -> Ed25519Signer:
    """The signer of one of `SIGNING_SERVICES`; raises BadInput when there is no key file."""
    return _load_signer(settings, name, name)


def create_service_key(settings: Settings, name: str) -> str:
    """Make a service's key on first use and trust it in `gates.json`; return its base64 public key."""
    return _create_trusted_key(settings, name, name, GATES)


def load_pool_signer(settings: Settings, pool: str) -> Ed25519Signer:
    """Load the signer of a worker pool, for its reports and key requests. Raises BadInput without a key file."""
    return _load_signer(settings, "pool", pool)


def create_pool_key(settings: Settings, pool: str) -> str:
    """Make a pool's key on first use and trust it for reports and key requests; return its base64 public key."""
    return _create_trusted_key(settings, "pool", pool, POOLS)


def create_log_key(settings: Settings) -> str:
    """Make the key that signs the log's checkpoints on first use; return its base64 public key."""
    return _create_trusted_key(settings, "log", "log", LOG_KEYS)


def load_log_signer(settings: Settings) -> Ed25519Signer:
    """The signer of the log's checkpoints and proofs; raises BadInput when there is no key file."""
    return _load_signer(settings, "log", "log")


def create_monitor_key(settings: Settings, monitor_id: str) -> str:
    """Make a monitor's key on first use and trust it for incidents; return its base64 public key."""
    return _create_trusted_key(settings, "monitor", monitor_id, MONITORS)


def _create_trusted_key(settings: Settings, kind: str, name: str, file: str) -> str:
    """Make a key on first use and trust it in ``file``; return its base64 public key."""
    key_id = f"{kind}/{name}"
    public = _create_key(settings, kind, name)
    trusted = read_trust_file(settings, file)
    if trusted.get(key_id) != public:
        if file == OPERATORS and has_secret(settings, ENROLLED_MARKER):
            raise BadInput(
                f"enrolled hosts would not obey a new key of `{key_id}`; restore the old one, "
                "or add a person with `sluicegate enrol operator NAME`"
            )
        content = json.dumps({**trusted, key_id: public}, indent=2, sort_keys=True)
        write_private(get_keys_dir(settings) / file, content.encode(), replace=True)
    return public


def read_trust_file(settings: Settings, file: str) -> dict[str, str]:
    """Return the base64 public keys in a trust file, by key id. A missing file counts as empty. Raises BadInput."""
    path = get_keys_dir(settings) / file
    if not has_secret(settings, file):
        return {}
    content = read_secret(settings, file, "run `sluicegate up` once")
    try:
        public_keys = json.loads(content)
    except ValueError:
        public_keys = None
    if not isinstance(public_keys, dict) or not all(isinstance(value, str) for value in public_keys.values()):
        raise BadInput(f"`{path}` is not a JSON object of key ids and public keys; restore it from a backup")
    return public_keys


def _load_verifiers(settings: Settings, file: str, *kinds: str) -> dict[str, Ed25519Verifier]:
    """Load verifiers by key id for these kinds of principal. Other kinds are ignored, even if they are in the file."""
    trusted = read_trust_file(settings, file).items()
    return {key_id: parse_public_key(text) for key_id, text in trusted if key_id.partition("/")[0] in kinds}


def check_trust(settings: Settings) -> None:
    """Raise BadInput if a list of trusted keys is missing or empty: steps would refuse correctly signed records."""
    if has_secret(settings, PENDING_RENEWAL):
        raise BadInput("a renewal of the keys was interrupted; run `sluicegate init` to finish it")
    for file in TRUST_FILES:
        if not read_trust_file(settings, file):
            raise BadInput(
                f"`{get_keys_dir(settings) / file}` is missing or empty; run `sluicegate init`, "
                "or on another host use a file of `sluicegate enrol`"
            )


def load_trusted_operators(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Return the verifiers of everyone whose commands count on this host, by key id.

    This includes oversight, which may only start and end audit epochs and revoke single jobs.
    """
    return _load_verifiers(settings, OPERATORS, "operator", OVERSIGHT)


def load_public_keys(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Return the verifiers that no policy names, by key id: those of operators, monitors, services and the log.

    Raises BadInput if the log's key is missing.
    """
    trusted = load_trusted_operators(settings) | load_trusted_monitors(settings) | load_trusted_services(settings)
    trusted |= _load_verifiers(settings, LOG_KEYS, "log")
    if LOG_KEY_ID not in trusted:
        raise BadInput(
            f"`{get_keys_dir(settings) / LOG_KEYS}` is missing; run `sluicegate init`, "
            "or use a file of `sluicegate enrol`; `sluicegate verify` also takes the log's public key with --key"
        )
    return trusted


def load_trusted_pools(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Return the verifiers of the worker pools that may ask for the keys of jobs, by key id."""
    return _load_verifiers(settings, POOLS, "pool")


def load_new_pool_keys(settings: Settings, known: Collection[str]) -> dict[str, Ed25519Verifier]:
    """Return the verifiers of pools that were added since a process loaded the ``known`` key ids. Raises BadInput.

    Keys that a renewal has changed are left out, because a renewal stops all running processes anyway.
    """
    pools = load_trusted_pools(settings)
    return {key_id: key for key_id, key in pools.items() if key_id not in known and not is_former_id(key_id)}


def load_trusted_gates(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Return the verifiers of the gates whose grants count, by key id. If there is none, no grant can be checked."""
    return _load_verifiers(settings, GATES, "gate")


def load_trusted_services(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Return the verifiers of the services and the worker pools, by key id."""
    return _load_verifiers(settings, GATES, *SIGNING_SERVICES) | load_trusted_pools(settings)


def load_trusted_monitors(settings: Settings) -> dict[str, Ed25519Verifier]:
    """Return the verifiers of the monitors whose incidents count on this host, by key id."""
    return _load_verifiers(settings, MONITORS, "monitor")
