"""Work out which queue of a new policy takes over the open requests of a queue that is gone. Pure.

>>> before = QueueLayout({"finance": ["ken"]}, {}, {"rule pay/large": "finance"})
>>> after = QueueLayout({"treasury": ["ken", "mei"]}, {}, {"rule pay/large": "treasury"})
>>> find_successors(before, after)
{'finance': 'treasury'}
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import msgspec

from sluicegate.schemas.records import Threshold


class QueueLayout(msgspec.Struct, frozen=True):
    """A policy's queues with their members, where they escalate to, and the queue that each rule or route names."""

    members: dict[str, list[str]] = {}
    escalates_to: dict[str, str] = {}
    references: dict[str, str] = {}


def find_successors(before: QueueLayout, after: QueueLayout) -> dict[str, str]:
    """Return the successor of each queue that ``after`` lacks. A queue without a clear successor is left out."""
    found = {queue: _find_successor(queue, before, after) for queue in before.members if queue not in after.members}
    return {queue: successor for queue, successor in sorted(found.items()) if successor in after.members}


def _find_successor(queue: str, before: QueueLayout, after: QueueLayout) -> str:
    named_now = {now for place, now in after.references.items() if before.references.get(place) == queue}
    if len(named_now) == 1:
        return named_now.pop()
    members = {*before.members[queue]}
    new_queues = {name: {*people} for name, people in after.members.items() if name not in before.members}
    same = [name for name, people in new_queues.items() if members and people == members]
    similar = same or [name for name, people in new_queues.items() if 2 * len(people & members) > len(members)]
    return similar[0] if len(similar) == 1 else before.escalates_to.get(queue, "")


def chain_renames(earlier: Mapping[str, str], later: Mapping[str, str]) -> dict[str, str]:
    """Return one mapping from each former name to its latest successor."""
    return {old: later.get(new, new) for old, new in earlier.items()} | {**later}


def rename_queues(queues: Iterable[str], renamed: Mapping[str, str]) -> list[str]:
    """Return the queues under their new names. Of two that have become one, the later position is kept."""
    names = [renamed.get(queue, queue) for queue in queues]
    return [name for index, name in enumerate(names) if name not in names[index + 1 :]]


def rename_groups(thresholds: Iterable[Threshold], renamed: Mapping[str, str]) -> list[Threshold]:
    """Return the thresholds with the new names of their queues."""
    return [msgspec.structs.replace(one, groups=rename_queues(one.groups, renamed)) for one in thresholds]
