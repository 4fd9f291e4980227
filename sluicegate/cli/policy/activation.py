"""The commands `sluicegate policy publish` and `policy sign-off`, which change the active policy.

    sluicegate policy publish               # publish the policy folder as a snapshot, and activate it
    sluicegate policy publish --rollback    # activate the previous snapshot again
    sluicegate policy sign-off SNAPSHOT     # agree to a proposed snapshot

If the active policy requires sign-offs, a new snapshot is only *proposed* until enough people have signed it off.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import msgspec
from typer import Argument, Option

from sluicegate.admin.commands import send_and_wait
from sluicegate.admin.folder_record import FolderRecord
from sluicegate.admin.observe_mode import warn_of_observe_mode
from sluicegate.admin.policy_folder import is_built_in, is_gone, is_policy_folder, quote_path, resolve_policy_folder
from sluicegate.admin.sign_off import check_signers, require_proposal
from sluicegate.cli.configuration import load_settings, resolve_actor
from sluicegate.cli.options import AsOperator, AsPerson, JsonOption, ReasonOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.acknowledgements import report_result
from sluicegate.cli.policy.proposal import print_proposal
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.folder_sync import Edit, FolderSync
    from sluicegate.clients.operator import CommandFields, CommandResult, Operator
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.contract.step_settings import StepSettings
    from sluicegate.streams.control.state import ControlState, Snapshot, SnapshotEntry
    from sluicegate.streams.settings import Settings


def publish(
    folder: Annotated[
        str,
        Argument(
            metavar="[FOLDER]", help="The policy folder. With --rollback, the name or digest of an earlier snapshot."
        ),
    ] = "",
    back: Annotated[
        bool, Option("--rollback", help="Go back to the previous snapshot, or to the snapshot that you name.")
    ] = False,
    reason: ReasonOption = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Publish a policy folder, and wait until every gate uses it.

    A policy with an error is refused, and nothing changes. If a sign-off is required, the policy becomes active only
    after people have agreed. This also applies to a rollback. Without FOLDER, the command uses the same folder as `up`,
    and refuses to undo changes that were published from elsewhere. New agents and worker pools get their keys and Kafka
    logins, so they work without a restart.

    The exit code is 1 if a gate refused the policy or did not respond.

    Example:
        sluicegate policy publish my-policies --reason "review refunds above 50 USD"
        sluicegate policy publish --rollback --reason "too many requests"
    """
    from sluicegate.admin.active_policy import load_control_state, load_snapshot, to_bundle
    from sluicegate.admin.prepare import read_git_state

    out, settings = Output(as_json), load_settings()
    if back:
        state, source_folder = load_control_state(settings), None
        bundle = to_bundle(load_snapshot(settings, state, find_rollback_target(state, folder)))
        built_in = FolderRecord.load(settings).built_in
        if not folder and bundle.snapshot_digest in built_in and state.activated[-1] not in built_in:
            command = f"sluicegate policy publish --rollback {bundle.snapshot_name}"
            raise BadInput(f"the previous policy is a built-in one; to replace yours with it, run `{command}`")
        result, fields = _activate(out, settings, state, bundle, state.settings, reason, operator, None)
        message = f"{'proposed going' if result.awaiting else 'went'} back to {bundle.snapshot_name}"
    else:
        bundle, sync = _read_publishable(out, settings, folder)
        source_folder, git = sync.folder, read_git_state(sync.folder)
        _print_warnings(out, settings, bundle, source_folder)
        result, fields = _activate(out, settings, sync.state, bundle, settings.step_settings(), reason, operator, git)
        fields |= {"git_commit": git[0], "git_dirty": git[1]}
        message = f"{describe_publication(bundle, result)} from {escape_line(str(source_folder))}"
        if not result.refused:
            sync.record_published()
        if not is_policy_folder(settings, source_folder):
            out.note(
                f"other commands still use `{resolve_policy_folder(settings)}`; `sluicegate up --policies` changes that"
            )
    report_result(out, result, fields, message, fields["difference"])
    warn_of_observe_mode(out, settings, bundle, source_folder)
    out.suggest("sluicegate control show" if result.awaiting else "sluicegate tail")


def describe_publication(bundle: Bundle, result: CommandResult) -> str:
    """Say that a policy was published, or that it was only proposed because it waits for a sign-off."""
    return f"{'proposed' if result.awaiting else 'published'} {bundle.snapshot_name}"


def _read_publishable(out: Output, settings: Settings, named: str) -> tuple[Bundle, FolderSync]:
    """Read the policies to publish, and compare them with the active policy.

    If publishing would undo or discard something, this raises BadInput unless the user has named the folder explicitly.
    """
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.admin.folder_sync import FolderSync
    from sluicegate.admin.prepare import read_bundle

    folder = resolve_policy_folder(settings, named)
    advice = "name one: `sluicegate policy publish FOLDER`"
    if not named and is_built_in(folder) and folder != settings.policies:
        raise BadInput(f"`{settings.run_dir}` has no record of your policy folder; {advice}")
    if not named and is_gone(settings, folder):
        raise BadInput(f"the policy folder `{folder}` is gone or empty; {advice}")
    bundle = read_bundle(settings, folder)
    sync = FolderSync(settings, load_control_state(settings), folder, bundle)
    loss = sync.describe_loss()
    if loss is not None and not named:
        raise BadInput(
            f"nothing was published: publishing `{folder}` {loss}\n{sync.export_active()}\n"
            f"to publish the folder as it is, name it: `sluicegate policy publish {quote_path(folder)}`"
        )
    if loss is not None and sync.base is not None and is_policy_folder(settings, folder):
        out.note(f"warning: this {escape_line(loss)}")
    return bundle, sync


def publish_edit(
    out: Output, sync: FolderSync, edit: Edit, reason: str, operator: str
) -> tuple[Bundle, CommandResult, dict[str, Any]]:
    """Apply one edit, already made in the folder, to the active policy and publish that; other edits stay local.

    Returns the new policy, the gates' answer, and the fields for --json. Raises BadInput while a proposal is pending,
    or if the change does not fit the active policy.
    """
    from sluicegate.admin.active_policy import to_documents
    from sluicegate.policies.parsing.faults import PolicyFaults
    from sluicegate.policies.snapshot.load import parse_documents

    state = sync.state
    assert state.active is not None
    if sync.pending is not None:
        raise BadInput(f"this would discard the proposal {sync.pending.snapshot.name}; run it again after the sign-off")
    try:
        bundle = parse_documents(edit(to_documents(state.active)))
    except PolicyFaults as faults:
        raise BadInput(
            f"{faults}\nthis change depends on unpublished edits in `{sync.folder}`; publish the folder first"
        ) from None
    result, fields = _activate(out, sync.settings, state, bundle, state.settings, reason, operator, (None, False))
    if not result.refused:
        sync.record_edit(edit, bundle.snapshot_digest)
    if files := sync.list_unpublished_files(edit):
        out.note(f"your other edits are not published: {escape_line(', '.join(files))}")
    return bundle, result, fields


def _activate(
    out: Output,
    settings: Settings,
    state: ControlState,
    bundle: Bundle,
    step_settings: StepSettings,
    reason: str,
    operator: str,
    git: tuple[str | None, bool] | None,
) -> tuple[CommandResult, dict[str, Any]]:
    """Publish and activate a bundle. Return the gates' answers, and the fields for --json.

    ``git`` is the folder's commit and whether it has local changes. It is None if the snapshot is already in the log.
    """
    from sluicegate.admin.active_policy import check_size, compare_with_active, load_control_state, to_snapshot
    from sluicegate.admin.folder_sync import get_pending_proposal
    from sluicegate.admin.pools import provide_pools_and_agents

    check_size(state, bundle)
    new_snapshot = to_snapshot(bundle)
    check_signers(settings, state, new_snapshot, operator)
    comparison = compare_with_active(state, bundle, step_settings)
    gaps = provide_pools_and_agents(out, settings, state, bundle)

    def write(client: Operator) -> str:
        if git is not None:
            client.publish_snapshot(new_snapshot, *git, state=state)
        return client.activate(new_snapshot, reason or None, step_settings, **comparison)

    result = send_and_wait(out, settings, write, operator=operator)
    if not result.members:  # no gate is running that could say whether the policy waits for a sign-off
        proposed = load_control_state(settings).proposed
        is_proposed = proposed is not None and proposed.command_id == result.command_id
        result = msgspec.structs.replace(result, awaiting=is_proposed)
    earlier = get_pending_proposal(state, wall_clock.now_ms())
    if earlier is not None and not result.refused:
        out.note(f"dropped the earlier proposal {escape_line(earlier.snapshot.name)}")
    return result, {"snapshot": new_snapshot.name, "digest": new_snapshot.digest, **comparison, **gaps}


def _print_warnings(out: Output, settings: Settings, bundle: Bundle, source_folder: Path) -> None:
    from sluicegate.admin.folder_cache import parse_folder
    from sluicegate.policies.snapshot.load import read_folder

    folder_snapshot = parse_folder(settings, read_folder(source_folder)).snapshot_name
    if folder_snapshot != bundle.snapshot_name:
        out.note(f"the folder itself is {folder_snapshot}; the public keys of people were added from the run folder")
    for fault in bundle.warnings:
        out.note(escape_line(str(fault)))


def find_rollback_target(state: ControlState, name_or_digest: str) -> SnapshotEntry:
    """The snapshot to go back to: the named one, or else the previous one. Raises BadInput when there is none."""
    from sluicegate.streams.control.fold import ACTIVATED_MAX

    if state.active is None:
        raise BadInput("no policy is active yet; run `sluicegate policy publish`")
    former = [state.snapshots[digest] for digest in dict.fromkeys(reversed(state.activated[:-1]))]
    former = [snapshot for snapshot in former if snapshot.digest != state.active.digest]
    names = ", ".join([f"`{escape_line(snapshot.name)}`" for snapshot in former]) or "none"
    if name_or_digest:
        matches = [snapshot for snapshot in former if name_or_digest in (snapshot.name, snapshot.digest)]
    else:
        matches = former[:1]
    if len(matches) > 1:
        raise BadInput(
            f"`{name_or_digest}` matches several snapshots; give a digest: "
            f"{', '.join(snapshot.digest for snapshot in matches)}"
        )
    if not matches:
        problem = f"`{name_or_digest}` was never active" if name_or_digest else "there is no earlier snapshot"
        if name_or_digest and len(state.activated) >= ACTIVATED_MAX:
            problem = (
                f"`{name_or_digest}` is not among the last {ACTIVATED_MAX} active policies, so publish its files again"
            )
        raise BadInput(f"{problem}; earlier snapshots: {names}")
    return matches[0]


def sign_off(
    snapshot: Annotated[str, Argument(metavar="SNAPSHOT", help="The name or digest of the proposed snapshot.")],
    reason: ReasonOption = "",
    person: AsPerson = "",
    yes: Annotated[bool, Option("--yes", help="Do not ask for confirmation.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Agree to a proposed policy, which becomes active once enough people have agreed.

    The command shows who proposed the policy, why, and what would change, and then asks for confirmation. In a script,
    read `sluicegate control show` first and pass --yes. You must be listed in the active `reviewers.yaml`, and you
    cannot sign off your own proposal.
    """
    from sluicegate.admin.active_policy import compare_with_active, load_control_state, to_bundle
    from sluicegate.admin.pools import provide_pools_and_agents

    out = Output(as_json)
    settings = load_settings()
    name = resolve_actor(settings, "person", person)
    state = load_control_state(settings)
    proposed = require_proposal(state, snapshot)
    comparison = compare_with_active(state, to_bundle(proposed.snapshot), proposed.settings)
    print_proposal(out, state, proposed, comparison["difference"])
    if not yes:
        _confirm_sign_off(out, proposed.snapshot)
    gaps = provide_pools_and_agents(out, settings, state, to_bundle(proposed.snapshot))
    target: CommandFields = {"policy_snapshot": proposed.snapshot.name, "policy_digest": proposed.snapshot.digest}
    target["ref"] = proposed.command_id

    def write(client: Operator) -> str:
        return client.command("sign_off", "everything", reason or None, **target)

    result = send_and_wait(out, settings, write, person=name)
    active = bool(result.acknowledged) and not result.awaiting and not result.refused
    fields = {"snapshot": proposed.snapshot.name, "digest": proposed.snapshot.digest, "person": name, "active": active}
    message = f"{escape_line(name)} signed off {proposed.snapshot.name}{', which is now active' if active else ''}"
    report_result(out, result, {**fields, **comparison, **gaps}, message)
    out.suggest("sluicegate control show")


def _confirm_sign_off(out: Output, snapshot: Snapshot) -> None:
    off_terminal = (
        "a sign-off needs confirmation; read the changes with `sluicegate control show`, then sign digest "
        f"`{snapshot.digest}` with --yes"
    )
    out.confirm("yes", f"sign off digest {snapshot.digest}", "nothing was signed", off_terminal)
