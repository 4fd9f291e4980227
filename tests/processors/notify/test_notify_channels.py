"""Notification channels: what is sent, how untrusted text is escaped, and what each send result means."""

from __future__ import annotations

import asyncio
import socket
import time
from collections.abc import Iterator
from email.utils import formatdate
from pathlib import Path
from typing import Any

import msgspec
import pytest

from sluicegate.processors.notify.channels import RETRY_SEC_MAX, Channel, MailChannel, SendResult, build_channels
from sluicegate.processors.notify.notifications import Notification, NotificationBuilder
from sluicegate.processors.notify.process import FAILURES_MAX, WAITING_MAX, ChannelOutbox, WaitingEvent
from sluicegate.processors.notify.settings_file import ChannelEntry, NotifyDocument, RetryEntry
from sluicegate.processors.notify.slack import build_message
from sluicegate.processors.notify.titles import TitleResolver
from sluicegate.schemas.events import Cause, Handled, SecondReviewDrawn
from sluicegate.schemas.sealing import NoKeyring
from sluicegate.schemas.titles import KeyringTitleReader, Title, TitlePart, seal_title
from sluicegate.streams.process.slack import OPEN, REVIEW
from sluicegate.text.safe_text import strip_to_line
from tests.support.servers.notify_process import opened, resolved
from tests.support.servers.notify_world import CHANNEL, WEBHOOK_SECRET, NotifyWorld, block_faults, world
from tests.support.worlds.clients_events import journal

CAUSE = Cause(topic="approval.events", partition=0, offset=7)
HOSTILE = "<!channel> *bold* <https://evil.example|ok> \x1b[31mred\x1b[0m a\u202eb\u200bc\n@here " + "x" * 5_000
TELL: list[dict[str, Any]] = [{}]


@pytest.fixture
def receivers(tmp_path: Path) -> Iterator[NotifyWorld]:
    with world(tmp_path) as found:
        yield found


def channels(receivers: NotifyWorld) -> dict[str, Channel]:
    """One of each kind."""
    hook = {"url": receivers.receiver.server.url, "secret": receivers.secret("hook", WEBHOOK_SECRET)}
    found = receivers.document(
        slack={"slack": CHANNEL, "tell": TELL},
        hook={"webhook": hook, "tell": TELL},
        mail={"mail": ["a@example.com", "b@example.com"], "tell": TELL},
    )
    return build_channels(NotifyDocument.model_validate(found))


def make_notification(**overrides: Any) -> Notification:
    notification = NotificationBuilder("https://gate.example.com").build(opened("r1", **overrides), CAUSE)
    assert notification is not None
    return notification


def send(channel: Channel, ref: str | None = None, **overrides: Any) -> SendResult:
    return asyncio.run(channel.send(make_notification(**overrides), "notice-1", ref))


def actions(found: dict[str, Any]) -> list[str]:
    return [
        button["action_id"] for block in found["blocks"] if block["type"] == "actions" for button in block["elements"]
    ]


def test_untrusted_text_is_escaped() -> None:
    """Names and reasons cannot add links, channel mentions, hidden characters or overlong text."""
    notification = make_notification(topic=HOSTILE, agent_id=HOSTILE, reason=HOSTILE, queue=HOSTILE)
    message = build_message(notification, in_place=True)
    assert list(block_faults({"channel": CHANNEL, **message})) == []
    assert "&lt;!channel&gt;" in message["text"]
    assert {
        block["text"]["type"] for block in message["blocks"] if "text" in block and "*Decide" not in str(block)
    } == {"plain_text"}


def test_plain_text_is_one_visible_line() -> None:
    """Terminal escapes, direction marks and invisible characters are removed. Letters of any script stay."""
    assert strip_to_line("a\x1b[2Jb\u202ec\u200b d\u3164\n\n e\x00", 100) == "abc d e"
    assert strip_to_line("Größe 日本 عربي", 100) == "Größe 日本 عربي"
    assert strip_to_line("x" * 20, 10) == "x" * 9 + "…"


def test_only_a_waiting_job_has_a_button_that_opens_a_dialog() -> None:
    """Other requests only link to the web UI, which shows all details. A resolved one has no such buttons."""
    assert actions(build_message(make_notification(), in_place=True)) == [REVIEW, OPEN]
    assert actions(build_message(make_notification(), in_place=False)) == [OPEN]
    assert actions(build_message(make_notification(kind="output"), in_place=True)) == [OPEN]
    ended = NotificationBuilder().build(resolved("r1"), CAUSE)
    assert ended is not None
    assert actions(build_message(ended, in_place=True)) == []


def test_an_alarm_without_a_request_links_to_the_queue() -> None:
    """Its button must not promise a request."""
    alarm = msgspec.structs.replace(make_notification(), subject="alarm", request_id=None)
    assert build_message(alarm, in_place=True)["blocks"][-1]["elements"][0]["text"]["text"] == "Open the queue"


def test_a_second_review_does_not_reveal_the_first() -> None:
    """Its message names neither agent nor action, and its resolution names neither person nor verdict."""
    builder = NotificationBuilder()
    notification = builder.build(opened("r2", kind="second_review"), CAUSE)
    ended = builder.build(resolved("r2", "denied", kind="second_review"), CAUSE)
    assert notification is not None
    assert ended is not None
    assert (notification.agent_id, notification.topic, notification.reason) == (None, None, None)
    assert (ended.title, ended.outcome, ended.by) == ("Done", "done", None)


def test_new_reviewers_of_a_request_are_notified() -> None:
    """A request is announced again when it moves to another queue or needs one more approval before its grant."""
    builder = NotificationBuilder()
    builder.remember(opened("r1", tier="high"))
    about: dict[str, Any] = {"request_id": "r1", "job_id": "j1"}
    moved = Handled(**journal(), **about, handling_id="h1", action="move", by="oversight/oversight", queue="leads")
    drawn: dict[str, Any] = {"agent_id": "a", "probability": "1", "drawn": True, "epoch": 1}
    notification = builder.build(moved, CAUSE)
    assert notification is not None
    assert (notification.subject, notification.title, notification.queue, notification.topic) == (
        "opened",
        "Moved to leads",
        "leads",
        "job.mail.send",
    )
    assert builder.build(msgspec.structs.replace(moved, action="claim"), CAUSE) is None
    second = builder.build(SecondReviewDrawn(**journal(), **about, **drawn, before_grant=True), CAUSE)
    assert second is not None
    assert (second.title, second.queue) == ("One more approval needed", "ops")
    assert builder.build(SecondReviewDrawn(**journal(), **about, **drawn, before_grant=False), CAUSE) is None


def test_each_channel_sends(receivers: NotifyWorld) -> None:
    """Slack returns the message's id, the webhook's signature is valid, and one mail goes to all addresses."""
    actual = channels(receivers)
    assert send(actual["slack"]) == SendResult("sent", ref=f"{CHANNEL}/1700000000.000000")
    assert send(actual["slack"], ref=f"{CHANNEL}/1700000000.000000").status == "sent"
    assert (len(receivers.slack.posted), len(receivers.slack.updated), receivers.slack.faults) == (1, 1, [])
    assert send(actual["hook"]).status == "sent"
    assert receivers.receiver.taken[0][0] == "notice-1"
    assert send(actual["mail"]).status == "sent"
    assert "To: a@example.com, b@example.com" in receivers.mail.mails[0]


@pytest.mark.parametrize(
    ("behaviour", "word", "detail"),
    [
        ("invalid_auth", "refused", "invalid_auth"),
        ("ratelimited", "refused", "HTTP 429"),
        ("fatal_error", "unknown", "fatal_error"),
        ("close", "unknown", "the answer was cut off"),
    ],
)
def test_slack_errors_are_refused_or_unknown(receivers: NotifyWorld, behaviour: str, word: str, detail: str) -> None:
    """A clear refusal may be retried. An error after which the message may have been posted may not."""
    receivers.slack.behaviours = [behaviour]
    answer = send(channels(receivers)["slack"])
    assert answer.status == word
    assert detail in (answer.detail or "")


@pytest.mark.parametrize(
    ("status", "word"), [(202, "sent"), (301, "refused"), (404, "refused"), (503, "refused"), (500, "unknown")]
)
def test_a_webhooks_status_determines_the_send_result(receivers: NotifyWorld, status: int, word: str) -> None:
    """Redirects are not followed. After a 500 the receiver may have processed the call."""
    receivers.receiver.statuses = [status]
    assert send(channels(receivers)["hook"]).status == word


def test_retry_after_is_read_as_seconds_or_as_a_date(receivers: NotifyWorld) -> None:
    """It is limited, and an unreadable value asks for no pause."""
    hook, tomorrow = channels(receivers)["hook"], formatdate(time.time() + 86_400, usegmt=True)
    for header, seconds in (("1800", 1_800), (tomorrow, RETRY_SEC_MAX), (formatdate(0), 0), ("soon", 0), ("-1", 0)):
        receivers.receiver.statuses, receivers.receiver.headers = [429], {"Retry-After": header}
        assert send(hook).retry_sec == seconds, header


def test_an_explicit_limit_of_attempts_holds_during_an_outage_too() -> None:
    """Only the default differs between an outage and a rejection."""
    assert (RetryEntry().outage_attempts_max, RetryEntry(attempts_max=6).outage_attempts_max) == (100, 6)


@pytest.mark.parametrize("failures", [[SendResult("unknown")] * FAILURES_MAX, [SendResult("refused", retry_sec=3_600)]])
def test_a_full_channel_holds_up_the_others_only_while_it_works(
    receivers: NotifyWorld, failures: list[SendResult]
) -> None:
    """Once it fails or asks for a long pause, its oldest event makes room."""

    async def overfill() -> WaitingEvent | None:
        entry = ChannelEntry.model_validate({"slack": CHANNEL, "tell": TELL})
        outbox, notification = (
            ChannelOutbox("ops", channels(receivers)["slack"], entry, RetryEntry()),
            make_notification(),
        )
        for number in range(WAITING_MAX):
            assert await outbox.add(WaitingEvent(notification, str(number), None)) is None
        adding = asyncio.create_task(outbox.add(WaitingEvent(notification, "one more", None)))
        assert not (await asyncio.wait([adding], timeout=0))[0]
        for failure in failures:
            outbox.update_backoff(failure)
        return await asyncio.wait_for(adding, 30)

    dropped = asyncio.run(overfill())
    assert dropped is not None
    assert dropped.subject == "0"


def test_a_mail_server_may_refuse_until_it_has_the_text(receivers: NotifyWorld) -> None:
    """One refused address does not block the others. A connection closed after the text gives `unknown`."""
    mail = channels(receivers)["mail"]
    receivers.mail.refuses = {"RCPT TO:<A@": "550 no such person"}
    assert send(mail).detail == "1 of 2 addresses refused; 250 taken"
    receivers.mail.refuses = {"RCPT": "550 no such person"}
    assert send(mail).status == "refused"
    receivers.mail.refuses = {"DATA": "451 later"}
    assert send(mail) == SendResult("refused", "451 later")
    receivers.mail.refuses, receivers.mail.closes_after_data = {}, True
    assert send(mail).status == "unknown"


def test_a_failed_connection_counts_as_refused(receivers: NotifyWorld) -> None:
    """Nothing was sent, so the send may be retried."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))  # bound and not listening: nothing answers there
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        document = receivers.document(ops={"slack": CHANNEL, "tell": TELL})
        document["slack"]["url"] = url
        document["mail"]["port"] = taken.getsockname()[1]
        document["channels"]["mail"] = {"mail": ["a@example.com"], "tell": TELL}
        for channel in build_channels(NotifyDocument.model_validate(document)).values():
            answer = send(channel)
            assert answer.status == "refused"
            assert "no connection" in (answer.detail or "")


def test_a_title_is_only_text_in_slack_and_mail(receivers: NotifyWorld) -> None:
    """A value cannot mention anyone or close its quotes with an encoded word. A shortened title is repeated in full."""
    line = f"Pay “<!channel> =?utf-8?q?=E2=80=9D?= x” {'now ' * 40}!"
    titled, mail = msgspec.structs.replace(make_notification(), job_title=line), channels(receivers)["mail"]
    assert isinstance(mail, MailChannel)
    assert mail.build_mail(titled, "n")["Subject"].count("”") == 1
    message = build_message(titled, in_place=False)
    assert message["text"].startswith("Approval needed: Pay “&lt;!channel&gt;")
    assert message["blocks"][1]["text"] == {"type": "plain_text", "text": line, "emoji": False}


def test_the_message_about_a_held_output_has_its_title() -> None:
    """It comes with the request."""
    builder, sealed = NotificationBuilder(), seal_title(Title((TitlePart("List all"),)), NoKeyring(), "")
    notification = builder.build(opened("r1", kind="output", title=sealed), CAUSE)
    assert notification is not None
    assert (
        asyncio.run(TitleResolver(builder, KeyringTitleReader(NoKeyring())).add_title(notification)).job_title
        == "List all"
    )
