"""Read a folder of policy files, validate it, and return a `Bundle`.

`read_folder` reads the texts, and `parse_bundle` parses and checks them. If any file is invalid, `PolicyFaults` lists
the mistakes of all files at once.

A bundle is named after the digest of its content. Comments, spacing and the order of keys do not change the digest:

    >>> first = parse_bundle({"bundle.yaml": "{ version: v2, default: deny }"})
    >>> second = parse_bundle({"bundle.yaml": "{ default: deny, version: v2 }  # strict"})
    >>> first.snapshot_name
    'v2:...'
    >>> first.snapshot_name == second.snapshot_name
    True

The digest is the SHA-256 of the RFC 8785 JSON of {file name: parsed document}, so other tools can compute it too. A
policy with many agents is published in parts (`agent_parts.py`), and its digest is that of the list of its parts.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cache, lru_cache
from importlib import resources
from pathlib import Path, PurePosixPath
from typing import Any, Final, Generic, TypeVar

import msgspec
import rfc8785
from pydantic import BaseModel

from sluicegate.files.faults import Fault
from sluicegate.files.reading import decode_utf8
from sluicegate.files.source import DOCUMENT_CHARS_MAX, Json, Source, to_source
from sluicegate.policies.calls.checks import check_calls
from sluicegate.policies.documents import models as docs
from sluicegate.policies.documents.calls import ListsDocument, ProgramsDocument
from sluicegate.policies.documents.desk import ContractDocument, ReviewersDocument
from sluicegate.policies.documents.models import detect_source_kind, parse_model
from sluicegate.policies.documents.output import OutputPolicyDocument
from sluicegate.policies.documents.probes import ProbesDocument
from sluicegate.policies.documents.workflow import WorkflowDocument
from sluicegate.policies.parsing.faults import PolicyFaults, PolicyUnreadable
from sluicegate.policies.parsing.fields import Match
from sluicegate.policies.rules.constraints import ConstraintType
from sluicegate.policies.snapshot.agent_parts import (
    AgentsPart,
    build_part_fault,
    check_across_parts,
    find_many_agents,
    load_agents_part,
    merge_agents,
    read_entries,
    split_agents,
)
from sluicegate.policies.snapshot.ineffective_keys import check_ineffective_keys
from sluicegate.policies.snapshot.references import check_references
from sluicegate.policies.snapshot.semantics import Vocabulary, check_semantics, collect_constraint_types
from sluicegate.policies.snapshot.single_file import read_documents
from sluicegate.policies.snapshot.unknown_names import check_unknown_names
from sluicegate.schemas.ids import WORKFLOW
from sluicegate.schemas.snapshot_parts import SNAPSHOT_DIGITS, Manifest, Parts, compute_digest, read_manifest

SUFFIXES: Final = (".yaml", ".yml", ".json")
FILES_MAX: Final = 200
"""How many documents a bundle may have."""
DEFAULT_VERSION: Final = "v1"
OUTPUT_POLICY_FILE: Final = "output-policy.yaml"

M = TypeVar("M", bound=BaseModel)

_SINGLETON_KINDS: Final[tuple[type[BaseModel], ...]] = (
    docs.AutonomyDocument,
    docs.AuditDocument,
    ContractDocument,
    ProbesDocument,
)


@dataclass(frozen=True, slots=True)
class NamedDocument(Generic[M]):
    """A document and the name of its file."""

    file: str
    document: M


@dataclass(frozen=True, slots=True)
class Bundle:
    """A validated policy folder with its name and digest. Do not mutate ``documents``.

    ``published`` is the text of the snapshot's record, whose hash is the digest. With many agents, that text only lists
    the digests of the ``parts``.
    """

    documents: Mapping[str, Json]
    version: str
    snapshot_name: str
    snapshot_digest: str
    settings: docs.BundleDocument
    constraint_types: Mapping[str, ConstraintType]
    layers: Mapping[str, NamedDocument[docs.RulesDocument]]
    autonomy: NamedDocument[docs.AutonomyDocument] | None
    audit: NamedDocument[docs.AuditDocument] | None
    actions: docs.ActionsDocument
    agents: docs.AgentsDocument
    reviewers: ReviewersDocument
    contract: ContractDocument | None
    probes: ProbesDocument | None
    baseline: docs.BaselineDocument | None
    output_policy: OutputPolicyDocument | None
    workflows: Mapping[str, WorkflowDocument]
    lists: Mapping[str, Sequence[str]]
    programs: Sequence[ProgramsDocument]
    warnings: tuple[Fault, ...]
    published: str
    parts: Parts = ()
    checked_parts: Sequence[AgentsPart] = ()
    """Keeps these parts in memory, so that the next policy with the same agents need not check them again."""

    def iter_matches(self) -> Iterator[tuple[Match, str | None]]:
        """Yield the match of every rule with its decision, and those of audits and routes with None."""
        levels = () if self.autonomy is None else self.autonomy.document.autonomy_levels.values()
        for rules in (*(layer.document.rules for layer in self.layers.values()), *(level.rules for level in levels)):
            yield from ((rule.match, rule.decision) for rule in rules)
        yield from ((entry.match, None) for entry in (self.audit.document.audit.mandatory if self.audit else ()))
        yield from ((route.match, None) for route in (self.contract.routes if self.contract else ()))


def read_folder(path: str | Path) -> dict[str, str]:
    """Return the texts of the .yaml, .yml and .json files in a folder by file name, or of one file.

    Files whose name begins with a dot are ignored. Raises PolicyUnreadable when there is nothing to read, and
    PolicyFaults for files that are too large or not UTF-8.
    """
    location = Path(path)
    try:
        files = sorted(location.iterdir()) if location.is_dir() else [location]
        policy_files = [file for file in files if _is_policy_file(file)] if location.is_dir() else files
        if not policy_files:
            raise PolicyUnreadable(f"no .yaml, .yml or .json file in `{path}`; give the folder with the policies")
        contents = {file.name: _read_bytes(file) for file in policy_files}
    except OSError as error:
        reason = (error.strerror or str(error)).lower()
        raise PolicyUnreadable(f"cannot read `{path}`: {reason}; give a folder or a file of policies") from error
    texts: dict[str, str] = {}
    faults: list[Fault] = []
    for name, content in contents.items():
        source = Source(name)
        texts[name] = decode_utf8(source, content) or ""
        faults += source.faults
    if faults:
        raise PolicyFaults(faults)
    return texts


def _is_policy_file(path: Path) -> bool:
    return path.suffix in SUFFIXES and not path.name.startswith(".") and path.is_file()


def _read_bytes(path: Path) -> bytes:
    with path.open("rb") as file:
        # A character has at most four bytes. Files that are too long are refused later, by their number of characters.
        return file.read(DOCUMENT_CHARS_MAX * 4 + 4)


def parse_bundle(files: Mapping[str, str]) -> Bundle:
    """Parse and validate texts, keyed by file name. Raises PolicyFaults with all faults of all files."""
    return _build_bundle(read_documents(files))


def parse_documents(documents: Mapping[str, Any]) -> Bundle:
    """Rebuild a bundle, with the same digest, from the parsed documents of a snapshot.

    Raises PolicyFaults, without positions.
    """
    if find_many_agents(documents) is not None:
        # Only the parts that this process has not seen are checked. After any error, the full check explains it.
        with suppress(PolicyFaults, msgspec.MsgspecError, TypeError, LookupError, AttributeError, ValueError):
            return parse_published(*_split_documents(documents))
    return _build_bundle([to_source(name, documents[name]) for name in sorted(documents)])


def parse_published(documents: str, parts: Parts = ()) -> Bundle:
    """Rebuild the bundle of a published snapshot, in the form in which it was published. Raises PolicyFaults."""
    if not parts:
        bundle = parse_documents(json.loads(documents))
        if bundle.parts:
            raise build_part_fault("a policy with this many agents must be published in parts")
        return bundle
    rules, agent_parts = load_parts(documents, parts)
    entries = [entry for part in agent_parts for entry in part.entries]
    return replace(
        _with_published(rules, documents, parts),
        documents=_with_agents(rules.documents, entries),
        agents=rules.agents.model_copy(update={"agents": list(merge_agents(agent_parts).values())}),
        warnings=(),  # those of the rules alone may be false, for example that no agent has a class
        checked_parts=agent_parts,
    )


def read_published(documents: str, parts: Parts = ()) -> dict[str, Any]:
    """Return the parsed documents of a published snapshot by file name, without checking them."""
    if not parts:
        return dict(json.loads(documents))
    rules, *agent_parts = filter(None, parts)
    return _with_agents(json.loads(rules), [entry for part in agent_parts for entry in read_entries(part)])


def load_parts(documents: str, parts: Parts) -> tuple[Bundle, list[AgentsPart]]:
    """Check the parts of a snapshot. Return the bundle of its rules, and the parts with agents that are not left out.

    This accepts the same policies as `parse_documents`. A new kind of error in an agent's entry must therefore be
    found by `AgentsPart` too. Raises PolicyFaults.
    """
    manifest = read_manifest(documents)
    if manifest is None or len(parts) != len(manifest.digests) or parts[0] is None:
        raise build_part_fault("the parts of the policy are missing")
    rules = parse_rules(parts[0])
    has_empty_agents = not rules.agents.agents and "agents" in map(docs.get_file_stem, rules.documents)
    if rules.snapshot_digest != manifest.rules or not has_empty_agents:
        raise build_part_fault("the first part of the policy is not its rules")
    agent_parts = [load_agents_part(part) for part in parts[1:] if part is not None]
    expected = [digest for digest, part in zip(manifest.agents, parts[1:], strict=True) if part is not None]
    if [part.digest for part in agent_parts] != expected:
        raise build_part_fault("a part of the policy does not match its digest")
    workflows = tuple(workflow for part in agent_parts for workflow in part.workflows)
    if None not in parts and workflows != manifest.workflows:
        raise build_part_fault("the policy does not list the workflows among its agents")
    autonomy = None if rules.autonomy is None else rules.autonomy.document
    for part in agent_parts:
        part.check_references(manifest.rules, autonomy, rules.reviewers)
    check_across_parts(agent_parts, has_token_issuer=rules.agents.oidc is not None)
    return rules, agent_parts


@lru_cache(maxsize=2)
def parse_rules(documents: str) -> Bundle:
    """Parse the first part of a snapshot, which stays the same when only agents change. Raises PolicyFaults."""
    return parse_published(documents)


def _with_published(bundle: Bundle, published: str, parts: Parts) -> Bundle:
    digest = compute_digest(published)
    name = name_snapshot(bundle.version, digest)
    return replace(bundle, snapshot_name=name, snapshot_digest=digest, published=published, parts=parts)


def name_snapshot(version: str, digest: str) -> str:
    """Return the name of a snapshot, such as `v2:3fa9c1`."""
    return f"{version}:{digest[:SNAPSHOT_DIGITS]}"


def _with_agents(documents: Mapping[str, Any], entries: list[Any]) -> dict[str, Any]:
    """Return the documents with another list of agents."""
    return {
        file: {**document, "agents": entries} if docs.get_file_stem(file) == "agents" else document
        for file, document in documents.items()
    }


def _split_documents(documents: Mapping[str, Any]) -> tuple[str, Parts]:
    """Return the text of the snapshot's record, and its parts if it has many agents."""
    file = find_many_agents(documents)
    if file is None:
        return rfc8785.dumps(dict(documents)).decode(), ()
    entries = documents[file]["agents"]
    rules, agent_parts = rfc8785.dumps(_with_agents(documents, [])).decode(), split_agents(entries)
    workflows = tuple(entry["id"] for entry in entries if entry["id"].startswith(WORKFLOW))
    manifest = Manifest(tuple(map(compute_digest, agent_parts)), compute_digest(rules), workflows)
    return manifest.encode(), (rules, *agent_parts)


def compute_snapshot_digest(documents: Mapping[str, Any]) -> str:
    """Return the digest, as 64 hex digits, of the snapshot with these documents: {file name: parsed document}."""
    return compute_digest(_split_documents(documents)[0])


def _build_bundle(sources: list[Source]) -> Bundle:
    faults = list(_find_folder_faults([source.file for source in sources]))
    faults += _find_duplicates(sources)
    models = {source.file: parse_model(source) for source in sources}
    settings = _find_document(models, docs.BundleDocument) or docs.BundleDocument()
    types = collect_constraint_types(settings)
    actions = _find_document(models, docs.ActionsDocument) or docs.ActionsDocument(actions=[])
    facts = frozenset({*(fact for entry in actions.actions for fact in entry.declarations), *settings.between})
    # If the file that declares names is broken, the names in other files cannot be checked.
    broken = {docs.get_file_stem(file) for file, model in models.items() if model is None}
    known_facts = None if broken & {"actions", "bundle"} else facts
    lists = {
        name: entries
        for named in _find_documents(models, ListsDocument)
        for name, entries in named.document.lists.items()
    }
    has_broken_lists = any(
        models[source.file] is None and detect_source_kind(source) in (ListsDocument, None) for source in sources
    )
    vocabulary = Vocabulary(
        types=None if "bundle" in broken else types,
        facts=known_facts,
        hours=frozenset(settings.between),
        declarations=[(name, fact) for entry in actions.actions for name, fact in entry.declarations.items()],
        lists=None if has_broken_lists else lists,
        conditions=set(),
        has_scanners="actions" in broken or any(entry.scanners or entry.result_scanners for entry in actions.actions),
    )
    for source in sources:
        check_semantics(source, detect_source_kind(source), vocabulary)
    check_references(sources, models)
    check_calls(sources, models)
    check_unknown_names(sources, models)
    check_ineffective_keys(sources, models)
    faults += [fault for source in sources for fault in source.faults]
    if any(fault.severity == "error" for fault in faults):
        raise PolicyFaults(faults)
    documents = {source.file: source.root.to_plain() for source in sources if source.root is not None}
    version = _resolve_version(settings, models.values())
    published, parts = _split_documents(documents)
    digest = compute_digest(published)
    return Bundle(
        documents=documents,
        version=version,
        snapshot_name=name_snapshot(version, digest),
        snapshot_digest=digest,
        settings=settings,
        constraint_types=types,
        layers={docs.get_file_stem(named.file): named for named in _find_documents(models, docs.RulesDocument)},
        autonomy=next(iter(_find_documents(models, docs.AutonomyDocument)), None),
        audit=next(iter(_find_documents(models, docs.AuditDocument)), None),
        actions=actions,
        agents=_find_document(models, docs.AgentsDocument) or docs.AgentsDocument(agents=[]),
        reviewers=_find_document(models, ReviewersDocument) or ReviewersDocument(people=[]),
        contract=_find_document(models, ContractDocument),
        probes=_find_document(models, ProbesDocument),
        baseline=_find_document(models, docs.BaselineDocument),
        output_policy=_find_document(models, OutputPolicyDocument),
        workflows={named.document.name: named.document for named in _find_documents(models, WorkflowDocument)},
        lists=lists,
        programs=[named.document for named in _find_documents(models, ProgramsDocument)],
        warnings=tuple(sorted(faults)),
        published=published,
        parts=parts,
    )


@cache
def load_shipped_output_policy() -> OutputPolicyDocument:
    """Return the document for bundles without an `output-policy.yaml`. It comes with Sluicegate."""
    text = (resources.files("sluicegate.policies") / OUTPUT_POLICY_FILE).read_text("utf-8")
    document = parse_bundle({OUTPUT_POLICY_FILE: text}).output_policy
    assert document is not None
    return document


def _find_folder_faults(files: list[str]) -> Iterable[Fault]:
    if not files:
        yield Fault("", 0, 0, "", "there is no document", "give at least one file")
    if len(files) > FILES_MAX:
        yield Fault(files[FILES_MAX], 0, 0, "", f"more than {FILES_MAX} documents", "merge some of them")
    for file in files:
        if PurePosixPath(file).suffix not in SUFFIXES or PurePosixPath(file).name != file:
            fix = "name it like `safety-policy.yaml`"
            yield Fault(file, 0, 0, "", f"`{file}` is not a .yaml, .yml or .json file name", fix)


def _find_duplicates(sources: Iterable[Source]) -> Iterable[Fault]:
    """Yield a fault for each duplicate document: the same layer name, or a kind that may exist only once."""
    first_files: dict[str, str] = {}
    for source in sources:
        kind = detect_source_kind(source)
        stem = docs.get_file_stem(source.file)
        is_named = stem in docs.KINDS_BY_NAME or kind is docs.RulesDocument
        if is_named:
            label = stem
        elif kind in _SINGLETON_KINDS and kind is not None:
            label = kind.__name__
        else:
            label = source.file
        if label in first_files:
            message = f"`{source.file}` and `{first_files[label]}` are the same kind of document"
            yield Fault(source.file, 1, 1, "", message, "remove one, or rename one" if is_named else "keep one")
        first_files.setdefault(label, source.file)


def _find_documents(models: Mapping[str, BaseModel | None], kind: type[M]) -> list[NamedDocument[M]]:
    return [NamedDocument(file, model) for file, model in models.items() if isinstance(model, kind)]


def _find_document(models: Mapping[str, BaseModel | None], kind: type[M]) -> M | None:
    return next((named.document for named in _find_documents(models, kind)), None)


def _resolve_version(settings: docs.BundleDocument, models: Iterable[BaseModel | None]) -> str:
    """Return the version in `bundle.yaml`, else the version on which the documents agree, else `DEFAULT_VERSION`."""
    if settings.version is not None:
        return settings.version
    versions = {version for model in models if (version := getattr(model, "version", None)) is not None}
    return versions.pop() if len(versions) == 1 else DEFAULT_VERSION
