"""Find constraints that no worker can enforce, for `sluicegate policy check --workers FILE`.

A worker refuses a grant with a constraint that it cannot enforce. This check finds the mistake before the policy is
published. The file lists one manifest for each worker, as `Worker.manifest()` returns it:

    - pool: default
      credentials: ["", read_only, dry_run+read_only]
      handles:
        - topics: job.support.refund
          constraints: { max_amount_usd: argument, max_runtime_sec: worker, path_allowlist: handler }

If the rule `refunds` also sets `max_output_bytes`, the check reports:

    no worker enforces `max_output_bytes` of `refunds` for `job.support.refund` in pool `default`

A job goes to the pool of its action, where a worker runs the first handler that matches the job topic. That handler, or
another worker of the pool with the same topics, must enforce every constraint of the rule.

A rule that requires a risk tag is checked only against the actions with that tag, if there are any. An agent can add
the tag to another job, but then it only restricts its own job.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Annotated, Any, Final, Literal

import msgspec
from pydantic import AfterValidator, ConfigDict, Field, RootModel

from sluicegate.files.faults import Fault
from sluicegate.files.models import InvalidValue, StrictModel, validate_source
from sluicegate.files.reading import read_source
from sluicegate.files.source import Source
from sluicegate.policies.documents import models as docs
from sluicegate.policies.parsing.faults import PolicyFaults
from sluicegate.policies.parsing.fields import FactName, Match, Pattern, PoolName
from sluicegate.policies.parsing.patterns import Glob
from sluicegate.policies.rules.actions import DEFAULT_POOL
from sluicegate.policies.rules.constraints import ConstraintType
from sluicegate.policies.snapshot.load import Bundle
from sluicegate.schemas.constraints import HARMLESS_FALSE
from sluicegate.schemas.ids import AGENT_POOL

STATES_MAX: Final = 100_000
"""How many states `_have_common_topic` searches. If there are more, it assumes that the patterns overlap."""
SHOWN_MAX: Final = 3
"""How many handlers one fault names."""
NETWORK: Final = "network_allowlist"

Enforcer = Literal["worker", "argument", "budget", "handler"]
Path = tuple[str | int, ...]
"""The keys and indexes that lead to a value in a YAML file, such as `("rules", 0, "constraints")`."""
AllowlistCheck = Callable[[Sequence[str]], str | None]
"""Returns what is wrong with a `network_allowlist` for its worker, or None."""


def _check_credential_set(name: str) -> str:
    parts = name.split("+") if name else []
    if parts != sorted(set(parts)) or "" in parts:
        fix = "join the names of its constraints with `+` in alphabetical order"
        raise InvalidValue(f"`{name}` is not a valid name of a credential set", fix)
    return name


class Handles(StrictModel):
    """A handler: its topics, and who enforces which constraint."""

    topics: Pattern
    constraints: dict[FactName, Enforcer] = {}


class Manifest(StrictModel):
    """One worker: its pool, the names of its credential sets, and its handlers in order."""

    pool: PoolName
    credentials: list[Annotated[str, AfterValidator(_check_credential_set)]] = []
    handles: Annotated[list[Handles], Field(min_length=1)]


class WorkersDocument(RootModel[Annotated[list[Manifest], Field(min_length=1)]]):
    """All workers."""

    model_config = ConfigDict(strict=True, frozen=True)


def read_workers(file: str, text: str) -> tuple[Manifest, ...]:
    """Return the manifests in a file. Raises PolicyFaults with all its faults."""
    source = read_source(file, text, "list")
    document = validate_source(source, WorkersDocument) if source.root is not None else None
    if document is None or source.faults:
        raise PolicyFaults(source.faults)
    return tuple(document.root)


class _ConstraintUse(msgspec.Struct, frozen=True):
    """Constraints for a job: those of a rule, or the default ones of the bundle. ``path`` is where they are."""

    file: str
    path: Path
    name: str
    match: Match
    constraints: Mapping[str, Any]


class _TopicScope(msgspec.Struct, frozen=True):
    """The topics that match the pattern of a rule and that of an action, with the pool of their jobs."""

    rule: str
    action: str
    pool: str


class _Candidate(msgspec.Struct, frozen=True):
    """A handler that may get a job, with its worker."""

    worker: int
    credentials: frozenset[str]
    handler: Handles


def check_workers(
    files: Mapping[str, str], bundle: Bundle, workers: Sequence[Manifest], check_allowlist: AllowlistCheck
) -> tuple[Fault, ...]:
    """Return constraints that no worker can enforce (errors), and actions without a handler (warnings), in file order.

    ``files`` are the texts of ``bundle``, for the positions of the faults.
    """
    sources = {name: read_source(name, text) for name, text in files.items()}
    reported: set[tuple[str, Path]] = set()
    for use in _iter_constraint_uses(bundle):
        source = sources[use.file]
        for name, value in use.constraints.items():
            path = (*use.path, name)
            if (use.file, path) in reported:
                continue
            fault: tuple[str, str] | None
            if name == NETWORK and (problem := check_allowlist(value)):
                fault = (problem, "correct the entry")
            else:
                fault = _find_enforcement_gap(bundle, use, name, workers)
            if fault is not None:
                reported.add((use.file, path))
                source.add_fault(path, *fault, at_key=True)
    _check_handled(sources, bundle, workers)
    return tuple(sorted(fault for source in sources.values() for fault in source.faults))


def _iter_constraint_uses(bundle: Bundle) -> Iterator[_ConstraintUse]:
    """Yield the constraints of each rule in the layers and autonomy levels, and each use of the default constraints."""
    lists: list[tuple[str, Path, str, list[docs.Rule]]] = [
        (named.file, ("rules",), layer, named.document.rules) for layer, named in bundle.layers.items()
    ]
    if bundle.autonomy is not None:
        levels = bundle.autonomy.document.autonomy_levels.items()
        lists += [
            (bundle.autonomy.file, ("autonomy_levels", name, "rules"), name, level.rules) for name, level in levels
        ]
    for file, path, layer, rules in lists:
        for index, rule in enumerate(rules):
            name = rule.id or f"{layer}/{index}"
            if rule.constraints and rule.decision != "deny":
                yield _ConstraintUse(file, (*path, index, "constraints"), name, rule.match, rule.constraints)
            elif rule.decision == "allow_with_constraints":
                yield from _iter_default_use(bundle, name, rule.match)
    if bundle.settings.default == "allow_with_constraints":
        yield from _iter_default_use(bundle, "default", Match(topics=["*"]))


def _iter_default_use(bundle: Bundle, name: str, match: Match) -> Iterator[_ConstraintUse]:
    constraints = bundle.settings.default_constraints
    file = _find_file(bundle, "bundle")
    if constraints and file is not None:
        yield _ConstraintUse(file, ("default_constraints",), name, match, constraints)


def _find_file(bundle: Bundle, stem: str) -> str | None:
    """Return the name of the bundle's file with this stem, such as `actions.yaml` for `actions`."""
    return next((name for name in bundle.documents if docs.get_file_stem(name) == stem), None)


def _find_enforcement_gap(
    bundle: Bundle, use: _ConstraintUse, name: str, workers: Sequence[Manifest]
) -> tuple[str, str] | None:
    """Return (message, fix) when a handler may get the constraint and no worker can enforce it."""
    kind = bundle.constraint_types[name]
    lacking: dict[str, None] = {}  # used as a set that keeps its order
    for scope in _list_scopes(bundle, use.match):
        candidates = _list_candidates(scope, workers)
        enforcing = [other for other in candidates if _can_enforce(other, name, kind, use.constraints)]
        for candidate in candidates:
            if candidate in enforcing:
                continue
            topics = candidate.handler.topics
            alternatives = (other.handler.topics for other in enforcing if other.worker != candidate.worker)
            has_alternative = any(_have_common_topic(scope.rule, scope.action, topics, other) for other in alternatives)
            if not has_alternative:
                lacking[f"`{topics}` in pool `{scope.pool}`"] = None
    if not lacking:
        return None
    handlers_text = ", ".join(list(lacking)[:SHOWN_MAX])
    if len(lacking) > SHOWN_MAX:
        handlers_text += ", ..."
    return f"no worker enforces `{name}` of `{use.name}` for {handlers_text}", _suggest_fix(name, kind, use.constraints)


def _suggest_fix(name: str, kind: ConstraintType, constraints: Mapping[str, Any]) -> str:
    if kind.kind == "boolean" and constraints[name]:
        credential_set = "+".join(sorted(flag for flag, value in constraints.items() if value is True))
        return f"give the worker the credential set `{credential_set}`, or register its handler with `enforces`"
    if kind.kind in ("boolean", "list") or kind.merge == "max":
        return "register the handler with `enforces` if it applies the constraint itself, or remove the constraint"
    return "register the handler with `limits`, `spends` or `enforces`, or remove the constraint"


def _can_enforce(candidate: _Candidate, name: str, kind: ConstraintType, constraints: Mapping[str, Any]) -> bool:
    enforcers = candidate.handler.constraints
    value = constraints[name]
    if kind.kind == "list" and name != NETWORK:
        return enforcers.get(name) == "handler"  # a worker compares only numbers
    if not isinstance(value, bool):
        # A worker compares with an upper limit, which is wrong for a constraint that merges to the larger value.
        return name in enforcers and (kind.merge != "max" or enforcers[name] == "handler")
    if enforcers.get(name) == "handler" or (not value and name in HARMLESS_FALSE):
        return True
    if not value:
        return False
    # A flag that is true can also be enforced by credentials with fewer rights, such as the set `dry_run+read_only`.
    enabled = {flag for flag, flag_value in constraints.items() if flag_value is True}
    unhandled = {flag for flag in enabled if enforcers.get(flag) != "handler"}
    return any("+".join(sorted(names)) in candidate.credentials for names in (enabled, unhandled))


def _list_scopes(bundle: Bundle, match: Match) -> list[_TopicScope]:
    """Return the topics that a rule applies to, by action and pool, except for jobs that an agent runs itself."""
    entries = [entry for entry in bundle.actions.actions if not entry.is_only_title]
    # An action needs at least one tag from each of these sets.
    required_tags = [set(match.risk_tags or ()), *({tag} for tag in match.risk_tags_all or ())]
    tagged_entries = [
        entry for entry in entries if all(not tags or tags & set(entry.risk_tags) for tags in required_tags)
    ]
    only_tagged = any(required_tags) and bool(tagged_entries)
    checked_entries = tagged_entries if only_tagged else entries
    scopes: list[_TopicScope] = []
    for rule in match.topics or ["*"]:
        for entry in checked_entries:
            for action in entry.topics:
                if _have_common_topic(rule, action):
                    pool = _resolve_pool(entries, entry, rule, action)
                    scopes.append(_TopicScope(rule, action, pool))
        has_action = any(_covers(action, rule) for entry in entries for action in entry.topics)
        if not has_action and not only_tagged:
            scopes.append(_TopicScope(rule, "*", DEFAULT_POOL))  # topics without an action
    return [scope for scope in dict.fromkeys(scopes) if scope.pool != AGENT_POOL]


def _resolve_pool(entries: Iterable[docs.ActionEntry], current: docs.ActionEntry, rule: str, action: str) -> str:
    """Return the pool of the first entry that sets one and is ``current`` or covers these topics, else the default."""
    for entry in entries:
        covers = any(_covers(pattern, rule) or _covers(pattern, action) for pattern in entry.topics)
        if entry.effective_pool is not None and (entry is current or covers):
            return entry.effective_pool
    return DEFAULT_POOL


def _list_candidates(scope: _TopicScope, workers: Sequence[Manifest]) -> list[_Candidate]:
    """Return the handlers that may get a job of this scope. Each worker runs only its first handler that matches."""
    candidates: list[_Candidate] = []
    for number, worker in enumerate(workers):
        if worker.pool != scope.pool:
            continue
        earlier: list[str] = []
        for handler in worker.handles:
            topics = (handler.topics, scope.rule, scope.action)
            is_shadowed = any(_covers(wide, pattern) for wide in earlier for pattern in topics)
            if not is_shadowed and _have_common_topic(*topics):
                candidates.append(_Candidate(number, frozenset(worker.credentials), handler))
            earlier.append(handler.topics)
    return candidates


def _check_handled(sources: Mapping[str, Source], bundle: Bundle, workers: Sequence[Manifest]) -> None:
    """Add a warning for each topic in `actions.yaml` that no handler in its pool matches."""
    file = _find_file(bundle, "actions")
    if file is None:
        return
    entries = bundle.actions.actions
    for index, entry in enumerate(entries):
        if entry.is_only_title:
            continue
        for number, action in enumerate(entry.topics):
            pool = _resolve_pool(entries, entry, action, action)
            if pool != AGENT_POOL and not _list_candidates(_TopicScope(action, action, pool), workers):
                message = f"no handler in pool `{pool}` handles `{action}`"
                path = ("actions", index, "topics", number)
                fix = "register one, or give the action another pool"
                sources[file].add_fault(path, message, fix, severity="warning")


def _covers(wide: str, narrow: str) -> bool:
    """Return whether ``wide`` matches every topic that ``narrow`` does, testing with NUL in place of each `*`."""
    return Glob(wide).matches(narrow.replace("*", "\0"))


def _have_common_topic(*patterns: str) -> bool:
    """Return whether some topic matches all of these patterns.

        >>> _have_common_topic("job.*.refund", "job.support.*")
        True
        >>> _have_common_topic("job.*.refund", "job.*.deploy")
        False

    The search builds such a topic one character at a time. A state holds the position reached in each pattern.
    """
    pending = [(0,) * len(patterns)]
    seen = set(pending)
    while pending and len(seen) <= STATES_MAX:
        state = pending.pop()
        next_chars = [pattern[position : position + 1] for pattern, position in zip(patterns, state, strict=True)]
        if not any(next_chars):  # every pattern is at its end
            return True
        # A `*` may end here without taking another character.
        successors = [
            (*state[:index], state[index] + 1, *state[index + 1 :])
            for index, char in enumerate(next_chars)
            if char == "*"
        ]
        # Or all patterns take the same character. A pattern that is at a `*` keeps its position.
        literal_chars = set(next_chars) - {"*"}
        if all(next_chars) and len(literal_chars) == 1:
            successors.append(tuple(position + (char != "*") for position, char in zip(state, next_chars, strict=True)))
        pending += [successor for successor in successors if successor not in seen]
        seen.update(successors)
    return bool(pending)  # states are left only if the search stopped at `STATES_MAX`
