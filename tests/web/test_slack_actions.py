"""Clicks in Slack: whose they are, what they may do, and what the clicker is told."""

from __future__ import annotations

import json
import threading
import urllib.parse
from collections.abc import Iterator
from typing import Any, cast

import msgspec
import pytest
from notify_world import SIGNING_SECRET, FakeHttpServer

from sluicegate.schemas.errors import BadInput
from sluicegate.streams.process.slack import APPROVE, DENY, OPEN, REASON, compute_signature
from sluicegate.web.slack_actions import SlackActions

NOW = 1_700_000_000


class SlackResponses:
    """A fake of Slack's response URL, which receives the answers to clicks."""

    def __init__(self) -> None:
        self.texts: list[str] = []
        self._changed = threading.Condition()
        self.server = FakeHttpServer(self._answer)

    def _answer(self, path: str, headers: dict[str, str], body: bytes) -> tuple[int, dict[str, str], Any]:
        document = json.loads(body)
        assert (document["response_type"], document["replace_original"]) == ("ephemeral", False)
        with self._changed:
            self.texts.append(document["text"])
            self._changed.notify_all()
        return 200, {}, {}

    def next(self) -> str:
        """The one answer that came since the last call; fails after 10 s."""
        with self._changed:
            assert self._changed.wait_for(lambda: len(self.texts) == 1, 10)
            return self.texts.pop()


class FakeRequest(msgspec.Struct):
    """A request."""

    tier: str = "low"
    kind: str = "intent"


class FakeAnswer(msgspec.Struct):
    """An answer of the desk."""

    status: str = "accepted"
    code: str | None = None
    message: str | None = None
    still_needed: tuple[str, ...] = ()


class FakeReviewer:
    """A person's client that answers as it is told."""

    def __init__(self) -> None:
        self.shown, self.said = FakeRequest(), FakeAnswer()
        self.verdicts: list[tuple[str, str, str | None]] = []

    def show(self, request_id: str, *, texts: bool = True) -> FakeRequest:
        assert not texts, "the log would say that the person got the payload"
        return self.shown

    def approve(
        self, request_id: str, reason: str | None = None, *, timeout_sec: float, summary_only: bool
    ) -> FakeAnswer:
        assert summary_only  # a message in a chat never shows all there is
        self.verdicts.append(("approve", request_id, reason))
        return self.said

    def deny(self, request_id: str, reason: str, timeout_sec: float) -> FakeAnswer:
        self.verdicts.append(("deny", request_id, reason))
        return self.said


@pytest.fixture
def responses() -> Iterator[SlackResponses]:
    slack_responses = SlackResponses()
    yield slack_responses
    slack_responses.server.close()


@pytest.fixture
def rosa() -> FakeReviewer:
    return FakeReviewer()


@pytest.fixture
def actions(responses: SlackResponses, rosa: FakeReviewer) -> Iterator[SlackActions]:
    def hand(person: str) -> FakeReviewer:
        if person != "rosa":
            raise BadInput(f"no key of `{person}` is here")
        return rosa

    people = {"U1": "rosa", "U2": "ben"}
    slack_actions = SlackActions(
        SIGNING_SECRET, people.get, cast(Any, hand), answers_url=responses.server.url, clock=lambda: NOW
    )
    yield slack_actions
    slack_actions.close()


def click(
    responses: SlackResponses, action: str = APPROVE, user: str = "U1", reason: str | None = None, **overrides: Any
) -> bytes:
    """The body that Slack sends for a press of a button about `r1`."""
    payload = {
        "type": "block_actions",
        "user": {"id": user},
        "actions": [{"action_id": action, "value": "r1"}],
        "state": {"values": {f"{REASON}.r1": {REASON: {"type": "plain_text_input", "value": reason}}}},
        "response_url": f"{responses.server.url}/actions/1",
        **overrides,
    }
    return urllib.parse.urlencode({"payload": json.dumps(payload)}).encode()


def signed(body: bytes, at_sec: int = NOW, secret: str = SIGNING_SECRET) -> dict[str, str]:
    """The headers of Slack."""
    return {"X-Slack-Request-Timestamp": str(at_sec), "X-Slack-Signature": compute_signature(secret, str(at_sec), body)}


def test_the_signature_is_slacks() -> None:
    """The example of Slack's own documentation."""
    body = (
        b"token=xyzz0WbapA4vBCDEFasx0q6G&team_id=T1DC2JH3J&team_domain=testteamnow&channel_id=G8PSS9T3V"
        b"&channel_name=foobar&user_id=U2CERLKJA&user_name=roadrunner&command=%2Fwebhook-collect&text="
        b"&response_url=https%3A%2F%2Fhooks.slack.com%2Fcommands%2FT1DC2JH3J%2F397700885554%2F96rGlfmibIGlgcZRskXaIFfN"
        b"&trigger_id=398738663015.47445629121.803a0bc887a14d10d2c447fce8b6703c"
    )
    expected = "v0=a2114d57b48eac39b9ad189dd8316235a7b4a8d21a10bd27519666489c69b503"
    assert compute_signature("8f742231b10e8888abcd99yyyzzz85a5", "1531420618", body) == expected


def test_a_click_is_the_verdict_of_who_clicked(
    actions: SlackActions, responses: SlackResponses, rosa: FakeReviewer
) -> None:
    """Approve and deny go to the desk in the person's name, and what it says comes back to them alone."""
    for body, verdict in (
        (click(responses), ("approve", "r1", None)),
        (click(responses, DENY, reason=" wrong customer "), ("deny", "r1", "wrong customer")),
    ):
        assert actions.handle(signed(body), body).status == 200
        assert responses.next().endswith("was accepted.")
        assert rosa.verdicts.pop() == verdict


@pytest.mark.parametrize(
    ("expected", "text"),
    [
        (FakeAnswer("refused", "already_resolved", "ben <b> had decided first"), "ben &lt;b&gt; had decided first"),
        (FakeAnswer("unanswered"), "No answer yet"),
        (FakeAnswer(still_needed=("support/refunds",)), "More approvals are needed for support/refunds"),
    ],
)
def test_the_clicker_gets_the_desks_answer(
    actions: SlackActions, responses: SlackResponses, rosa: FakeReviewer, expected: FakeAnswer, text: str
) -> None:
    """Any markup in the answer is escaped."""
    rosa.said, body = expected, click(responses)
    actions.handle(signed(body), body)
    assert text in responses.next()


@pytest.mark.parametrize(
    ("more", "shown", "text"),
    [
        ({"user": "U9"}, FakeRequest(), "no reviewer has the Slack id U9"),
        ({"user": "U2"}, FakeRequest(), "no key of `ben`"),
        ({}, FakeRequest(tier="medium"), "you must read the whole request first"),
        ({}, FakeRequest(kind="output"), "you must read the whole request first"),
        ({"action": DENY}, FakeRequest(), "a denial needs a reason"),
    ],
)
def test_a_click_that_is_not_permitted_sends_no_verdict(
    actions: SlackActions,
    responses: SlackResponses,
    rosa: FakeReviewer,
    more: dict[str, str],
    shown: FakeRequest,
    text: str,
) -> None:
    """Strangers, higher tiers and denials without a reason leave no verdict, and the clicker is told why."""
    rosa.shown, body = shown, click(responses, **more)
    assert actions.handle(signed(body), body).status == 200
    assert text in responses.next()
    assert rosa.verdicts == []


def test_only_fresh_requests_of_slack_are_taken(
    actions: SlackActions, responses: SlackResponses, rosa: FakeReviewer
) -> None:
    """Another secret, another body, an old or a future time, no headers at all, or the same request again: refused."""
    body = click(responses)
    assert actions.handle(signed(body, NOW, "another"), body).status == 401
    assert actions.handle(signed(body), body + b"&more=1").status == 401
    assert actions.handle(signed(body, NOW - 301), body).status == 401
    assert actions.handle(signed(body, NOW + 301), body).status == 401
    assert actions.handle({}, body).status == 401
    assert actions.handle({**signed(body), "X-Slack-Signature": "v0=é"}, body).status == 401
    assert rosa.verdicts == []
    assert actions.handle(signed(body, NOW - 299), body).status == 200
    assert actions.handle(signed(body, NOW - 299), body).status == 409
    responses.next()
    assert len(rosa.verdicts) == 1


@pytest.mark.parametrize("body", [b"", b"payload=%7B", b"payload=%7B%7D", b"payload=%5B%5D", b"\xff", b"other=1"])
def test_a_malformed_body_is_refused(actions: SlackActions, body: bytes) -> None:
    """A valid signature is not enough: the body must have Slack's format."""
    assert actions.handle(signed(body), body).status == 400


def test_a_press_of_a_link_needs_no_answer(
    actions: SlackActions, responses: SlackResponses, rosa: FakeReviewer
) -> None:
    """Slack reports clicks on link buttons too."""
    for body in (click(responses, OPEN), click(responses, type="view_closed")):
        assert actions.handle(signed(body), body).status == 200
    actions.close()  # waits for the clicks that were accepted
    assert rosa.verdicts == []


def test_an_answer_goes_to_slack_only(actions: SlackActions, responses: SlackResponses) -> None:
    """A `response_url` on another host is not called, even with a valid signature."""
    elsewhere = click(responses, response_url=responses.server.url + ".example.com/")
    actions.handle(signed(elsewhere), elsewhere)
    body = click(responses)
    actions.handle(signed(body), body)
    assert responses.next()
    actions.close()
    assert responses.texts == []
