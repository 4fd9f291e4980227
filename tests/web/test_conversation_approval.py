"""The answer "Approve for this conversation" in the web UI and in Slack, and the permits that users give."""

from __future__ import annotations

import html
import re
from contextlib import closing
from typing import Any
from unittest.mock import Mock

import pytest

from sluicegate.clients.desk.permits import ShownScope, describe_scope
from sluicegate.schemas.events import Event, Permit
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.streams.process.slack import REVIEW
from sluicegate.web.index.board import query_held_share
from sluicegate.web.index.projections import TOPICS
from sluicegate.web.review.request_page import TEXT_CHARS_MAX
from sluicegate.web.site.permissions import ActivePolicy
from sluicegate.web.slack.interactions import SlackInteractions
from tests.support.servers.slack_socket import build_click, build_submission
from tests.support.web.app import HOSTILE, send, token_of, web_ui
from tests.support.web.reviewing import advance, offer_conversation
from tests.support.web.web_world import WebUi
from tests.support.worlds.permit_world import run_under_users_permit

__all__ = ["web_ui"]

BUTTON = "Approve for this conversation</button>"
PERMIT = offer_conversation()["conversation_permit"]
SENTENCE = (
    "A yes also covers “shopctl” with any subcommand that does not sound dangerous, "
    "only in this conversation, at most 20 times within 1 h."
)


def ask(web_ui: WebUi, request_id: str = "r1", **overrides: Any) -> None:
    fields: dict[str, Any] = {
        **offer_conversation(),
        "permit": Permit(uses_max=5, lasts_sec=7_200, scopes=[1, 2]),
        "editable": ["version"],
        "tier": "low",
    }
    web_ui.desk.ask(request_id, **fields | overrides)


def read(web_ui: WebUi, path: str, person: str = "ken") -> str:
    return html.unescape(web_ui.browser(person).get(path).text)


def list_sent(web_ui: WebUi) -> list[Permit | None]:
    return [item[-1]["permit"] for item in web_ui.done if item[1] == "approve"]


@pytest.mark.parametrize(("fields", "permit"), [({"covers": "conversation"}, PERMIT), ({}, None)])
def test_one_click_takes_the_offer(web_ui: WebUi, fields: dict[str, str], permit: Permit | None) -> None:
    """The sentence is on the page, so no second step is needed. The plain button gives no permit."""
    ask(web_ui)
    assert re.search(rf"{BUTTON}\s*<p[^>]*>{SENTENCE}", read(web_ui, "/requests/r1"))
    send(web_ui, "ken", "/requests/r1/approve", **fields)
    assert list_sent(web_ui) == [permit]


def test_the_approval_can_be_undone(web_ui: WebUi) -> None:
    """Nothing is sent, and the form comes back with its reason."""
    ask(web_ui)
    advance(web_ui)
    browser = web_ui.browser("ken")
    token = {"token": token_of(browser.get("/").text)}
    queue = browser.post("/requests/r1/approve", data={**token, "covers": "conversation", "reason": "our own tool"})
    page = browser.post(re.findall(r"/outbox/\w+/undo", queue.text)[0], data=token).text
    assert (BUTTON in page, "our own tool</textarea>" in page, list_sent(web_ui)) == (True, True, [])


@pytest.mark.parametrize(
    ("fields", "message", "kept"),
    [
        ({"edit.version": "2.7"}, "An edited job cannot be approved for its conversation", 'value="2.7"'),
        ({"scope": "2"}, "first clear the fields of “Approve and remember”", 'value="2" checked'),
    ],
)
def test_a_conflicting_form_approves_nothing(web_ui: WebUi, fields: dict[str, str], message: str, kept: str) -> None:
    """The reviewer is told what to change, and loses nothing that they typed."""
    ask(web_ui)
    page = send(web_ui, "ken", "/requests/r1/approve", covers="conversation", reason="our own tool", **fields).text
    assert [text for text in (message, kept, "our own tool</textarea>") if text not in page] == []
    assert list_sent(web_ui) == []


@pytest.mark.parametrize(
    "overrides",
    [
        {"conversation_permit": None},
        offer_conversation(None),
        {"payload": {"text": "x" * TEXT_CHARS_MAX}},
    ],
    ids=["no offer", "unreadable scope", "too long"],
)
def test_what_cannot_be_read_is_not_offered(web_ui: WebUi, overrides: dict[str, Any]) -> None:
    """A form that names the button anyway is refused."""
    ask(web_ui, **overrides)
    assert BUTTON not in read(web_ui, "/requests/r1")
    assert send(web_ui, "ken", "/requests/r1/approve", covers="conversation").status_code == 400
    assert list_sent(web_ui) == []


def test_the_offer_says_so_if_all_chats_of_a_token_share_it(web_ui: WebUi) -> None:
    """It used to say "only in this conversation", although the gate cannot tell those chats apart."""
    ask(web_ui, correlation_id="token-3f9a1c07be52-000004")
    assert "in every chat with this token until it is idle for 30 min" in read(web_ui, "/requests/r1")


def test_a_batch_has_no_such_button(web_ui: WebUi) -> None:
    """Only the page of one request offers it."""
    ask(web_ui)
    ask(web_ui, "r2")
    assert [BUTTON in read(web_ui, path) for path in ("/requests/r1", "/several?id=r1&id=r2")] == [True, False]


def test_the_agents_words_stay_a_quotation(web_ui: WebUi) -> None:
    """They add no markup, and close neither English nor German quotation marks."""
    ask(web_ui, **offer_conversation(HOSTILE))
    page = web_ui.browser("ken").get("/requests/r1").text
    assert ("&lt;script&gt;alert" in page, "<script>alert" in page, "\u202e" in page) == (True, False, False)
    assert describe_scope(ShownScope(1, "choice", "", "a”b“c"), "job.x") == 'calls with “a"b"c”'


@pytest.mark.parametrize(("program", "status", "sent"), [("shopctl", 200, [PERMIT]), (None, 400, [])])
def test_the_json_api_takes_the_offer(web_ui: WebUi, program: str | None, status: int, sent: list[Permit]) -> None:
    """A program sends back the request's `conversation_permit`, provided that it can read what that covers."""
    ask(web_ui, **offer_conversation(program))
    client, headers = web_ui.browser(), {"authorization": "Bearer token-ken"}
    permit = client.get("/api/requests/r1", headers=headers).json()["request"]["conversation_permit"]
    answer = client.post("/api/requests/r1/approve", headers=headers, json={"permit": permit})
    assert (answer.status_code, list_sent(web_ui)) == (status, sent)


def interact_in_slack(web_ui: WebUi, payload: dict[str, Any]) -> dict[str, Any]:
    """Process an interaction of Ken's, and return the dialog that follows."""
    client, policy = Mock(), Mock(ActivePolicy, wraps=web_ui.policy, compiled=Mock(), desk=Mock())
    client.views_open.return_value = {"view": {"id": "V1"}}
    policy.find_by_slack_id.return_value = "ken"
    reviewer = Mock(person_id="ken", desk_view=web_ui.desk, keys=lambda _: NoKeyring())
    reviewer.show = lambda request_id, **_: web_ui.desk.find(request_id)
    reviewer.approve = web_ui.app_state.reviewer_for("ken").approve
    with closing(SlackInteractions(client, lambda: policy, lambda _: reviewer)) as interactions:
        interactions.handle(payload, lambda _: None)
    return dict(client.views_update.call_args.kwargs["view"])


def open_in_slack(web_ui: WebUi) -> tuple[dict[str, Any], list[str]]:
    """Return the dialog of `r1`, and the answers that it offers."""
    view = interact_in_slack(web_ui, build_click("UKEN", {"action_id": REVIEW, "value": "r1"}))
    return view, [option["value"] for option in view["blocks"][-2]["element"]["options"]]


@pytest.mark.parametrize(("answer", "permit"), [("approve_conversation", PERMIT), ("approve", None)])
def test_slack_takes_the_offer(web_ui: WebUi, answer: str, permit: Permit | None) -> None:
    """The sentence is plain text, in which Slack ignores mentions and formatting."""
    program = "<!channel> *x* :fire:"
    ask(web_ui, **offer_conversation(program))
    view, answers = open_in_slack(web_ui)
    assert answers == ["approve", "approve_conversation", "deny"]
    text = SENTENCE.replace("shopctl", program)
    assert view["blocks"][-3]["text"] == {"type": "plain_text", "text": text, "emoji": False}
    assert "was accepted" in str(interact_in_slack(web_ui, build_submission("UKEN", view, answer)))
    assert (list_sent(web_ui), web_ui.done[-1][-1]["in_chat"]) == ([permit], True)


@pytest.mark.parametrize(
    ("overrides", "answers"),
    [
        ({"conversation_permit": None}, ["approve", "deny"]),
        (offer_conversation(None), ["approve", "deny"]),
        (offer_conversation("\u200b" * 600), ["approve", "deny"]),
        ({"payload": {"text": "x" * 200_000}}, ["deny"]),
    ],
    ids=["no offer", "unreadable scope", "long sentence", "long request"],
)
def test_slack_offers_only_what_it_shows_in_full(web_ui: WebUi, overrides: dict[str, Any], answers: list[str]) -> None:
    """A sentence is never cut, because its end could name a further scope."""
    ask(web_ui, **overrides)
    assert open_in_slack(web_ui)[1] == answers


@pytest.fixture
def users_permit(web_ui: WebUi, monkeypatch: pytest.MonkeyPatch) -> str:
    """The id of a permit that the agent's user has given, and under which `j2` has run."""
    world = run_under_users_permit()
    web_ui.app_state.clock = lambda: world.log.clock_ms
    web_ui.index.apply(event for topic in TOPICS for event in world.events(topic, Event))
    # The web UI has another policy than that world, which would end the permit.
    monkeypatch.setattr("sluicegate.admin.permits.find_outside_end", lambda *_: None)
    return world.get_decision().permit_ids[0]


def test_a_users_permit_says_who_gave_it_and_can_be_revoked(
    web_ui: WebUi, users_permit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Neither the list nor its page presents it as a reviewer's approval."""
    assert "deployer · Confirmed by the agent's own user · one conversation" in read(web_ui, "/permits")
    page = read(web_ui, f"/permits/{users_permit}")
    assert [text for text in ("No reviewer approved it", "“shopctl”", 'id="revoke"') if text not in page] == []
    monkeypatch.setattr("sluicegate.web.pages.permit_pages.GATE_SEC_MAX", 0)  # no gate answers here
    send(web_ui, "ken", f"/permits/{users_permit}/revoke")
    assert web_ui.done[-1][:4] == ("ken", "revoke_permit", "deployer", users_permit)


def test_a_permit_that_a_policy_change_has_suspended_can_be_revoked(
    web_ui: WebUi, users_permit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It used to count as ended, and then applied again when the change was undone."""
    monkeypatch.setattr("sluicegate.admin.permits.find_outside_end", lambda *_: "rule_changed")
    assert 'id="revoke"' in read(web_ui, f"/permits/{users_permit}")


def test_a_job_under_a_users_permit_is_not_approved(web_ui: WebUi, users_permit: str) -> None:
    """Its timeline names the user and links to the permit, and the search finds it among the unapproved jobs."""
    page = read(web_ui, "/jobs/j2?agent=deployer")
    expected = ("earlier confirmation of the agent's own user", "No person approved", f"/permits/{users_permit}")
    assert [text for text in expected if text not in page] == []
    assert "/jobs/j2" in read(web_ui, "/jobs?approved=nobody")


@pytest.mark.usefixtures("users_permit")
def test_the_board_counts_the_permits_of_users_separately(web_ui: WebUi) -> None:
    """The job under the permit does not count as held."""
    assert "Permits: 0 given by reviewers, 1 by users, 0 ended" in read(web_ui, "/board", "mei")
    assert query_held_share(web_ui.index, 0) == 0.5
