"""Prepare a tenant, so that its services can start. `sluicegate up`, `sluicegate init`, the demo and tests use this.

`prepare` is the entry point. It can be called again at any time, because it creates only what is missing. It:

- creates the keys in the run folder;
- starts the embedded Kafka, if no other is configured;
- creates the topics, logins and rights, or only checks them if Sluicegate has no admin login;
- pauses the tenant if its log has lost records;
- publishes the policy folder or keeps the active policy, as `choose_policy_source` decides.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Collection
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from sluicegate.admin.active_policy import to_bundle
from sluicegate.admin.agent_logins import create_agent_keys, list_login_agents, list_planned_agents
from sluicegate.admin.folder_cache import remember_folder
from sluicegate.admin.folder_sync import FolderSync, add_public_keys, get_pending_proposal, list_differing_files
from sluicegate.admin.observe_mode import find_observed_files, warn_of_observe_mode
from sluicegate.admin.reporter import LOG_REPORTER, Reporter
from sluicegate.admin.sign_off import check_signers
from sluicegate.infra.plan.desired import Plan, plan_members, plan_tenant
from sluicegate.policies.parsing.faults import PolicyFaults, PolicyUnreadable
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, parse_documents, read_folder
from sluicegate.schemas.errors import BadInput, LoginRefused, SluicegateError
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW
from sluicegate.schemas.versions import DETECTOR_VERSION, LOGIC_VERSION
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.control.scopes import EVERYTHING, Loss
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.logins import (
    ADMIN,
    AUDITOR_LOGIN,
    OPERATOR,
    delete_passwords,
    find_revoked_logins,
    list_member_logins,
    list_valid_member_logins,
    resolve_login,
)
from sluicegate.streams.keys.tls import make_service_secrets
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.renewal import RenewalPlan
    from sluicegate.infra.broker import EmbeddedBroker
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings


GIT_SEC_MAX: Final = 5.0
RUN_DIR_BYTES_MAX: Final = 440
"""SQLite resolves links and accepts paths of up to 504 bytes; the rest is for our names in the run folder."""
MONITOR: Final = "monitor"


class ActivationResult(msgspec.Struct, frozen=True):
    """The policy after `prepare`. ``command_id`` is None when nothing had to change."""

    command_id: str | None
    snapshot: str
    """The name of the active snapshot: the earlier one while a sign-off is missing."""
    awaiting: str | None = None
    """The snapshot that people must sign off before it becomes active."""
    previous: str | None = None
    difference: list[str] = []
    """How the activated or proposed snapshot differs from ``previous``."""


class PreparedTenant(msgspec.Struct, frozen=True):
    """A prepared tenant. ``settings`` name every pool of its policy; ``broker`` is None when Kafka is not embedded."""

    settings: Settings
    broker: EmbeddedBroker | None
    bundle: Bundle
    policy: CompiledPolicy
    activated: ActivationResult
    loss: Loss | None = None
    """The latest report that the log has lost records."""


def prepare(
    settings: Settings,
    folder: Path,
    operator: str = OPERATOR,
    *,
    prefer: PolicySource | None = None,
    out: Reporter = LOG_REPORTER,
) -> PreparedTenant:
    """Create keys, broker, topics, logins and access control lists; then publish the folder if it has changed.

    If the active policy has changed too, the user is asked through ``out``; without a terminal, BadInput is raised.
    ``prefer`` answers that question in advance. With `active`, the folder is needed only if no policy is active.
    Otherwise an invalid folder raises PolicyFaults before anything is started. Also raises Unavailable or TopicDrift.
    """
    from sluicegate.admin.ownership import check_owns_tenant
    from sluicegate.admin.renewal import install_planned_keys
    from sluicegate.infra.plan.check import is_self_managed

    check_run_dir(settings)
    check_owns_tenant(settings)
    renewal = install_planned_keys(settings)
    _make_keys(settings, operator)
    try:
        folder_bundle = read_bundle(settings, folder, make_keys=True)
    except (PolicyFaults, PolicyUnreadable):
        if prefer != "active":
            raise
        folder_bundle = None
    # Without an admin, the folder's pools and agents need not exist if another policy stays active.
    required_bundle = folder_bundle if prefer != "active" or is_self_managed(settings) else None
    with_pools, agents = settings, tuple[str, ...]()
    if required_bundle is not None:
        policy = compile_bundle(required_bundle)
        with_pools, agents = _make_policy_keys(settings, policy), list_login_agents(settings, policy)
    with out.show_progress(lambda: "waiting for Kafka and its topics"):
        broker = start_broker(with_pools, agents, out)
    try:
        state = _load_state(with_pools, renewal, operator, out)
        if state.active is None:
            folder_bundle = folder_bundle or read_bundle(settings, folder)  # raises the error that was suppressed above
        sync = None if folder_bundle is None else FolderSync(settings, state, folder, folder_bundle)
        active = None if state.active is None else to_bundle(state.active)
        publishes = sync is not None and (active is None or (prefer or choose_policy_source(out, sync)) == "folder")
        bundle = folder_bundle if publishes else active
        assert bundle is not None
        policy = compile_bundle(bundle)
        if required_bundle is None or required_bundle.documents != bundle.documents:
            with_pools = _make_policy_keys(with_pools, policy)
            provision_tenant(with_pools, list_login_agents(settings, policy), out)
        _update_members(with_pools, state, out)
        unchanged = None if publishes else _keep_proposal(out, settings, state)
        activated = unchanged or activate_if_new(with_pools, state, bundle, folder, operator)
        if sync is not None and publishes:
            sync.record_published(adopt=True)
        elif sync is not None:
            sync.record_kept()
        in_force = active if activated.awaiting and active is not None else bundle
        same_modes = folder_bundle is not None and _observe_same_files(folder_bundle, in_force)
        warn_of_observe_mode(out, settings, in_force, folder if same_modes else None)
    except BaseException:
        if broker is not None:
            broker.stop()
        raise
    return PreparedTenant(with_pools, broker, bundle, policy, activated, state.loss)


def _check_for_lost_records(settings: Settings) -> None:
    """Pause the tenant if any copy is ahead of the log. Call this before a service can make the log grow again."""
    from sluicegate.streams.log.reading import check_not_renumbered
    from sluicegate.streams.losses.check import pause_if_ahead
    from sluicegate.streams.losses.copies import find_copies
    from sluicegate.streams.losses.step_states import STEPS, find_step_states

    states = [copy for step in STEPS for copy in find_step_states(settings, step)]
    if settings.embedded:  # `start_broker` has checked any other Kafka
        check_not_renumbered(settings, AUDITOR_LOGIN)
    pause_if_ahead(settings, AUDITOR_LOGIN, [*find_copies(settings), *states])
    if settings.clickhouse_dsn:
        from sluicegate.processors.clickhouse.process import check_server
        from sluicegate.processors.clickhouse.store import AuditStore, get_database_name

        with (
            suppress(SluicegateError),  # the projector checks again, and reports what is wrong with ClickHouse
            closing(AuditStore(settings.clickhouse_dsn, get_database_name(settings.tenant))) as store,
            store.explain_failures(),
        ):
            check_server(settings, store)


def _observe_same_files(one: Bundle, other: Bundle) -> bool:
    return find_observed_files(one.documents) == find_observed_files(other.documents)


def _load_state(settings: Settings, renewal: RenewalPlan | None, operator: str, out: Reporter) -> ControlState:
    """Finish a pending renewal of the keys, and read the control state. A new log is set to this build's versions."""
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.admin.renewal import check_keys_are_current, finish_renewal
    from sluicegate.clients.operator import Operator
    from sluicegate.streams.losses.check import UnreportedLoss

    if renewal is not None:
        finish_renewal(settings, renewal)
        out.note("the renewal of the keys is finished; `sluicegate keys public` prints the log's new key")
    try:
        _check_for_lost_records(settings)
        state = load_control_state(settings)
    except (LoginRefused, UnreportedLoss):
        check_keys_are_current(settings)  # a renewal changes the passwords, and the key that reports a loss
        raise
    check_keys_are_current(settings, state)
    msgspec.structs.replace(state, unknown_at=None).check_understood()
    if state.can_upgrade and state.active is None:
        with Operator(settings, operator) as client:
            client.command("upgrade", EVERYTHING, None, logic_version=LOGIC_VERSION, detector_version=DETECTOR_VERSION)
        return msgspec.structs.replace(state, logic_version=LOGIC_VERSION, detector_version_min=DETECTOR_VERSION)
    if state.can_upgrade:
        out.note(
            "the new detectors apply immediately; once all processes are upgraded, `sluicegate control upgrade` "
            "turns on the new logic"
        )
    return state


def choose_policy_source(out: Reporter, sync: FolderSync) -> PolicySource:
    """Decide whether to publish the folder or keep the active policy. Raises BadInput for an unresolved conflict."""
    if sync.written == (sync.proposed or sync.active):
        return "folder"  # the documents are the same, so only keys or settings can be new
    if sync.written == sync.active:
        return "active"
    if sync.written == sync.base:
        files = escape_line(", ".join(list_differing_files(sync.written, sync.active)))
        out.note(f"`{sync.folder}` has not changed, so the active policy stays, although it differs in {files}")
        out.note(f"{sync.export_active()}; `--prefer folder` publishes the folder instead")
        return "active"
    loss = sync.describe_loss()
    if loss is None and (step_back := sync.describe_step_back()) is not None:
        # A start often runs unattended, so it must neither fail here nor turn enforcement off.
        out.note(f"warning: the active policy stays, because `{sync.folder}` {escape_line(step_back)}")
        out.note(f"{sync.export_active()}; if you want the change, run `sluicegate policy publish`")
        return "active"
    if loss is None:
        return "folder"
    conflict = f"`{sync.folder}` has changes, but publishing it {escape_line(loss)}\n{sync.export_active()}"
    answer = out.ask(conflict, "type `active` to keep the active policy, or `folder` to publish")
    if answer in ("active", "folder"):
        return "folder" if answer == "folder" else "active"
    if answer is not None:
        conflict = "nothing was published"
    advice = "run this again with `--prefer active` to keep the active policy, or `--prefer folder` to replace it"
    raise BadInput(f"{conflict}\n{advice}")


def _keep_proposal(out: Reporter, settings: Settings, state: ControlState) -> ActivationResult | None:
    """Return an unchanged result if a proposal is pending, because any activation would discard it; else None."""
    pending = get_pending_proposal(state, wall_clock.now_ms())
    if pending is None or state.active is None or state.settings.developer != settings.read_developer():
        return None  # the end of `sluicegate dev` must not wait for a sign-off
    if settings.step_settings() not in (state.settings, pending.settings):
        out.note(
            "warning: the changed settings were not applied, because that would discard the proposed policy; start "
            "again after its sign-off"
        )
    return ActivationResult(None, state.active.name, pending.snapshot.name)


def check_run_dir(settings: Settings) -> None:
    """Raise BadInput unless a tenant can be prepared here. Call it before anything is made.

    The host must not be enrolled, the log must have this version's format, the settings must fit together, and
    SQLite and Java must be able to open the path.
    """
    settings.refuse_if_enrolled("run `up` or `init`")
    settings.check_format()
    settings.check_combinations()
    path = os.fsencode(settings.run_dir.resolve())
    if len(path) > RUN_DIR_BYTES_MAX or path.decode(errors="replace").encode() != path:
        raise BadInput(
            f"the whole path of the run folder `{settings.run_dir}` must be UTF-8 of at most {RUN_DIR_BYTES_MAX} "
            "bytes; name another one with the setting `run_dir`"
        )


def _make_keys(settings: Settings, operator: str) -> None:
    keys.hide_run_folder(settings)
    keys.make_master(settings)
    keys.make_audit_master(settings)
    make_service_secrets(settings)
    keys.create_oversight_key(settings)
    keys.create_log_key(settings)
    for service in keys.SIGNING_SERVICES:
        keys.create_service_key(settings, service)
    keys.create_operator_key(settings, OPERATOR)
    keys.create_operator_key(settings, operator)
    keys.create_monitor_key(settings, MONITOR)


def _update_members(settings: Settings, state: ControlState, out: Reporter) -> None:
    """Give enrolled hosts their rights, and remove the logins of revoked hosts.

    The log decides who is revoked, because the logins file may have been restored from an older backup.
    """
    from sluicegate.infra import admin
    from sluicegate.infra.plan.check import is_self_managed

    self_managed = is_self_managed(settings)
    for login, member in find_revoked_logins(settings, state.members).items():
        if self_managed:
            admin.remove_logins(settings, [login])
        else:
            out.note(f"warning: `{member.name}` is revoked; have its Kafka login `{login}` deleted")
        delete_passwords(settings, [login])
    members, enrolled = list_member_logins(settings), list_valid_member_logins(state.members)
    if self_managed and (members or enrolled):
        client = admin.connect_admin(settings)
        with_pools = settings.model_copy(update={"pools": tuple(admin.list_pools(settings, client))})
        admin.ensure_members(with_pools, members, client)
        # A restored logins file lacks the hosts that were enrolled after the backup. They keep their passwords.
        admin.add_rights(client, set(plan_members(with_pools, sorted({*enrolled} - {*members})).rights))


def _make_policy_keys(settings: Settings, policy: CompiledPolicy) -> Settings:
    """Create the key files of the policy's pools and agents. Return settings that list every pool of the policy."""
    create_agent_keys(settings, policy)
    with_pools = _add_pools(settings, policy)
    for pool in with_pools.pools:
        keys.create_pool_key(settings, pool)
    return with_pools


def _add_pools(settings: Settings, policy: CompiledPolicy) -> Settings:
    return settings.model_copy(update={"pools": tuple(sorted({*settings.pools, *policy.pools, AGENT_POOL}))})


def plan_for_bundle(
    settings: Settings, bundle: Bundle, state: ControlState | None = None, more_agents: Collection[str] = ()
) -> tuple[Settings, Plan]:
    """Return settings that list the bundle's pools, and the plan of what it needs in Kafka. Raises BadInput.

    ``state`` says which hosts are enrolled and revoked. Without it, the logins file is used, which may be out of date.
    Those of ``more_agents`` that the bundle lists get a login in any case.
    """
    policy = compile_bundle(bundle)
    with_pools = _add_pools(settings, policy)
    members = {} if state is None else state.members
    revoked = find_revoked_logins(settings, members)
    stored = [login for login in list_member_logins(settings) if resolve_login(settings, login) not in revoked]
    only_in_log = sorted({*list_valid_member_logins(members)} - {*stored})
    named = [agent for agent in more_agents if agent in policy.agents and not agent.startswith(WORKFLOW)]
    agents = dict.fromkeys((*list_planned_agents(settings, policy, state), *named))
    plan = plan_tenant(with_pools, list(agents), [*stored, *only_in_log])
    return with_pools, plan._replace(without_password=[resolve_login(settings, login) for login in only_in_log])


def read_bundle(settings: Settings, folder: Path, *, make_keys: bool = False) -> Bundle:
    """The folder's policies, with the public keys of people whose key files are in the run folder.

    ``make_keys`` creates the missing key files of people. Raises PolicyUnreadable and PolicyFaults.
    """
    texts = read_folder(folder)
    written = parse_bundle(texts)
    remember_folder(settings, texts, written)
    bundle = add_keys_to_bundle(settings, written, make_keys=make_keys)
    compile_bundle(bundle)
    return bundle


def add_keys_to_bundle(settings: Settings, bundle: Bundle, *, make_keys: bool = False) -> Bundle:
    """Add people's public keys to parsed policies, as `read_bundle` does. Raises PolicyFaults."""
    documents = add_public_keys(settings, bundle.documents, make_keys=make_keys)
    if documents == bundle.documents:
        return bundle
    # Parsed documents have no lines, so most warnings are found only in the files.
    return replace(parse_documents(documents), warnings=bundle.warnings)


def start_broker(settings: Settings, agents: tuple[str, ...], out: Reporter = LOG_REPORTER) -> EmbeddedBroker | None:
    """Ensure topics, logins and access control lists; start and return the broker if Kafka is embedded."""
    from sluicegate.infra.embedded import ensure_embedded
    from sluicegate.infra.plan.check import is_self_managed
    from sluicegate.streams.log.reading import check_log_format

    if settings.embedded:
        return ensure_embedded(settings, agents)
    if is_self_managed(settings):
        check_log_format(settings, ADMIN)  # before anything is changed
        provision_tenant(settings, agents, out)
    else:
        provision_tenant(settings, agents, out)  # changes nothing, and explains a missing login
        check_log_format(settings, AUDITOR_LOGIN)
    return None


def provision_tenant(settings: Settings, agents: tuple[str, ...], out: Reporter = LOG_REPORTER) -> None:
    """Create topics, logins and access control lists on a running broker.

    If the logins file has no `admin`, Kafka's administrators create them, and this only checks them. Raises TopicDrift.
    """
    from sluicegate.admin.kafka_gaps import require_plan
    from sluicegate.infra.embedded import ensure_tenant
    from sluicegate.infra.plan.check import is_self_managed

    if is_self_managed(settings):
        ensure_tenant(settings, agents)
    else:
        require_plan(out, settings, plan_tenant(settings, agents, list_member_logins(settings)))


def activate_if_new(
    settings: Settings, state: ControlState, bundle: Bundle, folder: Path, operator: str
) -> ActivationResult:
    """Publish and activate a bundle, unless it is already active or proposed with these settings."""
    from sluicegate.admin.active_policy import check_size, compare_with_active, to_snapshot
    from sluicegate.clients.operator import Operator
    from sluicegate.processors.base.control import load_snapshot_terms
    from sluicegate.streams.control.terms import list_required_sign_offs

    active, proposed = state.active, state.proposed
    step_settings = settings.step_settings()
    expected = (bundle.snapshot_digest, step_settings)
    new_snapshot = to_snapshot(bundle)
    if active is not None and (active.digest, state.settings) == expected:
        return ActivationResult(None, active.name)
    if active is not None and proposed is not None and (proposed.snapshot.digest, proposed.settings) == expected:
        return ActivationResult(None, active.name, new_snapshot.name)  # a new command would discard its sign-offs
    check_size(state, bundle)
    check_signers(settings, state, new_snapshot, operator)
    commit, dirty = read_git_state(folder)
    with Operator(settings, operator) as client:
        if state.find_snapshot(new_snapshot.digest, new_snapshot.name) is None:
            client.publish_snapshot(new_snapshot, commit, dirty, state=state)
        comparison = compare_with_active(state, bundle, step_settings)
        command_id = client.activate(new_snapshot, "`sluicegate up`", **comparison)
    terms = load_snapshot_terms(new_snapshot)
    if active is not None and terms is not None and list_required_sign_offs(load_snapshot_terms(active), terms):
        return ActivationResult(command_id, active.name, new_snapshot.name, **comparison)
    return ActivationResult(command_id, new_snapshot.name, **comparison)


def read_git_state(folder: Path) -> tuple[str | None, bool]:
    """The commit of a folder, and whether it has local changes; (None, False) outside a repository."""
    directory = folder if folder.is_dir() else folder.parent
    commit = _run_git(directory, "rev-parse", "HEAD")
    if commit is None or not _run_git(directory, "ls-files", "--", "."):
        return None, False  # an untracked folder in a repository of something else
    return commit, bool(_run_git(directory, "status", "--porcelain", "--", "."))


def _run_git(folder: Path, *args: str) -> str | None:
    try:
        process = subprocess.run(
            ["git", "-C", str(folder), *args],  # noqa: S607  # whatever git the operator uses
            capture_output=True,
            text=True,
            timeout=GIT_SEC_MAX,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return None
    return process.stdout.strip() if process.returncode == 0 else None


PolicySource = Literal["folder", "active"]
