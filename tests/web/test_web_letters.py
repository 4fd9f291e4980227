"""A letter on the page of its request, and a reviewer's edits of it."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from sluicegate.schemas.events import TextFinding
from sluicegate.web.review.edits import EDITED_CHARS_MAX
from tests.support.web.app import send, token_of
from tests.support.web.lookup_requests import with_letters
from tests.support.web.web_world import WebUi

MAIL = "job.shop.mail"
BODY = "Dear Ann,\n\nWe guarantee delivery by Friday.\n"
PROMISE = TextFinding(kind="promise", field="body", start=11, end=23)
HIDDEN = "\n\tDear\u202e Ann\U000e0041, C:\\u0041 \u2764\ufe0f\r\n<b>Yours "


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        web_ui.policy = with_letters(MAIL)
        yield web_ui


def ask(web_ui: WebUi, body: Any = BODY, more: Any = None, **overrides: Any) -> str:
    """Open a request for a letter, and return its page."""
    payload = {"body": body, "to": "ann@example.com", "subject": "Your order", **(more or {})}
    web_ui.desk.ask("r1", payload, **{"topic": MAIL, "editable": ["body", "subject"], **overrides})
    return web_ui.browser("ken").get("/requests/r1").text


def read_form(page: str) -> dict[str, str]:
    """Return the edit fields as a browser sends them: without a textarea's first line end, and with CR LF."""
    areas = re.findall(r'<textarea name="(edit[^"]+)"[^>]*>\n?(.*?)</textarea>', page, re.DOTALL)
    inputs = re.findall(r'<input name="(edit[^"]+)" value="([^"]*)"', page)
    return {name: html.unescape(text).replace("\n", "\r\n") for name, text in areas + inputs}


def read_body(page: str) -> str:
    match = re.search(r'<div class="letter-body" dir="auto">(.*?)</div>', page, re.DOTALL)
    assert match is not None
    return match[1].replace('<span class="badge wait">', "[").replace("</span>", "]")


def approve(web_ui: WebUi, form: dict[str, str]) -> Any:
    """Approve with these fields, and return the edits that were sent."""
    send(web_ui, "ken", "/requests/r1/approve", **form)
    return next(item for item in web_ui.done if item[1] == "approve")[6]


def test_a_letter_has_its_recipient_its_subject_and_its_whole_marked_text(web_ui: WebUi) -> None:
    """The text is not shortened around a finding, and is not shown a second time among the findings."""
    page = ask(web_ui, BODY + "word " * 200, findings=[PROMISE], editable=[])
    letter = page[page.index('class="letter"') : page.index("Exact text")]
    assert letter.index("ann@example.com") < letter.index("Your order") < letter.index("Dear Ann")
    assert read_body(page) == "Dear Ann,\n\n<mark>We guarantee</mark>[promise] delivery by Friday.\n" + "word " * 200
    assert (page.count("<mark>"), read_form(page)) == (1, {})


@pytest.mark.parametrize("body", [BODY, HIDDEN, "", " 42 ", "a\rb\u2028c\0"])
def test_an_untouched_form_is_no_edit(web_ui: WebUi, body: str) -> None:
    """An edit would keep the approval from counting as evidence, and could change the letter."""
    form = read_form(ask(web_ui, body, {"cc": ["b\u200bob"], "n": 1.0}, editable=["body", "subject", "cc", "n"]))
    assert (len(form), approve(web_ui, form)) == (4, {})


@pytest.mark.parametrize(
    ("body", "expected"),
    [(BODY, BODY.replace("Ann", "Bo")), (HIDDEN, "\r\n\tDear Bo, C:\\u0041 \u2764\ufe0f\r\n<b>Yours ")],
)
def test_an_edit_has_no_escapes_and_keeps_the_line_ends(web_ui: WebUi, body: str, expected: str) -> None:
    """The letter shows invisible characters as escapes, and the reviewer is told that an edit removes them."""
    page = ask(web_ui, body)
    assert ("\\u202e" in read_body(page), "they are removed" in page) == (body == HIDDEN,) * 2
    form = {name: text.replace("Ann", "Bo") for name, text in read_form(page).items()}
    assert approve(web_ui, form) == {"body": expected}


@pytest.mark.parametrize("typed", ["42", "", '"quoted"'])
def test_a_text_stays_a_text(web_ui: WebUi, typed: str) -> None:
    """What is typed is not read as JSON, and an emptied subject is not taken for an untouched one."""
    assert approve(web_ui, {**read_form(ask(web_ui)), "edit.subject": typed}) == {"subject": typed}


def test_a_text_in_a_list_is_sent_as_an_edit_of_the_list(web_ui: WebUi) -> None:
    """The rule names only the list, and its other entries must stay exactly as they were."""
    form = read_form(ask(web_ui, more={"parts": ["one\U000e0041", "two"]}, editable=["parts"]))
    assert "undo one of the two" in send(web_ui, "ken", "/requests/r1/approve", **dict.fromkeys(form, "[]")).text
    assert approve(web_ui, {**form, "edit.parts[1]": "three"}) == {"parts": ["one\U000e0041", "three"]}


@pytest.mark.parametrize("headers", [{}, {"hx-request": "true"}], ids=["without JavaScript", "for the script"])
def test_the_changes_are_shown_with_the_findings(web_ui: WebUi, headers: dict[str, str]) -> None:
    """Showing them decides nothing, and a form that comes back still has them."""
    form = {**read_form(ask(web_ui, findings=[PROMISE])), "edit.body": BODY.replace("guarantee", "<i>expect")}
    browser = web_ui.browser("ken")
    data = {**form, "token": token_of(browser.get("/").text)}
    page = browser.post("/requests/r1/changes", data=data, headers=headers).text
    changed = "<mark>We</mark><del><mark> guarantee</mark></del>[promise]<ins> &lt;i&gt;expect</ins> delivery"
    assert changed in read_body(page)
    assert headers or "<i>expect" in read_form(page)["edit.body"]
    assert (web_ui.done, web_ui.app_state.outbox.list_entries()) == ([], [])


def test_the_changes_are_shown_only_to_somebody_who_may_read_the_letter(web_ui: WebUi) -> None:
    """The comparison quotes the letter."""
    ask(web_ui)
    web_ui.desk.restrict_content(lambda *_: lambda *_, **__: False)
    browser = web_ui.browser("ken")
    data = {"edit.body": "x", "token": token_of(browser.get("/").text)}
    for headers in ({}, {"hx-request": "true"}):
        assert "Friday" not in browser.post("/requests/r1/changes", data=data, headers=headers).text


def test_an_undone_edit_comes_back_and_never_reaches_the_disk(web_ui: WebUi) -> None:
    """Neither the changed text nor an untouched one is stored."""
    form = {**read_form(ask(web_ui)), "edit.body": "Dear Bo"}
    browser = web_ui.browser("ken")
    token = {"token": token_of(browser.get("/").text)}
    queue = browser.post("/requests/r1/approve", data=form | token).text
    (stored,) = (path.read_text() for path in (web_ui.run_dir / "outbox").iterdir())
    assert [text for text in ("Dear", "Your order") if text in stored] == []
    page = browser.post(re.findall(r"/outbox/\w+/undo", queue)[0], data=token).text
    assert (read_form(page), "<ins> Bo</ins>" in page) == (form, True)


def test_a_very_long_letter_is_not_put_into_the_form(web_ui: WebUi) -> None:
    """The form would be too large to send, even for a denial."""
    page = ask(web_ui, "ü" * EDITED_CHARS_MAX)
    assert (read_form(page), "too long to edit here" in page) == ({}, True)
