"""Read the arguments of a call that its action declares under `effects` and `targets`. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Final

import msgspec

from sluicegate.policies.calls.effects import SUBJECT_CHARS_MAX
from sluicegate.policies.calls.files import Access, Place
from sluicegate.policies.calls.invocations import classify_url
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.reach import READS_ALL, Search, describe_search_tool, resolve_path
from sluicegate.policies.calls.scopes import NO_SCOPE, find_path_scope, find_target_scope
from sluicegate.policies.calls.shell import read_shell
from sluicegate.policies.calls.sql import read_sql
from sluicegate.policies.calls.targets import KnownTargets, find_addresses, find_links
from sluicegate.policies.documents.calls import EffectEntry, TargetEntry, TargetKind
from sluicegate.policies.parsing.json_paths import format_json_path, iter_strings
from sluicegate.policies.parsing.normal_forms import normalize_text, parse_url
from sluicegate.policies.rules.actions import Action
from sluicegate.policies.rules.declared import UNREADABLE, iter_values
from sluicegate.schemas.effects import Effect

VALUES_MAX: Final = 1_000
"""How many targets one argument may have."""
_ENTRIES_MAX: Final = {"shell": 4, "sql": 4, "fetch_url": VALUES_MAX}
PATHS_MAX: Final = 100
"""These limits keep the time for one call far below that of the gate's transaction."""
_ACCESSES: Final[Mapping[str, Access]] = {
    "read_path": "read",
    "search_path": "search",
    "write_path": "write",
    "move_path": "write_tree",
    "delete_path": "delete_tree",
}
_GLOB: Final = ("glob",)
"""A `read_path` of this name beside a `search_path` marks a tool that searches like ripgrep, such as `Grep`."""


def read_arguments(
    action: Action, payload: Any, knowledge: Knowledge, place: Place, known: KnownTargets
) -> tuple[Effect, ...]:
    """Return the effects of a call, and its targets that are not known. Raises nothing."""
    effects: list[Effect] = []
    search = _describe_search(action, payload)
    for steps, entry in action.effects:
        is_glob = steps == _GLOB and search is not READS_ALL
        values = [*iter_values(payload, steps)]
        if not values and entry.optional and entry.kind == "search_path":
            values = [(steps, ".")]
        elif not values and not entry.optional:
            values = [(steps, UNREADABLE)]
        is_code = entry.kind in ("shell", "sql")
        if len(values) > _ENTRIES_MAX.get(entry.kind, PATHS_MAX):
            effects.append(Effect("too_long", "", format_json_path(steps)))
            continue
        for path, value in values:
            # A list under `command` may be the words of one command, which mean something else one by one.
            is_readable = isinstance(value, str) and not (is_code and len(path) > len(steps))
            if not is_readable:
                found = [Effect("unreadable")]
            elif entry.kind in _ACCESSES:
                found = _read_path(entry, "glob" if is_glob else _ACCESSES[entry.kind], value, knowledge, place, search)
            else:
                found = _read_value(entry, value, knowledge, place)
            effects += [
                _locate(effect, format_json_path(path))
                for effect in found
                if effect.kind != "unknown_target" or not known.is_known("url", effect.subject)
            ]
    for steps, target in action.targets:
        values = [*islice((pair for pair in iter_values(payload, steps) if pair[1] != ""), VALUES_MAX + 1)]
        if len(values) > VALUES_MAX or not (values or target.optional or target.is_searched):
            values = [(steps, UNREADABLE)]
        unknown = (effect for path, value in values for effect in _find_unknown_targets(target, path, value, known))
        found = [*islice(unknown, VALUES_MAX)]
        if len(found) == VALUES_MAX:  # no permit may cover a list that was not read to its end
            found[-1] = msgspec.structs.replace(found[-1], scope_kind=None, scope="")
        effects += found
    return tuple(_shorten(effect) for effect in effects)


def _describe_search(action: Action, payload: Any) -> Search:
    """Return which files a call reads below its `search_path`."""
    kinds = {steps: entry.kind for steps, entry in action.effects}
    if kinds.get(_GLOB) != "read_path" or "search_path" not in kinds.values():
        return READS_ALL
    globs = [value for _, value in islice(iter_values(payload, _GLOB), PATHS_MAX + 1)]
    is_readable = len(globs) <= PATHS_MAX and all(isinstance(glob, str) for glob in globs)
    return describe_search_tool(" ".join(globs)) if is_readable else READS_ALL


def _locate(effect: Effect, argument: str) -> Effect:
    """Return an effect with the argument that it comes from. A URL that is not known gets its scope."""
    if effect.kind != "unknown_target":
        return msgspec.structs.replace(effect, argument=argument)
    return Effect(
        effect.kind, effect.subject, argument, effect.start, effect.end, *find_target_scope("url", effect.subject)
    )


def _read_value(entry: EffectEntry, text: str, knowledge: Knowledge, place: Place) -> list[Effect]:
    if entry.kind == "shell":
        return read_shell(text, knowledge, place)
    if entry.kind == "sql":
        return read_sql(text, entry.dialect)
    # Without a workspace the tool runs on a server, whose own services are not the agent's to read.
    found = classify_url(text, sends=False, is_local=place.workspace is not None)
    return [Effect(kind, subject, "", 0, len(text)) for kind, subject in found]


def _read_path(
    entry: EffectEntry, access: Access, text: str, knowledge: Knowledge, place: Place, search: Search
) -> list[Effect]:
    # A server without a workspace keeps its files in a place of its own. What is read there is judged by its name.
    has_folder = place.workspace is not None or place.cwd is not None
    is_named_only = not has_folder and entry.kind in ("read_path", "search_path") and ".." not in text
    path = resolve_path(
        text or "." * (entry.optional or entry.kind == "read_path"), "/…" if is_named_only else place.cwd, place.home
    )
    kinds = ["unknown_value"] if path is None else knowledge.files.classify(access, path, place, search)
    # What is moved is gone from its folder, and a permit to write there does not cover that.
    named = "" if entry.kind == "move_path" else path or ""
    scopes = (find_path_scope(kind, named, only_reads=entry.kind == "read_path") for kind in kinds)
    return [Effect(kind, path or text, "", 0, len(text), *scope) for kind, scope in zip(kinds, scopes, strict=True)]


def _find_unknown_targets(
    target: TargetEntry, path: Sequence[str | int], value: Any, known: KnownTargets
) -> Iterator[Effect]:
    if not target.is_searched or value is UNREADABLE:
        text = str(value) if target.kind == "text" and value.__class__ is int else value
        if not (isinstance(text, str) and known.is_known(target.kind, text)):
            subject = text if isinstance(text, str) else ""
            yield Effect(
                "unknown_target",
                subject,
                format_json_path(path),
                0,
                len(subject),
                *find_target_scope(target.kind, subject),
            )
        return
    found = (
        (inner_path, *mention)
        for inner_path, text in iter_strings(value, tuple(path))
        for mention in _find_mentions(target, text)
    )
    for count, (inner_path, kind, text, start, end) in enumerate(islice(found, VALUES_MAX + 1)):
        if count == VALUES_MAX or not known.is_known(kind, text):
            scope = NO_SCOPE if count == VALUES_MAX else find_target_scope(kind, text)
            yield Effect("unknown_target", text, format_json_path(inner_path), start, end, *scope)


def _find_mentions(target: TargetEntry, text: str) -> Iterator[tuple[TargetKind, str, int, int]]:
    if normalize_text(text) is None:
        yield "url", text, 0, len(text)
        return
    yield from (("url", *link) for link in find_links(text))
    if target.kind == "links_and_emails":
        yield from (("email", *address) for address in find_addresses(text))


def _shorten(effect: Effect) -> Effect:
    """Limit the subject, and replace what UTF-8 cannot encode."""
    subject = effect.subject.strip()
    if effect.kind == "unknown_target" and "@" in subject and (url := parse_url(subject)) is not None:
        subject = url.text  # a reviewer would take the user part for the host
    subject = subject if len(subject) <= SUBJECT_CHARS_MAX else subject[: SUBJECT_CHARS_MAX - 1] + "…"
    subject = subject if subject.isascii() else subject.encode(errors="replace").decode()
    return effect if subject == effect.subject else msgspec.structs.replace(effect, subject=subject)
