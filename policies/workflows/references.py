"""Find the mistakes that only show when all workflows of a policy folder are looked at together.

No two workflows may have the same name or trigger. Each subworkflow must exist, and a workflow must not contain itself.
For example, if `refund` includes `fraud-check` and `fraud-check` includes `refund`, the first file gets this error:

    a workflow contains itself: `refund` -> `fraud-check` -> `refund`

`checks.py` has the checks for a single document.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pydantic import BaseModel

from sluicegate.files.faults import suggest
from sluicegate.files.source import Source, as_mapping
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.workflows.compile import compile_workflow
from sluicegate.policies.workflows.when import WhenError, parse
from sluicegate.schemas.errors import BadInput


def check_workflows(sources: Mapping[str, Source], models: Mapping[str, BaseModel | None]) -> None:
    """Record each mistake in the source that has it. Both arguments are by file name; an invalid file has no model."""
    by_file = {file: model for file, model in models.items() if isinstance(model, WorkflowDocument)}
    _check_unique(sources, by_file)
    by_name = {document.name: document for document in by_file.values()}
    # A workflow with errors still has a name, so references to it are not reported.
    broken = {_get_workflow_name(sources[file]) for file, model in models.items() if model is None}
    for file, document in by_file.items():
        references = [(step, entry.workflow) for step, entry in document.steps.items() if entry.workflow is not None]
        for step, name in references:
            path = ("steps", step, "workflow")
            if name in by_name:
                cycle = _find_subworkflow_chain(by_name, name, document.name)
                if cycle:
                    cycle_text = " -> ".join(f"`{workflow}`" for workflow in (document.name, *cycle))
                    sources[file].add_fault(
                        path, f"a workflow contains itself: {cycle_text}", "remove one of these steps"
                    )
                _check_output(sources[file], step, document, by_name[name])
            elif name not in broken:
                sources[file].add_fault(
                    path, f"there is no workflow `{name}`", suggest(name, set(by_name) - {document.name})
                )
    if not broken and not any(fault.severity == "error" for file in by_file for fault in sources[file].faults):
        _check_sizes(sources, by_file, by_name)


def _check_unique(sources: Mapping[str, Source], by_file: Mapping[str, WorkflowDocument]) -> None:
    first: dict[tuple[str, str], str] = {}
    for file, document in by_file.items():
        for key, value in (("name", document.name), ("trigger", document.trigger)):
            other = first.setdefault((key, value), file)
            if other != file:
                message = f"`{other}` has the same {key} `{value}`"
                sources[file].add_fault((key,), message, f"give each workflow its own {key}")


def _check_output(source: Source, step: str, document: WorkflowDocument, subworkflow: WorkflowDocument) -> None:
    """Check that the `output` of a subworkflow step names only steps of that workflow."""
    for name, text in (document.steps[step].output or {}).items():
        try:
            paths = parse(text).paths
        except WhenError:
            continue
        for path in paths:
            if path[0] == "steps" and path[1:2] and path[1] not in subworkflow.steps:
                message = f"`{subworkflow.name}` has no step `{path[1]}`"
                source.add_fault(("steps", step, "output", name), message, suggest(str(path[1]), subworkflow.steps))


def _check_sizes(
    sources: Mapping[str, Source], by_file: Mapping[str, WorkflowDocument], by_name: Mapping[str, WorkflowDocument]
) -> None:
    """Compile each workflow, to find those that are too large or nested too deeply once subworkflows are included."""
    for file, document in by_file.items():
        try:
            compile_workflow(document, by_name)
        except BadInput as problem:
            message, _, fix = str(problem).rpartition("; ")
            sources[file].add_fault(("steps",), message, fix, at_key=True)


def _get_workflow_name(source: Source) -> str:
    return str(as_mapping(source.root.to_plain() if source.root is not None else None).get("name"))


def _find_subworkflow_chain(by_name: Mapping[str, WorkflowDocument], start: str, end: str) -> list[str]:
    """Return the chain of subworkflows from one workflow to another; empty when there is none."""
    chains: dict[str, list[str]] = {start: [start]}
    queue = [start]
    while queue and end not in chains:
        name = queue.pop(0)
        for subworkflow in _list_subworkflows(by_name.get(name)):
            if subworkflow not in chains:
                chains[subworkflow] = [*chains[name], subworkflow]
                queue.append(subworkflow)
    return chains.get(end, [])


def _list_subworkflows(document: WorkflowDocument | None) -> Iterable[str]:
    return [] if document is None else [step.workflow for step in document.steps.values() if step.workflow is not None]
