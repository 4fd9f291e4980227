"""`sluicegate policy enforce`: end observe mode in the files, and publish them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer import Argument, Option

from sluicegate.admin.folder_record import Documents
from sluicegate.admin.observe_mode import observed_files, warn_of_observing
from sluicegate.admin.policy_folder import editable_folder, write_texts
from sluicegate.cli.configuration import settings
from sluicegate.cli.options import AsOperator, JsonOption, ReasonOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.acknowledgements import finish
from sluicegate.cli.policy.activation import check_kafka, publish, publish_edit
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.safe_text import escape_line
from sluicegate.streams.keys.logins import OPERATOR

if TYPE_CHECKING:
    from sluicegate.admin.folder_sync import Edit, FolderSync


def enforce(
    names: Annotated[
        list[str] | None, Argument(metavar="[NAME]...", help="Files, without suffix. Default: all.")
    ] = None,
    policies: Annotated[str, Option(metavar="FOLDER", help="The folder. Default: the folder of `up`.")] = "",
    reason: ReasonOption = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Turn `mode: observe` into `mode: enforce`, and publish these files, but no other edit.

    Classes of agents that are only observed stay so. `sluicegate policy publish --rollback` goes back.
    """
    from sluicegate.admin.active_policy import control_state
    from sluicegate.admin.folder_sync import FolderSync
    from sluicegate.admin.prepare import read_bundle
    from sluicegate.policies.snapshot.load import read_folder

    out, found = Output(as_json), settings()
    folder = editable_folder(found, policies)
    before = read_folder(folder)
    changed = enforced(before, names or ())
    reason = reason or f"enforce {', '.join(changed)}"
    sync = FolderSync(found, control_state(found), folder, read_bundle(found, folder))
    write_texts(folder, changed)
    published = False
    try:
        if sync.has_own_policy:
            bundle, obeyed, shown = publish_edit(out, sync, _plan_edit(sync, list(changed)), reason, operator)
            published = not obeyed.refused
            shown |= check_kafka(out, found, sync.state, bundle)
            finish(out, obeyed, shown, f"published {bundle.snapshot_name}", shown["difference"])
            warn_of_observing(out, found, bundle, folder)
        else:
            publish(str(folder), reason=reason, operator=operator, as_json=as_json)
            published = True
    except typer.Exit:
        published = published or control_state(found).active != sync.state.active  # a gate may only have been silent
        raise
    finally:
        if not published:  # the files must not say that they are enforced
            write_texts(folder, {name: before[name] for name in changed})
    out.note(escape_line("; ".join(f"changed {each}" for each in changed)))


def _plan_edit(sync: FolderSync, files: Sequence[str]) -> Edit:
    """The change that enforces these files, with the user's edits of them and of their actions, `job.NAME.*`.

    Raises BadInput if one of these has changed in the active policy too.
    """
    from sluicegate.admin.folder_sync import find_file

    written, base, actions = sync.written, sync.base or sync.active, find_file(sync.written, "actions")
    prefixes = tuple(f"job.{Path(file).stem}." for file in files)

    def select_actions(documents: Documents, *, related: bool = True) -> list[Any]:
        entries = documents.get(actions, {}).get("actions", [])
        return [entry for entry in entries if all(topic.startswith(prefixes) for topic in entry["topics"]) == related]

    edited = [file for file in files if written[file] != base.get(file) or file not in sync.active]
    added_actions = [] if select_actions(sync.active) else select_actions(written)
    if not added_actions and select_actions(written) not in (select_actions(base), select_actions(sync.active)):
        if select_actions(written, related=False) != select_actions(sync.active, related=False):
            raise BadInput(f"`{actions}` differs from the active policy in these and other actions; publish it first")
        edited.append(actions)
    if conflicts := [file for file in sync.overwritten_files() if file in edited]:
        raise BadInput(
            f"nothing was enforced: the active policy has changes in {', '.join(conflicts)} that `{sync.folder}` lacks"
            f"; publish what you want first\n{sync.export_active()}"
        )

    def edit(before: Documents) -> Documents:
        after = {**before, **{file: written[file] for file in edited}}
        if added_actions and not select_actions(after):
            entries = [*select_actions(after, related=False), *added_actions]
            after[actions] = {**(after.get(actions) or written[actions]), "actions": entries}
        return after | {file: {**after[file], "mode": "enforce"} for file in files}

    return edit


def enforced(texts: Mapping[str, str], names: Sequence[str]) -> dict[str, str]:
    """The files that change, with their texts. Raises PolicyFaults, or BadInput for no effect."""
    from sluicegate.policies.snapshot.load import parse_bundle

    observed = observed_files(parse_bundle(texts).documents)
    if not observed:
        raise BadInput("no file says `mode: observe`; `sluicegate policy publish` activates the folder as it is")
    if unknown := sorted(set(names) - observed.keys()):
        raise BadInput(f"`{unknown[0]}` is not in observe mode; these are: {', '.join(observed)}")
    if names and "bundle" in observed and "bundle" not in names:
        raise BadInput(f"`{observed['bundle']}` observes everything, so nothing would be held; name `bundle` too")
    return {observed[name]: _with_mode(observed[name], texts[observed[name]]) for name in names or observed}


def _with_mode(file: str, text: str) -> str:
    from sluicegate.schemas.files.reading import read_source

    root = read_source(file, text).root
    found = None if root is None else root.child("mode")
    assert found is not None
    lines, row, column = text.split("\n"), found[1].line - 1, found[1].column - 1
    if "observe" not in lines[row][column : column + len('"observe')]:
        raise BadInput(f"`mode` in `{file}` is written in an unusual way; change it by hand, and publish")
    lines[row] = lines[row][:column] + lines[row][column:].replace("observe", "enforce", 1)
    return "\n".join(lines)
