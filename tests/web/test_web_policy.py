"""The active rules on the page: their words, their figures, and those that can never decide."""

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
from web_world import POLICY, Page

from bench.page.history import History
from sluicegate.policies.authoring.export import export_document
from sluicegate.policies.authoring.listing import DeadRuleCause, list_rules
from sluicegate.policies.snapshot.load import parse_bundle, parse_documents
from sluicegate.schemas.events import Decision, Finding
from sluicegate.schemas.records import Observed, RuleRef
from sluicegate.streams.contract.wall_clock import now_ms
from sluicegate.web.index.rules import DAY_MS, RuleStats, query_rule_stats
from sluicegate.web.site.permissions import ActivePolicy

LARGE = "support-routine/hold-large-refunds"


@pytest.fixture
def page(tmp_path: Path) -> Iterator[Page]:
    with closing(Page(tmp_path)) as found:
        yield found


def said(page: Page, name: str, person: str = "ken", language: str = "en") -> str:
    text = page.browser(person).get("/policy", params={"rule": name}, headers={"accept-language": language}).text
    return " ".join(html.unescape(re.sub("<[^>]+>", "", text.split(f'id="{name}">')[1].split("</li>")[0])).split())


def rule(name: str, decision: str, *topics: str, **match: Any) -> dict[str, Any]:
    return {"id": name, "decision": decision, "match": {"topics": list(topics), **match}}


def add(page: Page, *rules: dict[str, Any]) -> None:
    page.policy = ActivePolicy(json.dumps({**POLICY.bundle.documents, "more.yaml": {"rules": rules}}))


def test_a_rule_is_told_in_the_readers_language(page: Page) -> None:
    """With its exact threshold, also a tiny one; its reason stays text."""
    add(page, {**rule("tiny", "deny", "job.x", confidence_below=1e-9), "reason": "<b>bold</b>"})
    assert "Asks a person If: The topic is job.support.refund. The amount in USD is above 99.99." in said(page, LARGE)
    assert "Der Betrag in USD liegt über 99,99." in said(page, LARGE, language="de")
    assert "below 1e-09. <b>bold</b>" in said(page, "more/tiny")


@pytest.mark.parametrize("order", [1, -1])
def test_only_what_people_said_in_30_days_counts_as_agreement(page: Page, order: int) -> None:
    """Not a time-out, nor an older job; whichever of decision and verdict is read first."""
    past, fates = History(), ["approved", "approved", "rejected", "timeout", "expired", "waiting"]
    events = [event for at, fate in enumerate(fates) for event in past.job(f"j{at}", fate=fate, rule=LARGE)]
    events += past.job("old", fate="rejected", rule=LARGE, at_ms=now_ms() - 31 * DAY_MS)
    page.index.apply(events[::order])
    assert re.search("6 held.*Last fired.*People agreed: 66 % 2 of 3", said(page, LARGE))


def test_audits_denials_and_observed_rules_are_counted_apart(page: Page) -> None:
    """And a decision that only confirms an approval is not counted again."""
    past = History()
    allowed = next(each for each in past.job("j1", rule="a/pass") if isinstance(each, Decision))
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
    page.index.apply([allowed, again, wrong, *past.job("j2", fate="denied", rule="a/stop")])
    wanted = {
        "a/pass": RuleStats(allowed=1, judged=1),
        "a/timers": RuleStats(observed=1),
        "a/stop": RuleStats(denied=1),
    }
    assert query_rule_stats(page.index, wanted, now_ms(), ()) == wanted


def test_the_figures_do_not_tell_a_second_reviewer_the_first_verdict(page: Page) -> None:
    """An auditor decides nothing, and sees it."""
    page.desk.see(*History().job("j1", fate="waiting", rule=LARGE))
    page.desk.look_again(page.desk.requests()[0].request_id, "second", "ken", "fine")
    assert "No verdict yet" in said(page, LARGE, "mei")
    assert "1 of 1" in said(page, LARGE, "ada")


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
    assert list_rules(parse_documents(documents | ({"b.yaml": other} if other else {})))[0].never == never


def test_a_rule_that_cannot_match_is_not_among_the_idle_ones(page: Page) -> None:
    """Nor is one that has decided something."""
    add(page, rule("dead", "deny", "job.x", amount_usd_above=1), rule("idle", "deny", "job.y"))
    page.index.apply(History().job("j1", fate="approved", rule=LARGE))
    never, idle = (page.browser("ken").get(f"/policy?only={only}").text for only in ("never", "idle"))
    names = [f'id="{name}"' for name in ("more/dead", "more/idle", LARGE)]
    assert [(name in never, name in idle) for name in names] == [(True, False), (False, True), (False, False)]


def test_many_rules_come_in_pages(page: Page) -> None:
    """Each can be found; a bad address gets an error that says what to do."""
    add(page, *(rule(f"r{at}", "deny", f"job.t{at}") for at in range(120)))
    browser = page.browser("ken")
    assert [browser.get(f"/policy?{asked}").text.count('"policy-rule"') for asked in ("", "words=T119")] == [50, 1]
    assert "job.t119" in said(page, "more/r119")
    assert [browser.get(f"/policy?{asked}").status_code for asked in ("page=²", "only=x", "page=99")] == [400, 400, 200]


@pytest.mark.parametrize("reason", ["no", "010", "1e3", "2026-01-01", "y", "a: b # c", "Grüße 😀"])
def test_a_file_made_from_the_log_has_the_same_content(reason: str) -> None:
    """A text from the folder is used only if it says the same."""
    bundle = parse_documents({"a.yaml": {"rules": [{**STOP, "reason": reason}]}})
    text = export_document(bundle, "a.yaml", {"a.yaml": json.dumps({"rules": [STOP]})})
    assert parse_bundle({"a.yaml": text}).snapshot_digest == bundle.snapshot_digest
    assert export_document(bundle, "a.yaml", {"a.yaml": f"# why\n{text}"}).startswith("# why")
