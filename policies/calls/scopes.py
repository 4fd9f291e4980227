"""Scopes: what a permit can name in a call, such as a target, a program with its subcommand, or a folder. Pure.

A permit lets similar calls pass without another review. If its scope were too wide, approving one file would open a
whole home folder. Here, a write gets the scope of its folder, but a write directly in the home folder gets none:

    >>> def find_scope(path):
    ...     effect = Effect("write_outside", path, scope_kind="folder", scope=path)
    ...     return find_effect_scope(effect, "job.coding.Write")
    >>> find_scope("/home/dev/notes/today.md").subject
    '/home/dev/notes'
    >>> find_scope("/home/dev/today.md") is None
    True

A permit for a single conversation can also name *conversation scopes*, such as a whole program or host. Such a permit
ends within hours, so it may cover more than one that lasts for weeks.
"""

from __future__ import annotations

import copy
import hashlib
import json
import re
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from sluicegate.policies.calls.files import Place
from sluicegate.policies.calls.targets import MAILTO, drops_part
from sluicegate.policies.documents.calls import TargetKind
from sluicegate.policies.parsing.normal_forms import is_under, parse_addresses, parse_url
from sluicegate.policies.people.requests import AMOUNT
from sluicegate.policies.rules.actions import Action, PathSteps
from sluicegate.policies.rules.declared import UNREADABLE, iter_values
from sluicegate.schemas.effects import Effect, ScopeKind, ScopeNames

SUBJECT_CHARS_MAX: Final = 300
"""The longest subject of a scope. A reviewer would not read a longer one before approving it."""
FOLDERS_MAX: Final = 8
"""How many levels below its folder a permit reaches."""
ScopeText = tuple[ScopeKind | None, str]
"""The `scope_kind` and `scope` of an effect."""
NO_SCOPE: Final[ScopeText] = (None, "")
PROSE_ARGUMENTS: Final = frozenset(
    "body comment content description memo message note reason subject text title".split()
)
"""The arguments that may differ under a permit for the same targets."""
_EFFECTS_ON_ONE_PATH: Final = (
    "run_code",
    "clean_up",
    "protected",
    "delete",
    "delete_file",
    "delete_outside",
    "secrets",
)
_FOLDER_SCOPE_KINDS: Final = {"write_outside": "folder", "run_outside": "code_folder", "outside_argument": "paths"}
_REPEATABLE_KINDS: Final = ("install", "run_code", "write")
"""The effects without a conversation scope for which the ordinary scope serves within a conversation."""
_HOMES: Final = re.compile(r"/(?:home|users)(?:/[^/]+)?\Z", re.IGNORECASE)
"""Matches a path that ends in a home folder or in the parent of all home folders: `/home/ann`, `/Users`."""
_SYSTEM_FOLDERS: Final = re.compile(
    r"/(?:etc|usr|s?bin|lib\w*|boot|dev|proc|sys|run|opt/homebrew|var(?!/www/|/home/)|private|System|Library)/"
    r"|(?:~|/root|.*/(?:home|Users)/[^/]+)/(?:\.|Library/)|.*/(?i:s?bin)/"
)
"""Matches paths whose files other programs run or trust: `/etc/hosts`, `/home/ann/.config/x`, `/srv/app/bin/x`."""


class FoundScope(NamedTuple):
    """A `Scope` before the gate has hashed and encrypted it. ``subject`` is shown to people, and the agent wrote it.

    ``keys`` are hashes. A new permit for this scope stores the first key. The other keys stand for wider scopes, such
    as parent folders, so a permit with any of them covers this scope too.
    """

    kind: str
    subject: str
    keys: tuple[str, ...]


def _to_key(*parts: Any) -> str:
    return hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()


def find_path_scope(effect_kind: str, path: str, *, only_reads: bool) -> ScopeText:
    """Return what a permit can name for an effect on a path in normal form. No permit covers changing a secret."""
    if effect_kind == "secrets" and not only_reads:
        return NO_SCOPE
    if effect_kind in ("write", "write_outside"):
        return "folder", path
    if effect_kind in _EFFECTS_ON_ONE_PATH:
        return "path", path
    return NO_SCOPE


def find_target_scope(kind: TargetKind, text: str) -> ScopeText:
    """Return the scope of a target, in a form that two texts share only if they name the same target."""
    if kind == "text":
        return "target", " ".join(text.split())
    if kind == "email":
        return _find_addresses_scope(text)
    if text[: len(MAILTO)].lower() == MAILTO:
        return _find_addresses_scope(text[len(MAILTO) :])
    url = parse_url(text)
    if url is None or url.scheme not in ("http", "https") or drops_part(text):
        return NO_SCOPE
    return "target", url.text


def _find_addresses_scope(text: str) -> ScopeText:
    addresses = parse_addresses(text)
    if not addresses:
        return NO_SCOPE
    return "target", ", ".join(sorted({*addresses}))


def find_effect_scope(effect: Effect, topic: str) -> FoundScope | None:
    """Return the scope of an effect of a call on a job topic, or None if no permit can name the effect.

    The scope of a target applies to one tool, because a permit to read a page must not allow posting to it. Other
    scopes apply to all tools of one server, such as `Write`, `Edit` and `Bash`.
    """
    kind, text = effect.scope_kind, effect.scope
    if kind is None or not 0 < len(text) <= SUBJECT_CHARS_MAX or not text.isprintable():
        return None
    server = topic.rpartition(".")[0]
    if kind == "folder":
        folders = _list_folders(text)
        if not folders:
            return None
        return FoundScope(kind, folders[0], tuple(_to_key(server, effect.kind, kind, folder) for folder in folders))
    applies_to = topic if kind == "target" else server
    return FoundScope(kind, text, (_to_key(applies_to, effect.kind, kind, text),))


def is_system_path(path: str) -> bool:
    """Return whether other programs run or trust the files at a path in normal form, as they do in `/etc`."""
    return _SYSTEM_FOLDERS.match(path) is not None


def find_host_scopes(text: str) -> ScopeNames:
    """Return the conversation scope of fetching a URL.

    A URL with a query or a user name has none, because these carry data.
    """
    url = parse_url(text)
    if url is None or url.scheme not in ("http", "https") or len(text) > SUBJECT_CHARS_MAX:
        return ()
    has_user = "@" in text.partition("://")[2].partition("/")[0] or "@" in text.partition("/")[0]
    if has_user or any(sign in text.partition("#")[0] for sign in "?;{[") or drops_part(text):
        return ()
    return (("host", url._replace(path="", rest="").location),)


def find_fetch_scopes(text: str) -> ScopeNames:
    """Return the scope of a URL's host or, if the URL can carry data, that of fetching exactly this URL again."""
    kind, url = find_target_scope("url", text)
    return find_host_scopes(text) or ((("page", url),) if kind and not re.search(r"[{\[]", text) else ())


def find_folder_scopes(effect_kind: str, path: str, place: Place, *, is_file: bool = False) -> ScopeNames:
    """Return the conversation scope of an effect on a path outside the workspace, or none for other effects.

    A path beside the workspace gets the scope of the whole neighbouring project, and any other path that of its folder:

    >>> place = Place("/home/dev/code/shop")
    >>> for path in ("/home/dev/code/blog/posts/a.md", "/home/dev/notes/work/a.md", "/home/dev/a.md"):
    ...     print(find_folder_scopes("write_outside", path, place))
    (('folder', '/home/dev/code/blog'),)
    (('folder', '/home/dev/notes/work'),)
    ()
    """
    kind = _FOLDER_SCOPE_KINDS.get(effect_kind)
    if kind is None:
        return ()
    # We cannot look at the disk, so a last name without a dot counts as a folder.
    is_folder = not is_file and ("." not in path.rpartition("/")[2] or path.endswith("/"))
    folders = _list_folders(f"{path.rstrip('/')}/_" if is_folder else path, count_max=None)
    beside = _list_folders(place.workspace or "", count_max=None)
    projects = [
        folder
        for folder in folders
        if folder.rpartition("/")[0] in beside and not is_under(place.workspace or "", folder)
    ]
    folder = next(iter(projects or folders), None)
    # A parent of the workspace holds other projects too.
    return () if folder is None or is_under(place.workspace or "", folder) else ((kind, folder),)


def list_conversation_scopes(effect: Effect, topic: str, tag: str) -> list[FoundScope]:
    """Return the scopes that permits of one conversation must all name to cover an effect; empty if none can.

    A permit for the effect's ordinary scope covers each of them too.
    """
    narrow = find_effect_scope(effect, topic)
    if not effect.conversation_scopes:
        is_repeatable = narrow is not None and effect.kind in _REPEATABLE_KINDS
        return [narrow] if narrow is not None and is_repeatable else []
    return build_conversation_scopes(
        effect.conversation_scopes, topic.rpartition(".")[0], tag, narrow.keys if narrow else ()
    )


def build_conversation_scopes(
    scopes: ScopeNames, applies_to: str, tag: str, more_keys: Iterable[str] = ()
) -> list[FoundScope]:
    """Return conversation scopes with their keys, or nothing if a person could not read one of them.

    ``applies_to`` is a server or a job topic. ``more_keys`` are those of other scopes that cover each of these.
    """
    built = []
    for kind, subject in scopes:
        if len(subject) > SUBJECT_CHARS_MAX or not subject.isprintable():
            return []
        covering = _list_folders(f"{subject}/_") if kind in _FOLDER_SCOPE_KINDS.values() else [subject]
        keys = [_to_key("conversation", applies_to, tag, kind, text) for text in covering or [subject]]
        built.append(FoundScope(kind, subject, (*keys, *more_keys)))
    return built


def _list_folders(path: str, count_max: int | None = FOLDERS_MAX) -> list[str]:
    """Return the folders above a path that a permit can name, nearest first."""
    if is_system_path(path):
        return []
    folders: list[str] = []
    folder = path.rpartition("/")[0]
    # A top-level folder such as `/srv`, or a whole home folder, would be too much for one permit.
    while "/" in folder[1:] and not _HOMES.search(folder):
        folders.append(folder)
        folder = folder.rpartition("/")[0]
    # `/srv/*/logs` is not one folder.
    if folders and any(sign in folders[0] for sign in "*?[{"):
        return []
    return folders[:count_max]


def list_call_scopes(action: Action, topic: str, payload: Any) -> list[FoundScope]:
    """Return the scopes of a whole call, from narrow to wide.

    They are the same call, the same targets with other prose, and every call of the tool. The amount may differ in
    all of them, because the permit's budget limits it.
    """
    without_amount = _remove_amount(action, payload)
    scopes = [FoundScope("same_call", "", (_to_key(topic, "same_call", without_amount),))]

    target_paths = [steps for steps, entry in action.targets if not entry.is_searched]
    if action.target:
        target_paths.append(action.target)
    targets = _read_values(payload, target_paths)
    subject = ", ".join(dict.fromkeys(str(value) for _, value in targets))
    is_plain = all(isinstance(value, str | int) for _, value in targets) and subject.isprintable()
    if is_plain and 0 < len(subject) <= SUBJECT_CHARS_MAX and not action.effects:
        # An argument that a rule can test must stay the same, even if it is prose.
        fact_paths = [fact.steps for name, fact in action.facts.items() if name != AMOUNT]
        fact_paths += [fact.steps for fact in action.text_facts.values()]
        key = _to_key(topic, "same_targets", targets, _read_values(payload, fact_paths), _remove_prose(without_amount))
        scopes.append(FoundScope("same_targets", subject, (key,)))

    scopes.append(FoundScope("tool", "", (_to_key(topic, "tool"),)))
    return scopes


def _remove_prose(value: Any, name: str = "") -> Any:
    """Return a value in which the texts of arguments such as `body` are empty.

    Prose is recognised by the name of its argument. Spaces in a text would prove nothing, since an IBAN has them too.
    """
    if isinstance(value, dict):
        return {key: _remove_prose(inner, key) for key, inner in value.items()}
    if isinstance(value, list):
        return [_remove_prose(inner, name) for inner in value]
    return "" if isinstance(value, str) and name.lower() in PROSE_ARGUMENTS else value


def _read_values(payload: Any, paths: Iterable[PathSteps]) -> list[tuple[PathSteps, Any]]:
    found = (pair for steps in paths for pair in iter_values(payload, steps))
    return [(path, None if value is UNREADABLE else value) for path, value in found]


def _remove_amount(action: Action, payload: Any) -> Any:
    """Return the payload with 0 in place of its amount. The original is not changed."""
    if AMOUNT not in action.facts:
        return payload
    payload = copy.deepcopy(payload)
    for path, value in [*iter_values(payload, action.facts[AMOUNT].steps)]:
        if path and value.__class__ in (int, float, str):
            parent = payload
            for step in path[:-1]:
                parent = parent[step]
            parent[path[-1]] = 0
    return payload
