"""Metrics and stages of jobs, made from the log of the real steps."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Sequence

import msgspec
import pytest
from prometheus_client import CollectorRegistry, Counter, generate_latest

from sluicegate.processors.oversight.queue_metrics import QueueMetrics
from sluicegate.processors.oversight.service_levels import ServiceLevels
from sluicegate.processors.telemetry.jobs import Jobs, TracedJob
from sluicegate.processors.telemetry.order import INPUTS, JOURNALS, CausalOrder, PartitionKey
from sluicegate.processors.telemetry.reader import Telemetry, is_tracing_enabled
from sluicegate.schemas.events import GrantRefused, RequestOpened
from sluicegate.schemas.traceparent import get_traceparent
from sluicegate.streams.contract.engine import Record
from sluicegate.streams.contract.topics import DEAD_LETTERS
from sluicegate.streams.process.metrics import SERIES_MAX, BoundedMetric
from sluicegate.testing.tenant import CODEC
from tests.support.worlds.world import World, agent_key, ids


class TelemetryHarness:
    """A reader that starts when ``before`` is in the log, and gets the partitions in a random order."""

    def __init__(self, world: World, before: Sequence[Record] = (), seed: int = 0) -> None:
        left: dict[PartitionKey, deque[Record]] = {}
        for topic in (*JOURNALS, DEAD_LETTERS, *INPUTS):
            for record in world.log.records(topic):
                left.setdefault((topic, record.partition), deque()).append(record)
        ends = {(record.topic, record.partition): record.offset + 1 for record in before}
        self.registry, self.ended, rng = CollectorRegistry(), list[TracedJob](), random.Random(seed)
        reader = Telemetry(CausalOrder(CODEC, dict.fromkeys(left, 0), ends), Jobs(), self.registry, self._trace)
        while unread := [records for records in left.values() if records]:
            reader.feed([rng.choice(unread).popleft()])
        reader.read_to_ms = world.log.clock_ms

    def _trace(self, job: TracedJob) -> str:
        self.ended.append(job)
        return ""

    def __call__(self, name: str, **labels: str) -> int | None:
        value = self.registry.get_sample_value(f"sluicegate_{name}", labels)
        return None if value is None else round(value)

    def stages(self) -> list[tuple[str, int]]:
        (job,) = self.ended
        return [(stage.name, round((stage.ended_ms - stage.began_ms) / 1000)) for stage in job.stages]


def approve_and_run(world: World) -> None:
    world.advance(60)
    world.decide("j1", "approve")
    world.advance(3)
    world.start(world.grants("j1")[0])
    world.advance(7)
    world.finish(world.grants("j1")[0])


STAGES = [("gate", 0), ("wait for a person", 60), ("gate", 0), ("wait for a worker", 3), ("worker", 7), ("review", 0)]


def test_times_are_the_same_in_whatever_order_the_topics_are_read() -> None:
    """Kafka has no order between topics; the causes in the journals give one."""
    world = World()
    world.submit("j1", "job.deploy.web")
    approve_and_run(world)
    for seed in range(20):
        read = TelemetryHarness(world, seed=seed)
        assert read.stages() == STAGES
        assert read("intent_to_start_seconds_sum", pool="default", person="true") == 63
        assert read("intent_to_result_seconds_sum", pool="default", person="true") == 70


def test_a_restart_counts_nothing_again_and_still_knows_open_jobs() -> None:
    """The decision was counted before the restart; the result is counted after it, with the whole trace."""
    world = World()
    world.submit("j1", "job.deploy.web")
    before = world.records()
    approve_and_run(world)
    assert TelemetryHarness(world)("decisions_total", decision="REQUIRE_APPROVAL") == 1
    read = TelemetryHarness(world, before)
    assert read("decisions_total", decision="REQUIRE_APPROVAL") == 0
    assert (read("jobs_total", outcome="succeeded"), read.stages()) == (1, STAGES)
    assert TelemetryHarness(world, world.records()).ended == []


def test_the_time_in_a_backlog_counts() -> None:
    """An intent that the gate reads 40 s late took 40 s. An unclaimed grant's age keeps growing."""
    world = World()
    world.signed(agent_key("reader"), "job.intents", "reader", world.intent("j1", "job.report.read", agent="reader"))
    world.advance(40)
    world.advance(9)
    read = TelemetryHarness(world)
    assert read("intent_to_decision_seconds_sum", paused="false") == 40
    assert read("oldest_grant_age_seconds", pool="default") == 9
    world.start(world.grants("j1")[0])
    assert TelemetryHarness(world)("oldest_grant_age_seconds", pool="default") is None


def test_a_job_begins_when_its_intent_was_appended() -> None:
    """Not at the journal's time, which a newer input of the same agent may have moved on."""
    world = World()
    world.submit("j1", "job.report.read")
    intent = msgspec.structs.replace(world.log.records("job.intents")[0], timestamp_ms=5)
    order = CausalOrder(CODEC, {(intent.topic, intent.partition): 0}, {})
    assert list(order.feed(world.log.records("job.decisions"))) == []
    assert [seen.input_ms for seen in order.feed([intent])] == [5, 5]


def test_an_output_that_review_reads_before_the_start_comes_after_it() -> None:
    """The stages stay in order and none is negative."""
    world = World()
    world.submit("j1", "job.report.read")
    world.finish(world.grants("j1")[0])
    world.advance(2)
    world.start(world.grants("j1")[0])
    assert TelemetryHarness(world).stages() == [("gate", 0), ("wait for a worker", 2), ("worker", 0), ("review", 0)]


def test_a_lost_attempt_waits_for_a_person() -> None:
    """The job ends once, as unknown."""
    world = World()
    world.submit("j1", "job.deploy.web")
    world.decide("j1", "approve")
    world.start(world.grants("j1")[0])
    world.advance(31)
    world.advance(5)
    world.decide("j1", "deny")
    read = TelemetryHarness(world)
    assert read.stages()[-2:] == [("worker", 31), ("wait for a person", 5)]
    assert (read("failed_attempts_total", outcome="lost"), read("jobs_total", outcome="unknown")) == (1, 1)


def test_no_label_comes_from_an_agent_or_a_worker() -> None:
    """They could otherwise create unlimited series. Their incidents and dead letters are still counted."""
    world = World()
    world.submit("mark", "job.mark.read", b'{"mark":1}', risk_tags=["mark"])
    refusal = GrantRefused(**ids(world.grants("mark")[0]), worker_id="mark", granted_seq=1, code="mark", message="mark")
    world.write_unsigned("job.starts", "deployer", refusal)
    world.log.produce("job.intents", b"mark", b"mark", ())
    world.run()
    read = TelemetryHarness(world)
    assert b"mark" not in generate_latest(read.registry)
    assert (read("incidents_total", step="outputs"), read("dead_letters_total", step="gate")) == (1, 1)
    assert get_traceparent([("traceparent", b"mark\xff")]) == ""


def test_a_metric_has_a_limited_number_of_series() -> None:
    """Label values beyond the limit are counted under `other`, so the total stays right."""
    registry = CollectorRegistry()
    counter = BoundedMetric(Counter("x", "x", ["rule"], registry=registry))
    for number in range(SERIES_MAX + 7):
        counter(str(number)).inc()
    assert registry.get_sample_value("x_total", {"rule": "other"}) == 7


def test_open_requests_are_counted_by_age() -> None:
    """But not before the journal is read to its end: requests that ended long ago would look open."""
    world, levels = World(), ServiceLevels()
    world.submit("j1", "job.deploy.web")
    world.advance(400)
    world.submit("j2", "job.deploy.web")
    for event in world.events("approval.events", RequestOpened):
        levels.apply(event)
    queues = QueueMetrics(levels, lambda: world.log.clock_ms)
    assert not any(metric.samples for metric in queues.collect())
    queues.complete = True
    waiting, oldest = queues.collect()
    assert {sample.labels["age"]: sample.value for sample in waiting.samples} == {"0-5m": 1, "5m-30m": 1}
    assert [round(sample.value) for sample in oldest.samples] == [400]


@pytest.mark.parametrize(
    "off", ["SDK_DISABLED=true", "TRACES_EXPORTER=none", "EXPORTER_OTLP_ENDPOINT=", "EXPORTER_OTLP_PROTOCOL=grpc"]
)
def test_the_standard_variables_turn_traces_on_and_off(off: str) -> None:
    """An endpoint turns them on."""
    on, (name, value) = {"OTEL_EXPORTER_OTLP_ENDPOINT": "http://collector:4318"}, off.split("=")
    assert is_tracing_enabled(on)
    assert not is_tracing_enabled({**on, f"OTEL_{name}": value})
