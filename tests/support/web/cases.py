"""Show a `CaseWorld`, which runs the real steps and the key service's traces, in the web UI without Kafka."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING

from sluicegate.policies.snapshot.load import parse_documents
from sluicegate.schemas.ids import token_sha256
from sluicegate.schemas.titles import KeyringTitleReader
from sluicegate.web.site.permissions import ActivePolicy
from tests.support.web.lookup_requests import publish
from tests.support.worlds.case_world import ALLOW_REST, HR, IBAN, READ, CaseWorld
from tests.support.worlds.finance_world import add_keys, contract, staff
from tests.support.worlds.lookup_world import GOOD, REFUND, rule
from tests.support.worlds.user_world import ANN

if TYPE_CHECKING:
    import pytest

    from tests.support.web.web_world import WebUi

SEARCH = "job.shop.search_orders"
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


def submit_shop_refund(folder: Path) -> tuple[CaseWorld, str]:
    """Return the same mistake as the README shows it, with titles, and with the job that waits for Mei."""
    # With these keys `show_case` changes nothing in the policy, so the page does not warn of a change.
    logins = {name: {"roles": ["approver"], "login_sha256": token_sha256(f"token-{name}")} for name in ("mei", "olga")}
    reviewers = staff({"clerks": ["mei", "olga"]}, mei=logins["mei"] | {"name": "Mei Tanaka"}, olga=logins["olga"])
    refund = {
        "topics": [REFUND],
        "title": "Refund {amount} USD for order {order_id}",
        "risk_tags": ["money"],
        "lookup": {"order_age_days": "number", "prior_refunds": "number"},
    }
    search = {"topics": [SEARCH], "title": "Search orders for {text}"}
    world = CaseWorld(
        folder,
        rules=[
            rule(
                "old-order", "require_approval", {"order_age_days_above": 30}, reason="The order is older than 30 days"
            ),
            ALLOW_REST,
        ],
        actions={"actions": [refund, search]},
        agents={"agents": [{"id": "support", "owner": "olga", "version": "1", "key": {"kind": "hmac"}}]},
        reviewers=reviewers,
    )
    world.acting_for(ANN)
    words = "Please refund my lamp. It stopped working after a week."
    orders = [{"order_id": "o-6", "item": "lamp", "total": 64}, {"order_id": "o-7", "item": "sofa", "total": 6400}]
    world.make_call(SEARCH, {"text": "Ann"}, {"orders": orders}, words, agent="support")
    world.advance(3)
    context = {"reason": "The customer's order is faulty, so I am refunding it in full."}
    job = world.make_call(REFUND, {"order_id": "o-7", "amount": 6400}, None, words, context, agent="support")
    world.answer(job, {"order_age_days": 45, "prior_refunds": 0})
    return world, job


def show_case(world: CaseWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the web UI the world's policy, events, keys and traces. Each person's token is `token-ID`."""
    documents = {name: json.loads(text) for name, text in add_keys(world.documents).items()}
    for person in documents["reviewers.yaml"]["people"]:
        person["login_sha256"] = token_sha256(f"token-{person['id']}")
        person["roles"] = [*dict.fromkeys([*person.get("roles", ()), "approver"])]
    web_ui.policy = ActivePolicy(json.dumps(dict(parse_documents(documents).documents)))
    web_ui.traces, web_ui.app_state.clock = world.traces, lambda: world.log.clock_ms
    web_ui.index_ms, web_ui.desk.titles = world.log.clock_ms, KeyringTitleReader(world.keys)
    publish(world, web_ui, monkeypatch)
