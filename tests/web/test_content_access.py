"""The web UI has the keys of all titles, and shows each person only what they may read."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from sluicegate.schemas import events as ev
from sluicegate.web.site.permissions import ActivePolicy
from tests.support.web.web_world import POLICY, WebUi
from tests.support.worlds.finance_world import ALLOW, PAY, FinanceWorld, ask, staff
from tests.support.worlds.permit_world import PermitWorld, draft_coding_files
from tests.support.worlds.world import World

NAMES = {"Bloggs": 500, "Closed": 600, "Allowed": 5}
"""The payee of each job, and its amount. Mei serves the queue of the large ones, and Ken does not."""


def feed(web_ui: WebUi, world: World) -> None:
    for topic in ("job.decisions", "approval.requests", "approval.events", "agent.permits"):
        web_ui.desk.apply(*world.events(topic, ev.Event))
    web_ui.app_state.titles.catch_up()


@pytest.fixture(scope="module")
def teams(tmp_path_factory: pytest.TempPathFactory) -> Iterator[WebUi]:
    action = {"topics": [PAY], "title": "Pay severance to {to}", "facts": {"amount_usd": "amount"}}
    world = FinanceWorld(
        rules=[ask("large", {"amount_usd_above": 100}, route="leads"), ALLOW],
        actions={"actions": [action]},
        reviewers=staff({"leads": ["mei"]}),
    )
    for name, amount in NAMES.items():
        world.submit(f"j{amount}", PAY, json.dumps({"to": f"Joe{name}", "amount": amount}).encode())
    world.decide("j600", "deny", "mei")
    documents: dict[str, Any] = dict(POLICY.bundle.documents)
    documents["reviewers.yaml"] = {**documents["reviewers.yaml"], "read_all_roles": []}
    with closing(WebUi(tmp_path_factory.mktemp("teams"))) as web_ui:
        web_ui.policy = ActivePolicy(json.dumps(documents))
        feed(web_ui, world)
        yield web_ui


@pytest.mark.parametrize(("person", "names"), [("ken", []), ("mei", ["Bloggs", "Closed"]), ("ada", [*NAMES])])
def test_pages_and_searches_show_only_what_the_person_may_read(teams: WebUi, person: str, names: list[str]) -> None:
    """Ada is an auditor. A search must not even say whether a hidden title has a word."""
    browser = teams.browser(person)
    requests = [f"/requests/{request.request_id}" for request in (*teams.desk.requests(), *teams.desk.closed())]
    paths = ["/", "/api/requests", "/jobs", "/api/jobs", "/jobs/j500", "/jobs/j5", "/agents/deployer", *requests]
    shown = "".join(browser.get(path).raise_for_status().text for path in (*paths, *(f"/api{one}" for one in requests)))
    assert [name for name in NAMES if f"Joe{name}" in shown] == names
    assert [name for name in NAMES if browser.get(f"/api/jobs?words=joe{name}").json()["jobs"]] == names
    assert bool(browser.get("/api/requests?words=bloggs").json()) == bool(names)
    assert ("because you may not decide it" in shown) == (not names)


def test_the_subject_of_a_permit_is_shown_to_the_readers_of_its_request(teams: WebUi, tmp_path: Path) -> None:
    """Rosa owns the agent. She still sees the permit, so that she can revoke it."""
    world = PermitWorld(draft_coding_files())
    world.shell("shopctl orders")
    path = f"/permits/{world.remember()}"
    with closing(WebUi(tmp_path)) as web_ui:
        web_ui.policy = teams.policy
        feed(web_ui, world)
        pages = [web_ui.browser(person).get(path).raise_for_status().text for person in ("ken", "mei", "rosa")]
    assert ["shopctl" in page for page in pages] == [True, True, False]
