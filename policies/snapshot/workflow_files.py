"""Load workflow files without the rest of their policy folder, to draw or simulate them. Pure.

The caller passes the texts of the workflows, and those of the other files in the same folder. Of those other files,
only subworkflows and the constraint types in `bundle.yaml` are used. A mistake in an unrelated file, such as
`reviewers.yaml`, therefore does not keep a workflow from being drawn.
"""

from __future__ import annotations

from collections.abc import Mapping

import msgspec
from pydantic import BaseModel

from sluicegate.files.faults import Fault
from sluicegate.files.reading import read_source
from sluicegate.files.source import Source
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.definition import Definition
from sluicegate.policies.documents.models import detect_source_kind, parse_model
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.snapshot.semantics import Vocabulary, check_semantics, collect_constraint_types
from sluicegate.policies.workflows.compile import compile_workflow
from sluicegate.policies.workflows.references import check_workflows


class LoadedWorkflows(msgspec.Struct, frozen=True):
    """The compiled workflows by file, and all faults. With an error there are no definitions."""

    definitions: Mapping[str, Definition]
    faults: tuple[Fault, ...]


def read_workflows(texts: Mapping[str, str], sibling_texts: Mapping[str, str]) -> LoadedWorkflows:
    """Check and compile the workflows in these texts by file name; ``sibling_texts`` may have subworkflows."""
    sources = {file: read_source(file, text) for file, text in texts.items()}
    for source in sources.values():
        if source.root is not None and detect_source_kind(source) is not WorkflowDocument:
            source.add_fault((), "this is not a workflow", "give a file with `name`, `trigger` and `steps`")
    models: dict[str, BaseModel | None] = {
        file: parse_model(source) if detect_source_kind(source) is WorkflowDocument else None
        for file, source in sources.items()
    }
    _add_subworkflows(sources, models, {file: text for file, text in sibling_texts.items() if file not in texts})
    vocabulary = _read_vocabulary({**sibling_texts, **texts})
    for source in sources.values():
        if detect_source_kind(source) is WorkflowDocument:
            check_semantics(source, WorkflowDocument, vocabulary)
    check_workflows(sources, models)
    faults = tuple(sorted(fault for source in sources.values() for fault in source.faults))
    if any(fault.severity == "error" for fault in faults):
        return LoadedWorkflows({}, faults)
    documents = {model.name: model for model in models.values() if isinstance(model, WorkflowDocument)}
    requested = {file: model for file, model in models.items() if file in texts and isinstance(model, WorkflowDocument)}
    return LoadedWorkflows(
        {file: compile_workflow(document, documents) for file, document in requested.items()}, faults
    )


def _add_subworkflows(
    sources: dict[str, Source], models: dict[str, BaseModel | None], sibling_texts: Mapping[str, str]
) -> None:
    """Add the sibling files that define subworkflows of the loaded workflows, then their subworkflows, and so on."""
    available: dict[str, tuple[str, Source]] | None = None
    while True:
        workflows = [model for model in models.values() if isinstance(model, WorkflowDocument)]
        referenced = {
            step.workflow for model in workflows for step in model.steps.values() if step.workflow is not None
        }
        missing = sorted(referenced - {model.name for model in workflows})
        if missing and available is None:
            available = _index_workflows(sibling_texts)
        added = [available.pop(name) for name in missing if available and name in available]
        if not added:
            return
        for file, source in added:
            sources[file], models[file] = source, parse_model(source)


def _index_workflows(sibling_texts: Mapping[str, str]) -> dict[str, tuple[str, Source]]:
    """Return the workflows in these texts by name; if two have the same name, the first by file."""
    by_name: dict[str, tuple[str, Source]] = {}
    for file, text in sorted(sibling_texts.items()):
        if "trigger" not in text:  # every workflow has this key
            continue
        source = read_source(file, text)
        name = None if source.root is None else source.root.get_child("name")
        if name is not None and detect_source_kind(source) is WorkflowDocument:
            by_name.setdefault(str(name[1].value), (file, source))
    return by_name


def _read_vocabulary(texts: Mapping[str, str]) -> Vocabulary:
    """Return a vocabulary that has only the constraint types. They are None if `bundle.yaml` is invalid."""
    file = next((file for file in texts if docs.get_file_stem(file) == "bundle"), None)
    settings = docs.BundleDocument() if file is None else parse_model(read_source(file, texts[file]))
    types = collect_constraint_types(settings) if isinstance(settings, docs.BundleDocument) else None
    return Vocabulary(types, facts=None, hours=frozenset(), declarations=(), lists=None, conditions=set())
