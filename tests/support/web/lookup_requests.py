"""Show the requests of a `LookupWorld`, which runs the real steps, in the web UI without Kafka."""

from __future__ import annotations

import json
from functools import cache
from typing import Any, Final

import pytest

from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.schemas.events import Event
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DECISIONS, FACTS
from sluicegate.web.site.permissions import ActivePolicy
from tests.support.web.web_world import POLICY, FakeReviewer, WebUi
from tests.support.worlds.lookup_world import GOOD, REFUND, LookupWorld
from tests.support.worlds.world import CODEC

OLD_ORDER: Final = GOOD | {"age_days": 47, "tier": "<b>gold\u202e", "details": {"items": ["<i>lamp"], "total": 20}}
LETTER: Final = "Grüße <b>!\nWe guarantee that Globex has charged 4111 1111 1111 1111."
SCANNED_MAIL: Final[dict[str, Any]] = {"scanners": ["rivals"], "lookup": {}}


@cache
def with_letters(topic: str) -> ActivePolicy:
    """Return the web UI's usual policy, in which jobs of this topic are letters."""
    documents = json.loads(json.dumps(POLICY.bundle.documents))
    documents["actions.yaml"]["actions"].append({"topics": [topic], "outbound": ["subject", "body", "parts"]})
    return ActivePolicy(json.dumps(dict(parse_documents(documents).documents)))


def read_events(world: LookupWorld, *topics: str) -> list[Event]:
    return [CODEC.decode(record.value) for topic in topics for record in world.log.records(topic)]


def publish(world: LookupWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the web UI all events of the world, and its keys. Call this once."""
    monkeypatch.setattr(FakeReviewer, "keys", lambda *_: world.keys)
    web_ui.desk.apply(*read_events(world, "approval.requests", APPROVAL_EVENTS))
    web_ui.index.apply(read_events(world, DECISIONS, FACTS))


def submit_lie(world: LookupWorld) -> str:
    """Submit a refund whose agent claims that the order is three days old."""
    job = world.send(REFUND, {"order": "o-2", "note": "The order is 3 days old."})
    world.answer(job, OLD_ORDER)
    return job


def submit_letter(world: LookupWorld) -> str:
    """Submit `LETTER` to a world with `SCANNED_MAIL`. One of the scanner's findings has no place."""
    job, start = world.mail(LETTER), LETTER.index("Globex")
    world.answer(job, {"recipient": {"name": "Ann Lee"}})
    world.answer(
        job, [{"class": "rival", "field": "body", "start": start, "end": start + 6}, {"class": "rude"}], "rivals"
    )
    return job
