"""Build the *enrolment file* with which another host joins the tenant in one role.

For example, `sluicegate enrol gate gate-1` writes `gate-1.yaml`. The file has the host's own Kafka password and signing
key, and the settings and key files of the role `gate`.

Each role gets only what its work needs, which limits the harm of a stolen file. For example, only a projector gets the
key that signs the log. `ROLES_BY_FILE` and `ROLES_BY_SETTING` say which role gets what.
"""

from __future__ import annotations

import base64
import re
import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import yaml

from sluicegate.files.names import NAME, PERSON
from sluicegate.infra import admin
from sluicegate.infra.plan.check import is_self_managed
from sluicegate.infra.plan.desired import plan_members
from sluicegate.infra.plan.render import render_removal_script
from sluicegate.processors.base.control import Control
from sluicegate.processors.run import AGENT_MASTER_HOLDERS, DRAWS, NAMES_KEY_HOLDERS
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.log_format import (
    get_format_stamp,
)
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.contract.topics import GRANTS_PREFIX
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.enrolment import KAFKA_CA, MEMBER_KEY, SALTS, build_member_login
from sluicegate.streams.keys.identity import Ed25519Signer, derive_agent_secret
from sluicegate.streams.keys.logins import (
    OPERATOR,
    add_passwords,
    delete_passwords,
    find_revoked_logins,
    generate_password,
    resolve_login,
)
from sluicegate.streams.keys.members import PRINCIPALS_BY_ROLE, TICKETS, Member, build_consent_message
from sluicegate.streams.keys.randomness import generate_key
from sluicegate.streams.log.reading import list_log_topics
from sluicegate.streams.settings import Settings

NAME_CHARS_MAX: Final = 64
ALL_ROLES: Final = tuple(PRINCIPALS_BY_ROLE)
AUDIT_CLIENT_ROLES: Final = ("web", "operator")
"""The roles that query the audit service."""
ROLES_BY_FILE: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys((*keys.TRUST_FILES, keys.LOG_KEYS), ALL_ROLES),
    keys.LOG_KEY_FILE: ("projector",),
    keys.MASTER: AGENT_MASTER_HOLDERS,
    keys.AUDIT_MASTER: (*DRAWS, "oversight"),
    "keys.crt": ALL_ROLES,
    "keys.tls": ("keys",),
    "audit.crt": (*AUDIT_CLIENT_ROLES, "projector"),
    "audit.tls": ("projector",),
    "audit.token": (*AUDIT_CLIENT_ROLES, "projector"),
}
"""Files of the run folder's `keys`, and the roles that get them."""
ROLES_BY_SETTING: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("tenant", "security_protocol", "sasl_mechanism", "partitions", "registry_url"), ALL_ROLES),
    **dict.fromkeys(("control_age_ms_max", "commit_interval_ms", *StepSettings.__struct_fields__), ALL_ROLES),
    **dict.fromkeys(("keys_url", "standby_state"), ALL_ROLES),
    **dict.fromkeys(("keys_dsn", "keys_kms"), ("keys",)),
    "content_retention_days": ("keys", "operator", "auditor"),
    "audit_url": AUDIT_CLIENT_ROLES,
    "handlers_max": ("worker",),
    "audit_epoch_sec": ("oversight",),
    **dict.fromkeys(("clickhouse_dsn", "clickhouse_cluster"), ("projector",)),
    "clickhouse_retention_days": ("projector", "operator"),
    **dict.fromkeys(("archive_every_sec", "witness_url"), ("projector",)),
    "api_url": ("api", "operator"),
    "agent_bytes_per_sec_max": ("api",),
    "web_url": ("web", "notify", "api"),
    **dict.fromkeys(("web_indexes_jobs", "web_retention_days"), ("web",)),
}
"""Settings, and the roles that get them. Each host chooses its own folders and the addresses that it listens on."""
HEADER: Final = "# Made by `sluicegate enrol`. It holds secrets: keep its mode at 0600, or 0440 in Kubernetes.\n"


class PendingEnrolment(NamedTuple):
    """An enrolment that is not recorded yet: its file, the fields of `MemberEnrolled`, and notes for the operator."""

    document: dict[str, Any]
    event: dict[str, Any]
    login: str
    notes: list[str]


def add_existing_pools(settings: Settings) -> Settings:
    """Return a copy of the settings that lists every pool that has a grants topic in Kafka."""
    pools = tuple(
        topic.removeprefix(GRANTS_PREFIX) for topic in list_log_topics(settings) if topic.startswith(GRANTS_PREFIX)
    )
    return settings.model_copy(update={"pools": pools})


def build_enrolment(settings: Settings, state: ControlState, role: str, name: str, subject: str) -> PendingEnrolment:
    """Create a host's key and password. Raises BadInput for a name in use, an unknown subject or a missing file."""
    control, pools = Control(state, settings.tenant, None, {}), list(settings.pools)
    _check_enrolment(control, pools, role, name, subject)
    revoked_with_login = find_revoked_logins(settings, state.members).values()
    if any((member.role, member.name) == (role, name) for member in revoked_with_login):
        # After this enrolment, `sluicegate revoke` would revoke the new host and leave the old login.
        raise BadInput(f"the revoked `{name}` still has its Kafka login; run `sluicegate revoke {role} {name}` first")
    # The random suffix gives a new login, too: open connections of a revoked host must not get their rights back.
    member_id = f"{re.sub('[^A-Za-z0-9]', '-', name)}-{secrets.token_hex(3)}"
    seed = generate_key()
    public_key = base64.b64encode(Ed25519Signer("", seed).public()).decode()
    files = {MEMBER_KEY: base64.b64encode(seed), **_collect_key_files(settings, role, subject)}
    notes: list[str] = []
    kind = {"reviewer": "person", "model": "model"}.get(role)
    consent = _sign_consent(settings, control, kind, subject, public_key) if kind else b""
    if kind and not consent:
        del files[MEMBER_KEY]
        notes.append(f"{subject} keeps their own key, so the file has none: put it in `keys` of their run folder")
    if role == "auditor":
        del files[MEMBER_KEY]  # an auditor signs nothing
    if role == "web" and not control.policy.get_web_entry(member_id, name).model_fields_set:
        entry = f"pages: {{ {member_id}: {{ people: all }} }}"
        notes.append(
            f"nobody can log in yet: add `{entry}` to reviewers.yaml and publish it; see docs/operations/login.md"
        )
    if role == TICKETS and not control.policy.get_ticket_entry(member_id, name).people:
        entry = f"ticket_systems: {{ {member_id}: {{ people: [NAME] }} }}"
        notes.append(
            f"the ticket system cannot act for any reviewer yet: add `{entry}` to reviewers.yaml and publish it"
        )
    if settings.embedded:
        notes.append("the embedded Kafka listens on this machine only; for other hosts set `bootstrap` to your own")
    identity = {"role": role, "name": name, "subject": subject, "member_id": member_id}
    setting_names = {setting for setting, roles in ROLES_BY_SETTING.items() if role in roles}
    encoded = {file: base64.b64encode(content).decode() for file, content in files.items()}
    document = {
        "bootstrap": settings.servers,
        "pools": pools,
        **settings.model_dump(mode="json", include=setting_names, exclude_defaults=True),
        "enrolment": {
            **identity,
            "log_format": get_format_stamp().decode(),
            "password": generate_password(),
            "files": encoded,
        },
    }
    login = build_member_login(role, subject, member_id)
    return PendingEnrolment(document, {**identity, "public_key": public_key, "consent": consent}, login, notes)


def _check_enrolment(control: Control, pools: list[str], role: str, name: str, subject: str) -> None:
    name_pattern = PERSON if role in ("reviewer", "model", "operator", "auditor") else NAME
    if len(name) > NAME_CHARS_MAX or not re.fullmatch(name_pattern, name):
        raise BadInput(f"`{name}` is not a valid name; use at most {NAME_CHARS_MAX} letters, digits, `.`, `_` and `-`")
    if not control.is_ready:
        raise BadInput("no policy is active; run `sluicegate init` first")
    if control.state.find_member_id(role, name) is not None:
        raise BadInput(f"the {role} `{name}` is enrolled; choose another name, or `sluicegate revoke {role} {name}`")
    if role == "operator" and name == OPERATOR:
        raise BadInput(f"`{OPERATOR}` is the operator of this host; use the name of the person")
    valid_subjects = {
        "agent": [agent for agent in control.policy.agents if re.fullmatch(NAME, agent)],
        "reviewer": list(control.policy.reviewers),
        "model": [model.id for model in control.policy.desk.models.values() if model.public_key],
        "worker": [pool for pool in pools if pool != AGENT_POOL],
    }.get(role)
    if valid_subjects is None and subject != (name if role == "operator" else ""):
        raise BadInput(f"only agents, reviewers, models and workers act for somebody; leave out `--for {subject}`")
    if valid_subjects is not None and subject not in valid_subjects:
        kind = "pool" if role == "worker" else role
        raise BadInput(
            f"there is no {kind} `{subject}`; add it to the policy and run `sluicegate init`, "
            f"or name another with --for: {', '.join(valid_subjects[:20])}"
        )


def _collect_key_files(settings: Settings, role: str, subject: str) -> dict[str, bytes]:
    files = {
        file: keys.read_secret(settings, file, "run `sluicegate init`")
        for file in ROLES_BY_FILE
        if role in ROLES_BY_FILE[file]
    }
    for file in (keys.MASTER, keys.AUDIT_MASTER):
        if file in files and (former := keys.load_former_masters(settings, file)):
            files[f"{file}{keys.FORMER_SUFFIX}"] = b"".join(former)
    if role in ("agent", "api"):
        # A job that is sent again must get the same hash, even through another host or after a renewal of the keys.
        # The salts are therefore derived from the first master key. Their label has spaces, so it is no agent's id.
        first_master = [*keys.load_former_masters(settings, keys.MASTER), keys.load_master(settings)][0]
        salts = derive_agent_secret(first_master, "salts of members")
        files[SALTS] = salts if role == "api" else derive_agent_secret(salts, subject)
    if role in NAMES_KEY_HOLDERS:
        files[keys.NAMES_KEY] = keys.load_names_key(settings)
    for file in {"web": (keys.OIDC_SECRET, keys.OIDC_CA), "api": (keys.OIDC_CA,)}.get(role, ()):
        if keys.has_secret(settings, file):
            files[file] = keys.read_secret(settings, file, "see docs/operations/login.md")
    if settings.ssl_ca_location:
        try:
            files[KAFKA_CA] = Path(settings.ssl_ca_location).read_bytes()
        except OSError as error:
            raise BadInput(f"`{settings.ssl_ca_location}` cannot be read ({error.strerror}); name a PEM file") from None
    return files


def _sign_consent(settings: Settings, control: Control, kind: str, name: str, public_key: str) -> bytes:
    """Sign a person's or a model's consent to a new key; empty if the key that the policy names is not here."""
    policy_key, message = control.get_verifier(f"{kind}/{name}"), build_consent_message(settings.tenant, public_key)
    if policy_key is None or not keys.has_secret(settings, f"{kind}.{name}.key"):
        return b""
    load_signer = keys.load_person_signer if kind == "person" else keys.load_model_signer
    signature = load_signer(settings, name).sign(message)
    return signature if policy_key.verify(message, signature) else b""


def write_enrolment(enrolment: PendingEnrolment, path: Path) -> None:
    """Write the file with mode 0600. Raises BadInput if it exists or cannot be written."""
    content = HEADER + yaml.safe_dump(enrolment.document, sort_keys=False)
    try:
        written = keys.write_private(path, content.encode(), replace=False)
    except OSError as error:
        raise BadInput(f"`{path}` cannot be written ({error.strerror}); name another file with --out") from None
    if not written:
        raise BadInput(f"`{path}` exists; delete it, or name another file with --out")


def add_login(settings: Settings, enrolment: PendingEnrolment) -> bool:
    """Save the host's login, so that `init` and `kafka plan` maintain its ACLs. Return whether Kafka has it now."""
    keys.write_private(keys.get_keys_dir(settings) / keys.ENROLLED_MARKER, b"")
    new_login = {resolve_login(settings, enrolment.login): enrolment.document["enrolment"]["password"]}
    add_passwords(settings, new_login)
    if self_managed := is_self_managed(settings):
        admin.ensure_members(settings, [enrolment.login])
    return self_managed


def remove_login(settings: Settings, member_id: str, member: Member) -> str:
    """Delete a host's login here and in Kafka. Without admin rights, return a script that deletes it in Kafka."""
    user = build_member_login(member.role, member.subject, member_id)
    login = resolve_login(settings, user)
    delete_passwords(settings, [login])
    if not is_self_managed(settings):
        return render_removal_script(plan_members(add_existing_pools(settings), [user]))
    admin.remove_logins(settings, [login])
    return ""
