"""The forms with which a lead or an operator sets an agent's level, or reports an incident."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from sluicegate.policies.documents.login import WebHostEntry
from tests.support.web.app import send, token_of
from tests.support.web.web_world import WebUi

LEVEL = {"level": "1", "why": "a good year"}
INCIDENT = {"kind": "safety", "note": "wrong address", "job": "j1"}


@pytest.fixture
def web_ui(tmp_path: Path) -> Iterator[WebUi]:
    with closing(WebUi(tmp_path)) as web_ui:
        yield web_ui


@pytest.mark.parametrize(("person", "signer"), [("mei", "person/mei"), ("rosa", "operator/rosa")])
def test_both_forms_are_signed_with_the_persons_own_key(web_ui: WebUi, person: str, signer: str) -> None:
    """An operator signs as on the command line, and a lead signs as a person."""
    assert "Level 1 applies" in send(web_ui, person, "/levels/apprentice", **LEVEL).text
    assert "The incident is in the log" in send(web_ui, person, "/incidents/apprentice", **INCIDENT).text
    assert web_ui.control_client.sent_commands == [
        (signer, "set_level", "apprentice", "1", "", "a good year"),
        (signer, "incident", "apprentice", "safety", "wrong address", "j1"),
    ]


@pytest.mark.parametrize("person", ["ken", "ada"])
def test_other_people_can_do_neither(web_ui: WebUi, person: str) -> None:
    """A reviewer and an auditor see no form, and cannot send one."""
    assert "Report an incident" not in web_ui.browser(person).get("/agents/apprentice").text
    paths = ("/levels/apprentice", "/incidents/apprentice")
    assert {send(web_ui, person, path, **LEVEL, **INCIDENT).status_code for path in paths} == {403}
    assert web_ui.control_client.sent_commands == []


@pytest.mark.parametrize("wrong", [{"level": "77"}, {"level": ""}, {"domain": "none"}, {"why": "a good year" * 100}])
def test_a_wrong_form_comes_back_as_it_was_typed(web_ui: WebUi, wrong: dict[str, str]) -> None:
    """Nothing is sent for an unknown level or domain, or for a reason that is too long."""
    page = send(web_ui, "mei", "/levels/apprentice", **(LEVEL | wrong))
    assert (page.status_code, 'value="a good year' in page.text, web_ui.control_client.sent_commands) == (400, True, [])


def test_an_enrolled_web_ui_shows_the_commands(web_ui: WebUi) -> None:
    """It has one key for everybody, whose thief must not be able to raise a level."""
    browser = web_ui.browser("mei")
    web_ui.policy = web_ui.policy.with_logins(web_ui.policy.desk, WebHostEntry(people=["mei"]))
    page = browser.get("/agents/apprentice").text
    assert "sluicegate agents level apprentice" in page
    assert browser.post("/levels/apprentice", data={"token": token_of(page), **LEVEL}).status_code == 403
