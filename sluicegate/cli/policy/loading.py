"""Reads policies and workflows for every command that needs them without Kafka."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer
from typer import Argument

from sluicegate.admin.policy_folder import policies_folder, quote_path
from sluicegate.cli import output
from sluicegate.cli.configuration import settings
from sluicegate.cli.options import JsonOption
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.schemas.safe_text import escape_line
from sluicegate.schemas.wording import counted

if TYPE_CHECKING:
    from sluicegate.policies.documents.definition import Definition
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.policies.snapshot.workflow_files import Workflows
    from sluicegate.schemas.files.faults import Fault


def places_of(given: Sequence[Path] | None) -> list[Path]:
    """The named files and folders, or else the policy folder."""
    return list(given or ()) or [policies_folder(settings(offline=True))]


def read_places(places: Sequence[Path]) -> dict[str, str]:
    """The texts of several files and folders by file name, together one bundle.

    Raises PolicyUnreadable, and PolicyFaults for a file that is not UTF-8 or a name that occurs twice.
    """
    from sluicegate.policies.parsing.faults import PolicyFaults
    from sluicegate.policies.snapshot.load import read_folder
    from sluicegate.schemas.files.faults import Fault

    texts: dict[str, str] = {}
    origins: dict[str, Path] = {}
    faults: list[Fault] = []
    for place in places:
        try:
            found = read_folder(place)
        except PolicyFaults as refused:
            faults += refused.faults
            continue
        for name, text in found.items():
            if name in texts:
                message = f"`{name}` is given twice, by `{origins[name]}` and by `{place}`"
                faults.append(Fault(name, 1, 1, "", message, "rename one, or give it once"))
            else:
                texts[name], origins[name] = text, place
    if faults:
        raise PolicyFaults(faults)
    return texts


def tried_bundle(places: Sequence[Path]) -> tuple[Bundle | None, tuple[Fault, ...]]:
    """The bundle and its warnings, or None and every fault. Raises PolicyUnreadable."""
    from sluicegate.policies.parsing.faults import PolicyFaults
    from sluicegate.policies.snapshot.load import parse_bundle

    try:
        bundle = parse_bundle(read_places(places))
    except PolicyFaults as refused:
        return None, refused.faults
    return bundle, bundle.warnings


def ready_bundle(out: Output, given: Sequence[Path] | None) -> tuple[Bundle, CompiledPolicy]:
    """A bundle ready to judge, by default that of the settings. Exits 1 for a fault; raises PolicyUnreadable."""
    from sluicegate.policies.snapshot.compile import compile_bundle

    places = places_of(given)
    bundle, faults = tried_bundle(places)
    for fault in faults:
        out.note(escape_line(str(fault), 2_000))
    if bundle is None:
        out.note(f"{counted(len(faults), 'fault')} in {named(places)}; run `sluicegate policy check` for details")
        out.result({"ok": False, "faults": faults})
        raise typer.Exit(output.NEGATIVE)
    return bundle, compile_bundle(bundle)


def named(places: Sequence[Path]) -> str:
    """The places in one line."""
    return ", ".join(escape_line(str(place)) for place in places)


@contextmanager
def whole_answer(out: Output) -> Iterator[None]:
    """With --json, print one JSON object even when the input is unusable; the error itself is raised on."""
    try:
        yield
    except SluicegateError as error:
        out.result({"ok": False, "faults": getattr(error, "faults", ()), "error": str(error)})
        raise


def text_of(path: Path) -> str:
    """A file's text. Raises BadInput."""
    try:
        return path.read_bytes().decode("utf-8-sig")
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise BadInput(f"cannot read `{path}`: {reason}; give a file of JSON or YAML") from None
    except UnicodeDecodeError:
        raise BadInput(f"`{path}` is not UTF-8; save it as UTF-8") from None


def print_fault(out: Output, fault: Fault) -> None:
    """A fault as compilers print it: place and message, the text there, the fix."""
    where = f"{fault.file}:{fault.line}:{fault.column}" if fault.line else fault.file
    out.say(f"{escape_line(where)}: {fault.severity}: {escape_line(fault.message)}")
    if fault.text:
        out.say(f"    {escape_line(fault.text)}")
    out.say(f"    fix: {escape_line(fault.fix)}")


def check_workflows(
    files: Annotated[list[Path], Argument(metavar="FILE...", help="Files of workflows.")],
    as_json: JsonOption = False,
) -> None:
    """Check workflows: the same as `sluicegate policy check FILE...`."""
    out = Output(as_json)
    with whole_answer(out):
        found = _read_workflows(files)
    for fault in found.faults:
        print_fault(out, fault)
    sound = [
        {"file": file, "name": definition.name, "trigger": definition.trigger, "steps": list(definition.steps)}
        for file, definition in found.definitions.items()
    ]
    out.result({"ok": bool(sound), "faults": found.faults, "workflows": sound})
    if not sound:
        out.say(counted(len(found.faults), "fault"))
        raise typer.Exit(output.NEGATIVE)
    for definition in found.definitions.values():
        out.say(f"ok: {definition.name}, {counted(len(definition.steps), 'step')}, started by {definition.trigger}")
    if len(files) == 1:
        out.next(f"sluicegate workflow simulate {quote_path(files[0])} --draw")


def are_workflows(places: Sequence[Path]) -> bool:
    """Whether these are files of workflows and nothing else. Raises PolicyUnreadable."""
    from sluicegate.policies.documents.models import kind_of_source
    from sluicegate.policies.documents.workflow import WorkflowDocument
    from sluicegate.policies.parsing.faults import PolicyFaults
    from sluicegate.schemas.files.reading import read_source

    if any(place.is_dir() for place in places):
        return False
    try:
        sources = [read_source(file, text) for file, text in read_places(places).items()]
    except PolicyFaults:
        return False
    return all(kind_of_source(source) is WorkflowDocument for source in sources)


def definition_in(file: Path) -> Definition:
    """The workflow of a file, ready to run. Raises PolicyUnreadable, PolicyFaults."""
    from sluicegate.policies.parsing.faults import PolicyFaults

    found = _read_workflows([file])
    if not found.definitions:
        raise PolicyFaults(found.faults)
    return next(iter(found.definitions.values()))


def _read_workflows(files: Sequence[Path]) -> Workflows:
    """Raises PolicyUnreadable for a folder or a missing file, PolicyFaults for a file that is not UTF-8."""
    from sluicegate.policies.parsing.faults import PolicyFaults, PolicyUnreadable
    from sluicegate.policies.snapshot.load import read_folder
    from sluicegate.policies.snapshot.workflow_files import read_workflows

    for file in files:
        if file.is_dir():
            raise PolicyUnreadable(f"`{file}` is a folder; give a workflow's file, or use `sluicegate policy check`")
    texts = read_places(files)
    beside: dict[str, str] = {}
    for folder in dict.fromkeys(file.parent for file in files):
        try:
            beside = {**read_folder(folder), **beside}
        except (PolicyFaults, PolicyUnreadable):
            continue  # an unreadable file beside it matters only if the workflow includes it, which is reported then
    return read_workflows(texts, beside)
