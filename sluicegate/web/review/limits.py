"""Build and parse the form fields with which a reviewer tightens a job's constraints. Pure.

The web UI calls constraints *limits*. If the policy allows `max_runtime_sec: 60`, `parse_limits` gives:

    limit.max_runtime_sec=30     {"max_runtime_sec": 30}
    limit.max_runtime_sec=60     {}, because nothing has changed
    limit.max_runtime_sec=600    BadInput, because a limit can only be tightened

The policy decides which of two values is the tighter one.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal

import msgspec

from sluicegate.policies.rules.constraints import ConstraintType
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.schemas.errors import BadInput
from sluicegate.web.site.language import N_, _

LIMIT_FIELD_PREFIX: Final = "limit."
LISTED_FIELD: Final = "listed"
"""The field that names the limits that are lists.

A browser sends nothing for a list in which no entry is ticked. Without this field, an emptied list would look
unchanged.
"""
_UNITS: Final = {
    "sec": N_("seconds"),
    "usd": N_("US dollars"),
    "bytes": N_("bytes"),
    "rows": N_("rows"),
    "users": N_("users"),
}
_LABELS: Final = {
    "max_runtime_sec": N_("Maximum run time"),
    "max_amount_usd": N_("Maximum amount"),
    "max_affected_rows": N_("Maximum rows changed"),
    "max_affected_users": N_("Maximum users affected"),
    "max_output_bytes": N_("Maximum result size"),
    "network_allowlist": N_("Network access to"),
    "path_allowlist": N_("Write access to"),
    "read_only": N_("Read only"),
    "dry_run": N_("Dry run"),
    "confined": N_("Only in the sandbox"),
}


class LimitField(msgspec.Struct, frozen=True):
    """One limit in the form. ``ceiling`` is the policy's limit; None if the policy sets none."""

    name: str
    label: str
    unit: str
    kind: Literal["number", "integer", "boolean", "list"]
    ceiling: Any
    higher_is_tighter: bool
    """Whether a larger number is tighter."""
    value: Any = None
    """The value in the form."""


def build_limit_fields(
    ceiling: Mapping[str, Any], types: Mapping[str, ConstraintType], form_values: Mapping[str, Any] | None = None
) -> tuple[list[LimitField], list[LimitField]]:
    """Return the limits that can be tightened, and those that can be added, filled with earlier form values."""
    existing = [_build_field(name, value, types[name], form_values) for name, value in ceiling.items() if name in types]
    addable = [
        _build_field(name, None, constraint_type, form_values)
        for name, constraint_type in types.items()
        if name not in ceiling
    ]
    return existing, [limit for limit in addable if limit.kind != "list"]


def _build_field(
    name: str, ceiling: Any, constraint_type: ConstraintType, form_values: Mapping[str, Any] | None
) -> LimitField:
    return LimitField(
        name=name,
        label=_(_LABELS.get(name, name.replace("_", " ").capitalize())),
        unit=_(_UNITS.get(name.rpartition("_")[2], "")),
        kind=constraint_type.kind,
        ceiling=ceiling,
        higher_is_tighter=constraint_type.merge in ("max", "and", "union"),
        value=(form_values or {}).get(name, ceiling),
    )


def parse_limits(
    form: Mapping[str, Sequence[str]], ceiling: Mapping[str, Any], policy: CompiledPolicy
) -> dict[str, Any]:
    """Return the limits that a form changes. Raises BadInput for looser or invalid ones."""
    submitted: dict[str, Any] = {}
    for name in form.get(LISTED_FIELD, ()):
        if not isinstance(ceiling.get(name, ()), list | tuple):
            raise BadInput(_("unknown limit `{name}`; reload the page", name=name))
        submitted[name] = [item for item in ceiling.get(name, ()) if item in form.get(LIMIT_FIELD_PREFIX + name, ())]
    for field, values in form.items():
        name = field.removeprefix(LIMIT_FIELD_PREFIX)
        if name == field or name in submitted or not values[-1].strip():
            continue
        constraint_type = policy.constraint_types.get(name)
        if constraint_type is None:
            raise BadInput(_("unknown limit `{name}`; reload the page", name=name))
        submitted[name] = _parse_value(name, constraint_type, values[-1].strip())
    changed = {name: value for name, value in submitted.items() if name not in ceiling or ceiling[name] != value}
    loosened = policy.find_loosened_constraints(changed, ceiling)
    if loosened:
        fallback = _("what its type allows")
        explanation = ", ".join(
            _("`{name}` must be at most {most}", name=name, most=ceiling.get(name, fallback)) for name in loosened
        )
        raise BadInput(_("limits can only be tightened: {limits}", limits=explanation))
    return changed


def _parse_value(name: str, constraint_type: ConstraintType, text: str) -> Any:
    if constraint_type.kind == "boolean":
        return text == "true"
    try:
        number = float(text)
    except ValueError:
        raise BadInput(_("`{text}` is not a number; enter one for `{name}`", text=text, name=name)) from None
    return int(number) if number.is_integer() else number
