"""Read a small policy that is written in the one file `policy.yaml`. Pure.

Besides rules, that file may have the keys of `actions.yaml`, `agents.yaml` and `reviewers.yaml`. It is split into those
documents as it is read, so the log and everything that reads the log know only one form of a policy:

    >>> texts = {"policy.yaml": "{ people: [{ id: ann, name: Ann }], rules: [] }"}
    >>> [(source.file, source.written_in) for source in read_documents(texts)]
    [('reviewers.yaml', 'policy.yaml')]
    >>> find_written_file(texts, "reviewers.yaml")
    'policy.yaml'
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Final

from sluicegate.files.reading import read_source
from sluicegate.files.source import Node, Source
from sluicegate.policies.documents.models import KINDS_BY_NAME, get_file_stem

SINGLE_FILE_STEM: Final = "policy"
_STEMS_BY_KEY: Final = {
    key: stem
    for stem in ("actions", "agents", "reviewers")
    for key in KINDS_BY_NAME[stem].model_fields
    if key not in ("version", "oidc")  # several documents have these two keys
}


def read_documents(texts: Mapping[str, str]) -> list[Source]:
    """Read the texts of a policy folder, and return one source for each document, sorted by name."""
    stems = {get_file_stem(name): name for name in texts}
    sources: list[Source] = []
    for name, text in texts.items():
        source = read_source(name, text)
        sources += _split(source, stems) if get_file_stem(name) == SINGLE_FILE_STEM else [source]
    return sorted(sources, key=lambda source: source.file)


def _split(source: Source, files_by_stem: Mapping[str, str]) -> list[Source]:
    root = source.root
    if root is None or root.kind != "map" or not any(key.value in _STEMS_BY_KEY for key, _ in root.value):
        return [source]
    sections: dict[str, Source] = {}
    for key, value in root.value:
        if (stem := _STEMS_BY_KEY.get(key.value)) is None:
            continue
        if stem in files_by_stem:
            message = f"`{key.value}` belongs in `{files_by_stem[stem]}`, because the folder has that file"
            source.add_fault((key.value,), message, "move it there", at_key=True)
            continue
        section = sections.setdefault(stem, source.create_section(stem + PurePosixPath(source.file).suffix))
        assert section.root is not None
        section.root.value.append((key, value))
    root.value = [(key, value) for key, value in root.value if key.value not in _STEMS_BY_KEY]
    if _has_rules(root):
        return [source, *sections.values()]
    source.root = None  # a new policy has no rule yet, and a layer without rules would be an error
    return [*([source] if source.faults else []), *sections.values()]


def _has_rules(root: Node) -> bool:
    return any((key.value, value.value) not in (("rules", []), ("rules", None)) for key, value in root.value)


def find_written_file(texts: Mapping[str, str], document: str) -> str:
    """Return the file in which a document is written, or ``document`` itself if the folder does not have it yet."""
    stem = get_file_stem(document)
    stems = {get_file_stem(name): name for name in texts}
    if document in texts or stem in stems:
        return document if document in texts else stems[stem]
    file = stems.get(SINGLE_FILE_STEM)
    sections = () if file is None else read_documents({file: texts[file]})
    return next((one.written_in for one in sections if get_file_stem(one.file) == stem), document)
