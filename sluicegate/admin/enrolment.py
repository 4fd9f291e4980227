"""What goes into the file of an enrolled host. Each role gets what its work needs, and no more."""

from __future__ import annotations

import base64
import re
import secrets
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

import yaml

from sluicegate.infra import admin
from sluicegate.infra.plan.check import administered
from sluicegate.infra.plan.render import as_removal
from sluicegate.infra.plan.wanted import members_plan
from sluicegate.processors.run import DRAWS, KNOWS_AGENTS, KNOWS_NAMES
from sluicegate.processors.turn.control import GRANTS, Control
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.files.names import NAME, PERSON
from sluicegate.schemas.ids import AGENT_POOL
from sluicegate.streams.contract.step_settings import StepSettings
from sluicegate.streams.control.state import ControlState
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.enrolment import KAFKA_CA, OWN_KEY, SALTS, member_login
from sluicegate.streams.keys.identity import Ed25519Signer, agent_secret
from sluicegate.streams.keys.logins import (
    OPERATOR,
    forget_logins,
    load_logins,
    login_of,
    new_password,
    revoked_logins,
    save_logins,
)
from sluicegate.streams.keys.members import SIGNS_FOR, Member, consent_message
from sluicegate.streams.log.reading import log_topics
from sluicegate.streams.settings import Settings

NAME_CHARS_MAX: Final = 64
EVERYBODY: Final = tuple(SIGNS_FOR)
AUDITORS: Final = ("web", "operator")
"""The roles that ask the audit service."""
FILES: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(keys.TRUST_FILES, EVERYBODY),
    keys.MASTER: KNOWS_AGENTS,
    keys.AUDIT_MASTER: (*DRAWS, "oversight"),
    "keys.crt": EVERYBODY,
    "keys.tls": ("keys",),
    "audit.crt": AUDITORS,
    "audit.tls": ("projector",),
    "audit.token": (*AUDITORS, "projector"),
}
"""Files of the run folder's `keys`, and the roles that get them."""
SETTINGS: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("tenant", "security_protocol", "sasl_mechanism", "partitions", "registry_url"), EVERYBODY),
    **dict.fromkeys(("control_age_ms_max", "commit_interval_ms", *StepSettings.__struct_fields__), EVERYBODY),
    "keys_url": EVERYBODY,
    "keys_kms": ("keys",),
    "audit_url": AUDITORS,
    "handlers_max": ("worker",),
    "audit_epoch_sec": ("oversight",),
    **dict.fromkeys(("clickhouse_dsn", "clickhouse_cluster", "clickhouse_retention_days"), ("projector",)),
    "archive_every_sec": ("projector",),
    "web_url": ("web", "notify"),
    "web_retention_days": ("web",),
}
"""Settings, and the roles that get them. Folders, and the addresses to listen on, are each host's own."""
HEADER: Final = "# Made by `sluicegate enrol`. It holds secrets: keep its mode at 0600, or 0440 in Kubernetes.\n"


class Draft(NamedTuple):
    """An enrolment that nobody knows of yet: its file, the fields of `MemberEnrolled`, and notes for the operator."""

    document: dict[str, Any]
    event: dict[str, Any]
    login: str
    notes: list[str]


def with_all_pools(settings: Settings) -> Settings:
    """The settings with each pool that has a topic of grants."""
    pools = tuple(topic.removeprefix(GRANTS) for topic in log_topics(settings) if topic.startswith(GRANTS))
    return settings.model_copy(update={"pools": pools})


def drafted(settings: Settings, state: ControlState, role: str, name: str, subject: str) -> Draft:
    """A new key and password for a host. Raises BadInput for a name in use, an unknown subject or a missing file."""
    control, pools = Control(state, settings.tenant, None, {}), list(settings.pools)
    _check(control, pools, role, name, subject)
    if any((each.role, each.name) == (role, name) for each in revoked_logins(settings, state.members).values()):
        # Afterwards that command would end the new host, and leave the old login.
        raise BadInput(f"the revoked `{name}` still has its Kafka login; run `sluicegate revoke {role} {name}` first")
    # The digits make a new login, too: open connections of a revoked one must not get their rights back.
    member_id, seed = f"{re.sub('[^A-Za-z0-9]', '-', name)}-{secrets.token_hex(3)}", secrets.token_bytes(keys.KEY_BYTES)
    public = base64.b64encode(Ed25519Signer("", seed).public()).decode()
    files, notes = {OWN_KEY: base64.b64encode(seed), **_files(settings, role, subject)}, []
    consent = _consent(settings, control, subject, public) if role == "reviewer" else b""
    if role == "reviewer" and not consent:
        del files[OWN_KEY]
        notes.append(f"{subject} keeps their own key, so the file has none: put it in `keys` of their run folder")
    if role == "web" and not control.policy.page(member_id, name).model_fields_set:
        entry = f"pages: {{ {member_id}: {{ people: all }} }}"
        notes.append(f"nobody can log in yet: add `{entry}` to reviewers.yaml and publish it; see docs/login.md")
    if settings.embedded:
        notes.append("the embedded Kafka listens on this machine only; for other hosts set `bootstrap` to your own")
    who = {"role": role, "name": name, "subject": subject, "member_id": member_id}
    wanted = {setting for setting, roles in SETTINGS.items() if role in roles}
    encoded = {file: base64.b64encode(content).decode() for file, content in files.items()}
    document = {
        "bootstrap": settings.servers,
        "pools": pools,
        **settings.model_dump(mode="json", include=wanted, exclude_defaults=True),
        "enrolment": {**who, "password": new_password(), "files": encoded},
    }
    login = member_login(role, subject, member_id)
    return Draft(document, {**who, "public_key": public, "consent": consent}, login, notes)


def _check(control: Control, pools: list[str], role: str, name: str, subject: str) -> None:
    if len(name) > NAME_CHARS_MAX or not re.fullmatch(PERSON if role in ("reviewer", "operator") else NAME, name):
        raise BadInput(f"`{name}` is not a valid name; use at most {NAME_CHARS_MAX} letters, digits, `.`, `_` and `-`")
    if not control.ready:
        raise BadInput("no policy is active; run `sluicegate init` first")
    if control.state.member_id(role, name) is not None:
        raise BadInput(f"the {role} `{name}` is enrolled; choose another name, or `sluicegate revoke {role} {name}`")
    if role == "operator" and name == OPERATOR:
        raise BadInput(f"`{OPERATOR}` is the operator of this host; use the name of the person")
    known = {
        "agent": [agent for agent in control.policy.agents if re.fullmatch(NAME, agent)],
        "reviewer": list(control.policy.reviewers),
        "worker": [pool for pool in pools if pool != AGENT_POOL],
    }.get(role)
    if known is None and subject != (name if role == "operator" else ""):
        raise BadInput(f"only agents, reviewers and workers act for somebody; leave out `--for {subject}`")
    if known is not None and subject not in known:
        kind = "pool" if role == "worker" else role
        raise BadInput(
            f"there is no {kind} `{subject}`; add it to the policy and run `sluicegate init`, "
            f"or name another with --for: {', '.join(known[:20])}"
        )


def _files(settings: Settings, role: str, subject: str) -> dict[str, bytes]:
    found = {file: keys.secret(settings, file, "run `sluicegate init`") for file in FILES if role in FILES[file]}
    if role in ("agent", "door"):
        # A job that is sent again through another host must get the same hash. No agent's id has a blank.
        salts = agent_secret(keys.load_master(settings), "salts of members")
        found[SALTS] = salts if role == "door" else agent_secret(salts, subject)
    if role in KNOWS_NAMES:
        found[keys.NAMES_KEY] = keys.load_names_key(settings)
    for file in (keys.OIDC_SECRET, keys.OIDC_CA) if role == "web" else ():
        if keys.has_secret(settings, file):
            found[file] = keys.secret(settings, file, "see docs/login.md")
    if settings.ssl_ca_location:
        try:
            found[KAFKA_CA] = Path(settings.ssl_ca_location).read_bytes()
        except OSError as error:
            raise BadInput(f"`{settings.ssl_ca_location}` cannot be read ({error.strerror}); name a PEM file") from None
    return found


def _consent(settings: Settings, control: Control, person: str, public: str) -> bytes:
    """The person's consent to a new key; empty unless the key that the policy names is in the run folder."""
    known, message = control.key(f"person/{person}"), consent_message(settings.tenant, public)
    if known is None or not keys.has_secret(settings, f"person.{person}.key"):
        return b""
    signature = keys.person_signer(settings, person).sign(message)
    return signature if known.verify(message, signature) else b""


def write(new: Draft, path: Path) -> None:
    """Write the file with mode 0600. Raises BadInput if it exists or cannot be written."""
    content = HEADER + yaml.safe_dump(new.document, sort_keys=False)
    try:
        written = keys.write_private(path, content.encode(), replace=False)
    except OSError as error:
        raise BadInput(f"`{path}` cannot be written ({error.strerror}); name another file with --out") from None
    if not written:
        raise BadInput(f"`{path}` exists; delete it, or name another file with --out")


def add_login(settings: Settings, new: Draft) -> bool:
    """Remember the host's login, so that `init` and `kafka plan` keep its rights up to date; whether Kafka has it."""
    keys.write_private(keys.keys_dir(settings) / keys.HANDED_OUT, b"")
    fresh = {login_of(settings, new.login): new.document["enrolment"]["password"]}
    save_logins(settings.logins_path, load_logins(settings.logins_path) | fresh)
    if ours := administered(settings):
        admin.ensure_members(settings, [new.login])
    return ours


def remove_login(settings: Settings, member_id: str, member: Member) -> str:
    """Forget a host's login and delete it in Kafka. Without the right to, returns the script that does it."""
    user = member_login(member.role, member.subject, member_id)
    login = login_of(settings, user)
    forget_logins(settings, [login])
    if not administered(settings):
        return as_removal(members_plan(with_all_pools(settings), [user]))
    admin.remove_logins(settings, [login])
    return ""
