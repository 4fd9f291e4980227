"""Scopes: what a permit can name in a call, such as a target, a program with its subcommand, or a folder. Pure."""

from __future__ import annotations

import copy
import hashlib
import json
import re
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from sluicegate.policies.calls.targets import drops_part
from sluicegate.policies.documents.calls import TargetKind
from sluicegate.policies.parsing.normal_forms import parse_addresses, parse_url
from sluicegate.policies.people.requests import AMOUNT
from sluicegate.policies.rules.actions import Action, PathSteps
from sluicegate.policies.rules.declared import UNREADABLE, iter_values
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.records import ScopeKind

SUBJECT_CHARS_MAX: Final = 300
"""Nobody reads a longer one before they choose it."""
FOLDERS_MAX: Final = 8
"""How many levels below its folder a permit reaches."""
ScopeText = tuple[ScopeKind | None, str]
"""The `scope_kind` and `scope` of an effect."""
NO_SCOPE: Final[ScopeText] = (None, "")
PROSE_ARGUMENTS: Final = frozenset(
    "body comment content description memo message note reason subject text title".split()
)
"""The arguments that may differ under a permit for the same targets."""
_EFFECTS_ON_ONE_PATH: Final = ("run_code", "clean_up", "protected", "delete", "delete_outside", "secrets")
_HOMES: Final = re.compile(r"/(?:home|users)(?:/[^/]+)?\Z", re.IGNORECASE)
_SYSTEM_FOLDERS: Final = re.compile(
    r"/(?:etc|usr|s?bin|lib\w*|boot|dev|proc|sys|run|opt/homebrew|var(?!/www/|/home/)|private|System|Library)/"
    r"|(?:~|/root|.*/(?:home|Users)/[^/]+)/(?:\.|Library/)|.*/(?i:s?bin)/"
)
"""Other programs run or trust what lies there. That includes the hidden folders of a home, and every `bin`."""


class Scope(NamedTuple):
    """One thing that a permit can name. ``subject`` is for people, in the agent's words.

    The first of ``keys`` stands for this scope in a permit. A permit with any of the others covers it, too.
    """

    kind: ScopeKind
    subject: str
    keys: tuple[str, ...]


def _to_key(*parts: Any) -> str:
    return hashlib.sha256(json.dumps(parts, sort_keys=True).encode()).hexdigest()


def find_path_scope(effect_kind: str, path: str, *, only_reads: bool) -> ScopeText:
    """Return what a permit names for an effect on a path in normal form. A secret may at most be read."""
    if effect_kind == "secrets" and not only_reads:
        return NO_SCOPE
    if effect_kind in ("write", "write_outside"):
        return "folder", path
    return ("path", path) if effect_kind in _EFFECTS_ON_ONE_PATH else NO_SCOPE


def find_target_scope(kind: TargetKind, text: str) -> ScopeText:
    """Return a target in a form that is equal only for the same target."""
    if kind == "text":
        return "target", " ".join(text.split())
    if kind == "email" or text[:7].lower() == "mailto:":
        addresses = parse_addresses(text if kind == "email" else text[7:])
        return ("target", ", ".join(sorted({*addresses}))) if addresses else NO_SCOPE
    url = parse_url(text)
    return NO_SCOPE if url is None or url.scheme not in ("http", "https") or drops_part(text) else ("target", url.text)


def find_effect_scope(effect: Effect, topic: str) -> Scope | None:
    """Return the scope of an effect; None if it has none.

    A target holds for one tool: who may read a page may not post to it. The others hold for all tools of one server,
    such as `Write`, `Edit` and `Bash`.
    """
    kind, text, server = effect.scope_kind, effect.scope, topic.rpartition(".")[0]
    if kind is None or not 0 < len(text) <= SUBJECT_CHARS_MAX or not text.isprintable():
        return None
    if kind == "folder":
        folders = _list_folders(text)
        keys = tuple(_to_key(server, effect.kind, kind, folder) for folder in folders)
        return Scope(kind, folders[0], keys) if folders else None
    return Scope(kind, text, (_to_key(topic if kind == "target" else server, effect.kind, kind, text),))


def _list_folders(path: str) -> list[str]:
    """Return the folders above a path, nearest first. A whole home or a folder such as `/srv` is too much."""
    if _SYSTEM_FOLDERS.match(path):
        return []
    folders: list[str] = []
    while (path := path.rpartition("/")[0]).rfind("/") > 0 and not _HOMES.search(path):
        folders.append(path)
    return [] if not folders or {*"*?[{"} & {*folders[0]} else folders[:FOLDERS_MAX]


def list_call_scopes(action: Action, topic: str, payload: Any, *, any_arguments: bool) -> list[Scope]:
    """Return the scopes of a whole call, from narrow to wide. In all of them the amount may differ: it has a budget."""
    scopes = [Scope("same_call", "", (_to_key(topic, "same_call", _remove_amount(action, payload)),))]
    paths = [steps for steps, entry in action.targets if not entry.is_searched]
    targets = _read_values(payload, [*paths, *filter(None, [action.target])])
    subject = ", ".join(dict.fromkeys(str(value) for _, value in targets))
    is_plain = all(isinstance(value, str | int) for _, value in targets) and subject.isprintable()
    if is_plain and 0 < len(subject) <= SUBJECT_CHARS_MAX and not action.effects:
        # What rules can ask about stays as it was, even if it is prose.
        facts = [fact.steps for name, fact in action.facts.items() if name != AMOUNT]
        facts += [fact.steps for fact in action.text_facts.values()]
        key = _to_key(
            topic,
            "same_targets",
            targets,
            _read_values(payload, facts),
            _remove_prose(_remove_amount(action, payload)),
        )
        scopes.append(Scope("same_targets", subject, (key,)))
    return [*scopes, Scope("tool", "", (_to_key(topic, "tool"),))] if any_arguments else scopes


def _remove_prose(value: Any, name: str = "") -> Any:
    """Return a value without the texts of arguments such as `body`. Blanks prove nothing: an IBAN has some, too."""
    if isinstance(value, dict):
        return {key: _remove_prose(inner, key) for key, inner in value.items()}
    if isinstance(value, list):
        return [_remove_prose(inner, name) for inner in value]
    return "" if isinstance(value, str) and name.lower() in PROSE_ARGUMENTS else value


def _read_values(payload: Any, paths: Iterable[PathSteps]) -> list[tuple[PathSteps, Any]]:
    found = (pair for steps in paths for pair in iter_values(payload, steps))
    return [(path, None if value is UNREADABLE else value) for path, value in found]


def _remove_amount(action: Action, payload: Any) -> Any:
    if AMOUNT not in action.facts:
        return payload
    payload = copy.deepcopy(payload)
    for path, value in [*iter_values(payload, action.facts[AMOUNT].steps)]:
        if path and value.__class__ in (int, float):
            parent = payload
            for step in path[:-1]:
                parent = parent[step]
            parent[path[-1]] = 0
    return payload
