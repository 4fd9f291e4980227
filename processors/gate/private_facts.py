"""Keep looked-up values out of the gate's journal, which agents can read. Pure.

The stages work with complete events. At the end of each step, `move_private_facts` takes these parts out of the
journal's events, and writes the complete lists to the Kafka topic `job.facts` in the same transaction:

    looked-up facts, and the conditions on looked-up texts
    sums over a fact that any action looks up, because an agent could subtract one sum from the next
    the places of findings in outbound text, because they would show which guess is the recipient's birth date

Readers that may see everything, such as `verify`, put an event together again with `restore_private_facts`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import TypeVar

from msgspec.structs import replace

from sluicegate.policies.rules.windows import parse_window
from sluicegate.processors.gate.state import GateContext
from sluicegate.schemas.events import (
    LOOKUP_SOURCES,
    Compared,
    Decision,
    Fact,
    LookupAwaited,
    PrivateFacts,
    ReadingEvent,
    Refused,
)
from sluicegate.streams.contract.topics import DECISIONS, FACTS

E = TypeVar("E", bound=ReadingEvent | Refused)


def move_private_facts(ctx: GateContext) -> None:
    """Replace each journal event of this step that has private parts with its public form and a `PrivateFacts`."""
    looked_up = ctx.control.policy.looked_up_facts
    for index, (topic, key, event, event_id) in enumerate(tuple(ctx.outputs)):
        if topic != DECISIONS or not isinstance(event, ReadingEvent | Refused):
            continue
        if (public := _to_public(event, looked_up)) is event:
            continue
        ctx.outputs[index] = topic, key, public, event_id
        if isinstance(event, LookupAwaited) and not (event.reading and event.reading.findings):
            continue  # the lookup has not answered, so the facts that were left out have no values
        private = PrivateFacts(
            cause=event.cause,
            at_ms=event.at_ms,
            job_id=event.job_id,
            agent_id=event.agent_id,
            submission_seq=getattr(event, "submission_seq", 0),
            event_seq=event.seq,
            facts=event.facts if isinstance(event, Decision) else [],
            read_facts=[] if event.reading is None else event.reading.facts,
            findings=[] if event.reading is None else event.reading.findings,
            shares=event.shares if isinstance(event, Compared) else [],
        )
        ctx.send(FACTS, key, private, f"{event_id}/facts")


def _to_public(event: E, looked_up: Collection[str]) -> E:
    """Return an event without its private parts; the same object if it has none."""
    changes: dict[str, object] = {}
    if (reading := event.reading) is not None:
        facts = _select_public(reading.facts, looked_up)
        if reading.findings or len(facts) < len(reading.facts):
            changes["reading"] = replace(reading, facts=facts, findings=[])
    if isinstance(event, Decision) and len(facts := _select_public(event.facts, looked_up)) < len(event.facts):
        changes["facts"] = facts
    if isinstance(event, Compared):
        shares = [share for share in event.shares if not _sums_any(share.window, looked_up)]
        if len(shares) < len(event.shares):
            changes["shares"] = shares
    return replace(event, **changes) if changes else event


def _select_public(facts: Iterable[Fact], looked_up: Collection[str]) -> list[Fact]:
    return [fact for fact in facts if fact.source not in LOOKUP_SOURCES and not _sums_any(fact.name, looked_up)]


def _sums_any(name: str, looked_up: Collection[str]) -> bool:
    return bool(looked_up) and (window := parse_window(name)) is not None and window.fact in looked_up


def restore_private_facts(event: E, private: PrivateFacts | None) -> E:
    """Return a journal event as the stages made it. ``private`` is the event with its `seq` on `job.facts`, if any."""
    if private is None:
        return event
    if event.reading is not None:
        event = replace(event, reading=replace(event.reading, facts=private.read_facts, findings=private.findings))
    if isinstance(event, Decision):
        return replace(event, facts=private.facts)
    return replace(event, shares=private.shares) if isinstance(event, Compared) else event
