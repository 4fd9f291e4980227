"""Which constraints a worker can enforce for a handler, and how. Pure.

    @worker.handles(
        "job.support.refund",
        limits={"max_amount_usd": "refund.amount_usd"},  # checked in the payload before anything runs
        spends=("max_affected_rows",),  # the handler calls `call.budget(...).spend` before it acts
        enforces=("path_allowlist",),  # checked only by the handler itself, and logged as such
    )

The worker itself enforces `max_runtime_sec`, `max_output_bytes` and `network_allowlist`. Constraints that are true or
false select credentials: `Worker(..., credentials={"": {...}, "read_only": {...}, "dry_run+read_only": {...}})` has a
set for each combination of true ones, and the handler gets only that set. A grant with any other constraint is refused,
because nobody would enforce it.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping
from decimal import Decimal
from typing import Any, Final

import msgspec

from sluicegate.clients.handler.budget import exact
from sluicegate.clients.handler.judging import Refuse, Terms
from sluicegate.clients.proxy.allowlist import allowlist_problem, printable
from sluicegate.schemas.errors import BadInput
from sluicegate.schemas.paths import MISSING, compile_path, path_problem, read_path

UNENFORCEABLE: Final = "constraint_unenforceable"
EXCEEDED: Final = "constraint_exceeded"
RUNTIME: Final = "max_runtime_sec"
OUTPUT: Final = "max_output_bytes"
NETWORK: Final = "network_allowlist"
BY_WORKER: Final = frozenset({RUNTIME, OUTPUT, NETWORK})
"""The constraints that the worker enforces for every handler."""
HARMLESS_FALSE: Final = frozenset({"read_only", "dry_run"})
"""Constraints without an effect if they are `false`. For others, `false` may be the tighter value."""

Steps = tuple[str | int, ...]
_NAME: Final = re.compile(r"[a-z][a-z0-9_]{0,63}")


class Capability(msgspec.Struct, frozen=True):
    """The constraints that one handler supports. ``limits`` are parsed payload paths."""

    topics: str
    limits: Mapping[str, Steps] = {}
    spends: frozenset[str] = frozenset()
    enforces: frozenset[str] = frozenset()

    def words(self) -> dict[str, str]:
        """Each constraint, and how it is enforced: `worker`, `argument`, `budget` or `handler`."""
        words = dict.fromkeys(self.enforces, "handler") | dict.fromkeys(self.spends, "budget")
        words |= dict.fromkeys(self.limits, "argument") | dict.fromkeys(BY_WORKER, "worker")
        return dict(sorted(words.items()))


def capability(
    topics: str,
    *,
    limits: Mapping[str, str] | None = None,
    spends: Collection[str] = (),
    enforces: Collection[str] = (),
) -> Capability:
    """A handler's registration. Raises BadInput if it is invalid or probably a mistake."""
    for option, names in (("limits", limits or {}), ("spends", spends), ("enforces", enforces)):
        if isinstance(names, str):
            raise BadInput(f'`{option}` must be a list, not a string; write `{option}=("{names}",)`')
        for name in names:
            if not _NAME.fullmatch(name):
                raise BadInput(
                    f"`{printable(name)}` in `{option}` is not a constraint; see `constraint_types` in `bundle.yaml`"
                )
            if name in BY_WORKER:
                raise BadInput(f"the worker enforces `{name}` itself; remove it from `{option}`")
            if option != "enforces" and name.startswith("min_"):
                raise BadInput(
                    f"the worker cannot check `{name}`, because it is not an upper limit; move it to `enforces`"
                )
    paths = {name: _steps(path) for name, path in (limits or {}).items()}
    return Capability(topics, paths, frozenset(spends), frozenset(enforces))


def credential_sets(credentials: Mapping[str, Any] | None) -> frozenset[str]:
    """The names of a worker's credential sets. Raises BadInput for one that no grant could select."""
    for name in credentials or {}:
        parts = name.split("+") if name else []
        if parts != sorted(set(parts)) or not all(_NAME.fullmatch(part) for part in parts):
            right = "+".join(sorted({part.strip() for part in parts if part.strip()}))
            raise BadInput(f"no grant can select the credentials `{printable(name)}`; rename them to `{right}`")
    return frozenset(credentials or {})


def enforce(
    constraints: Mapping[str, Any], payload: Any, handler: Capability, sets: Collection[str] = ()
) -> Terms | Refuse:
    """What to enforce for this job, or why the grant is refused. ``sets`` are the worker's credential sets."""
    chosen = _chosen({name for name, value in constraints.items() if value is True} - BY_WORKER, handler, sets)
    if isinstance(chosen, Refuse):
        return chosen
    for name in sorted(constraints):
        problem = _problem(name, constraints[name], payload, handler)
        if problem is not None:
            return problem
    amounts = handler.spends | set(handler.limits)
    network = constraints.get(NETWORK)
    kept = {name for name in handler.enforces & set(constraints) if name not in amounts}
    return Terms(
        runtime_sec_max=constraints.get(RUNTIME),
        output_bytes_max=constraints.get(OUTPUT),
        network=None if network is None else tuple(network),
        budget={name: constraints.get(name) for name in sorted(amounts)},
        credential_set=chosen,
        by_handler=tuple(sorted(kept - set(chosen.split("+")))),
    )


def _chosen(true: set[str], handler: Capability, sets: Collection[str]) -> str | Refuse:
    """The credential set for these constraints, preferably one that leaves none of them to the handler."""
    for names in (true, true - handler.enforces):
        name = "+".join(sorted(names))
        if not name or name in sets:
            return name
    name = "+".join(sorted(true))
    remedy = f"add a set `{name}` to the worker's `credentials`, or register the handler with `enforces`"
    return _unenforceable(" and ".join(sorted(true)), handler, remedy)


def _problem(name: str, value: Any, payload: Any, handler: Capability) -> Refuse | None:
    if name in BY_WORKER:
        return _worker_problem(name, value, handler)
    if isinstance(value, bool):
        if value or name in HARMLESS_FALSE or name in handler.enforces:
            return None  # a true one has selected the credentials
        return _unenforceable(name, handler, f"if it respects `{name}: false`, register it with `enforces=({name!r},)`")
    if name in handler.limits or name in handler.spends:
        limit = _amount(value)
        if limit is None:
            return _unenforceable(name, handler, f"{_shown(value)} is not a number of 0 or more; correct the policy")
        return _argument_problem(name, limit, payload, handler) if name in handler.limits else None
    if name in handler.enforces:
        return None
    if _amount(value) is None:
        return _unenforceable(name, handler, f"if it checks this itself, register it with `enforces=({name!r},)`")
    remedy = f"register it with `limits={{{name!r}: PATH}}`, `spends=({name!r},)` or `enforces=({name!r},)`"
    return _unenforceable(name, handler, remedy)


def _worker_problem(name: str, value: Any, handler: Capability) -> Refuse | None:
    if name == NETWORK:
        if not isinstance(value, list) or not all(isinstance(each, str) for each in value):
            return _unenforceable(name, handler, "it is not a list of strings; correct the policy")
        problem = allowlist_problem(value)
        return None if problem is None else _unenforceable(name, handler, f"{problem}; correct the policy")
    if _amount(value) is None or (name == OUTPUT and not isinstance(value, int)):
        wanted = "whole number" if name == OUTPUT else "number"
        return _unenforceable(name, handler, f"{_shown(value)} is not a {wanted} of 0 or more; correct the policy")
    return None


def _argument_problem(name: str, limit: Decimal, payload: Any, handler: Capability) -> Refuse | None:
    steps = handler.limits[name]
    found = read_path(payload, steps)
    where = f"`{_path(steps)}` of the payload"
    if found is MISSING:
        return Refuse(EXCEEDED, f"{where} is missing, but handler `{handler.topics}` checks `{name}` there")
    amount = _amount(found)
    if amount is None:
        return Refuse(EXCEEDED, f"{where} is not a number of 0 or more, so `{name}` cannot be checked")
    if amount > limit:
        return Refuse(
            EXCEEDED,
            f"{where} is {printable(f'{amount:f}', 40)}, more than `{name}` allows ({printable(f'{limit:f}', 40)})",
        )
    return None


def _unenforceable(name: str, handler: Capability, remedy: str) -> Refuse:
    message = f"cannot enforce constraint `{printable(name)}` for handler `{printable(handler.topics)}`: {remedy}"
    return Refuse(UNENFORCEABLE, message)


def _shown(value: Any) -> str:
    return f"`{printable(str(value), 40)}`" if isinstance(value, str | float | None) else f"its {type(value).__name__}"


def _amount(value: Any) -> Decimal | None:
    try:
        return exact(value)
    except BadInput:
        return None


def manifest(pool: str, handlers: Iterable[Capability], sets: Collection[str]) -> dict[str, Any]:
    """What a worker can enforce, for `policy check --workers`: handlers in the order in which they are matched."""
    handles = [{"topics": each.topics, "constraints": each.words()} for each in handlers]
    return {"pool": pool, "credentials": sorted(sets), "handles": handles}


def _steps(path: str) -> Steps:
    if path_problem(str(path)) is not None:
        raise BadInput(f"`{printable(str(path))}` is not a payload path; write it like `order.lines[0].price`")
    return compile_path(str(path))


def _path(steps: Steps) -> str:
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in steps).removeprefix(".")
