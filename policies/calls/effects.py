"""The kinds of effect that a call can have, each with its risk tag and its description for reviewers. Pure.

A reviewer can overlook one deletion in a long list of harmless reads. This module therefore ranks effects, and leaves
out routine effects whenever a call has a serious one:

    >>> effects = [Effect("read", "README.md"), Effect("delete_outside", "~/mail")]
    >>> sorted(collect_tags(effects))
    ['delete', 'read']
    >>> [describe_effect(effect) for effect in select_shown(effects)]
    ['deletes outside the workspace: `~/mail`']
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from sluicegate.policies.documents.calls import EffectTag
from sluicegate.schemas.effects import Effect
from sluicegate.schemas.titles import Title, TitlePart


class EffectKind(NamedTuple):
    """The tag of a kind of effect, and what a reviewer reads in front of its subject."""

    tag: EffectTag
    phrase: str


KINDS: Final[Mapping[str, EffectKind]] = {
    # From most to least serious: reviewers see them in this order.
    "gate_settings": EffectKind("gate_settings", "changes the gate's own settings"),
    "delete_outside": EffectKind("delete", "deletes outside the workspace"),
    "delete": EffectKind("delete", "deletes or overwrites what may not come back"),
    "delete_file": EffectKind("delete", "deletes a file that this conversation did not create"),
    "secrets": EffectKind("secrets", "touches secrets"),
    "unknown_target": EffectKind("unknown_target", "reaches a target that nobody named"),
    "send": EffectKind("send", "sends data"),
    "protected": EffectKind("protected", "changes what other programs run or check"),
    "write_outside": EffectKind("write_outside", "writes outside the workspace"),
    "link_outside": EffectKind("write_outside", "creates a link that can lead outside the workspace"),
    "operate": EffectKind("operate", "changes a running system"),
    "database_write": EffectKind("database_write", "changes a database"),
    "publish": EffectKind("publish", "publishes"),
    "install": EffectKind("install", "installs software"),
    "risky_task": EffectKind("operate", "runs a task whose name suggests a lasting change"),
    "run_outside": EffectKind("unknown", "runs code outside the workspace"),
    "outside_argument": EffectKind("unknown", "hands a path outside the workspace to a program"),
    "new_code": EffectKind("unknown", "runs code that the call itself brings"),
    "own_script": EffectKind("unknown", "runs a script that this conversation has written"),
    "unknown_program": EffectKind("unknown", "runs an unknown program"),
    "unknown_usage": EffectKind("unknown", "uses an unknown option or argument"),
    "unknown_value": EffectKind("unknown", "uses a value that is not known before it runs"),
    "unknown_variable": EffectKind("unknown", "sets a variable that changes what programs do"),
    "option_name": EffectKind("unknown", "writes under a name that a wildcard can turn into an option"),
    "unknown_sql": EffectKind("unknown", "uses SQL whose effect is unknown"),
    "unreadable": EffectKind("unknown", "cannot be read with certainty"),
    "too_long": EffectKind("unknown", "is too long to be read"),
    "unknown": EffectKind("unknown", "has an unknown effect"),
    "run_code": EffectKind("run_code", "runs the project's code"),
    "fetch": EffectKind("fetch", "reads from the network"),
    "clean_up": EffectKind("clean_up", "deletes its own files, build output or temporary files"),
    "write": EffectKind("write", "writes in the workspace or a temporary folder"),
    "read": EffectKind("read", "reads"),
}
TAGS: Final = frozenset(kind.tag for kind in KINDS.values())
ROUTINE_TAGS: Final = frozenset({"read", "write", "clean_up", "run_code", "fetch"})
"""The tags of everyday work. Reviewers see such effects only if a call has no others."""
SUBJECT_CHARS_MAX: Final = 200
SHOWN_MAX: Final = 20
"""How many effects an approval request lists."""
_KINDS_WITHOUT_NAME: Final = frozenset(
    "unknown_target send fetch database_write new_code unknown_usage unknown_value unknown_sql unreadable "
    "outside_argument risky_task".split()
)
"""The kinds whose subject can be any text of the call, such as SQL with personal data. A title never quotes it."""
_PLAIN_NAME: Final = re.compile(r"(?!.*[0-9A-Za-z]{20})[\w./~* -]{1,120}")
"""Matches a short name or path, such as `src/app.py`. A run of 20 letters and digits is refused: it may be a token."""
_RANKS: Final = {kind: rank for rank, kind in enumerate(KINDS)}


def collect_tags(effects: Iterable[Effect]) -> set[str]:
    """Return the risk tags of these effects."""
    return {KINDS[effect.kind].tag for effect in effects}


def get_rank(effect: Effect) -> int:
    """Return how serious an effect is; 0 is the most serious."""
    return _RANKS[effect.kind]


def select_serious(effects: Iterable[Effect]) -> list[Effect]:
    """Return the effects that are not everyday work in a workspace."""
    return [effect for effect in effects if KINDS[effect.kind].tag not in ROUTINE_TAGS]


def select_shown(effects: Iterable[Effect]) -> list[Effect]:
    """Return at most `SHOWN_MAX` effects for a reviewer to see, the most serious first.

    The first effect of each kind is chosen before any repetition, so that fifty deletions cannot hide one upload.
    """
    without_scopes = (Effect(one.kind, one.subject, one.argument, one.start, one.end) for one in effects)
    ranked = sorted(dict.fromkeys(without_scopes), key=get_rank)
    candidates = select_serious(ranked) or ranked
    # In reverse order, the first effect of a kind overwrites the later ones.
    first_by_kind = {effect.kind: effect for effect in reversed(candidates)}
    firsts = [*first_by_kind.values()][:SHOWN_MAX]
    repetitions = [effect for effect in candidates if effect not in firsts]
    chosen = firsts + repetitions[: SHOWN_MAX - len(firsts)]
    return [effect for effect in candidates if effect in chosen]


def describe_effect(effect: Effect) -> str:
    """Describe an effect in English. The agent wrote what is in backticks, so escape the result before showing it."""
    phrase = KINDS[effect.kind].phrase if effect.kind in KINDS else effect.kind
    # A backtick in the subject would end the quotation, and the agent's text after it would look like ours.
    subject = effect.subject.replace("`", "'")
    return f"{phrase}: `{subject}`" if subject else phrase


def build_effects_title(effects: Iterable[Effect]) -> Title | None:
    """Return a call's most serious effect as a title; None if it has none.

    More people can read a title than a payload, so it quotes only the name of a program or a path.
    """
    effect = min(effects, key=get_rank, default=None)
    if effect is None:
        return None
    phrase = KINDS[effect.kind].phrase.capitalize()
    if effect.kind in _KINDS_WITHOUT_NAME or not _PLAIN_NAME.fullmatch(effect.subject):
        return Title((TitlePart(phrase),))
    return Title((TitlePart(f"{phrase}: "), TitlePart(effect.subject, quoted=True)))
