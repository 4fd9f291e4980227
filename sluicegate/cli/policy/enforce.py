"""The command `sluicegate policy enforce`, which ends observe mode in policy files and publishes those files.

Only the word `observe` is replaced, so comments and layout stay as they are:

    >>> switch_to_enforce({"bundle.yaml": "mode: observe  # for the first week"}, names=[])
    {'bundle.yaml': 'mode: enforce  # for the first week'}

Unrelated edits in the folder are not published. If publishing fails, the files are changed back, so that they never
claim to enforce what the gate only observes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer
from typer import Argument, Option

from sluicegate.admin.folder_record import Documents
from sluicegate.admin.observe_mode import find_observed_files, warn_of_observe_mode
from sluicegate.admin.policy_folder import resolve_editable_folder, write_texts
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.options import AsOperator, JsonOption, ReasonOption
from sluicegate.cli.output import Output
from sluicegate.cli.policy.acknowledgements import report_result
from sluicegate.cli.policy.activation import describe_publication, publish, publish_edit
from sluicegate.schemas.errors import BadInput
from sluicegate.streams.keys.logins import OPERATOR
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.admin.folder_sync import Edit, FolderSync


def enforce(
    names: Annotated[
        list[str] | None,
        Argument(
            metavar="[NAME]...",
            help="The names of the policy files, without their suffix. Default: all files in observe mode.",
        ),
    ] = None,
    policies: Annotated[
        str, Option(metavar="FOLDER", help="The policy folder. Default: the folder that `up` uses.")
    ] = "",
    reason: ReasonOption = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Switch policy files from `mode: observe` to `mode: enforce`, and publish them.

    Edits in unrelated files are not published. Agent classes that are in observe mode stay in observe mode. To undo the
    change, run `sluicegate policy publish --rollback`.

    Example:
        sluicegate policy enforce git --reason "observed for a week"
    """
    from sluicegate.admin.active_policy import load_control_state
    from sluicegate.admin.folder_sync import FolderSync
    from sluicegate.admin.prepare import read_bundle
    from sluicegate.policies.snapshot.load import read_folder

    out, settings = Output(as_json), load_settings()
    folder = resolve_editable_folder(settings, policies)
    old_texts = read_folder(folder)
    sync = FolderSync(settings, load_control_state(settings), folder, read_bundle(settings, folder))
    changed = switch_to_enforce(old_texts, names or (), sync.active)
    reason = reason or f"enforce {', '.join(changed)}"
    write_texts(folder, changed)
    published = False
    try:
        if sync.has_own_policy:
            bundle, result, fields = publish_edit(out, sync, _plan_edit(sync, list(changed)), reason, operator)
            published = not result.refused
            report_result(out, result, fields, describe_publication(bundle, result), fields["difference"])
            warn_of_observe_mode(out, settings, bundle, folder)
        else:
            publish(str(folder), reason=reason, operator=operator, as_json=as_json)
            published = True
    except typer.Exit:
        # The policy may be published although a gate did not answer.
        published = published or load_control_state(settings).active != sync.state.active
        raise
    finally:
        if not published:  # the files must not say that they are enforced
            write_texts(folder, {name: old_texts[name] for name in changed})
    if edited := [name for name, text in changed.items() if text != old_texts[name]]:  # empty after a rollback
        out.note(escape_line("; ".join(f"changed {name}" for name in edited)))


def _plan_edit(sync: FolderSync, files: Sequence[str]) -> Edit:
    """Return the edit that enforces these files in the active policy.

    For a file `NAME.yaml`, the edit includes the user's unpublished changes to that file, to its list of known targets,
    and to the actions for `job.NAME.*`. Raises BadInput if one of those has changed in the active policy too.
    """
    from sluicegate.admin.folder_sync import find_file
    from sluicegate.policies.drafting.rendering import OWN_FILES, to_list_name

    written = sync.written
    base = sync.base or sync.active
    actions = find_file(sync.written, "actions")
    prefixes = tuple(f"job.{Path(file).stem}." for file in files)

    def select_actions(documents: Documents, *, related: bool = True) -> list[Any]:
        entries = documents.get(actions, {}).get("actions", [])
        return [entry for entry in entries if all(topic.startswith(prefixes) for topic in entry["topics"]) == related]

    # `policy draft` writes these files together with the rules.
    drafted = [f"{to_list_name(Path(file).stem)}.yaml" for file in files]
    if OWN_FILES not in sync.active:
        drafted.append(OWN_FILES)
    own = [file for file in dict.fromkeys((*files, *drafted)) if file in written]
    edited = [file for file in own if written[file] != base.get(file) or file not in sync.active]
    added_actions = [] if select_actions(sync.active) else select_actions(written)
    if not added_actions and select_actions(written) not in (select_actions(base), select_actions(sync.active)):
        if select_actions(written, related=False) != select_actions(sync.active, related=False):
            raise BadInput(f"`{actions}` also has unpublished changes to other actions; publish the folder first")
        edited.append(actions)
    if conflicts := [file for file in sync.list_overwritten_files() if file in edited]:
        raise BadInput(
            f"nothing was enforced: the active policy has changes in {', '.join(conflicts)} that `{sync.folder}` lacks"
            f"; merge the two versions and publish the result first\n{sync.export_active()}"
        )

    def edit(before: Documents) -> Documents:
        after = {**before, **{file: written[file] for file in edited}}
        if added_actions and not select_actions(after):
            entries = [*select_actions(after, related=False), *added_actions]
            after[actions] = {**(after.get(actions) or written[actions]), "actions": entries}
        return after | {file: {**after[file], "mode": "enforce"} for file in files}

    return edit


def switch_to_enforce(
    texts: Mapping[str, str], names: Sequence[str], active: Documents | None = None
) -> dict[str, str]:
    """Return the new text of each file to enforce. Raises PolicyFaults, or BadInput if it would have no effect.

    After a rollback, a file may be in observe mode only in the ``active`` policy. Its text is then returned unchanged.
    """
    from sluicegate.policies.snapshot.load import parse_bundle

    in_folder = find_observed_files(parse_bundle(texts).documents)
    observed = {name: file for name, file in find_observed_files(active or {}).items() if file in texts} | in_folder
    if not observed:
        raise BadInput("no file says `mode: observe`; `sluicegate policy publish` activates the folder as it is")
    if unknown := sorted(set(names) - observed.keys()):
        raise BadInput(f"`{unknown[0]}` is not in observe mode; these are: {', '.join(observed)}")
    if names and "bundle" in observed and "bundle" not in names:
        raise BadInput(f"`{observed['bundle']}` observes everything, so nothing would be held; name `bundle` too")
    files = [observed[name] for name in names or observed]
    return {file: _replace_mode(file, texts[file]) if file in in_folder.values() else texts[file] for file in files}


def _replace_mode(file: str, text: str) -> str:
    from sluicegate.files.reading import read_source

    root = read_source(file, text).root
    mode_entry = None if root is None else root.get_child("mode")
    assert mode_entry is not None
    lines = text.split("\n")
    row, column = mode_entry[1].line - 1, mode_entry[1].column - 1
    if "observe" not in lines[row][column : column + len('"observe')]:
        raise BadInput(f"`mode` in `{file}` is written in an unusual way; change it by hand, and publish")
    lines[row] = lines[row][:column] + lines[row][column:].replace("observe", "enforce", 1)
    return "\n".join(lines)
