"""What reviewers see of looked-up facts and outbound findings: in the web UI, its API, Slack and the terminal."""

from __future__ import annotations

import html
import json
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from sluicegate.cli.approvals.request import print_request
from sluicegate.cli.audit.proof import _print_story
from sluicegate.cli.output import Output
from sluicegate.clients.desk.lookups import mark_findings
from sluicegate.clients.desk.request import Request, describe_lookup
from sluicegate.grants.lookups import fail
from sluicegate.processors.notify.notifications import NotificationBuilder
from sluicegate.schemas import events as ev
from sluicegate.schemas.errors import Unavailable
from sluicegate.schemas.key_ids import to_lookup_key_id
from sluicegate.schemas.payload import wrap_unencrypted
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, DECISIONS, FACTS
from sluicegate.web.index.search import JobQuery, search_jobs
from sluicegate.web.slack.dialogs import list_content
from tests.support.web.lookup_requests import OLD_ORDER, SCANNED_MAIL, publish, read_events, submit_letter, submit_lie
from tests.support.web.web_world import WebUi
from tests.support.worlds.lookup_world import GOOD, LookupWorld
from tests.support.worlds.tree_world import SignedLog

AUDIT_ALL = {"audit": {"sampling": {"strategy": "uniform", "rate": 1.0}}}


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    web_ui = WebUi(tmp_path)
    yield web_ui
    web_ui.close()


@pytest.fixture
def world(tmp_path: Path) -> LookupWorld:
    return LookupWorld(tmp_path, mail=SCANNED_MAIL)


def read_page(web_ui: WebUi, path: str) -> str:
    """Return a page's text as a reviewer reads it, with marks as `[...]`."""
    response = web_ui.browser("ken").get(path)
    assert response.status_code == 200
    marked = response.text.replace("<mark>", "[").replace("</mark>", "]")
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", marked)).split())


def find(web_ui: WebUi, world: LookupWorld, job: str) -> Request:
    request = web_ui.desk.find(world.requests(job)[-1].request_id, lambda _: world.keys)
    assert request is not None
    return request


def test_the_page_shows_the_true_values(world: LookupWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> None:
    """The agent has lied about the order's age. Markup and direction marks from the database stay text."""
    request_id = world.request(job := submit_lie(world)).request_id
    publish(world, web_ui, monkeypatch)
    page = read_page(web_ui, f"/requests/{request_id}")
    panel = page[page.index("Looked-up facts") : page.index("What will run")]
    for text in ("facts from a worker", "age_days 47", "is_refunded false", "tier <b>gold\\u202e", '"<i>lamp"'):
        assert text in panel
    assert "has failed" not in page
    assert "confidence 1 from the agent" in page
    assert "45 USD" in page[: page.index("Why this needs a decision")]
    job_page = read_page(web_ui, f"/jobs/{job}")
    assert "45 USD" in job_page
    assert "age_days 47 from a worker" in job_page
    assert "45 USD" in read_page(web_ui, "/jobs?amount_above=44")
    answer = web_ui.browser("ken").get(f"/api/requests/{request_id}").json()["request"]
    assert answer["facts"]["is_refunded"][0] is False
    assert answer["lookup_texts"]["facts"] == {"tier": "<b>gold\\u202e"}


def test_findings_are_marked_with_class_and_scanner(
    world: LookupWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A finding without a place is listed, and the recipient's data is shown."""
    request_id = world.request(submit_letter(world)).request_id
    publish(world, web_ui, monkeypatch)
    page = read_page(web_ui, f"/requests/{request_id}")
    assert (
        "Grüße <b>! [We guarantee] promise that [Globex] rival (rivals) has charged [4111 1111 1111 1111] card ."
        in page
    )
    assert "rude · from the scanner rivals · not marked in the text" in page
    assert '"name": "Ann Lee"' in page
    assert page.count("Found in the outbound text: card") == page.count("The gate itself asked") == 1


def test_an_audit_sample_shows_facts_and_findings(
    tmp_path: Path, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The auditor of an approved letter sees what its approver saw."""
    world = LookupWorld(tmp_path, mail=SCANNED_MAIL, audit=AUDIT_ALL)
    world.approve(job := submit_letter(world), "carl")
    world.answer(job, {"recipient": {"name": "Ann Lee"}})
    world.start(grant := world.grants(job)[0])
    world.finish(grant)
    sample = world.requests(job)[-1]
    assert sample.kind == "audit"
    publish(world, web_ui, monkeypatch)
    page = read_page(web_ui, f"/requests/{sample.request_id}")
    assert "[Globex] rival (rivals)" in page
    assert "Ann Lee" in page
    world.check_evidence()


def test_the_terminal_and_slack_show_the_same(
    world: LookupWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A reviewer can approve in both places, so both have the facts, the error and the findings."""
    failed = world.refund(None)
    world.answer(failed, fail("no such \x1b[2Korder"))
    expected = {
        submit_lie(world): ["ooked-up facts (from a worker)", "age_days: 47", "is_refunded: false", "<i>lamp"],
        submit_letter(world): [">>Globex<<[rival (rivals)]", "rude, from the scanner rivals", "Ann Lee"],
        failed: ["The lookup has failed", "no such", "age_days: unknown"],
    }
    publish(world, web_ui, monkeypatch)
    for job, texts in expected.items():
        print_request(Output(False), request := find(web_ui, world, job))
        for shown in (capsys.readouterr().out, json.dumps(list_content(request, []), ensure_ascii=False)):
            assert [text for text in texts if text not in shown] == []
            assert {"\x1b", "\u202e"}.isdisjoint(shown)


@pytest.mark.parametrize("content", [b"[1]", b'{"facts": 3}', b"\xff", b'{"facts": {"a": 1}, "error": {"b": []}}'])
def test_malformed_texts_do_not_keep_a_person_from_deciding(web_ui: WebUi, content: bytes) -> None:
    """The gate asks a person precisely because such an answer is useless."""
    failed = ev.Fact(name="lookup_failed", value=1.0, source="application", is_boolean=True)
    web_ui.desk.ask("r1", looked_up=wrap_unencrypted(content, bytes(16)), facts=[failed])
    page = web_ui.browser("ken").get("/requests/r1").text
    assert "The lookup&#39;s error" in page
    assert "from the application" in page
    assert web_ui.browser("ken").get("/api/requests/r1").json()["request"]["whole"]


def test_a_request_is_not_whole_without_the_key_of_its_lookup(
    world: LookupWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nobody approves on the payload alone while the details cannot be shown."""
    key_id = to_lookup_key_id(world.request(job := submit_lie(world)).payload.key_id)
    publish(world, web_ui, monkeypatch)
    real = world.keys.leaf

    def refuse(wanted: str, *args: Any, **options: Any) -> Any:
        if wanted == key_id:
            raise Unavailable("the key service does not answer")
        return real(wanted, *args, **options)

    assert find(web_ui, world, job).whole
    monkeypatch.setattr(world.keys, "leaf", refuse)
    assert not find(web_ui, world, job).whole


def test_an_erasure_leaves_only_numbers_and_classes(
    world: LookupWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The page still opens."""
    jobs = [submit_lie(world), submit_letter(world)]
    for job in jobs:
        world.erase(job)
    publish(world, web_ui, monkeypatch)
    refund, letter = (read_page(web_ui, f"/requests/{world.requests(job)[0].request_id}") for job in jobs)
    assert "age_days 47" in refund
    assert "card · body" in letter
    assert not re.search("gold|lamp|Globex|Ann Lee", refund + letter)
    assert "The lookup's error" not in refund


def test_a_lookup_that_never_answers_is_explained(
    world: LookupWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without an answer there is no error to show, for example if nobody has registered the function."""
    silent, failed = world.refund(None), world.refund(None)
    world.answer(failed, fail("no such order"))
    world.advance(2)
    world.advance(11)
    publish(world, web_ui, monkeypatch)
    for job, is_explained in ((silent, True), (failed, False)):
        request = find(web_ui, world, job)
        for shown in (read_page(web_ui, f"/requests/{request.request_id}"), str(describe_lookup(request))):
            assert ("may not be registered" in shown) is is_explained


def test_any_place_that_a_scanner_names_can_be_shown() -> None:
    """Findings may overlap, reach beyond the text, or name a field that is no text. A key may look like data."""
    places = [("body", 0, 4), ("body", 2, 99), ("body", 6, 9), ("count", 0, 1), ("no[", 0, 1), ("text2024", 0, 1)]
    findings = [ev.TextFinding(kind=f"k{n}", field=one[0], start=one[1], end=one[2]) for n, one in enumerate(places)]
    shown = mark_findings(findings, {"body": "abcdef", "count": 3, "text2024": "x"})
    assert [one.is_marked for one in shown.findings] == [True, True, False, False, False, True]
    assert [(one.text, one.labels) for one in shown.outbound[0].pieces] == [
        ("ab", ()),
        ("cd", ("k0",)),
        ("ef", ("k1",)),
    ]


@pytest.mark.parametrize("order", [(DECISIONS, FACTS), (FACTS, DECISIONS)])
def test_the_list_of_jobs_has_the_last_amount_in_any_order(
    world: LookupWorld, web_ui: WebUi, order: tuple[str, str]
) -> None:
    """The two Kafka topics are read independently. One job is looked up twice, and one has no answer."""
    twice = world.refund(GOOD | {"amount_usd": 500})
    world.approve(twice, "carl")
    world.answer(twice, GOOD | {"amount_usd": 300})
    allowed, failed = world.refund(), world.refund({})
    web_ui.index.apply(read_events(world, *order))
    jobs = search_jobs(web_ui.index, JobQuery(sort="amount"), 10, now_ms=0).jobs
    expected = [(failed, None, True), (twice, 300, False), (allowed, 45, False)]
    assert [(job.job_id, job.amount_usd, job.amount_unreadable) for job in jobs] == expected
    assert web_ui.index.rows("SELECT * FROM early_facts") == []


def test_the_playground_takes_an_answer(web_ui: WebUi) -> None:
    """It says that an answer for an action without a lookup has no effect, and shows a rule's message."""
    rules = "rules: [{ match: { topics: [job.x] }, decision: deny, message: Ask <b>Ann }]"
    intent = "{ job_id: j, agent_id: supporter, topic: job.x, lookup: { age: 3 } }"
    browser = web_ui.browser("ken")
    token = re.findall('name="token" value="([^"]*)"', browser.get("/playground").text)[0]
    page = browser.post("/playground", data={"token": token, "rules": rules, "intent": intent}).text
    assert "Ask &lt;b&gt;Ann" in page
    assert "is ignored" in page


def test_a_notification_has_no_looked_up_value(world: LookupWorld) -> None:
    """An agent may be able to read the channel."""
    world.refund(OLD_ORDER | {"amount_usd": 7654.25, "age_days": 4321.75})
    builder, cause = NotificationBuilder(), ev.Cause(topic=APPROVAL_EVENTS, partition=0, offset=0)
    (opened,) = world.events(APPROVAL_EVENTS, ev.RequestOpened)
    builder.remember(opened)
    notification = builder.build(opened, cause)
    assert notification is not None
    assert not re.search(r"7,?654\.25|4,?321\.75|gold|lamp", repr((notification, opened)))


def test_the_question_about_a_lost_attempt_has_the_facts_of_its_grant(
    world: LookupWorld, web_ui: WebUi, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The reviewer decides whether to pay again, and so must know how much."""
    world.start(world.grants(job := world.refund())[0])
    world.advance(31)  # the lease ends
    publish(world, web_ui, monkeypatch)
    request = find(web_ui, world, job)
    assert (request.kind, request.lookup_source, request.has_lookup_failed) == ("lost_attempt", "worker", False)
    assert request.looked_up_facts == {"age_days": 3, "amount_usd": 45, "is_refunded": False}
    assert request.lookup_texts.facts == {"tier": "basic"}
    world.check_evidence()


def test_the_story_of_a_proof_has_the_looked_up_facts(world: LookupWorld, capsys: pytest.CaptureFixture[str]) -> None:
    """The decision in the log does not have them, but the proof has the gate's private record too."""
    jobs = submit_lie(world), submit_letter(world)
    with closing(SignedLog(world)) as signed:
        for job in jobs:
            _print_story(Output(False), signed.check(job))
    story = capsys.readouterr().out
    for text in ("age_days 47 (from a worker)", "is_refunded false (from a worker)", "rival in body (scanner rivals)"):
        assert text in story
