"""The changes in `bundle.yaml`: default, modes, default constraints, sign-off and emergency access."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from sluicegate.policies.changes.keys import Change, Place, compare, widenings
from sluicegate.policies.changes.rules import constraint_changes
from sluicegate.policies.changes.wording import DECISION_WORDS, canonical, named, quoted
from sluicegate.policies.documents.models import WITHOUT_CONFIDENCE
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.rules.constraints import ConstraintType
from sluicegate.policies.rules.evaluate import RANKS

Json = Mapping[str, Any]

_TABLE: Final = widenings(
    none=["version", "default", "mode", "default_constraints", "constraint_types", "classes*"],
    lower=["sign_off.people"],
    higher=["break_glass.max_sec"],
    lost=["constraint_types.*"],
)

_OPTIONAL: Final = (
    ("sign_off", "`sign_off`: changes now need a sign-off", "`sign_off`: changes no longer need a sign-off"),
    ("break_glass", "`break_glass` is now possible", "`break_glass` is no longer possible"),
)


def mode_change(what: str, mode: str, section: int, *, wider: bool) -> Change:
    """The change of a mode."""
    words = {
        "enforce": "is now enforced; before, it was only observed",
        "observe": "is now only observed; before, it was enforced",
    }
    return Change(section, f"{what} {words[mode]}", wider)


def setting_changes(section: int, old: Json, new: Json, types: Mapping[str, ConstraintType]) -> Iterator[Change]:
    """The changes of the bundle's settings; ``types`` are the constraint types after the change."""
    said: set[str] = set()
    for change, keys in _in_words(section, old, new, types):
        said.update(keys)
        yield change
    rest = [{key: value for key, value in each.items() if key not in said} for each in (old, new)]
    yield from compare(Place("bundle", section, _TABLE), *rest)


def _in_words(
    section: int, old: Json, new: Json, types: Mapping[str, ConstraintType]
) -> Iterator[tuple[Change, tuple[str, ...]]]:
    """Each change with its own wording, and the keys that it covers."""
    was, becomes = (each.get("default", "require_approval") for each in (old, new))
    if was != becomes:
        text = f"the default is now to {DECISION_WORDS[becomes]}; before, it was to {DECISION_WORDS[was]}"
        yield Change(section, text, RANKS[DECISIONS[becomes]] < RANKS[DECISIONS[was]]), ("default",)
    was, becomes = (each.get("mode", "enforce") for each in (old, new))
    if was != becomes:
        yield mode_change("the whole bundle", becomes, section, wider=becomes == "observe"), ("mode",)
    for change in _classes(section, old.get("classes") or {}, new.get("classes") or {}):
        yield change, ("classes",)
    was, becomes = (each.get("default_constraints") or {} for each in (old, new))
    for words, wider in constraint_changes(was, becomes, types):
        yield Change(section, f"`default_constraints`: {words}", wider), ("default_constraints",)
    for key, comes, goes in _OPTIONAL:
        if key in new and key not in old:
            yield Change(section, f"{comes}: {named(new[key])}", wider=key == "break_glass"), (key,)
        elif key in old and key not in new:
            yield Change(section, f"{goes}; it was {named(old[key])}", wider=key == "sign_off"), (key,)


def _classes(section: int, old: Json, new: Json) -> Iterator[Change]:
    for name in sorted({*old, *new}):
        defaults = {"mode": "enforce", "confidence": name != WITHOUT_CONFIDENCE}
        was, becomes = ({**defaults, **(each.get(name) or {})} for each in (old, new))
        if was["mode"] != becomes["mode"]:
            what = f"every agent of class {quoted(name)}"
            yield mode_change(what, becomes["mode"], section, wider=becomes["mode"] == "observe")
        if was["confidence"] != becomes["confidence"]:
            asked = "is" if becomes["confidence"] else "is not"
            text = f"class {quoted(name)}: confidence {asked} expected from its agents now"
            yield Change(section, text, wider=True)
        if canonical(was) == canonical(becomes) and canonical(old.get(name)) != canonical(new.get(name)):
            yield Change(section, f"class {quoted(name)} is written differently but means the same")
