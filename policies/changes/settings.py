"""Compare two versions of `bundle.yaml`, and mark the changes that may allow more.

The default decision, the modes, the default constraints, the sign-off and emergency access have their own wording, and
all other settings are compared key by key. For example:

    wider: the whole bundle is now only observed; before, it was enforced
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any, Final

from sluicegate.policies.changes.keys import Change, DiffContext, build_widenings, diff_values
from sluicegate.policies.changes.rules import diff_constraints
from sluicegate.policies.documents.models import WORKFLOW_CLASS
from sluicegate.policies.parsing.fields import DECISIONS
from sluicegate.policies.rules.constraints import ConstraintType
from sluicegate.policies.rules.evaluate import RANKS
from sluicegate.policies.rules.formatting import DECISION_PHRASES, canonicalize, format_mapping, quote_value

Json = Mapping[str, Any]

_WIDENINGS: Final = build_widenings(
    none=["version", "default", "mode", "default_constraints", "constraint_types", "classes*"],
    lower=["sign_off.people"],
    higher=["break_glass.max_sec"],
    switch=["permits.ask_once"],
    lost=["constraint_types.*"],
    gained=["contacts"],
)

_OPTIONAL_SECTIONS: Final = (
    ("sign_off", "`sign_off`: changes now need a sign-off", "`sign_off`: changes no longer need a sign-off"),
    ("break_glass", "`break_glass` is now possible", "`break_glass` is no longer possible"),
)


def make_mode_change(subject: str, mode: str, section: int, *, wider: bool) -> Change:
    """Describe that ``subject``, such as a layer, has switched to ``mode``, which is `enforce` or `observe`."""
    descriptions = {
        "enforce": "is now enforced; before, it was only observed",
        "observe": "is now only observed; before, it was enforced",
    }
    return Change(section, f"{subject} {descriptions[mode]}", wider)


def diff_settings(section: int, old: Json, new: Json, types: Mapping[str, ConstraintType]) -> Iterator[Change]:
    """Yield the changes of the bundle's settings; ``types`` are the constraint types after the change."""
    reported_keys: set[str] = set()
    for change, keys in _diff_known_settings(section, old, new, types):
        reported_keys.update(keys)
        yield change
    rest = [{key: value for key, value in document.items() if key not in reported_keys} for document in (old, new)]
    yield from diff_values(DiffContext("bundle", section, _WIDENINGS), *rest)


def _diff_known_settings(
    section: int, old: Json, new: Json, types: Mapping[str, ConstraintType]
) -> Iterator[tuple[Change, tuple[str, ...]]]:
    """Yield each change with its own wording, and the keys that it covers."""
    old_value, new_value = (document.get("default", "require_approval") for document in (old, new))
    if old_value != new_value:
        text = f"the default is now to {DECISION_PHRASES[new_value]}; before, it was to {DECISION_PHRASES[old_value]}"
        yield Change(section, text, RANKS[DECISIONS[new_value]] < RANKS[DECISIONS[old_value]]), ("default",)
    old_value, new_value = (document.get("mode", "enforce") for document in (old, new))
    if old_value != new_value:
        yield make_mode_change("the whole bundle", new_value, section, wider=new_value == "observe"), ("mode",)
    for change in _diff_classes(section, old.get("classes") or {}, new.get("classes") or {}):
        yield change, ("classes",)
    old_value, new_value = (document.get("default_constraints") or {} for document in (old, new))
    for description, wider in diff_constraints(old_value, new_value, types):
        yield Change(section, f"`default_constraints`: {description}", wider), ("default_constraints",)
    for key, added_text, removed_text in _OPTIONAL_SECTIONS:
        if key in new and key not in old:
            yield Change(section, f"{added_text}: {format_mapping(new[key])}", wider=key == "break_glass"), (key,)
        elif key in old and key not in new:
            yield Change(section, f"{removed_text}; it was {format_mapping(old[key])}", wider=key == "sign_off"), (key,)


def _diff_classes(section: int, old: Json, new: Json) -> Iterator[Change]:
    for name in sorted({*old, *new}):
        defaults = {"mode": "enforce", "confidence": name != WORKFLOW_CLASS}
        old_value, new_value = ({**defaults, **(classes.get(name) or {})} for classes in (old, new))
        if old_value["mode"] != new_value["mode"]:
            subject = f"every agent of class {quote_value(name)}"
            yield make_mode_change(subject, new_value["mode"], section, wider=new_value["mode"] == "observe")
        if old_value["confidence"] != new_value["confidence"]:
            verb = "is" if new_value["confidence"] else "is not"
            text = f"class {quote_value(name)}: confidence {verb} expected from its agents now"
            yield Change(section, text, wider=True)
        means_the_same = canonicalize(old_value) == canonicalize(new_value)
        if means_the_same and canonicalize(old.get(name)) != canonicalize(new.get(name)):
            yield Change(section, f"class {quote_value(name)} is written differently but means the same")
