"""End to end: an agent asks, Slack shows the request, somebody clicks a button, and the message shows the outcome."""

from __future__ import annotations

import json
import time
import urllib.parse
from pathlib import Path

import pytest
from fixtures_kafka import RunningBroker
from fixtures_up import running_up
from notify_world import CHANNEL, SIGNING_SECRET, world

from sluicegate.clients.agent import Agent
from sluicegate.clients.reviewer import Reviewer
from sluicegate.streams.process.slack import APPROVE, compute_signature
from sluicegate.web.slack_actions import create_slack_actions

pytestmark = pytest.mark.campaign


def test_a_request_is_decided_in_slack(
    broker: RunningBroker, kafka_dir: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`up` starts notify because there is a file; the desk takes the click as Rosa's verdict."""
    with world(tmp_path) as receivers:
        file = receivers.write(ops={"slack": CHANNEL, "tell": [{"kinds": ["opened"]}]})
        monkeypatch.setenv("SLUICEGATE_NOTIFY_FILE", str(file))
        with running_up(broker, kafka_dir, tmp_path, "slacked") as up:
            settings = up.settings().model_copy(update={"notify_file": file})
            with Agent(settings, "supporter") as agent, Reviewer(settings, "rosa") as rosa:
                agent.submit("job.kb.article.update", {"text": "new"}, ask="is this right?")
                receivers.slack.wait(lambda slack: len(slack.posted) == 1)
                buttons = receivers.slack.posted[0]["blocks"][-2]["elements"]
                assert buttons[0]["action_id"] == APPROVE, receivers.slack.posted
                actions = create_slack_actions(settings, {"U1": "rosa"}.get, lambda _: rosa)
                assert actions is not None
                payload = {
                    "type": "block_actions",
                    "user": {"id": "U1"},
                    "actions": [buttons[0]],
                    "response_url": f"{receivers.slack.server.url}/answer",
                }
                body = urllib.parse.urlencode({"payload": json.dumps(payload)}).encode()
                now = str(int(time.time()))
                headers = {
                    "x-slack-request-timestamp": now,
                    "x-slack-signature": compute_signature(SIGNING_SECRET, now, body),
                }
                assert actions.handle(headers, body).status == 200
                receivers.slack.wait(lambda slack: len(slack.updated) == 1)
                actions.close()
        assert receivers.slack.updated[0]["text"] == "Approved: job.kb.article.update"
        assert "rosa" in json.dumps(receivers.slack.updated[0]["blocks"])
