"""The active rules on the page: their descriptions, their statistics, and those that can never decide."""

from __future__ import annotations

import html
import json
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.policies.authoring.export import export_document
from sluicegate.policies.authoring.listing import DeadRuleCause, list_rules
from sluicegate.policies.snapshot.load import parse_bundle, parse_documents
from sluicegate.schemas.events import Decision, Finding
from sluicegate.schemas.records import Observed, RuleRef
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.web.index.rules import DAY_MS, RuleStats, query_rule_stats
from sluicegate.web.site.permissions import ActivePolicy
from tests.bench.page.history import History
from tests.support.web.web_world import POLICY, WebUi

LARGE = "support-routine/hold-large-refunds"


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        yield web_ui


def get_rule_text(web_ui: WebUi, name: str, person: str = "ken", language: str = "en") -> str:
    text = web_ui.browser(person).get("/policy", params={"rule": name}, headers={"accept-language": language}).text
    return " ".join(html.unescape(re.sub("<[^>]+>", "", text.split(f'id="{name}">')[1].split("</li>")[0])).split())


def rule(name: str, decision: str, *topics: str, **match: Any) -> dict[str, Any]:
    return {"id": name, "decision": decision, "match": {"topics": list(topics), **match}}


def add(web_ui: WebUi, *rules: dict[str, Any]) -> None:
    web_ui.policy = ActivePolicy(json.dumps({**POLICY.bundle.documents, "more.yaml": {"rules": rules}}))


def test_a_rule_is_described_in_the_readers_language(web_ui: WebUi) -> None:
    """With its exact threshold, also a tiny one; its reason stays text."""
    add(web_ui, {**rule("tiny", "deny", "job.x", confidence_below=1e-9), "reason": "<b>bold</b>"})
    assert "Asks a person If: The topic is job.support.refund. The amount in USD is above 99.99." in get_rule_text(
        web_ui, LARGE
    )
    assert "Der Betrag in USD liegt über 99,99." in get_rule_text(web_ui, LARGE, language="de")
    assert "below 1e-09. <b>bold</b>" in get_rule_text(web_ui, "more/tiny")


def test_a_condition_on_text_is_described(web_ui: WebUi) -> None:
    """Its values stay text."""
    add(web_ui, rule("who", "deny", "job.x", agent_owner={"none_of": ["<b>ann", "bo"], "pattern": "a.*"}))
    assert "agent_owner is not <b>ann or bo and fits the pattern a.*." in get_rule_text(web_ui, "more/who")
    assert "is not" not in get_rule_text(web_ui, "more/who", language="de")


@pytest.mark.parametrize("order", [1, -1])
def test_only_what_people_said_in_30_days_counts_as_agreement(web_ui: WebUi, order: int) -> None:
    """Not a time-out, nor an older job; whichever of decision and verdict is read first."""
    past, scenarios = History(), ["approved", "approved", "rejected", "timeout", "expired", "waiting"]
    events = [
        event for at, scenario in enumerate(scenarios) for event in past.job(f"j{at}", scenario=scenario, rule=LARGE)
    ]
    events += past.job("old", scenario="rejected", rule=LARGE, at_ms=now_ms() - 31 * DAY_MS)
    web_ui.index.apply(events[::order])
    assert re.search("6 held.*Last fired.*People agreed: 66 % 2 of 3", get_rule_text(web_ui, LARGE))


def test_audits_denials_and_observed_rules_are_counted_apart(web_ui: WebUi) -> None:
    """And a decision that only confirms an approval is not counted again."""
    past = History()
    allowed = next(event for event in past.job("j1", rule="a/pass") if isinstance(event, Decision))
    watching = RuleRef(layer="a", id="timers", content_hash="c", decision="DENY")
    allowed.observed = Observed(decision="DENY", rules=[watching, *allowed.rules], reason="")
    blank: dict[str, Any] = {field.name: "" for field in msgspec.structs.fields(Finding) if field.required}
    wrong = Finding(
        **{
            **blank,
            "at_ms": now_ms(),
            "agent_id": "supporter",
            "job_id": "j1",
            "finding": "wrong",
            "probability": "1",
        }
    )
    again = msgspec.structs.replace(allowed, again_after="r1")
    web_ui.index.apply([allowed, again, wrong, *past.job("j2", scenario="denied", rule="a/stop")])
    wanted = {
        "a/pass": RuleStats(allowed=1, judged=1),
        "a/timers": RuleStats(observed=1),
        "a/stop": RuleStats(denied=1),
    }
    assert query_rule_stats(web_ui.index, wanted, now_ms(), ()) == wanted


def test_the_figures_do_not_tell_a_second_reviewer_the_first_verdict(web_ui: WebUi) -> None:
    """An auditor decides nothing, and sees it."""
    web_ui.desk.apply(*History().job("j1", scenario="waiting", rule=LARGE))
    web_ui.desk.open_second_review(web_ui.desk.requests()[0].request_id, "second", "ken", "fine")
    assert "No verdict yet" in get_rule_text(web_ui, LARGE, "mei")
    assert "1 of 1" in get_rule_text(web_ui, LARGE, "ada")


STOP = rule("stop", "deny", "job.pay.*")


@pytest.mark.parametrize(
    ("own", "other", "never"),
    [
        (rule("r", "deny", "job.mail.*", amount_usd_24h_above=1), {}, DeadRuleCause("fact", "amount_usd")),
        (rule("r", "deny", "*.card", amount_usd_above=1), {}, None),
        (rule("r", "deny", "job.mail.send", count_1h_above=1), {}, None),
        (rule("r", "allow", "job.pay.card", risk_tags_only=["read"]), {}, DeadRuleCause("tag", "money")),
        (rule("r", "allow", "job.*", risk_tags_only=["read"]), {}, None),
        (rule("r", "allow", "job.pay.card"), {"rules": [STOP]}, DeadRuleCause("rule", "b/stop")),
        (rule("r", "deny", "job.pay.card"), {"rules": [STOP]}, None),
        (rule("r", "allow", "job.pay.card"), {"rules": [STOP], "mode": "observe"}, None),
        (rule("r", "allow", "job.pay.card"), {"rules": [rule("but", "allow", "job.pay.card"), STOP]}, None),
    ],
)
def test_a_rule_is_called_useless_only_if_that_is_certain(own: Any, other: Any, never: DeadRuleCause | None) -> None:
    """Each reason, and rules that only look like it."""
    action = {"topics": ["job.pay.*"], "risk_tags": ["money"], "facts": {"amount_usd": "sum"}}
    documents = {"a.yaml": {"rules": [own]}, "actions.yaml": {"actions": [action]}}
    assert list_rules(parse_documents(documents | ({"b.yaml": other} if other else {})))[0].dead_cause == never


def test_a_rule_that_cannot_match_is_not_among_the_idle_ones(web_ui: WebUi) -> None:
    """Nor is one that has decided something."""
    add(web_ui, rule("dead", "deny", "job.x", amount_usd_above=1), rule("idle", "deny", "job.y"))
    web_ui.index.apply(History().job("j1", scenario="approved", rule=LARGE))
    never, idle = (web_ui.browser("ken").get(f"/policy?only={only}").text for only in ("never", "idle"))
    names = [f'id="{name}"' for name in ("more/dead", "more/idle", LARGE)]
    assert [(name in never, name in idle) for name in names] == [(True, False), (False, True), (False, False)]


def test_many_rules_come_in_pages(web_ui: WebUi) -> None:
    """Each can be found; a bad address gets an error that says what to do."""
    add(web_ui, *(rule(f"r{at}", "deny", f"job.t{at}") for at in range(120)))
    browser = web_ui.browser("ken")
    assert [browser.get(f"/policy?{asked}").text.count('"policy-rule"') for asked in ("", "words=T119")] == [50, 1]
    assert "job.t119" in get_rule_text(web_ui, "more/r119")
    assert [browser.get(f"/policy?{asked}").status_code for asked in ("page=²", "only=x", "page=99")] == [400, 400, 200]


@pytest.mark.parametrize("reason", ["no", "010", "1e3", "2026-01-01", "y", "a: b # c", "Grüße 😀"])
def test_a_file_made_from_the_log_has_the_same_content(reason: str) -> None:
    """The folder's text, with its comments, is used only if it parses to the same document."""
    bundle = parse_documents({"a.yaml": {"rules": [{**STOP, "reason": reason}]}})
    text = export_document(bundle, "a.yaml", {"a.yaml": json.dumps({"rules": [STOP]})})
    assert parse_bundle({"a.yaml": text}).snapshot_digest == bundle.snapshot_digest
    assert export_document(bundle, "a.yaml", {"a.yaml": f"# why\n{text}"}).startswith("# why")
