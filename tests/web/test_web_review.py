"""Undo, several at once, and payloads as people read them; all without a script."""

from __future__ import annotations

import base64
import json
import random
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from reviewing import advance, png, refund, rich, verdicts
from test_web_app import send, token_of
from web_world import Page, journal

from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.schemas.events import DutyChanged, Fact, Resolved, VerdictAccepted
from sluicegate.schemas.safe_text import escape_text
from sluicegate.web.review import diff
from sluicegate.web.review.images import SIDE_MAX, parse_image
from sluicegate.web.review.payloads import IMAGES_MAX, LINES_MAX, laid_out
from sluicegate.web.review.queue_page import PAGE_SIZE
from sluicegate.web.site.outbox import Outbox


@pytest.fixture
def page(tmp_path: Path) -> Iterator[Page]:
    with closing(Page(tmp_path)) as found:
        advance(found)
        refund(found, 1)
        yield found


def press(page: Page, path: str, person: str = "ken", **fields: Any) -> Any:
    browser = page.browser(person)
    return browser.post(path, data={"token": token_of(browser.get("/").text), **fields})


def button(page: Page, word: str) -> str:
    return f"/outbox/{page.world.outbox.list_entries()[0].id}/{word}"


# --- undo


def test_what_is_undone_is_never_sent_and_its_form_comes_back(page: Page) -> None:
    """Only its own person can undo or send it, and a second tab cannot decide beside it."""
    press(page, "/requests/r1/approve", reason="fine", **{"limit.max_runtime_sec": "61"})
    assert "another tab" in press(page, "/requests/r1/deny", reason="no").text
    assert press(page, button(page, "undo"), "mei").status_code == 409
    assert "Your approval" not in press(page, button(page, "send"), "mei").text
    form = press(page, button(page, "undo")).text
    assert (">fine</textarea>" in form, 'value="61"' in form) == (True, True)
    press(page, button(page, "send"))
    page.sender.close()
    assert page.done == []


def test_what_is_sent_is_sent_once_and_cannot_be_undone(page: Page) -> None:
    """A page that stops in order sends what waits. Dismissing does not drop it."""
    press(page, "/requests/r1/approve")
    press(page, button(page, "dismiss"))
    page.sender.close()
    assert "too late to undo" in press(page, button(page, "undo")).text
    press(page, button(page, "send"))
    assert verdicts(page) == [("approve", "r1", None)]


@pytest.mark.parametrize(
    ("word", "more"),
    [("approve", {"left_sec": 15}), ("harmful", {"kind": "audit"}), ("deny", {"kind": "second_review"})],
)
def test_what_cannot_wait_is_sent_at_once(page: Page, word: str, more: dict[str, Any]) -> None:
    """Near the deadline, and where the answer stops something."""
    refund(page, 2, **more)
    assert "/undo" not in press(page, f"/requests/r2/{word}", reason="x", error_class="leak", severity="high").text
    assert len(page.done) == 1


def test_a_killed_page_says_what_it_did_not_send(page: Page) -> None:
    """It only sends a denial without which the job would run. No edit of a payload was on its disk."""
    refund(page, 2, on_timeout="approve")
    page.desk.ask("r3", editable=["version"])
    press(page, "/requests/r1/approve")
    page.world.outbox.end_wait(page.world.outbox.list_entries()[0].id, "sending")
    press(page, "/requests/r2/deny", reason="no")
    press(page, "/requests/r3/approve", reason="fine", **{"edit.version": "secret"})
    assert ["secret" in each.read_text() for each in (page.run_dir / "outbox").iterdir()] == [False] * 3
    page.world.outbox = Outbox(page.run_dir / "outbox")
    page.sender.close()
    assert verdicts(page) == [("deny_many", ("r2",), "no")]
    text = page.browser("ken").get("/requests/r3").text
    assert all(said in text for said in ("was not sent", "is not confirmed", ">fine</textarea>", "edits were lost"))


def test_a_decision_that_cannot_be_saved_is_not_taken(page: Page) -> None:
    """The reason comes back, as it does when the login has ended."""
    (page.run_dir / "outbox").write_text("no folder")
    full = press(page, "/requests/r1/approve", reason="my words")
    out = page.browser().post("/requests/r1/approve", data={"reason": "my words"})
    assert [(each.status_code, "my words" in each.text) for each in (full, out)] == [(503, True), (401, True)]
    assert page.world.outbox.list_entries() == []


@pytest.mark.parametrize("form", [{"listed": "max_runtime_sec"}, {"edit.[": "1"}, {"edit.total_usd": "[" * 20_000}])
def test_a_form_that_the_page_never_offered_is_refused(page: Page, form: dict[str, str]) -> None:
    """With an error for people, and before it reaches the outbox."""
    refund(page, 2, editable=["total_usd"])
    assert (press(page, "/requests/r2/approve", **form).status_code, page.world.outbox.list_entries()) == (400, [])


def test_a_login_with_an_unreadable_address_leads_to_the_queue(page: Page) -> None:
    """Anybody can send such a link."""
    assert page.browser().post("/login", data={"secret": "token-ken", "next": "//["}).url.path == "/"


def test_the_wait_for_an_undo_is_no_reading_time(page: Page) -> None:
    """Or nobody would ever count as hurried."""
    press(page, "/requests/r1/approve", opened_ms=page.world.clock() - 1_500)
    assert page.looks.get(timeout=5) == ("ken", "r1", 1_500)


def test_a_late_answer_does_not_tell_a_second_reviewer_who_was_first(page: Page) -> None:
    """The desk names the winner; the page shows only what this reader may know."""
    page.desk.look_again("r1", "s1", "mei", "looks right")
    page.answer = VerdictAnswer(request_id="r1", verdict_id="", status="refused", code="already_resolved", winner="mei")
    text = press(page, "/requests/r1/approve").text
    assert ("already closed" in text, "Mei" in text) == (True, False)
    assert "Similar requests" not in page.browser("ken").get(f"/requests/{refund(page, 2)}").text


# --- the queue, and several at once


def seen(page: Page, query: str, person: str = "ken") -> str:
    return str(re.findall(r'name="seen" value="([^"]+)', page.browser(person).get(f"/several?{query}").text)[0])


def test_several_are_approved_only_as_they_were_shown(page: Page) -> None:
    """Not from their rows, not by another person's page, and not with a high-risk one among them."""
    names = ["r1", refund(page, 2)]
    for proof in ("", seen(page, "id=r1"), seen(page, "like=r1", "mei")):
        assert (
            "before you approve" in send(page, "ken", "/several", id=names, word="approve", reason="x", seen=proof).text
        )
    names = ["r1", refund(page, 3, tier="high")]
    proof = seen(page, "id=r1&id=r3")
    assert "no high risk" in send(page, "ken", "/several", id=names, word="approve", reason="x", seen=proof).text
    assert page.done == []


def test_nobody_approves_past_their_break(page: Page) -> None:
    """The web UI says so at once, not ten seconds later."""
    for number in range(10, 9 + (page.policy.desk.rests_after_approvals or 0)):
        page.desk.decide(refund(page, number), "ken")
    form = {"id": ["r1", refund(page, 2)], "word": "approve", "reason": "x", "seen": seen(page, "like=r1")}
    assert "break: 1; select" in send(page, "ken", "/several", **form).text
    page.desk.see(DutyChanged(**journal(1), duty_id="", word="rest", person="ken", until_ms=page.world.clock() + 9_000))
    assert send(page, "ken", "/requests/r1/approve").status_code == 400
    assert page.done == []


def test_a_long_queue_has_pages_and_the_next_request_keeps_the_search(page: Page) -> None:
    """What a colleague has just decided is not offered as the next."""
    for number in range(2, PAGE_SIZE + 3):
        refund(page, number, customer="Zenith" if number > 7 else "Acme")
    press(page, "/requests/r8/approve", "mei")
    browser = page.browser("ken")
    assert [browser.get(f"/?page={at}").text.count('id="row-') for at in (1, 2, 99)] == [PAGE_SIZE, 2, 2]
    assert browser.get("/next?words=zenith").url.raw_path == b"/requests/r9?words=zenith"
    assert browser.get("/next?after=r2").url.path == "/requests/r3"
    assert browser.get("/?page=²").status_code == 400


def test_no_number_of_an_agent_breaks_the_queue(page: Page) -> None:
    """One row must not take the web UI from everybody."""
    refund(page, 2, facts=[Fact(name=name, value=1e300, source="payload") for name in ("amount_usd", "affected_users")])
    assert [page.browser("ken").get(path).status_code for path in ("/", "/requests/r2")] == [200, 200]


# --- payloads


@pytest.mark.parametrize("steps", [0, 300, diff.STEPS_MAX])
def test_a_difference_leaves_out_no_line(steps: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also when comparing is cut short."""
    monkeypatch.setattr(diff, "STEPS_MAX", steps)
    chance = random.Random(1)
    for _ in range(50):
        now, before = (chance.choices("abcde", k=chance.randrange(40)) for _ in range(2))
        lines = diff.BoundedDiffer().diff_lines(now, before)
        assert [[line.text for line in lines if line.mark != other] for other in ("gone", "new")] == [now, before]


def test_two_changes_are_found_in_thousands_of_lines() -> None:
    """Inside one string, with many empty lines."""
    before = "".join(f"line {at};\n\n" for at in range(2_000))
    (field,) = laid_out(json.dumps(before.replace(" 3;", " x;").replace(" 1990;", " y;")), json.dumps(before))
    assert [[each.text for each in part if each.mark == "new"] for part in field.excerpts] == [["line x;"], ["line y;"]]


def test_no_value_hides_behind_the_layout() -> None:
    """Hidden characters stay spelt out, names cannot pose as paths, and rows with other columns are no table."""

    def fields(value: Any) -> dict[str, list[str]]:
        return {each.path: each.texts for each in laid_out(escape_text(json.dumps(value, ensure_ascii=False)))}

    assert fields({"a.b": "1", "a": {"b": 1, "c": {}}}) == {'"a.b"': ['"1"'], "a.b": ["1"], "a.c": ["{}"]}
    assert list(fields([{"a": 1}, {"a": 1, "b": 2}])) == ["[0].a", "[1].a", "[1].b"]
    assert fields("\U0001d173\n\u202e") == {"": ["\\u1d173", "\\u202e"]}
    for exact_only in ({"\u202e": 1, "\\u202e": 2}, "\n" * (LINES_MAX + 1), [png()] * (IMAGES_MAX + 1)):
        assert fields(exact_only) == {}


def test_nothing_looks_unchanged_that_was_never_approved(page: Page) -> None:
    """Not an amount that a reviewer had lowered, and not after an earlier payload that is too long to compare."""
    browser, path = page.browser("ken"), f"/requests/{refund(page, 2)}"
    ids: dict[str, Any] = {"request_id": "r1", "job_id": "job-r1"}
    page.desk.see(
        VerdictAccepted(
            **journal(1), **ids, verdict_id="v", approver_id="mei", verdict="approve", edited=["total_usd"]
        ),
        Resolved(**journal(1), **ids, agent_id="supporter", outcome="approved", by="mei"),
    )
    assert "Compared with" not in browser.get(path).text
    for number, payload, compared in ((3, "\n" * (LINES_MAX + 1), False), (4, None, True)):
        page.desk.decide(refund(page, number, payload), "mei")
        assert ("Compared with" in browser.get(path).text) == compared


def test_only_small_still_raster_images_are_images() -> None:
    """Anything else stays text."""
    svg = base64.b64encode(b"<svg onload='alert(1)'/>").decode()
    others = ["https://example.com/a.png", f"data:image/svg+xml;base64,{svg}", f"data:image/png;base64,{svg}", "/9j/"]
    others += [png(SIDE_MAX + 1, 1), png(extra=b"acTL"), png(after=b"more"), png()[:-24], png().replace("png", "jpeg")]
    assert [other for other in others if parse_image(other)] == []


def test_an_image_is_as_secret_as_its_payload(page: Page) -> None:
    """Somebody without a key gets none, and no cache keeps it."""
    text = page.browser("ken").get(f"/requests/{refund(page, 2, rich(1))}").text
    (path,) = re.findall(r"/requests/r2/images/\w+", text)
    headers = page.browser("ken").get(path).headers
    assert (headers["content-type"], headers["cache-control"]) == ("image/png", "no-store")
    assert page.browser("ada").get(path).status_code == 404
