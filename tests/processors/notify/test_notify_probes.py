"""Who is told about probes, and about requests that a model has first."""

from __future__ import annotations

from typing import Any, cast

from sluicegate.processors.notify.notifications import Notification, NotificationBuilder
from sluicegate.processors.notify.process import ChannelOutbox
from sluicegate.processors.notify.settings_file import ChannelEntry, RetryEntry
from sluicegate.schemas.events import Cause
from sluicegate.streams.views.requests import RequestState
from sluicegate.testing.tenant import CODEC
from tests.support.worlds.probe_world import ProbeWorld, probe_files


def list_notifications(world: ProbeWorld, state: RequestState) -> list[Notification]:
    builder, cause = NotificationBuilder(), Cause(topic="approval.events", partition=0, offset=0)
    built = [builder.build(CODEC.decode(record.value), cause) for record in world.log.records("approval.events")]
    return [one for one in built if one is not None and one.request_id == state.request_id]


def test_a_probe_is_posted_only_to_slack() -> None:
    """Its end is no new message, and names neither the reviewer nor the result."""
    world = ProbeWorld(probe_files({"rate": 1}))
    world.review(probe := world.next_probe())
    opened, closed = list_notifications(world, probe)
    (real,) = list_notifications(world, world.refund())
    assert (opened.heading, closed.title, closed.by, closed.outcome) == (real.heading, "This was a probe", None, None)
    for target, gets_probe in (({"slack": "C0123456789"}, True), ({"mail": ["ken@example.com"]}, False)):
        entry = ChannelEntry.model_validate({**target, "tell": [{"kinds": ["opened", "resolved"]}]})
        outbox = ChannelOutbox("ops", cast(Any, None), entry, RetryEntry())
        assert [outbox.is_subscribed(one) for one in (real, opened, closed)] == [True, gets_probe, False]


def test_a_request_is_announced_only_when_the_model_passes_it_on() -> None:
    """Nobody hears of a request that the model approves."""
    world = ProbeWorld(probe_files(None, {"catch_rate_min": 0.5, "probe_rate": 1}))
    world.review(world.earn())
    approved, passed = world.refund(), world.refund()
    world.answer(approved)
    assert list_notifications(world, approved) == list_notifications(world, passed) == []
    world.answer(passed, "pass")
    (one,) = list_notifications(world, passed)
    assert (one.subject, one.title, one.expires_at_ms) == ("opened", "Approval needed", passed.expires_at_ms)
