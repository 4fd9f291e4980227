"""The form in which an approval remembers something."""

from __future__ import annotations

import html
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from sluicegate.schemas.events import Permit, Scope
from tests.support.web.web_world import WebUi

SCOPES = [Scope(tag="", kind=kind, digests=[kind], rules=["r"]) for kind in ("same_call", "tool")]
MAXIMUM = Permit(uses_max=5, lasts_sec=7_200, scopes=[1, 2])


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        web_ui.desk.ask("r1", permit=MAXIMUM, offered_scopes=SCOPES, editable=["version"])
        yield web_ui


@pytest.fixture
def browser(web_ui: WebUi) -> Any:
    return web_ui.browser("ken")


def approve(browser: Any, page: str = "", **fields: str) -> str:
    """Send the form of a page with its hidden fields, and return the next page."""
    hidden = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page or browser.get("/requests/r1").text))
    answer = browser.post("/requests/r1/approve", data={**hidden, "reason": "fine", **fields})
    send_now = re.search(r"/outbox/\w+/send", answer.text)
    return html.unescape((browser.post(send_now[0], data=hidden) if send_now else answer).text)


def list_sent(web_ui: WebUi) -> list[Any]:
    return [item[7]["permit"] for item in web_ui.done if item[1] == "approve"]


def test_a_choice_counts_only_after_its_own_sentence_was_shown(web_ui: WebUi, browser: Any) -> None:
    """A choice that is changed after the sentence gets a new one."""
    page = approve(browser, scope="1", lasts="3600", uses="3")
    assert "with the same arguments. This holds in all conversations, at most 3 times within 1 h." in page
    page = approve(browser, page, scope="2", lasts="3600", uses="3")
    assert ("any call of job.deploy.web" in page, list_sent(web_ui)) == (True, [])
    approve(browser, page, scope="2", lasts="3600", uses="3")
    assert list_sent(web_ui) == [Permit(uses_max=3, lasts_sec=3_600, scopes=[2])]


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"lasts": "3600"}, "Tick what should no longer need approval"),
        ({"scope": "1"}, "Choose how long"),
        ({"scope": "1", "lasts": "86400"}, "Choose how long"),
        ({"scope": "1", "lasts": "conversation"}, "Choose how long"),
        ({"scope": "3", "lasts": "3600"}, "from 1 to 2"),
        ({"scope": "1", "lasts": "3600", "uses": "6"}, "at most 5"),
        ({"scope": "1", "lasts": "3600", "uses": "many"}, "as numbers"),
        ({"scope": "1", "lasts": "3600", "edit.version": "2"}, "edited job cannot be remembered"),
    ],
)
def test_a_choice_that_is_not_whole_approves_nothing(
    web_ui: WebUi, browser: Any, fields: dict[str, str], message: str
) -> None:
    """The person is told what to change."""
    page = approve(browser, **fields)
    assert message in (approve(browser, page, **fields) if "permit-sentence" in page else page)
    assert list_sent(web_ui) == []
