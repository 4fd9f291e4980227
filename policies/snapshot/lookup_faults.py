"""Check the lookups and scanners in `actions.yaml`. Pure.

The most important check is that no fact has two sources. If a topic took `amount_usd` both from its payload and from a
lookup, nobody could tell from the policy whether the rules see the agent's word or the database's.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from sluicegate.files.source import Source
from sluicegate.policies.documents.models import RESERVED_ANSWER_KEYS, ActionEntry, ActionsDocument
from sluicegate.policies.parsing.patterns import can_overlap
from sluicegate.policies.rules.conditions import AGENT_FACTS
from sluicegate.policies.rules.facts import SUMMABLE_FACTS, find_fact_name_problem
from sluicegate.policies.rules.lookups import CUSTOMER, MESSAGE


def check_lookups(source: Source, document: ActionsDocument) -> None:
    """Record the mistakes in the keys `lookup`, `lookup_by`, `lookup_timeout_sec` and `scanners`."""
    for index, entry in enumerate(document.actions):
        if entry.lookup is None and not (entry.lookup_by or entry.lookup_timeout_sec or entry.scanners):
            continue
        related = [other for other in document.actions if _share_a_topic(entry, other)]
        for path, message, fix in _iter_faults(entry, related):
            source.add_fault(("actions", index, *path), message, fix, at_key=True)


def _share_a_topic(entry: ActionEntry, other: ActionEntry) -> bool:
    return any(can_overlap(one, two) for one in entry.topics for two in other.topics)


def _iter_faults(entry: ActionEntry, related: Sequence[ActionEntry]) -> Iterator[tuple[tuple[str, ...], str, str]]:
    for name, kind in (entry.lookup or {}).items():
        if (problem := _find_problem(name, kind, related)) is not None:
            yield ("lookup", name), *problem
    for key in ("lookup_by", "lookup_timeout_sec"):
        if getattr(entry, key) and all(other.lookup is None for other in related):
            yield (key,), f"`{key}` has no effect, because these topics have no `lookup`", "add `lookup`, or remove it"
    if entry.scanners and not any(other.outbound for other in related):
        yield ("scanners",), "the scanners have nothing to read, because there is no `outbound`", "add `outbound`"


def _find_problem(name: str, kind: str, related: Sequence[ActionEntry]) -> tuple[str, str] | None:
    if name in RESERVED_ANSWER_KEYS:
        return f"`{name}` is not a fact", "remove it here; the lookup can return it without a declaration"
    if name in AGENT_FACTS:
        return f"`{name}` comes from agents.yaml", "choose another name"
    if (problem := find_fact_name_problem(name)) is not None:
        return problem, "choose another name"
    required = {**dict.fromkeys(SUMMABLE_FACTS, "number"), CUSTOMER: "text", MESSAGE: "text"}.get(name, kind)
    if kind != required:
        return f"`{name}` has a fixed meaning, for which it must be a {required}", f"write `{name}: {required}`"
    if any(name in other.facts for other in related):
        return f"`{name}` has two sources: the payload and the lookup", "remove it from `facts` or from `lookup`"
    if any((other.lookup or {}).get(name, kind) != kind for other in related):
        return f"another entry for these topics gives `{name}` another type", "use the same type in both"
    return None
