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

from sluicegate.admin.report_wording import REVIEW_TEXTS
from sluicegate.clients.desk.request import VerdictAnswer
from sluicegate.schemas.events import DutyChanged, Fact, Resolved, Threshold, VerdictAccepted
from sluicegate.text.safe_text import escape_text
from sluicegate.web.review import diff
from sluicegate.web.review.images import SIDE_MAX, parse_image
from sluicegate.web.review.payloads import IMAGES_MAX, LINES_MAX, split_into_fields
from sluicegate.web.review.queue_page import PAGE_SIZE
from sluicegate.web.site.outbox import Outbox
from tests.support.web.app import send, token_of
from tests.support.web.reviewing import advance, png, refund, rich, verdicts
from tests.support.web.web_world import WebUi, journal


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        advance(web_ui)
        refund(web_ui, 1)
        yield web_ui


def press(web_ui: WebUi, path: str, person: str = "ken", **fields: Any) -> Any:
    browser = web_ui.browser(person)
    return browser.post(path, data={"token": token_of(browser.get("/").text), **fields})


def button(web_ui: WebUi, word: str) -> str:
    return f"/outbox/{web_ui.app_state.outbox.list_entries()[0].id}/{word}"


# --- undo


def test_what_is_undone_is_never_sent_and_its_form_comes_back(web_ui: WebUi) -> None:
    """Only its own person can undo or send it, and a second tab cannot decide beside it."""
    press(web_ui, "/requests/r1/approve", reason="fine", **{"limit.max_runtime_sec": "61"})
    assert "another tab" in press(web_ui, "/requests/r1/deny", reason="no").text
    assert press(web_ui, button(web_ui, "undo"), "mei").status_code == 409
    assert "Your approval" not in press(web_ui, button(web_ui, "send"), "mei").text
    form = press(web_ui, button(web_ui, "undo")).text
    assert (">fine</textarea>" in form, 'value="61"' in form) == (True, True)
    press(web_ui, button(web_ui, "send"))
    web_ui.sender.close()
    assert web_ui.done == []


def test_what_is_sent_is_sent_once_and_cannot_be_undone(web_ui: WebUi) -> None:
    """A web UI that shuts down cleanly sends the pending verdicts. Dismissing the notice does not drop one."""
    press(web_ui, "/requests/r1/approve")
    press(web_ui, button(web_ui, "dismiss"))
    web_ui.sender.close()
    assert "too late to undo" in press(web_ui, button(web_ui, "undo")).text
    press(web_ui, button(web_ui, "send"))
    assert verdicts(web_ui) == [("approve", "r1", None)]


@pytest.mark.parametrize(
    ("word", "more"),
    [("approve", {"left_sec": 15}), ("harmful", {"kind": "audit"}), ("deny", {"kind": "second_review"})],
)
def test_what_cannot_wait_is_sent_at_once(web_ui: WebUi, word: str, more: dict[str, Any]) -> None:
    """Near the deadline, and where the answer stops something."""
    refund(web_ui, 2, **more)
    assert "/undo" not in press(web_ui, f"/requests/r2/{word}", reason="x", error_class="leak", severity="high").text
    assert len(web_ui.done) == 1


@pytest.mark.parametrize(("status", "actions"), [("accepted", ["claim"]), ("refused", ["claim", "deny"])])
def test_a_denial_waits_for_an_undo_only_while_a_claim_protects_it(
    web_ui: WebUi, status: Any, actions: list[str]
) -> None:
    """The desk gives no claim to somebody on a break, so a colleague could approve during the ten seconds."""
    web_ui.answer = VerdictAnswer(request_id="r1", verdict_id="v", status=status)
    press(web_ui, "/requests/r1/deny", reason="no")
    assert [done[1] for done in web_ui.done] == actions


def test_a_killed_web_ui_reports_what_it_did_not_send(web_ui: WebUi) -> None:
    """After the restart it sends only a denial without which the job would run. Payload edits never reach its disk."""
    refund(web_ui, 2, on_timeout="approve")
    web_ui.desk.ask("r3", editable=["version"])
    press(web_ui, "/requests/r1/approve")
    web_ui.app_state.outbox.end_wait(web_ui.app_state.outbox.list_entries()[0].id, "sending")
    press(web_ui, "/requests/r2/deny", reason="no")
    press(web_ui, "/requests/r3/approve", reason="fine", **{"edit.version": "secret"})
    assert ["secret" in path.read_text() for path in (web_ui.run_dir / "outbox").iterdir()] == [False] * 3
    web_ui.app_state.outbox = Outbox(web_ui.run_dir / "outbox")
    web_ui.sender.close()
    assert verdicts(web_ui) == [("deny_many", ("r2",), "no")]
    text = web_ui.browser("ken").get("/requests/r3").text
    assert all(
        expected in text for expected in ("was not sent", "is not confirmed", ">fine</textarea>", "edits were lost")
    )


def test_a_decision_that_cannot_be_saved_is_not_taken(web_ui: WebUi) -> None:
    """The reason comes back, as it does when the login has ended."""
    (web_ui.run_dir / "outbox").write_text("no folder")
    full = press(web_ui, "/requests/r1/approve", reason="my words")
    out = web_ui.browser().post("/requests/r1/approve", data={"reason": "my words"})
    assert [(item.status_code, "my words" in item.text) for item in (full, out)] == [(503, True), (401, True)]
    assert web_ui.app_state.outbox.list_entries() == []


@pytest.mark.parametrize("form", [{"listed": "max_runtime_sec"}, {"edit.[": "1"}, {"edit.total_usd": "[" * 20_000}])
def test_a_form_that_the_page_never_offered_is_refused(web_ui: WebUi, form: dict[str, str]) -> None:
    """With an error for people, and before it reaches the outbox."""
    refund(web_ui, 2, editable=["total_usd"])
    assert (press(web_ui, "/requests/r2/approve", **form).status_code, web_ui.app_state.outbox.list_entries()) == (
        400,
        [],
    )


@pytest.mark.parametrize(("approvals", "is_offered"), [(1, True), (2, False)])
def test_edits_are_offered_only_to_somebody_who_decides_alone(web_ui: WebUi, approvals: int, is_offered: bool) -> None:
    """The desk refuses the edits of the first of two approvers, who would have typed them in vain."""
    refund(web_ui, 2, editable=["total_usd"], thresholds=[Threshold(layer="rules", rule="large", approve=approvals)])
    assert ('name="edit.total_usd"' in web_ui.browser("ken").get("/requests/r2").text) == is_offered


def test_a_login_with_an_unreadable_address_leads_to_the_queue(web_ui: WebUi) -> None:
    """Anybody can send such a link."""
    assert web_ui.browser().post("/login", data={"secret": "token-ken", "next": "//["}).url.path == "/"


def test_the_wait_for_an_undo_is_no_reading_time(web_ui: WebUi) -> None:
    """Otherwise no verdict would ever count as hurried."""
    press(web_ui, "/requests/r1/approve", opened_ms=web_ui.app_state.clock() - 1_500)
    assert web_ui.looks.get(timeout=5) == ("ken", "r1", 1_500)


def test_a_late_answer_does_not_tell_a_second_reviewer_who_was_first(web_ui: WebUi) -> None:
    """The desk names the winner; the page shows only what this reader may know."""
    web_ui.desk.open_second_review("r1", "s1", "mei", "looks right")
    web_ui.answer = VerdictAnswer(
        request_id="r1", verdict_id="", status="refused", code="already_resolved", winner="mei"
    )
    text = press(web_ui, "/requests/r1/approve").text
    assert ("already closed" in text, "Mei" in text) == (True, False)
    assert "Similar requests" not in web_ui.browser("ken").get(f"/requests/{refund(web_ui, 2)}").text


# --- the queue, and several at once


def seen(web_ui: WebUi, query: str, person: str = "ken") -> str:
    return str(re.findall(r'name="seen" value="([^"]+)', web_ui.browser(person).get(f"/several?{query}").text)[0])


def test_several_are_approved_only_as_they_were_shown(web_ui: WebUi) -> None:
    """Not from their rows, not by another person's page, and not with a high-risk one among them."""
    names = ["r1", refund(web_ui, 2)]
    for proof in ("", seen(web_ui, "id=r1"), seen(web_ui, "like=r1", "mei")):
        assert (
            "before you approve"
            in send(web_ui, "ken", "/several", id=names, word="approve", reason="x", seen=proof).text
        )
    names = ["r1", refund(web_ui, 3, tier="high")]
    proof = seen(web_ui, "id=r1&id=r3")
    assert "none is high-risk" in send(web_ui, "ken", "/several", id=names, word="approve", reason="x", seen=proof).text
    assert web_ui.done == []


def test_nobody_approves_past_their_break(web_ui: WebUi) -> None:
    """The web UI says so at once, not ten seconds later."""
    for number in range(10, 9 + (web_ui.policy.desk.rests_after_approvals or 0)):
        web_ui.desk.decide(refund(web_ui, number), "ken")
    form = {"id": ["r1", refund(web_ui, 2)], "word": "approve", "reason": "x", "seen": seen(web_ui, "like=r1")}
    assert "break: 1; select" in send(web_ui, "ken", "/several", **form).text
    web_ui.desk.apply(
        DutyChanged(**journal(1), duty_id="", action="rest", person="ken", until_ms=web_ui.app_state.clock() + 9_000)
    )
    assert send(web_ui, "ken", "/requests/r1/approve").status_code == 400
    assert web_ui.done == []


def test_a_long_queue_has_pages_and_the_next_request_keeps_the_search(web_ui: WebUi) -> None:
    """What a colleague has just decided is not offered as the next."""
    for number in range(2, PAGE_SIZE + 3):
        refund(web_ui, number, customer="Zenith" if number > 7 else "Acme")
    press(web_ui, "/requests/r8/approve", "mei")
    browser = web_ui.browser("ken")
    assert [browser.get(f"/?page={at}").text.count('id="row-') for at in (1, 2, 99)] == [PAGE_SIZE, 2, 2]
    assert browser.get("/next?words=zenith").url.raw_path.startswith(b"/requests/r9?words=zenith&token=")
    assert browser.get("/next?after=r2").url.path == "/requests/r3"
    assert browser.get("/?page=²").status_code == 400


def test_no_number_of_an_agent_breaks_the_queue(web_ui: WebUi) -> None:
    """One row with a huge number must not break the page for everybody."""
    refund(
        web_ui, 2, facts=[Fact(name=name, value=1e300, source="payload") for name in ("amount_usd", "affected_users")]
    )
    assert [web_ui.browser("ken").get(path).status_code for path in ("/", "/requests/r2")] == [200, 200]


# --- payloads


@pytest.mark.parametrize("steps", [0, 300, diff.STEPS_MAX])
def test_a_diff_leaves_out_no_line(steps: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """Also when comparing is cut short."""
    monkeypatch.setattr(diff, "STEPS_MAX", steps)
    rng = random.Random(1)
    for _ in range(50):
        now, before = (rng.choices("abcde", k=rng.randrange(40)) for _ in range(2))
        lines = diff.BoundedDiffer().diff_lines(now, before)
        assert [[line.text for line in lines if line.status != other] for other in ("gone", "new")] == [now, before]


def test_two_changes_are_found_in_thousands_of_lines() -> None:
    """Inside one string, with many empty lines."""
    before = "".join(f"line {at};\n\n" for at in range(2_000))
    (field,) = split_into_fields(json.dumps(before.replace(" 3;", " x;").replace(" 1990;", " y;")), json.dumps(before))
    assert [[diff_line.text for diff_line in part if diff_line.status == "new"] for part in field.excerpts] == [
        ["line x;"],
        ["line y;"],
    ]


def test_no_value_hides_behind_the_layout() -> None:
    """Hidden characters stay spelt out, names cannot pose as paths, and rows with other columns are no table."""

    def fields(value: Any) -> dict[str, list[str]]:
        return {
            payload_field.path: payload_field.texts
            for payload_field in split_into_fields(escape_text(json.dumps(value, ensure_ascii=False)))
        }

    assert fields({"a.b": "1", "a": {"b": 1, "c": {}}}) == {'"a.b"': ['"1"'], "a.b": ["1"], "a.c": ["{}"]}
    assert list(fields([{"a": 1}, {"a": 1, "b": 2}])) == ["[0].a", "[1].a", "[1].b"]
    assert fields("\U0001d173\n\u202e") == {"": ["\\u1d173", "\\u202e"]}
    for exact_only in ({"\u202e": 1, "\\u202e": 2}, "\n" * (LINES_MAX + 1), [png()] * (IMAGES_MAX + 1)):
        assert fields(exact_only) == {}


def test_nothing_looks_unchanged_that_was_never_approved(web_ui: WebUi) -> None:
    """Not an amount that a reviewer had lowered, and not after an earlier payload that is too long to compare."""
    browser, path = web_ui.browser("ken"), f"/requests/{refund(web_ui, 2)}"
    ids: dict[str, Any] = {"request_id": "r1", "job_id": "job-r1"}
    web_ui.desk.apply(
        VerdictAccepted(
            **journal(1), **ids, verdict_id="v", approver_id="mei", verdict="approve", edited=["total_usd"]
        ),
        Resolved(**journal(1), **ids, agent_id="supporter", outcome="approved", by="mei"),
    )
    assert "Compared with" not in browser.get(path).text
    for number, payload, compared in ((3, "\n" * (LINES_MAX + 1), False), (4, None, True)):
        web_ui.desk.decide(refund(web_ui, number, payload), "mei")
        assert ("Compared with" in browser.get(path).text) == compared


def test_only_small_still_raster_images_are_images() -> None:
    """Anything else stays text."""
    svg = base64.b64encode(b"<svg onload='alert(1)'/>").decode()
    others = ["https://example.com/a.png", f"data:image/svg+xml;base64,{svg}", f"data:image/png;base64,{svg}", "/9j/"]
    others += [png(SIDE_MAX + 1, 1), png(extra=b"acTL"), png(after=b"more"), png()[:-24], png().replace("png", "jpeg")]
    assert [other for other in others if parse_image(other)] == []


@pytest.mark.slow
def test_an_image_is_as_secret_as_its_payload(web_ui: WebUi) -> None:
    """Somebody without a key gets none, and no cache keeps it."""
    text = web_ui.browser("ken").get(f"/requests/{refund(web_ui, 2, rich(1))}").text
    (path,) = re.findall(r"/requests/r2/images/\w+", text)
    headers = web_ui.browser("ken").get(path).headers
    assert (headers["content-type"], headers["cache-control"]) == ("image/png", "no-store")
    assert web_ui.browser("ada").get(path).status_code == 404


def test_a_review_of_emergency_access_quotes_what_the_report_prints_after_its_deadline(web_ui: WebUi) -> None:
    """A reader who searches the audit report for the quoted words finds the job."""
    web_ui.desk.ask("glass", kind="break_glass")
    assert f"“{REVIEW_TEXTS['expired']}”" in web_ui.browser("ken").get("/requests/glass").text
