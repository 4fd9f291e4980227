"""The limits of a grant as a form that can only tighten them. Pure; the policy decides what is tighter."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final, Literal

import msgspec

from sluicegate.policies.rules.constraints import ConstraintType
from sluicegate.policies.snapshot.compile import CompiledPolicy
from sluicegate.schemas.errors import BadInput
from sluicegate.web.site.language import N_, _

PREFIX: Final = "limit."
LISTED: Final = "listed"
"""The field that names the lists of a form: a browser sends nothing else for a list without a selection."""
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
}


class Limit(msgspec.Struct, frozen=True):
    """One limit in the form. ``ceiling`` is the policy's limit; None if the policy sets none."""

    name: str
    label: str
    unit: str
    kind: Literal["number", "integer", "boolean", "list"]
    ceiling: Any
    upward: bool
    """Whether a larger number is tighter."""
    value: Any = None
    """The value in the form."""


def limits_of(
    ceiling: Mapping[str, Any], types: Mapping[str, ConstraintType], given: Mapping[str, Any] | None = None
) -> tuple[list[Limit], list[Limit]]:
    """The limits that can be tightened, and those that can be added; ``given`` are values typed before."""
    held = [_limit(name, value, types[name], given) for name, value in ceiling.items() if name in types]
    more = [_limit(name, None, declared, given) for name, declared in types.items() if name not in ceiling]
    return held, [limit for limit in more if limit.kind != "list"]


def _limit(name: str, ceiling: Any, declared: ConstraintType, given: Mapping[str, Any] | None) -> Limit:
    return Limit(
        name=name,
        label=_(_LABELS.get(name, name.replace("_", " ").capitalize())),
        unit=_(_UNITS.get(name.rpartition("_")[2], "")),
        kind=declared.kind,
        ceiling=ceiling,
        upward=declared.merge in ("max", "and", "union"),
        value=(given or {}).get(name, ceiling),
    )


def limits_said(
    form: Mapping[str, Sequence[str]], ceiling: Mapping[str, Any], policy: CompiledPolicy
) -> dict[str, Any]:
    """The limits that a form changes. Raises BadInput for looser or invalid ones."""
    said: dict[str, Any] = {}
    for name in form.get(LISTED, ()):
        if not isinstance(ceiling.get(name, ()), list | tuple):
            raise BadInput(_("unknown limit `{name}`; reload the page", name=name))
        said[name] = [item for item in ceiling.get(name, ()) if item in form.get(PREFIX + name, ())]
    for field, values in form.items():
        name = field.removeprefix(PREFIX)
        if name == field or name in said or not values[-1].strip():
            continue
        declared = policy.constraint_types.get(name)
        if declared is None:
            raise BadInput(_("unknown limit `{name}`; reload the page", name=name))
        said[name] = _value(name, declared, values[-1].strip())
    changed = {name: value for name, value in said.items() if name not in ceiling or ceiling[name] != value}
    loose = policy.is_tighter_or_equal(changed, ceiling)
    if loose:
        usual = _("what its type allows")
        held = ", ".join(_("`{name}` is at most {most}", name=name, most=ceiling.get(name, usual)) for name in loose)
        raise BadInput(_("limits can only be tightened: {limits}", limits=held))
    return changed


def _value(name: str, declared: ConstraintType, text: str) -> Any:
    if declared.kind == "boolean":
        return text == "true"
    try:
        number = float(text)
    except ValueError:
        raise BadInput(_("`{text}` is not a number; enter one for `{name}`", text=text, name=name)) from None
    return int(number) if number.is_integer() else number
