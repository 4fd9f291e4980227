"""The list of jobs, a job's timeline and its proof."""

from __future__ import annotations

import datetime
import hashlib
import json
import re
from collections.abc import Iterator
from contextlib import closing
from functools import cache
from pathlib import Path
from typing import Any

import pytest
import yaml
from starlette.testclient import TestClient

from sluicegate.clients.auditor import Table
from sluicegate.processors.clickhouse.tables import to_stored_body
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.events import Command, Event, Permit, SecondReviewDrawn
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.web.index.projections import TOPICS
from tests.bench.page.history import DAY_MS, History, generate_history
from tests.support.web.web_world import WebUi, journal
from tests.support.worlds.several_grants import build_several_grants
from tests.support.worlds.world import CODEC, PEOPLE, World, agent_key, policy_files

RULES = """
rules:
  - { id: never, match: { topics: [job.pay.never] }, decision: deny }
  - { id: quiet, match: { topics: [job.pay.quiet] }, decision: require_approval, tier: low, on_timeout: approve }
  - id: ask
    match: { topics: [job.pay.ask] }
    decision: require_approval
    editable: [amount]
    permit: { uses_max: 1, lasts_sec: 60 }
  - { id: free, match: { topics: ["*"] }, decision: allow }
"""
NOON_MS = 1_798_113_600_000
"""2026-12-24, 12:00 UTC."""


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        yield web_ui


@cache
def payments() -> World:
    """Run payments with every possible outcome through the real gate and desk. No rule reads the amount."""
    people = yaml.safe_load(policy_files()["reviewers.yaml"])
    people["people"][0]["roles"] = ["commander"]
    files = {
        "safety-policy.yaml": RULES,
        "new.yaml": "mode: observe\nrules: [{ id: watch, match: { topics: [job.pay.new] }, decision: deny }]",
        "actions.yaml": "actions: [{ topics: ['job.pay.*'], title: 'Pay {amount}', facts: { amount_usd: amount } }]",
        "reviewers.yaml": yaml.safe_dump(people),
        "bundle.yaml": "break_glass: { role: commander, max_sec: 3600 }",
    }
    world = World(policy_files(**files), idempotency_window_sec=2 * 86_400)

    def pay(job_id: str, topic: str, amount: Any = 9_000, agent: str = "deployer") -> None:
        world.submit(job_id, f"job.pay.{topic}", json.dumps({"amount": amount, "to": "Secret Ltd"}).encode(), agent)

    pay("twice", "ask")
    world.decide("twice", "deny", "mia")
    pay("timeout", "quiet")
    pay("expired", "ask")
    world.advance(3 * 86_400)
    for job_id, amount in (("twice", 9_000), ("policy", 5_000.01), ("exactly", 5_000), ("unreadable", "much")):
        pay(job_id, "free", amount)
    world.submit("no-payment", "job.crm.read")
    pay("observe", "new")
    pay("denied", "never")
    pay("waiting", "ask")
    for job_id, asked, given in (("lowered", 9_000, b'{"amount":10}'), ("raised", 10, b'{"amount":9000}')):
        pay(job_id, "ask", asked)
        world.decide(job_id, "approve", edits=wrap_unencrypted(given, bytes(16)), edited=["amount"])
    pay("person", "ask", agent="other")
    world.decide("person", "deny", "mia", reason="about the other agent")
    pay("person", "ask")
    world.decide("person", "approve", permit=Permit(uses_max=1, lasts_sec=60, scopes=[1]))
    pay("permit", "ask")
    for work in (world.start, world.finish):
        world.advance(1)
        work(world.grants("person")[0])
    glass: dict[str, Any] = {"kind": "break_glass", "reason": "fire", "until_ms": world.log.clock_ms + 60_000}
    command = Command(command_id="g", scope="everything", by="person/ken", **glass)
    world.signed(PEOPLE["ken"], "control.commands", "everything", command)
    pay("emergency", "ask")
    world.decide("emergency", "approve", "mia")  # a review afterwards is no approval
    pay("policy", "free", 1)  # refused: the id is in use
    for job_id in ("policy", "forged"):
        world.signed(agent_key("other"), "job.intents", "deployer", world.intent(job_id, "job.pay.free"))
    world.command("pause")
    pay("paused", "free")
    return world


def timeline(job_id: str) -> Table:
    """The rows of `payments` that name a job, as ClickHouse has them."""
    rows = []
    for record in sorted(payments().records(), key=lambda record: record.timestamp_ms):
        if job_id.encode() in record.value and getattr(event := CODEC.decode(record.value), "job_id", "") == job_id:
            at, body = datetime.datetime.fromtimestamp(record.timestamp_ms / 1000, datetime.UTC), to_stored_body(event)
            messages = [body.get(name) or "" for name in ("agent_id", "request_id", "outcome", "by", "reason")]
            place = [at.isoformat(), record.topic, record.partition, record.offset, type(event).__name__]
            rows.append([*place, *messages, json.dumps(body), hashlib.sha256(record.value).hexdigest()])
    return Table(
        "timestamp topic partition offset type agent_id request_id outcome by reason body hash".split(), [], rows
    )


@pytest.fixture
def auditor(web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> TestClient:
    web_ui.index.apply(event for topic in TOPICS for event in payments().events(topic, Event))
    monkeypatch.setattr(web_ui.auditor, "timeline", timeline)
    return web_ui.browser("ada")


def search_jobs(browser: TestClient, query: str, column: str = "outcome") -> dict[str, Any]:
    return {job["job_id"]: job[column] for job in browser.get(f"/api/jobs?{query}").json()["jobs"]}


def steps(text: str) -> list[str]:
    return re.findall(r'class="step-head"><b>(.*?)</b>', text)


@pytest.mark.parametrize("order", [1, -1])
def test_payments_that_nobody_approved_are_exactly_those(web_ui: WebUi, order: int) -> None:
    """Whether the gate's journal is read first or the desk's."""
    web_ui.index.apply(event for topic in TOPICS[::order] for event in payments().events(topic, Event))
    ada = web_ui.browser("ada")
    assert search_jobs(ada, "approved=nobody&amount_above=5,000", "basis") == {
        **{name: name for name in ("policy", "timeout", "observe", "permit", "emergency")},
        "twice": "policy",
        "unreadable": "policy",
    }
    assert search_jobs(ada, "approved=person&amount_above=5.000", "approved_by") == {
        "raised": ["ken"],
        "person": ["ken"],
    }
    assert search_jobs(ada, "reviewer=mia") == {"twice": "denied", "person": "denied", "emergency": "queued"}


def test_a_job_with_several_grants_shows_the_first_that_may_have_run(web_ui: WebUi) -> None:
    """ClickHouse shows the same. Nobody who approved the job is left out or denied."""
    world, ada = build_several_grants(), web_ui.browser("ada")
    web_ui.index.apply(event for topic in TOPICS for event in world.events(topic, Event))
    bases = {"lost": "policy", "lapsed": "person", "both": "person", "timeout": "timeout", "freed": "person"}
    assert search_jobs(ada, "", "basis") == bases
    assert sorted(search_jobs(ada, "", "approved_by")["both"]) == ["ken", "mia"]
    lost = [search_jobs(ada, "", field)["lost"] for field in ("asks", "bases", "approved_by")]
    assert lost == ["reviewers", ["policy", "reviewers"], ["ken"]]  # as in the auditors' view
    page = ada.get("/jobs/timeout").text
    assert "Approved by Ken" in page
    assert "No person approved" not in page


def test_no_refusal_changes_a_job(auditor: TestClient) -> None:
    """One that the agent did not sign makes no job either."""
    assert (search_jobs(auditor, "words=policy"), search_jobs(auditor, "outcome=refused")) == ({"policy": "queued"}, {})


def test_a_timeline_shows_each_step_of_this_job_only(auditor: TestClient) -> None:
    """Not those of another agent's job with the same id."""
    assert "Several agents" in auditor.get("/jobs/person").text
    text = auditor.get("/jobs/person?agent=deployer&events=yes").text
    assert steps(text) == [
        *("Submitted by deployer", "Policy asks for approval", "Sent to reviewers", "Approved by Ken Adeyemi"),
        *("Allowed to run", "A worker reported the start", "Output reviewed and passed on", "Succeeded"),
    ]
    assert "about the other agent" not in text
    assert re.search("Before this job.*/jobs/raised.*After this job.*/jobs/permit", text, re.DOTALL)


def test_jobs_that_only_clickhouse_has_are_not_mixed(web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    """The records of two agents' jobs with one id were shown as those of one job, without naming any agent."""
    monkeypatch.setattr(web_ui.auditor, "timeline", timeline)
    ada = web_ui.browser("ada")
    both = ada.get("/jobs/person").text
    assert "Several agents" in both
    assert 'href="/jobs?job=person&amp;agent=deployer"' in both
    assert "about the other agent" not in both
    assert re.search(
        r"(?s)<dt>Agent</dt>.*deployer.*<dt>Topic</dt>.*job\.", ada.get("/jobs/person?agent=deployer").text
    )


def test_every_job_offers_its_proof(auditor: TestClient) -> None:
    """The file is the audit service's, for this agent's job. `tests/web/browser` checks a real one."""
    addresses = re.findall(r'class="name" href="(.*?)"', auditor.get("/jobs").text.replace("&amp;", "&"))
    assert len(addresses) == 18
    for address in addresses:
        (link,) = re.findall(r'href="([^"]*)">Download the proof', auditor.get(address).text.replace("&amp;", "&"))
        asked = auditor.get(link).json()
        assert address.startswith(f"/jobs/{asked['job_id']}?agent={asked['agent_id']}"), address
    assert auditor.get("/jobs/unknown?as=json").status_code == 404


def test_without_clickhouse_the_timeline_is_shorter(web_ui: WebUi, auditor: TestClient, monkeypatch: Any) -> None:
    """The page says so."""

    def away(job_id: str) -> Table:
        raise Unavailable("no audit service")

    monkeypatch.setattr(web_ui.auditor, "timeline", away)
    text = auditor.get("/jobs/raised?events=yes").text
    assert "Approved by Ken Adeyemi" in steps(text)
    assert "ClickHouse does not answer" in text


def test_each_filter_finds_its_jobs(web_ui: WebUi) -> None:
    """Wildcards of SQL are plain characters, and a day is one of the reader's zone."""
    job, ken = History().job, web_ui.browser("ken")
    web_ui.index.apply(job("a_1", at_ms=NOON_MS, title="Refund |Große Straße|", amount_usd=5, scenario="quarantined"))
    web_ui.index.apply(job("b", at_ms=NOON_MS + DAY_MS, agent="deployer", topic="job.deploy.web", scenario="rejected"))
    web_ui.index.apply(job("c", at_ms=NOON_MS + 2 * DAY_MS, scenario="refused"))
    web_ui.app_state.titles.catch_up()
    expected = {
        **dict.fromkeys(("words=STRASSE+a_", "words=_", "quarantined=yes", "day=2026-12-24"), "a_1"),
        **dict.fromkeys(("agent=deployer", "topic=job.deploy.*", "outcome=denied", "decision=REQUIRE_APPROVAL"), "b"),
        **dict.fromkeys(("words=%25", "words=strasse+deploy", "topic=job.deploy.we?", "reviewer=ke"), ""),
        "": "c b a_1",
        "sort=oldest": "a_1 b c",
        "sort=waited": "b a_1 c",
        "amount_above=0": "a_1",
        "rule=change-control/hold-production-changes": "b",
        f"from={NOON_MS}&to={NOON_MS + DAY_MS}": "a_1",
    }
    assert {query: " ".join(search_jobs(ken, query)) for query in expected} == expected
    ken.cookies.set("sluicegate_zone", "Pacific/Auckland")
    assert "/jobs/a_1" in ken.get("/jobs?day=2026-12-25").text


def test_pages_have_each_job_once_while_new_ones_come(web_ui: WebUi) -> None:
    """This holds for every sort order."""
    web_ui.index.apply(generate_history(120))
    ken = web_ui.browser("ken")
    for sort in ("newest", "oldest", "waited", "amount"):
        jobs: list[Any] = []
        after = ""
        while after is not None:
            answer = ken.get("/api/jobs", params={"sort": sort, "after": after}).json()
            jobs, after = jobs + answer["jobs"], answer["after"]
            web_ui.index.apply(History().job(f"new-{sort}-{len(jobs)}"))
        assert sorted(int(job["job_id"][2:]) for job in jobs if job["job_id"][0] == "j") == list(range(120))
    amounts = [job["amount_usd"] or 0 for job in jobs]
    assert amounts == sorted(amounts, reverse=True)


def test_a_bad_filter_is_explained_and_nothing_typed_is_lost(web_ui: WebUi) -> None:
    """No filter is ignored, which would give a wrong answer."""
    ken = web_ui.browser("ken")
    bad = "outcome=x sort=x approved=x aproved=nobody amount_above=nan day=9999-12-31 day=x from=-1 after=1 rule=a%00"
    for query in (*bad.split(), f"to={'9' * 30}", f"topic={'x' * 301}"):
        answer = ken.get(f"/jobs?words=kept&{query}")
        assert (answer.status_code, 'value="kept"' in answer.text) == (400, True), query
    odd = (f"?to={'9' * 14}", "?day=0001-01-01&to=1", "?day=9999-12-30&from=1", "/", "/x?at=x", "/%00", "?job=..")
    assert {ken.get(f"/jobs{path}").status_code for path in odd} == {200}


def test_an_agent_cannot_write_into_a_timeline(
    web_ui: WebUi, auditor: TestClient, monkeypatch: pytest.MonkeyPatch
) -> None:
    """ClickHouse copies whatever is sent to `job.intents`, also events that only the gate or the desk may write."""
    table, path = timeline("policy"), "/jobs/policy?agent=deployer&as="
    monkeypatch.setattr(web_ui.auditor, "timeline", lambda _: table)
    before = steps(auditor.get(f"{path}print").text)
    body = json.dumps({"at_ms": 2**62, "queue": "q", "note": "", "output_safety_decision": "ALLOW", "classes": []})
    for kind in ("Result", "RequestEscalated", "VerdictAccepted"):
        table.rows.append([table.rows[0][0], "job.intents", 0, 99, kind, "deployer", "", "", "the boss", "", body, ""])
    text = auditor.get(f"{path}print").text
    assert (steps(text), text.count("<b>misplaced</b>"), "the boss" in text) == (before, 3, False)


def test_a_second_reviewer_learns_nothing_of_the_first_verdict(web_ui: WebUi) -> None:
    """Not from a list, a filter, another job's page or a download. The first reviewer and auditors see it."""
    history = History()
    web_ui.desk.apply(*history.job("blind", scenario="waiting"), *history.job("near"))
    web_ui.desk.open_second_review("r-supporter-blind", "s1", "ken", "looks right")
    marks = {
        **dict.fromkeys(("/jobs", "/jobs?reviewer=ken", "/api/jobs", "/jobs/near"), r'jobs/blind|"blind"'),
        **dict.fromkeys((f"/jobs/blind?{item}" for item in ("", "as=print&agent=supporter")), "looks right"),
        "/jobs/blind?as=json": "job_id",
    }
    for person, sees in (("mei", False), ("ken", True), ("ada", True)):
        browser = web_ui.browser(person)
        assert {bool(re.search(mark, browser.get(path).text)) for path, mark in marks.items()} == {sees}


def test_a_job_is_hidden_while_its_second_review_comes_before_the_grant(web_ui: WebUi) -> None:
    """It is back when the request has ended."""
    *first, ended, _, _ = History().job("j", scenario="approved")
    ids: dict[str, Any] = {**journal(NOON_MS), "request_id": "r-supporter-j", "job_id": "j", "agent_id": "supporter"}
    web_ui.desk.apply(*first, SecondReviewDrawn(**ids, probability="1", drawn=True, epoch=1, before_grant=True))
    mei = web_ui.browser("mei")
    assert not search_jobs(mei, "reviewer=ken")
    web_ui.desk.apply(ended)
    assert search_jobs(mei, "reviewer=ken")


def test_a_list_says_when_it_is_not_complete(web_ui: WebUi) -> None:
    """An empty list must not look like a final result then."""
    ken = web_ui.browser("ken")
    assert "No jobs yet" in ken.get("/jobs").text
    web_ui.index_ms += 60_000
    assert "The log cannot be read" in ken.get("/jobs").text
    web_ui.index.mark_alive()
    assert re.search("Still reading the log.*Nothing found so far", ken.get("/jobs").text, re.DOTALL)


def test_what_an_agent_wrote_stays_text(web_ui: WebUi) -> None:
    """In a title, and in the id of a refused job, which nothing has checked."""
    hostile, ken = '<img src=x>\u202e"\r\n/..', web_ui.browser("ken")
    web_ui.index.apply(
        [*History().job(hostile, scenario="refused"), *History().job("..", title=f"Pay |{hostile}|", amount_usd=1e308)]
    )
    first, second = re.findall(r'class="name" href="(.*?)"', ken.get("/jobs").text.replace("&amp;", "&"))
    for path in ("/jobs", first, second, f"{second}&as=print"):
        text = ken.get(path).text
        assert ("&lt;img src=x" in text, "<img src=x" in text, "\u202e" in text) == (True, False, False), path
    assert re.fullmatch(r'attachment; filename="[\w.-]+"', ken.get(f"{second}&as=json").headers["content-disposition"])
