"""`sluicegate policy enforce`: end observe mode in the files, and publish them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated

from typer import Argument, Option

from sluicegate.cli.policy.activation import publish
from sluicegate.cli.policy.loading import write_texts
from sluicegate.cli.printing.configuration import editable_folder, settings
from sluicegate.cli.printing.options import AsOperator, JsonOption, ReasonOption
from sluicegate.cli.printing.output import Output
from sluicegate.cli.printing.visible import visible
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.streams.keys.logins import OPERATOR


def enforce(
    names: Annotated[
        list[str] | None, Argument(metavar="[NAME]...", help="Files, without suffix. Default: all.")
    ] = None,
    policies: Annotated[str, Option(metavar="FOLDER", help="The folder. Default: the setting `policies`.")] = "",
    reason: ReasonOption = "",
    operator: AsOperator = OPERATOR,
    as_json: JsonOption = False,
) -> None:
    """Turn `mode: observe` into `mode: enforce`, and publish the folder with all your other edits.

    Classes of agents that are only observed stay so. `sluicegate policy publish --rollback` goes back.
    """
    from sluicegate.policies.snapshot.load import read_folder

    out, folder = Output(as_json), editable_folder(settings(), policies)
    before = read_folder(folder)
    changed, removed = enforced(before, names or ())
    write_texts(folder, changed)
    for name in removed:
        (folder / name).unlink()
    try:
        publish(str(folder), reason=reason or f"enforce {', '.join(changed)}", operator=operator, as_json=as_json)
    except (SluicegateError, KeyboardInterrupt):  # the files must not say that they are enforced
        write_texts(folder, {name: before[name] for name in (*changed, *removed)})
        raise
    out.note(visible("; ".join([*(f"changed {each}" for each in changed), *(f"removed {each}" for each in removed)])))


def enforced(texts: Mapping[str, str], names: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """The files that change, with their texts, and those to remove. Raises PolicyFaults, or BadInput for no effect."""
    from sluicegate.adapters.drafting import meanwhile
    from sluicegate.policies.snapshot.load import parse_bundle
    from sluicegate.schemas.files.source import mapping_of

    documents = parse_bundle(texts).documents
    observed = {
        Path(file).stem: file for file, document in documents.items() if mapping_of(document).get("mode") == "observe"
    }
    if not observed:
        raise BadInput("no file says `mode: observe`; `sluicegate policy publish` activates the folder as it is")
    if unknown := sorted(set(names) - observed.keys()):
        raise BadInput(f"`{unknown[0]}` is not in observe mode; these are: {', '.join(observed)}")
    if names and "bundle" in observed and "bundle" not in names:
        raise BadInput(f"`{observed['bundle']}` observes everything, so nothing would be held; name `bundle` too")
    changed = {observed[name]: _with_mode(observed[name], texts[observed[name]]) for name in names or observed}
    # One that somebody has edited stays. It can hold more, and its `allow` loses against the enforced rules.
    return changed, [file for file, text in map(meanwhile, dict.fromkeys(names or observed)) if texts.get(file) == text]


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
