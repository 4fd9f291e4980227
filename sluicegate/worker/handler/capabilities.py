"""Decide whether a worker can enforce a grant's constraints for a handler, and how. Pure.

A constraint that nobody enforces would give reviewers false confidence, so a grant with such a constraint is refused. A
handler declares what it supports when it is registered:

    @worker.handles(
        "job.support.refund",
        limits={"max_amount_usd": "refund.amount_usd"},  # checked in the payload before anything runs
        spends=("max_affected_rows",),  # the handler calls `call.budget(...).spend` before it acts
        enforces=("path_allowlist",),  # checked only by the handler itself, and logged as such
    )

`plan_enforcement` compares that declaration with the constraints of each grant:

    >>> handler = build_capability("job.support.refund", limits={"max_amount_usd": "amount"})
    >>> plan_enforcement({"max_amount_usd": 100}, {"amount": 40}, handler).budget
    {'max_amount_usd': 100}
    >>> plan_enforcement({"max_amount_usd": 100}, {"amount": 400}, handler).code
    'constraint_exceeded'
    >>> plan_enforcement({"max_affected_rows": 10}, {"amount": 40}, handler).code
    'constraint_unenforceable'

The worker itself enforces `max_runtime_sec`, `max_output_bytes` and `network_allowlist`. Constraints that are true or
false select credentials: `Worker(..., credentials={"": {...}, "read_only": {...}, "dry_run+read_only": {...}})` has a
set for each combination of true constraints, and the handler receives only the set that matches its grant.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from decimal import Decimal
from typing import Any, Final

import msgspec

from sluicegate.grants.decision import OUTPUT, RUNTIME, EnforcedLimits, Refuse
from sluicegate.schemas.constraints import HARMLESS_FALSE
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.paths import MISSING, check_path, compile_path, read_path
from sluicegate.worker.handler.budget import to_exact_decimal
from sluicegate.worker.proxy.allowlist import find_allowlist_problem, to_printable

UNENFORCEABLE: Final = "constraint_unenforceable"
EXCEEDED: Final = "constraint_exceeded"
NETWORK: Final = "network_allowlist"
BY_WORKER: Final = frozenset({RUNTIME, OUTPUT, NETWORK})
"""The constraints that the worker enforces for every handler."""

PathSteps = tuple[str | int, ...]
_NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,63}")


class Capability(msgspec.Struct, frozen=True):
    """The constraints that one handler supports. ``limits`` are parsed payload paths."""

    topics: str
    limits: Mapping[str, PathSteps] = {}
    spends: frozenset[str] = frozenset()
    enforces: frozenset[str] = frozenset()
    keeps_state: bool = False
    """Whether a process serves many jobs. Its network is set up only once, so no job can limit it."""

    def describe(self) -> dict[str, str]:
        """Map each constraint to how it is enforced: `worker`, `argument`, `budget` or `handler`."""
        methods = dict.fromkeys(self.enforces, "handler") | dict.fromkeys(self.spends, "budget")
        methods |= dict.fromkeys(self.limits, "argument") | dict.fromkeys(BY_WORKER, "worker")
        if self.keeps_state:
            del methods[NETWORK]
        return dict(sorted(methods.items()))


def build_capability(
    topics: str,
    *,
    limits: Mapping[str, str] | None = None,
    spends: Collection[str] = (),
    enforces: Collection[str] = (),
    keeps_state: bool = False,
) -> Capability:
    """Build the `Capability` for a handler's registration. Raises BadInput if it is invalid or probably a mistake."""
    for option, names in (("limits", limits or {}), ("spends", spends), ("enforces", enforces)):
        if isinstance(names, str):
            raise BadInput(f'`{option}` must be a list, not a string; write `{option}=("{names}",)`')
        for name in names:
            if not _NAME.fullmatch(name):
                raise BadInput(
                    f"`{to_printable(name)}` in `{option}` is not a constraint; see `constraint_types` in `bundle.yaml`"
                )
            if name in BY_WORKER:
                raise BadInput(f"the worker enforces `{name}` itself; remove it from `{option}`")
            if option != "enforces" and name.startswith("min_"):
                raise BadInput(
                    f"the worker cannot check `{name}`, because it is not an upper limit; move it to `enforces`"
                )
    paths = {name: _parse_path(path) for name, path in (limits or {}).items()}
    return Capability(topics, paths, frozenset(spends), frozenset(enforces), keeps_state)


def check_credential_sets(credentials: Mapping[str, Any] | None) -> frozenset[str]:
    """Return the names of a worker's credential sets. Raises BadInput for one that no grant could select."""
    for name in credentials or {}:
        parts = name.split("+") if name else []
        if parts != sorted(set(parts)) or not all(_NAME.fullmatch(part) for part in parts):
            suggestion = "+".join(sorted({part.strip() for part in parts if part.strip()}))
            raise BadInput(f"no grant can select the credentials `{to_printable(name)}`; rename them to `{suggestion}`")
    return frozenset(credentials or {})


def plan_enforcement(
    constraints: Mapping[str, Any],
    payload: Any,
    handler: Capability,
    set_names: Collection[str] = (),
    amount_usd: float | None = None,
    facts: Mapping[str, Any] | None = None,
) -> EnforcedLimits | Refuse:
    """Return what to enforce for this job, or why the grant is refused. ``set_names`` names the credential sets.

    ``amount_usd`` is the grant's converted amount. A limit in dollars cannot be compared with cents or yen in the
    payload. If the looked-up ``facts`` have the amount, the worker checks it, unless the handler can keep to the limit.
    """
    enabled_flags = {name for name, value in constraints.items() if value is True} - BY_WORKER
    credential_set = _choose_credential_set(enabled_flags, handler, set_names)
    if isinstance(credential_set, Refuse):
        return credential_set
    for name in sorted(constraints):
        if (
            name == "max_amount_usd"
            and facts
            and "amount_usd" in facts
            and name not in handler.spends | handler.enforces
        ):
            refusal = _check_looked_up_amount(facts["amount_usd"], constraints[name])
        elif name == "max_amount_usd" and name in handler.limits and amount_usd is not None:
            refusal = _check_converted_amount(amount_usd, constraints[name])
        else:
            refusal = _check_constraint(name, constraints[name], payload, handler)
        if refusal is not None:
            return refusal
    amounts = handler.spends | set(handler.limits)
    network = constraints.get(NETWORK)
    by_handler = {name for name in handler.enforces & set(constraints) if name not in amounts}
    return EnforcedLimits(
        runtime_sec_max=constraints.get(RUNTIME),
        output_bytes_max=constraints.get(OUTPUT),
        network=None if network is None else tuple(network),
        budget={name: constraints.get(name) for name in sorted(amounts)},
        credential_set=credential_set,
        by_handler=tuple(sorted(by_handler - set(credential_set.split("+")))),
    )


def _choose_credential_set(enabled: set[str], handler: Capability, set_names: Collection[str]) -> str | Refuse:
    """Return the name of the credential set for the constraints that are true, or refuse the grant if none fits.

    A set that covers all these constraints is preferred. The second choice is a set that covers only those that the
    handler does not enforce itself.
    """
    for names in (enabled, enabled - handler.enforces):
        name = "+".join(sorted(names))
        if not name or name in set_names:
            return name
    name = "+".join(sorted(enabled))
    remedy = f"add a set `{name}` to the worker's `credentials`, or register the handler with `enforces`"
    return _refuse_unenforceable(" and ".join(sorted(enabled)), handler, remedy)


def _check_constraint(name: str, value: Any, payload: Any, handler: Capability) -> Refuse | None:
    """Return a refusal if nobody would enforce this constraint or the payload exceeds it. Otherwise return None."""
    if name in BY_WORKER:
        return _check_builtin_constraint(name, value, handler)
    if isinstance(value, bool):
        if value or name in HARMLESS_FALSE or name in handler.enforces:
            return None  # a true flag was already used to select the credentials
        return _refuse_unenforceable(
            name, handler, f"if it respects `{name}: false`, register it with `enforces=({name!r},)`"
        )
    if name in handler.limits or name in handler.spends:
        limit = _parse_amount(value)
        if limit is None:
            return _refuse_unenforceable(
                name, handler, f"{_format_value(value)} is not a number of 0 or more; correct the policy"
            )
        return _check_payload_limit(name, limit, payload, handler) if name in handler.limits else None
    if name in handler.enforces:
        return None
    if _parse_amount(value) is None:
        return _refuse_unenforceable(
            name, handler, f"if it checks this itself, register it with `enforces=({name!r},)`"
        )
    remedy = f"register it with `limits={{{name!r}: PATH}}`, `spends=({name!r},)` or `enforces=({name!r},)`"
    return _refuse_unenforceable(name, handler, remedy)


def _check_builtin_constraint(name: str, value: Any, handler: Capability) -> Refuse | None:
    """Return a refusal if a constraint that the worker enforces itself has an invalid value."""
    if name == NETWORK:
        if handler.keeps_state:
            return _refuse_unenforceable(
                name, handler, "its process outlives the job; use a worker that keeps no state"
            )
        if not isinstance(value, list) or not all(isinstance(entry, str) for entry in value):
            return _refuse_unenforceable(name, handler, "it is not a list of strings; correct the policy")
        problem = find_allowlist_problem(value)
        return None if problem is None else _refuse_unenforceable(name, handler, f"{problem}; correct the policy")
    if _parse_amount(value) is None or (name == OUTPUT and not isinstance(value, int)):
        expected = "whole number" if name == OUTPUT else "number"
        return _refuse_unenforceable(
            name, handler, f"{_format_value(value)} is not a {expected} of 0 or more; correct the policy"
        )
    return None


def _check_looked_up_amount(amount_usd: float | None, value: Any) -> Refuse | None:
    """The agent reads the refusal, so it must not have the amount."""
    amount, limit = _parse_amount(amount_usd), _parse_amount(value)
    if amount is None or limit is None or amount > limit:
        return Refuse(EXCEEDED, "the looked-up amount is unknown, or more than `max_amount_usd` allows")
    return None


def _check_converted_amount(amount_usd: float, value: Any) -> Refuse | None:
    amount, limit = _parse_amount(amount_usd), _parse_amount(value)
    if amount is None or limit is None:
        return Refuse(EXCEEDED, "the amount cannot be converted to dollars, so `max_amount_usd` cannot be checked")
    if amount > limit:
        return Refuse(
            EXCEEDED, f"the amount is {amount_usd:.10g} USD, more than `max_amount_usd` allows ({value:.10g})"
        )
    return None


def _check_payload_limit(name: str, limit: Decimal, payload: Any, handler: Capability) -> Refuse | None:
    """Return a refusal unless the payload has a number within the limit at the path that the handler registered."""
    steps = handler.limits[name]
    value = read_path(payload, steps)
    location = f"`{_format_path(steps)}` of the payload"
    if value is MISSING:
        return Refuse(EXCEEDED, f"{location} is missing, but handler `{handler.topics}` checks `{name}` there")
    amount = _parse_amount(value)
    if amount is None:
        return Refuse(EXCEEDED, f"{location} is not a number of 0 or more, so `{name}` cannot be checked")
    if amount > limit:
        amount_text = to_printable(f"{amount:f}", 40)
        limit_text = to_printable(f"{limit:f}", 40)
        return Refuse(EXCEEDED, f"{location} is {amount_text}, more than `{name}` allows ({limit_text})")
    return None


def _refuse_unenforceable(name: str, handler: Capability, remedy: str) -> Refuse:
    message = f"cannot enforce constraint `{to_printable(name)}` for handler `{to_printable(handler.topics)}`: {remedy}"
    return Refuse(UNENFORCEABLE, message)


def _format_value(value: Any) -> str:
    if isinstance(value, str | float | None):
        return f"`{to_printable(str(value), 40)}`"
    return f"its {type(value).__name__}"


def _parse_amount(value: Any) -> Decimal | None:
    try:
        return to_exact_decimal(value)
    except BadInput:
        return None


def build_manifest(pool: str, handlers: Iterable[Capability], set_names: Collection[str]) -> dict[str, Any]:
    """Describe what a worker can enforce. Handlers are listed in matching order."""
    handles = [{"topics": handler.topics, "constraints": handler.describe()} for handler in handlers]
    return {"pool": pool, "credentials": sorted(set_names), "handles": handles}


def _parse_path(path: str) -> PathSteps:
    if check_path(str(path)) is not None:
        raise BadInput(f"`{to_printable(str(path))}` is not a payload path; write it like `order.lines[0].price`")
    return compile_path(str(path))


def _format_path(steps: PathSteps) -> str:
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in steps).removeprefix(".")
