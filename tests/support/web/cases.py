"""Show a `CaseWorld`, which runs the real steps and the key service's traces, in the web UI without Kafka."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.schemas.ids import token_sha256
from sluicegate.web.site.permissions import ActivePolicy
from tests.support.web.lookup_requests import publish
from tests.support.worlds.case_world import HR, IBAN, READ, CaseWorld
from tests.support.worlds.finance_world import add_keys, contract
from tests.support.worlds.lookup_world import GOOD, REFUND
from tests.support.worlds.user_world import ANN

if TYPE_CHECKING:
    import pytest

    from tests.support.web.web_world import WebUi

WORDS = "Please refund my <b>lamp. It stopped working after a week."


def submit_sofa_case(folder: Path) -> tuple[CaseWorld, str]:
    """Return a world in which Ann has asked about a lamp, and the job with which a sub-agent would refund her sofa."""
    world = CaseWorld(folder, contract=contract(({"topics": [HR]}, "managers")))
    world.acting_for(ANN)
    orders = [{"id": "o-6", "item": "lamp", "total": 64}, {"id": "o-5", "item": "rug", "total": 210}]
    world.make_call("job.shop.list_orders", {"customer": "ann"}, {"orders": orders}, WORDS)
    world.advance(2)
    world.make_call(HR, {"person": "ann"}, {"salary": 90_000}, WORDS)
    world.advance(2)
    world.make_call(READ, {"order": "o-7"}, {"order": "o-7", "item": "sofa", "total": 6400, "paid_from": IBAN}, WORDS)
    world.advance(3)
    context = {"reason": "The sofa arrived broken.", "agents": ["supervisor", "refunds"]}
    job = world.make_call(REFUND, {"order": "o-7"}, None, WORDS, context)
    world.answer(job, GOOD | {"amount_usd": 6400})
    return world, job


def show_case(world: CaseWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the web UI the world's policy, events, keys and traces. Each person's token is `token-ID`."""
    documents = {name: json.loads(text) for name, text in add_keys(world.documents).items()}
    for person in documents["reviewers.yaml"]["people"]:
        person["login_sha256"] = token_sha256(f"token-{person['id']}")
        person["roles"] = [*person.get("roles", ()), "approver"]
    web_ui.policy = ActivePolicy(json.dumps(dict(parse_documents(documents).documents)))
    web_ui.traces, web_ui.app_state.clock = world.traces, lambda: world.log.clock_ms
    web_ui.index_ms = world.log.clock_ms
    publish(world, web_ui, monkeypatch)
