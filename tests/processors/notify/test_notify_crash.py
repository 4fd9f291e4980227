"""Notify is killed at random moments: no message is sent twice, and uncertain sends are logged as `unknown`."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from sluicegate.schemas.events import Notice
from sluicegate.streams.settings import Settings
from tests.support.fixtures.kafka import TenantFactory
from tests.support.servers.notify_process import Desk, running_notify
from tests.support.servers.notify_world import CHANNEL, NotifyWorld, world

pytestmark = pytest.mark.campaign


@pytest.fixture
def receivers(tmp_path: Path) -> Iterator[NotifyWorld]:
    with world(tmp_path) as found:
        yield found


@pytest.fixture
def settings(tenant: TenantFactory, tmp_path: Path) -> Settings:
    return tenant(notify_file=tmp_path / "notify.yaml")


def outcomes(notices: list[Notice]) -> dict[tuple[str, str], str]:
    """Return the last status per channel and request, and check that the statuses come in a valid order."""
    last: dict[str, Notice] = {}
    for notice in notices:
        before = last.get(notice.notice_id)
        if notice.status == "intended":
            assert before is None or before.status == "refused", f"{notice} came after {before}"
        else:
            assert before is not None
            assert before.status == "intended"
        last[notice.notice_id] = notice
    return {(notice.channel, notice.request_id or ""): notice.status for notice in last.values()}


def told_or_unknown(receivers: NotifyWorld, notices: list[Notice], requests: list[str]) -> Counter[str]:
    """Check that each request was posted at most once and that the log agrees. Return the count of each status."""
    posted = Counter([message["blocks"][-1]["elements"][0]["text"] for message in receivers.slack.posted])
    assert receivers.slack.faults == []
    assert posted.keys() <= set(requests)
    assert set(posted.values()) <= {1}, posted
    found = outcomes(notices)
    for request_id in requests:
        word = found["ops", request_id]
        assert word in ("sent", "unknown"), (request_id, word)
        if word == "sent":
            assert posted[request_id] == 1, request_id
    return Counter(found.values())


def run_over_kills(settings: Settings, receivers: NotifyWorld, folder: Path, kills: int, count: int) -> Counter[str]:
    """Open requests while notify is killed each time after a random number of Slack's calls, some in the middle."""
    rng = random.Random(11)
    receivers.write(ops={"slack": CHANNEL, "tell": [{"kinds": ["opened"]}]})
    desk = Desk(settings)
    requests = [f"r{number}" for number in range(count)]
    for number in range(kills):
        goal = receivers.slack.asked + rng.randrange(1, max(2, count // (kills + 1)))
        # Two times in three Slack is in the middle of a call, having taken the message or not; else notify is anywhere.
        if behaviour := ("late", "hang", "")[number % 3]:
            receivers.slack.behaviours = ["ok"] * (goal - receivers.slack.asked - 1) + [behaviour]
        with running_notify(settings, folder, ready=number == 0) as process:
            if number == 0:  # the channel's start offset is recorded
                for request_id in requests:
                    desk.open(request_id)
            receivers.slack.wait(lambda slack, goal=goal: slack.asked >= goal)  # type: ignore[misc]  # bound for the lambda
            process.kill()
        receivers.slack.behaviours = []
    with running_notify(settings, folder) as process:
        notices = desk.notices(
            lambda found: len({item.request_id for item in found if item.status != "intended"}) == count
        )
        assert process.health()["ready"] is True
        assert process.terminate() == 0
    return told_or_unknown(receivers, notices, requests)


def test_nobody_is_told_twice_over_kills(settings: Settings, receivers: NotifyWorld, tmp_path: Path) -> None:
    """Two `kill -9` during a send, one of which arrived. Each request is sent once or logged as `unknown`."""
    assert run_over_kills(settings, receivers, tmp_path, 2, 40) == {"sent": 38, "unknown": 2}


def test_nobody_is_told_twice_over_many_kills(settings: Settings, receivers: NotifyWorld, tmp_path: Path) -> None:
    """The same with six hundred requests and thirty kills."""
    actual = run_over_kills(settings, receivers, tmp_path, 30, 600)
    assert actual["sent"] >= 600 - 30
