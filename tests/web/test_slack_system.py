"""Deciding in Slack, with Slack's own SDK against a local server, and the real processes of `up`."""

from __future__ import annotations

import json
import shutil
import time
import urllib.parse
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import httpx2
import pytest
import yaml
from slack_sdk.signature import SignatureVerifier

from sluicegate.admin.policy_folder import write_texts
from sluicegate.clients.agent import Agent
from sluicegate.clients.reviewer import Reviewer
from sluicegate.schemas.session import Session
from sluicegate.streams.process.listening import read_web_address
from sluicegate.streams.settings import Settings
from tests.support.fixtures.kafka import RunningBroker
from tests.support.fixtures.up import running_up
from tests.support.servers.notify_world import CHANNEL, SIGNING_SECRET, FakeSlack, world
from tests.support.servers.slack_socket import SocketServer, build_click, build_submission
from tests.support.waiting import until

pytestmark = pytest.mark.system

PEOPLE = [
    {"id": "ken", "name": "Ken", "slack_id": "UKEN"},
    {"id": "rosa", "name": "Rosa", "slack_id": "UROSA"},
    {"id": "eve", "name": "Eve", "slack_id": "UEVE"},
]
RULES = [
    {
        "id": tier,
        "match": {"topics": [f"job.{tier}.*"]},
        "decision": "require_approval",
        "tier": tier,
        "on_timeout": "deny",
    }
    for tier in ("medium", "high")
]
POLICIES = {
    "bundle.yaml": {"chat_tier_max": "medium", "default": "allow"},
    "rules.yaml": {"rules": RULES},
    "actions.yaml": {"actions": [{"topics": ["job.*"], "reversible": True}]},
    "agents.yaml": {"agents": [{"id": "helper", "owner": "rosa", "version": "1", "key": {"kind": "hmac"}}]},
    "reviewers.yaml": {"people": PEOPLE, "queues": {"default": {"members": ["ken", "rosa"]}}},
}


class Chat(NamedTuple):
    """A running tenant, its agent, and Slack."""

    settings: Settings
    agent: Agent
    slack: FakeSlack
    socket: SocketServer

    def ask(self, topic: str, payload: Any, **options: Any) -> dict[str, Any]:
        """Submit a job, and return the first button of its message."""
        count = len(self.slack.posted)
        self.agent.submit(topic, payload, **options)
        self.slack.wait(lambda slack: len(slack.posted) > count)
        return dict(self.slack.posted[-1]["blocks"][-2]["elements"][0])

    def interact(self, payload: dict[str, Any]) -> dict[str, Any]:
        """Send an interaction, and return the dialog that follows."""
        count = len(self.slack.views)
        self.socket.send(payload)
        self.slack.wait(lambda slack: len(slack.views) > count)
        return self.slack.views[-1]


@pytest.fixture(scope="module")
def chat(broker: RunningBroker, kafka_dir: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Chat]:
    folder = tmp_path_factory.mktemp("slack")

    def replace_policies(policies: Path) -> None:
        shutil.rmtree(policies)
        write_texts(policies, {name: yaml.safe_dump(document) for name, document in POLICIES.items()})

    with world(folder) as receivers, pytest.MonkeyPatch.context() as patch:
        patch.setenv(
            "SLUICEGATE_NOTIFY_FILE", str(receivers.write(ops={"slack": CHANNEL, "tell": [{"kinds": ["opened"]}]}))
        )
        with (
            running_up(broker, kafka_dir, folder, "slacked", replace_policies) as up,
            Agent(up.settings(), "helper") as agent,
        ):
            yield Chat(up.settings(), agent, receivers.slack, receivers.slack.socket)
        assert receivers.slack.faults == []


def read_text(view: dict[str, Any]) -> str:
    """Return what a dialog shows in its sections and quotations."""
    parts = (
        block["elements"][0]["elements"][0]["text"]
        if block["type"] == "rich_text"
        else block.get("text", {}).get("text")
        for block in view["blocks"]
    )
    return "".join(filter(None, parts))


def list_answers(view: dict[str, Any]) -> list[str]:
    fields = (block["element"] for block in view["blocks"] if block["type"] == "input")
    return [option["value"] for field in fields for option in field.get("options", ())]


def test_a_reviewer_sees_the_whole_payload_and_decides_under_their_name(chat: Chat) -> None:
    """The dialog has the conversation, too. The message then shows the outcome, and never the payload."""
    text = "a" * 7_000 + " <!channel> the end"
    chat.agent.submit("job.read.notes", {}, correlation_id="chat-1")
    button = chat.ask("job.medium.post", {"text": text}, correlation_id="chat-1", session=Session(request="post it"))
    # The web UI's index, which has the conversation, may be a moment behind the message.
    until(lambda: "job.read.notes" in read_text(chat.interact(build_click("UKEN", button))))
    view = chat.slack.views[-1]
    assert [words in read_text(view) for words in (text, "post it", "job.read.notes")] == [True] * 3
    assert "initial_option" not in json.dumps(view)
    assert read_text(chat.interact(build_submission("UKEN", view, "approve"))) == "Your approval was accepted."
    chat.slack.wait(lambda slack: any(button["value"] in json.dumps(message) for message in slack.updated))
    assert chat.slack.updated[-1]["text"] == "Approved: job.medium.post"
    assert "ken" in json.dumps(chat.slack.updated[-1]["blocks"])
    assert "the end" not in json.dumps([chat.slack.posted, chat.slack.updated])
    with Reviewer(chat.settings, "ken") as ken:
        request = ken.show(button["value"], texts=False)
    assert (request.outcome, [(look.person, look.whole) for look in request.looks]) == ("approved", [("ken", True)])
    assert read_text(chat.interact(build_click("UKEN", button))) == "This request has ended: approved."


def test_a_denial_needs_a_reason_and_works_after_a_reconnection(chat: Chat) -> None:
    """Slack ends each connection after some hours."""
    view = chat.interact(build_click("UKEN", chat.ask("job.medium.post", {"n": 2})))
    chat.socket.ask_to_reconnect()
    assert chat.socket.send(build_submission("UKEN", view, "deny"))["response_action"] == "errors"
    assert read_text(chat.interact(build_submission("UKEN", view, "deny", "no"))) == "Your denial was accepted."


def test_above_the_policys_tier_slack_gets_no_payload_and_the_desk_refuses(chat: Chat) -> None:
    """The second half is a form that was open when the policy changed."""
    button = chat.ask("job.high.wipe", {"what": "the archive"})
    notice = read_text(chat.interact(build_click("UKEN", button)))
    assert ("tier high" in notice, "the archive" in notice) == (True, False)
    form = {"callback_id": "sluicegate.decide", "private_metadata": button["value"]}
    assert "refused (not_in_chat)" in read_text(chat.interact(build_submission("UKEN", form, "approve")))


def test_being_in_the_channel_gives_no_right(chat: Chat) -> None:
    """A stranger, a person of another queue and the agent's owner see nothing, and the owner cannot approve."""
    button = chat.ask("job.medium.post", {"text": "private"})
    assert "no reviewer has the Slack id UNOBODY" in read_text(chat.interact(build_click("UNOBODY", button)))
    assert "you are not an eligible reviewer" in read_text(chat.interact(build_click("UEVE", button)))
    assert "you may not decide this request" in read_text(chat.interact(build_click("UROSA", button)))
    view = {"callback_id": "sluicegate.decide", "private_metadata": button["value"]}
    assert "was refused (own_agent)" in read_text(chat.interact(build_submission("UROSA", view, "approve")))


def test_what_does_not_fit_a_dialog_can_only_be_denied(chat: Chat) -> None:
    """No part of it is shown, so nobody takes a part for the whole."""
    view = chat.interact(build_click("UKEN", chat.ask("job.medium.post", {"text": "word " * 30_000})))
    assert (list_answers(view), "word" in read_text(view)) == (["deny"], False)


def test_a_request_over_http_needs_slacks_signature_and_counts_once(chat: Chat) -> None:
    """It opens the same dialog."""
    click, count = build_click("UKEN", chat.ask("job.medium.post", {"n": 5})), len(chat.slack.views)
    body = urllib.parse.urlencode({"payload": json.dumps(click)}).encode()

    def post(secret: str, age_sec: int = 0, at: int = int(time.time())) -> int:
        signature = SignatureVerifier(secret).generate_signature(timestamp=str(at - age_sec), body=body) or ""
        headers = {"X-Slack-Request-Timestamp": str(at - age_sec), "X-Slack-Signature": signature}
        url = f"{read_web_address(chat.settings.run_dir)}/slack/actions"
        return httpx2.post(url, content=body, headers=headers, timeout=60).status_code

    statuses = [post("another"), post(SIGNING_SECRET, 400), post(SIGNING_SECRET), post(SIGNING_SECRET)]
    assert statuses == [401, 401, 200, 409]
    chat.slack.wait(lambda slack: len(slack.views) > count)
    assert list_answers(chat.slack.views[-1]) == ["approve", "deny"]
