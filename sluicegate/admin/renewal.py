"""Replace the keys that `sluicegate init` has made, so that stolen keys stop working and the log still verifies.

`sluicegate keys renew` takes three steps:

    plan_renewal            generates the new keys and saves them in one file, the plan
    install_planned_keys    replaces the key files with those of the plan
    finish_renewal          writes `KeysRenewed` to the log, signed with the former key, and deletes the plan

`prepare` runs the last two steps whenever a plan exists, so the next `init` or `up` finishes an interrupted renewal.
"""

from __future__ import annotations

import base64
import json
import time
import uuid
from collections.abc import Iterator
from contextlib import closing, nullcontext
from typing import TYPE_CHECKING, Final

import msgspec

from sluicegate.files.atomic import delete_file
from sluicegate.files.locks import try_lock
from sluicegate.infra import acls, admin
from sluicegate.infra.embedded import ensure_embedded
from sluicegate.infra.plan.check import is_self_managed
from sluicegate.schemas.codec import Codec, from_json
from sluicegate.schemas.errors import BadInput, LoginRefused
from sluicegate.schemas.events import KeysRenewed
from sluicegate.streams.contract.registry import get_registry
from sluicegate.streams.contract.topics import COMMANDS, to_kafka_name
from sluicegate.streams.control.members import ROOT_OPERATOR
from sluicegate.streams.control.scopes import EVERYTHING
from sluicegate.streams.kafka.client import RETRY_SEC, Publisher
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.identity import Ed25519Signer, derive_agent_secret
from sluicegate.streams.keys.logins import (
    ADMIN,
    AUDITOR_LOGIN,
    OPERATOR,
    SERVICES,
    delete_passwords,
    load_logins,
    resolve_login,
)
from sluicegate.streams.keys.randomness import generate_key
from sluicegate.streams.keys.renewals import build_former_id, count_listed_renewals, is_former_id
from sluicegate.streams.keys.tls import AUDIT_TOKEN
from sluicegate.streams.process.deadline import Deadline

if TYPE_CHECKING:
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings

LOGIN_SEC_MAX: Final = 10.0
"""How long Kafka may take until a new password works."""


class RenewalPlan(msgspec.Struct):
    """The changes of one renewal, saved before any of them is made.

    ``files`` replace the files of the same names in the keys folder. ``deleted`` files are removed, and `prepare`
    creates them again. ``logins`` get new passwords; they are named without the tenant.
    """

    number: int
    reason: str | None
    former_operator_key: bytes
    files: dict[str, bytes]
    deleted: list[str]
    logins: list[str]


def plan_renewal(settings: Settings, reason: str | None, *, overrule: bool = False) -> None:
    """Generate new keys and save them as a plan, without using them. Does nothing if a plan already exists.

    Raises BadInput on an enrolled host, while a process runs in the run folder, if a key file is missing, and as
    `check_keys_are_current` does.
    """
    settings.refuse_if_enrolled("renew the tenant's keys")
    settings.check_format()
    if keys.has_secret(settings, keys.PENDING_RENEWAL):
        return
    for path in sorted((settings.run_dir / "run").glob("*.lock")):
        with path.open("rb") as lock:
            if not try_lock(lock):
                raise BadInput(
                    f"`{path.stem}` is still running with the current keys; stop all processes, then run this again"
                )
    former_key = base64.b64decode(keys.read_secret(settings, f"operator.{OPERATOR}.key", "restore it from a backup"))
    # If the log has a renewal that this folder lacks, ours would replace it and invalidate all that was signed since.
    with ensure_embedded(settings) if settings.embedded else nullcontext():
        check_keys_are_current(settings, overrule=overrule)
    number = count_listed_renewals(keys.read_trust_file(settings, keys.OPERATORS)) + 1
    folder, files = keys.get_keys_dir(settings), dict(_renew_signing_keys(settings, number))
    for name, former in (
        (keys.MASTER, keys.load_master(settings)),
        (keys.AUDIT_MASTER, keys.load_audit_master(settings)),
    ):
        files[name] = generate_key()
        files[f"{name}{keys.FORMER_SUFFIX}"] = b"".join([*keys.load_former_masters(settings, name), former])
    for path in folder.glob("agent.*.key"):
        if not path.read_bytes().startswith(keys.ED25519_PREFIX.encode()):
            agent_id = path.stem.removeprefix("agent.")
            files[path.name] = base64.b64encode(derive_agent_secret(files[keys.MASTER], agent_id))
    deleted = [AUDIT_TOKEN, *(path.name for path in folder.glob("*.tls"))]
    plan = RenewalPlan(
        number, reason, former_key, files, deleted, _list_logins(settings) if is_self_managed(settings) else []
    )
    keys.write_private(folder / keys.PENDING_RENEWAL, msgspec.json.encode(plan))


def check_keys_are_current(settings: Settings, state: ControlState | None = None, *, overrule: bool = False) -> None:
    """Raise BadInput unless the run folder's keys have been through the same renewals as the log.

    Without ``state`` the log is read, if possible as `admin`, whose password no renewal changes. With ``overrule``,
    the log may have a renewal that the folder lacks. Only a person can tell whether a thief made that renewal, or the
    folder was restored from an older backup.
    """
    from sluicegate.clients.operator import read_control_state

    state = state or read_control_state(settings, ADMIN if is_self_managed(settings) else AUDITOR_LOGIN)
    if state.has_newer_keys and not overrule:
        raise BadInput(
            f"the log has a renewal of the keys that `{settings.run_dir}` lacks; restore a backup from after the "
            "renewal into an empty run folder. If none of your operators renewed the keys, the keys were stolen: run "
            "`sluicegate keys renew --overrule`"
        )
    if count_listed_renewals(keys.read_trust_file(settings, keys.OPERATORS)) > len(state.renewals_ms):
        raise BadInput(
            f"Kafka's data lacks the last renewal of the keys in `{settings.run_dir}`; restore newer Kafka data, or "
            "restore a backup from before that renewal and run `sluicegate keys renew` again"
        )


def _renew_signing_keys(settings: Settings, number: int) -> Iterator[tuple[str, bytes]]:
    """Yield the new private key files and trust lists. A key whose private file is on another host is kept."""
    for file in (*keys.TRUST_FILES, keys.LOG_KEYS):
        trusted = keys.read_trust_file(settings, file)
        for key_id in [key_id for key_id in trusted if not is_former_id(key_id)]:
            name, seed = f"{key_id.replace('/', '.', 1)}.key", generate_key()
            if keys.has_secret(settings, name) or file == keys.LOG_KEYS:
                trusted[build_former_id(key_id, number)] = trusted[key_id]
                trusted[key_id] = base64.b64encode(Ed25519Signer(key_id, seed).public()).decode()
                yield name, base64.b64encode(seed)
        yield file, json.dumps(trusted, indent=2, sort_keys=True).encode()


def _list_logins(settings: Settings) -> list[str]:
    """Return the tenant's own logins, without those of enrolled hosts, which are removed."""
    prefix = to_kafka_name(settings.tenant, "")
    logins = (login.removeprefix(prefix) for login in load_logins(settings.logins_path) if login.startswith(prefix))
    return [one for one in logins if "@" not in one and (one in SERVICES or one.startswith((acls.AGENT, acls.WORKER)))]


def list_kept_keys(settings: Settings) -> list[str]:
    """Return the files of private keys that the policy names, and that a renewal therefore leaves alone."""
    folder, prefix = keys.get_keys_dir(settings), keys.ED25519_PREFIX.encode()
    agents = [path for path in folder.glob("agent.*.key") if path.read_bytes().startswith(prefix)]
    return sorted(path.name for path in (*folder.glob("person.*.key"), *folder.glob("model.*.key"), *agents))


def install_planned_keys(settings: Settings) -> RenewalPlan | None:
    """Put the files of a planned renewal in place, and return its plan; None if there is none. Raises BadInput."""
    if not keys.has_secret(settings, keys.PENDING_RENEWAL):
        return None
    folder = keys.get_keys_dir(settings)
    try:
        plan = from_json(keys.read_secret(settings, keys.PENDING_RENEWAL, "restore the run folder"), RenewalPlan)
    except msgspec.DecodeError:
        raise BadInput(f"`{folder / keys.PENDING_RENEWAL}` is damaged; restore the keys from a backup") from None
    for name, content in plan.files.items():
        keys.write_private(folder / name, content)
    for name in plan.deleted:
        delete_file(folder / name, missing_ok=True)
    for path in (settings.run_dir / "web" / "sessions.key", *(settings.run_dir / "web" / "links").glob("*")):
        delete_file(path, missing_ok=True)  # everybody logs in to the web UI again
    if plan.logins:
        delete_passwords(settings, [resolve_login(settings, login) for login in plan.logins])
    return plan


def finish_renewal(settings: Settings, plan: RenewalPlan) -> None:
    """Write `KeysRenewed` unless the log already has it, and delete the plan. The new files must be in place.

    Kafka must run. Raises BadInput, Unavailable.
    """
    from sluicegate.clients.operator import read_control_state

    if plan.logins:
        admin.ensure_users(settings, plan.logins)  # also those that the policy no longer names
    deadline = Deadline(LOGIN_SEC_MAX)
    while True:
        try:
            if len(read_control_state(settings).renewals_ms) < plan.number:
                _record(settings, plan)
            break
        except LoginRefused:
            if deadline.has_passed:
                raise
            time.sleep(RETRY_SEC)
    if len(read_control_state(settings).renewals_ms) < plan.number:
        raise BadInput(
            "the log refuses the renewal: this run folder does not have the log's current keys; restore the newest "
            "backup"
        )
    delete_file(keys.get_keys_dir(settings) / keys.PENDING_RENEWAL)


def _record(settings: Settings, plan: RenewalPlan) -> None:
    event = KeysRenewed(
        command_id=f"command-{uuid.uuid4().hex}",
        number=plan.number,
        operator_key=keys.read_trust_file(settings, keys.OPERATORS)[ROOT_OPERATOR],
        reason=plan.reason,
        by=ROOT_OPERATOR,
    )
    signer, codec = Ed25519Signer(ROOT_OPERATOR, plan.former_operator_key), Codec(get_registry(settings.registry_url))
    with closing(Publisher(settings, OPERATOR)) as publisher:
        publisher.publish_signed(signer, codec, COMMANDS, EVERYTHING.encode(), event, event.command_id)
