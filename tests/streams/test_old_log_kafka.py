"""Readers of a long log: they find what is open however old it is, and do not read what no longer matters."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from typing import Any, cast

import pytest
from prometheus_client import CollectorRegistry

from sluicegate.clients.agent import Agent
from sluicegate.clients.runs import follow_run
from sluicegate.clients.stops import StopListener
from sluicegate.processors.keys.process import KafkaKeyLog
from sluicegate.processors.notify import process as notify
from sluicegate.processors.notify.delivery_state import DeliveryState
from sluicegate.processors.notify.notifications import NotificationBuilder
from sluicegate.processors.telemetry import reader as telemetry
from sluicegate.processors.timers import commands
from sluicegate.schemas.events import KeyIssued, Notice
from sluicegate.streams.contract import wall_clock
from sluicegate.streams.contract.topics import APPROVAL_EVENTS, COMMANDS, DAY_MS, DECISIONS, NOTICES, RUNS, STARTS
from sluicegate.streams.kafka import client
from sluicegate.streams.keys import folder as keys
from sluicegate.streams.log.reading import read_log
from sluicegate.streams.settings import Settings
from sluicegate.streams.views import request_sink
from sluicegate.streams.views.follower import Follower
from tests.support.fixtures.clickhouse import sample
from tests.support.fixtures.kafka import TenantFactory
from tests.support.waiting import until
from tests.support.worlds.clients_events import closed, decision, make_cause, request_opened, resolved
from tests.support.worlds.clients_world import WAIT_SEC, RawClient, now_ms
from tests.support.worlds.world import CODEC

pytestmark = pytest.mark.kafka


@pytest.fixture
def settings(tenant: TenantFactory, monkeypatch: pytest.MonkeyPatch) -> Settings:
    """A tenant whose readers use tiny windows and polls, so that a few records act like a long log."""
    monkeypatch.setattr(client, "WINDOW_OFFSETS_MIN", 1)
    monkeypatch.setattr(client, "RECORDS_PER_POLL_MAX", 2)
    services = ("gate", "desk", "workflows", "notify", "timers", "operator", "auditor", "projector", "keys")
    return tenant(agents=("a",), services=services)


def test_a_job_is_read_from_its_first_event_on(settings: Settings) -> None:
    """Not from that of an earlier job with its id, and not from the beginning of the log."""
    keys.make_master(settings)
    keys.create_agent_key(settings, "a")
    gate, first_offset = RawClient(settings, "gate"), 0
    for seq in (1, 5):
        event = decision(seq=seq)
        event.submission_seq = seq
        first_offset = gate.write(DECISIONS, "a", event).offset
        end = closed("withdrawn", reason=str(seq))
        end.submission_seq, end.seq = seq, seq + 1
        gate.write(DECISIONS, "a", end)
    with Agent(settings, "a") as agent:
        pending = agent.find("j1")
        assert pending.handle.decisions_from == first_offset
        assert getattr(pending.result(WAIT_SEC), "reason", None) == "5"


def test_a_run_is_read_from_its_latest_start_on(settings: Settings) -> None:
    """The events of an earlier run with the same id are not returned."""
    workflows = RawClient(settings, "workflows")
    for seq, name in enumerate(["RunStarted", "RunEnded", "RunStarted", "StepChanged", "StepChanged", "RunEnded"]):
        workflows.write(RUNS, "r1", sample(name, run_id="r1", seq=seq))
    for timeout_sec in (WAIT_SEC, None):
        assert [event.seq for event in follow_run(settings, "r1", timeout_sec)] == [2, 3, 4, 5]


def test_a_stop_that_does_not_wait_still_knows_all_running_jobs(settings: Settings) -> None:
    """A start that was not read yet must not be mistaken for a job that has ended."""
    worker = RawClient(settings, "worker.default")
    for number in range(5):
        worker.write(STARTS, "a", sample("Started", agent_id="a", grant_id=f"g{number}"))
    with closing(StopListener(settings, lease_sec=3_600)) as listener:
        assert len(listener.wait("c1", "agent:a", 0, print).silent) == 5


@pytest.mark.parametrize("has_ended", [False, True])
def test_notify_knows_the_messages_of_an_old_request(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, has_ended: bool
) -> None:
    """Also if it has ended while notify was down. Its channel still starts with new events after so long."""
    monkeypatch.setattr(request_sink, "CLOCK_SKEW_MS_MAX", 0)
    desk, other_end, end = RawClient(settings, "desk"), resolved("other"), resolved("old")
    other_end.open_since_ms = desk.write(APPROVAL_EVENTS, "desk", request_opened("old")).timestamp_ms
    desk.write(APPROVAL_EVENTS, "desk", other_end)
    sent: dict[str, Any] = {"notice_id": "n", "channel": "ops", "subject": "opened", "status": "sent", "attempt": 1}
    notice = Notice(**sent, cause=make_cause(APPROVAL_EVENTS, 0), request_id="old", ref="C/1")
    later_ms = RawClient(settings, "notify").write(NOTICES, "ops", notice).timestamp_ms + 1
    until(lambda: now_ms() >= later_ms)
    if has_ended:
        end.open_since_ms = later_ms
        desk.write(APPROVAL_EVENTS, "desk", end)
    monkeypatch.setattr(wall_clock, "now_ms", lambda: later_ms + notify.LOOK_BACK_DAYS * DAY_MS)
    deliveries, builder = DeliveryState(3), NotificationBuilder()
    notify.restore_state(settings, CODEC, deliveries, builder)
    assert (deliveries.get_message_refs("ops", "old"), deliveries.get_next_offset("ops", 0)) == (("C/1",), None)
    assert getattr(builder.build(end, make_cause()), "topic", None) == request_opened().topic


def test_timers_wake_for_a_command_that_they_skip_or_cannot_read(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They also wake for a command that ends a pause, but for no other."""
    monkeypatch.setattr(commands, "LOOK_BACK", 1)
    operator, sink = RawClient(settings, "operator"), commands.CommandsSink()
    skipped, _ = (operator.write(COMMANDS, "all", sample("Command", kind="pause")) for _ in range(2))
    with Follower(settings, "timers", sink).start() as follower:
        assert follower.wait_until_current(WAIT_SEC)
        assert sink.wake_offset == skipped.offset
        for value in (b"unreadable", CODEC.encode(sample("Command", kind="resume"))):
            written = client.Publisher(settings, "operator").publish(COMMANDS, b"all", value, ())
            operator.write(COMMANDS, "all", sample("Command", kind="pause"))
            assert follower.wait_until_current(WAIT_SEC)
            assert sink.wake_offset == written.offset


def test_metrics_know_an_open_job_after_a_restart_however_old_it_is(
    settings: Settings, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The look-back is disabled here. A job that ended during the downtime is no longer open."""
    monkeypatch.setattr(telemetry, "LOOK_BACK", {})
    gate = RawClient(settings, "gate")

    def write(name: str, job_id: str, seq: int, submission_seq: int, **fields: Any) -> None:
        ids = {"agent_id": "a", "job_id": job_id, "seq": seq, "submission_seq": submission_seq}
        gate.write(DECISIONS, "a", sample(name, **ids, cause=make_cause("timer.fired.gate"), **fields))

    @contextmanager
    def list_waiting_pools() -> Iterator[Callable[[], set[str]]]:
        registry = CollectorRegistry()
        monkeypatch.setattr(telemetry, "get_metrics", lambda _: registry)
        with telemetry.run_telemetry(settings.model_copy(update={"metrics_port": 1})):
            gauges = ["sluicegate_oldest_grant_age_seconds"]
            yield lambda: {
                gauge.labels["pool"]
                for metric in registry.collect()
                if metric.name in gauges
                for gauge in metric.samples
            }
        until(lambda: "telemetry" not in [thread.name for thread in threading.enumerate()])

    with list_waiting_pools() as pools:
        for seq, name in enumerate(("stays", "ends"), 1):
            write("Granted", name, seq, seq, pool=name)
        until(lambda: pools() == {"stays", "ends"})
    write("Closed", "ends", 3, 2, outcome="withdrawn")
    for _ in range(2):
        with list_waiting_pools() as pools:
            until(lambda: pools() == {"stays"})


def test_the_key_service_does_not_read_which_keys_it_gave_out(settings: Settings) -> None:
    """There is one such event each time a reviewer views content, and every start reads all of `key.events`."""
    with closing(KafkaKeyLog(settings, CODEC)) as key_log:
        key_log.write(cast("KeyIssued", sample("KeyIssued")))
    assert [record.topic for record in read_log(settings).records] == ["key.issues"]
