"""`sluicegate policy publish` and `sign-off`: which policy is active, and who agreed to it."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from typer import Argument, Option

from sluicegate.cli.policy.obeyed import finish, send
from sluicegate.cli.policy.proposal import bundle_of, check_signers, open_proposal, say_proposal
from sluicegate.cli.printing.configuration import policies_folder, settings, speaker
from sluicegate.cli.printing.options import AsOperator, AsPerson, JsonOption, ReasonOption
from sluicegate.cli.printing.output import Output
from sluicegate.cli.printing.visible import visible
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.keys.logins import OPERATOR

if TYPE_CHECKING:
    from sluicegate.clients.operator import Operator
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.streams.control.state import ControlState, Snapshot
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
    agree first, also for a rollback. Exit code 1: a gate refused or did not answer.
    """
    from sluicegate.cli.policy.control_log import compared, control_state, snapshot_of
    from sluicegate.cli.policy.prepare import git_state, read_bundle, topicless_pools
    from sluicegate.infra.plan.check import administered

    out, found = Output(as_json), settings()
    if back:
        state = control_state(found)
        new, step_settings, shown = earlier(state, folder), state.settings, dict[str, Any]()
        bundle = bundle_of(new)
        said = f"went back to {new.name}"
    else:
        place = policies_folder(found, folder)
        bundle, step_settings = read_bundle(found, place), found.step_settings()
        (commit, dirty), new, state = git_state(place), snapshot_of(bundle), control_state(found)
        shown = {"git_commit": commit, "git_dirty": dirty, "pools_without_topic": topicless_pools(found, bundle)}
        said = f"published {new.name} from {visible(str(place))}"
        _warn(out, bundle, place, shown["pools_without_topic"] if administered(found) else [])
        shown["kafka"] = [] if administered(found) else kafka_gaps(found, state, bundle)
    check_signers(found, state, new, operator)
    told = compared(state, bundle, step_settings)

    def write(speaking: Operator) -> str:
        if not back:
            speaking.publish_snapshot(new, shown["git_commit"], shown["git_dirty"])
        return speaking.activate(new, reason or None, step_settings, **told)

    obeyed = send(out, found, write, operator=operator)
    finish(out, obeyed, {"snapshot": new.name, "digest": new.digest, **shown, **told}, said, told["difference"])
    out.next("sluicegate control show" if obeyed.awaiting else "sluicegate tail")


def _warn(out: Output, bundle: Bundle, place: Path, poolless: list[str]) -> None:
    from sluicegate.policies.snapshot.load import parse_bundle, read_folder

    written = parse_bundle(read_folder(place)).snapshot_name
    if written != bundle.snapshot_name:
        out.note(f"the folder itself is {written}; the public keys of people were added from the run folder")
    for fault in bundle.warnings:
        out.note(f"warning: {visible(str(fault))}")
    for pool in poolless:
        why = "has no topic, so no job can run there; start `sluicegate up` with this folder once to create it"
        out.note(f"warning: pool `{visible(pool)}` {why}")


def kafka_gaps(found: Settings, state: ControlState, bundle: Bundle) -> list[str]:
    """Check the topics, and the logins that are new. It only warns: a stricter policy must not wait for an admin."""
    from sluicegate.cli.policy.kafka_gaps import warn_of_gaps
    from sluicegate.cli.policy.prepare import planned

    ready, plan = planned(found, bundle)
    known = {} if state.active is None else planned(found, bundle_of(state.active))[1].logins
    return warn_of_gaps(ready, plan.only(login for login in plan.logins if login not in known))


def earlier(state: ControlState, named: str) -> Snapshot:
    """The snapshot to go back to: the named one, or else the previous one. Raises BadInput when there is none."""
    if state.active is None:
        raise BadInput("no policy is active yet; run `sluicegate policy publish`")
    former = [state.snapshots[digest] for digest in dict.fromkeys(reversed(state.activated[:-1]))]
    former = [each for each in former if each.digest != state.active.digest]
    known = ", ".join([f"`{visible(each.name)}`" for each in former]) or "none"
    wanted = [each for each in former if named in (each.name, each.digest)] if named else former[:1]
    if len(wanted) > 1:
        raise BadInput(
            f"`{named}` matches several snapshots; give a digest: {', '.join(each.digest for each in wanted)}"
        )
    if not wanted:
        what = f"`{named}` was never active" if named else "there is no earlier snapshot"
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
    from sluicegate.cli.policy.control_log import compared, control_state

    out = Output(as_json)
    found = settings()
    name = speaker(found, "person", person)
    state = control_state(found)
    proposed = open_proposal(state, snapshot)
    told = compared(state, bundle_of(proposed.snapshot), proposed.settings)
    say_proposal(out, state, proposed, told["difference"])
    if not yes:
        _ask(out, proposed.snapshot)
    target = {"policy_snapshot": proposed.snapshot.name, "policy_digest": proposed.snapshot.digest}

    def write(speaking: Operator) -> str:
        return speaking.command("sign_off", "everything", reason or None, **target, ref=proposed.command_id)

    obeyed = send(out, found, write, person=name)
    active = bool(obeyed.acknowledged) and not obeyed.awaiting and not obeyed.refused
    shown = {"snapshot": proposed.snapshot.name, "digest": proposed.snapshot.digest, "person": name, "active": active}
    said = f"{visible(name)} signed off {proposed.snapshot.name}{', which is now active' if active else ''}"
    finish(out, obeyed, {**shown, **told}, said)
    out.next("sluicegate control show")


def _ask(out: Output, snapshot: Snapshot) -> None:
    off_terminal = (
        "a sign-off needs confirmation; read the changes with `sluicegate control show`, then sign digest "
        f"`{snapshot.digest}` with --yes"
    )
    out.confirm("yes", f"sign off digest {snapshot.digest}", "nothing was signed", off_terminal)
