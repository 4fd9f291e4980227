"""Prepares a tenant: keys, broker, topics, logins, the published policy. Used by `up`, the demo and tests.

It can run again at any time: what exists stays, what is missing is created.
"""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from sluicegate.admin.active_policy import bundle_of
from sluicegate.admin.folder_sync import FolderSync, add_public_keys, differing_files, pending_proposal
from sluicegate.admin.observe_mode import observed_files, warn_of_observing
from sluicegate.admin.reporter import LOG_REPORTER, Reporter
from sluicegate.admin.sign_off import check_signers
from sluicegate.infra.plan.wanted import Plan, tenant_plan
from sluicegate.policies.parsing.faults import PolicyFaults, PolicyUnreadable
from sluicegate.policies.snapshot.compile import CompiledPolicy, compile_bundle
from sluicegate.policies.snapshot.load import Bundle, parse_bundle, parse_documents, read_folder
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.ids import AGENT_POOL, WORKFLOW
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.keys.logins import ADMIN, OPERATOR, READER, forget_logins, member_logins, revoked_logins
from sluicegate.streams.keys.tls import make_service_secrets

if TYPE_CHECKING:
    from sluicegate.infra.broker import EmbeddedBroker
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.control.state import ControlState
    from sluicegate.streams.settings import Settings


GIT_SEC_MAX: Final = 5.0
RUN_DIR_BYTES_MAX: Final = 440
"""SQLite resolves links and takes 504 bytes; the rest is for our names in the run folder."""
MONITOR: Final = "monitor"
GRANTS: Final = "job.grants."


class Activated(msgspec.Struct, frozen=True):
    """The policy after `prepare`. ``command_id`` is None when nothing had to change."""

    command_id: str | None
    snapshot: str
    """The name of the active snapshot: the earlier one while a sign-off is missing."""
    awaiting: str | None = None
    """The snapshot that people must sign off before it becomes active."""
    previous: str | None = None
    difference: list[str] = []
    """How the activated or proposed snapshot differs from ``previous``."""


class Prepared(msgspec.Struct, frozen=True):
    """A prepared tenant. ``settings`` name every pool of its policy; ``broker`` is None when Kafka is not embedded."""

    settings: Settings
    broker: EmbeddedBroker | None
    bundle: Bundle
    policy: CompiledPolicy
    activated: Activated


def prepare(
    settings: Settings,
    folder: Path,
    operator: str = OPERATOR,
    *,
    prefer: Side | None = None,
    out: Reporter = LOG_REPORTER,
) -> Prepared:
    """Create keys, broker, topics, logins and access control lists; then publish the folder if it has changed.

    If the active policy has changed too, ``out`` asks; without a terminal that raises BadInput. ``prefer`` decides in
    advance: with `active` the folder is only needed if no policy is active. Otherwise PolicyFaults is raised before
    anything is started. Also raises Unavailable, or an error of the drift check.
    """
    from sluicegate.admin.active_policy import bundle_of, control_state
    from sluicegate.infra.plan.check import administered

    settings.refuse_if_enrolled("run `up` or `init`")
    settings.check_format()
    _check_run_dir(settings)
    _make_keys(settings, operator)
    try:
        written = read_bundle(settings, folder, make_keys=True)
    except (PolicyFaults, PolicyUnreadable):
        if prefer != "active":
            raise
        written = None
    # Without an admin, the folder's pools and agents need not exist if another policy stays active.
    expected = written if prefer != "active" or administered(settings) else None
    ready, agents = settings, tuple[str, ...]()
    if expected is not None:
        policy = compile_bundle(expected)
        ready, agents = _with_keys(settings, policy), _agents(policy)
    with out.reporting(lambda: "waiting for Kafka and its topics"):
        broker = start_broker(ready, agents, out)
    try:
        state = control_state(ready)
        if state.active is None:
            written = written or read_bundle(settings, folder)  # raises what was put off above
        sync = None if written is None else FolderSync(settings, state, folder, written)
        active = None if state.active is None else bundle_of(state.active)
        publishes = sync is not None and (active is None or (prefer or choose_side(out, sync)) == "folder")
        bundle = written if publishes else active
        assert bundle is not None
        policy = compile_bundle(bundle)
        if expected is None or expected.snapshot_digest != bundle.snapshot_digest:
            ready = _with_keys(ready, policy)
            make_tenant(ready, _agents(policy), out)
        _update_members(ready, state, out)
        held = None if publishes else _keep_proposal(out, settings, state)
        activated = held or activate_if_new(ready, state, bundle, folder, operator)
        if sync is not None and publishes:
            sync.record_published(adopt=True)
        elif sync is not None:
            sync.record_kept()
        in_force = active if activated.awaiting and active is not None else bundle
        same_modes = written is not None and observed_files(written.documents) == observed_files(in_force.documents)
        warn_of_observing(out, settings, in_force, folder if same_modes else None)
    except BaseException:
        if broker is not None:
            broker.stop()
        raise
    return Prepared(settings=ready, broker=broker, bundle=bundle, policy=policy, activated=activated)


def choose_side(out: Reporter, sync: FolderSync) -> Side:
    """Whether a start publishes the folder or keeps the active policy. Raises BadInput if nobody can be asked."""
    if sync.written == (sync.proposed or sync.active):
        return "folder"  # at most keys and settings are new
    if sync.written == sync.active:
        return "active"
    if sync.written == sync.base:
        files = escape_line(", ".join(differing_files(sync.written, sync.active)))
        out.note(f"`{sync.folder}` has not changed, so the active policy stays, although it differs in {files}")
        out.note(f"{sync.export_active()}; `--prefer folder` publishes the folder instead")
        return "active"
    loss = sync.describe_loss()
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


def _keep_proposal(out: Reporter, settings: Settings, state: ControlState) -> Activated | None:
    """The policy as it is, if a proposal is pending: any activation would discard that."""
    pending = pending_proposal(state, wall_clock.now_ms())
    if pending is None or state.active is None:
        return None
    if settings.step_settings() not in (state.settings, pending.settings):
        out.note("warning: changed settings would discard the proposal; start again after its sign-off")
    return Activated(None, state.active.name, pending.snapshot.name)


def _check_run_dir(settings: Settings) -> None:
    """Raises BadInput, before anything is made, for a path that SQLite or Java cannot open under any name."""
    path = os.fsencode(settings.run_dir.resolve())
    if len(path) > RUN_DIR_BYTES_MAX or path.decode(errors="replace").encode() != path:
        raise BadInput(
            f"the whole path of the run folder `{settings.run_dir}` must be UTF-8 of at most {RUN_DIR_BYTES_MAX} "
            "bytes; name another one with the setting `run_dir`"
        )


def _make_keys(settings: Settings, operator: str) -> None:
    keys.make_master(settings)
    keys.make_audit_master(settings)
    make_service_secrets(settings)
    keys.new_oversight(settings)
    for service in keys.SIGNING_SERVICES:
        keys.new_service(settings, service)
    keys.new_operator(settings, OPERATOR)
    keys.new_operator(settings, operator)
    keys.new_monitor(settings, MONITOR)


def _update_members(settings: Settings, state: ControlState, out: Reporter) -> None:
    """Give enrolled hosts their rights. The log says who is revoked: the logins file may come from a backup."""
    from sluicegate.infra import admin
    from sluicegate.infra.plan.check import administered

    ours = administered(settings)
    for login, member in revoked_logins(settings, state.members).items():
        if ours:
            admin.remove_logins(settings, [login])
        else:
            out.note(f"warning: `{member.name}` is revoked; have its Kafka login `{login}` deleted")
        forget_logins(settings, [login])
    if ours and (members := member_logins(settings)):
        client = admin.admin_client(settings)
        pools = tuple(admin.known_pools(settings, client))
        admin.ensure_members(settings.model_copy(update={"pools": pools}), members, client)


def _with_keys(settings: Settings, policy: CompiledPolicy) -> Settings:
    """The settings with every pool of the policy, after creating the key files of pools and agents."""
    for agent in _agents(policy):
        if policy.agents[agent].key.kind == "hmac":
            keys.new_agent(settings, agent)
    ready = _with_pools(settings, policy)
    for pool in ready.pools:
        keys.new_pool(settings, pool)
    return ready


def _with_pools(settings: Settings, policy: CompiledPolicy) -> Settings:
    return settings.model_copy(update={"pools": tuple(sorted({*settings.pools, *policy.pools, AGENT_POOL}))})


def planned(settings: Settings, bundle: Bundle) -> tuple[Settings, Plan]:
    """The settings with every pool of these policies, and what the policies need in Kafka. Raises BadInput."""
    policy = compile_bundle(bundle)
    ready = _with_pools(settings, policy)
    return ready, tenant_plan(ready, _agents(policy), member_logins(ready))


def _agents(policy: CompiledPolicy) -> tuple[str, ...]:
    """The agents that log in; workflows run in the workflow engine."""
    return tuple(agent for agent in policy.agents if not agent.startswith(WORKFLOW))


def read_bundle(settings: Settings, folder: Path, *, make_keys: bool = False) -> Bundle:
    """The folder's policies, with the public keys of people whose key files are in the run folder.

    ``make_keys`` creates the missing key files of people. Raises PolicyUnreadable and PolicyFaults.
    """
    bundle = with_public_keys(settings, parse_bundle(read_folder(folder)), make_keys=make_keys)
    compile_bundle(bundle)
    return bundle


def with_public_keys(settings: Settings, bundle: Bundle, *, make_keys: bool = False) -> Bundle:
    """As `read_bundle`, for policies that are parsed already. Raises PolicyFaults."""
    documents = add_public_keys(settings, bundle.documents, make_keys=make_keys)
    return bundle if documents == bundle.documents else parse_documents(documents)


def start_broker(settings: Settings, agents: tuple[str, ...], out: Reporter = LOG_REPORTER) -> EmbeddedBroker | None:
    """The embedded broker, if Kafka is embedded; either way topics, logins and access control lists."""
    from sluicegate.infra.embedded import ensure_embedded
    from sluicegate.infra.plan.check import administered
    from sluicegate.streams.log.reading import check_log_format

    if settings.embedded:
        return ensure_embedded(settings, agents)
    if administered(settings):
        check_log_format(settings, ADMIN)  # before anything is changed
        make_tenant(settings, agents, out)
    else:
        make_tenant(settings, agents, out)  # changes nothing, and explains a missing login
        check_log_format(settings, READER)
    return None


def make_tenant(settings: Settings, agents: tuple[str, ...], out: Reporter = LOG_REPORTER) -> None:
    """Create topics, logins and access control lists on a running broker.

    When the logins file has no `admin`, the owners of that Kafka create them, and this only checks them. Raises Drift.
    """
    from sluicegate.admin.kafka_gaps import require_plan
    from sluicegate.infra.embedded import ensure_tenant
    from sluicegate.infra.plan.check import administered

    if administered(settings):
        ensure_tenant(settings, agents)
    else:
        require_plan(out, settings, tenant_plan(settings, agents, member_logins(settings)))


def activate_if_new(settings: Settings, state: ControlState, bundle: Bundle, folder: Path, operator: str) -> Activated:
    """Publish and activate the policies, unless they are already active or proposed under these settings."""
    from sluicegate.admin.active_policy import compared, snapshot_of
    from sluicegate.clients.operator import Operator
    from sluicegate.processors.turn.control import snapshot_terms
    from sluicegate.streams.control.terms import required_sign_off

    active, proposed = state.active, state.proposed
    step_settings = settings.step_settings()
    wanted = (bundle.snapshot_digest, step_settings)
    new = snapshot_of(bundle)
    if active is not None and (active.digest, state.settings) == wanted:
        return Activated(None, active.name)
    if active is not None and proposed is not None and (proposed.snapshot.digest, proposed.settings) == wanted:
        return Activated(None, active.name, new.name)  # a new command would discard its sign-offs
    check_signers(settings, state, new, operator)
    commit, dirty = git_state(folder)
    with Operator(settings, operator) as speaking:
        if state.snapshot(new.digest, new.name) is None:
            speaking.publish_snapshot(new, commit, dirty)
        told = compared(state, bundle, step_settings)
        command_id = speaking.activate(new, "`sluicegate up`", **told)
    terms = snapshot_terms(new)
    if active is not None and terms is not None and required_sign_off(snapshot_terms(active), terms):
        return Activated(command_id, active.name, new.name, **told)
    return Activated(command_id, new.name, **told)


def topicless_pools(settings: Settings, bundle: Bundle) -> list[str]:
    """Pools in the policies that have no topic of grants on the broker."""
    from sluicegate.streams.log.reading import log_topics

    there = log_topics(settings)
    return [pool for pool in compile_bundle(bundle).pools if f"{GRANTS}{pool}" not in there]


def git_state(folder: Path) -> tuple[str | None, bool]:
    """The commit of a folder, and whether it has local changes; (None, False) outside a repository."""
    place = folder if folder.is_dir() else folder.parent
    commit = _git(place, "rev-parse", "HEAD")
    if commit is None or not _git(place, "ls-files", "--", "."):
        return None, False  # an untracked folder in a repository of something else
    return commit, bool(_git(place, "status", "--porcelain", "--", "."))


def _git(folder: Path, *words: str) -> str | None:
    try:
        answer = subprocess.run(
            ["git", "-C", str(folder), *words],  # noqa: S607  # whatever git the operator uses
            capture_output=True,
            text=True,
            timeout=GIT_SEC_MAX,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return None
    return answer.stdout.strip() if answer.returncode == 0 else None


Side = Literal["folder", "active"]


def warn_of_new_gaps(out: Reporter, found: Settings, state: ControlState, bundle: Bundle) -> list[str]:
    """Check the topics, and the logins that are new. It only warns: a stricter policy must not wait for an admin."""
    from sluicegate.admin.kafka_gaps import warn_of_gaps

    ready, plan = planned(found, bundle)
    known = {} if state.active is None else planned(found, bundle_of(state.active))[1].logins
    return warn_of_gaps(out, ready, plan.only(login for login in plan.logins if login not in known))
