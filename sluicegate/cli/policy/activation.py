"""`sluicegate policy publish` and `sign-off`: which policy is active, and who agreed to it."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from typer import Argument, Option

from sluicegate.admin.commands import send
from sluicegate.admin.folder_record import FolderRecord
from sluicegate.admin.observe_mode import warn_of_observing
from sluicegate.admin.policy_folder import is_built_in, is_gone, is_policy_folder, policies_folder, quote_path
from sluicegate.admin.sign_off import check_signers, open_proposal
from sluicegate.cli.configuration import settings, speaker
from sluicegate.cli.options import AsOperator, AsPerson, JsonOption, ReasonOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.acknowledgements import finish
from sluicegate.cli.policy.proposal import say_proposal
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.keys.logins import OPERATOR

if TYPE_CHECKING:
    from sluicegate.admin.folder_sync import Edit, FolderSync
    from sluicegate.clients.operator import CommandFields, Obeyed, Operator
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.contract.step_settings import StepSettings
    from sluicegate.streams.control.state import ControlState, Snapshot, SnapshotEntry
    from sluicegate.streams.settings import Settings


def publish(
    folder: Annotated[str, Argument(metavar="[FOLDER]", help="The policies, or with --rollback a snapshot.")] = "",
    back: Annotated[bool, Option("--rollback", help="Activate the previous snapshot, or the named one.")] = False,
    reason: ReasonOption = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Publish policies, activate them, and wait until every gate uses them.

    Policies with an error are refused and change nothing. Where the active policy asks for a sign-off, people must
    agree first, also for a rollback. Without FOLDER it takes that of `up`, and refuses to undo what was published in
    another way since. Exit code 1: a gate refused or did not answer.
    """
    from sluicegate.admin.active_policy import bundle_of, control_state, load_snapshot
    from sluicegate.admin.prepare import git_state

    out, found = Output(as_json), settings()
    if back:
        state, place = control_state(found), None
        bundle = bundle_of(load_snapshot(found, earlier(state, folder)))
        built_in = FolderRecord.load(found).built_in
        if not folder and bundle.snapshot_digest in built_in and state.activated[-1] not in built_in:
            command = f"sluicegate policy publish --rollback {bundle.snapshot_name}"
            raise BadInput(f"the previous policy is a built-in one; to replace yours with it, run `{command}`")
        obeyed, shown = _activate(out, found, state, bundle, state.settings, reason, operator, None)
        said = f"went back to {bundle.snapshot_name}"
    else:
        bundle, sync = _read_publishable(out, found, folder)
        place, git = sync.folder, git_state(sync.folder)
        _warn(out, bundle, place)
        gaps = check_kafka(out, found, sync.state, bundle)
        obeyed, shown = _activate(out, found, sync.state, bundle, found.step_settings(), reason, operator, git)
        shown |= {"git_commit": git[0], "git_dirty": git[1], **gaps}
        said = f"published {bundle.snapshot_name} from {escape_line(str(place))}"
        if not obeyed.refused:
            sync.record_published()
        if not is_policy_folder(found, place):
            out.note(f"other commands still take `{policies_folder(found)}`; `sluicegate up --policies` changes that")
    finish(out, obeyed, shown, said, shown["difference"])
    warn_of_observing(out, found, bundle, place)
    out.next("sluicegate control show" if obeyed.awaiting else "sluicegate tail")


def _read_publishable(out: Output, found: Settings, named: str) -> tuple[Bundle, FolderSync]:
    """The policies to publish. Raises BadInput if something would be lost although the user named no folder."""
    from sluicegate.admin.active_policy import control_state
    from sluicegate.admin.folder_sync import FolderSync
    from sluicegate.admin.prepare import read_bundle

    folder, advice = policies_folder(found, named), "name one: `sluicegate policy publish FOLDER`"
    if not named and is_built_in(folder) and folder != found.policies:
        raise BadInput(f"`{found.run_dir}` knows no policy folder of yours; {advice}")
    if not named and is_gone(found, folder):
        raise BadInput(f"the policy folder `{folder}` is gone or empty; {advice}")
    bundle = read_bundle(found, folder)
    sync = FolderSync(found, control_state(found), folder, bundle)
    loss = sync.describe_loss()
    if loss is not None and not named:
        raise BadInput(
            f"nothing was published: publishing `{folder}` {loss}\n{sync.export_active()}\n"
            f"to publish the folder as it is, name it: `sluicegate policy publish {quote_path(folder)}`"
        )
    if loss is not None and sync.base is not None and is_policy_folder(found, folder):
        out.note(f"warning: this {escape_line(loss)}")
    return bundle, sync


def publish_edit(
    out: Output, sync: FolderSync, edit: Edit, reason: str, operator: str
) -> tuple[Bundle, Obeyed, dict[str, Any]]:
    """Publish the active policy with one change that the folder has got too, and with nothing else of the folder.

    Returns the new policy, the gates' answer, and the fields for --json. Raises BadInput while a proposal is pending,
    or if the change does not fit the active policy.
    """
    from sluicegate.policies.parsing.faults import PolicyFaults
    from sluicegate.policies.snapshot.load import parse_documents

    state = sync.state
    assert state.active is not None
    if sync.pending is not None:
        raise BadInput(f"this would discard the proposal {sync.pending.snapshot.name}; run it again after the sign-off")
    try:
        bundle = parse_documents(edit(json.loads(state.active.documents)))
    except PolicyFaults as faults:
        raise BadInput(f"{faults}\nthis needs other edits of `{sync.folder}`; publish the folder first") from None
    obeyed, shown = _activate(out, sync.settings, state, bundle, state.settings, reason, operator, (None, False))
    if not obeyed.refused:
        sync.record_edit(edit, bundle.snapshot_digest)
    if files := sync.unpublished_files(edit):
        out.note(f"your other edits are not published: {escape_line(', '.join(files))}")
    return bundle, obeyed, shown


def _activate(
    out: Output,
    found: Settings,
    state: ControlState,
    bundle: Bundle,
    step_settings: StepSettings,
    reason: str,
    operator: str,
    git: tuple[str | None, bool] | None,
) -> tuple[Obeyed, dict[str, Any]]:
    """The gates' answer and the fields for --json. ``git`` is None for a snapshot that is in the log already."""
    from sluicegate.admin.active_policy import compared, snapshot_of

    new = snapshot_of(bundle)
    check_signers(found, state, new, operator)
    told = compared(state, bundle, step_settings)

    def write(speaking: Operator) -> str:
        if git is not None:
            speaking.publish_snapshot(new, *git)
        return speaking.activate(new, reason or None, step_settings, **told)

    return send(out, found, write, operator=operator), {"snapshot": new.name, "digest": new.digest, **told}


def _warn(out: Output, bundle: Bundle, place: Path) -> None:
    from sluicegate.policies.snapshot.load import parse_bundle, read_folder

    written = parse_bundle(read_folder(place)).snapshot_name
    if written != bundle.snapshot_name:
        out.note(f"the folder itself is {written}; the public keys of people were added from the run folder")
    for fault in bundle.warnings:
        out.note(f"warning: {escape_line(str(fault))}")


def check_kafka(out: Output, found: Settings, state: ControlState, bundle: Bundle) -> dict[str, list[str]]:
    """Warn of what Kafka lacks for a policy; the same as fields for --json."""
    from sluicegate.admin.prepare import topicless_pools, warn_of_new_gaps
    from sluicegate.infra.plan.check import administered

    pools, ours = topicless_pools(found, bundle), administered(found)
    for pool in pools if ours else ():
        why = "has no topic, so no job can run there; start `sluicegate up` again to create it"
        out.note(f"warning: pool `{escape_line(pool)}` {why}")
    return {"pools_without_topic": pools, "kafka": [] if ours else warn_of_new_gaps(out, found, state, bundle)}


def earlier(state: ControlState, named: str) -> SnapshotEntry:
    """The snapshot to go back to: the named one, or else the previous one. Raises BadInput when there is none."""
    from sluicegate.streams.control.fold import ACTIVATED_MAX

    if state.active is None:
        raise BadInput("no policy is active yet; run `sluicegate policy publish`")
    former = [state.snapshots[digest] for digest in dict.fromkeys(reversed(state.activated[:-1]))]
    former = [each for each in former if each.digest != state.active.digest]
    known = ", ".join([f"`{escape_line(each.name)}`" for each in former]) or "none"
    wanted = [each for each in former if named in (each.name, each.digest)] if named else former[:1]
    if len(wanted) > 1:
        raise BadInput(
            f"`{named}` matches several snapshots; give a digest: {', '.join(each.digest for each in wanted)}"
        )
    if not wanted:
        what = f"`{named}` was never active" if named else "there is no earlier snapshot"
        if named and len(state.activated) >= ACTIVATED_MAX:
            what = f"`{named}` is not among the last {ACTIVATED_MAX} active policies, so publish its files again"
        raise BadInput(f"{what}; earlier snapshots: {known}")
    return wanted[0]


def sign_off(
    snapshot: Annotated[str, Argument(metavar="SNAPSHOT", help="Name or digest of the proposed snapshot.")],
    reason: ReasonOption = "",
    person: AsPerson = "",
    yes: Annotated[bool, Option("--yes", help="Do not ask for confirmation.")] = False,
    as_json: JsonOption = False,
) -> None:
    """Agree to a proposed policy. It becomes active once everybody required has agreed.

    Prints who proposed it, why, and what it changes, then asks. Without a terminal, read `sluicegate control show` and
    give --yes. You sign as a person in the active `reviewers.yaml`; whoever proposed a policy cannot sign it off.
    """
    from sluicegate.admin.active_policy import bundle_of, compared, control_state

    out = Output(as_json)
    found = settings()
    name = speaker(found, "person", person)
    state = control_state(found)
    proposed = open_proposal(state, snapshot)
    told = compared(state, bundle_of(proposed.snapshot), proposed.settings)
    say_proposal(out, state, proposed, told["difference"])
    if not yes:
        _ask(out, proposed.snapshot)
    target: CommandFields = {"policy_snapshot": proposed.snapshot.name, "policy_digest": proposed.snapshot.digest}
    target["ref"] = proposed.command_id

    def write(speaking: Operator) -> str:
        return speaking.command("sign_off", "everything", reason or None, **target)

    obeyed = send(out, found, write, person=name)
    active = bool(obeyed.acknowledged) and not obeyed.awaiting and not obeyed.refused
    shown = {"snapshot": proposed.snapshot.name, "digest": proposed.snapshot.digest, "person": name, "active": active}
    said = f"{escape_line(name)} signed off {proposed.snapshot.name}{', which is now active' if active else ''}"
    finish(out, obeyed, {**shown, **told}, said)
    out.next("sluicegate control show")


def _ask(out: Output, snapshot: Snapshot) -> None:
    off_terminal = (
        "a sign-off needs confirmation; read the changes with `sluicegate control show`, then sign digest "
        f"`{snapshot.digest}` with --yes"
    )
    out.confirm("yes", f"sign off digest {snapshot.digest}", "nothing was signed", off_terminal)
