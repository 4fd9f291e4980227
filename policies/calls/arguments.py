"""Read the arguments of a call that its action declares under `effects` and `targets`. Pure.

This module passes each argument to the reader for its kind: shell, SQL, path, URL or recipient. An argument that is
missing or has the wrong type is reported as unreadable, so an agent cannot avoid a check by sending an unexpected
shape:

    >>> from sluicegate.policies.calls.targets import TargetList
    >>> action = Action(effects=((("file",), EffectEntry(kind="read_path")),))
    >>> place, known = Place("/home/dev/shop", "/home/dev/shop"), KnownTargets(TargetList([]), "")
    >>> for payload in ({"file": ".env"}, {"file": 7}):
    ...     (effect,) = read_arguments(action, payload, Knowledge(), place, known)
    ...     print((effect.kind, effect.subject))
    ('secrets', '/home/dev/shop/.env')
    ('unreadable', '')

In this module, ``steps`` is the position of an argument as the policy declares it, and ``location`` is the position of
one value in the payload. They differ if the argument is a list: `("to",)` and `("to", 0)`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice
from typing import Any, Final

import msgspec

from sluicegate.policies.calls.effects import SUBJECT_CHARS_MAX
from sluicegate.policies.calls.files import Access, Place
from sluicegate.policies.calls.knowledge import Knowledge
from sluicegate.policies.calls.reach import READS_ALL, Search, describe_search_tool, resolve_path
from sluicegate.policies.calls.scopes import (
    NO_SCOPE,
    find_fetch_scopes,
    find_folder_scopes,
    find_path_scope,
    find_target_scope,
)
from sluicegate.policies.calls.shell import read_shell
from sluicegate.policies.calls.sql import read_sql
from sluicegate.policies.calls.targets import KnownTargets, find_addresses, find_links
from sluicegate.policies.calls.word_effects import classify_url
from sluicegate.policies.documents.calls import EffectEntry, TargetEntry, TargetKind
from sluicegate.policies.parsing.json_paths import format_json_path, iter_strings
from sluicegate.policies.parsing.normal_forms import normalize_text, parse_url
from sluicegate.policies.rules.actions import Action, PathSteps
from sluicegate.policies.rules.declared import UNREADABLE, iter_values
from sluicegate.schemas.effects import Effect, FileUse

VALUES_MAX: Final = 1_000
"""How many targets one argument may have."""
_ENTRIES_MAX: Final = {"shell": 4, "sql": 4, "fetch_url": VALUES_MAX}
"""How many values an argument of these kinds may have."""
PATHS_MAX: Final = 100
"""How many paths one argument may have. These limits keep a call far below the timeout of the gate's transaction."""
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
    """Return the effects of a call, including an `unknown_target` for each target that is not known. Raises nothing."""
    effects: list[Effect] = []
    search = _describe_search(action, payload)
    for steps, entry in action.effects:
        for effect in _read_effect_argument(payload, steps, entry, knowledge, place, search):
            # The readers report every outside URL as a target, because they do not know which URLs are known.
            is_known_url = effect.kind == "unknown_target" and known.is_known("url", effect.subject)
            if not is_known_url:
                effects.append(effect)
    for steps, target in action.targets:
        effects += _read_target_argument(payload, steps, target, known)
    return tuple(_clean_subject(effect) for effect in effects)


def _read_effect_argument(
    payload: Any, steps: PathSteps, entry: EffectEntry, knowledge: Knowledge, place: Place, search: Search
) -> list[Effect]:
    """Return the effects of one argument that is declared under `effects`."""
    values = [*iter_values(payload, steps)]
    if not values and not entry.optional:
        values = [(steps, UNREADABLE)]
    elif not values and entry.kind == "search_path":
        # `Grep` without a path searches the working folder.
        values = [(steps, ".")]
    if len(values) > _ENTRIES_MAX.get(entry.kind, PATHS_MAX):
        return [Effect("too_long", "", format_json_path(steps))]

    is_glob = steps == _GLOB and search is not READS_ALL
    effects: list[Effect] = []
    for location, value in values:
        # `["rm", "-rf", "src"]` may be the words of one command, which would mean something else one by one.
        is_code_in_list = entry.kind in ("shell", "sql") and len(location) > len(steps)
        if not isinstance(value, str) or is_code_in_list:
            found = [Effect("unreadable")]
        elif entry.kind in _ACCESSES:
            access: Access = "glob" if is_glob else _ACCESSES[entry.kind]
            found = _read_path(entry, access, value, knowledge, place, search, _guess_file_use(entry, payload))
        else:
            found = _read_value(entry, value, knowledge, place)
        effects += [_locate(effect, format_json_path(location)) for effect in found]
    return effects


def _guess_file_use(entry: EffectEntry, payload: Any) -> FileUse:
    """Return whether a tool writes a whole file, as `Write` does, or may change only a part, as `Edit` does."""
    if entry.kind != "write_path":
        return ""
    is_whole = isinstance(payload, dict) and not payload.keys().isdisjoint(("content", "contents", "file_text"))
    return "create" if is_whole and payload.get("mode") != "append" and not payload.get("append") else "edit"


def _read_target_argument(payload: Any, steps: PathSteps, target: TargetEntry, known: KnownTargets) -> list[Effect]:
    """Return the unknown targets in one argument that is declared under `targets`."""
    filled = ((location, value) for location, value in iter_values(payload, steps) if value != "")
    values = [*islice(filled, VALUES_MAX + 1)]
    is_missing = not values and not target.optional and not target.is_searched
    if is_missing or len(values) > VALUES_MAX:
        values = [(steps, UNREADABLE)]
    unknown = (effect for location, value in values for effect in _find_unknown_targets(target, location, value, known))
    found = [*islice(unknown, VALUES_MAX)]
    if len(found) == VALUES_MAX:
        # More targets may follow. An effect without a scope keeps any permit from covering the call.
        found[-1] = msgspec.structs.replace(found[-1], scope_kind=None, scope="")
    return found


def _describe_search(action: Action, payload: Any) -> Search:
    """Return which files a call reads below its `search_path`."""
    kinds = {steps: entry.kind for steps, entry in action.effects}
    if kinds.get(_GLOB) != "read_path" or "search_path" not in kinds.values():
        return READS_ALL
    globs = [value for _, value in islice(iter_values(payload, _GLOB), PATHS_MAX + 1)]
    is_readable = len(globs) <= PATHS_MAX and all(isinstance(glob, str) for glob in globs)
    return describe_search_tool(" ".join(globs)) if is_readable else READS_ALL


def _locate(effect: Effect, argument: str) -> Effect:
    """Add the name of its argument to an effect. An unknown URL also gets the scope that a permit could name."""
    if effect.kind != "unknown_target":
        return msgspec.structs.replace(effect, argument=argument)
    scope_kind, scope = find_target_scope("url", effect.subject)
    return msgspec.structs.replace(effect, argument=argument, scope_kind=scope_kind, scope=scope)


def _read_value(entry: EffectEntry, text: str, knowledge: Knowledge, place: Place) -> list[Effect]:
    """Return the effects of a shell command, of SQL, or of a URL that is fetched."""
    if entry.kind == "shell":
        return read_shell(text, knowledge, place)
    if entry.kind == "sql":
        return read_sql(text, entry.dialect)
    # Without a workspace the tool runs on a server, whose own services are not the agent's to read.
    found = classify_url(text, sends=False, is_local=place.workspace is not None)
    scopes = {"unknown_target": find_fetch_scopes(text)}
    return [
        Effect(kind, subject, "", 0, len(text), conversation_scopes=scopes.get(kind, ())) for kind, subject in found
    ]


def _read_path(
    entry: EffectEntry, access: Access, text: str, knowledge: Knowledge, place: Place, search: Search, use: FileUse
) -> list[Effect]:
    """Return the effects of an argument that is a path."""
    cwd = place.cwd
    has_folder = place.workspace is not None or place.cwd is not None
    if not has_folder and entry.kind in ("read_path", "search_path") and ".." not in text:
        # A server without a workspace keeps its files in a folder that we do not know. A made-up folder lets us judge a
        # read by the name alone: `notes.txt` is harmless, and `.env` is a secret.
        cwd = "/…"
    means_cwd = not text and (entry.optional or entry.kind == "read_path")
    path = resolve_path("." if means_cwd else text, cwd, place.home)
    if path is None:
        return [Effect("unknown_value", text, "", 0, len(text))]

    # A file that is moved disappears from its folder, and a permit to write in that folder must not cover that.
    permitted_path = "" if entry.kind == "move_path" else path
    effects = []
    for kind in knowledge.files.classify(access, path, place, search):
        scope = find_path_scope(kind, permitted_path, only_reads=entry.kind == "read_path")
        conversation_scopes = find_folder_scopes(kind, path, place, is_file=use == "create") if permitted_path else ()
        effects.append(Effect(kind, path, "", 0, len(text), *scope, conversation_scopes, use, path if use else ""))
    return effects


def _find_unknown_targets(
    target: TargetEntry, location: Sequence[str | int], value: Any, known: KnownTargets
) -> Iterator[Effect]:
    """Yield an effect if a value is an unknown target, or for each unknown target that its text mentions."""
    if target.is_searched and value is not UNREADABLE:
        yield from _find_unknown_mentions(target, location, value, known)
        return
    # An account may be given as a number. `isinstance` would also accept `True`.
    if target.kind == "text" and value.__class__ is int:
        value = str(value)
    if isinstance(value, str) and known.is_known(target.kind, value):
        return
    subject = value if isinstance(value, str) else ""
    scope = find_target_scope(target.kind, subject)
    yield Effect("unknown_target", subject, format_json_path(location), 0, len(subject), *scope)


def _find_unknown_mentions(
    target: TargetEntry, location: Sequence[str | int], value: Any, known: KnownTargets
) -> Iterator[Effect]:
    """Yield an effect for each unknown link or address in the texts of a value, such as the body of a mail."""
    count = 0
    for text_location, text in iter_strings(value, tuple(location)):
        for kind, mention, start, end in _find_mentions(target, text):
            if count == VALUES_MAX:
                # The rest is not read, so this mention counts as unknown and gets no scope for a permit.
                yield Effect("unknown_target", mention, format_json_path(text_location), start, end, *NO_SCOPE)
                return
            count += 1
            if not known.is_known(kind, mention):
                scope = find_target_scope(kind, mention)
                yield Effect("unknown_target", mention, format_json_path(text_location), start, end, *scope)


def _find_mentions(target: TargetEntry, text: str) -> Iterator[tuple[TargetKind, str, int, int]]:
    """Yield the kind, text, start and end of each link or address in a text."""
    if normalize_text(text) is None:
        # The text is invalid Unicode or only a summary. It may hide any link, so all of it counts as one.
        yield "url", text, 0, len(text)
        return
    yield from (("url", *link) for link in find_links(text))
    if target.kind == "links_and_emails":
        yield from (("email", *address) for address in find_addresses(text))


def _clean_subject(effect: Effect) -> Effect:
    """Return an effect whose subject is short, can be encoded as UTF-8, and does not disguise a host."""
    subject = effect.subject.strip()
    if effect.kind == "unknown_target" and "@" in subject:
        # In `https://docs.example.com@evil.net/`, a reviewer would take the user name for the host.
        url = parse_url(subject)
        if url is not None:
            subject = url.text
    if len(subject) > SUBJECT_CHARS_MAX:
        subject = subject[: SUBJECT_CHARS_MAX - 1] + "…"
    if not subject.isascii():
        subject = subject.encode(errors="replace").decode()
    if subject == effect.subject:
        return effect
    return msgspec.structs.replace(effect, subject=subject)
