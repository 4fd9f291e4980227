"""Load policies and workflows from files, and print their errors ("faults"). Nothing here needs Kafka.

`load_policy` is for commands that need a valid policy: it prints the errors and exits. `try_load_bundle` returns the
errors instead, for `sluicegate policy check`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import typer

from sluicegate.admin.policy_folder import quote_path, resolve_policy_folder
from sluicegate.cli import output
from sluicegate.cli.configuration import load_settings
from sluicegate.cli.output import Output
from sluicegate.files.faults import reject_ineffective_keys
from sluicegate.schemas.errors import BadInput, SluicegateError
from sluicegate.text.formatting import format_count
from sluicegate.text.safe_text import escape_line

if TYPE_CHECKING:
    from sluicegate.files.faults import Fault
    from sluicegate.policies.documents.definition import Definition
    from sluicegate.policies.snapshot.compile import CompiledPolicy
    from sluicegate.policies.snapshot.load import Bundle
    from sluicegate.policies.snapshot.workflow_files import LoadedWorkflows


def resolve_paths(paths: Sequence[Path] | None) -> list[Path]:
    """The named files and folders, or else the policy folder."""
    return list(paths or ()) or [resolve_policy_folder(load_settings(offline=True))]


def read_policy_files(paths: Sequence[Path]) -> dict[str, str]:
    """Read several files and folders that together form one bundle; return their texts by file name.

    Raises PolicyUnreadable, and PolicyFaults for a file that is not UTF-8 or a name that occurs twice.
    """
    from sluicegate.files.faults import Fault
    from sluicegate.policies.parsing.faults import PolicyFaults
    from sluicegate.policies.snapshot.load import read_folder

    texts: dict[str, str] = {}
    origins: dict[str, Path] = {}
    faults: list[Fault] = []
    for path in paths:
        try:
            files = read_folder(path)
        except PolicyFaults as error:
            faults += error.faults
            continue
        for name, text in files.items():
            if name in texts:
                message = f"`{name}` is given twice, by `{origins[name]}` and by `{path}`"
                faults.append(Fault(name, 1, 1, "", message, "rename one, or give it once"))
            else:
                texts[name], origins[name] = text, path
    if faults:
        raise PolicyFaults(faults)
    return texts


def try_load_bundle(paths: Sequence[Path]) -> tuple[Bundle | None, tuple[Fault, ...]]:
    """The bundle and its warnings, or None and every fault. Raises PolicyUnreadable."""
    from sluicegate.policies.parsing.faults import PolicyFaults
    from sluicegate.policies.snapshot.load import parse_bundle

    try:
        bundle = parse_bundle(read_policy_files(paths))
    except PolicyFaults as error:
        return None, error.faults
    return bundle, bundle.warnings


def load_policy(out: Output, named_paths: Sequence[Path] | None) -> tuple[Bundle, CompiledPolicy]:
    """Load and compile a bundle, by default the policy folder. Exits 1 for a fault; raises PolicyUnreadable."""
    from sluicegate.policies.snapshot.compile import compile_bundle

    paths = resolve_paths(named_paths)
    bundle, faults = try_load_bundle(paths)
    for fault in faults:
        out.note(escape_line(str(fault), 2_000))
    if bundle is None:
        out.note(
            f"{format_count(len(faults), 'problem')} in {format_paths(paths)}; run `sluicegate policy check` for "
            "details"
        )
        out.print_json({"ok": False, "faults": faults})
        raise typer.Exit(output.NEGATIVE)
    return bundle, compile_bundle(bundle)


def format_paths(paths: Sequence[Path]) -> str:
    """Join the paths with commas."""
    return ", ".join(escape_line(str(path)) for path in paths)


@contextmanager
def errors_as_json(out: Output) -> Iterator[None]:
    """With --json, print one JSON object even if the block fails; the error is then re-raised."""
    try:
        yield
    except SluicegateError as error:
        out.print_json({"ok": False, "faults": getattr(error, "faults", ()), "error": str(error)})
        raise


def read_text_file(path: Path) -> str:
    """A file's text. Raises BadInput."""
    try:
        return path.read_bytes().decode("utf-8-sig")
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise BadInput(f"cannot read `{path}`: {reason}; give a file of JSON or YAML") from None
    except UnicodeDecodeError:
        raise BadInput(f"`{path}` is not UTF-8; save it as UTF-8") from None


def print_fault(out: Output, fault: Fault) -> None:
    """Print an error as a compiler would: its position and message, the text at that position, and the fix."""
    where = f"{fault.file}:{fault.line}:{fault.column}" if fault.line else fault.file
    out.say(f"{escape_line(where)}: {fault.severity}: {escape_line(fault.message)}")
    if fault.text:
        out.say(f"    {escape_line(fault.text)}")
    out.say(f"    fix: {escape_line(fault.fix)}")


def check_workflows(files: Sequence[Path], as_json: bool) -> None:
    """Check files of workflows for `sluicegate policy check`, and print the result."""
    out = Output(as_json)
    with errors_as_json(out):
        workflows = _read_workflows(files)
    faults = reject_ineffective_keys(workflows.faults)
    for fault in faults:
        print_fault(out, fault)
    valid = [
        {"file": file, "name": definition.name, "trigger": definition.trigger, "steps": list(definition.steps)}
        for file, definition in workflows.definitions.items()
        if not any(fault.has_no_effect for fault in faults)
    ]
    out.print_json({"ok": bool(valid), "faults": faults, "workflows": valid})
    if not valid:
        out.say(format_count(len(workflows.faults), "problem"))
        raise typer.Exit(output.NEGATIVE)
    for definition in workflows.definitions.values():
        out.say(
            f"ok: {definition.name}, {format_count(len(definition.steps), 'step')}, started by {definition.trigger}"
        )
    if len(files) == 1:
        out.suggest(f"sluicegate workflow simulate {quote_path(files[0])} --draw")


def are_workflows(paths: Sequence[Path]) -> bool:
    """Return whether every path is a workflow file. Raises PolicyUnreadable."""
    from sluicegate.files.reading import read_source
    from sluicegate.policies.documents.models import detect_source_kind
    from sluicegate.policies.documents.workflow import WorkflowDocument
    from sluicegate.policies.parsing.faults import PolicyFaults

    if any(path.is_dir() for path in paths):
        return False
    try:
        sources = [read_source(file, text) for file, text in read_policy_files(paths).items()]
    except PolicyFaults:
        return False
    return all(detect_source_kind(source) is WorkflowDocument for source in sources)


def load_workflow(file: Path) -> Definition:
    """The workflow of a file, ready to run. Raises PolicyUnreadable, PolicyFaults."""
    from sluicegate.policies.parsing.faults import PolicyFaults

    workflows = _read_workflows([file])
    if not workflows.definitions:
        raise PolicyFaults(workflows.faults)
    return next(iter(workflows.definitions.values()))


def _read_workflows(files: Sequence[Path]) -> LoadedWorkflows:
    """Read workflow files, together with the files beside them, which a workflow may include.

    Raises PolicyUnreadable for a folder or a missing file, and PolicyFaults for a file that is not UTF-8.
    """
    from sluicegate.policies.parsing.faults import PolicyFaults, PolicyUnreadable
    from sluicegate.policies.snapshot.load import read_folder
    from sluicegate.policies.snapshot.workflow_files import read_workflows

    for file in files:
        if file.is_dir():
            raise PolicyUnreadable(f"`{file}` is a folder; give a workflow's file, or use `sluicegate policy check`")
    texts = read_policy_files(files)
    sibling_texts: dict[str, str] = {}
    for folder in dict.fromkeys(file.parent for file in files):
        try:
            sibling_texts = {**read_folder(folder), **sibling_texts}
        except (PolicyFaults, PolicyUnreadable):
            continue  # an unreadable file beside it matters only if the workflow includes it, which is reported then
    return read_workflows(texts, sibling_texts)
