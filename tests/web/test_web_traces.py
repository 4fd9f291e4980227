"""The whole case of a request or a job: on its page, in the JSON API and in the terminal."""

from __future__ import annotations

import html
import re
from pathlib import Path

import pytest

from sluicegate.cli.approvals.request import print_trace
from sluicegate.cli.output import Output
from sluicegate.schemas.errors import Unavailable
from tests.support.web.app import web_ui
from tests.support.web.cases import show_case, submit_sofa_case
from tests.support.web.web_world import FakeReviewer, WebUi
from tests.support.worlds.case_world import READ, CaseWorld
from tests.support.worlds.lookup_world import GOOD, REFUND, REFUND_ACTION

__all__ = ["web_ui"]


def read_page(web_ui: WebUi, path: str, person: str = "carl") -> str:
    """Return a page's text, with marks as `[...]`, and with `<open>` before each unfolded call."""
    response = web_ui.browser(person).get(path)
    assert response.status_code == 200
    text = response.text.replace("<mark>", "[").replace("</mark>", "]").replace("<details open>", "&lt;open&gt;")
    return " ".join(html.unescape(re.sub("<[^>]*>", " ", text)).split())


def test_a_request_shows_the_whole_case(web_ui: WebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What decides comes first. Only the call about the same order is unfolded, and markup stays text."""
    world, job = submit_sofa_case(tmp_path)
    show_case(world, web_ui, monkeypatch)
    page = read_page(web_ui, f"/requests/{world.request(job).request_id}")
    in_order = [
        "The policy asks a person about job.shop.refund when amount_usd above 100 amount_usd 6,400 from a worker",
        "What was asked On behalf of ann authenticated",
        "Please refund my <b>lamp",
        "supervisor → refunds",
        "The agent's reason, not verified The sofa arrived broken.",
        "What will run",
        "The calls before this one",
        "Hidden, because the policy routes this job to other reviewers.",
        '<open> job.shop.read {"order": "o-7"} Succeeded',
        'Result, redacted order "[o-7]" item "sofa"',
    ]
    places = [page.find(text) for text in in_order]
    assert (places, -1 in places) == (sorted(places), False), page
    assert (page.count("<open>"), "90000" in page, "Context from the agent" in page) == (1, False, False)
    assert page.count("Please refund my") == 1


def test_a_job_shows_its_arguments_and_result_to_an_auditor(
    web_ui: WebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A clerk sees neither on the page of a job that nobody was asked about."""
    world = CaseWorld(tmp_path)
    world.make_call(READ, {"order": "o-6"}, {})
    job = world.make_call(READ, {"order": "o-7"}, {"item": "sofa"}, words="Where is it?")
    show_case(world, web_ui, monkeypatch)
    pages = [read_page(web_ui, f"/jobs/{job}", person) for person in ("tess", "carl")]
    for text in ('Arguments order "o-7"', 'Result item "sofa"', "Where is it?", '"o-6"'):
        assert [text in page for page in pages] == [True, False], text


def test_a_record_in_a_result_takes_one_row(web_ui: WebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A booking code without digits counts as an identifier too, so the call that has read the booking is unfolded."""
    world = CaseWorld(tmp_path)
    world.make_call(READ, {}, {"legs": [{"code": "IFOYYZ", "seat": {"row": 7}}], "note": {"text": "a\nb"}})
    job = world.make_call(REFUND, {"order": "IFOYYZ"}, None)
    world.answer(job, GOOD | {"amount_usd": 500})
    show_case(world, web_ui, monkeypatch)
    page = read_page(web_ui, f"/requests/{world.request(job).request_id}")
    assert 'legs[0] {"code": "[IFOYYZ]", "seat": {"row": 7}} note.text a b' in page
    assert "<open>" in page


def test_older_calls_are_behind_a_link(web_ui: WebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A request's page and a job's page have the same link."""
    world = CaseWorld(tmp_path)
    for number in range(22):
        world.make_call(READ, {"page": f"p{number}."}, None)
    job = world.hold()
    show_case(world, web_ui, monkeypatch)
    for path in (f"/requests/{world.request(job).request_id}", f"/jobs/{job}"):
        page = web_ui.browser("carl").get(path).text
        (link,) = re.findall('href="([^"]*before=[^"]*)#conversation"', page)
        older = read_page(web_ui, html.unescape(link))
        assert [text in one for one in (page, older) for text in ("p0.", "p21.")] == [False, True, True, False]


def test_a_request_can_be_decided_without_its_trace(
    web_ui: WebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The page must not claim that there were no earlier calls."""
    world, job = submit_sofa_case(tmp_path)
    show_case(world, web_ui, monkeypatch)

    def fail(*_: object, **__: object) -> None:
        raise Unavailable("the key service is still reading")

    monkeypatch.setattr(FakeReviewer, "trace", fail)
    page = read_page(web_ui, f"/requests/{world.request(job).request_id}")
    assert "The earlier calls cannot be shown: the key service is still reading." in page
    assert ("No earlier call" in page, "Approve" in page) == (False, True)


def test_the_json_api_and_the_terminal_have_the_same_calls(
    web_ui: WebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Somebody who may not read the request gets no trace."""
    world, job = submit_sofa_case(tmp_path)
    show_case(world, web_ui, monkeypatch)
    request_id = world.request(job).request_id
    calls = web_ui.browser("carl").get(f"/api/requests/{request_id}/trace").json()["calls"]
    assert [call.get("omission") for call in calls] == [None, "other_queue", None]
    assert web_ui.browser("mona").get(f"/api/requests/{request_id}/trace").status_code == 403
    print_trace(Output(False), world.traces.read("carl", request_id=request_id))
    printed = capsys.readouterr().out
    for text in (f"result, redacted: {calls[2]['result']}", "Hidden, because the policy", "succeeded: job.shop.read"):
        assert text in printed
    assert printed.count("the user wrote (not verified)") == 1


def test_the_queue_tells_a_claim_from_a_looked_up_fact(
    web_ui: WebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The agent says that the order is three days old, and the database knows its amount."""
    world = CaseWorld(tmp_path, actions={"actions": [REFUND_ACTION | {"facts": {"days": "days"}}]})
    world.answer(world.send("job.shop.refund", {"days": 3}), GOOD | {"amount_usd": 500})
    show_case(world, web_ui, monkeypatch)
    assert "500 USD looked up days 3 claimed" in read_page(web_ui, "/")


def test_a_yes_is_shown_with_its_question_and_the_changed_record_is_unfolded(
    web_ui: WebUi, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Later calls that only share a card or a date stay folded, and each part of the chat appears once."""
    world = CaseWorld(tmp_path)
    opening = {"dialogue": [{"by": "user", "text": "My lamp is broken."}, {"by": "agent", "text": "Who are you?"}]}
    for order in ("o-7", "o-8", "o-9", "o-10"):
        world.make_call(READ, {"order": order}, {"card": "c-1", "day": "2027-01-04"}, "Ann", opening)
    question = {"dialogue": [{"by": "agent", "text": "Shall I refund it?"}]}
    job = world.make_call(REFUND, {"order": "o-7", "card": "c-1", "day": "2027-01-04"}, None, "Yes", question)
    world.answer(job, GOOD | {"amount_usd": 500})
    show_case(world, web_ui, monkeypatch)
    page = read_page(web_ui, f"/requests/{world.request(job).request_id}")
    assert re.search(r"agent wrote to the user, not verified Shall I refund it\? What the user asked [^.?]* Yes", page)
    assert (page.count("My lamp is broken."), "Context from the agent" in page) == (1, False)
    assert re.findall(r'<open> job.shop.read {"order": "([^"]+)', page) == ["o-7"]
