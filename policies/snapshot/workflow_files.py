"""Read workflows without the rest of a bundle, to draw or simulate them. Pure: the texts are given.

Subworkflows and the constraint types of `bundle.yaml` are looked up in other files of the same folder.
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
    """Add the files with missing subworkflows until nothing is missing or nothing can be found."""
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
        source = read_source(file, text) if "trigger" in text else None
        name = None if source is None or source.root is None else source.root.get_child("name")
        if source is not None and name is not None and detect_source_kind(source) is WorkflowDocument:
            by_name.setdefault(str(name[1].value), (file, source))
    return by_name


def _read_vocabulary(texts: Mapping[str, str]) -> Vocabulary:
    """Return the constraint types; unknown when `bundle.yaml` has faults."""
    file = next((file for file in texts if docs.get_file_stem(file) == "bundle"), None)
    settings = docs.BundleDocument() if file is None else parse_model(read_source(file, texts[file]))
    types = collect_constraint_types(settings) if isinstance(settings, docs.BundleDocument) else None
    return Vocabulary(types, facts=None, hours=frozenset(), declarations=(), lists=None, conditions=set())
