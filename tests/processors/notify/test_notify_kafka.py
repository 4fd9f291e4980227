"""Notify as a process: it sends messages, updates them, and reports failing channels."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from sluicegate.streams.contract.topics import to_kafka_name
from sluicegate.streams.keys.logins import build_kafka_config
from sluicegate.streams.settings import Settings
from tests.support.engines.offsets import delete_group, set_offsets
from tests.support.fixtures.kafka import TenantFactory
from tests.support.servers.notify_process import Desk, running_notify
from tests.support.servers.notify_world import CHANNEL, CLOSE, HANG, WEBHOOK_SECRET, NotifyWorld, world
from tests.support.waiting import until

pytestmark = pytest.mark.kafka


@pytest.fixture
def receivers(tmp_path: Path) -> Iterator[NotifyWorld]:
    with world(tmp_path) as found:
        yield found


@pytest.fixture
def settings(tenant: TenantFactory, tmp_path: Path) -> Settings:
    return tenant(notify_file=tmp_path / "notify.yaml", web_url="https://gate.example.com/")


@pytest.fixture
def desk(settings: Settings) -> Desk:
    return Desk(settings)


@pytest.mark.smoke
def test_a_request_is_posted_and_its_message_shows_the_outcome(
    settings: Settings, receivers: NotifyWorld, desk: Desk, tmp_path: Path
) -> None:
    """Slack gets one message per request, which is changed when the request ends; others get what they asked for."""
    webhook = {"url": receivers.receiver.server.url, "secret": receivers.secret("hook", WEBHOOK_SECRET)}
    receivers.write(
        ops={"slack": CHANNEL, "tell": [{"kinds": ["opened"], "queues": ["ops"]}]},
        hook={"webhook": webhook, "tell": [{"kinds": ["opened", "alarm", "resolved"]}]},
        leads={"mail": ["lead@example.com"], "tell": [{"kinds": ["escalated"], "tiers": ["high"]}]},
    )
    desk.open("before")  # events from before a channel's first start are not sent
    with running_notify(settings, tmp_path) as process:
        desk.open("r1")
        desk.open("r2", queue="finance", tier="high")
        desk.alarm("nobody may take `r2`")
        desk.escalate("r2")
        desk.resolve("r1")
        receivers.slack.wait(lambda slack: len(slack.updated) == 1)
        receivers.receiver.wait(4)
        notices = desk.notices(lambda notices: len([notice for notice in notices if notice.status == "sent"]) >= 7)
        assert process.health()["ready"] is True
        assert process.terminate() == 0
    assert receivers.slack.faults == []
    assert [message["blocks"][-1]["elements"][0]["text"] for message in receivers.slack.posted] == ["r1"]
    assert receivers.slack.updated[0]["text"] == "Approved: job.mail.send"
    messages = [(expected["type"], expected["data"].get("request_id")) for _, expected in receivers.receiver.taken]
    assert messages == [("request.opened", "r1"), ("request.opened", "r2"), ("alarm", None), ("request.resolved", "r1")]
    assert "Subject: Escalated to leads: job.mail.send" in receivers.mail.mails[0]
    words = [notice.status for notice in notices if notice.channel == "ops"]
    assert words == ["intended", "sent", "intended", "sent"]


def test_a_failing_channel_raises_an_alarm(
    settings: Settings, receivers: NotifyWorld, desk: Desk, tmp_path: Path
) -> None:
    """Refusals are logged, the health endpoint names the channel, and other channels are told. Then it recovers."""
    receivers.write(
        ops={"slack": CHANNEL, "tell": [{"kinds": ["opened"]}]},
        leads={"mail": ["lead@example.com"], "tell": [{"kinds": ["alarm"]}]},
    )
    receivers.slack.behaviours = ["not_in_channel"] * 5
    with running_notify(settings, tmp_path) as process:
        desk.open("given-up")
        notices = desk.notices(
            lambda notices: any(notice.subject == "warning" and notice.status == "sent" for notice in notices)
        )
        health = until(lambda: {} if (found := process.health())["ready"] else found)
        assert health["running"] is True
        assert health["trouble"] == "channel `ops` fails: not_in_channel"
        assert "Subject: Channel ops fails" in receivers.mail.mails[0]
        desk.open("told")  # its first attempt is refused, the second gets through
        notices = desk.notices(
            lambda notices: any(notice.subject == "channel" and notice.status == "sent" for notice in notices)
        )
        until(lambda: process.health()["ready"])
    words = [(notice.request_id, notice.status, notice.attempt) for notice in notices if notice.subject == "opened"]
    given_up = [("given-up", word, attempt) for attempt in (1, 2, 3, 4) for word in ("intended", "refused")]
    assert words == [
        *given_up,
        ("told", "intended", 1),
        ("told", "refused", 1),
        ("told", "intended", 2),
        ("told", "sent", 2),
    ]


def write_webhook(receivers: NotifyWorld) -> None:
    webhook = {"url": receivers.receiver.server.url, "secret": receivers.secret("hook", WEBHOOK_SECRET)}
    tell = [{"kinds": ["opened"]}]
    receivers.write(hook={"webhook": webhook, "tell": tell}, ops={"slack": CHANNEL, "tell": tell})


def test_a_webhook_is_repeated_until_it_arrives_or_is_given_up(
    settings: Settings, receivers: NotifyWorld, desk: Desk, tmp_path: Path
) -> None:
    """An outage gets 100 attempts and a rejection gets 6. The order is kept, and Slack is still told only once."""
    receivers.retry = {"first_sec": 0.001, "rest_sec_max": 0.001}
    write_webhook(receivers)
    short_outage = [502, CLOSE, 500, 429, 504, 503, 408, 502, 404, 200]
    receivers.receiver.statuses = [*short_outage, *[400] * 6, *[502] * 100]
    receivers.slack.behaviours = ["close"]
    with running_notify(settings, tmp_path) as process:
        for request_id in ("late", "rejected", "lost", "last"):
            desk.open(request_id)
        notices = desk.notices(
            lambda found: sum((item.request_id, item.status) == ("last", "sent") for item in found) == 2
        )
        assert process.health()["given_up_total"] == 2
        assert "about request `lost` after 100 attempts: HTTP 502" in process.log.read_text()
    assert [body["data"]["request_id"] for _, body in receivers.receiver.taken] == ["late", "last"]
    assert len(set(receivers.receiver.attempts[: len(short_outage)])) == 1
    given_up = [(item.request_id, item.attempt, item.detail) for item in notices if item.subject == "given_up"]
    assert given_up == [("rejected", 6, "HTTP 400"), ("lost", 100, "HTTP 502")]
    assert receivers.slack.asked == 4


def test_a_webhook_outlasts_a_stop_and_a_kill(
    settings: Settings, receivers: NotifyWorld, desk: Desk, tmp_path: Path
) -> None:
    """Notify is stopped between two attempts and killed during the next. The count of attempts goes on."""
    receivers.retry = {"first_sec": 3_600, "rest_sec_max": 3_600}
    write_webhook(receivers)
    receivers.receiver.statuses = [502, HANG]
    with running_notify(settings, tmp_path) as process:
        desk.open("r1")
        desk.open("r2")
        desk.notices(lambda found: sum(item.status != "intended" for item in found) == 3)  # Slack does not wait
        assert process.terminate() == 0
    with running_notify(settings, tmp_path):
        until(lambda: len(receivers.receiver.attempts) == 2)
    with running_notify(settings, tmp_path):
        notices = desk.notices(lambda found: sum(item.status == "sent" for item in found) == 4)
    ends = [(item.request_id, item.attempt, item.status) for item in notices if item.channel == "hook"][1::2]
    assert ends == [("r1", 1, "unknown"), ("r1", 2, "unknown"), ("r1", 3, "sent"), ("r2", 1, "sent")]
    assert len(set(receivers.receiver.attempts[:3])) == 1
    assert receivers.slack.asked == 2


def test_a_reset_of_the_groups_offsets_neither_skips_nor_repeats_a_message(
    settings: Settings, receivers: NotifyWorld, desk: Desk, tmp_path: Path
) -> None:
    """A channel that has wanted nothing so far has moved on too, so it gets no old event when it subscribes."""
    ops = {"slack": CHANNEL, "tell": [{"kinds": ["opened"]}]}
    receivers.write(ops=ops, leads={"mail": ["lead@example.com"], "tell": [{"kinds": ["alarm"]}]})
    with running_notify(settings, tmp_path) as process:
        desk.open("r1")
        desk.notices(lambda found: any(item.status == "sent" for item in found))
        assert process.terminate() == 0
    desk.open("r2")
    admin, group = build_kafka_config(settings, "admin"), to_kafka_name(settings.tenant, "notify")
    delete_group(admin, group)
    set_offsets(admin, group, to_kafka_name(settings.tenant, "approval.events"), "latest")
    receivers.write(ops=ops, leads={"mail": ["lead@example.com"], "tell": [{"kinds": ["opened"]}]})
    with running_notify(settings, tmp_path):
        desk.notices(lambda found: sum((item.request_id, item.status) == ("r2", "sent") for item in found) == 2)
    assert (receivers.slack.asked, len(receivers.mail.mails)) == (2, 1)


def test_an_invalid_notify_file_is_a_fatal_error(settings: Settings, tmp_path: Path) -> None:
    """A restart would not help, so the process exits with code 2 and logs the error."""
    (tmp_path / "notify.yaml").write_text("channels: {ops: {slack: C1}}")
    with running_notify(settings, tmp_path, ready=False) as process:
        assert process.wait() == 2
        assert "`tell` is missing" in process.log.read_text()
